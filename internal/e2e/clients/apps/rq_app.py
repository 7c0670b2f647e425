"""rq for applications_test.go. It enqueues jobs, or runs them if it has the argument "worker"."""
import os
import sys

import redis
import rq

from report import job, produce, report


class Worker(rq.Worker):
    """rq exits if this check fails. It is a transaction, which redis-py 4.3 does not retry."""

    def check_for_suspension(self, burst: bool) -> None:
        try:
            super().check_for_suspension(burst)
        except redis.ConnectionError:
            super().check_for_suspension(burst)


if sys.argv[1:] == ["worker"]:
    connection = redis.Redis.from_url("redis://" + os.environ["CLOSE"], retry_on_error=[redis.ConnectionError])
    Worker(["default"], connection=connection).work()
else:
    report("version", rq.VERSION)
    queue = rq.Queue(connection=redis.Redis.from_url("redis://" + os.environ["ACKNOWLEDGE"]))
    # A job fails without running if the transaction that starts it fails.
    produce(lambda number: queue.enqueue(job, number, retry=rq.Retry(max=3)))
