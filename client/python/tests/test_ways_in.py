"""Sends one table of awkward values through every way in, and compares what the ledger has.

The CLI is a thin caller of the Rust SDK, and stands for it. `$SEED` combines the values otherwise.
"""

from __future__ import annotations

import csv
import json
import os
import random
import subprocess
import sys
import unittest
import urllib.error
import urllib.request
import warnings
from datetime import datetime, timedelta, timezone
from pathlib import Path

import candor
import pandas as pd
from support import TIMEOUT_S, ClusterTest

sys.path.append(str(Path(__file__).resolve().parents[2] / "gateway" / "tests"))
from gateway import PROGRAM, Gateway, route
from scripted import Scripted

SEED = int(os.environ.get("SEED", "68"))
INSTANT = datetime(2024, 5, 14, 10, tzinfo=timezone.utc)
STORED_TIME = "2024-05-14T10:00:00.000000Z"
PERSONS = ["o'hara", "c-2"]
RECORDS = 5

WAYS = ("cli", "flags", "sdk", "spool", "frame", "decorator", "jsonl", "csv", "api", "ingest")

CANNOT_STATE = {
    # The decorator observes these itself.
    "decorator": {"occurred", "status", "latency_ms"},
    # A cell or a flag is text, and is kept as that text.
    "csv": {"features", "own"},
    "flags": {"features", "own"},
}

REFUSED = [
    ("person", "['o'hara', 'c-2']", "looks like a list, but does not parse"),
    ("finish_reasons", "['stop', 'len", "looks like a list, but does not parse"),
    ("confidence", "high", "confidence"),
]

WARNED = [
    ("occurred", "2024-05-14 10:00:00", STORED_TIME, "read as UTC"),
    ("prediction", "we could not decide on this one", None, "`prediction` is stored as erasable"),
]


def readable_values(rng):
    """Returns the values of each field, each with what must be read back."""
    local = INSTANT.astimezone(timezone(timedelta(minutes=15 * rng.randint(-48, 56))))
    times = [str(INSTANT), str(local), local.isoformat(), f"{local:%a, %d %b %Y %H:%M:%S %z}"]
    lists = [PERSONS, str(PERSONS), json.dumps(PERSONS), str(tuple(PERSONS)), "[\"o'hara\" 'c-2']"]
    contents = [
        {"scores": [3.5, 4.0, rng.random()], "tariff": "4.25", "guarantor": None},
        {"id": 10**22 + rng.randrange(10**9), "tiny": 1e-07, "rows": [None, {"a": None}]},
    ]
    return {
        "occurred": [(time, STORED_TIME) for time in [*times, int(INSTANT.timestamp())]],
        "model": [("Tuned XGBoost",) * 2, (" Zoe\u0308 5% ", "Zoë 5%"), ("a%41",) * 2],
        "reviewer": [("Jo O'Hara",) * 2, (4711, "4711")],
        "prediction": [(1.0, 1), (0, 0), (True, True), ("007",) * 2, (" on hold ", "on hold")],
        "confidence": [("91 %", "0.91"), ("91%", "0.91"), ("0,5", "0.5"), (1e-05, "0.00001")],
        "status": [("timed out", "timeout"), ("OK", "ok")],
        "latency_ms": [("1.5 s", 1500), (12.5, "12.5")],
        "reviewed": [("yes", True), (0, False)],
        "finish_reasons": [("['stop']", ["stop"]), ("['stop', 'length']", ["stop", "length"])],
        "person": [(persons, PERSONS) for persons in lists],
        "features": [(content, content) for content in contents],
        "own": [(content, content) for content in [*contents, 41999.75]],
    }


