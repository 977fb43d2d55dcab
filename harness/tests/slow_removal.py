"""Nodes that share their registers and members through files, and the commands that change the members.

Files in the folder `flags` set the behaviour. With `bug`, reads return -7 once a removal has begun. With
`stuck`, a removal never ends.
"""

import fcntl
import json
import signal
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

flags, action, data, name, *address = sys.argv[1:]
flags, shared = Path(flags), Path(data).parent.parent / "shared"
shared.mkdir(exist_ok=True)


def access(key, value=None):
    with open(shared / "lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        path = shared / key
        if value is not None:
            path.with_suffix(".new").write_text(value)
            path.with_suffix(".new").replace(path)
        return path.read_text() if path.exists() else "null"


class Handler(BaseHTTPRequestHandler):
    def answer(self, text):
        self.send_response(200)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())

    def do_GET(self):
        self.answer("-7" if (shared / "damaged").exists() else access(self.path[1:]))

    def do_PUT(self):
        self.answer(access(self.path[1:], self.rfile.read(int(self.headers["Content-Length"])).decode()))

    def log_message(self, *_):
        pass


members = json.loads(access("members")) or ["n1", "n2", "n3"]
if action == "serve":
    host, port = address[0].split(":")
    ThreadingHTTPServer((host, int(port)), Handler).serve_forever()
elif action == "status":
    print(json.dumps({"role": "leader" if name == members[0] else "follower", "members": members}))
elif action == "add":
    access("members", json.dumps(sorted({*members, name})))
else:
    if (flags / "bug").exists():
        (shared / "damaged").touch()
    if (flags / "stuck").exists():
        signal.pause()
    access("members", json.dumps([member for member in members if member != name]))
