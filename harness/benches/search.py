#!/usr/bin/env python3
"""How long `tribunal search` takes to find known bugs, with suites that know none of them.

SYSTEM selects all its bugs and its correct version, `none`. systems/README.md lists them. The default is all systems.
A find counts only within the limit. If the first seed finds a bug within 30 s, the other seeds are skipped.
Exits with 1 if a correct version did not pass or a search had an error, and with 130 after Ctrl-C. A miss is no error.
"""

from __future__ import annotations

import argparse
import collections
import itertools
import json
import os
import re
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any, NamedTuple

ROOT = Path(__file__).resolve().parents[2]
SYSTEMS = ROOT / "harness/benches/systems"
HASHICORP = ROOT / "harness/findings/hashicorp-raft"
SYSTEM_NAMES = sorted([HASHICORP.name, *(path.parent.name for path in SYSTEMS.glob("*/bugs"))])
INTERRUPTED = 130
CORRECT_VERSIONS = ("none", "leases")
QUICK_FIND_SECONDS = 30


class Result(NamedTuple):
    code: int
    seconds: float


class Measurement(NamedTuple):
    """One search, as a line of the file `--results`."""

    system: str
    bug: str
    seed: int
    limit: float
    code: int
    seconds: float
    # The kind of the run that found the bug, and the seconds that the runs of each kind took.
    finder: str
    kinds: dict[str, float]

    @property
    def is_find(self) -> bool:
        return self.code == 1 and self.seconds <= self.limit

    @property
    def is_error(self) -> bool:
        return self.code not in ((0,) if self.bug in CORRECT_VERSIONS else (0, 1))


def versions(system: str) -> dict[str, str]:
    """Maps each name to its value of BUG. A line of `bugs` may start with flags that the bug needs."""
    if system == HASHICORP.name:
        return {"any": ""}
    return {line.split(",")[-1]: line for line in [*(SYSTEMS / system / "bugs").read_text().split(), "none"]}


def selection(text: str) -> list[tuple[str, str]]:
    system, _, chosen = text.partition(":")
    if system not in SYSTEM_NAMES:
        raise argparse.ArgumentTypeError(f"unknown system `{system}`; available: {', '.join(SYSTEM_NAMES)}")
    known = list(versions(system))
    bugs = chosen.split(",") if chosen else known
    if unknown := [bug for bug in bugs if bug not in known]:
        raise argparse.ArgumentTypeError(f"unknown bug `{unknown[0]}` of {system}; available: {', '.join(known)}")
    return [(system, bug) for bug in bugs]


def seeds(text: str) -> list[int]:
    return list(dict.fromkeys(map(int, text.split(","))))


def duration(text: str) -> float:
    if not (match := re.fullmatch(r"(\d+)([smh])", text)):
        raise argparse.ArgumentTypeError(f"expected a time such as 90s or 2m, found `{text}`")
    return float(match[1]) * {"s": 1, "m": 60, "h": 3600}[match[2]]


def prepare(systems: set[str], scratch: Path) -> None:
    shutil.copytree(SYSTEMS, scratch, dirs_exist_ok=True)
    scratch.chmod(0o755)  # as root, PostgreSQL runs as `nobody`
    os.environ["PYTHONPATH"] = str(ROOT / "docs/models")
    os.environ["PYTHONDONTWRITEBYTECODE"] = "1"
    if "shop" in systems:
        subprocess.run(["npm", "install", "--loglevel=error"], cwd=scratch / "shop", stdout=subprocess.DEVNULL, check=True)
    for script in sorted(scratch.glob("*/build.sh")):
        if script.parent.name in systems:
            subprocess.run([script], check=True)
    if HASHICORP.name in systems and not shutil.which("hashicorp-raft-kv"):
        subprocess.run([HASHICORP / "build.sh", scratch], check=True)
        os.environ["PATH"] += f":{scratch}"


def suite_arguments(system: str, bug: str, scratch: Path) -> list[str]:
    if system == HASHICORP.name:
        failures = scratch / system / "suite.failures"
        return [str(HASHICORP / "hashicorp-raft.yaml"), "--only", "general", "--seed-corpus", str(failures)]
    suite = scratch / system / "suite.yaml"
    text = (SYSTEMS / system / "suite.yaml").read_text()
    suite.write_text(text if bug == "none" else text.replace("bug: null", f"bug: {bug}"))
    return [str(suite)]


def search(command: list[str], bug: str, out: Path) -> tuple[Result, bool]:
    """Also returns whether a signal asked the benchmark to stop."""
    out.mkdir()
    start, stopped = time.monotonic(), False
    with (out / "output.txt").open("w") as file:
        # In its own session it gets each Ctrl-C only once. A second one would skip its cleanup.
        process = subprocess.Popen([*command, "--out", str(out)], env={**os.environ, "BUG": bug, "NO_COLOR": "1"},
                                   stdin=subprocess.DEVNULL, stdout=file, stderr=file, start_new_session=True)
    while process.poll() is None:
        try:
            process.wait()
        except KeyboardInterrupt:
            stopped = True
            process.send_signal(signal.SIGINT)
    return Result(process.returncode, time.monotonic() - start), stopped


