"""A server with registers and leased locks, and an adapter around its asynchronous library.

usage: client_uses.py FLAW [HOST PORT]
"""

import asyncio
import json
import os
import sys
import time

sys.path.insert(0, os.path.join(os.path.dirname(__file__), "../../docs/adapters"))
from tribunal import Failed, serve_adapter

flaw, *address = sys.argv[1:]
LEASE = 1
values, holders = {}, {}


def answer(verb, key, value, is_shared):
    held = holders[key] = {owner: it for owner, it in holders.get(key, {}).items() if it[0] > time.monotonic()}
    if verb == "write":
        values[key] = value
    elif verb == "release":
        return held.pop(value, None) is not None
    elif verb == "try-acquire":
        if any(not (shared and (is_shared or flaw == "ignores-readers")) for _, shared in held.values()):
            return False
        held[value] = (time.monotonic() + LEASE, is_shared)
        return True
    return values.get(key)


async def serve_connection(reader, writer):
    async for line in reader:
        await asyncio.sleep(0.002)
        writer.write(json.dumps(answer(*json.loads(line))).encode() + b"\n")


async def serve():
    await (await asyncio.start_server(serve_connection, *address)).serve_forever()


class Pool:
    def __init__(self, node):
        self.node, self.idle, self.is_broken = node, [], False

    async def call(self, *request):
        if self.is_broken:
            raise ConnectionError("closed")
        connection = self.idle.pop() if self.idle else await asyncio.open_connection(self.node.host, self.node.port)
        try:
            connection[1].write(json.dumps(request).encode() + b"\n")
            reply = json.loads(await connection[0].readline())
        except asyncio.CancelledError:
            self.idle += [connection] * (flaw == "unread-reply")
            raise
        except (OSError, ValueError):
            self.is_broken = flaw == "stays-broken"
            raise
        self.idle.append(connection)
        return reply

    async def invoke(self, op):
        if op.name in ("read", "write"):
            value = await self.call(op.name, op.key, op.value, False)
            return value if op.name == "read" else None
        if op.name not in ("try-acquire", "release"):
            raise Failed("not-supported")
        end, owner = time.monotonic() + op.wait, f"{os.getpid()} {op.process}"
        while not await self.call(op.name, op.key, owner, op.shared):
            if time.monotonic() >= end:
                raise Failed("precondition-failed" if op.name == "release" else "held")
            await asyncio.sleep(op.wait if flaw == "misses-wakeups" else 0.01)
        return {"lease_ms": LEASE * 1000} if op.name == "try-acquire" else None


if address:
    asyncio.run(serve())
serve_adapter(Pool.invoke, Pool)
