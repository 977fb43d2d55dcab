"""An adapter for server.py, which reports errors as the one of `tribunal init` does: adapter.py WORKLOAD"""
import contextlib
import json
import socket
import sys
import threading
import time
import uuid


def call(*words):
    with socket.create_connection((node["host"], node["port"]), node["timeout_ms"] / 1000) as connection:
        connection.sendall(f"POST /{'/'.join(map(str, words))} HTTP/1.0\r\n\r\n".encode())
        head, body = connection.makefile("rb").read().split(b"\r\n\r\n")
    return int(head.split()[1]), json.loads(body)


def keep_alive():
    while True:
        time.sleep(0.4)
        with contextlib.suppress(OSError, ValueError):
            if node:
                call("keep-alive", "-", session)


def invoke(name, key, value):
    global session
    values = [session] if name in ("try-acquire", "release") else value if name == "cas" else [value] * (value is not None)
    status, answer = call(name, key, *values)
    if status == 410 or (name == "release" and status != 200):
        session = uuid.uuid4().hex
    if status == 410:
        return {"type": "fail", "error": "lock-lost" if name == "release" else "a new session begins"}
    if status in (409, 421) or answer == {"updated": 0}:
        return {"type": "fail", "error": "not the leader" if status == 421 else "precondition-failed"}
    if status != 200:
        return {"type": "info", "error": f"RuntimeError: status {status}"}
    return {"type": "ok", "value": None if answer == {"updated": 1} else answer}


node = None
if sys.argv[1] == "session":
    threading.Thread(target=keep_alive, daemon=True).start()
for request in map(json.loads, sys.stdin):
    result = {"type": "ok"}
    if request["type"] == "invoke":
        try:
            result = invoke(request["f"], request["key"], request["value"])
        except (OSError, ValueError) as error:
            result = {"type": "info", "error": f"the connection failed: {error}"}
    else:
        session, node = uuid.uuid4().hex, request if request["type"] == "open" else None
    print(json.dumps({"id": request["id"], **result}), flush=True)
