#!/usr/bin/env python3
"""A register store in which the first restart changes something.

`half_dead.py DIRECTORY MODE HOST PORT` is a node, which counts its starts and listens.
`half_dead.py DIRECTORY MODE` is the adapter, which keeps each register in a file.
"""
import json
import os
import pathlib
import signal
import socket
import sys

directory, mode = pathlib.Path(sys.argv[1]), sys.argv[2]
restarts = directory / "restarts"
restarts.touch()


def is_first_to_hang() -> bool:
    try:
        (directory / "hung").mkdir()
    except FileExistsError:
        return False
    return True


if sys.argv[3:]:
    if os.path.exists("started"):
        with restarts.open("a") as file:
            file.write(".")
    pathlib.Path("started").touch()
    server = socket.create_server((sys.argv[3], int(sys.argv[4])))
    while True:
        server.accept()[0].close()

for line in sys.stdin:
    request, answer, count = json.loads(line), {"type": "ok"}, len(restarts.read_text())
    register = directory / str(request.get("key"))
    if request["type"] == "open":
        node, opened_at = request["node"], count
    elif mode == "stuck-client" and opened_at < count and request["type"] == "invoke":
        answer = {"type": "fail", "error": "no-session"}
    elif mode == "hangs" and count and request.get("f") == "write" and is_first_to_hang():
        signal.pause()
    elif mode == "leader-reads" and node != ("n4" if count else "n1") and request["type"] == "invoke":
        answer = {"type": "fail", "error": "not-leader"}
    elif request.get("f") == "read":
        answer["value"] = json.loads(register.read_text()) if register.exists() else None
    elif mode == "read-only" and count == 1 and request["type"] == "invoke":
        answer = {"type": "fail", "error": "read-only"}
    elif mode == "leader-moves" and node != ("n4" if count else "n1") and request["type"] == "invoke":
        answer = {"type": "fail", "error": "not-leader"}
    elif request["type"] == "invoke":
        new = directory / f"new-{os.getpid()}"
        new.write_text(json.dumps(request["value"]))
        new.rename(register)
    print(json.dumps({"id": request["id"], **answer}), flush=True)
