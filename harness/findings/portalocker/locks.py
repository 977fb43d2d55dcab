"""Locks of portalocker, for several nodes of the target `embedded`."""

from typing import Any

import portalocker
from tribunal import Failed, serve_adapter

held: dict[str, Any] = {}


def invoke(_node: Any, op: Any) -> None:
    if op.name == "release":
        held.pop(op.key).release()
        return
    lock = portalocker.TemporaryFileLock(f"{op.key}.lock", timeout=0.1, check_interval=0.01, fail_when_locked=False)
    try:
        lock.acquire()
    except portalocker.LockException:
        raise Failed("temporarily-unavailable") from None
    held[op.key] = lock


serve_adapter(invoke)
