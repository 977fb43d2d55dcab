#!/usr/bin/env python3
"""`careless_store.py BUG`: an embedded set, with one record in each three pages. It is correct if BUG is `none`
or `state-elsewhere`."""
import json
import os
import sys
import threading

bug, SLOT = sys.argv[1], 3 * 4096
if not os.path.exists("format"):
    if bug == "state-elsewhere":
        os.mkdir("../wal")
    name = "format" if bug == "created-in-place" else "format.new"
    marker = os.open(name, os.O_WRONLY | os.O_CREAT)
    os.write(marker, b"1")
    if bug != "created-unsynced":
        os.fsync(marker)
    os.rename(name, "format")
if open("format").read() != "1":
    sys.exit("unknown format")
data = os.open("data", os.O_RDWR | os.O_CREAT)
os.fsync(data)
header = os.open("data", os.O_WRONLY | os.O_DSYNC)
slots = [os.pread(data, 64, at + 100) for at in range(SLOT, os.fstat(data).st_size, SLOT)]
records = [json.loads(slot) if slot.startswith(b"[") else [None, None] for slot in slots]


def sync():
    try:
        os.fsync(data)
    except OSError:
        if bug != "ignores-errors":
            os._exit(1)


for line in sys.stdin:
    request, answer = json.loads(line), {"type": "ok"}
    if request.get("f") == "members":
        answer["value"] = [value for key, value in records if key == request["key"]]
    elif request.get("f") == "add":
        records.append([request["key"], request["value"]])
        # The kernel splits this call, because it begins within a page that is not cached.
        os.pwritev(data, [json.dumps(records[-1]).encode(), b" " * 5000], len(records) * SLOT + 100)
        if bug == "syncs-the-header":
            os.pwrite(header, b"1", 0)
        else:
            syncer = threading.Thread(target=sync)
            syncer.start()
            syncer.join(0.1 if bug == "impatient" else None)
    print(json.dumps({"id": request["id"], **answer}), flush=True)
