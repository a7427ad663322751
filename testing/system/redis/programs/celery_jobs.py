"""Celery with Sentinel for its broker and results. See jobs.rs for the roles."""

import itertools
import os
import sys

from celery import Celery
from kombu.exceptions import OperationalError
from redis import RedisError

role, *urls = sys.argv[1:]


def sentinels(database: int) -> str:
    if "ONE_ADDRESS" in os.environ:
        return f"{urls[0]}/{database}"
    return ";".join(f"{url.replace('redis', 'sentinel')}/{database}" for url in urls)


app = Celery("jobs", broker=sentinels(0), backend=sentinels(1))
app.conf.broker_transport_options = {"master_name": "mymaster"}
app.conf.result_backend_transport_options = {"master_name": "mymaster"}


@app.task(name="measure")
def measure(text: str) -> int:
    return len(text)


if role == "work":
    app.worker_main(["--quiet", "worker", "--concurrency=2", "--loglevel=error"])
elif role == "enqueue":
    for number in itertools.count(1):
        size = {0: 2_000_000, 25: 23_000}.get(number % 50, number)
        try:
            print(measure.delay("x" * size).id, size, flush=True)
        except (OperationalError, RedisError) as error:
            print(error, file=sys.stderr)
else:
    for job, size in map(str.split, os.environ["JOBS"].splitlines()):
        assert app.AsyncResult(job).get() == int(size), job
