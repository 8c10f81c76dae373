"""Prints what the stat calls answer for unusual names and arguments. Identities are numbered as they first appear."""

import ctypes
import os
import socket

os.chdir(os.environ["TMPDIR"])
os.makedirs("d/closed")
open("d/closed/f", "w").close()
fd, at = os.open("d/f", os.O_CREAT | os.O_WRONLY), os.open("d", os.O_PATH)
pipe, sock = os.pipe()[0], socket.socket()
for link, to in {"dir": "d", "loop": "loop", "none": "nothing", "mine": f"/proc/self/fd/{fd}", "far": os.path.abspath("d/f")}.items():
    os.symlink(to, link)
NAMES = "d/f d/f/ d/f/x d/ dir dir/ dir/f dir/../d dir/no d/closed/f loop none mine far . /dev/null /proc/self/cwd/d /proc/self/fd/99"
seen, libc = {}, ctypes.CDLL(None, use_errno=True)


def show(*args, **how):
    try:
        st = os.stat(*args, **how)
        return seen.setdefault((st.st_dev, st.st_ino), len(seen)), oct(st.st_mode), st.st_uid == os.getuid(), st.st_rdev
    except OSError as e:
        return e.strerror


for gate in "12":
    show(fd), show("d")
    os.system("gate " + gate)
os.chmod("d/closed", 0)
for name in NAMES.split() + ["", "x" * 300, "x/" * 3000, f"/dev/fd/{at}/f"]:
    print(name[:20], show(name), show(name, follow_symlinks=False), show("../" + name, dir_fd=at), show(name, dir_fd=fd), show(name, dir_fd=99))
os.chmod("d/closed", 0o700)
print([show(n) for n in (fd, at, pipe, sock.fileno(), 99)], show(f"/proc/{os.getpid()}/status"), show("/proc/self/status"))
NEWFSTATAT, EMPTY_PATH, status = 262, 0x1000, (ctypes.c_uint64 * 32)()
for name, into, flags in (b"", status, EMPTY_PATH), (None, status, EMPTY_PATH), (b"f", None, 0), (b"f", status, 1), (None, status, 0):
    failed = libc.syscall(NEWFSTATAT, at, name, into, flags)
    print(ctypes.get_errno() if failed else seen[status[0], status[1]])
