"""A linearizable store on three nodes, with one CASPaxos register per key: caspaxos.py ID ADDRESS ID=ADDRESS,...

A register holds a value and each node's last change, so that a retry takes effect only once.
"""

import asyncio
import random
import sys
import time
from collections import defaultdict
from collections.abc import Sequence
from typing import Any

from base import BUG, NETWORK_ERRORS, Log, Peer, serve, spawn

Slot = Sequence[Any]  # promised ballot, accepted ballot, register
EMPTY: Slot = [0, ""], [0, ""], [None, {}]
DEADLINE = 0.6
COMPACT_AFTER = 500
IDLE = 5.0

me = sys.argv[1]
peers = [Peer(peer.split("=")[1]) for peer in sys.argv[3].split(",")]
turns: dict[str, asyncio.Lock] = defaultdict(asyncio.Lock)
rounds: dict[str, int] = defaultdict(int)
touched: dict[str, float] = {}
recovering = False


def store(key: str, slot: Slot, sync: bool = True) -> None:
    slots[key] = slot
    if BUG == "relies-on-peers-for-durability":
        sync = False
    log.append([key, slot], sync=sync)
    if log.length > COMPACT_AFTER + len(slots):
        records = list(slots.items())
        log.replace(records)


def acceptor(kind: str, key: str, ballot: Any = None, register: Any = None) -> tuple[bool, Slot]:
    """Whether it agrees, and its slot."""
    if BUG == "idle-key-evicted":  # from memory, and never loaded again
        if time.monotonic() - touched.get(key, time.monotonic()) > IDLE:
            slots.pop(key, None)
        touched[key] = time.monotonic()
    promised, accepted, old = slots.get(key, EMPTY)
    if kind == "prepare" and ballot > promised:
        if BUG == "promise-not-logged":
            slots[key] = ballot, accepted, old
        else:
            store(key, (ballot, accepted, old))
    elif kind == "accept" and ballot >= promised:
        if BUG == "accept-keeps-old-promise":
            store(key, (promised, ballot, register))
        elif BUG == "own-accept-not-synced":
            store(key, (ballot, ballot, register), sync=ballot[1] != me)
        else:
            store(key, (ballot, ballot, register))
    elif kind != "peek":
        return False, (promised, accepted, old)
    return True, slots.get(key, EMPTY)


async def ask(peer: Peer, kind: str, arguments: Any) -> Any:
    try:
        return await peer.call(f"/{kind}", arguments, timeout=0.3)
    except NETWORK_ERRORS:
        return None


async def quorum(kind: str, key: str, *arguments: Any) -> list[Slot] | None:
    """The slots of this node and one other, if both agree."""
    agrees, mine = acceptor(kind, key, *arguments)
    calls = {spawn(ask(peer, kind, [key, *arguments])) for peer in peers if agrees}
    while calls:
        done, calls = await asyncio.wait(calls, return_when=asyncio.FIRST_COMPLETED)
        for agrees, slot in filter(None, (call.result() for call in done)):
            rounds[key] = max(rounds[key], slot[0][0])
            return [mine, slot] if agrees else None
    return None


async def propose(operation: str, key: str, body: Any) -> tuple[int, Any]:
    deadline, change, sent = time.monotonic() + DEADLINE, random.getrandbits(48), False
    async with turns[key]:
        while time.monotonic() < deadline:
            rounds[key] = max(rounds[key], slots.get(key, EMPTY)[0][0]) + 1
            ballot = [rounds[key], me]
            if promises := await quorum("prepare", key, ballot):
                newest = max(promises, key=lambda slot: slot[1])
                value, changes = newest[2]
                done = changes.get(me) == change
                if BUG == "retry-applies-twice":
                    done = done and operation != "write"
                if not done and (operation == "write" or operation == "cas" and value == body[0]):
                    value = body if operation == "write" else body[1]
                    changes, done, sent = {**changes, me: change}, True, True
                if await quorum("accept", key, ballot, [value, changes]):
                    return (200, value) if done or operation == "read" else (409, None)
            await asyncio.sleep(random.uniform(0.001, 0.03))
    return 504 if sent else 503, None


async def handle(path: list[str], _: dict[str, str], body: Any) -> tuple[int, Any]:
    if path == ["dump"]:
        return 200, slots
    if recovering:
        return 503, None
    if len(path) == 1:
        return 200, acceptor(path[0], *body)
    operation, key = path
    if operation == "read" and (seen := await quorum("peek", key)):
        if seen[0][1] == seen[1][1]:
            return 200, seen[0][2][0]
        if BUG == "read-without-write-back":
            return 200, max(seen, key=lambda slot: slot[1])[2][0]
    return await propose(operation, key, body)


async def copy_from_peers() -> None:
    """Makes up for unsynced data, unless another node has lost it too."""
    global recovering
    for peer in peers:
        while (theirs := await ask(peer, "dump", None)) is None:
            await asyncio.sleep(0.05)
        for key, slot in theirs.items():
            mine = slots.get(key, EMPTY)
            slots[key] = max(mine[0], slot[0]), *max(mine, slot, key=lambda slot: slot[1])[1:]
    log.replace(list(slots.items()))
    recovering = False


async def main() -> None:
    global recovering
    if BUG == "relies-on-peers-for-durability":
        recovering = True
        spawn(copy_from_peers())
    await serve(sys.argv[2], handle)


log = Log()
slots: dict[str, Slot] = dict(log.recovered)
asyncio.run(main())
