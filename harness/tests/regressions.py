"""`regressions.py ADDRESS MODES` keeps sets in files. The file MODES lists its bugs and variants."""
import json
import os
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

host, port = sys.argv[1].split(":")
modes = Path(sys.argv[2]).read_text().split()
folder = Path("items" if "renamed" in modes else "keys")
lock = threading.Lock()
is_restart = folder.exists()
folder.mkdir(exist_ok=True)
if "cannot-start" in modes:
    sys.exit("no licence")
if is_restart and "exits" in modes:
    sys.exit("cannot recover")
if is_restart and "forgets" in modes:
    for file in folder.iterdir():
        file.unlink()
if {"asserts-true", "asserts-false"} & {*modes}:
    message = "sets are sorted"
    assertion = {"id": message, "message": message, "assert_type": "always", "must_hit": True, "hit": True}
    with open(os.environ["ANTITHESIS_SDK_LOCAL_OUTPUT"], "a") as output:
        print(json.dumps({"antithesis_assert": {**assertion, "condition": "asserts-true" in modes}}), file=output)


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    wbufsize = -1

    def do_GET(self):
        with lock:
            self.answer()

    def answer(self):
        path = folder / "sets"
        sets = json.loads(path.exists() and path.read_text() or "{}")
        members = sets.setdefault(self.path, [])
        if self.command == "POST":
            value = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            if "drops" not in modes or value % 3:
                members.append(value)
            if "in-place" in modes:
                path.write_text(json.dumps(sets))
            else:
                (folder / "next").write_text(json.dumps(sets))
                os.replace(folder / "next", path)
            if "exports" in modes:
                Path("export").write_text(json.dumps(sets))
        body = json.dumps(members).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_POST = do_GET

    def log_message(self, *_):
        pass


class Server(ThreadingHTTPServer):
    request_queue_size = 64

    def handle_error(self, *_):
        pass


Server((host, int(port)), Handler).serve_forever()
