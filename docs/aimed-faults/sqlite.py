"""Registers in SQLite, for the target `embedded`. Usage: sqlite.py JOURNAL_MODE SYNCHRONOUS"""

import fcntl
import json
import os
import sqlite3
import sys
from typing import Any

# Nodes open the database in turn, because a change of the journal mode fails instead of waiting for others.
directory = os.open(".", os.O_RDONLY)
fcntl.flock(directory, fcntl.LOCK_EX)
database = sqlite3.connect("store.db", isolation_level=None, timeout=60)
database.execute(f"PRAGMA journal_mode = {sys.argv[1]}")
database.execute(f"PRAGMA synchronous = {sys.argv[2]}")
database.execute("PRAGMA wal_autocheckpoint = 20")  # pages; a short test must reach checkpoints
database.execute("CREATE TABLE IF NOT EXISTS registers (key TEXT PRIMARY KEY, value INTEGER)")
os.close(directory)


def invoke(f: str, key: str, value: Any) -> dict[str, Any]:
    if f == "read":
        row = database.execute("SELECT value FROM registers WHERE key = ?", (key,)).fetchone()
        return {"type": "ok", "value": row and row[0]}
    if f == "write":
        database.execute("REPLACE INTO registers VALUES (?, ?)", (key, value))
        return {"type": "ok"}
    old, new = value
    changed = database.execute("UPDATE registers SET value = ? WHERE key = ? AND value = ?", (new, key, old))
    return {"type": "ok"} if changed.rowcount else {"type": "fail", "error": "precondition-failed"}


for line in sys.stdin:
    request = json.loads(line)
    answer = invoke(request["f"], request["key"], request["value"]) if request["type"] == "invoke" else {"type": "ok"}
    print(json.dumps({"id": request["id"], **answer}), flush=True)
