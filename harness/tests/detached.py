"""A correct server of ids, whose connections are served by processes that are hard to attribute.

detached.py HOST PORT          a daemon with a backend for each connection, as in PostgreSQL
detached.py HOST PORT SOCKET   passes its connections to a service outside of the run
detached.py SOCKET             that service
"""

import ctypes
import os
import signal
import socket
import sys
import threading
import uuid
from pathlib import Path


def serve(connection: socket.socket) -> None:
    while connection.recv(4096):
        body = f'"{uuid.uuid4().hex * 50}"'
        connection.sendall(f"HTTP/1.1 200 OK\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())


def run_daemon(listener: socket.socket) -> None:
    if os.fork():
        signal.pause()
    if os.fork():
        os._exit(0)
    os.setsid()
    # A long process title overwrites the environment.
    start, end = map(int, Path("/proc/self/stat").read_text().split()[49:51])
    ctypes.memset(start, 0, end - start)
    while True:
        with listener.accept()[0] as connection:
            if not os.fork():
                os.setsid()
                listener.close()
                try:
                    serve(connection)
                finally:
                    signal.pause()


def pass_connections(listener: socket.socket, path: str) -> None:
    service = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    service.connect(path)
    while True:
        with listener.accept()[0] as connection:
            socket.send_fds(service, [b"!"], [connection.fileno()])


def run_service(path: str) -> None:
    service = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    service.bind(path)
    while True:
        connection = socket.socket(fileno=socket.recv_fds(service, 1, 1)[1][0])
        threading.Thread(target=serve, args=[connection], daemon=True).start()


if len(sys.argv) == 2:
    threading.Thread(target=run_service, args=[sys.argv[1]], daemon=True).start()
    sys.stdin.read()
elif len(sys.argv) == 3:
    run_daemon(socket.create_server((sys.argv[1], int(sys.argv[2]))))
else:
    pass_connections(socket.create_server((sys.argv[1], int(sys.argv[2]))), sys.argv[3])