class WaysIn(ClusterTest):
    """Each method `via_*` returns what its user is told, unless that is a warning or exception."""

    maxDiff = None

    @classmethod
    def setUpClass(cls):
        auth = '[auth]\napi_callers = ["*"]\ncallers = ["*"]\ningesters = ["*"]\n'
        cls.gateway = Gateway(auth + route("unused", Scripted().url + "/v1"))
        cls.addClassCleanup(cls.gateway.stop)

    def setUp(self):
        super().setUp()
        self.spool = candor.BufferedClient(self.directory / "spool", client=self.client)
        self.addCleanup(self.spool.close)

    def test_readable_values_give_equal_records_without_a_warning(self):
        rng = random.Random(SEED)
        table = readable_values(rng)
        for values in table.values():
            rng.shuffle(values)

        sent = []
        for number in range(RECORDS):
            row = {name: values[number % len(values)] for name, values in table.items()}
            for way in WAYS:
                names = sorted(row.keys() - CANNOT_STATE.get(way, set()))
                case, told = self.send(way, number, {name: row[name][0] for name in names})
                sent.append((case, told, {name: row[name][1] for name in names}))

        records = self.records()
        cases_of = {
            person: {record.decision_id for record in self.client.find(person=person)}
            for person in PERSONS
        }
        for case, told, expected in sent:
            with self.subTest(case=case, seed=SEED):
                self.assertNotRegex(told, "warning|error|dead letter")
                found = dict(records[case].fields)
                found["person"] = [person for person in PERSONS if case in cases_of[person]]
                if "features" in expected:
                    found.update(json.loads(self.client.read(records[case].seq, "texts")))

                # As JSON, because Python holds 4.0, 4 and 1, True to be equal.
                found = {name: found.get(name) for name in expected}
                self.assertEqual(to_json(found), to_json(expected))

    def test_other_values_get_the_same_error_or_the_same_warning(self):
        rows = [(name, value, "refused", message) for name, value, message in REFUSED] + WARNED
        sent = []
        for number, (name, value, stored, message) in enumerate(rows):
            for way in WAYS:
                if name not in CANNOT_STATE.get(way, ()):
                    case, told = self.send(way, number, {"model": "m", name: value})
                    sent.append((case, told, name, stored, message))

        records = self.records()
        for case, told, name, stored, message in sent:
            with self.subTest(case=case, field=name):
                self.assertIn(message, told)
                found = records[case].fields.get(name) if case in records else "refused"
                self.assertEqual(found, stored)

    def send(self, way, number, fields):
        case = f"{way}-{number}-{self.name}"
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always", candor.CandorWarning)
            try:
                told = getattr(self, f"via_{way}")(case, {**fields, "trace_id": self.name}) or ""
            except candor.CandorError as error:
                told = f"error: {error}"
        return case, told + "".join(f"\nwarning: {warning.message}" for warning in caught)

    def records(self):
        self.spool.flush(TIMEOUT_S)
        self.gateway.wait_until_recorded()
        found = self.find(trace_id=self.name, kind="decision")
        return {record.decision_id: record for record in found}

    def via_cli(self, case, fields):
        return run("add", case, "--json", "-", stdin=json.dumps(fields))

    def via_flags(self, case, fields):
        return run("add", case, *(f"--field={name}={value}" for name, value in fields.items()))

    def via_sdk(self, case, fields):
        self.client.add(case, fields)

    def via_spool(self, case, fields):
        self.spool.add(case, fields)

    def via_frame(self, case, fields):
        frame = pd.DataFrame([{"decision_id": case, **fields}])
        self.client.add_dataframe(frame, columns={name: name for name in fields})

    def via_decorator(self, case, fields):
        logger = candor.AIAuditLogger(fields.pop("model"), "1", client=self.client)

        @logger.observe(prediction=True, decision_id_from="case", trace_id_from="trace")
        def decide(case, trace):
            decision = candor.current_decision()
            decision.person = fields.pop("person", None)
            decision.confidence = fields.pop("confidence", None)
            decision.fields = fields
            return fields.pop("prediction", None)

        decide(case, fields.pop("trace_id"))

    def via_jsonl(self, case, fields):
        line = json.dumps({"decision_id": case, **fields})
        return run("import", "-", *map_options(fields), stdin=line)

    def via_csv(self, case, fields):
        path = self.directory / "row.csv"
        with path.open("w", newline="", encoding="utf-8") as file:
            csv.writer(file).writerows([["decision_id", *fields], [case, *fields.values()]])
        return run("import", str(path), *map_options(fields))

    def via_api(self, case, fields):
        record = {"subject": case, "kind": "decision", "fields": fields}
        return self.post("/candor/v1/records", {"records": [record]})

    def via_ingest(self, case, fields):
        return self.post("/v1/ingest/records", {"decision_id": case, **fields})

    def post(self, path, body):
        token = Path(os.environ["CANDOR_CONFIG"]).with_name("service-a.token").read_text().strip()
        headers = {"authorization": f"Bearer {token}", "content-type": "application/json"}
        url = self.gateway.url.removesuffix("/v1") + path
        request = urllib.request.Request(url, json.dumps(body).encode(), headers)
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        try:
            with opener.open(request, timeout=TIMEOUT_S) as response:
                return str({key: value for key, value in json.load(response).items() if value})
        except urllib.error.HTTPError as error:
            with error:
                return f"error: {json.load(error)}"


def map_options(fields):
    """An import takes a column with an ordinary word for its name only if it is told to."""
    return [f"--map={name}={name}" for name in ("status", "reviewer", "reviewed") if name in fields]


def run(*arguments, stdin=""):
    command = [PROGRAM, "record", *arguments]
    result = subprocess.run(command, input=stdin, capture_output=True, text=True, check=False)
    return result.stdout + result.stderr


def to_json(value):
    return json.dumps(value, sort_keys=True, indent=1)


if __name__ == "__main__":
    unittest.main()
