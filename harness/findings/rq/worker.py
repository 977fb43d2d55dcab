"""A worker that retries abandoned jobs after seconds instead of minutes. Usage: worker.py REDIS_URL"""

import sys
import time

from redis import Redis
from rq import Worker, get_current_job


def deliver(key: str, element: int) -> None:
    get_current_job().connection.rpush(f"delivered:{key}", element)


class PromptWorker(Worker):  # type: ignore[misc]
    """Shortens three times for which RQ 1.13 has no setting."""

    next_maintenance = 0.0

    @property
    def should_run_maintenance_tasks(self) -> bool:
        return time.monotonic() > self.next_maintenance

    def get_heartbeat_ttl(self, job: object) -> int:
        return 3  # RQ waits for over 60 s.

    def clean_registries(self) -> None:
        # RQ leaves this lock to expire after 899 s. A single worker does not need it.
        self.connection.delete(*(queue.registry_cleaning_key for queue in self.queues))
        super().clean_registries()
        self.next_maintenance = time.monotonic() + 1  # RQ waits for 10 minutes.


if __name__ == "__main__":
    redis = Redis.from_url(sys.argv[1])
    # An idle worker wakes up 15 s before its TTL ends, so here once a second.
    PromptWorker(["default"], connection=redis, default_worker_ttl=16).work()
