"""Small systems of many kinds: server.py KIND HOST:PORT DATA [PEERS] [--wrong]

Each request is a line of JSON, as an adapter gets it. A wrong system reads an object and writes it back
without a lock, or does not replicate everything.
"""
import json
import os
import random
import socket
import socketserver
import sys
import threading
import time
import zlib

kind, address, data = sys.argv[1:4]
peers = [peer.split("=")[1] for peer in sys.argv[4].split(",") if "=" in peer]
wrong = "--wrong" in sys.argv
host, port = address.rsplit(":", 1)
lock = threading.Lock()
subscription = threading.local()  # Each connection has its own thread.
LEASE_MS, PERMITS = 500, 5
path = os.path.join(data, "log")
objects = {}
if os.path.exists(path):
    for line in open(path):
        if line.endswith("\n"):
            objects.update(json.loads(line))
log = open(path, "a")


class Refused(Exception):
    pass


def refuse_unless(condition):
    if not condition:
        raise Refused


def transaction(tables, steps):
    done = []
    for name, key, value in steps:
        if name == "r":
            value = tables.get(key)
        else:
            tables = {**tables, key: tables.get(key, []) + [value] if name == "append" else value}
        done.append([name, key, value])
    return done, tables


def stream(logs, name, value):
    messages, committed = logs.get("messages", {}), logs.get("committed", {})
    if name == "send":
        sent = messages.get(value["key"], [])
        return {"offset": len(sent)}, {**logs, "messages": {**messages, value["key"]: sent + [value["msg"]]}}
    if name == "poll":
        found = {key: list(enumerate(messages.get(key, [])))[at:] for key, at in value["offsets"].items()}
        return {"msgs": found}, logs
    if name == "commit-offsets":
        return {}, {**logs, "committed": {**committed, **value["offsets"]}}
    return {"offsets": {key: committed[key] for key in value["keys"] if key in committed}}, logs


def feed(events, name, value):
    """A position is the length of the feed after the write."""
    if name in ("put", "delete"):
        content = {"value": value["value"]} if name == "put" else {"deleted": True}
        return len(events) + 1, events + [{"position": len(events) + 1, "key": value["key"], **content}]
    if name == "subscribe":
        subscription.cursor = len(events) if value["after"] is None else value["after"]
    if name != "receive":
        return None, events
    if not hasattr(subscription, "cursor"):
        return ["closed"], events
    new = events[subscription.cursor :]
    subscription.cursor += len(new)
    return new, events


def step(f, old, value, client):
    """The answer to an operation on an object, and what becomes of the object."""
    if f == "read":
        return old, old
    if f == "write":
        return None, value
    if f == "cas":
        refuse_unless(old == value[0])
        return None, value[1]
    if f == "add":
        return None, (old or []) + [value]
    if f == "members":
        return old or [], old
    if f == "increment":
        return None, (old or 0) + value
    if f == "count":
        return old or 0, old
    if f == "enqueue":
        # The wrong queue drops more elements than indeterminate dequeues can explain.
        return None, old if wrong and value % 3 == 0 else (old or []) + [value]
    if f == "dequeue":
        return (old[0], old[1:]) if old else (None, old)
    if f == "generate":
        return (old or 0) + 1, (old or 0) + 1
    now = time.time()
    if f == "try-acquire":
        refuse_unless(old is None or old["until"] < now)
        return {"lease_ms": LEASE_MS}, {"owner": client, "until": now + LEASE_MS / 1000}
    if f == "release":
        refuse_unless(old and old["owner"] == client and old["until"] >= now)
        return None, None
    if f == "acquire-permits":
        # Without leases, the permits of clients that lost their connection would never come back.
        holders = {name: hold for name, hold in (old or {}).items() if hold[1] >= now}
        refuse_unless(sum(count for count, _ in holders.values()) + value["permits"] <= PERMITS)
        token = time.time_ns() // 1000
        holders[str(token)] = [value["permits"], now + LEASE_MS / 1000]
        return {"token": token, "lease_ms": LEASE_MS}, holders
    if f == "release-permits":
        token = str(value.get("token"))
        held, until = (old or {}).get(token, [0, 0])
        refuse_unless(held >= value["permits"] and until >= now)
        return None, {**old, token: [held - value["permits"], until]}
    if f == "balances":
        return sorted([int(k), v] for k, v in (old or {str(k): 100 for k in range(8)}).items()), old
    if f == "transfer":
        old = old or {str(k): 100 for k in range(8)}
        giver, taker = str(value["from"]), str(value["to"])
        refuse_unless(old[giver] >= value["amount"])
        new = {**old, giver: old[giver] - value["amount"]}
        # The wrong bank forgets some of the money.
        arrives = not wrong or random.random() < 0.9
        return None, {**new, taker: new[taker] + value["amount"] * arrives}
    if f == "txn":
        return transaction(old or {}, value)
    if f == "custom" and kind == "stream":
        return stream(old or {}, value["name"], value["value"])
    if f == "custom" and kind == "feed":
        return feed(old or [], value["name"], value["value"])
    if f == "custom" and value["name"] == "delete":
        # The wrong cache keeps some of what it deletes.
        return {}, old if wrong and random.random() < 0.5 else None
    raise Refused


