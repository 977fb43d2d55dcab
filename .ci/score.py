#!/usr/bin/env python3
"""Measures how often Tribunal finds published bugs, and rewrites their tables in the docs.

Usage: score.py TRIBUNAL [--trials N] [--only TEXT] [--keep DIR] [--print]
       score.py [--check]     only rewrite the tables, or check that they are current

Each harness/findings/*/published.toml lists bugs:

    [[bug]]
    system = "nedb"
    issue = "louischatriot/nedb#92"
    symptom = "a crash during recovery empties the database"
    suite = "nedb-recovery.yaml"     # beside this file
    arguments = ["--only", "set"]    # optional, for `tribunal`
    search = true                    # optional: a trial is a search of 2 minutes, instead of a run
    aimed = false                    # whether the suite was written for this bug
    shows = "lost-element"           # a regular expression for "ANOMALY: SENTENCE FACTS"
    unscored = "REASON"              # optional: why it does not count, as when `fixed` is only a control
    buggy = { release = "0.8.6", install = "npm install --prefix . nedb@0.8.6" }
    fixed = { release = "0.8.13", install = "npm install --prefix . nedb@0.8.13" }

`install` is a shell command that runs once, in an empty directory. The directories bin, usr/bin and node_modules in
there are then first in PATH and NODE_PATH. A release may have `arguments`, too.

The results are stored in score.json, from which the tables in docs/findings.md and docs/track-record.md are generated.
"""

import argparse
import hashlib
import json
import os
import re
import shutil
import statistics
import subprocess
import tempfile
import time
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any

import tomllib

ROOT = Path(__file__).resolve().parent.parent
RESULTS = ROOT / ".ci/score.json"
BEGIN, END = "<!-- .ci/score.py writes from here -->\n", "<!-- to here -->\n"
Bug = dict[str, Any]


@dataclass
class Measurement:
    releases: list[str]
    trials: int
    found: int
    median_seconds: "int | None"
    control: str
    control_passed: bool


@dataclass
class Trial:
    shows_bug: bool
    result: str
    anomalies: set[str]
    seconds: float


def install(release: dict[str, Any], installations: Path) -> dict[str, str]:
    """Installs a release unless that was done before, and returns the environment that selects it."""
    prefix = installations / hashlib.sha256(release["install"].encode()).hexdigest()[:16]
    if not (prefix / ".installed").exists():
        shutil.rmtree(prefix, ignore_errors=True)
        prefix.mkdir(parents=True)
        environment = {**os.environ, "CI_DIR": str(ROOT / ".ci")}
        subprocess.run(["bash", "-ec", release["install"]], cwd=prefix, env=environment, check=True, stdout=subprocess.DEVNULL)
        (prefix / ".installed").touch()
    path = f"{prefix}/bin:{prefix}/usr/bin:{os.environ['PATH']}"
    return {**os.environ, "PATH": path, "NODE_PATH": f"{prefix}/node_modules"}


def run_trial(command: list[str], environment: dict[str, str], shows: str) -> Trial:
    with tempfile.TemporaryDirectory() as out:
        started = time.monotonic()
        process = subprocess.run([*command, "--out", out], env=environment, capture_output=True, text=True)
        seconds = time.monotonic() - started
        runs = [json.loads(path.read_text()) for path in Path(out).glob("**/verdict.json")]
    # A search deletes the runs that pass.
    search_result = {0: "pass", 1: "violation", 2: "inconclusive", 3: "insufficient"}.get(process.returncode)
    results = [search_result] if command[1] == "search" and search_result else [run["class"] for run in runs]
    if not results:
        raise RuntimeError(f"{' '.join(command)} left no verdict:\n{process.stderr}")
    anomalies = [anomaly for run in runs for verdict in run["verdicts"] for anomaly in verdict.get("anomalies", [])]
    texts = [f"{it['name']}: {it['sentence']} {' '.join(it.get('facts', []))}" for it in anomalies]
    result = min(results, key=lambda name: (name == "pass", name == "violation"))
    return Trial(any(re.search(shows, text, re.DOTALL) for text in texts), result, {it["name"] for it in anomalies}, seconds)


def describe_fixed(trials: list[Trial]) -> tuple[str, bool]:
    """Describes the trials of a fixed release, and says whether all have passed."""
    passed = sum(trial.result == "pass" for trial in trials)
    others = sum(trial.result == "violation" and not trial.shows_bug for trial in trials)
    failed = sum(trial.shows_bug for trial in trials)
    names = ", ".join(sorted({f"`{name}`" for trial in trials for name in trial.anomalies}))
    undecided = len(trials) - passed - others - failed
    counts = [(passed, "passed"), (others, f"showed only other bugs ({names})"), (failed, "showed it"), (undecided, "undecided")]
    return ", ".join(f"{count} {text}" for count, text in counts if count), passed == len(trials)


