"""A service for `workers.py`: ASGI and WSGI applications and a Celery task, which never flush."""

from __future__ import annotations

import functools
import os
import sys
from collections.abc import Callable, Iterable

import celery
import fastapi
import uvicorn
from job import new_logger

logger = functools.cache(new_logger)
if os.environ["CREATE"] == "at-import":
    logger()

asgi = fastapi.FastAPI()
queue = celery.Celery(broker=os.environ.get("BROKER"), backend=os.environ.get("BROKER"))


# FastAPI calls it outside the main thread.
@asgi.get("/")
def score() -> int:
    logger().log_decision("trace", {"amount": 1}, "approved")
    return os.getpid()


def wsgi(_environ: object, start: Callable[..., object]) -> Iterable[bytes]:
    start("200 OK", [])
    return [str(score()).encode()]


queue.task(score, name="score")

if __name__ == "__main__":
    uvicorn.run(asgi, port=int(sys.argv[1]))
