# options.py GATES: each rank has many connections with itself, which begin alike. Before each gate it changes some, and
# after the gate all must be as before it. A gate opens when its file exists; rank 0 prints.
import fcntl
import os
import select
import struct
import sys
import time
from socket import *

NUMBERS = [(SOL_SOCKET, SO_KEEPALIVE), (SOL_SOCKET, SO_RCVLOWAT), (IPPROTO_IP, IP_TTL), (IPPROTO_TCP, TCP_KEEPIDLE),
           (IPPROTO_TCP, TCP_KEEPCNT), (IPPROTO_TCP, TCP_NODELAY), (IPPROTO_TCP, TCP_CORK)]
rank, ends = os.environ["PMI_RANK"], []


def describe(s):
    return ([s.getsockopt(*n) for n in NUMBERS], s.getsockopt(SOL_SOCKET, SO_RCVTIMEO, 16),
            [fcntl.fcntl(s, what) for what in (fcntl.F_GETFL, fcntl.F_GETOWN, fcntl.F_GETSIG)],
            select.select([s], [], [], 0)[0] and s.recv(100, MSG_PEEK))


def await_file(name):
    while not os.path.exists(f"{sys.argv[1]}/{name}"):
        time.sleep(0.05)


def gate(name):
    socket().setsockopt(SOL_SOCKET, SO_KEEPALIVE, 1)  # a checkpoint always reads the socket of the last call
    before = [describe(s) for s in ends]
    open(f"{sys.argv[1]}/{name}{rank}", "w").close()
    if rank == "0":
        await_file(name + "1")
        print("at", name, flush=True)
    await_file(name)
    for i, s in enumerate(ends):
        assert describe(s) == before[i], (name, i, describe(s), before[i])


def connect(server, client=None):
    ends.append(client or socket(server.family))
    ends[-1].connect(server.getsockname())


def change_some(value):
    for number in NUMBERS:
        alike.pop().setsockopt(*number, value)
    alike.pop().setsockopt(IPPROTO_IP, IP_TTL, value + 1)
    alike.pop().setsockopt(SOL_SOCKET, SO_RCVTIMEO, struct.pack("ll", value, 0))
    fcntl.fcntl(alike.pop(), fcntl.F_SETOWN, os.getpid())
    fcntl.ioctl(alike.pop(), 0x8902, struct.pack("i", os.getpid()))  # SIOCSPGRP
    fcntl.fcntl(alike.pop(), fcntl.F_SETSIG, value)
    alike.pop().setblocking(False)
    alike.pop().shutdown(SHUT_RD)
    alike.pop()
    alike.pop().send(b"unread")
    ends[0].dup().setsockopt(IPPROTO_TCP, TCP_KEEPIDLE, value)


plain, changing = create_server(("127.0.0.1", 0)), create_server(("127.0.0.1", 0))
for server in [plain, create_server(("::ffff:127.0.0.1", 0), family=AF_INET6, dualstack_ipv6=True)] * 14:
    connect(server)
    ends.append(server.accept()[0])
alike = ends.copy()
connect(changing)
changing.setsockopt(IPPROTO_TCP, TCP_KEEPCNT, 3)  # only the second in its queue inherits that
connect(changing)
ends += [changing.accept()[0], changing.accept()[0]]
late = socket()
late.setsockopt(IPPROTO_TCP, TCP_KEEPCNT, 4)
change_some(10)
gate("a")
change_some(20)
gate("b")
for server, client in (plain, None), (changing, late):
    connect(server, client)
    ends.append(server.accept()[0])
change_some(30)
gate("c")
