"""What the Python programs of applications_test.go share."""
import os
import sys
import time
from typing import Callable


def report(kind: str, text: object) -> None:
    os.write(3, f"{kind} {text}\n".encode())


def job(number: int) -> None:
    time.sleep(0.1)
    report("done", number)


def produce(enqueue: Callable[[int], object]) -> None:
    for line in sys.stdin:
        try:
            enqueue(int(line))
            report("queued", int(line))
        except Exception as error:
            report("error", repr(error))
