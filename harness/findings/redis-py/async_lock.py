"""An adapter for the lock of redis.asyncio, without a lease."""

from redis.asyncio import Redis
from redis.exceptions import LockError
from tribunal import Failed, Invocation, Node, serve_adapter


def connect(node: Node) -> Redis:
    return Redis(host=node.host, port=node.port, socket_timeout=node.timeout_ms / 1000, retry=None)


async def invoke(redis: Redis, op: Invocation) -> None:
    if op.name == "try-acquire":
        op.local.lock = redis.lock(op.key)
        if not await op.local.lock.acquire(blocking=op.wait > 0, blocking_timeout=op.wait):
            raise Failed("held")
        return
    try:
        await op.local.lock.release()
    except LockError:
        raise Failed("precondition-failed") from None


serve_adapter(invoke, connect)
