"""Sends the same records through all six ways to write, and compares what the ledger stores.

Each way gets IDs and a person of its own. It sends a record, its person is erased, and it retries.
"""

import json
import os
import tempfile
import unittest
import warnings
from pathlib import Path
from unittest import mock

import candor
import pandas
from scripted import Scripted
from test_crossing import ORDER, PROGRAM, Ledger

SECRET = "sk-invented0123456789abcdefghijklmnopqrstuvwxyz"
COMMON = {"model": "m", "occurred": "2026-05-04T10:00:00Z"}

# The fields that say how a record has arrived, or that differ each time.
OF_THE_WAY = {"capture", "gateway_caller", "input_hash", "source", "source_id", "source_seq"}


class RefusedError(Exception):
    pass


class Ways(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.folder = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        # `candor.open` looks for the program there.
        path = os.path.dirname(PROGRAM) + os.pathsep + os.environ["PATH"]
        cls.enterClassContext(mock.patch.dict(os.environ, PATH=path))
        model = Scripted()
        cls.addClassCleanup(model.server_close)
        cls.addClassCleanup(model.shutdown)
        cls.ledger = Ledger(cls.folder, model)
        cls.addClassCleanup(cls.ledger.stop)
        cls.client = cls.ledger.client

    def setUp(self):
        self.enterContext(warnings.catch_warnings(action="ignore", category=candor.CandorWarning))

    def command(self, *arguments):
        done = self.ledger.attempt(*arguments)
        if done.returncode:
            raise RefusedError(done.stderr)

    def way_rust(self, case, kind, fields):
        (self.folder / "fields.json").write_text(json.dumps(fields))
        options = ["--kind", kind, "--json=fields.json", "--idempotency-key=once"]
        self.command("record", "add", case, *options)

    def way_python(self, case, kind, fields):
        # Another process makes the retry.
        with candor.open(self.folder / "ledger") as client:
            client.add(case, fields, kind=kind, deduplicate=True)

    def way_frame(self, case, kind, fields):
        self.client.add_dataframe(pandas.DataFrame([{"decision_id": case, **fields}]), kind=kind)

    def way_import(self, case, kind, fields):
        (self.folder / "rows.jsonl").write_text(json.dumps({"decisionId": case, **fields}))
        self.command("record", "import", "rows.jsonl", "--kind", kind)

    def way_api(self, case, kind, fields):
        body = {"wait": True, "records": [{"subject": case, "kind": kind, "fields": fields}]}
        headers = {"authorization": f"Bearer {self.ledger.token}", "idempotency-key": case}
        url = f"{self.ledger.url}/candor/v1/records"
        response = self.ledger.http.post(url, json=body, headers=headers)
        if response.is_client_error:
            raise RefusedError(response.text)
        response.raise_for_status()

    def way_journal(self, case, kind, fields):
        with candor.BufferedClient(self.folder / "spool", client=self.client) as buffer:
            buffer.add(case, fields, kind=kind, deduplicate=True)
            buffer.flush()

    def stored(self, case):
        """Returns each record's fields, whether its ID is in clear, and what its contents have."""
        records = []
        for found in self.client.find(decision=case):
            if found.kind not in ("decision", "inference"):
                continue

            names = {name for name in found.fields if not name.startswith("candor_")} - OF_THE_WAY
            record = {name: found.fields[name] for name in names - {"person", *COMMON}}
            roles = found.entry["body"].get("content", {}).keys() - {"key"}
            text = " ".join(self.read(found.seq, role) for role in roles)
            record["has"] = sorted(word for word in ("52000", SECRET) if word in text)
            record["is_id_clear"] = found.decision_id == case
            records.append(record)
        return records

    def read(self, seq, role):
        try:
            return self.client.read(seq, role)
        except candor.CandorError:
            return ""

    def results(self, kind, fields, case="{own}", person_field="person"):
        """Returns for each way what is stored before the erasure, and after the retry."""
        results = {}
        for name in sorted(name for name in dir(self) if name.startswith("way_")):
            own = f"{name}-{self._testMethodName[-12:]}"
            own_case = case.format(own=own)
            record = (own_case, kind, {**COMMON, **fields, "income": 52000, person_field: own})
            try:
                getattr(self, name)(*record)
            except (RefusedError, candor.FieldError):
                results[name] = ("refused", self.stored(own_case))
                continue

            before = self.stored(own_case)
            self.client.erase_person(own, **ORDER)
            getattr(self, name)(*record)
            results[name] = (before, self.stored(own_case))
        return results

    def assert_results(self, results, record, *, is_refused=False):
        kept = ([{**record, "has": ["52000"]}], [{**record, "has": []}])
        for name, result in results.items():
            with self.subTest(name):
                waits = name != "way_journal"
                self.assertEqual(result, ("refused", []) if is_refused and waits else kept)
        self.assertEqual(len(results), 6)

    def test_a_decision_is_stored_once_and_stays_erased(self):
        results = self.results("decision", {"prediction": "no", "confidence": 0.5})
        self.assert_results(results, {"prediction": "no", "confidence": "0.5", "is_id_clear": True})

    def test_status_500_is_a_failure(self):
        results = self.results("inference", {"status": 500})
        for before, after in results.values():
            for record in (*before, *after) if before != "refused" else ():
                # Only a row can have both from one column.
                record.pop("http_status", None)
        self.assert_results(results, {"status": "error", "is_id_clear": True})

    def test_a_credential_becomes_a_placeholder(self):
        results = self.results("decision", {"api_key": SECRET})
        self.assert_results(results, {"is_id_clear": True})

    def test_an_address_never_becomes_a_permanent_id(self):
        results = self.results("decision", {}, case="{own}@example.com")
        self.assert_results(results, {"is_id_clear": False}, is_refused=True)

        # The case that the journal has made takes a waiting caller's review.
        case = next(self.client.find(decision="way_journal-permanent_id@example.com"))
        review = {"reviewer": "u-4", "action": "confirm"}
        added = self.client.add("way_journal-permanent_id@example.com", review, kind="review")
        self.assertEqual(added.subject, case.subject)

    def test_a_misspelt_person_never_escapes_an_erasure(self):
        results = self.results("decision", {}, person_field="custmer_id")
        self.assert_results(results, {"is_id_clear": True}, is_refused=True)


if __name__ == "__main__":
    unittest.main()
