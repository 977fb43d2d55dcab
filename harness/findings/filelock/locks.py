"""A script for filelock's AsyncFileLock."""

from filelock import AsyncFileLock, Timeout
from tribunal import Failed, Invocation, Node, serve_adapter


async def invoke(node: Node, op: Invocation) -> None:
    if op.name == "release":
        await op.local.lock.release()
        return
    op.local.lock = AsyncFileLock(f"{node.data_dir}/{op.key}.lock")
    try:
        await op.local.lock.acquire(timeout=op.wait)
    except Timeout:
        raise Failed("held") from None


serve_adapter(invoke)
