"""Tests that buffered records arrive when a process ends, or that it warns. It needs a cluster."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import unittest
from pathlib import Path

import candor
from support import TIMEOUT_S, ClusterTest

PREAMBLE = """if True:
    import os, signal, sys, threading, time, candor
    def add(close_timeout=600):
        buffer = candor.BufferedClient(os.environ["SPOOL"], close_timeout=close_timeout)
        buffer.add("case", {"model": os.environ["MODEL"]})
"""


class ExitTest(ClusterTest):
    def setUp(self) -> None:
        super().setUp()
        self.spool = self.directory / "spool"
        self.environment = {**os.environ, "SPOOL": str(self.spool), "MODEL": self.name}

    def run_program(self, *command: object) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            list(map(str, command)),
            env=self.environment,
            cwd=Path(__file__).parent,
            capture_output=True,
            text=True,
            timeout=TIMEOUT_S,
        )

    def run_job(self, way: str, method: str, owner: str) -> None:
        job = self.run_program(sys.executable, "job.py", way, method, owner)
        self.assertEqual(job.returncode, 0 if owner == "own" else -signal.SIGKILL, job.stderr)
        self.assertNotIn("spool", job.stderr)


class Exit(ExitTest):
    def run_script(self, script: str) -> subprocess.CompletedProcess[str]:
        return self.run_program(sys.executable, "-c", f"{PREAMBLE}    {script}")

    def test_workers_that_return_or_are_terminated_deliver_their_decisions(self) -> None:
        self.run_job("process", "fork", "own")
        self.run_job("pool", "fork", "shared")
        self.assertEqual(len(self.find(model=self.name)), 40)

    def test_sigterm_flushes_and_still_ends_a_process_that_is_stuck_in_native_code(self) -> None:
        script = "t = threading.Thread(target=add); t.start(); t.join(); print(flush=True); "
        command = [sys.executable, "-c", f"{PREAMBLE}    {script}sum(range(10**15))"]
        with subprocess.Popen(command, env=self.environment, stdout=subprocess.PIPE) as process:
            self.addCleanup(process.kill)
            process.stdout.readline()
            process.terminate()
            self.assertEqual(process.wait(TIMEOUT_S), -signal.SIGTERM)
        self.assertEqual(len(self.find(model=self.name)), 1)

    def test_the_programs_own_handler_of_sigterm_decides_whether_it_ends(self) -> None:
        handle = "signal.signal(signal.SIGTERM, lambda *_: print('handled'))"
        for steps in (f"{handle}; add()", f"add(); {handle}"):
            ended = self.run_script(f"{steps}; signal.raise_signal(15); time.sleep(0.2)")
            self.assertEqual((ended.returncode, ended.stdout), (0, "handled\n"))

    def test_records_that_remain_are_reported_and_the_command_sends_them(self) -> None:
        proxy = self.proxy()
        proxy.is_down = True
        self.environment["CANDOR_CONFIG"] = str(proxy.config)
        for end in ("pass", "os._exit(3)", "signal.raise_signal(15); time.sleep(600)"):
            self.assertIn("`candor record spool drain`", self.run_script(f"add(0.1); {end}").stderr)

        def spool(*arguments: object) -> subprocess.CompletedProcess[str]:
            return self.run_program(
                os.environ.get("CANDOR", "candor"), "record", "spool", *arguments
            )

        failed = spool("drain", self.spool, "--wait", "200ms")
        self.assertEqual(failed.returncode, 1)
        self.assertIn("records left in the spool: 3", failed.stderr)
        self.assertIn("records waiting: 3", spool("show", self.spool).stdout)
        config = ("--config", os.environ["CANDOR_CONFIG"], "--wait", "10m", "--output", "json")
        for count in (3, 0):
            drained = spool("drain", self.spool, *config)
            self.assertEqual((drained.returncode, json.loads(drained.stdout)["sent"]), (0, count))
        self.assertEqual(len(self.find(model=self.name)), 3)
        for mistyped in (Path(__file__).parent, self.directory / "none"):
            self.assertIn("cannot read the spool", spool("drain", mistyped, *config).stderr)

        client = candor.Client(config=proxy.config)
        buffer = candor.BufferedClient(self.spool, client=client, close_timeout=0)
        with self.assertLogs("candor"), buffer:
            buffer.add("case", {"model": self.name})
            shown = json.loads(spool("drain", self.spool, *config).stdout)
            self.assertEqual((shown["sent"], shown["running"]["records"]), (0, 1))


if __name__ == "__main__":
    unittest.main()
