"""An adapter: runs a command-line client for each operation. Replace its arguments and answers with yours."""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path

from tribunal import Failed, Invocation, Node, serve_adapter

PROJECT = Path(__file__).resolve().parent.parent
PROGRAM = "./client"  # a path in the project, or a name in PATH
# The exit code and the whole output of the client.
ABSENT = (1, "not found")  # only if no error gets the same answer
WRITTEN = (0, "OK")
ERRORS = re.compile("connect|closed|reset|timeout|timed out|unavailable|leader", re.IGNORECASE)  # those of a read


def connect(node: Node) -> Node:
    if not shutil.which(PROJECT / PROGRAM if "/" in PROGRAM else PROGRAM):
        raise Failed(f"cannot find {PROGRAM}: build it, or correct PROGRAM in {Path(__file__).name}")
    return node


def run(node: Node, *arguments: str) -> tuple[int, str]:
    # Turn off the client's retries: a write that is sent twice may take effect twice.
    command = [PROGRAM, "--server", node.addr, *arguments]
    done = subprocess.run(command, cwd=PROJECT, capture_output=True, text=True, timeout=node.timeout_ms / 1000)
    return done.returncode, done.stdout.strip() or done.stderr.strip()


def invoke(node: Node, op: Invocation) -> object:
    """Returns the result. After any exception but `Failed`, the outcome is unknown."""
    if op.name == "read":
        code, output = run(node, "get", op.key)
        if (code, output) == ABSENT:
            return None
        if code == 0 and re.fullmatch(r"-?\d+", output):
            return int(output)
        if code in (0, ABSENT[0]) and not ERRORS.search(output):
            # An answer that is not understood may hide a lost value, so this code keeps the run from passing.
            raise Failed("bad-answer", output)
    elif op.name == "write":
        code, output = run(node, "put", op.key, str(op.value))
        if (code, output) == WRITTEN:
            return None
    else:
        raise Failed("not-supported")
    # A client that reports an error may still have sent the request.
    raise RuntimeError(f"unexpected answer {(code, output)}")


serve_adapter(invoke, connect)
