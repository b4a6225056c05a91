"""Tests that Spark reads the console's Parquet files, and gets the same results as the console.

`.ci/long spark` runs it. With `$REPLICA_PARENT`, it compares the replica `candor-console` in that
directory, and adds no records.
"""

import datetime
import decimal
import json
import os
import random
import re
import subprocess
import tempfile
import unittest
from pathlib import Path

PAGE = Path(__file__).resolve().parents[3] / "docs/guides/spark.md"
CANDOR, CONSOLE = os.environ["CANDOR"], os.environ["CANDOR_CONSOLE"]

QUERIES = [
    "SELECT op, kind, COUNT(*) AS n, MIN(seq) AS oldest, MAX(time) AS newest"
    " FROM entries GROUP BY 1, 2",
    "SELECT model, status, SUM(tokens_input) AS tokens, AVG(latency_ms) AS mean,"
    " PERCENTILE_CONT(0.95) WITHIN GROUP (ORDER BY latency_ms) AS p95"
    " FROM entries WHERE kind = 'inference' GROUP BY 1, 2",
    "SELECT d.model, r.action, COUNT(*) AS n, COUNT(DISTINCT d.person) AS persons"
    " FROM decisions d JOIN entries r ON r.decision = d.decision AND r.kind = 'review'"
    " GROUP BY 1, 2",
    "SELECT field(line, 'policy.outcome') AS outcome, COUNT(*) AS n FROM decisions GROUP BY 1",
    "SELECT * FROM entries ORDER BY seq DESC LIMIT 5000",
]


def records():
    rng = random.Random(7)
    for at in range(600):
        # Half an hour into a month in UTC, which is the month before in the test's time zone.
        case = {"decision": f"d-{at}", "occurred": f"2025-{at % 12 + 1:02}-01T00:30:00Z"}
        model = case | {"model": f"model-{at % 3}", "person": f"p-{rng.randrange(200)}"}
        yield model | {
            "kind": "inference",
            "status": rng.choice(["ok", "ok", "error"]),
            "latency_ms": rng.randrange(3_000),
            "tokens": {"input": rng.randrange(900), "output": rng.randrange(400)},
        }
        yield model | {
            "kind": "decision",
            "prediction": rng.choice(["approved", "declined", "zurückgestellt"]),
            "confidence": rng.randrange(1_000) / 1_000,
            "review_required": at % 5 == 0,
            "policy": {"id": "p1", "outcome": rng.choice(["passed", "violated"])},
        }
        if at % 5 == 0:
            action = rng.choice(["confirm", "override"])
            yield case | {"kind": "review", "reviewer": "u-1", "action": action}


def comparable(row):
    """Converts a row of Spark's to the values that the console's JSON has."""
    values = {}
    for name, value in row.items():
        if isinstance(value, datetime.datetime):
            values[name] = value.astimezone(datetime.UTC)
        elif isinstance(value, decimal.Decimal):
            values[name] = int(value)
        elif value is not None:
            values[name] = value
    return values


class Spark(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        parent = os.environ.get("REPLICA_PARENT")
        os.chdir(parent or cls.enterClassContext(tempfile.TemporaryDirectory()))
        if not parent:
            lines = "\n".join(map(json.dumps, records()))
            subprocess.run([CANDOR, "record", "import", "-"], input=lines, text=True, check=True)
            wrong = json.dumps({"decision": "wrong", "model": "model-0", "prediction": "approved"})
            command = [CANDOR, "record", "import", "-", "--output", "json"]
            imported = json.loads(subprocess.check_output(command, input=wrong, text=True))
            entries = map(str, imported["entries"].values())
            retract = [CANDOR, "record", "retract", *entries, "--approver=anna", "--reason=wrong"]
            subprocess.run(retract, check=True)
        subprocess.run([CONSOLE, "--entries", "256", "follow", "--once"], check=True)
        section = PAGE.read_text().partition("## Query with Spark")[2]
        listing = re.search(r"(?s)```sh\ncandor( .*?)```", section)[1]
        subprocess.run(["bash", "-e", "-c", f'"$CANDOR_CONSOLE"{listing}'], check=True)
        os.environ["TZ"] = "America/Los_Angeles"
        cls.example = re.search(r"(?s)```python\n(.*?)```", PAGE.read_text())[1]
        names = {}
        exec(cls.example, names)
        cls.spark = names["spark"]
        cls.addClassCleanup(cls.spark.stop)

    def compare(self, sql):
        in_spark = re.sub(r"field\(line, '", "get_json_object(line, '$.body.record.", sql)
        frame = self.spark.sql(in_spark)
        theirs = [comparable(row.asDict()) for row in frame.collect()]
        output = subprocess.check_output([CONSOLE, "sql", "--output", "json", sql], text=True)
        ours = [json.loads(line) for line in output.splitlines()]
        for row in ours:
            for name, kind in frame.dtypes:
                if kind == "timestamp" and name in row:
                    row[name] = datetime.datetime.fromisoformat(row[name])

        def key(row):
            return [str(row.get(name)) for name, kind in frame.dtypes if kind != "double"]

        self.assertTrue(ours)
        for mine, other in zip(sorted(ours, key=key), sorted(theirs, key=key), strict=True):
            self.assertEqual(mine.keys(), other.keys())
            for name, value in mine.items():
                # Sums depend on the order of their terms, and DataFusion rounds in percentiles.
                if name in ("mean", "p95"):
                    self.assertAlmostEqual(value, other[name], delta=value * 1e-6)
                else:
                    self.assertEqual(value, other[name], name)
        print(len(ours), "equal rows:", " ".join(sql.split())[:70])

    def test_the_example_of_the_manual_returns_the_same_rows(self):
        self.compare(self.example.split('"""')[1])

    def test_counts_percentiles_joins_fields_and_entire_rows_are_the_same(self):
        for sql in QUERIES:
            with self.subTest(sql):
                self.compare(sql)


if __name__ == "__main__":
    unittest.main()
