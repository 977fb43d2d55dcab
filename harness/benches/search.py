#!/usr/bin/env python3
"""How long `tribunal search` takes to find known bugs, with suites that know none of them.

SYSTEM selects all its bugs and its correct version, `none`. systems/README.md lists them. The default is all systems.
Exits with 1 if a correct version did not pass or a search had an error, and with 130 after Ctrl-C. A miss is no error.
"""

import argparse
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
from typing import NamedTuple

ROOT = Path(__file__).resolve().parents[2]
SYSTEMS = ROOT / "harness/benches/systems"
HASHICORP = ROOT / "harness/findings/hashicorp-raft"
SYSTEM_NAMES = sorted([HASHICORP.name, *(path.parent.name for path in SYSTEMS.glob("*/bugs"))])
INTERRUPTED = 130
CORRECT_VERSIONS = ("none", "leases")


class Result(NamedTuple):
    code: int
    seconds: float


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


def prepare(systems: set[str], scratch: Path) -> None:
    shutil.copytree(SYSTEMS, scratch, dirs_exist_ok=True)
    scratch.chmod(0o755)  # as root, PostgreSQL runs as `nobody`
    os.environ["PYTHONPATH"] = str(ROOT / "docs/models")
    os.environ["PYTHONDONTWRITEBYTECODE"] = "1"
    if "shop" in systems:
        subprocess.run(["npm", "install", "--loglevel=error"], cwd=scratch / "shop", stdout=subprocess.DEVNULL, check=True)
    for script in scratch.glob("*/build.sh"):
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


def is_error(bug: str, result: Result) -> bool:
    return result.code not in ((0,) if bug in CORRECT_VERSIONS else (0, 1))


def describe(bug: str, result: Result, out: Path) -> str:
    after = f"after {result.seconds:.0f} s"
    if result.code == 0:
        return f"{'passed' if bug in CORRECT_VERSIONS else 'missed'} {after}"
    if result.code == 1:
        problems = [it for report in out.glob("search-*.json") for it in json.loads(report.read_text())["problems"]]
        anomalies = sorted({symptom["anomaly"] for problem in problems for symptom in problem["symptoms"]})
        example = problems[0]["example"].partition("\n")[0][:160] if problems else "no report"
        return f"{'UNEXPECTED VIOLATION' if bug in CORRECT_VERSIONS else 'found'} {after}: {', '.join(anomalies)} ({example})"
    output = (out / "output.txt").read_text(errors="replace")
    # The path of the report, a hint or an excerpt of the suite may follow the reason.
    lines = re.findall(r"^(?:error|[A-Z]{4,})\b.*", output, re.M) or output.strip().splitlines() or ["no output"]
    return f"exit code {result.code} {after}: {lines[-1]}"


def print_summary(table: dict[tuple[str, str], list[Result]]) -> None:
    print(f"\n{'system':<16}{'bug':<32}{'result':<18}median of the finds")
    for (system, bug), results in table.items():
        times = [result.seconds for result in results if result.code == 1]
        passes = sum(result.code == 0 for result in results)
        count = f"passed {passes}" if bug in CORRECT_VERSIONS else f"found {len(times)}"
        median = f"{statistics.median(times):.0f} s" if times else "-"
        errors = sum(is_error(bug, result) for result in results)
        print(f"{system:<16}{bug:<32}{f'{count} of {len(results)}':<18}{median}" + (f"   errors: {errors}" if errors else ""))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("cases", nargs="*", type=selection, metavar="SYSTEM[:BUG,...]")
    parser.add_argument("--tribunal", default=str(ROOT / "target/release/tribunal"), metavar="PATH",
                        help="Measure this program (default: target/release/tribunal)")
    parser.add_argument("--for", dest="limit", default="2m", metavar="TIME", help="Limit each search (default: 2m)")
    parser.add_argument("--seeds", type=seeds, default=[1], metavar="N,...", help="Search once with each seed (default: 1)")
    parser.add_argument("--keep", type=Path, metavar="DIR", help="Keep output and failing runs in DIR/SYSTEM-BUG-SEED")
    parser.add_argument("--gates", action="store_true", help="Also save each failure, and replay it with and without its bug")
    parser.add_argument("--scale", type=int, default=1, metavar="N", help="Make the timers of minikv N times as long")
    args = parser.parse_args()
    os.environ["SCALE"] = str(args.scale)
    if not shutil.which(args.tribunal):
        parser.error(f"cannot run {args.tribunal}; run `cargo build --release`, or pass --tribunal")
    cases = dict.fromkeys(itertools.chain.from_iterable(args.cases or map(selection, SYSTEM_NAMES)))
    searches = {f"{system}-{bug}-{seed}": (system, bug, seed) for system, bug in cases for seed in args.seeds}
    if args.keep:
        args.keep.mkdir(parents=True, exist_ok=True)
        if taken := [name for name in searches if (args.keep / name).exists()]:
            parser.error(f"{args.keep / taken[0]} exists; remove it, or keep the results elsewhere")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    table: dict[tuple[str, str], list[Result]] = {}
    stopped = False
    with tempfile.TemporaryDirectory() as directory:
        scratch = Path(directory)
        try:
            prepare({system for system, _ in cases}, scratch)
            for name, (system, bug, seed) in searches.items():
                command = [args.tribunal, "search", *suite_arguments(system, bug, scratch),
                           "--for", args.limit, "--seed", str(seed), *([] if args.gates else ["--no-shrink"])]
                result, stopped = search(command, versions(system)[bug], scratch / name)
                if stopped and result.code != 1:
                    print(f"{system}:{bug} seed {seed}: interrupted, not counted")
                else:
                    table.setdefault((system, bug), []).append(result)
                    print(f"{system}:{bug} seed {seed}: {describe(bug, result, scratch / name)}", flush=True)
                if args.gates and not stopped and system != HASHICORP.name:
                    is_too_rare = "a fix must pass" not in (scratch / name / "output.txt").read_text(errors="replace")
                    stopped = try_gate(args.tribunal, system, bug, scratch, is_too_rare)
                for failures in scratch.glob(f"{system}/*.failures"):
                    shutil.move(failures, scratch / name)
                if args.keep:
                    shutil.move(scratch / name, args.keep / name)
                shutil.rmtree(scratch / name, ignore_errors=True)
                if stopped:
                    break
        except KeyboardInterrupt:
            stopped = True
        except (OSError, subprocess.CalledProcessError) as error:
            sys.exit(f"error: {error}")
        finally:
            print_summary(table)
    if any(is_error(bug, result) for (_, bug), results in table.items() for result in results):
        return 1
    return INTERRUPTED if stopped else 0


if __name__ == "__main__":
    sys.exit(main())
