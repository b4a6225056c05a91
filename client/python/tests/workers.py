"""Stops real servers and worker pools right after their last decision, and counts what arrived.

It needs a cluster, `redis-server` and the packages in workers-requirements.txt.
"""

from __future__ import annotations

import contextlib
import itertools
import signal
import socket
import subprocess
import sys
import time
import unittest
import urllib.request
import uuid
from collections.abc import Iterator
from pathlib import Path

import celery
import polars
from support import TIMEOUT_S
from test_exit import ExitTest

COUNT = 40
CREATION = ("at-import", "at-first-use")


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


class Workers(ExitTest):
    @contextlib.contextmanager
    def expecting(self, count: int, *case: object) -> Iterator[None]:
        """Gives a case its own model and spool, and checks the ledger once it has ended."""
        with self.subTest(case):
            model = uuid.uuid4().hex
            self.environment.update(MODEL=model, SPOOL=str(self.directory / model))
            yield
            arrived = len(self.find(model=model))
            print(f"{arrived} of {count}:", *case, flush=True)
            self.assertEqual(arrived, count)

    @contextlib.contextmanager
    def running(self, line: str, port: int | None, stop: int = signal.SIGTERM) -> Iterator[None]:
        log = self.directory / f"{uuid.uuid4().hex}.log"
        command = line.replace("python", sys.executable, 1).split()
        with log.open("w") as file:
            process = subprocess.Popen(
                command, env=self.environment, cwd=Path(__file__).parent, stdout=file, stderr=file
            )
        try:
            deadline = time.monotonic() + TIMEOUT_S
            while port is not None:
                with socket.socket() as probe:
                    if probe.connect_ex(("127.0.0.1", port)) == 0:
                        break
                self.assertTrue(
                    process.poll() is None and time.monotonic() < deadline, log.read_text()
                )
                time.sleep(0.1)
            yield
        finally:
            process.send_signal(stop)
            process.wait(TIMEOUT_S)
        self.assertNotIn("not yet in the ledger", log.read_text())

    def serve(self, line: str, creation: str, stop: signal.Signals = signal.SIGTERM) -> None:
        port, self.environment["CREATE"] = free_port(), creation
        with (
            self.expecting(COUNT, line, creation, stop.name),
            self.running(line.format(port), port, stop),
        ):
            for _ in range(COUNT):
                urllib.request.urlopen(f"http://127.0.0.1:{port}/", timeout=TIMEOUT_S).close()

    def test_multiprocessing_and_concurrent_futures(self) -> None:
        ways, methods = ("process", "pool", "executor"), ("fork", "spawn", "forkserver")
        for case in itertools.product(ways, methods, ("own", "shared")):
            with self.expecting(20, *case):
                self.run_job(*case)

    def test_uvicorn(self) -> None:
        line = "python -m uvicorn scorer:asgi --port {}"
        for creation in CREATION:
            self.serve(line, creation)
            self.serve(f"{line} --workers 2", creation)
            self.serve("python scorer.py {}", creation)
        self.serve(f"{line} --workers 2", "at-import", signal.SIGINT)

    def test_gunicorn(self) -> None:
        line = "python -m gunicorn --workers 2 --bind 127.0.0.1:{}"
        self.serve(f"{line} scorer:wsgi", "at-import")
        self.serve(f"{line} scorer:wsgi", "at-import", signal.SIGINT)
        self.serve(f"{line} --preload scorer:wsgi", "at-import")
        self.serve(f"{line} --max-requests 15 scorer:wsgi", "at-first-use")
        self.serve(f"{line} --threads 4 scorer:wsgi", "at-first-use")
        self.serve(f"{line} -k uvicorn_worker.UvicornWorker scorer:asgi", "at-first-use")

    def test_celery(self) -> None:
        port = free_port()
        broker = self.environment["BROKER"] = f"redis://127.0.0.1:{port}"
        line = "python -m celery --app scorer:queue worker --pool prefork --concurrency 2"
        redis = f"redis-server --bind 127.0.0.1 --port {port} --dir {self.directory}"
        with self.running(redis, port), celery.Celery(broker=broker, backend=broker) as queue:
            for more, creation in itertools.product(("", " --max-tasks-per-child 15"), CREATION):
                self.environment["CREATE"] = creation
                with self.expecting(COUNT, line + more, creation), self.running(line + more, None):
                    for result in [queue.send_task("score") for _ in range(COUNT)]:
                        result.get(TIMEOUT_S)

    def test_a_polars_frame_is_recorded(self) -> None:
        frame = polars.DataFrame({"decision_id": [1, 2], "confidence": [0.5, None], "age": [3, 4]})
        self.client.add_dataframe(frame, id_prefix=self.name, fields={"model": self.name})
        found = self.client.find_dataframe(model=self.name, contents=["input"])
        self.assertEqual(list(found["input.age"]), [4, 3])


if __name__ == "__main__":
    unittest.main()
