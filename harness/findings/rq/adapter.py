"""An adapter that submits jobs, and lists their executions."""

from typing import Any

from redis import Redis
from rq import Queue, Retry
from tribunal import serve_adapter


def invoke(queue: Any, op: Any) -> Any:
    if op.name == "add":
        queue.enqueue("worker.deliver", op.key, op.value, retry=Retry(max=100))
        return None
    return [int(job) for job in queue.connection.lrange(f"delivered:{op.key}", 0, -1)]


serve_adapter(invoke, connect=lambda node: Queue(connection=Redis(node.host, node.port)))
