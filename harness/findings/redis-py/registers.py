"""An adapter for registers, through redis.asyncio without retries."""

from redis.asyncio import Redis
from tribunal import Invocation, Node, serve_adapter


def connect(node: Node) -> Redis:
    return Redis(host=node.host, port=node.port, socket_timeout=node.timeout_ms / 1000, retry=None)


async def invoke(redis: Redis, op: Invocation) -> "int | None":
    if op.name == "read":
        value = await redis.get(op.key)
        return None if value is None else int(value)
    await redis.set(op.key, op.value)
    return None


serve_adapter(invoke, connect)
