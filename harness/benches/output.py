#!/usr/bin/env python3
"""Compares builds of Tribunal: the cost of a node's log, and the peak rate of HTTP operations.

usage: output.py TRIBUNAL...
"""
import asyncio
import json
import os
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

ROUNDS = 3
# The name, log lines per second, operations per second, and seconds.
CASES = [("log", 50_000, 50, 5), ("tenfold log", 500_000, 50, 5), ("peak rate", 0, 100_000, 3)]


async def serve(address: str, line_rate: int) -> None:
    """The node: a store of registers that also writes a log."""
    values: dict[bytes, bytes] = {}

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while request := await reader.read(4096):
            _, key, *written = request.split()[1].split(b"/")
            if written:
                values[key] = written[0]
            body = values.get(key, b"null")
            writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))

    host, port = address.split(":")
    await asyncio.start_server(answer, host, int(port))
    lines = b"INFO replicated an entry of the log to the followers, and applied it\n" * (line_rate // 100)
    clock = asyncio.get_running_loop().time
    due = clock()
    while True:
        os.write(1, lines)
        due += 0.01
        await asyncio.sleep(due - clock())


def measure(tribunal: str, line_rate: int, rate: int, seconds: int) -> tuple[float, ...]:
    """Returns the CPU seconds of all processes, the peak MB, the report's kB, and operations per second."""
    operations = {"read": {"method": "GET", "path": "/{{key}}", "value": ""},
                  "write": {"method": "PUT", "path": "/{{key}}/{{value}}"}}
    options = {"command": [sys.executable, str(Path(__file__).resolve()), "--serve", "{{node.addr}}", str(line_rate)],
               "client": {"http": {"operations": operations}}}
    run = {"target": {"type": "command", "options": options}, "workload": "register", "nodes": 1,
           "nemesis": "none", "clients": 8, "rate": rate, "timeout": "2s", "time": f"{seconds}s"}
    with tempfile.TemporaryDirectory() as directory:
        suite = Path(directory, "suite.yaml")
        suite.write_text(json.dumps({"suite": "output", "runs": [run]}))
        process = subprocess.Popen([tribunal, "run", "-q", str(suite), "--out", directory], stdout=subprocess.DEVNULL)
        _, status, usage = os.wait4(process.pid, 0)
        if status:
            sys.exit(f"the run of {tribunal} did not pass")
        record = Path(directory, "output/latest")
        with (record / "history.jsonl").open() as history:
            successes = sum('"type":"ok"' in line for line in history)
        report_size = (record / "report.html").stat().st_size
    return usage.ru_utime + usage.ru_stime, usage.ru_maxrss / 1e3, report_size / 1e3, successes / seconds


def compare(builds: list[str]) -> None:
    for name, line_rate, rate, seconds in CASES:
        rounds = [[measure(build, line_rate, rate, seconds) for build in builds] for _ in range(ROUNDS)]
        for index, build in enumerate(builds):
            cpu, memory, report, reached = (statistics.median(it[index][column] for it in rounds) for column in range(4))
            print(f"{name:12} {cpu:5.2f} s of CPU {memory:4.0f} MB  report {report:5.0f} kB {reached:6.0f}/s  {build}")


if __name__ == "__main__":
    if sys.argv[1:2] == ["--serve"]:
        asyncio.run(serve(sys.argv[2], int(sys.argv[3])))
    elif len(sys.argv) > 1 and not sys.argv[1].startswith("-"):
        compare(sys.argv[1:])
    else:
        sys.exit(__doc__)
