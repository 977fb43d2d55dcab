#!/usr/bin/env python3
"""Sets in a file, of which n2 gets one more addition for every tenth of a second.

`slow_replica.py DIRECTORY LIMIT HOST PORT` is a node, which only listens.
`slow_replica.py DIRECTORY LIMIT` is the adapter. n2 never gets more than LIMIT additions.
"""
import json
import pathlib
import socket
import sys
import time

log, limit = pathlib.Path(sys.argv[1]) / "additions", int(sys.argv[2])
log.touch()

if sys.argv[3:]:
    server = socket.create_server((sys.argv[3], int(sys.argv[4])))
    while True:
        server.accept()[0].close()

for line in sys.stdin:
    request, answer = json.loads(line), {"type": "ok"}
    if request["type"] == "open":
        node = request["node"]
    elif request.get("f") == "add":
        with log.open("a") as file:
            file.write(json.dumps([time.monotonic(), request["key"], request["value"]]) + "\n")
    elif request.get("f") == "members":
        additions = [json.loads(entry) for entry in log.read_text().split("\n")[:-1]]
        if additions and node == "n2":
            additions = additions[: min(limit, int(10 * (time.monotonic() - additions[0][0])))]
        answer["value"] = [value for _, key, value in additions if key == request["key"]]
    print(json.dumps({"id": request["id"], **answer}), flush=True)
