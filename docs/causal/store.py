"""A replicated, causally consistent store. Usage: store.py NAME HOST:PORT PEER_ADDRESS,...

Each node accepts `GET /kv/KEY` and `PUT /kv/KEY`, and copies the writes of its peers in the background.
The cookie `seen` is the session: a vector clock of the writes that the client may have observed.
The store has a bug, unless the variable FIXED is set.
"""

from __future__ import annotations

import json
import os
import sqlite3
import sys
import threading
import time
from collections import Counter
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import NamedTuple
from urllib.parse import parse_qsl, urlencode


class Write(NamedTuple):
    timestamp: int  # greater than that of every write that its node had applied
    node: str
    sequence: int
    key: str
    value: int


name, address, peers = sys.argv[1:]
changed = threading.Condition()
log: list[Write] = []  # in causal order
clock: Counter[str] = Counter()
latest: dict[str, Write] = {}


def apply(write: Write) -> None:
    log.append(write)
    clock[write.node] = write.sequence
    latest[write.key] = max(write, latest.get(write.key, write))


def commit(writes: list[Write]) -> None:
    with db:
        db.executemany("insert into log values (?, ?, ?, ?, ?)", writes)
    for write in writes:
        apply(write)
    changed.notify_all()


def replicate(peer: str) -> None:
    while True:
        time.sleep(0.1)
        with suppress(OSError, HTTPException, ValueError), closing(HTTPConnection(peer, timeout=2)) as connection:
            connection.request("GET", "/log", headers={"Cookie": f"seen={urlencode(dict(clock))}"})
            writes = [Write(*row) for row in json.load(connection.getresponse())]
            with changed:
                commit([write for write in writes if write.sequence > clock[write.node]])


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def route(self, seen: Counter[str], body: bytes) -> tuple[int, object]:
        if self.path == "/log":
            return 200, [write for write in log if write.sequence > seen[write.node]]
        # A node must catch up with a session before it serves it.
        if not changed.wait_for(lambda: not seen - clock, timeout=0.4):
            return 503, None
        if self.command == "PUT":
            commit([Write(len(log), name, clock[name] + 1, self.path, json.loads(body)["value"])])
        # The bug: the session records the client's writes, but not what it has read.
        if self.command == "PUT" or os.environ.get("FIXED"):
            seen |= clock
        return 200, {"value": latest[self.path].value if self.path in latest else None}

    def respond(self) -> None:
        cookie = self.headers.get("Cookie", "").removeprefix("seen=")
        seen = Counter({node: int(sequence) for node, sequence in parse_qsl(cookie)})
        request = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        with changed:
            status, answer = self.route(seen, request)
        body = json.dumps(answer).encode()
        self.send_response_only(status)
        self.send_header("Set-Cookie", f"seen={urlencode(seen)}; Path=/")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_PUT = respond

    def handle(self) -> None:
        with suppress(ConnectionError):  # The client has stopped waiting.
            super().handle()


db = sqlite3.connect("store.db", check_same_thread=False)
db.executescript("pragma journal_mode = wal; pragma synchronous = full")
db.execute("create table if not exists log (timestamp, node, sequence, key, value)")
db.execute("pragma wal_checkpoint")  # The previous process may have crashed before it synced a commit.
for row in db.execute("select * from log order by rowid"):
    apply(Write(*row))
for peer in filter(None, peers.split(",")):
    threading.Thread(target=replicate, args=[peer], daemon=True).start()
host, port = address.rsplit(":", 1)
ThreadingHTTPServer.request_queue_size = 128
ThreadingHTTPServer((host, int(port)), Handler).serve_forever()
