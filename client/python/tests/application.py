"""A WSGI application whose client is created before gunicorn forks its workers."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable

import candor

client = candor.Client()
# Start the client's threads, so that they are running at the fork.
client.add("preload", {"model": "m"})
buffer = candor.BufferedClient(os.environ["SPOOL"], client=client)


def app(environ: dict[str, str], start: Callable[..., object]) -> Iterable[bytes]:
    """Records a decision."""
    recorded = client.add(environ["PATH_INFO"].strip("/"), {"model": "m", "worker": os.getpid()})
    buffer.add(recorded.subject, {"answered": recorded.seq}, kind="reply")
    start("200 OK", [("Content-Type", "text/plain")])
    return [f"{os.getpid()} {recorded.seq}".encode()]