def keep(**new):
    objects.update(new)
    log.write(json.dumps(new) + "\n")
    log.flush()


def perform(f, key, value, client):
    if f == "custom" and kind == "cache":
        key = value["value"]["key"]
    key = str(key)
    if wrong:
        answer, new = step(f, objects.get(key), value, client)
        time.sleep(random.random() / 100)
        if new != objects.get(key):
            keep(**{key: new})
        return answer
    with lock:
        answer, new = step(f, objects.get(key), value, client)
        if new != objects.get(key):
            keep(**{key: new})
        return answer


# Jobs that are accepted now and done later, once each: what they do is done together with noting it.
def accept(f, key, value, client):
    if f in ("count", "members"):
        return step(f, objects.get(key), value, client)[0]
    with lock:
        keep(**{f"job {time.time_ns()}": [f, key, value]})


def work():
    while True:
        time.sleep(0.01)
        for job in [name for name, content in list(objects.items()) if name.startswith("job ") and content]:
            with lock:
                f, key, value = objects[job]
                is_noted = not wrong or random.random() > 0.05
                # The wrong worker loses some elements, and repeats some increments.
                if f == "add" and not is_noted:
                    keep(**{job: None})
                    continue
                keep(**{key: step(f, objects.get(key), value, None)[1]}, **({job: None} if is_noted else {}))


# Replicas that answer at once and tell each other later: the newest write of a key wins. A node that is
# killed loses what it has told nobody.
def local(f, key, value, client):
    if f == "sync":
        for name, content in value.items():
            objects[name] = max(objects.get(name, content), content)
    elif f == "write":
        objects[key] = [time.time(), address, value]
    else:
        return objects.get(key, [None])[-1]


def replicate(peer):
    while True:
        time.sleep(0.1)
        state = {key: content for key, content in list(objects.items()) if not (wrong and zlib.crc32(key.encode()) % 5 == 0)}
        request = {"id": 0, "type": "invoke", "f": "sync", "key": None, "value": state}
        try:
            host, port = peer.rsplit(":", 1)
            with socket.create_connection((host, int(port)), 1) as connection:
                connection.sendall(json.dumps(request).encode() + b"\n")
                connection.makefile().readline()
        except OSError:
            pass


class Connection(socketserver.StreamRequestHandler):
    def handle(self):
        client = None
        for line in self.rfile:
            request = json.loads(line)
            client = request.get("process", client)
            answer = {"type": "ok"}
            if request["type"] == "invoke":
                try:
                    answer["value"] = serve(request["f"], request["key"], request["value"], client)
                except Refused:
                    answer = {"type": "fail"}
            self.wfile.write(json.dumps({"id": request["id"], **answer}).encode() + b"\n")


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True


serve = {"jobs": accept, "replicas": local}.get(kind, perform)
for target, *args in [(work,)] * (kind == "jobs") + [(replicate, peer) for peer in peers]:
    threading.Thread(target=target, args=args, daemon=True).start()
Server((host, int(port)), Connection).serve_forever()
