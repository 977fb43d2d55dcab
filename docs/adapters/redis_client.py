"""An adapter: sends GET and SET in the Redis protocol. Replace the commands with yours, if they differ."""

from __future__ import annotations

import socket

from tribunal import Failed, Invocation, Node, serve_adapter

# With these errors, Redis refuses a command before it runs. Remove any that your server may send later.
REFUSALS = (b"-READONLY", b"-MOVED", b"-LOADING")


class Connection:
    """Never reconnects or retries, unlike most libraries: a write that is sent twice may take effect twice."""

    def __init__(self, node: Node) -> None:
        self.socket = socket.create_connection((node.host, node.port), node.timeout_ms / 1000)
        self.replies = self.socket.makefile("rb")

    def close(self) -> None:
        self.replies.close()
        self.socket.close()

    def call(self, *words: object) -> bytes | None:
        """Returns a string, or None for a null. Any other reply is an error."""
        parts = [str(word).encode() for word in words]
        self.socket.sendall(b"*%d\r\n" % len(parts) + b"".join(b"$%d\r\n%s\r\n" % (len(part), part) for part in parts))
        line = self.replies.readline(65536)
        if not line.endswith(b"\r\n"):
            raise ConnectionError(f"incomplete reply {line!r}")
        line = line[:-2]
        if line in (b"$-1", b"_"):
            return None
        if line.startswith(b"+"):
            return line[1:]
        if line.startswith(b"$") and line[1:].isdigit():
            length = int(line[1:])
            data = self.replies.read(length + 2)
            if data[length:] != b"\r\n":
                raise ConnectionError(f"incomplete reply {data!r}")
            return data[:length]
        if (code := line.split(b" ")[0]) in REFUSALS:
            raise Failed(code[1:].decode().lower())
        raise RuntimeError(f"unexpected reply {line!r}")


def invoke(connection: Connection, op: Invocation) -> object:
    """Returns the result. After any exception but `Failed`, the outcome is unknown."""
    if op.name == "read":
        reply = connection.call("GET", op.key)
        return None if reply is None else int(reply)
    if op.name != "write":
        raise Failed("not-supported")
    reply = connection.call("SET", op.key, op.value)
    if reply != b"OK":
        raise RuntimeError(f"unexpected reply {reply!r}")
    return None


serve_adapter(invoke, Connection)
