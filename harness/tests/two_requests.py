"""An API that sends two requests to a store for each operation. Both log what they see.

usage: two_requests.py HOST PORT [STORE]
"""

import os
import sys
import time
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

# The shortest delay of `hold-request` in the suite. All processes share the monotonic clock.
HOLD_SECONDS = 0.1


def post(path):
    store = HTTPConnection(sys.argv[3])
    try:
        store.request("POST", path, headers={"Sent": str(time.monotonic())})
        return store.getresponse().status
    except ConnectionError:
        return "closed"
    finally:
        store.close()


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        line = f"{post('/first')} {post('/second')}" if len(sys.argv) > 3 else self.path
        if "Sent" in self.headers and time.monotonic() - float(self.headers["Sent"]) >= HOLD_SECONDS:
            line += " late"
        os.write(1, f"{line}\n".encode())
        self.wfile.write(b'HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 18\r\n\r\n"%s"' % os.urandom(8).hex().encode())


ThreadingHTTPServer((sys.argv[1], int(sys.argv[2])), Handler).serve_forever()
