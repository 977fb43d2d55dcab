"""File locks, for several nodes of the target `embedded`. Usage: flock.py LOCK_EX|LOCK_SH|O_EXCL"""

import fcntl
import os
import sys
from typing import Any

from tribunal import Failed, serve_adapter

MODE = sys.argv[1]
held: dict[str, int] = {}


def lock(path: str) -> int:
    if MODE == "O_EXCL":  # The file itself is the lock, so it outlives a killed holder.
        return os.open(path, os.O_CREAT | os.O_EXCL)
    with open(path, "a") as file:
        fcntl.flock(file, getattr(fcntl, MODE) | fcntl.LOCK_NB)
        return os.dup(file.fileno())


def invoke(_: Any, op: Any) -> None:
    if op.name == "release":
        os.close(held.pop(op.key))
        if MODE == "O_EXCL":
            os.remove(op.key)
    elif op.key in held:
        raise Failed("temporarily-unavailable")
    else:
        try:
            held[op.key] = lock(op.key)
        except (BlockingIOError, FileExistsError):
            raise Failed("temporarily-unavailable") from None


serve_adapter(invoke)
