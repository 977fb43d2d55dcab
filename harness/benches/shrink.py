"""How far `tribunal shrink` gets in 30 s, and how reliable its result is.

Usage: shrink.py OLD NEW [SUITE:RUN...]

Without cases, it takes all planted bugs that have faults. Both programs shrink the same failing run, which NEW records,
and the result runs five times more. A program that cannot read the run keeps all faults.
"""

import json
import re
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

WITHIN, FRESH_RUNS = "30s", 5


def output_of(*command: str) -> str:
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout


def failing_runs(program: str, out: str, *arguments: str) -> list[str]:
    lines = output_of(program, "run", *arguments, "--out", out, "--format", "json", "--quiet").splitlines()
    runs = [run for run in map(json.loads, lines) if "verdict" in run]
    return [run["directory"] for run in runs if any(it["validity"] == "invalid" for it in run["verdict"]["verdicts"])]


def planted_cases(program: str) -> list[str]:
    names = re.findall(r"^- name: (.*)", output_of(program, "run", "planted", "--dry-run"), re.M)
    return [f"planted:{name}" for name in names if not name.endswith("-none")]


def shrink(program: str, run: str, out: str) -> tuple[int, int, int]:
    """Returns the numbers of faults before and after, and of the fresh runs that fail."""
    suite = str(Path(out) / "shrunk.yaml")
    counts = re.search(r"(\d+) faults? (?:→|to) (\d+)",
                       output_of(program, "shrink", run, "--within", WITHIN, "--to", suite, "--out", out))
    if not counts:
        faults = Path(run, "history.jsonl").read_text().count('"phase":"injected"')
        return faults, faults, 0
    fresh = failing_runs(program, out, suite, "--repeat", str(FRESH_RUNS), "--jobs", str(FRESH_RUNS), "--fail-fast")
    return int(counts[1]), int(counts[2]), len(fresh)


def main(programs: list[str], cases: list[str]) -> None:
    table = []
    for case in cases or planted_cases(programs[-1]):
        suite, _, name = case.rpartition(":")
        with tempfile.TemporaryDirectory() as out:
            runs = (run for seed in range(1, 11)
                    for run in failing_runs(programs[-1], out, suite, "--only", name, f"--seed={seed}"))
            run = next(runs, None)
            if run is None:
                print(f"{name:<60} did not fail", flush=True)
                continue
            table.append([shrink(program, run, out) for program in programs])
        cells = (f"{before:>3} → {after:<3} fails {fails} of {FRESH_RUNS}" for before, after, fails in table[-1])
        print(f"{name:<60}", *cells, sep="   ", flush=True)
    for program, results in zip(programs, zip(*table)):
        _, faults, fails = map(statistics.median, zip(*results))
        reached = sum(after <= 2 and fails >= FRESH_RUNS - 1 for _, after, fails in results)
        print(f"{program}: median {faults} faults, {fails} failures; {reached} of {len(results)} are small and reliable")


if __name__ == "__main__":
    main(sys.argv[1:3], sys.argv[3:])
