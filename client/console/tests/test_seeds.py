"""Three buyers' checklists on a default `candor serve`, each against a computation of our own.

They follow the seed documents 001 (a log of inferences), 002 (a log of decisions) and 003 (a trail
that shows why). `support.py` describes the set-up. All data is synthetic.
"""

import hashlib
import json
import random
import re
import unittest
import urllib.request
from collections import Counter
from datetime import UTC, datetime, timedelta

import candor
import numpy as np
from one_machine import OneMachine
from openai import OpenAI
from support import CANDOR, press, run, stdout_of, text, wait_until

LIFECYCLE = [
    "training_started",
    "training_completed",
    "evaluation_completed",
    "deployment_approved",
    "deployed",
    "rollback",
    "deprecated",
    "retired",
]


def sha256(words):
    return hashlib.sha256(words.encode()).hexdigest()


def days_ago(days):
    return (datetime.now(UTC) - timedelta(days=days)).strftime("%Y-%m-%dT%H:%M:%S.%fZ")


class Seeds(OneMachine):
    """Each test has a new ledger."""

    def setUp(self):
        self.folder = self.folder / self._testMethodName
        self.folder.mkdir()
        super().setUp()
        self.client = self.enterContext(candor.open(self.ledger))
        self.config = ("--config", str(self.ledger))
        self.random = random.Random(1)

    def command(self, *words, code=0):
        return stdout_of(CANDOR, *words, *self.config, code=code)

    def rows(self, *words):
        lines = self.command(*words, "--output=json").splitlines()
        return [json.loads(line) for line in lines]

    def query(self, name, **parameters):
        return self.rows("query", name, *(f"--param={k}={v}" for k, v in parameters.items()))

    def write(self, name, content):
        (self.folder / name).write_text(content)
        return str(self.folder / name)

    def ship(self, lines):
        body = "".join(json.dumps(line) + "\n" for line in lines).encode()
        with urllib.request.urlopen(f"http://{self.gateway}/v1/ingest/records", body) as response:
            self.assertEqual(json.load(response)["refused"], [])

    def chat(self, messages, headers, **options):
        with OpenAI(base_url=f"http://{self.gateway}/v1", api_key="invented") as client:
            ask = client.chat.completions.create
            return ask(model="helper", messages=messages, extra_headers=headers, **options)

    def report(self, *scope):
        """Returns the text of a report that its recipient's check accepts."""
        file = self.folder / "report.html"
        file.unlink(missing_ok=True)
        self.command("report", *scope, "--out", str(file))
        run(CANDOR, "verify", str(file), "--trust", str(self.ledger / "policy"))
        page = self.page()
        page.goto(file.as_uri())
        page.evaluate("document.querySelectorAll('details').forEach(part => part.open = true)")
        return text(page.locator("body"))

    def log_line(self, number):
        return {
            "request_id": f"request-{number:04}",
            "timestamp": days_ago(240),
            "model_id": "scribe-8b",
            "model_version": self.random.choice(["2.0", "2.1"]),
            "model_checksum": sha256("weights"),
            "input_hash": sha256(f"prompt {number}"),
            "output_hash": sha256(f"answer {number}"),
            "user_id": f"tenant-{number % 4}",
            "token_count": {"input": 300 + number, "output": 100 + number},
            "latency_ms": self.random.randrange(900, 1500),
            "status": self.random.choice([200, 200, 200, 500, "timeout"]),
        }

    def test_an_inference_log_answers_a_regulator_eight_months_later(self):
        lines = [self.log_line(number) for number in range(60)]
        self.ship(lines)
        complaint = {"x-candor-decision": "complaint-3", "x-candor-person": "tenant-9"}
        self.chat([{"role": "user", "content": "My boiler leaks."}], complaint)
        wait_until(lambda: len(list(self.client.find(kind="inference"))) == len(lines) + 1)
        self.command("prove", "range", "--out", str(self.folder / "export"))

        calls = {
            call.subject.removeprefix("decision:"): call
            for call in self.client.find(model="scribe-8b")
        }
        for line in lines:
            call = calls[line["request_id"]]
            status = {200: "ok", 500: "error", "timeout": "timeout"}[line["status"]]
            self.assertEqual((call.kind, call.fields["status"]), ("inference", status))
            self.assertEqual(call.fields["tokens"], line["token_count"])
            self.assertEqual(call.occurred, line["timestamp"])
            self.assertIn(line["model_checksum"], call.fields["model_checksum"])

        of_user = {
            call.subject.removeprefix("decision:") for call in self.client.find(person="tenant-1")
        }
        self.assertEqual(of_user, {line["request_id"] for line in lines[1::4]})
        uses = self.query("model-uses", model="scribe-8b", version="2.1")
        latencies = [line["latency_ms"] for line in lines if line["model_version"] == "2.1"]
        self.assertCountEqual([use["latency_ms"] for use in uses], latencies)
        found = self.command("record", "find", lines[7]["input_hash"])
        self.assertEqual(re.findall(r"request-\d+", found), ["request-0007"])
        shown = self.command("record", "show", "request-0007", "--contents")
        self.assertIn(lines[7]["output_hash"], shown)

        [latency] = [row for row in self.query("latency") if row["model"] == "scribe-8b"]
        expected = np.percentile([line["latency_ms"] for line in lines], [50, 95, 99]).round(1)
        self.assertEqual(
            [latency["half"], latency["95 of 100"], latency["99 of 100"]], list(expected)
        )
        failed = sum(hour["failed"] for hour in self.query("calls-by-hour"))
        self.assertEqual(failed, sum(line["status"] != 200 for line in lines))

        words = self.command("record", "show", "complaint-3", "--contents")
        self.assertRegex(words, r"(?s)helper.*My boiler leaks\..*Noted: MY BOILER LEAKS\.")
        run(CANDOR, "verify", str(self.folder / "export"), "--trust", str(self.ledger / "policy"))

        page = self.page()
        page.goto(f"{self.url}/integrity")
        press(page, "Run drill")
        self.assertRegex(text(page), r"Retrieved and verified .* Contents opened: [1-9]")

        rule = "[[retention.rule]]\nname = 'logs'\ndays = 200\nat_most = true\n"
        self.command("settings", "set", self.write("settings.toml", rule))
        self.command("retention", "run", "--approver=dpo")
        self.assertEqual(len(self.query("erased")), len(lines))
        self.assertIn("boiler", self.command("record", "show", "complaint-3", "--contents"))

    def decision_log(self, number):
        is_rural = number % 2 == 1
        is_fast = self.random.random() < (0.3 if is_rural else 0.8)
        return {
            "traceId": f"{number + 1:032x}",
            "decisionId": f"claim-{number}",
            "timestamp": days_ago(0),
            "modelId": "triage",
            "modelVersion": "1.4.0" if number < 160 else "1.5.0",
            "modelChecksum": sha256("triage"),
            "riskTier": "high",
            "inputHash": sha256(f"claim {number}"),
            "inputFeatures": {"region": "rural" if is_rural else "urban", "amount": number},
            "featureStoreVersion": "snapshot-9",
            "contextData": {"channel": "app"},
            "prediction": "fast-track" if is_fast else "inspect",
            "confidence": self.random.randrange(90, 100) / 100,
            "alternativePredictions": [{"prediction": "refer", "confidence": 0.01}],
            "explanationRef": f"s3://attributions/{number}.json",
            "humanReviewRequired": False,
            "humanReviewed": False,
            "humanOverride": False,
            "affectedUserId": sha256(f"member {number % 50}"),
            "decisionCategory": "classification",
            "consequenceLevel": "material",
            "latencyMs": self.random.randrange(10, 30),
            "tokenUsage": {"input": 12, "output": 1},
            "environment": "production",
        }

    def test_a_decision_log_supports_five_kinds_of_query(self):
        model = {"modelId": "triage", "modelVersion": "0.9.0", "actor": "pipeline", "details": {}}
        for name in LIFECYCLE:
            event = {**model, "eventId": name, "eventType": name, "timestamp": days_ago(0)}
            self.client.add("model:triage/0.9.0", event)
        self.assertEqual([row["event"] for row in self.query("model-changes")], LIFECYCLE[::-1])

        logs = [self.decision_log(number) for number in range(200)]
        logs[3]["latencyMs"] = 4_000
        logs[170]["confidence"] = 0.62
        logs[8] |= {"humanReviewed": True, "humanOverride": True, "humanReviewerId": "u-7"}
        logs[8] |= {"humanDecision": "refer", "overrideReason": "The photographs are older."}
        trial = {"modelVersion": "1.4.0", "prediction": "fast-track", "environment": "shadow"}
        trials = [log | trial for log in logs[:160] if log["prediction"] == "inspect"]
        self.client.add_all([candor.Record(log["decisionId"], log) for log in logs + trials])

        shown = self.command("record", "show", logs[8]["traceId"], "--contents")
        for part in (
            "claim-8",
            "photographs",
            "refer",
            "snapshot-9",
            "urban",
            logs[8]["inputHash"],
        ):
            self.assertIn(part, shown)
        history = self.query("person", person=logs[4]["affectedUserId"], since=days_ago(1))
        self.assertEqual(
            {row["decision"] for row in history}, {f"claim-{n}" for n in (4, 54, 104, 154)}
        )
        newer = self.query("model-decisions", model="triage", version="1.5.0")
        self.assertCountEqual(
            [row["decision"] for row in newer], [f"claim-{n}" for n in range(160, 200)]
        )
        self.assertEqual(
            {row["decision"] for row in self.query("anomalies")}, {"claim-3", "claim-170"}
        )
        self.assertEqual(
            [(row["decision"], row["after"]) for row in self.query("overrides")],
            [("claim-8", "refer")],
        )

        truths = [self.random.random() < 0.5 for _ in logs]
        self.client.add_outcomes(
            [log["decisionId"] for log in logs], truths, occurred=datetime.now(UTC)
        )
        options = ["--positive=fast-track", "--attribute=features.region"]
        rates = self.rows("model", "fairness", *options)
        for region, first in (("urban", 0), ("rural", 1)):
            chosen = np.array([log["prediction"] == "fast-track" for log in logs[first:160:2]])
            wanted = {"model_version": "1.4.0", "group": region, "month": None}
            [row] = [row for row in rates if all(row.get(k) == v for k, v in wanted.items())]
            self.assertAlmostEqual(row["selection_rate"], chosen.mean())
            self.assertAlmostEqual(row["accuracy"], (chosen == truths[first:160:2]).mean())

        counts = Counter(log["prediction"] for log in logs[160:])
        shares = [row for row in self.query("approval-rates") if row["model_version"] == "1.5.0"]
        self.assertEqual({row["prediction"]: row["decisions"] for row in shares}, counts)

        logger = candor.AIAuditLogger("triage", "1.5.0", "high", client=self.client)
        entry = logger.log_decision("trace-1", {"b": 1, "a": 2}, "inspect", 0.8, 12.5)
        self.assertEqual(entry.input_hash, sha256(json.dumps({"a": 2, "b": 1})))

    def test_a_trail_shows_whether_an_output_was_what_the_model_was_approved_for(self):
        mandate = {
            "category": "tenancy",
            "requires": {"fields": ["policy", "purpose"], "contents": ["request"]},
            "bounds": [{"field": "params.temperature", "max": 0.3}],
            "authorities": [{"name": "lettings", "decide": ["gateway"]}],
            "tools": ["get_order"],
        }
        training = {"event": "training_completed", "training_data": "leases-2026-05"}
        self.client.add("model:helper/2026-01-15", training)
        self.command("role", "grant", "approve", "administrator")
        self.command(
            "model", "approve", "helper/2026-01-15", self.write("m.json", json.dumps(mandate))
        )

        context = {"x-candor-category": "tenancy", "x-candor-purpose": "answer tenants"}
        policy = {"x-candor-policy": "housing-code-4"}
        earlier = [
            {"role": "user", "content": "I rent the attic."},
            {"role": "assistant", "content": "How can I help?"},
        ]
        question = [*earlier, {"role": "user", "content": "May I keep a cat?"}]
        for case, headers, temperature in [
            ("kept", policy, 0.2),
            ("too-hot", policy, 1.8),
            ("no-policy", {}, 0.2),
        ]:
            headers = {**context, **headers, "x-candor-decision": case}
            self.chat(question, headers, temperature=temperature)
        self.client.add("kept", {"action": "lease-amended"}, kind="outcome")

        report = self.report("--case", "kept", "--contents")
        parts = [
            "housing-code-4",
            "answer tenants",
            "leases-2026-05",
            "I rent the attic",
            "lease-amended",
        ]
        for part in ["Governed? Yes", *parts]:
            self.assertIn(part, report)
        for case, objection in [
            ("too-hot", r"Within bounds\? +No .*temperature"),
            ("no-policy", r"Reconstructable\? +No .*policy"),
        ]:
            self.assertRegex(self.command("record", "show", case), objection)

        shadow = candor.AIAuditLogger("screen", "2", environment="shadow", client=self.client)
        for case in ("tried", "acted-on"):
            shadow.log_decision(case, {}, "evict", decision_id=case, policy="housing-code-4")
        self.client.add("acted-on", {"action": "evict"}, kind="outcome")
        report = self.report("--model", "screen")
        self.assertIn("In 1 case, the outcome agrees only with a trial", report)
        self.assertIn("labelled as a trial: evict", report)
        self.assertIn("The operator labelled 2 further cases as shadow or staging", report)


if __name__ == "__main__":
    unittest.main()
