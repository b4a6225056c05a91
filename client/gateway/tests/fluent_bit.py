"""Ships lines with the Fluent Bit configuration from the manual. `.ci/long` runs this."""

from __future__ import annotations

import json
import subprocess
import tempfile
import time
import unittest
from pathlib import Path

from gateway import wait_for
from senders import COUNT, DEFAULT_ADDRESS, SETTINGS, SenderTest


class FluentBit(SenderTest):
    """Needs `fluent-bit` on the path."""

    def test_each_line_is_recorded_once(self) -> None:
        folder = Path(tempfile.mkdtemp())
        lines = folder / "decisions.jsonl"
        port = self.address().split(":")[1]
        settings = (SETTINGS / "fluent-bit.yaml").read_text()
        settings = settings.replace("/var/lib/fluent-bit", str(folder))
        settings = settings.replace("/var/log/app", str(folder))
        settings = settings.replace(DEFAULT_ADDRESS.split(":")[1], port)
        (folder / "fluent-bit.yaml").write_text(settings)
        shipper = subprocess.Popen(["fluent-bit", "--config", str(folder / "fluent-bit.yaml")])
        restart = self.restart_soon()
        with lines.open("w") as out:
            for number in range(COUNT):
                line = {"decisionId": self.run_id, "modelId": "small", "score": number}
                print(json.dumps(line), file=out, flush=True)
                time.sleep(0.003)
        restart.join()

        def has_all_records() -> bool:
            self.assertIsNone(shipper.poll(), "Fluent Bit has exited")
            return len(self.recorded()) >= COUNT

        wait_for(has_all_records, lambda: len(self.recorded()))
        shipper.terminate()
        shipper.wait()
        self.assert_each_recorded_once("score")


if __name__ == "__main__":
    unittest.main()
