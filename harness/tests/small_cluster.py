"""Registers that n1 keeps in memory: `small_cluster.py MODE NAME ADDRESS [ADDRESS_OF_N1]`.

The mode says how the other nodes reach n1, or what is wrong with the set-up. The variables ON_START and
ON_TIMEOUT hold code that a node runs once: at its start, and when n1 does not answer.
"""
import contextlib
import os
import socket
import sys
import threading
import time
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

mode, name, address, *primary = sys.argv[1:]
host, port = address.split(":")
OFFSET = {"second-port": 10000, "next-port": 1}.get(mode, 0)
values = {}
lies = "LIES_ONCE" in os.environ and name == "n1" and not os.path.exists(os.environ["LIES_ONCE"])
if lies:
    os.mkdir(os.environ["LIES_ONCE"])


def apply(key, value):
    if lies and not value:
        return b"987654321"
    if value:
        values[key] = value
    return values.get(key, b"null")


def forward(key, value):
    if mode == "announced":
        with open(os.environ["ANNOUNCEMENT"]) as file:
            primary[:] = [file.read()]
    if mode == "unix":
        with socket.socket(socket.AF_UNIX) as stream:
            stream.connect(os.environ["ANNOUNCEMENT"])
            stream.send(key.encode() + b" " + value)
            return stream.recv(999)
    if mode == "unix-datagrams" or (mode == "unix-beside-tcp" and value):
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as local:
            local.bind("")
            local.settimeout(0.3)
            local.sendto(key.encode() + b" " + value, os.environ["ANNOUNCEMENT"])
            return local.recv(999)
    peer, peer_port = primary[0].split(":")
    if mode == "udp":
        with socket.socket(type=socket.SOCK_DGRAM) as udp:
            udp.settimeout(0.3)
            udp.sendto(key.encode() + b" " + value, (peer, int(peer_port)))
            return udp.recv(999)
    connection = HTTPConnection(peer, int(peer_port) + OFFSET, timeout=0.3)
    connection.request("PUT", key, value, {"Connection": "close"})
    return connection.getresponse().read()


def answer(key, value):
    if key == "/members":
        primary[:] = value.decode().split(",")[:1]
        return 200, b""
    if mode == "read-only" and value:
        print("cannot append: the log is sealed", file=sys.stderr, flush=True)
        return 503, b"sealed"
    if mode == "wrong-path":
        return 404, b"no such route"
    if name.endswith("n1"):
        return 200, apply(key, value)
    if mode.startswith("refusing"):
        return 503, b"not primary"
    try:
        return 200, forward(key, value)
    except OSError:
        exec(os.environ.pop("ON_TIMEOUT", ""), globals())
        return 504, b""


class Handler(BaseHTTPRequestHandler):
    def do_PUT(self):
        status, body = answer(self.path, self.rfile.read(int(self.headers.get("Content-Length") or 0)))
        self.send_response(status)
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_PUT

    def log_message(self, *_):
        pass


class Server(ThreadingHTTPServer):
    request_queue_size = 128
    allow_reuse_address = mode != "no-reuse"

    def handle_error(self, *_):
        pass


def serve_datagrams(udp):
    while True:
        data, sender = udp.recvfrom(999)
        key, value = data.split(b" ")
        with contextlib.suppress(OSError):
            udp.sendto(apply(key.decode(), value), sender)


def serve_unix(listener):
    while True:
        with listener.accept()[0] as stream:
            key, value = stream.recv(999).split(b" ")
            time.sleep(0.005)
            stream.send(apply(key.decode(), value))
            stream.recv(1)


if mode == "import-error":
    raise ImportError("no module named storage")
if mode == "announced" and name == "n1":
    with open(os.environ["ANNOUNCEMENT"], "w") as announcement:
        announcement.write(address)
if "HOST_PORT" in os.environ:
    socket.create_connection(("127.0.0.1", int(os.environ["HOST_PORT"]))).close()
if mode == "udp":
    datagrams = socket.socket(type=socket.SOCK_DGRAM)
    datagrams.bind((host, int(port)))
    threading.Thread(target=serve_datagrams, args=[datagrams], daemon=True).start()
if mode.startswith(("unix", "refusing-")) and name == "n1":
    path = os.environ["ANNOUNCEMENT"]
    if os.path.exists(path):
        os.remove(path)
    if mode == "refusing-with-pipe":
        os.mkfifo(path)
        os.open(path, os.O_RDWR)
    elif mode in ("unix-datagrams", "unix-beside-tcp"):
        datagrams = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        datagrams.bind(path)
        threading.Thread(target=serve_datagrams, args=[datagrams], daemon=True).start()
    else:
        threading.Thread(target=serve_unix, args=[socket.create_server(path, family=socket.AF_UNIX)], daemon=True).start()
exec(os.environ.get("ON_START", ""))
if OFFSET or mode == "admin-port":
    threading.Thread(target=Server((host, int(port) + (OFFSET or 9000)), Handler).serve_forever, daemon=True).start()
Server((host, int(port)), Handler).serve_forever()
