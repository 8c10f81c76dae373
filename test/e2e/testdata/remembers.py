"""remembers.py SEED GATES: changes random files, and checks after each gate that they are the ones that it knew."""

import os
import random
import subprocess
import sys
import time

rank = os.environ.get("PMI_RANK", "0")
choose = random.Random(sys.argv[1] + rank)
tops = [f"{top}/tree{rank}" for top in (os.getcwd(), os.environ["TMPDIR"])]
held = []  # descriptors, also of removed files
known = {}  # by name or descriptor


def look(file):
    st = os.fstat(file) if isinstance(file, int) else os.lstat(file)
    return st.st_dev, st.st_ino, st.st_ctime_ns, st.st_mtime_ns


def names(top):
    return sorted([top] + [f"{at}/{n}" for at, dirs, files in os.walk(top) for n in dirs + files])


def change(top):
    present = names(top)
    dirs = [n for n in present if os.path.isdir(n) and not os.path.islink(n)]
    files = [n for n in present if os.path.isfile(n) and not os.path.islink(n)]
    new = f"{choose.choice(dirs)}/{choose.getrandbits(40):x}"
    old = choose.choice(files or [None])
    what = choose.choice("empty empty file dir symlink rmdir".split() + "remove remove rename link write chmod hold".split() * bool(old))
    before = old and look(old)
    if what in ("empty", "file"):
        with open(new, "x") as f:
            f.write("text" * (what == "file"))
    elif what == "dir":
        os.mkdir(new)
    elif what == "symlink":
        os.symlink("nowhere", new)
    elif what == "rmdir" and dirs[1:] and not os.listdir(dirs[-1]):
        os.rmdir(dirs[-1])
    elif what == "remove":
        os.remove(old)
    elif what in ("rename", "link"):
        getattr(os, what)(old, new)
        assert look(new)[:2] == before[:2], (what, new)
    elif what == "hold":
        held.append(os.open(old, choose.choice([os.O_RDONLY, os.O_RDWR])))
        assert look(held[-1])[:2] == before[:2], (what, old)
    elif what in ("write", "chmod"):
        if what == "chmod":
            os.chmod(old, choose.choice([0o600, 0o640]))
        else:
            with open(old, "a") as f:
                f.write("more")
        assert look(old)[:2] == before[:2] and look(old) != known.get(old), (what, old)


def check():
    differ = {file: (was, look(file)) for file, was in known.items() if look(file) != was}
    assert not differ, differ
    every = [n for top in tops for n in names(top)]
    assert not (extra := {n: os.lstat(n) for n in every if n not in known}), extra
    for name in every:
        twins = [n for n in every if known[n][:2] == known[name][:2]]
        assert len(twins) <= (1 if os.path.isdir(name) else os.lstat(name).st_nlink), twins
        assert name in tops or known[name][0] == known[os.path.dirname(name)][0], name
    for fd in held:
        assert os.path.samestat(os.stat(f"/dev/fd/{fd}"), os.fstat(fd)), fd
    # Another process, statx(2) and relative names.
    told = subprocess.check_output(["stat", "-c", "%d %i %.9Z", *map(os.path.relpath, every)], text=True)
    assert [tuple(map(int, line.replace(".", "").split())) for line in told.splitlines()] == [known[n][:3] for n in every], told


for top in tops:
    os.mkdir(top)
for gate in sys.argv[2]:
    for _ in range(60):
        change(choose.choice(tops))
    known = {file: look(file) for file in held + [n for top in tops for n in names(top)]}
    print(rank, "at", gate, flush=True)
    time.sleep(0.02)  # so that the next change gets another ctime
    while not os.path.exists(f"{os.environ['HOME']}/{gate}"):
        time.sleep(0.05)
    check()
    print(rank, "knows", len(known), "files after", gate, flush=True)
