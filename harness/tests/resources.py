"""Notes behind an HTTP API. Usage: resources.py HOST:PORT DATA_DIR [VARIANT ...]

POST /notes chooses an id, and PUT /files/NAME takes one. Variants add a bug, or change a feature.
A number is the status of every seventh response.
"""

import contextlib
import hashlib
import itertools
import json
import sqlite3
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

address, directory, *variants = sys.argv[1:]
db = sqlite3.connect(f"{directory}/db", check_same_thread=False)
db.execute("PRAGMA synchronous = OFF")
db.execute("CREATE TABLE IF NOT EXISTS notes (id PRIMARY KEY, title, slug, request)")
lock = threading.Lock()
requests = itertools.count(1)
writes = itertools.count(1)
timed_out = set()


def race(bug):
    if bug in variants:
        lock.release()
        time.sleep(0.02)
        lock.acquire()


def select(condition, *values):
    rows = db.execute(f"SELECT id, slug, title FROM notes WHERE {condition}", values)
    return [dict(zip(["id", "slug", "title"], row), owner_id=1) for row in rows]


def etag(note):
    return f'"{hashlib.sha1(note["title"].encode()).hexdigest()}"'


def create(title, request):
    if request and (known := select("request = ?", request)):
        return 200, known[0]
    race("duplicates")
    # The id of a deleted note is used again.
    name = str(db.execute("SELECT coalesce(max(id + 0), 0) + 1 FROM notes").fetchone()[0])
    db.execute("INSERT INTO notes VALUES (?, ?, ?, ?)", (name, title, title, request))
    return 201, select("id = ?", name)[0]


def serve(method, path, headers, body):
    if path == "/login":
        return (200, {"token": "token-of-this-run"}) if body["password"] == "open-sesame" else (403, {})
    if "login" in variants and headers["Authorization"] != "Bearer token-of-this-run":
        return 401, {}
    kind, _, name = path[1:].partition("/")
    if method in ("POST", "PUT") and "title" not in body:
        return 422, {"error": "title is required"}
    if not name:
        return create(body["title"], headers["Idempotency-Key"]) if body else (200, {"data": select("1 LIMIT 30")})
    note = next(iter(select("id = ?", name)), None)
    if not note and (method, kind) != ("PUT", "files"):
        return 404, {}
    if method == "GET":
        if "errors" in variants and name.endswith("7"):
            return 500, {}
        return (304 if headers["If-None-Match"] == etag(note) else 200), note
    is_outdated = headers["If-Match"] not in (None, note and etag(note))
    if "unconditional" not in variants and (is_outdated or (note and headers["If-None-Match"])):
        return 412, {}
    if "flash" in variants and next(writes) % 7 == 0:
        return 200, note  # With `redirects`, this failure looks like a success.
    race("lost-update")
    if method == "DELETE":
        if "broken-delete" in variants:
            return 500, {}
        db.execute("DELETE FROM notes WHERE id = ? AND ?", (name, "soft-delete" not in variants))
        return 200, {}
    db.execute("INSERT OR IGNORE INTO notes (id) VALUES (?)", (name,))
    db.execute("UPDATE notes SET title = ? WHERE id = ?", (body["title"], name))
    return 200, select("id = ?", name)[0]


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def respond(self):
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"] or 0)) or "{}")
        with lock:
            busy = next((int(it) for it in variants if it.isdigit() and next(requests) % 7 == 0), None)
            status, answer = (busy, {}) if busy else serve(self.command, self.path, self.headers, body)
            kind = self.command, "If-Match" in self.headers, "If-None-Match" in self.headers
            if "gateway" in variants and status < 300 and kind not in timed_out:
                timed_out.add(kind)
                status, answer = 504, {}
            total = len(select("1")) if "ranges" in variants and answer.get("data") else None
            if "no-commit" not in variants:
                db.commit()
        content = b"" if status == 304 else json.dumps(answer).encode()
        is_redirect = "redirects" in variants and self.command != "GET" and status < 300
        self.send_response_only(303 if is_redirect else 206 if total else status)
        if total:
            self.send_header("Content-Range", f"0-{len(answer['data']) - 1}/{total}")
        if is_redirect:
            self.send_header("Location", f"/notes/{answer.get('id', '')}")
        if busy:
            self.send_header("Retry-After", "0")
        elif "limiter" in variants:
            self.send_header("Retry-After", "60")
        if "title" in answer:
            self.send_header("ETag", etag(answer))
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)

    def handle(self):
        with contextlib.suppress(ConnectionError, ValueError):
            super().handle()

    do_GET = do_PUT = do_POST = do_DELETE = respond


host, port = address.rsplit(":", 1)
ThreadingHTTPServer.request_queue_size = 128
ThreadingHTTPServer((host, int(port)), Handler).serve_forever()
