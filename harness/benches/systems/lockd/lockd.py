"""A durable lock service with queues, leases, re-entry and fencing tokens: lockd.py ADDRESS

POST /OPERATION/LOCK/OWNER. A restart forgets the queues, and gives each holder a full lease.
"""

import asyncio
import math
import sys
import time
from typing import Any

from base import BUG, Log, serve, spawn

Answer = tuple[int, Any]
LEASE = 1.0
TICKET_LIFE = 0.3  # between `request` and `acquire`
LONGEST_WAIT = 0.6
IDLE = 3.0
COMPACT_AFTER = 300
REFUSED = 409, None
now = time.monotonic


class Lock:
    def __init__(self, name: str) -> None:
        self.name = name
        self.owner: str | None = None
        self.previous: tuple[str, int] | None = None
        self.token = self.entries = 0
        self.expires: float = 0
        self.queue: dict[int, float] = {}  # ticket -> when it lapses
        self.asked: dict[str, int] = {}  # owner -> ticket
        self.waiting: dict[int, asyncio.Event] = {}  # ticket -> event
        self.used = now()

    def record(self) -> list[Any]:
        return ["lock", self.name, self.owner, self.token, self.entries, time.time() + LEASE]

    def grant(self, owner: str) -> Answer:
        self.owner, self.entries, self.expires = owner, 1, now() + LEASE
        self.token += 1
        self.asked.pop(owner, None)
        if BUG == "grant-not-synced":
            log.append(self.record(), sync=False)
        else:
            log.append(self.record())
        return self.answer()

    def answer(self) -> Answer:
        return 200, {"token": self.token, "lease_ms": max(1, int(min(LEASE, self.expires - now()) * 1000))}

    def advance(self) -> None:
        """Ends an expired lease, drops lapsed tickets, and wakes the next waiter."""
        if self.owner and now() >= self.expires:
            self.previous, self.owner = (self.owner, self.token), None
            log.append(self.record())
        self.queue = {ticket: end for ticket, end in self.queue.items() if ticket in self.waiting or now() < end}
        if not self.owner and (head := self.head()) in self.waiting:
            self.waiting[head].set()

    def head(self) -> int | None:
        return next(iter(self.queue), None)

    async def request(self, owner: str, _: Any) -> Answer:
        global tickets
        if self.owner == owner:  # it has given up its grant, whose lease runs out
            self.owner = "nobody"
            log.append(self.record())
        tickets += 1
        self.asked[owner] = tickets
        self.queue[tickets] = now() + TICKET_LIFE
        return 200, {"ticket": tickets}

    async def try_acquire(self, owner: str, _: Any) -> Answer:
        return REFUSED if self.owner or self.queue else self.grant(owner)

    async def acquire(self, owner: str, _: Any) -> Answer:
        ticket = self.asked.pop(owner, None)
        if ticket is None:
            return self.reenter(owner)
        if ticket not in self.queue or ticket in self.waiting:
            return REFUSED
        self.waiting[ticket] = asyncio.Event()
        self.advance()
        try:
            await asyncio.wait_for(self.waiting[ticket].wait(), LONGEST_WAIT)
            return self.grant(owner)
        except asyncio.TimeoutError:
            return REFUSED
        finally:
            del self.waiting[ticket], self.queue[ticket]

    def reenter(self, owner: str) -> Answer:
        if self.owner != owner:
            return REFUSED
        self.entries += 1
        log.append(self.record())
        if BUG == "reentry-promises-full-lease":
            return 200, {"token": self.token, "lease_ms": int(LEASE * 1000)}
        return self.answer()

    async def renew(self, owner: str, body: Any) -> Answer:
        claim = owner, body["token"]
        if BUG == "renewal-after-expiry":  # the expired session is still in the table
            if claim == self.previous:
                return 200, {"token": body["token"], "lease_ms": int(LEASE * 1000)}
        if claim != (self.owner, self.token):
            return REFUSED
        self.expires = now() + LEASE
        return self.answer()

    async def release(self, owner: str, body: Any) -> Answer:
        holds = (owner, body["token"]) == (self.owner, self.token)
        if BUG == "late-release-frees-successor":
            holds = self.owner is not None
        if not holds:
            return REFUSED
        self.entries -= 1
        if not self.entries:
            self.owner = None
        log.append(self.record())
        self.advance()
        return 200, None

    async def guarded_write(self, owner: str, body: Any) -> Answer:
        """The protected resource. It knows only the largest token that it has seen."""
        fence = fences.get(self.name, 0)
        if BUG == "fence-off-by-one":
            if body["token"] == fence - 1:
                return 200, None
        if body["token"] < fence:
            return REFUSED
        if body["token"] > fence:
            fences[self.name] = body["token"]
            log.append(["fence", self.name, body["token"]])
        return 200, None


def recover() -> int:
    epoch = 0
    for kind, name, *fields in log.recovered:
        if kind == "epoch":
            epoch = name
        elif kind == "fence":
            fences[name] = fields[0]
        else:
            lock = locks[name] = Lock(name)
            lock.owner, lock.token, lock.entries, deadline = fields
            lock.expires = now() + LEASE
            if BUG == "renewal-lost-at-restart":  # trusts the logged deadline, but renewals are not logged
                lock.expires = now() + deadline - time.time()
            if BUG == "lease-forgotten-at-restart":
                lock.owner = None
    if BUG == "one-lock-stuck":  # the loop that arms the timers skips the first lock
        if locks:
            locks[min(locks)].expires = math.inf
    log.append(["epoch", epoch + 1])
    return epoch + 1


async def housekeeping() -> None:
    while True:
        await asyncio.sleep(0.02)
        for lock in list(locks.values()):
            lock.advance()
            if BUG == "idle-lock-resets-token":
                if not lock.owner and now() - lock.used > IDLE:
                    del locks[lock.name]
        if log.length > COMPACT_AFTER + 2 * len(locks):
            records = [lock.record() for lock in locks.values()]
            log.replace([["epoch", epoch], *records, *(["fence", *fence] for fence in fences.items())])


async def handle(path: list[str], _: dict[str, str], body: Any) -> Any:
    operation, name, owner = path
    if name not in locks:
        locks[name] = Lock(name)
    lock = locks[name]
    lock.used = now()
    lock.advance()
    return await getattr(lock, operation.replace("-", "_"))(owner, body)


async def main() -> None:
    spawn(housekeeping())
    await serve(sys.argv[1], handle)


log = Log()
locks: dict[str, Lock] = {}
fences: dict[str, int] = {}
epoch = recover()
tickets: int = epoch * 1_000_000
asyncio.run(main())