def try_gate(tribunal: str, system: str, bug: str, scratch: Path, is_too_rare: bool) -> bool:
    """Replays the saved failure in a copy at another path, with and without its bug. Returns whether to stop."""
    with tempfile.TemporaryDirectory(dir=scratch) as directory:
        copy = Path(directory)
        copy.chmod(0o755)
        shutil.copytree(SYSTEMS, copy, dirs_exist_ok=True)
        shutil.copytree(scratch / system, copy / system, dirs_exist_ok=True, symlinks=True)
        for file in copy.glob(f"{system}/*.failures/*.yaml"):
            print("   ", *re.findall(r"^(?:measured|load):.*", file.read_text(), re.M))
            # If the failure is too rare, the correct version can only be undecided, after 100 trials.
            for version in (bug,) if is_too_rare else (bug, "none"):
                suite_arguments(system, version, copy)
                out = copy / f"{file.stem}-{version}"
                result, stopped = search([tribunal, "replay", str(file)], versions(system)[version], out)
                lines = (out / "output.txt").read_text(errors="replace").splitlines()
                lines = [line[:200] for line in lines if not line.startswith((" ", "trying")) and " done, " not in line]
                print(f"    {version}: exit code {result.code} after {result.seconds:.0f} s: {' | '.join(lines[-2:])}",
                      flush=True)
                if stopped:
                    return True
    return False


def read_reports(out: Path) -> list[dict[str, Any]]:
    return [json.loads(report.read_text()) for report in out.glob("search-*.json")]


def measure_kinds(out: Path) -> tuple[str, dict[str, float]]:
    """Returns the kind of the first run that failed, and the seconds of each kind."""
    runs = [run for report in read_reports(out) for run in report["run_list"]]
    seconds: dict[str, float] = {}
    for run in runs:
        seconds[run["kind"]] = round(seconds.get(run["kind"], 0) + run["duration_ms"] / 1000, 1)
    return next((run["kind"] for run in runs if run["class"] == "violation"), "the baseline"), seconds


def describe(measured: Measurement, out: Path) -> str:
    after, is_correct = f"after {measured.seconds:.0f} s", measured.bug in CORRECT_VERSIONS
    if measured.code == 0:
        return f"{'passed' if is_correct else 'missed'} {after}"
    if measured.code == 1:
        problems = [problem for report in read_reports(out) for problem in report["problems"]]
        anomalies = sorted({symptom["anomaly"] for problem in problems for symptom in problem["symptoms"]})
        example = problems[0]["example"].partition("\n")[0][:160] if problems else "no report"
        result = "UNEXPECTED VIOLATION" if is_correct else "found" if measured.is_find else "found too late"
        return f"{result} {after}, by {measured.finder}: {', '.join(anomalies)} ({example})"
    output = (out / "output.txt").read_text(errors="replace")
    # The path of the report, a hint or an excerpt of the suite may follow the reason.
    lines = re.findall(r"^(?:error|[A-Z]{4,})\b.*", output, re.M) or output.strip().splitlines() or ["no output"]
    return f"exit code {measured.code} {after}: {lines[-1]}"


def print_bugs(table: dict[tuple[str, str], list[Measurement]]) -> None:
    print(f"\n{'system':<20}{'bug':<32}{'result':<18}{'median':<8}found by")
    for (system, bug), searches in table.items():
        finds = [search for search in searches if search.is_find]
        passes = sum(search.code == 0 for search in searches)
        count = f"passed {passes}" if bug in CORRECT_VERSIONS else f"found {len(finds)}"
        median = f"{statistics.median(find.seconds for find in finds):.0f} s" if finds else "-"
        remarks = sorted({find.finder for find in finds})
        if errors := sum(search.is_error for search in searches):
            remarks.append(f"errors: {errors}")
        print(f"{system:<20}{bug:<32}{f'{count} of {len(searches)}':<18}{median:<8}{'; '.join(remarks)}")
    rates = [statistics.mean(search.is_find for search in searches)
             for (_, bug), searches in table.items() if bug not in CORRECT_VERSIONS]
    print(f"\nOne search for each of these {len(rates)} bugs is expected to find {sum(rates):.1f}.")


def print_kinds(searches: list[Measurement]) -> None:
    finds = collections.Counter(search.finder for search in searches if search.is_find)
    seconds: dict[str, float] = collections.defaultdict(float)
    for search in searches:
        for kind, time_spent in search.kinds.items():
            seconds[kind] += time_spent
    print(f"\n{'kind of run':<44}{'finds':>6}{'time':>8}")
    for kind in sorted(seconds, key=lambda kind: -seconds[kind]):
        print(f"{kind:<44}{finds[kind]:>6}{seconds[kind] / sum(seconds.values()):>8.0%}")


