"""Registers in etcd, through the JSON gateway of its API v3."""

import base64
import json
from http.client import HTTPConnection
from typing import Any

from tribunal import Failed, Invocation, Node, serve_adapter


def encode(value: object) -> str:
    return base64.b64encode(str(value).encode()).decode()


def connect(node: Node) -> HTTPConnection:
    connection = HTTPConnection(node.host, node.port, timeout=node.timeout_ms / 1000)
    connection.connect()
    return connection


def post(connection: HTTPConnection, method: str, **body: object) -> Any:
    connection.request("POST", f"/v3/kv/{method}", json.dumps(body).encode())
    response = connection.getresponse()
    answer = json.load(response)
    if response.status != 200:
        raise RuntimeError(answer.get("error"))
    return answer


def invoke(connection: HTTPConnection, op: Invocation) -> int | None:
    key = encode(op.key)
    if op.name == "read":
        found = post(connection, "range", key=key).get("kvs")
        return int(base64.b64decode(found[0]["value"])) if found else None
    if op.name == "write":
        post(connection, "put", key=key, value=encode(op.value))
        return None
    old, new = op.value
    comparison = {"key": key, "target": "VALUE", "value": encode(old)}
    put = {"request_put": {"key": key, "value": encode(new)}}
    if not post(connection, "txn", compare=[comparison], success=[put]).get("succeeded"):
        raise Failed("the key has another value")
    return None


serve_adapter(invoke, connect)
