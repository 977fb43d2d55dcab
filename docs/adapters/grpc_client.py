"""An adapter: calls a gRPC service. Replace the file, the service, its methods and their fields with yours.

It needs `pip install grpcio grpcio-tools`.
"""

from __future__ import annotations

import sys
from pathlib import Path

import grpc
from tribunal import Failed, Invocation, Node, serve_adapter

PROTO = Path(__file__).resolve().parent.parent / "proto/kv.proto"
sys.path.append(str(PROTO.parent))
messages, services = grpc.protos_and_services(PROTO.name)


class Client:
    def __init__(self, node: Node) -> None:
        # A write that is sent twice may take effect twice.
        self.channel = grpc.insecure_channel(node.addr, [("grpc.enable_retries", 0), ("grpc.enable_http_proxy", 0)])
        self.stub = services.KVStub(self.channel)
        self.timeout = node.timeout_ms / 1000
        try:
            grpc.channel_ready_future(self.channel).result(self.timeout)
        except grpc.FutureTimeoutError:
            self.close()
            raise Failed("no-connection") from None

    def close(self) -> None:
        self.channel.close()


def invoke(client: Client, op: Invocation) -> object:
    """Returns the result. After any exception but `Failed`, the outcome is unknown, even with the status UNAVAILABLE."""
    if op.name == "read":
        try:
            reply = client.stub.Get(messages.GetRequest(key=op.key), timeout=client.timeout)
        except grpc.RpcError as error:
            if error.code() == grpc.StatusCode.NOT_FOUND:
                return None
            raise
        # If a field says that the key is absent, return None. An empty value may also come with an error.
        try:
            return int(reply.value)
        except ValueError:
            raise Failed("bad-answer", str(reply)) from None  # It may hide a lost value, so the run cannot pass.
    if op.name != "write":
        raise Failed("not-supported")
    reply = client.stub.Put(messages.PutRequest(key=op.key, value=str(op.value)), timeout=client.timeout)
    # Remove this check only if the server reports every failure as a status.
    if not reply.success:
        raise RuntimeError(f"unexpected reply {reply}")
    return None


serve_adapter(invoke, Client)
