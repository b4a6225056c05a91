"""A console imports the settings that an earlier release kept in files.

`support.py` describes the set-up.
"""

import signal
import subprocess
import tempfile
import unittest
from pathlib import Path

import candor
import tomllib
from support import CANDOR, free_port, stdout_of, use_directories, wait_until


class SettingsFiles(unittest.TestCase):
    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.ledger = self.folder / "ledger"
        use_directories(self)
        candor.open(self.ledger).close()
        self.files = self.ledger / "data/console"
        self.files.mkdir(exist_ok=True)

    def settings_after_a_start(self):
        log = self.folder / "log"
        command = [CANDOR, "serve", self.ledger, "--listen", f"127.0.0.1:{free_port()}"]
        with log.open("w") as out, subprocess.Popen(command, stdout=out, stderr=out) as server:
            try:
                wait_until(lambda: "sign-in" in log.read_text())
                shown = stdout_of(CANDOR, "settings", "show", "--config", str(self.ledger))
            finally:
                server.send_signal(signal.SIGINT)
        return tomllib.loads(shown)

    def test_each_file_is_imported_once_and_sql_that_may_name_somebody_is_not(self):
        rule = "[[rule]]\nname = 'a'\ndays = 9\nwhere = \"decision LIKE 'ann%'\"\n"
        (self.files / "retention.toml").write_text(rule)
        for listed in ("risk", "mallory"):
            (self.files / "approvers").write_text(listed)
            settings = self.settings_after_a_start()
            self.assertEqual(settings, {"approvers": {"actors": ["risk"], "revision": 1}})


if __name__ == "__main__":
    unittest.main()
