#!/usr/bin/env python3
"""Sends SIGTERM to a busy worker, submits three jobs, and kills the worker three seconds later. Prints which jobs a
second worker then runs. With the argument `wait`, the first worker is not killed; with `patched`, it has the fix."""

import os
import subprocess
import sys
import time
from contextlib import ExitStack
from importlib import import_module
from pathlib import Path
from tempfile import TemporaryDirectory

mode = sys.argv[1:]
cleanup = ExitStack()


def start(*command: str) -> subprocess.Popen[bytes]:
    process = cleanup.enter_context(subprocess.Popen(command, cwd=Path(__file__).parent, stdout=subprocess.DEVNULL))
    cleanup.callback(process.kill)
    return process


def start_worker() -> subprocess.Popen[bytes]:
    worker = start(sys.executable, "-m", "celery", "-A", "tasks", "worker", "-c2", "--without-gossip", "--without-heartbeat")
    tasks.job.delay("ready", 0, 0)
    for _ in range(60):
        if tasks.redis.blpop("ready", 1):
            return worker
    sys.exit("the worker did not start")


with cleanup:
    port = "16380"
    start("redis-server", "--bind", "127.0.0.1", "--port", port, "--dir", cleanup.enter_context(TemporaryDirectory()))
    time.sleep(1)
    os.environ.update(BROKER=f"redis://127.0.0.1:{port}", LONG_JOB_SECONDS="8", PATCHED=str(int(mode == ["patched"])))
    tasks = import_module("tasks")
    first = start_worker()
    # The end of this job wakes the event loop, which then sees the signal while a BRPOP is pending.
    tasks.job.delay("other", 0, 0.2)
    time.sleep(0.1)
    first.terminate()
    time.sleep(0.4)
    for number in (1, 2, 3):
        tasks.job.delay("ran", number, 0)
    time.sleep(3)
    if mode != ["wait"]:
        first.kill()
    first.wait(60)
    start_worker()
    time.sleep(10)
    ran = sorted(map(int, tasks.redis.lrange("ran", 0, -1)))
    print(f"ran: {ran}, queued: {tasks.redis.llen('celery')}, unacked: {tasks.redis.hlen('unacked')}")
