"""services.py GATES: a server and its client on two nodes, without MPI, and a pool of forked workers.

At each stage a connection has unread data, UDP sockets are bound and connected, and the workers share an array with their parent."""
import multiprocessing
import os
import socket
import sys
import time

TABLE = bytes(range(256)) * 40000


def share(part):
    return sum(TABLE[part::4001])


def wait(name):
    while not os.path.exists(name):
        time.sleep(0.02)


def serve():
    listener, datagrams = socket.create_server(("", 7000)), socket.socket(type=socket.SOCK_DGRAM)
    datagrams.bind(("", 7001))
    with open("host.new", "w") as f:
        f.write(socket.gethostname())
    os.rename("host.new", "host")
    lasting = listener.accept()[0].makefile()
    with multiprocessing.get_context("fork").Pool(3) as pool:
        for stage in range(3):
            wait(f"sent.{stage}")
            print("stage", stage, flush=True)
            wait(f"{sys.argv[1]}/{stage}")
            new = listener.accept()[0].makefile()
            with open("log.0", "a") as log:
                print(lasting.readline(), datagrams.recv(99), new.read(), pool.map(share, range(stage, stage + 6)), file=log)


def call():
    wait("host")
    with open("host") as f:
        host = f.read()
    lasting, datagrams = socket.create_connection((host, 7000)), socket.socket(type=socket.SOCK_DGRAM)
    datagrams.connect((host, 7001))
    for stage in range(3):
        lasting.sendall(b"line %d\n" % stage)
        open(f"sent.{stage}", "w").close()
        wait(f"{sys.argv[1]}/{stage}")
        datagrams.send(b"datagram %d" % stage)
        with socket.create_connection((host, 7000)) as new:
            new.sendall(b"call %d" % stage)
    os.remove("host")


(serve if os.environ["PMI_RANK"] == "0" else call)()
