"""A replicated store and lock service with independent traits: server.py ID ADDRESS PEERS FILE TRAITS_AS_JSON

The data and the leader's name are in one SQLite file outside of the nodes, so no fault causes a wrong answer.
One process at a time can write to it, so a paused node may block the others. `run.py` lists the traits.
"""
import collections
import http.client
import itertools
import json
import sqlite3
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

me, address, peers, file, traits = sys.argv[1:]
peers, traits = dict(peer.split("=") for peer in peers.split(",")), json.loads(traits)
defect, lock_kind = traits["defect"], traits["workload"]
FAILOVER, LEASE = {"quick": 1, "slow": 8}[traits["failover"]], 2
db = sqlite3.connect(file, timeout=600, isolation_level=None, check_same_thread=False)
db.executescript("pragma synchronous=off; create table if not exists t (k primary key, v)")
guard, requests, updating = threading.Lock(), itertools.count(1), collections.Counter()


def get(key, default=None):
    rows = db.execute("select v from t where k = ?", [key]).fetchall()
    return json.loads(rows[0][0]) if rows else default


def put(key, value):
    db.execute("replace into t values (?, ?)", [key, json.dumps(value)])


def atomically(function, *arguments):
    with guard, db:
        db.execute("begin immediate")
        return function(*arguments)


def leader():
    return get("leader", max(me, *peers))


def call(peer, path):
    connection = http.client.HTTPConnection(peers[peer], timeout=0.7)
    try:
        connection.request("GET", path, headers={"Forwarded": me})
        response = connection.getresponse()
        return response.status, json.load(response)
    except (OSError, http.client.HTTPException, ValueError):
        return 504, "no answer"
    finally:
        connection.close()


def take_over(old):
    if leader() == old:
        if defect == "forgets":
            db.execute("delete from t")
        put("leader", me)


def watch_leader():
    missed = 0
    while True:
        time.sleep(0.2)
        old, start = atomically(leader), time.monotonic()
        # A pause of this node does not count.
        missed = 0 if old == me or call(old, "/ping")[0] == 200 else missed + 0.2 + min(time.monotonic() - start, 0.7)
        if missed > FAILOVER and any(call(peer, "/ping")[0] == 200 for peer in peers if peer != old):
            atomically(take_over, old)
            missed = 0


def use_lock(verb, key, client):
    now, (owner, since) = time.monotonic(), get(key, [None, 0])
    if lock_kind == "session":
        if get(f"seen {client}", now) + LEASE < now:
            return 410, "the session has expired"
        put(f"seen {client}", now)
        since = get(f"seen {owner}", 0)
    if lock_kind != "release" and since + LEASE < now:
        owner = None
    if verb == "try-acquire" and (owner is None or (defect == "regrants" and get("leader"))):
        put(key, [client, now])
        return 200, {"lease_ms": 1000 * LEASE} if lock_kind == "lease" else None
    if verb == "release" and owner == client:
        put(key, [None, 0])
        return 200, None
    return 409, "refused"


def apply(verb, key, *values):
    if leader() != me:
        return 421, leader()
    if defect == "wedges" and get("leader"):
        return 503, "not yet"
    if verb in ("try-acquire", "release", "keep-alive"):
        return use_lock(verb, key, *values)
    old, values = get(key, {"set": [], "counter": 0}.get(traits["workload"])), [int(it) for it in values]
    if not values:
        return 200, get(f"old {key}", old) if defect == "lags" and not updating[key] and next(requests) % 5 == 0 else old
    if verb == "cas" and old != values[0]:
        return 200, {"updated": 0}
    put(f"old {key}", old)
    if defect == "races" and updating[key] > 1:
        values = [10**9]
    put(key, old + values if verb == "add" else old + values[0] if verb == "increment" else values[-1])
    return 200, {"updated": 1}


def serve(path, is_forwarded):
    verb, *arguments = path.split("/")[1:]
    if not arguments:
        return 200, verb == "ping" or {"role": "leader" if atomically(leader) == me else "follower"}
    if traits["overload"] == "sheds" and next(requests) % 41 == 0:
        return 503, "overloaded"
    is_racing = defect == "races" and len(arguments) > 1
    updating[arguments[0]] += is_racing
    time.sleep(0.05 * is_racing)
    status, value = atomically(apply, verb, *arguments)
    updating[arguments[0]] -= is_racing
    return call(value, path) if status == 421 and traits["followers"] == "forward" and not is_forwarded else (status, value)


class Handler(BaseHTTPRequestHandler):
    protocol_version, wbufsize = "HTTP/1.1", -1

    def do_GET(self):
        status, value = serve(self.path, "Forwarded" in self.headers)
        body = json.dumps(value).encode()
        self.send_response(status)
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body)

    do_POST = do_GET

    def log_message(self, *_):
        pass


class Server(ThreadingHTTPServer):
    request_queue_size = 200

    def handle_error(self, *arguments):
        if not isinstance(sys.exc_info()[1], ConnectionError):
            super().handle_error(*arguments)


threading.Thread(target=watch_leader, daemon=True).start()
host, port = address.split(":")
Server((host, int(port)), Handler).serve_forever()
