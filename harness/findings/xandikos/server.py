"""Runs the command `xandikos`.

Usage: server.py ARGUMENTS    XANDIKOS_FIX=1 applies the patch.
"""

import asyncio
import os
import runpy
from typing import Any

from xandikos.webdav import DeleteMethod, PutMethod

write_lock = asyncio.Lock()


def serialize(method: Any) -> None:
    """The patch. A request holds the lock from the check of its precondition until its commit."""
    handle = method.handle

    async def lock_and_handle(*args: Any) -> Any:
        async with write_lock:
            return await handle(*args)

    method.handle = lock_and_handle


if os.environ.get("XANDIKOS_FIX") == "1":
    serialize(PutMethod)
    serialize(DeleteMethod)

runpy.run_module("xandikos", run_name="__main__")