def needs_search(earlier: list[Measurement], bug: str, seed: int) -> bool:
    """`earlier` are the searches of this bug so far. A correct version gets every seed."""
    is_quick = bool(earlier) and earlier[0].is_find and earlier[0].seconds <= QUICK_FIND_SECONDS
    return all(search.seed != seed for search in earlier) and (bug in CORRECT_VERSIONS or not is_quick)


def read_results(file: Path | None, limit: float) -> list[Measurement]:
    lines = file.read_text().splitlines() if file and file.exists() else []
    searches = [Measurement(**json.loads(line)) for line in lines]
    if any(search.limit != limit for search in searches):
        sys.exit(f"error: {file} has searches with another limit; pass the same `--for`, or another file")
    return searches


def run_search(args: argparse.Namespace, case: tuple[str, str, int], out: Path, results: list[Measurement]) -> bool:
    """Adds the measurement to `results` and to the file. Returns whether to stop."""
    (system, bug, seed), scratch = case, out.parent
    command = [args.tribunal, "search", *suite_arguments(system, bug, scratch),
               "--for", f"{args.limit:.0f}s", "--seed", str(seed), *([] if args.gates else ["--no-shrink"])]
    result, stopped = search(command, versions(system)[bug], out)
    if stopped and result.code != 1:
        print(f"{system}:{bug} seed {seed}: interrupted, not counted")
    else:
        measured = Measurement(*case, args.limit, result.code, round(result.seconds, 1), *measure_kinds(out))
        results.append(measured)
        print(f"{system}:{bug} seed {seed}: {describe(measured, out)}", flush=True)
        if args.results:
            with args.results.open("a") as file:
                print(json.dumps(measured._asdict()), file=file)
    if args.gates and not stopped and system != HASHICORP.name:
        is_too_rare = "a fix must pass" not in (out / "output.txt").read_text(errors="replace")
        stopped = try_gate(args.tribunal, system, bug, scratch, is_too_rare)
    for failures in scratch.glob(f"{system}/*.failures"):
        shutil.move(failures, out)
    if args.keep:
        shutil.move(out, args.keep / out.name)
    shutil.rmtree(out, ignore_errors=True)
    return stopped


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("cases", nargs="*", type=selection, metavar="SYSTEM[:BUG,...]")
    parser.add_argument("--tribunal", default=str(ROOT / "target/release/tribunal"), metavar="PATH",
                        help="Measure this program (default: target/release/tribunal)")
    parser.add_argument("--for", dest="limit", type=duration, default="2m", metavar="TIME",
                        help="Limit each search (default: 2m)")
    parser.add_argument("--seeds", type=seeds, default=[1], metavar="N,...", help="Search once with each seed (default: 1)")
    parser.add_argument("--results", type=Path, metavar="FILE", help="Add each search to FILE, and skip those that it has")
    parser.add_argument("--keep", type=Path, metavar="DIR", help="Keep output and failing runs in DIR/SYSTEM-BUG-SEED")
    parser.add_argument("--gates", action="store_true", help="Also save each failure, and replay it with and without its bug")
    parser.add_argument("--scale", type=int, default=1, metavar="N", help="Make the timers of minikv N times as long")
    args = parser.parse_args()
    os.environ["SCALE"] = str(args.scale)
    if not shutil.which(args.tribunal):
        parser.error(f"cannot run {args.tribunal}; run `cargo build --release`, or pass --tribunal")
    cases = dict.fromkeys(itertools.chain.from_iterable(args.cases or map(selection, SYSTEM_NAMES)))
    earlier = read_results(args.results, args.limit)
    table = {case: [search for search in earlier if (search.system, search.bug) == case] for case in cases}
    searches = {f"{system}-{bug}-{seed}": (system, bug, seed) for seed in args.seeds for system, bug in cases
                if needs_search(table[system, bug], bug, seed)}
    if args.keep:
        args.keep.mkdir(parents=True, exist_ok=True)
        if taken := [name for name in searches if (args.keep / name).exists()]:
            parser.error(f"{args.keep / taken[0]} exists; remove it, or keep the results elsewhere")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    stopped = False
    with tempfile.TemporaryDirectory() as directory:
        scratch = Path(directory)
        try:
            prepare({system for system, _, _ in searches.values()}, scratch)
            for name, (system, bug, seed) in searches.items():
                if not stopped and needs_search(table[system, bug], bug, seed):
                    stopped = run_search(args, (system, bug, seed), scratch / name, table[system, bug])
        except KeyboardInterrupt:
            stopped = True
        except (OSError, subprocess.CalledProcessError) as error:
            sys.exit(f"error: {error}")
        finally:
            print_bugs({case: results for case, results in table.items() if results})
            print_kinds(list(itertools.chain.from_iterable(table.values())))
    if any(search.is_error for results in table.values() for search in results):
        return 1
    return INTERRUPTED if stopped else 0


if __name__ == "__main__":
    sys.exit(main())
