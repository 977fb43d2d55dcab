"""A durable lock service with a queue, leases, re-entry and fencing tokens. Usage: service.py HOST:PORT

Each request is `POST /LOCK/OPERATION/CLIENT` with a JSON body. Status 409 means that it had no effect.
The service has a bug, unless the variable FIXED is set.
"""

from __future__ import annotations

import json
import os
import sqlite3
import sys
import threading
import time
from collections import defaultdict
from contextlib import suppress
from dataclasses import asdict, dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

LEASE = 0.5  # seconds
TICKET_LIFETIME = 1.0  # Tickets expire, or a client that is gone would block the queue.
changed = threading.Condition()


class Conflict(Exception):
    pass


@dataclass
class Lock:
    holder: str = ""
    entries: int = 0
    expires: float = 0
    token: int = 0
    written_token: int = 0
    last_ticket: int = 0
    queue: list[tuple[int, float]] = field(default_factory=list)  # tickets and their deadlines

    def is_held(self) -> bool:
        return self.entries > 0 and time.time() < self.expires

    def check_holder(self, client: str, token: int) -> None:
        if not self.is_held() or (client, token) != (self.holder, self.token):
            raise Conflict

    def grant(self) -> object:
        return {"token": self.token, "lease_ms": max(1, int((self.expires - time.time()) * 1000))}

    def wait_for_turn(self, ticket: int) -> None:
        while True:
            self.queue = [entry for entry in self.queue if time.time() < entry[1]]
            if ticket not in dict(self.queue):
                raise Conflict
            if self.queue[0][0] == ticket and not self.is_held():
                del self.queue[0]
                return
            changed.wait(0.05)

    def perform(self, operation: str, client: str, args: dict[str, int]) -> object:
        if operation == "request":
            self.last_ticket += 1
            self.queue.append((self.last_ticket, time.time() + TICKET_LIFETIME))
            return {"ticket": self.last_ticket}
        if operation == "acquire" and "ticket" in args:
            self.wait_for_turn(args["ticket"])
            self.holder, self.entries, self.expires = client, 1, time.time() + LEASE
            self.token += 1
            return self.grant()
        if operation == "acquire":
            self.check_holder(client, self.token)
            self.entries += 1
            return self.grant()
        if operation == "renew":
            self.check_holder(client, args["token"])
            self.expires = time.time() + LEASE
            return self.grant()
        if operation == "release":
            self.check_holder(client, args["token"])
            self.entries -= 1
        elif operation == "guarded-write" and args["token"] >= self.written_token:
            self.written_token = args["token"]
        else:
            raise Conflict
        return None


db = sqlite3.connect("locks.db", isolation_level=None, check_same_thread=False)
db.executescript("pragma journal_mode = wal; pragma synchronous = full; create table if not exists locks (name unique, state)")
db.execute("pragma wal_checkpoint")  # The previous process may have crashed before it synced a commit.
locks = defaultdict(Lock, {name: Lock(**json.loads(state)) for name, state in db.execute("select * from locks")})
if not os.environ.get("FIXED"):
    # The bug: leases survive a restart, but the tokens start again at 1.
    for lock in locks.values():
        lock.token = 0


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_POST(self) -> None:
        _, name, operation, client = self.path.split("/")
        args = json.loads(self.rfile.read(int(self.headers["Content-Length"]))) or {}
        with changed:
            try:
                status, answer = 200, locks[name].perform(operation, client, args)
                db.execute("replace into locks values (?, ?)", [name, json.dumps(asdict(locks[name]))])
            except Conflict:
                status, answer = 409, None
            changed.notify_all()
        body = json.dumps(answer).encode()
        self.send_response_only(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def handle(self) -> None:
        with suppress(ConnectionError):  # The client has stopped waiting.
            super().handle()


host, port = sys.argv[1].rsplit(":", 1)
ThreadingHTTPServer.request_queue_size = 128
ThreadingHTTPServer((host, int(port)), Handler).serve_forever()
