# groups.py GATES: two ranks without MPI send each other broadcasts and multicasts before each of three gates, and print what has
# arrived after it. The last round uses new sockets. Rank 0 prints for both.
import os
import select
import socket
import sys
import time

rank = int(os.environ["PMI_RANK"])
nodes = [socket.gethostbyname(socket.gethostname()[:-1] + r) for r in "01"]
own, GROUP, SUBNET = socket.inet_aton(nodes[rank]), "239.1.2.3", "10.77.255.255"


def udp(port, address="", **options):
    s = socket.socket(type=socket.SOCK_DGRAM)
    s.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
    for name, value in options.items():
        s.setsockopt(socket.IPPROTO_IP, getattr(socket, "IP_" + name), value)
    s.bind((address, port))
    return s


def open_all():
    ears = [udp(7000), udp(7001, SUBNET), udp(7002, ADD_MEMBERSHIP=socket.inet_aton(GROUP) + (own if rank else bytes(4)))]
    return ears, udp(0, MULTICAST_IF=own), udp(0, MULTICAST_IF=own, MULTICAST_LOOP=0), udp(0, MULTICAST_IF=own, MULTICAST_TTL=0)


def meet(text=""):
    line.write(text.encode() + b"\n")  # in text mode, that would discard what was read ahead
    line.flush()
    return line.readline().decode()


if rank == 0:
    line = socket.create_server(("", 7020)).accept()[0].makefile("rwb")
while rank == 1:
    try:
        line = socket.create_connection((nodes[0], 7020)).makefile("rwb")
        break
    except ConnectionRefusedError:
        time.sleep(0.05)
for gate in "abc":
    if gate != "b":
        ears = None
        ears, usual, remote, local = open_all()
    meet()
    for s, text, to in [(usual, "all", ("255.255.255.255", 7000)), (usual, "subnet", (SUBNET, 7001)), (usual, "group", (GROUP, 7002)),
                        (usual, "nobody", ("239.1.2.4", 7002)), (remote, "remote", (GROUP, 7002)), (local, "local", (GROUP, 7002))]:
        s.sendto(text.encode(), to)
    meet()
    if rank == 0:
        print("at", gate, flush=True)
    while not os.path.exists(f"{sys.argv[1]}/{gate}"):
        time.sleep(0.05)
    heard = []
    while ready := select.select(ears, [], [], 30 if len(heard) < 8 else 0.2)[0]:
        text, sender = ready[0].recvfrom(99)
        heard.append(f"{text.decode()}{nodes.index(sender[0])}")
    ready = None
    theirs = meet(" ".join(sorted(heard)))
    if rank == 0:
        print(*sorted(heard), "|", theirs, end="", flush=True)
