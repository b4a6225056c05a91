"""Tests retention in batches, and on a conversation whose turns share bytes, without a browser."""

import json
import subprocess
import tempfile
import time
import unittest
import urllib.request
import uuid
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import candor
from support import (
    CANDOR,
    CONSOLE,
    free_port,
    run,
    stdout_of,
    use_directories,
    wait_for,
    wait_until,
)

DAY_S = 86_400
FIRST = " ".join(f"word{number}" for number in range(200))
SECOND = FIRST + " and the second turn"


class Retention(unittest.TestCase):
    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.case = uuid.uuid4().hex
        self.port = free_port()

        config = self.folder / "gateway.toml"
        config.write_text(
            f'listen = "127.0.0.1:{self.port}"\nstore_ingested_content = true\n'
            f'[[routes]]\nname = "unused"\nupstream = "http://127.0.0.1:{self.port}"\n'
        )
        command = [CANDOR, "gateway", "--config", str(config)]
        gateway = self.enterContext(subprocess.Popen(command, stderr=subprocess.DEVNULL))
        self.addCleanup(gateway.terminate)
        wait_for(self.port)

    def span(self, prompt, age_days):
        attributes = {
            "gen_ai.request.model": "m",
            "input.value": prompt,
            "output.value": f"Answered {age_days} days ago.",
            "user.id": self.case,
        }
        start = time.time_ns() - age_days * DAY_S * 10**9
        return {
            "traceId": self.case,
            "spanId": f"{age_days:016x}",
            "startTimeUnixNano": str(start),
            "endTimeUnixNano": str(start + 1),
            "attributes": [
                {"key": key, "value": {"stringValue": text}} for key, text in attributes.items()
            ],
        }

    def calls(self):
        """Returns the entries of the case's model calls, oldest first."""
        search = ["--decision", self.case, "--kind", "inference", "--output", "json"]
        return json.loads(stdout_of(CANDOR, "record", "find", *search))["entries"][::-1]

    def erase_older_than(self, days):
        replica = self.folder / "replica"
        replica.mkdir(exist_ok=True)
        (replica / "retention.toml").write_text(
            f"[[rule]]\nname = 'old'\ndays = {days}\nat_most = true\n"
            f"where = \"decision = '{self.case}'\"\n"
        )
        return run(CONSOLE, "--folder", str(replica), "retention", "run", "--approver", "dpo")

    def test_a_due_turn_keeps_what_a_later_one_needs_until_that_is_due_too(self):
        spans = [self.span(FIRST, age_days=30), self.span(SECOND, age_days=10)]
        body = json.dumps({"resourceSpans": [{"scopeSpans": [{"spans": spans}]}]}).encode()
        url = f"http://127.0.0.1:{self.port}/v1/traces"
        request = urllib.request.Request(url, body, {"content-type": "application/json"})
        urllib.request.urlopen(request).close()
        wait_until(lambda: len(self.calls()) == 2)
        first, second = self.calls()
        self.assertIn(f"base={first['seq']}", second["body"]["content"]["request"]["media_type"])

        # On a busy machine a search also shows unsealed entries, which the console lacks.
        run(CANDOR, "prove", "receipt", str(second["seq"]))
        self.assertIn("are due: 1", self.erase_older_than(20))
        self.assertEqual(stdout_of(CANDOR, "record", "read", str(second["seq"]), "request"), SECOND)
        self.assertNotIn("30 days ago", run(CANDOR, "record", "show", self.case, "--contents"))

        self.assertIn("records erased: 2;", self.erase_older_than(5))
        self.assertNotIn("word1", run(CANDOR, "record", "show", self.case, "--contents"))


class Batches(unittest.TestCase):
    def test_two_runs_at_once_erase_all_but_what_a_hold_protects(self):
        folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        name = f"batch-{uuid.uuid4().hex[:8]}"
        rows = [
            {
                "decision": f"{name}-{number}",
                "model": name,
                "explanation": f"reason {number}",
            }
            for number in range(300)
        ]
        (folder / "rows.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
        run(CANDOR, "record", "import", str(folder / "rows.jsonl"))
        hold = ["--kind", "hold", "--field", "action=set", "--field", "approver=legal"]
        run(CANDOR, "record", "add", f"{name}-7", *hold)

        def console(replica):
            (folder / replica).mkdir(exist_ok=True)
            rule = f"[[rule]]\nname = 'now'\ndays = 0\nwhere = \"model = '{name}'\"\n"
            (folder / replica / "retention.toml").write_text(rule)
            return [CONSOLE, "--folder", str(folder / replica)]

        erase = ["retention", "run", "--approver", "dpo"]
        with ThreadPoolExecutor() as pool:
            outputs = list(pool.map(lambda replica: run(*console(replica), *erase), "ab"))
        for output in outputs:
            self.assertIn("legal hold: 1\n", output)

        self.assertIn("records erased: 0;", run(*console("a"), *erase))
        sql = f"""SELECT COUNT(DISTINCT content) AS n FROM entries
            WHERE op = 'value.erase' AND decision LIKE '{name}-%'"""
        erased = json.loads(stdout_of(*console("a"), "sql", sql, "--output", "json"))
        self.assertEqual(erased, {"n": 2 * 299})
        self.assertIn("reason 7", run(CANDOR, "record", "show", f"{name}-7", "--contents"))


class Safeguard(unittest.TestCase):
    def test_the_first_change_of_rules_that_an_earlier_release_saved_takes_a_week(self):
        folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        ledger = folder / "ledger"
        use_directories(self)
        self.enterContext(candor.open(ledger))

        def as_administrator(*command):
            return run(CANDOR, *command, "--config", str(ledger / "administrator.toml"))

        (folder / "prompt").write_text("Assess this application.")
        loan = ["--field", "model=m", "--field", "category=loan"]
        as_administrator("record", "add", "loan-1", *loan, "--content", f"prompt={folder}/prompt")

        # The command would add the safeguard, so the rules are written as a plain record.
        rules = {"rule": [{"name": "loans", "days": 1827, "category": "loan"}]}
        setting = {"section": "retention", "revision": 1, "value": rules}
        config = ledger / "administrator.toml"
        with candor.Client(config=config, permanent_fields=list(setting)) as client:
            client.add("candor.settings", setting, kind="candor.setting")

        shown = as_administrator("settings", "show")
        self.assertIn("days = 1827", shown)
        (folder / "settings.toml").write_text(shown.replace("days = 1827", "days = 0"))
        as_administrator("settings", "set", str(folder / "settings.toml"))
        erased = as_administrator("retention", "run", "--approver", "dpo")
        self.assertIn("records erased: 0;", erased)


if __name__ == "__main__":
    unittest.main()
