# names.py GATES JOB: two ranks on h1 and h2 use all names of their hosts, fixed ports and abstract names, before and
# after a gate, which opens when its file exists. Rank 0 prints what both see.
import errno
import fcntl
import os
import socket
import subprocess
import sys
import time

gates, job = sys.argv[1], sys.argv[2].encode()
rank = int(os.environ["PMI_RANK"])
own, other = f"h{1 + rank}", f"h{2 - rank}"
STREAM, DATAGRAMS = b"\0stream".ljust(108, b"\0"), b"\0datagrams"  # the longest name, and one as long as a netlink address
seen, pairs = [], []


def error_of(call, *args):
    try:
        call(*args)
    except OSError as e:
        return errno.errorcode[e.errno]


def unix(kind=socket.SOCK_STREAM):
    return socket.socket(socket.AF_UNIX, kind)


def meet():
    made, accepted = pairs[0]
    made.sendall(b".")
    assert accepted.recv(1) == b"."


def pair(server, host, source=None):
    while True:
        try:
            made = socket.create_connection((host, server.getsockname()[1]), source_address=source)
            break
        except ConnectionRefusedError:
            time.sleep(0.05)
    accepted, peer = server.accept()
    assert peer == accepted.getpeername(), peer
    pairs.append((made, accepted))
    meet()


def connect_all():
    for host in other + "-ib", other + ".site", other + "-v6", own + "-ib", "172.17.0.1", "127.0.1.1":
        pair(anywhere, host)
    pair(anywhere, other, (own + "-ib", 0))
    pair(slow, other, (own, 0))
    pair(fast, other + "-ib")
    pair(six, other + "-v6")
    pair(local, "127.0.0.1")
    pair(shared, other + "-ib", ("", 0))
    client = unix()
    client.connect(STREAM)
    pairs.append((client, named.accept()[0]))


def look():
    for made, accepted in pairs:
        made.sendall(job)
        assert accepted.recv(len(job)) == job
        seen.append([name if s.family == socket.AF_UNIX else name[0] for s in (made, accepted) for name in (s.getsockname(), s.getpeername())])
    seen.append([s.getsockname() for s in (anywhere, slow, fast, six, local, shared, named, mailbox)])
    unix(socket.SOCK_DGRAM).sendto(job, DATAGRAMS)
    assert mailbox.recv(100) == job
    seen.append([error_of(socket.create_server, at) for at in ((own + "-ib", 7000), (own + "-ib", 7001), ("", 7001), (other + "-ib", 0))])
    seen.append([error_of(socket.create_connection, (other, 7002)), error_of(unix().bind, STREAM)])
    seen.append([error_of(socket.create_connection, ("h1-ib", 7100)), rank == 0 and error_of(unix().connect, "\0service")])
    seen.append(subprocess.check_output("ip -o -4 address show ib0".split(), text=True).split()[3])
    seen.append(socket.inet_ntoa(fcntl.ioctl(local, 0x8915, b"ib0".ljust(40, b"\0"))[20:24]))


seen.append([error_of(socket.create_connection, (host, 7000)) for host in (own, own + "-ib", "127.0.0.1")] + [error_of(unix().connect, STREAM)])
anywhere = socket.create_server(("::", 7000), family=socket.AF_INET6, dualstack_ipv6=True)
slow, fast = socket.create_server((own, 7001)), socket.create_server((own + "-ib", 7001))
six = socket.create_server((own + "-v6", 7002), family=socket.AF_INET6)
local, shared = socket.create_server(("127.0.0.1", 7003)), socket.create_server(("", 7004), reuse_port=True)
named, mailbox = unix(), unix(socket.SOCK_DGRAM)
named.bind(STREAM)
named.listen()
mailbox.bind(DATAGRAMS)
unix(socket.SOCK_DGRAM).sendto(job, DATAGRAMS)  # one stays unread
connect_all()
look()
meet()
if rank == 0:
    print("at the gate", flush=True)
while not os.path.exists(f"{gates}/{job.decode()}"):
    time.sleep(0.1)
connect_all()
look()
meet()

text = "".join(f"{rank}: {line}\n" for line in seen)
if rank == 0:
    print(text + pairs[0][1].makefile().read(), end="")
else:
    pairs[0][0].sendall(text.encode())
