"""Nodes with a binary protocol: `heartbeats.py HOST PORT PEER=ADDRESS,...`.

Each sends heartbeats (type 1) to its peers, and votes (type 2) on other connections while it hears none.
An HTTP request appends `a`, `b` and `c` to the file `log`, and returns a new id.
"""
import os
import socket
import struct
import sys
import threading
import time
import uuid

host, port, peers = sys.argv[1:]
heard = time.monotonic()
log = os.open("log", os.O_WRONLY | os.O_APPEND | os.O_CREAT)


def send(address, kind, period, is_due):
    peer, peer_port = address.split(":")
    while True:
        try:
            with socket.create_connection((peer, int(peer_port))) as connection:
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                number = 0
                while True:
                    time.sleep(period)
                    if is_due():
                        number += 1
                        connection.sendall(struct.pack("B19xI", kind, number))
        except OSError:
            time.sleep(0.02)


def serve(connection):
    global heard
    with connection, connection.makefile("rb") as stream:
        if stream.peek(1)[:1] == b"P":
            while stream.readline().strip():
                pass
            for letter in b"abc":
                os.write(log, bytes([letter]))
            connection.sendall(b"HTTP/1.0 200 OK\r\n\r\n" + uuid.uuid4().hex.encode())
            return
        expected = 1
        while len(message := stream.read(24)) == 24:
            kind, number = struct.unpack("B19xI", message)
            if number != expected:
                os._exit(1)
            expected += 1
            if kind == 1:
                heard = time.monotonic()


threading.excepthook = lambda _: None
server = socket.create_server((host, int(port)))
for entry in peers.split(","):
    for role in [(1, 0.02, lambda: True), (2, 0.1, lambda: time.monotonic() - heard > 0.3)]:
        threading.Thread(target=send, args=[entry.split("=")[1], *role], daemon=True).start()
while True:
    threading.Thread(target=serve, args=[server.accept()[0]], daemon=True).start()
