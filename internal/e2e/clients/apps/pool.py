"""A redis-py pool for applications_test.go. It does what runPool in ../go/applications.go does."""
import os
import random
import threading
import time
from typing import Callable

import redis

from report import report

client = redis.Redis.from_url("redis://" + os.environ["ACKNOWLEDGE"])
acknowledged = {f"redis-py:{i}": 0 for i in range(4)}


def read(key: str, pause: float = 0.005) -> None:
    time.sleep(pause)
    want = acknowledged[key]
    if (got := int(client.get(key) or 0)) < want:
        report("wrong", f"stale read: GET {key} returned {got} after {want}")


def write_and_read(key: str) -> None:
    time.sleep(random.uniform(0, 0.1))
    if (value := client.incr(key)) <= acknowledged[key]:
        report("wrong", f"lost update: {key} became {value} after {acknowledged[key]}")
    acknowledged[key] = value
    report("done", f"{key}={value}")
    read(key, 0.001)


def repeat(step: Callable[[str], None], key: str) -> None:
    while True:
        try:
            step(key)
        except redis.RedisError as error:
            report("error", repr(error))


report("version", redis.__version__)
threading.excepthook = lambda args: report("wrong", repr(args.exc_value))
for key in acknowledged:
    for step in read, write_and_read:
        threading.Thread(target=repeat, args=[step, key]).start()