def measure(bug: Bug, options: argparse.Namespace) -> Measurement:
    """Runs the trials of both releases."""
    suite = ROOT / bug["suite"]
    trials: dict[str, list[Trial]] = {}
    for name in ("buggy", "fixed"):
        environment = install(bug[name], options.keep)
        action = ["search", "--for", "2m", "--no-shrink"] if bug.get("search") else ["run"]
        command = [options.tribunal, *action, str(suite), *bug.get("arguments", []), *bug[name].get("arguments", [])]
        seeds = range(1, options.trials + 1)
        trials[name] = [run_trial([*command, "--seed", str(seed)], environment, bug["shows"]) for seed in seeds]
    times = [trial.seconds for trial in trials["buggy"] if trial.shows_bug]
    median = round(statistics.median(times)) if times else None
    return Measurement(releases(bug), options.trials, len(times), median, *describe_fixed(trials["fixed"]))


def key(bug: Bug) -> str:
    return f"{bug['issue']}: {bug['symptom']}"


def releases(bug: Bug) -> list[str]:
    return [bug["buggy"]["release"], bug["fixed"]["release"]]


def render_table(header: list[str], rows: list[list[str]]) -> str:
    return "".join(f"| {' | '.join(row)} |\n" for row in [header, ["---"] * len(header), *rows])


def judge_issue(symptoms: list[Bug], results: dict[str, Measurement]) -> str:
    """An issue is found if any of its symptoms showed, and the fixed release passed the trials of all."""
    if any(key(bug) not in results for bug in symptoms):
        return "not measured"
    if not any(results[key(bug)].found for bug in symptoms):
        return "missed"
    return "found" if all(results[key(bug)].control_passed for bug in symptoms) else "control did not pass"


def render_score(bugs: list[Bug], results: dict[str, Measurement]) -> str:
    scored, unscored = [], []
    for issue in dict.fromkeys(bug["issue"] for bug in bugs):
        symptoms = [bug for bug in bugs if bug["issue"] == issue]
        links = dict.fromkeys(f"[{'aimed' if bug['aimed'] else 'general'}](../{bug['suite']})" for bug in symptoms)
        description = "; ".join(bug["symptom"] for bug in symptoms)
        row = [symptoms[0]["system"], issue, description, ", ".join(links), judge_issue(symptoms, results)]
        if reasons := [bug["unscored"] for bug in symptoms if "unscored" in bug]:
            unscored.append([*row, reasons[0]])
        else:
            scored.append(row)
    header = ["system", "issue", "symptom", "suite", "result"]
    found = sum(row[-1] == "found" for row in scored)
    text = f"Tribunal finds **{found} of these {len(scored)}** published bugs.\n\n{render_table(header, scored)}"
    if unscored:
        text += f"\nThese are not part of the score:\n\n{render_table([*header, 'reason'], unscored)}"
    return text


def render_trials(bugs: list[Bug], results: dict[str, Measurement]) -> str:
    rows = []
    for bug in bugs:
        if result := results.get(key(bug)):
            buggy, control = result.releases
            median = f"{result.median_seconds} s" if result.found else "–"
            issue = bug["issue"] + (" (not scored)" if "unscored" in bug else "")
            rows.append([issue, bug["symptom"], buggy, f"{result.found} of {result.trials}", median, control, result.control])
    return render_table(["issue", "symptom", "buggy release", "found", "median", "control release", "control trials"], rows)


def write_files(bugs: list[Bug], results: dict[str, Measurement], check: bool) -> None:
    stored = {key(bug): asdict(results[key(bug)]) for bug in bugs if key(bug) in results}
    files = {RESULTS: json.dumps(stored, indent=2) + "\n"}
    for page, render in (("docs/findings.md", render_score), ("docs/track-record.md", render_trials)):
        before, rest = (ROOT / page).read_text().split(BEGIN)
        files[ROOT / page] = f"{before}{BEGIN}\n{render(bugs, results)}\n{END}{rest.split(END)[1]}"
    for path, text in files.items():
        if not check:
            path.write_text(text)
        elif path.read_text() != text:
            raise SystemExit(f"{path.relative_to(ROOT)} is out of date: run .ci/score.py")


def main() -> None:
    parser = argparse.ArgumentParser(description="Measures how often Tribunal finds published bugs.")
    parser.add_argument("tribunal", nargs="?")
    parser.add_argument("--check", action="store_true", help="fail if a table is out of date")
    parser.add_argument("--trials", type=int, default=5)
    parser.add_argument("--only", default="", help="measure the bugs whose system, issue or symptom contains this text")
    parser.add_argument("--keep", type=lambda text: Path(text).resolve(), default=ROOT / "target/releases", help="installations")
    parser.add_argument("--print", action="store_true", help="leave all files as they are")
    options = parser.parse_args()
    bugs = [
        {**bug, "suite": path.parent.relative_to(ROOT) / bug["suite"]}
        for path in sorted(ROOT.glob("harness/findings/*/published.toml"))
        for bug in tomllib.loads(path.read_text())["bug"]
    ]
    results = {name: Measurement(**fields) for name, fields in json.loads(RESULTS.read_text()).items()}
    if not options.tribunal and not options.print:
        write_files(bugs, results, options.check)
    for bug in bugs:
        if options.tribunal and options.only in f"{bug['system']} {key(bug)}":
            results[key(bug)] = measure(bug, options)
            print(render_trials([bug], results).splitlines()[-1], flush=True)
            # Saved after each bug, as a later installation may fail.
            if not options.print:
                write_files(bugs, results, options.check)


if __name__ == "__main__":
    main()
