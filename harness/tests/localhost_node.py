"""A store on literal ports: `localhost_node.py NUMBER BASE_PORT`. Node 1 has the data, and the others forward to it.

Each node serves clients at BASE_PORT + NUMBER. These variables change it:

    TRANSPORT   `tcp` or `udp`, between the nodes
    BIND, DIAL  the hosts at which node 1 listens for its peers, and at which they reach it
    PEER_PORT   the port for that; with 0, the peers ask node 1 which one it got
    STALE       a bug: without node 1, the others answer reads with the last value that they saw
    LOG         the file to which node 1 appends its writes
    NO_SYNC     a bug: it does not sync that file
    ON_START    code to execute first
"""
import os
import socket
import sys
import threading
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

number, base_port = map(int, sys.argv[1:3])
setting = os.environ.get
is_udp = setting("TRANSPORT") == "udp"
kind = socket.SOCK_DGRAM if is_udp else socket.SOCK_STREAM
values, last_seen, guard, log = {}, {}, threading.Lock(), None
exec(setting("ON_START", ""))


def create_socket(host):
    return socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, kind)


def apply(request):
    key, _, value = request.partition("=")
    with guard:
        if value:
            if log:
                print(request + ";", file=log, flush=True)
                if not setting("NO_SYNC"):
                    os.fsync(log.fileno())
            values[key] = value
        return values.get(key, "null")


def serve_peers(server):
    while is_udp:
        request, sender = server.recvfrom(100)
        server.sendto(apply(request.decode()).encode(), sender)
    while True:
        threading.Thread(target=serve_connection, args=[server.accept()[0]], daemon=True).start()


def serve_connection(connection):
    with connection:
        connection.sendall(apply(connection.recv(100).decode()).encode())


def forward(request):
    host = setting("DIAL", "127.0.0.1")
    with create_socket(host) as link:
        link.settimeout(0.2)
        link.connect((host, peer_port))
        link.send(request.encode())
        answer = link.recv(100).decode()
    if not answer:
        raise ConnectionError
    return answer


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        status, key = 200, self.path.partition("=")[0]
        if key == "/role":
            answer = "leader" if number == 1 else "follower"
        elif key == "/port":
            answer = str(peer_port)
        else:
            try:
                answer = last_seen[key] = apply(self.path) if number == 1 else forward(self.path)
            except OSError:
                is_stale = setting("STALE") and self.command == "GET" and key in last_seen
                status, answer = (200, last_seen[key]) if is_stale else (504, "")
        self.send_response(status)
        self.send_header("Content-Length", str(len(answer)))
        self.end_headers()
        self.wfile.write(answer.encode())

    do_PUT = do_GET

    def log_message(self, *_):
        pass


peer_port = int(setting("PEER_PORT", "7000"))
if number == 1:
    if setting("LOG"):
        log = open(setting("LOG"), "a+")
        log.seek(0)
        values.update(line[:-2].split("=") for line in log if line.endswith(";\n") and line.count("=") == 1)
        print(file=log, flush=True)
        os.fsync(log.fileno())
        os.fsync(os.open(os.path.dirname(log.name) or ".", os.O_RDONLY))
    server = create_socket(setting("BIND", "127.0.0.1"))
    server.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    server.bind((setting("BIND", "127.0.0.1"), peer_port))
    peer_port = server.getsockname()[1]
    if not is_udp:
        server.listen(128)
    threading.Thread(target=serve_peers, args=[server], daemon=True).start()
else:
    # Like a node that joins its cluster, this tries only once.
    first = HTTPConnection("127.0.0.1", base_port + 1)
    first.request("GET", "/port")
    peer_port = int(first.getresponse().read())
ThreadingHTTPServer.request_queue_size = 128
ThreadingHTTPServer(("127.0.0.1", base_port + number), Handler).serve_forever()
