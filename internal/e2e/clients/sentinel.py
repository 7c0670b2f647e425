# Test client that uses redis-py in Sentinel mode. See the
# sentinelLibrary type in sentinel_client_test.go for what it must do.
import os
import sys
import threading
import time

import redis
from redis.sentinel import Sentinel

host, port = sys.argv[1], int(sys.argv[2])
password = os.environ["SENTINEL_PASSWORD"] or None
stdin_closed = threading.Event()


def report(line):
    os.write(1, f"{line}\n".encode())  # print() may mix the lines of two threads


def write(sentinel, key, count):
    with sentinel.master_for("mymaster") as client:
        n = 0
        while n < int(count) or (count == "0" and not stdin_closed.is_set()):
            n += 1
            try:
                client.rpush(key, n)
                report(f"ack {key} {n}")
            except redis.RedisError as e:
                report(f"error {key}: {e!r}")
            time.sleep(0.02)


def read(sentinel, key):
    with sentinel.slave_for("mymaster") as client:
        report(f"value {key} {client.get(key).decode()}")


def run(action, key, *args):
    try:
        sentinel = Sentinel([(host, port)], sentinel_kwargs={"password": password})
        {"write": write, "read": read}[action](sentinel, key, *args)
    except redis.RedisError as e:
        report(f"error {key}: {e!r}")


report(f"version {redis.__version__}")
for line in sys.stdin:
    threading.Thread(target=run, args=line.split()).start()
stdin_closed.set()
