# addresses.py GATES: two ranks without MPI have sockets in many states at the first gate, and check after the
# second that all are as they were. A gate opens when its file exists. Rank 0 prints.
import errno
import fcntl
import hashlib
import os
import random
import signal
import socket
import subprocess
import sys
import threading
import time

PORT = 7000
rank = int(os.environ["PMI_RANK"])
here = socket.gethostname()
own, other = (socket.gethostbyname(here[:-1] + str(r)) for r in (rank, 1 - rank))


def say(*words):
    if rank == 0:
        print(*words, flush=True)


def gate(name):
    say("at", name)
    while not os.path.exists(f"{sys.argv[1]}/{name}"):
        time.sleep(0.05)


def error_of(call, *args):
    try:
        call(*args)
    except OSError as e:
        return errno.errorcode.get(e.errno, "timeout")
    return "none"


def connect(host, port):
    while True:
        try:
            return socket.create_connection((host, port))
        except ConnectionRefusedError:
            time.sleep(0.05)


def pair(host=other):
    """Returns a connection that this rank has made, and one that it has accepted."""
    made = connect(host, PORT)
    accepted, peer = server.accept()
    assert peer == accepted.getpeername(), peer
    made.sendall(repr((made.getsockname(), made.getpeername())).ljust(80).encode())
    names = [(a[0].removeprefix("::ffff:"), a[1]) for a in (peer, accepted.getsockname())]
    assert accepted.recv(80, socket.MSG_WAITALL).decode().strip() == repr(tuple(names)), names
    return made, accepted


def fill(sock):
    """Writes until nothing fits, and returns the digest."""
    sock.setblocking(False)
    sent, block = hashlib.sha256(), random.Random(rank).randbytes(1 << 16)
    for _ in range(3):
        try:
            while True:
                sent.update(block[: sock.send(block)])
        except BlockingIOError:
            time.sleep(0.05)
    sock.setblocking(True)
    return sent.digest()


def drain(sock):
    got = hashlib.sha256()
    while block := sock.recv(1 << 16):
        got.update(block)
    return got.digest()


def interfaces():
    listed = subprocess.check_output(["hostname", "-I"], text=True).split()
    asked = []
    with socket.socket() as s:
        for _, name in socket.if_nameindex():
            try:
                asked.append(socket.inet_ntoa(fcntl.ioctl(s, 0x8915, name.encode().ljust(40, b"\0"))[20:24]))
            except OSError:
                pass
    with socket.socket(type=socket.SOCK_DGRAM) as s:
        s.connect((other, 9999))
        return listed == [own], asked == ["127.0.0.1", own], s.getsockname()[0] == own


def wait_for_client():
    waited.append(idle.accept()[0].recv(100))


def alarm(*_):
    raise InterruptedError(errno.EINTR, "")


server = socket.create_server(("::", PORT), family=socket.AF_INET6, dualstack_ipv6=True)
full, half, gone, control = pair(), pair(), pair(), pair()
control[0].sendall(b".")
control[1].recv(1)
local = pair("127.0.0.1")
digests = fill(full[0]), fill(local[0])
half[0].sendall(b"question")
half[0].shutdown(socket.SHUT_WR)
gone[0].sendall(b"last words")
gone[0].close()
idle, waited = socket.create_server((own, 0)), []
waiter = threading.Thread(target=wait_for_client)
waiter.start()
everything = [server, idle, *full, *half, *local]
names = [s.getsockname() for s in everything] + [s.getpeername() for s in (*full, *local)]
say("interfaces", *interfaces())

gate("a")
gate("b")

assert names == [s.getsockname() for s in everything] + [s.getpeername() for s in (*full, *local)]
say("interfaces", *interfaces())
assert interfaces() == (True, True, True)
control[0].sendall(digests[0] + idle.getsockname()[1].to_bytes(2, "big"))
told = control[1].recv(34, socket.MSG_WAITALL)
for (writer, reader), digest in ((full, told[:32]), (local, digests[1])):
    writer.shutdown(socket.SHUT_WR)
    assert drain(reader) == digest
assert (half[1].recv(100), half[1].recv(100)) == (b"question", b"")
half[1].sendall(b"answer")
assert half[0].recv(100) == b"answer"
assert (gone[1].recv(100), gone[1].recv(100)) == (b"last words", b"")
pair()
connect(other, int.from_bytes(told[32:], "big")).sendall(b"late")
waiter.join()
assert waited == [b"late"]

assert error_of(socket.create_server, ("", PORT)) == "EADDRINUSE"
assert error_of(socket.create_server, (other, 0)) == "EADDRNOTAVAIL"
assert error_of(socket.create_connection, (other, PORT + 1)) == "ECONNREFUSED"
signal.signal(signal.SIGALRM, alarm)
signal.setitimer(signal.ITIMER_REAL, 0.1)
assert error_of(idle.accept) == "EINTR"
idle.setblocking(False)
assert error_of(idle.accept) == "EAGAIN"
control[0].sendall(b".")
control[1].recv(1)
say("all as before")
