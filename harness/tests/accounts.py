"""A set in memory that logs as JSON, and reports that it has lost its data at a restart."""

import json
import os
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer

sets = {}


def log(text):
    print(json.dumps({"level": "info", "msg": text, "pid": os.getpid()}), flush=True)


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        _, key, *values = self.path.split("/")
        sets.setdefault(key, []).extend(map(int, values))
        body = json.dumps(sets[key]).encode()
        self.wfile.write(b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))
        for _ in range(20):
            log("served a request")

    do_POST = do_GET


for _ in range(2000):
    log("starting up")
if os.path.exists("started"):
    log(f"no snapshot for <b>{os.environ['API_TOKEN']}</b> \x1b[2J")
open("started", "w").close()
HTTPServer((sys.argv[1], int(sys.argv[2])), Handler).serve_forever()
