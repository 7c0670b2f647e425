"""Celery for applications_test.go. Run as a program, it enqueues jobs."""
import os

import celery

from report import job, produce, report

app = celery.Celery()
app.conf.update(
    broker_write_url="redis://" + os.environ["ACKNOWLEDGE"],
    # The worker pops a task and then records it with a second write. If that write fails, the task
    # is lost, and with acknowledge a crash makes it fail for as long as it is unconfirmed.
    broker_read_url="redis://" + os.environ["CLOSE"],
)
task = app.task(job)

if __name__ == "__main__":
    report("version", celery.__version__)
    produce(task.delay)
