# datagrams.py GATES SERVER [RANK ADDRESS0 ADDRESS1]: two ranks without MPI use UDP in many ways between gates, at which
# they have unread datagrams. A gate opens when its file exists. SERVER echoes at port 7100. Rank 0 prints for both.
import ctypes
import errno
import os
import select
import signal
import socket
import struct
import sys
import threading
import time

PORT = 7000
if len(sys.argv) > 3:
    rank, nodes = int(sys.argv[3]), sys.argv[4:]
else:
    rank, nodes = int(os.environ["PMI_RANK"]), [socket.gethostbyname(socket.gethostname()[:-1] + r) for r in "01"]
own, other, server = nodes[rank], nodes[1 - rank], (sys.argv[2], 7100)
libc, seen = ctypes.CDLL(None), []


def udp(bind=None, connect=None, family=socket.AF_INET):
    s = socket.socket(family, socket.SOCK_DGRAM)
    if bind:
        s.bind(bind)
    if connect:
        s.connect(connect)
    return s


def error_of(call, *args):
    try:
        return call(*args)
    except OSError as e:
        return errno.errorcode[e.errno]


def note(*what):
    seen.append(" ".join(map(str, (rank, *what))))


def meet():
    print(*seen, "", sep="\n", file=line, flush=True)
    theirs = list(iter(lambda: next(lines), "\n"))
    if rank == 0:
        print("".join([s + "\n" for s in seen] + theirs), end="", flush=True)
    seen.clear()


def gate(name):
    meet()
    if rank == 0:
        print("at", name, flush=True)
    while not os.path.exists(f"{sys.argv[1]}/{name}"):
        time.sleep(0.05)


def many(call, s, texts, to):
    "sendmmsg or recvmmsg"
    buffer, at = lambda b: ctypes.create_string_buffer(b, len(b)), ctypes.addressof
    data = [buffer(t) for t in texts]
    names = [buffer(struct.pack("HH4s8x", socket.AF_INET, socket.htons(to[1]), socket.inet_aton(to[0]))) for _ in data]
    vectors = [buffer(struct.pack("PN", at(d), len(d))) for d in data]
    headers = buffer(b"".join(struct.pack("PIPN32x", at(n), 16, at(v), 1) for n, v in zip(names, vectors)))
    return call(s.fileno(), headers, len(data), 0, None), [d.raw for d in data], [n.raw.hex() for n in names], headers.raw[56::64]


def send(tag):
    fixed.sendto(tag, (other, PORT))
    fixed.sendto(tag * 30000, (other, PORT))
    named.sendmsg([tag, b"-parts"], [], socket.MSG_NOSIGNAL, (other, PORT))
    note("sendmmsg", many(libc.sendmmsg, named, [tag + b"1", tag + b"22"], (other, PORT)))
    os.write(connected.fileno(), tag)
    free.sendto(str(free_port).encode(), (other, PORT + 1))
    fixed.sendto(tag, ("127.0.0.1", PORT + 3))
    dual.sendto(tag, ("::ffff:" + other, PORT + 4))
    dual.sendto(tag, ("::1", PORT + 3))


def receive():
    note("peek", fixed.recvfrom(9, socket.MSG_PEEK), "recvfrom", fixed.recvfrom(9), len(fixed.recv(65536)))
    with fixed.dup() as copy:
        data, control, flags, sender = copy.recvmsg(4, 64)
    note("recvmsg", data, control[0][2][4:], flags, sender)
    note("recvmmsg", many(libc.recvmmsg, fixed, [b"....", b"...."], ("0.0.0.0", 0)))
    note("connected", connected.recvmsg(9), connected.getsockname(), connected.getpeername())
    port, sender = named.recvfrom(9)
    named.sendto(b"reply", sender)
    note("reply", sender == (other, int(port)), free.recvfrom(9), free.getsockname()[1] == free_port)
    note("loopback", loop.recvfrom(9), six.recvfrom(9), dual.recvfrom(9))
    for s in (fixed, client, udp(), udp(connect=server)):
        s.send(b"echo") if error_of(s.getpeername) == server else s.sendto(b"echo", server)
        note("outside", s.recvfrom(9))
    everyone = [fixed, named, connected, loop, six, dual]
    note("names", [s.getsockname() for s in everyone], "unread", len(select.select(everyone, [], [], 0)[0]))
    note("errors", error_of(udp, (own, PORT)), error_of(udp, (other, 0)), error_of(fixed.recvfrom, 9, socket.MSG_DONTWAIT),
         error_of(fixed.sendto, bytes(70000), (other, PORT)))
    for _ in range(2):  # the port is free again, and a closed sender's datagram arrives
        with udp(("127.0.0.1", PORT + 6)) as brief:
            udp(connect=brief.getsockname()).send(b"last")
            note("closed", brief.recv(9))
    meet()


def interrupt(*_):
    raise OSError(errno.EINTR, "")


connected = udp(("", PORT + 2), (other, PORT + 2))
fixed, named, loop, free, client = udp(("", PORT)), udp((own, PORT + 1)), udp(("127.0.0.1", PORT + 3)), udp(), udp(connect=server)
six, dual, waiting = udp(("::1", PORT + 3), family=socket.AF_INET6), udp(("::", PORT + 4), family=socket.AF_INET6), udp(("", PORT + 5))
fixed.setsockopt(socket.IPPROTO_IP, 8, 1)  # IP_PKTINFO
free.sendto(b"", ("127.0.0.1", PORT + 3))
free_port = loop.recvfrom(9)[1][1]
signal.signal(signal.SIGALRM, interrupt)
signal.setitimer(signal.ITIMER_REAL, 0.5)
note("signal", error_of(loop.recvfrom, 9))
named.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
with udp(("", PORT + 10 + rank)) as listener:
    named.sendto(b"all", ("255.255.255.255", PORT + 10 + rank))
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, struct.pack("ll", 0, 200000))
    note("broadcast", listener.recvfrom(9), "timeout", error_of(listener.recvfrom, 9))
woken = []
waiter = threading.Thread(target=lambda: woken.append(waiting.recvfrom(9)), daemon=True)
waiter.start()
if rank == 0:
    tcp = socket.create_server(("", PORT + 20)).accept()[0]
else:
    while isinstance(tcp := error_of(socket.create_connection, (other, PORT + 20)), str):
        time.sleep(0.05)
line, lines = tcp.makefile("w"), tcp.makefile()
for name in "uvw":
    send(name.encode())
    gate(name)
    receive()
fixed.sendto(b"wake", (other, PORT + 5))
waiter.join()
note("waited", woken)
meet()
