#!/usr/bin/env python3
"""verify.py RUN…: checks the proofs in RUN/verdict.json against RUN/history.jsonl. If one does not hold,
the exit code is 1. results/FORMAT.md explains what proofs consist of, and says what is not covered."""
from __future__ import annotations

import json
import sys
from collections import Counter, defaultdict
from collections.abc import Callable
from contextlib import suppress
from itertools import accumulate, takewhile, zip_longest
from pathlib import Path
from typing import Any

Value = Any  # whatever JSON the history has in that place

RESULTS = {True: "proved", False: "not proved", None: "not covered"}
NEVER = float("inf")
UNKNOWN: dict[str, Value] = {"type": "info", "index": NEVER, "time": NEVER}
TAKES = {"dequeue", "drain", "pop", "generate"}  # each value is handed out once
READS = {"read", "elements", "members", "count", *TAKES}
WRITES = {"write", "append", "add", "remove", "enqueue", "push", "increment"}


class Call:  # an operation, from its invocation to its completion
    event: int
    end: float  # NEVER, if it did not complete
    since: int
    until: float
    ok: bool
    failed: bool
    asked: Value
    answer: Value
    token: Value
    takes: int

    def __init__(self, invoked: dict[str, Value], completed: dict[str, Value]) -> None:
        self.event, self.client, self.f = invoked["index"], invoked["process"], invoked["f"]
        self.key, self.asked = invoked.get("key"), invoked.get("value")
        self.shared: bool = invoked.get("usage", {}).get("shared", False)
        self.ok, self.failed = completed["type"] == "ok", completed["type"] == "fail"
        self.answer = completed.get("value", self.asked) if self.ok else None
        self.end, self.since, self.until = completed["index"], invoked["time"], completed["time"]
        self.steps = [] if self.failed else [step for step in self.all_steps() if self.ok or step[0] != "r"]
        # What a lock or semaphore was asked and granted; it takes less than nothing if it gives back.
        parts = [part for part in (self.asked, self.answer) if isinstance(part, dict) and self.f != "custom"]
        terms = {name: value for part in parts for name, value in part.items()}
        self.token, self.lease_ms = terms.get("token"), terms.get("lease_ms", NEVER)
        self.owner = self.client, self.token
        self.takes = (("acquire" in self.f) - ("release" in self.f)) * terms.get("permits", 1)

    def all_steps(self) -> list[tuple[str, Value, Value]]:
        """What it did, like the steps of a transaction: "r" returned the value, all else wrote it."""
        if self.f == "txn":
            steps: list[tuple[str, Value, Value]] = self.answer if self.ok else self.asked
            return steps
        if self.f == "cas":
            return [("r", self.key, self.asked[0]), ("w", self.key, self.asked[1])]
        if self.f in WRITES:
            return [(self.f, self.key, self.asked)]
        return [("r", self.key, self.answer)] if self.f in READS else []

    def reads(self, key: Value) -> list[list[Value]]:
        """What it returned of an object, each time as a list; of a register, until it wrote there."""
        steps = takewhile(lambda step: (step[0], step[1]) != ("w", key), self.steps)
        return [as_list(value) for kind, of, value in steps if kind == "r" and of == key]

    def wrote(self, key: Value) -> list[Value]:
        return [value for kind, of, value in self.steps if kind != "r" and of == key]


def as_list(value: Value) -> list[Value]:
    return value if isinstance(value, list) else [] if value is None else [value]


