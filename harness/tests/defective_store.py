#!/usr/bin/env python3
"""`defective_store.py HOST PORT DEFECT`: the database of lasting_database.py as a node that survives
restarts, and is correct unless DEFECT names one of the defects in defects.md. With `in-memory`,
it saves nothing."""
import copy
import os
import pickle
import socketserver
import sys
import time

import lasting_database as database
from lasting_database import objects

host, port, defect = sys.argv[1:]
READS = ("read", "members", "count", "balances", "poll", "list-committed-offsets", "inspect", "echo", "subscribe", "receive")
IDLE_SECONDS = 0.7
EVERY = 7
LATE_SECONDS = 12
# These kinds recover late, as do reads, so that every workload has one.
LATE_KINDS = ("release", "release-permits", "dequeue", "generate")

is_restart = os.path.exists("state")
last_used, count, started = {}, 0, time.monotonic()
if is_restart and defect != "restart-loses-all":
    with open("state", "rb") as file:
        saved, last_used = pickle.load(file)
    objects.update(saved)
damaged = list(last_used)[: {"restart-errors": None, "one-key-errors": 1}.get(defect, 0)]


def classify(f, key, value):
    """Returns the keys of a request, and whether it changes anything."""
    if f in ("txn", "table-txn"):
        return [step[1] for step in value], any(step[0] not in ("r", "select") for step in value)
    if f == "custom":
        arguments = value["value"] if isinstance(value["value"], dict) else {}
        if "feed" in arguments:
            return [arguments["feed"]], value["name"] not in READS
        keys = [arguments["key"]] if "key" in arguments else list(arguments.get("offsets", ["none"]))
        return keys, value["name"] not in READS
    return [key], f not in READS


def garble(value):
    """Adds 1,000,000 to every number, and a mark to every value that is text."""
    if isinstance(value, list):
        is_step = len(value) == 3 and isinstance(value[0], str)
        keep = 2 if is_step else 1 if len(value) == 2 else 0
        return value[:keep] + [garble(it) for it in value[keep:]]
    if isinstance(value, tuple):
        return garble(list(value))
    if isinstance(value, dict):
        return {key: garble(it) for key, it in value.items()}
    return value + "?" if isinstance(value, str) else value + 10**6 if isinstance(value, int) else value


def save():
    with open("state.new", "wb") as file:
        pickle.dump((objects, last_used), file)
    os.rename("state.new", "state")


def perform(f, key, value):
    global count
    keys, is_write = classify(f, key, value)
    if any(key in damaged for key in keys):
        return {"type": "info" if is_write else "fail", "error": "corrupt file"}
    now = time.monotonic()
    if is_restart and defect == "restart-read-only" and is_write:
        return {"type": "info", "error": "read-only file system"}
    if is_restart and defect == "late-reads" and (not is_write or f in LATE_KINDS) and now - started < LATE_SECONDS:
        return {"type": "fail", "error": "index is loading"}
    for name in keys:
        if defect == "idle-keys-vanish" and now - last_used.get(name, now) > IDLE_SECONDS:
            for family in ("object", "log", "bank", "lock"):
                objects.pop(f"{family} {name}", None)
        if is_write or name in last_used:
            last_used[name] = now
    is_candidate = (not is_write or f == "dequeue") if defect == "garbled-reads" else is_write
    count += is_candidate
    strikes = is_candidate and count % EVERY == 0
    before = copy.deepcopy(objects) if strikes and defect == "dropped-writes" else None
    answer = database.perform(f, key, value)
    if before is not None:
        objects.clear()
        objects.update(before)
    if strikes and defect == "repeated-writes":
        database.perform(f, key, value)
    if strikes and defect == "garbled-reads" and "value" in answer:
        answer = {**answer, "value": garble(answer["value"])}
    if is_write and answer is not database.WAIT and defect != "in-memory":
        save()
    return answer


class Connection(database.Connection):
    perform = staticmethod(perform)


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True
    request_queue_size = 64


save()
Server((host, int(port)), Connection).serve_forever()
