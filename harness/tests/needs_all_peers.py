#!/usr/bin/env python3
"""A register store that serves only while a node reaches all of its peers.

`needs_all_peers.py DIRECTORY ID HOST PORT PEERS` is a node, which pings its peers and flags a failure.
`needs_all_peers.py DIRECTORY` is the adapter, which keeps each register in a file.
"""
import json
import os
import pathlib
import socket
import sys
import threading
import time

directory = pathlib.Path(sys.argv[1])


def answer_pings(server: socket.socket) -> None:
    while True:
        with server.accept()[0] as connection:
            try:
                connection.sendall(b".")
            except OSError:
                pass


def is_reachable(peer: str) -> bool:
    host, port = peer.split("=")[1].split(":")
    try:
        with socket.create_connection((host, int(port)), timeout=0.2) as connection:
            return connection.recv(1) == b"."
    except OSError:
        return False


if sys.argv[2:]:
    flag = directory / f"stalled-{sys.argv[2]}"
    listener = socket.create_server((sys.argv[3], int(sys.argv[4])))
    threading.Thread(target=answer_pings, args=[listener], daemon=True).start()
    while True:
        if all(map(is_reachable, sys.argv[5].split(","))):
            flag.unlink(missing_ok=True)
        else:
            flag.touch()
        time.sleep(0.05)

for line in sys.stdin:
    request, answer = json.loads(line), {"type": "ok"}
    register = directory / str(request.get("key"))
    if request["type"] == "open":
        flag = directory / f"stalled-{request['node']}"
    elif request["type"] == "invoke" and flag.exists():
        answer = {"type": "fail", "error": "peer-missing"}
    elif request.get("f") == "read":
        answer["value"] = json.loads(register.read_text()) if register.exists() else None
    elif request["type"] == "invoke":
        new = directory / f"new-{os.getpid()}"
        new.write_text(json.dumps(request["value"]))
        new.rename(register)
    print(json.dumps({"id": request["id"], **answer}), flush=True)
