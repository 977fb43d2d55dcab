"""The adapter for service.py."""

import json
from http.client import HTTPConnection

from tribunal import Failed, Invocation, Node, serve_adapter


def connect(node: Node) -> HTTPConnection:
    connection = HTTPConnection(node.addr, timeout=node.timeout_ms / 1000)
    connection.connect()
    return connection


def invoke(connection: HTTPConnection, op: Invocation) -> object:
    connection.request("POST", f"/{op.key}/{op.name}/{op.process}", json.dumps(op.value))
    response = connection.getresponse()
    answer = json.load(response)
    if response.status == 409:
        raise Failed("precondition-failed")
    if response.status != 200:
        raise RuntimeError(f"status {response.status}")  # The outcome is unknown.
    return answer


serve_adapter(invoke, connect)