class History:
    calls: dict[int, Call]
    on: dict[Value, list[Call]]  # by key
    written: dict[tuple[Value, Value], list[Call]]  # by key and value
    order: list[list[Call]]  # the first two calls of each fact that holds so far

    def __init__(self, path: Path) -> None:
        clients = defaultdict(list)
        for line in path.read_bytes().split(b"\n"):
            with suppress(ValueError):  # an empty line, or a last one that was cut off
                event = json.loads(line)
                if event.get("process") != "nemesis" and event.get("type") != "info":  # which tells nothing
                    clients[event.get("process")].append(event)
        self.assume = clients.pop(None)[0].get("assume", {})  # the header has no process
        self.slow_ms = 1e6 - self.assume.get("clock_drift_ppm", 200)  # of a slow clock, in nanoseconds
        self.calls, self.on, self.written = {}, defaultdict(list), defaultdict(list)
        for own in clients.values():  # invocations and completions in turn
            for invoked, completed in zip_longest(own[::2], own[1::2], fillvalue=UNKNOWN):
                self.calls[invoked["index"]] = Call(invoked, completed)
        for call in self.calls.values():
            self.on[call.key].append(call)
            for kind, key, value in call.steps:
                if kind != "r":
                    self.written[key, value].append(call)

    def sources(self, key: Value, value: Value) -> list[Call]:
        """The writers of a value. One that overwrote it itself counts only if no other left it there."""
        writers = self.written[key, value]
        if any(step[0] == "append" for call in writers for step in call.steps):
            return writers
        writers = list(dict.fromkeys(writers))
        return [call for call in writers if call.wrote(key)[-1] == value] or writers

    def precedes(self, first: Call, then: Call) -> bool:
        """Whether the facts so far say that one call precedes another."""
        reached = [first]
        for call in reached:
            reached += [later for earlier, later in self.order if earlier is call and later not in reached]
        return then in reached[1:]

    def is_order(self, kind: str, key: Value, value: Value, _: Value, first: Call, then: Call, *others: Call) -> bool | None:
        """Whether a fact holds by which the first call precedes the second."""
        writers, is_shown = self.written[key, value], any(value in seen for seen in then.reads(key))
        if first is then or (kind in ("missed", "older") and first.f in TAKES):
            return False
        if kind in ("real-time", "same-client"):
            return first.end < then.event and (kind == "real-time" or first.client == then.client)
        if kind == "read-from":
            return is_shown and self.sources(key, value) == [first]
        if kind == "overwritten":
            is_ordered = others[0].f not in ("members", "count", *TAKES)
            is_newest = is_ordered and [value] in [seen[-1:] for seen in others[0].reads(key)]
            changes = first.wrote(key) != [] or first.asked == {"name": "delete", "value": {"key": key}}
            is_source = self.sources(key, value) == [then]
            return is_newest and is_source and changes and self.precedes(first, others[0])
        if kind == "older" and value is None:
            return first.ok and then.ok and first.token < then.token
        if kind in ("missed", "older") and first.f not in ("count", "rows"):
            is_there = is_shown if kind == "older" else then in writers
            return is_there and any(self.is_older(key, seen, value, then) for seen in first.reads(key))
        if kind == "granted":
            return first.ok and first.end < then.end and self.is_held("", key, then.until, 0, then, *others)
        if kind == "queued":
            request, asked = others
            is_own = request.answer == first.asked and (asked is then or asked.answer == then.asked)
            return is_own and request.end < asked.event
        return None

    def is_older(self, key: Value, seen: list[Value], value: Value, then: Call) -> bool:
        """Whether a read returned what was there before a call wrote the value."""
        kinds = {kind for call in self.written[key, value] for kind, _, new in call.steps if new == value}
        if seen == [] or kinds & {"append", "add"}:
            return value not in seen and "remove" not in kinds
        sources = self.sources(key, seen[0])
        if len(sources) != 1 or value not in then.wrote(key) or seen == [value]:
            return False
        is_own = sources == [then] and seen[0] in takewhile(lambda new: new != value, then.wrote(key))
        return seen in then.reads(key) or is_own or self.precedes(sources[0], then)

    def is_held(self, _: str, key: Value, time: float, __: Value, grant: Call, *prolonged: Call) -> bool:
        """Whether a client still held what it was granted at that time, and had given nothing back."""
        own = [call for call in self.on[grant.key] if call.owner == grant.owner and call.event >= grant.event]
        least = min(accumulate(call.takes for call in own if call.since < time), default=0)
        leases = [call.since + call.lease_ms * self.slow_ms for call in (grant, *prolonged) if call in own]
        return grant.ok and grant.until <= time < max(leases) and least >= grant.takes > 0

    def is_impossible(self, kind: str, key: Value, value: Value, limit: Value, call: Call, *others: Call) -> bool | None:
        """Whether a call returned what it cannot have returned."""
        near, writers = self.on[call.key], self.written[key, value]
        if kind == "unwritten":
            is_read = call.f not in ("count", "generate") and value in sum(call.reads(key), [])
            return is_read and all(writer.event > call.end for writer in writers)
        if kind == "repeated" and value is None:  # a token, and not because its client entered again
            is_new = call.client != others[0].client or not self.is_held("", key, others[0].until, 0, call)
            are_grants = all(one.ok and one.takes > 0 and one.token is not None for one in (call, others[0]))
            return call is not others[0] and are_grants and call.token == others[0].token and is_new
        if kind == "repeated" and call.reads(key):
            times = [(one.f in TAKES, seen.count(value)) for one in {call, *others} for seen in one.reads(key)]
            # Values that are handed out add up. Any number of reads may return a value that stays.
            shown = max(sum(count for is_taken, count in times if is_taken), *(count for _, count in times))
            return shown > (1 if call.f == "members" else max(1, len(writers)))
        if kind == "differ" and call.f == "txn" and not others:  # a read and the step before it
            steps = [(kind, as_list(seen)[-1:]) for kind, of, seen in call.steps if of == key]
            return any(now[0] == "r" and now[1] != last[1] for last, now in zip(steps, steps[1:])) or None
        if kind == "differ" and call.f in READS - TAKES and others:  # replicas, and not because of a late update
            if not (call.ok and others[0].ok and call.f == others[0].f):
                return False
            late = {new for it in near if it.end > min(call.event, others[0].event) for new in it.wrote(key)}
            odd: set[Value] = set(*call.reads(key)) ^ set(*others[0].reads(key))
            return True if odd and not odd & late and not (late and call.f == "count") else None
        if kind == "count" and not others:
            adds = [add for add in near if add.wrote(call.key) and add.event < call.end]
            least = sum(add.asked for add in adds if add.end < call.event or add.asked < 0)
            most = sum(add.asked for add in adds if add.end < call.event or add.asked > 0)
            return call.f == "count" and call.answer == value and bool(value < limit <= least or value > limit >= most)
        if kind == "total":
            totals = [sum(balance or 0 for _, balance in read.answer or []) for read in (call, *others)]
            are_read = all(read.ok for read in (call, *others))
            return are_read and [value, limit] == [*totals, self.assume.get("bank_total")][:2]
        if kind == "reported":  # a number, or how many different things
            numbers = [len(set(map(str, it))) if isinstance(it, list) else it for it in call.answer.values()]
            return value in numbers and limit in numbers
        if kind == "age":
            ages = [call.since - write.until for write in self.written[key, call.answer]]
            return limit == self.assume.get("staleness_ms") and [value] == [-(-age // 10**6) for age in ages]
        if kind == "releases":
            own = [one for one in near if one.owner == call.owner and one.ok and one.event <= call.event]
            return call.ok and limit - value == sum(one.takes for one in own)
        if kind == "free-permits":  # while the call was waiting for certain, by all requests before it
            wait = self.assume["wait_ms"] * self.slow_ms - 1e6
            kept: Counter[Value] = Counter()
            begin, end = call.until - wait, call.since + wait
            for one in near:
                kept[one.owner] += one.takes if one.ok and one.until < end else 0
            before = [one for one in near if one.takes > 0 and one.since <= begin < end and one is not call]
            taken = sum(one.takes for one in before if one.until >= end or kept[one.owner] > 0)
            return call.failed and value == self.assume.get("permits", 1) - taken and limit == call.takes - 1
        return None

    def judge(self, proof: dict[str, Value] | None) -> bool | None:
        """Whether all facts hold and contradict each other; `None` if that is not covered."""
        if proof is None or "initial" in self.assume:
            return None
        way, facts, self.order = proof["contradiction"], proof["facts"], []
        checks: dict[str, Callable[..., bool | None]] = {"cycle": self.is_order, "overlap": self.is_held}
        check = checks.get(way, self.is_impossible)
        for fact in facts:
            key, calls = fact.get("key"), [self.calls[event] for event in fact.get("calls", [])]
            values: list[Value] = [*fact.get("values", []), None, None]
            value, limit = values[:2]
            is_about = calls != [] and all(key is None or call.key in (key, None) for call in calls)
            holds = check(fact.get("quantity", fact["fact"]), key, value, limit, *calls) if is_about else None
            if holds and "quantity" in fact:
                holds = value > limit if fact["fact"] == "too-much" else value < limit
            if not holds:
                return holds
            self.order.append(calls[:2])
        if way == "cycle":
            return any(then is not first and self.precedes(then, first) for first, then in self.order)
        if way == "overlap":
            held = {call if "permits" in call.f else call.owner: call.takes for call, *_ in self.order}
            moments = {(fact["key"], fact["values"][0]) for fact in facts}
            has_writer = not all(call.shared for call, *_ in self.order)
            return len(moments) == 1 and has_writer and sum(held.values()) > self.assume.get("permits", 1)
        return way == "impossible" and len(facts) == 1


results = []
for run in sys.argv[1:]:
    history = History(Path(run, "history.jsonl"))
    for verdict in json.loads(Path(run, "verdict.json").read_bytes())["verdicts"]:
        for anomaly in verdict.get("anomalies", []):
            results.append(history.judge(anomaly.get("proof")))
            print(f"{run}: {RESULTS[results[-1]]}: {anomaly['name']}: {anomaly['sentence']}")
sys.exit(False in results)
