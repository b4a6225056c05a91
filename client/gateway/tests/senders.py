"""The base of tests in which another program sends records to a gateway that restarts."""

from __future__ import annotations

import threading
import time
import unittest
import uuid
from pathlib import Path
from typing import Any

from gateway import Gateway, records, route, run

COUNT = 1_000

DEFAULT = "127.0.0.1:7480"

SETTINGS = Path(__file__).parents[3] / "docs" / "guides" / "ingestion"
"""What users copy."""


class SenderTest(unittest.TestCase):
    """Has a gateway, and checks what reached the ledger."""

    def setUp(self) -> None:
        self.gateway = Gateway(route("main", "http://127.0.0.1:9/v1"))
        self.addCleanup(self.gateway.stop)
        self.run_id = uuid.uuid4().hex

    def restart_soon(self) -> threading.Thread:
        """Kills the gateway in the middle, and starts it again."""

        def restart() -> None:
            time.sleep(0.3)
            self.gateway.kill()
            time.sleep(1)
            self.gateway.start()

        thread = threading.Thread(target=restart)
        thread.start()
        return thread

    def address(self) -> str:
        """Of the gateway."""
        return self.gateway.url.removeprefix("http://").removesuffix("/v1")

    def found(self) -> list[Any]:
        """What the ledger has of this test."""
        return records("--decision", self.run_id)

    def assert_whole(self, name: str) -> None:
        """Each number is there once."""
        self.gateway.wait_until_recorded()
        found = self.found()
        if name == "call_id":
            # These are random.
            self.assertEqual(len({record[name] for record in found}), COUNT)
            self.assertEqual(len(found), COUNT)
        else:
            self.assertEqual(sorted(int(record[name]) for record in found), list(range(COUNT)))
        self.assertIn(self.run_id, run("record", "show", self.run_id))
