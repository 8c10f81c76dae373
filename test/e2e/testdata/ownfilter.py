# A process with a seccomp filter of its own, which forbids only reboot(2), talks to itself over TCP.
import ctypes
import socket
import struct

rules = [(0x20, 0, 0, 0), (0x15, 0, 1, 169), (0x06, 0, 0, 0), (0x06, 0, 0, 0x7FFF0000)]
code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *rule) for rule in rules))
prctl = ctypes.CDLL(None).prctl
assert prctl(38, 1, 0, 0, 0) == 0 and prctl(22, 2, struct.pack("HP", len(rules), ctypes.addressof(code))) == 0
server = socket.create_server(("", 0))
socket.create_connection((socket.gethostname(), server.getsockname()[1])).sendall(b"filtered")
print(server.accept()[0].recv(100).decode())
