# Two ranks without MPI. Rank 0 has its connections in all ways that make it hard to put others
# in their place: one at two descriptors, in two processes and in an epoll set that both have;
# the other in that set under a number that is closed, which keeps it from being promoted.
import os
import select
import socket
import time

here = socket.gethostname()
if os.environ["PMI_RANK"] == "1":
    server = socket.create_server(("", 7000))
    first, second = server.accept()[0], server.accept()[0]
    while word := first.recv(100):
        first.sendall(word)
    second.sendall(b"ended")
    second.recv(1)
    raise SystemExit


def connect():
    while True:
        try:
            return socket.create_connection((here[:-1] + "1", 7000))
        except ConnectionRefusedError:
            time.sleep(0.05)


def echo(who, sock):
    sock.send(b"x")
    ready = [fd for fd, _ in events.poll(30)]
    print(who, ready == [first.fileno()], sock.recv(100), sock.getsockname() != was, flush=True)


first, second = connect(), connect()
was, second_was = first.getsockname(), second.getsockname()
first.setblocking(False)
twin = first.dup()
os.set_inheritable(twin.fileno(), True)
events = select.epoll()
events.register(first, select.EPOLLIN | select.EPOLLET)
with second.dup() as closed:
    events.register(closed, select.EPOLLIN)
child = os.fork()
while first.getsockname() == was:
    time.sleep(0.05)
if child == 0:
    echo("child", twin)
    os._exit(0)
os.wait()
echo("parent", first)
print(os.get_blocking(first.fileno()), os.get_inheritable(first.fileno()), os.get_inheritable(twin.fileno()))
first.close()
twin.close()
print(second.recv(100), second.getsockname() != second_was)
