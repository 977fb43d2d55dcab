"""How the time of every checker grows, on histories of real runs with skewed keys.

Usage: scaling.py TRIBUNAL [WORKLOAD...]

Each workload runs for 2 s and for 20 s. Every checker that finds the short history valid then checks both. The growth is
that of the CPU time per byte of history, so 1 is linear and 10 is quadratic.

Expect faster than linear growth from `phantoms`, from `linearizable` on transactions, and from the NP-complete problems:
`sequential`, and serializability and snapshot isolation without real time. `linearizable` may not decide the long history
of list transactions; their default checker, `list-append`, is linear.
"""

import json
import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

TESTS = Path(__file__).resolve().parents[2] / "harness/tests"
OPERATIONS = "read write cas add remove members increment count generate custom enqueue dequeue".split()
STORE = {
    "type": "command",
    "options": {
        "command": ["python3", "-B", f"{TESTS}/defective_store.py", "{{node.host}}", "{{node.port}}", "in-memory"],
        "client": {"adapter": ["python3", f"{TESTS}/lasting_database.py"], "operations": OPERATIONS},
    },
}
# Workloads without the option `skew` use only a few objects at a time.
CASES: list[tuple[dict[str, Any], Any]] = [
    ({"type": "register"}, "quorum-register"),
    ({"type": "causal"}, "causal-kv"),
    ({"type": "convergence"}, "eventual-kv"),
    ({"type": "cache"}, "cache"),
    ({"type": "lock"}, "lock-manager"),
    ({"type": "fenced-mutex"}, "lock-manager"),
    ({"type": "semaphore"}, "semaphore"),
    *(({"type": name, "skew": 2}, "database") for name in ("list-append", "rw-register")),
    *(({"type": name, "skew": 2}, "twophase-kv") for name in ("phantoms", "bank")),
    *(({"type": name, "skew": 2}, STORE) for name in ("log", "queue", "watch")),
    *(({"type": name}, STORE) for name in ("set", "counter", "unique-ids", "echo")),
]


def record(tribunal: str, workload: dict[str, Any], target: Any, seconds: int, folder: Path) -> Path:
    nodes = 1 if target is STORE else 3
    run = {"target": target, "workload": workload, "nodes": nodes, "clients": 10, "rate": 10_000, "time": f"{seconds}s"}
    suite = folder / f"{seconds}.yaml"
    suite.write_text(json.dumps({"runs": [{**run, "nemesis": []}]}))
    command = [tribunal, "run", str(suite), "--out", str(folder), "--format", "json", "--quiet"]
    result = subprocess.run(command, stdout=subprocess.PIPE, check=False)
    return Path(json.loads(result.stdout)["directory"], "history.jsonl")


def check(tribunal: str, history: Path, checker: str) -> tuple[bool, float]:
    """Returns whether the history is valid, and the CPU time."""
    command = [tribunal, "check", str(history), "--model", checker, "--time", "20s"]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as process:
        _, status, usage = os.wait4(process.pid, 0)
    return status == 0, usage.ru_utime + usage.ru_stime


def main(tribunal: str, selected: list[str]) -> None:
    checkers = re.findall(r"^  (\S+)", subprocess.check_output([tribunal, "list", "checkers"], text=True), re.M)
    for workload, target in CASES:
        if selected and workload["type"] not in selected:
            continue
        with tempfile.TemporaryDirectory() as folder:
            short, long = (record(tribunal, workload, target, seconds, Path(folder)) for seconds in (2, 20))
            sizes = short.stat().st_size / 1e6, long.stat().st_size / 1e6
            print(f"{workload['type']}: {sizes[0]:.1f} MB and {sizes[1]:.1f} MB", flush=True)
            for checker in checkers:
                is_valid, before = check(tribunal, short, checker)
                if is_valid:
                    is_valid, after = check(tribunal, long, checker)
                    growth, note = after / before * sizes[0] / sizes[1], "" if is_valid else "  no longer valid"
                    print(f"  {checker:<36} {before:6.2f} s {after:6.2f} s  growth {growth:4.1f}{note}", flush=True)


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2:])
