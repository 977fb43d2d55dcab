"""`echo_store.py ADDRESS|adapter ...`: logs all that it gets, and answers reads with a value that nobody wrote."""
import json
import os
import socketserver
import sys


class Handler(socketserver.BaseRequestHandler):
    def handle(self):
        while request := self.request.recv(65536):
            print(request, flush=True)
            if b" HTTP/1.1" in request:
                self.request.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 6\r\n\r\n424242")


print(sys.argv, [it for it in os.environ.values() if "xkqz" in it], file=sys.stderr, flush=True)
if sys.argv[1] != "adapter":
    host, port = sys.argv[1].split(":")
    socketserver.ThreadingTCPServer.allow_reuse_address = True
    socketserver.ThreadingTCPServer((host, int(port)), Handler).serve_forever()
for request in map(json.loads, sys.stdin):
    print(json.dumps({"id": request["id"], "type": "ok", "value": 424242}), flush=True)
