"""An adapter: sends a line of text over TCP, and reads one. Replace the requests and answers with yours."""

from __future__ import annotations

import re
import socket

from tribunal import Failed, Invocation, Node, serve_adapter

ABSENT = "NOT_FOUND"  # only if no error gets the same answer
WRITTEN = "OK"
ERRORS = ["NOT_LEADER"]  # the errors that a read may get


def ask(node: Node, request: str) -> str:
    # Each request has its own connection, so that it cannot get the rest of an earlier answer.
    try:
        connection = socket.create_connection((node.host, node.port), node.timeout_ms / 1000)
    except OSError:
        raise Failed("no-connection") from None  # Nothing was sent.
    with connection, connection.makefile("rb") as lines:
        connection.sendall(f"{request}\n".encode())
        line = lines.readline(65536)
    if not line.endswith(b"\n"):  # A crash can cut 123 to 12.
        raise ConnectionError(f"incomplete answer {line!r}")
    return line.decode().strip()


def invoke(node: Node, op: Invocation) -> object:
    """Returns the result. After any exception but `Failed`, the outcome is unknown."""
    if op.name == "read":
        answer = ask(node, f"GET {op.key}")
        if answer == ABSENT:
            return None
        if re.fullmatch(r"-?\d+", answer):
            return int(answer)
        if answer in ERRORS:
            raise RuntimeError(answer)
        # An answer that is not understood may hide a lost value, so this code keeps the run from passing.
        raise Failed("bad-answer", answer)
    if op.name == "write":
        answer = ask(node, f"SET {op.key} {op.value}")
        if answer == WRITTEN:
            return None
    else:
        raise Failed("not-supported")
    # Raise `Failed` for an answer only if the server gives it before the request can take effect.
    raise RuntimeError(f"unexpected answer {answer!r}")


serve_adapter(invoke)
