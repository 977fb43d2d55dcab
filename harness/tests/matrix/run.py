#!/usr/bin/env python3
"""Crosses the traits of server.py with the options of suites, so that every pair of values occurs.

Each row runs twice. The correct system must pass, and the one with the row's defect must be a violation.
"""
import argparse
import itertools
import json
import random
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

HERE = Path(__file__).resolve().parent
LOCKS = ["lease", "session", "release"]
DIMENSIONS = {
    "workload": ["register", "set", "counter", *LOCKS],
    # `forgets`, `wedges` and `regrants` act from the first failover on. `races` needs two updates at once.
    "defect": ["forgets", "races", "lags", "wedges", "regrants"],
    "followers": ["forward", "refuse"],
    "status": ["none", "http"],
    "failover": ["quick", "slow"],
    "overload": ["none", "sheds"],
    "extra": ["none", "group", "step"],
    "client": ["adapter", "http"],
    "clients": [3, None],
    "budget": ["any", "minority"],
    "errors": ["gap", "violation"],
    "recovery": ["20s", None],
    "command": ["run", "search"],
}
SAMPLE = [
    {"workload": "lease", "failover": "quick", "command": "run"},
    {"workload": "register", "defect": "forgets", "command": "run"},
    {"workload": "set", "command": "search"},
]
REQUESTS = {
    "register": {"read": "", "write": "/{{value}}", "cas": "/{{from}}/{{to}}"},
    "set": {"members": "", "add": "/{{value}}"},
    "counter": {"count": "", "increment": "/{{value}}"},
    **dict.fromkeys(LOCKS, {"try-acquire": "/{{process}}", "release": "/{{process}}"}),
}


def is_possible(row):
    fits_workload = row["defect"] == "wedges" or (row["defect"] == "regrants") == (row["workload"] in LOCKS)
    return fits_workload and (row["workload"], row["client"]) != ("session", "http")


def list_rows():
    rng = random.Random(1)
    drawn = ({name: rng.choice(values) for name, values in DIMENSIONS.items()} for _ in range(4000))
    candidates = [(row, set(itertools.combinations(row.items(), 2))) for row in drawn if is_possible(row)]
    uncovered = set().union(*(pairs for _, pairs in candidates))
    while uncovered:
        row, pairs = max(candidates, key=lambda it: len(it[1] & uncovered))
        uncovered -= pairs
        yield row


def build_client(row):
    requests = REQUESTS[row["workload"]]
    if row["client"] == "adapter":
        return {"adapter": [sys.executable, "-SB", str(HERE / "adapter.py"), row["workload"]], "operations": list(requests)}
    operations = {}
    for name, path in requests.items():
        operations[name] = {"method": "POST", "path": f"/{name}/{{{{key}}}}{path}", "fail": [409, 421, 503]}
        if not path or name in ("cas", "try-acquire"):
            operations[name]["value"] = "/updated" if name == "cas" else ""
    return {"http": {"operations": operations}}


def build_suite(row):
    arguments = ["{{node.id}}", "{{node.addr}}", "{{peers}}", "{{data_dir}}/../../shared.db", json.dumps(row)]
    groups = {"db": {"count": 3, "command": [sys.executable, "-SB", str(HERE / "server.py"), *arguments]}}
    if row["status"] == "http":
        groups["db"]["status_http"] = {"url": "http://{{node.addr}}/status"}
    if row["extra"] == "group":
        groups["web"] = {"count": 2, "command": [sys.executable, "-Sm", "http.server", "-b", "{{node.host}}", "{{node.port}}"]}
    if row["extra"] == "step":
        groups["form"] = {"once": True, "needs": ["db"], "command": ["true"]}
    workload = {"type": "mutex", "held_until": row["workload"]} if row["workload"] in LOCKS else {"type": row["workload"]}
    if row["workload"] == "set":
        workload["eventual"] = False
    run = {
        "target": {"type": "command", "options": {"groups": groups, "client": {"group": "db", **build_client(row)}}},
        "workload": {**workload, "errors": row["errors"]},
        "nemesis": {"faults": "auto", "budget": row["budget"]},
        "rate": 40,
    }
    return {"runs": [{**run, **{name: row[name] for name in ("clients", "recovery") if row[name]}}]}


def list_exit_codes(row):
    if row["defect"] == "none":
        return [0]
    # Any fault may end a session, and a crashed client may keep a lock without a lease for ever.
    is_uncertain = (row["workload"], row["defect"]) in [("session", "regrants"), ("release", "wedges")]
    return [1, 2, 3] if is_uncertain else [1]


def is_judged_correctly(number, row):
    folder = options.out / f"{number}-{row['defect']}"
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "suite.yaml").write_text(json.dumps(build_suite(row)))
    limits = ["--for", "40s", "--jobs", "2", "--no-shrink"] if row["command"] == "search" else ["-q"]
    command = [options.tribunal, row["command"], folder / "suite.yaml", "--seed", str(number), "--out", folder, *limits]
    done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    (folder / "output.txt").write_text(done.stdout)
    is_right = done.returncode in list_exit_codes(row)
    print("right" if is_right else "WRONG", f"row {number}, exit code {done.returncode}:", *row.values(), flush=True)
    if not is_right:
        print(done.stdout, file=sys.stderr)
    return is_right


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("tribunal")
    parser.add_argument("out", type=Path)
    parser.add_argument("--sample", action="store_true", help="run only a lock, a register and a search")
    parser.add_argument("--rows", type=int, nargs="+", help="run only these rows")
    parser.add_argument("--jobs", type=int, default=4)
    options = parser.parse_args()
    rows = [it for it in enumerate(list_rows()) if not options.rows or it[0] in options.rows]
    rows = [next(it for it in rows if wanted.items() <= it[1].items()) for wanted in SAMPLE] if options.sample else rows
    trials = [(number, {**row, "defect": defect}) for number, row in rows for defect in ("none", row["defect"])]
    results = list(ThreadPoolExecutor(options.jobs).map(lambda it: is_judged_correctly(*it), trials))
    print(f"{sum(results)} of {len(results)} right")
    sys.exit(not results or not all(results))
