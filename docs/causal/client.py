"""The adapter for store.py. It carries the session's token from node to node."""

import json
from http.client import HTTPConnection
from typing import Any

from tribunal import Failed, Invocation, serve_adapter


def invoke(connection: HTTPConnection, op: Invocation) -> Any:
    method, body = ("PUT", json.dumps({"value": op.value}).encode()) if op.name == "write" else ("GET", None)
    connection.request(method, f"/kv/{op.key}", body, {"Cookie": op.session or ""})
    response = connection.getresponse()
    answer = json.load(response)
    if response.status == 503:
        raise Failed("behind")
    op.session = response.headers["Set-Cookie"].split(";")[0]
    return answer["value"] if op.name == "read" else None


serve_adapter(invoke, lambda node: HTTPConnection(node.addr, timeout=node.timeout_ms / 1000))
