"""An adapter that submits a job for each element, and lists the jobs that ran."""

import os
from importlib import import_module
from typing import Any

from tribunal import serve_adapter


def connect(node: Any) -> Any:
    os.environ["BROKER"] = f"redis://{node.addr}"
    return import_module("tasks")


def invoke(tasks: Any, op: Any) -> list[int] | None:
    if op.name == "members":
        return [int(value) for value in tasks.redis.lrange(op.key, 0, -1)]
    tasks.job.delay(op.key, op.value, 0.05)
    return None


serve_adapter(invoke, connect)
