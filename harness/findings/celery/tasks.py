"""A Celery application that acknowledges jobs only after they ran. With PATCHED=1, it has the fix from README.md."""

import os
import time
from contextlib import suppress
from queue import Empty
from typing import Any

from celery import Celery, signals
from kombu.transport.redis import Channel
from redis import Redis

redis = Redis.from_url(os.environ["BROKER"])
app = Celery("tasks", broker=os.environ["BROKER"])
app.conf.update(
    task_acks_late=True,
    task_reject_on_worker_lost=True,
    # Redelivers the jobs of a killed worker after seconds instead of an hour.
    broker_transport_options={"visibility_timeout": 5, "unacked_restore_interval": 0.2},
)


def record(key: str, value: object, seconds: float) -> None:
    time.sleep(seconds)
    redis.rpush(key, str(value))


job = app.task(record, name="job")
# Acknowledged early, so that redelivered copies do not fill the pool.
long_job = app.task(record, name="long_job", acks_late=False)
signals.worker_ready.connect(lambda **_: long_job.delay("long", 0, float(os.environ["LONG_JOB_SECONDS"])), weak=False)
# A warm shutdown needs SIGTERM to reach only the main process, even if it is sent to the process group.
signals.worker_process_init.connect(lambda **_: os.setpgrp(), weak=False)


def cancel_and_read(channel: Any, tag: str) -> None:
    cancel(channel, tag)
    if channel._in_poll:
        with suppress(Empty):
            channel._brpop_read()


cancel = Channel._basic_cancel
if os.environ.get("PATCHED") == "1":
    Channel._basic_cancel = cancel_and_read
