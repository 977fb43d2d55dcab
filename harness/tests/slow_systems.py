"""A durable counter that is slow or fragile in one way, or an API that retries its calls to one.

usage: slow_systems.py HOST PORT MODE [STORE]
"""

import json
import os
import sys
import threading
import time
import uuid
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

host, port, mode, *store = sys.argv[1:]
serves_at = 0.0
log, lock = open("log", "a+b", buffering=0), threading.Lock()
first_request = threading.Event()
log.seek(0)
entries = dict(json.loads(line) for line in log.read().splitlines())  # fails at a torn record


def apply(path, token):
    _, key, *amount = path.split("/")
    with lock:
        if amount and token not in entries:
            entries[token] = [key, int(amount[0])]
            log.write(json.dumps([token, entries[token]]).encode() + b"\n")
            os.fsync(log.fileno())
        return 200, sum(value for name, value in entries.values() if name == key)


def forward(method, path, token):
    for attempt in [token] * 2 + [token + "-new"] * 8:
        try:
            connection = HTTPConnection(store[0])
            connection.request(method, path, headers={"Token": attempt})
            total = int(connection.getresponse().read())
            if attempt != token and method == "POST":
                print("a third attempt succeeded", flush=True)
            return 200, total
        except (OSError, ValueError):
            pass
    return 502, 0


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        first_request.set()
        token = self.headers["Token"] or uuid.uuid4().hex[:8]
        if time.monotonic() < serves_at:
            if mode == "forming":
                time.sleep(max(0, serves_at - time.monotonic()))
            status, total = 503, 0
        else:
            status, total = forward(self.command, self.path, token) if store else apply(self.path, token)
        body = str(total).encode()
        self.wfile.write(b"HTTP/1.1 %d -\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s" % (status, len(body), body))

    do_POST = do_GET


def set_up_late():
    first_request.wait()
    with open("config", "w") as config:
        config.write("{}")
    os.fsync(os.open(".", os.O_RDONLY))
    print("set up", flush=True)


if mode == "late-setup" and os.path.exists("config"):
    json.load(open("config"))  # fails if it has lost its content
elif mode == "late-setup":
    serves_at = float("inf")
    threading.Thread(target=set_up_late).start()
elif mode == "forming":
    serves_at = time.monotonic() + 5
ThreadingHTTPServer((host, int(port)), Handler).serve_forever()
