"""A lock that ends with its session, and an adapter whose library keeps that session alive.

usage: session_locks.py FLAW [HOST PORT]
"""

import os
import socket
import socketserver
import sys
import threading
import time
import uuid

sys.path.insert(0, os.path.join(os.path.dirname(__file__), "../../docs/adapters"))
from tribunal import Failed, serve_adapter

flaw, *address = sys.argv[1:]
SESSION = 1e9 if flaw == "never-expires" else 2
owners, last_seen, guard = {}, {}, threading.Lock()


def is_alive(session):
    return session in last_seen and time.monotonic() < last_seen[session] + SESSION


def answer(verb, session, lock):
    if verb == "release" and (owners.get(lock) == session or flaw == "frees-any"):
        owners.pop(lock, None)
    elif verb == "release":
        return "lock-lost"
    if session in last_seen and not is_alive(session):
        return "lock-lost"
    last_seen[session] = time.monotonic()
    if verb == "try-acquire":
        if is_alive(owners.get(lock)):
            return "held"
        owners[lock] = session
    return "ok"


class Handler(socketserver.StreamRequestHandler):
    def handle(self):
        words = self.rfile.readline().decode().split()
        with guard:
            self.wfile.write(answer(*words).encode() if words else b"")


class Client:
    def __init__(self, node):
        self.node, self.session, self.is_lost, self.closed = node, uuid.uuid4().hex, False, threading.Event()
        self.close = self.closed.set
        threading.Thread(target=self.keep_alive, daemon=True).start()

    def call(self, verb, lock):
        session = self.session
        with socket.create_connection((self.node.host, self.node.port), 2) as connection:
            connection.sendall(f"{verb} {session} {lock}\n".encode())
            reply = connection.recv(99).decode()
        self.is_lost |= reply == "lock-lost" and session == self.session
        return reply

    def keep_alive(self):
        while not self.closed.wait(0.2):
            try:
                self.call("ping", "-")
            except OSError:
                continue

    def invoke(self, op):
        if op.name == "try-acquire" and self.is_lost:
            self.session, self.is_lost = uuid.uuid4().hex, False
        reply = ("lock-lost" if self.is_lost else "ok") if op.name == "renew" else self.call(op.name, op.key)
        if reply != "ok" and (flaw != "ignores-loss" or op.name == "try-acquire"):
            raise Failed(reply)


if address:
    socketserver.ThreadingTCPServer.request_queue_size = 128
    socketserver.ThreadingTCPServer.allow_reuse_address = True
    socketserver.ThreadingTCPServer((address[0], int(address[1])), Handler).serve_forever()
serve_adapter(Client.invoke, Client)
