"""A durable, causally consistent, convergent store: causalkv.py ID ADDRESS ID=ADDRESS,...

Each write has an origin, a number, a Lamport time and the session's dependencies. Nodes push their
writes, repair gaps by anti-entropy, and apply a write after its dependencies. The cookie `session`
holds two vectors, of what the client has read and written. A node that lacks some of it answers 503.
"""

import asyncio
import sys
import time
from collections import namedtuple
from typing import Any

from base import BUG, NETWORK_ERRORS, Log, Peer, serve, spawn

Write = namedtuple("Write", "origin number time needs key value")
LONGEST_WAIT = 0.2
REPAIR_EVERY = 0.25
BATCH = 100
INLINE_BYTES = 4096

addresses = dict(peer.split("=") for peer in sys.argv[3].split(","))
names = sorted([sys.argv[1], *addresses])
me, peers = names.index(sys.argv[1]), [Peer(address) for address in addresses.values()]
applied: list[list[Write]] = [[] for _ in names]  # the writes of each origin
pending: dict[tuple[int, ...], Write] = {}
data: dict[str, Write] = {}
clock = 0
inbox_open = True


def covers(vector: list[int]) -> bool:
    return all(len(writes) >= number for writes, number in zip(applied, vector))


def apply(write: Write) -> None:
    global clock
    applied[write.origin].append(write)
    clock = max(clock, write.time)
    old = data.get(write.key)
    newer = not old or (write.time, write.origin) > (old.time, old.origin)
    if BUG == "no-tie-break":
        newer = not old or write.time > old.time
    if newer and write.key is not None:
        data[write.key] = write
    if BUG == "no-tombstone":
        if newer and write.value is None:
            del data[write.key]


def drain() -> None:
    while True:
        heads = (pending.get((origin, len(writes) + 1)) for origin, writes in enumerate(applied))
        ready = [write for write in heads if write and covers(write.needs)]
        if not ready:
            return
        for write in ready:
            apply(pending.pop(write[:2]))


def take(records: list[Any]) -> None:
    writes = [Write(*record) for record in records]
    writes = [write for write in writes if write.number > len(applied[write.origin]) and write[:2] not in pending]
    if writes and inbox_open:
        log.append(*writes)
        pending.update((write[:2], write) for write in writes)
        drain()


def missing(vector: list[int]) -> list[Write]:
    batch = []
    for writes, number in zip(applied, vector):
        batch += writes[number : number + BATCH]
    return batch


async def push(peer: Peer, write: Write) -> None:
    if BUG == "large-value-cut":
        if isinstance(write.value, str):
            write = write._replace(value=write.value[:INLINE_BYTES])
    try:
        await peer.call("/push", [write])
    except NETWORK_ERRORS:
        pass


async def repair(peer: Peer) -> None:
    global inbox_open
    while True:
        batch = []
        try:
            batch = await peer.call("/pull", [len(writes) for writes in applied], timeout=1)
            take(batch)
        except asyncio.TimeoutError:
            if BUG == "frozen-after-timeout":  # the applier dies, until the next restart
                inbox_open = False
        except NETWORK_ERRORS:
            pass
        if len(batch) < BATCH or not inbox_open:
            await asyncio.sleep(REPAIR_EVERY)


async def handle(path: list[str], headers: dict[str, str], body: Any) -> tuple[Any, ...]:
    if path == ["push"]:
        take(body)
        return 200, None
    if path == ["pull"]:
        return 200, missing(body)
    operation, key = path
    cookie = headers.get("cookie", "").partition("=")[2]
    session = [int(number) for number in cookie.split(".")] if cookie else [0] * 2 * len(names)
    read, written = session[: len(names)], session[len(names) :]
    needs = list(map(max, read, written))
    deadline = time.monotonic() + LONGEST_WAIT
    while not covers(needs):
        if time.monotonic() > deadline:
            if BUG == "stale-read-after-wait":
                if operation == "read":
                    break
            return 503, None
        await asyncio.sleep(0.005)
    value = None
    if operation == "read":
        if write := data.get(key):
            value, read[write.origin] = write.value, max(read[write.origin], write.number)
    else:  # `write`, or `delete` without a body
        if BUG == "transitive-dependency-missing":
            needs = list(written)
        write = Write(me, len(applied[me]) + 1, clock + 1, needs, key, body)
        if BUG == "replicate-before-sync":  # a power failure makes the node reuse a number
            log.append(write, sync=False)
            apply(write)
            for peer in peers:
                spawn(push(peer, write))
            await asyncio.sleep(0)
            log.sync()
        else:
            log.append(write)
            apply(write)
            for peer in peers:
                spawn(push(peer, write))
        written[me] = write.number
    return 200, value, f"Set-Cookie: session={'.'.join(map(str, read + written))}; Path=/"


async def main() -> None:
    for peer in peers:
        spawn(repair(peer))
    await serve(sys.argv[2], handle)


log = Log()
pending.update((tuple(record[:2]), Write(*record)) for record in log.recovered)
drain()
if BUG == "clock-from-own-writes":
    clock = max((write.time for write in applied[me]), default=0)
asyncio.run(main())
