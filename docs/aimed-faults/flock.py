"""File locks, for several nodes of the target `embedded`. Usage: flock.py LOCK_EX|LOCK_SH"""

import fcntl
import json
import os
import sys

held: dict[str, int] = {}


def invoke(f: str, key: str) -> dict[str, str]:
    if f == "release":
        os.close(held.pop(key))
        return {"type": "ok"}
    if key not in held:
        file = os.open(key, os.O_CREAT | os.O_RDWR)
        try:
            fcntl.flock(file, getattr(fcntl, sys.argv[1]) | fcntl.LOCK_NB)
            held[key] = file
            return {"type": "ok"}
        except BlockingIOError:
            os.close(file)
    return {"type": "fail", "error": "temporarily-unavailable"}


for line in sys.stdin:
    request = json.loads(line)
    answer = invoke(request["f"], request["key"]) if request["type"] == "invoke" else {"type": "ok"}
    print(json.dumps({"id": request["id"], **answer}), flush=True)
