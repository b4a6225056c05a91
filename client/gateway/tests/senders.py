"""The base class of tests in which a sender delivers records while the gateway restarts."""

from __future__ import annotations

import threading
import time
import unittest
import uuid
from pathlib import Path
from typing import Any

from gateway import Gateway, records, route, run

COUNT = 300

DEFAULT_ADDRESS = "127.0.0.1:7480"

SETTINGS = Path(__file__).parents[3] / "docs" / "guides" / "ingestion"
"""The example configurations of the manual."""


class SenderTest(unittest.TestCase):
    """Runs a gateway and checks the records that reach the ledger."""

    def setUp(self) -> None:
        self.gateway = Gateway(route("main", "http://127.0.0.1:9/v1"))
        self.addCleanup(self.gateway.stop)
        self.run_id = uuid.uuid4().hex

    def restart_soon(self) -> threading.Thread:
        """Kills and restarts the gateway in the background."""

        def restart() -> None:
            time.sleep(0.3)
            self.gateway.kill()
            time.sleep(0.3)
            self.gateway.start()

        thread = threading.Thread(target=restart)
        thread.start()
        return thread

    def address(self) -> str:
        """Returns the gateway's host and port."""
        return self.gateway.url.removeprefix("http://").removesuffix("/v1")

    def recorded(self) -> list[Any]:
        """Returns this test's records from the ledger."""
        return records("--decision", self.run_id)

    def assert_each_recorded_once(self, name: str) -> None:
        """Asserts that each of the `COUNT` values of the field `name` was recorded once."""
        self.gateway.wait_until_recorded()
        recorded = self.recorded()
        if name == "call_id":
            # Call IDs are random, so only count them.
            self.assertEqual(len({record[name] for record in recorded}), COUNT)
            self.assertEqual(len(recorded), COUNT)
        else:
            self.assertEqual(sorted(int(record[name]) for record in recorded), list(range(COUNT)))
        self.assertIn(self.run_id, run("record", "show", self.run_id))
