"""Tests that the programs agree on verdicts and figures, on records with known answers.

It needs the same cluster and programs as `test_pages.py`, but no browser. Logic that needs no
cluster is tested by the crate's unit tests.
"""

from __future__ import annotations

import html
import json
import math
import os
import re
import shutil
import signal
import subprocess
import tempfile
import time
import unittest
import urllib.error
import urllib.parse
import urllib.request
import uuid
from datetime import datetime, timezone
from pathlib import Path

import duckdb
import generated_cases
from support import AS_GIVEN, CANDOR, CONSOLE, TIMEOUT_S, free_port, run, serve, stdout_of, wait_for

MANDATE = {
    "category": "loan",
    "requires": {"fields": ["policy"]},
    "bounds": [
        {"field": "prediction", "one_of": ["approved", "declined"]},
        {"guardrail": "bias", "one_of": ["passed"]},
    ],
    "authorities": [{"name": "desk", "decide": ["service"], "review": ["anna@example.com"]}],
}

GOOD = {
    "model": "credit",
    "model_version": "1",
    "category": "loan",
    "policy": "p1",
    "prediction": "approved",
    "confidence": 0.9,
    "guardrails": [{"name": "bias", "verdict": "passed"}],
}

PLANTED = {
    "unapproved": ("approved", {"model_version": "unapproved"}),
    "approved-late": ("approved", {"timestamp": "2013-03-01T12:00:00Z"}),
    "failed-evaluation": ("approved", {"model_version": "failed"}),
    "self-approved": ("authorised", {"model_version": "own"}),
    "unlisted-approver": ("authorised", {"model_version": "unlisted"}),
    "no-policy": ("reconstructable", {"policy": None}),
    "out-of-bounds": ("within_bounds", {"prediction": "deported"}),
    "violated-policy": ("within_bounds", {"policy": {"id": "p1", "outcome": "violated"}}),
    "failed-guardrail": ("within_bounds", {"guardrails": [{"name": "bias", "verdict": "failed"}]}),
    "unusual": ("usual", {"confidence": 0.01}),
}
"""Each case, with the question that it fails and how it differs from a good one."""

RATINGS = {
    "yes": "Yes",
    "as_stated": "As stated afterwards",
    "not_evidenced": "Not evidenced",
    "no": "No",
}


def rating(judgement: dict) -> str | None:
    """Returns a judgement's key in `RATINGS`."""
    return "as_stated" if judgement["as_stated"] else judgement["governed"]


def dated(record: dict) -> dict:
    """Dates a decision now, unless it has a time. An undated import is never governed."""
    if "model" not in record or record.keys() & {"event", "occurred", "timestamp"}:
        return record
    return {**record, "timestamp": datetime.now(timezone.utc).isoformat()}


def linked_cases(page: str) -> set[str]:
    """Returns the generated cases that a page links to."""
    return set(re.findall(r"id=(case-\d+)", page))


def text(page: str) -> str:
    """Returns the visible text of a page."""
    return " ".join(html.unescape(re.sub(r"(?s)<style>.*?</style>|<[^>]*>", " ", page)).split())


class TenantTest(unittest.TestCase):
    """Tests that share a tenant of their own, and one console."""

    @classmethod
    def setUpClass(cls) -> None:
        cls.folder = Path(tempfile.mkdtemp())
        cls.addClassCleanup(shutil.rmtree, cls.folder)
        cls.cluster = Path(os.environ["CANDOR_CONFIG"]).parent
        cls.tenant = f"t-{uuid.uuid4().hex}"

    @classmethod
    def start_console(cls) -> None:
        """Serves a replica with the service's token, and signs in."""
        cls.replica = cls.folder / "replica"
        cls.replica.mkdir()
        (cls.replica / "approvers").write_text("\ufeff# Model risk\r\nrisk\r\nservice\r\n")
        cls.console = [CONSOLE, "--folder", str(cls.replica), "--entries", "512", *cls.service]
        served, cls.url, link = serve(cls.replica, *cls.service, entries=512)
        cls.addClassCleanup(served.wait)
        cls.addClassCleanup(served.send_signal, signal.SIGINT)
        cls.browser = urllib.request.build_opener(urllib.request.HTTPCookieProcessor())
        cls.get(link)

    @classmethod
    def write(cls, name: str, content: str) -> str:
        """Writes a file, and returns its path."""
        (cls.folder / name).write_text(content)
        return str(cls.folder / name)

    @classmethod
    def issue(cls, actor: str, rights: str = "audit,read,write") -> list[str]:
        """Issues a token, and returns the options that use it."""
        token = cls.folder / f"{actor}.token"
        options = ["--tenant", cls.tenant, "--actor", actor, "--rights", rights]
        tokens = str(cls.cluster / "tokens")
        run(CANDOR, "ops", "keys", "token", "--file", tokens, *options, "--out", str(token))
        config = (cls.cluster / "client.toml").read_text().replace('"acme"', f'"{cls.tenant}"')
        config = re.sub("token_file.*", f'token_file = "{token}"', config)
        config = re.sub("(checkpoint_file|misbehaviour_dir|tenant_key_file).*", "", config)
        config = config.replace('"policy"', f'"{cls.cluster}/policy"')
        return ["--config", cls.write(f"{actor}.toml", config)]

    @classmethod
    def await_token(cls, config: str) -> None:
        """Waits until every node has loaded a configuration's token."""
        until = time.monotonic() + TIMEOUT_S
        for endpoint in re.findall(r'"http://[^"]*"', re.search("endpoints = .*", config)[0]):
            single = re.sub("endpoints = .*", f"endpoints = [{endpoint}]", config)
            find = ["record", "find", "--kind", "model", "--config", cls.write("one.toml", single)]
            while (
                done := subprocess.run([CANDOR, *find], capture_output=True, check=False)
            ).returncode:
                assert time.monotonic() < until, done.stderr
                time.sleep(0.2)

    @classmethod
    def add(cls, records: list[dict], config: list[str]) -> str:
        """Imports records, and returns the command's output."""
        lines = "".join(json.dumps(dated(record)) + "\n" for record in records)
        return run(
            CANDOR, "record", "import", cls.write("records.jsonl", lines), *AS_GIVEN, *config
        )

    @classmethod
    def get(cls, path: str, form: dict | None = None) -> str:
        """Fetches a page, or submits a form."""
        data = urllib.parse.urlencode(form).encode() if form else None
        with cls.browser.open(urllib.request.Request(cls.url + path, data)) as page:
            return page.read().decode()

    def token(self) -> str:
        """Returns the session's form token."""
        return re.search(r'name="token" value="(\w+)"', self.get("/retention"))[1]

    def await_text(self, path: str, expected: str) -> None:
        """Waits until the served replica has caught up."""
        until = time.monotonic() + TIMEOUT_S
        while expected not in (page := text(self.get(path))):
            self.assertLess(time.monotonic(), until, page)
            time.sleep(0.2)

    def analyse(self, form: dict) -> str:
        """Runs an analysis of fairness, and returns the page with its result."""
        with self.browser.open(self.url + "/fairness", urllib.parse.urlencode(form).encode()) as to:
            path = to.url.removeprefix(self.url)
        self.await_text(path, "Compute rates")
        return text(self.get(path))

    def rows(self, *arguments: str) -> list[dict]:
        """Runs a command of the console, and returns its rows."""
        lines = stdout_of(*self.console, *arguments, "--output", "json").splitlines()
        return [json.loads(line) for line in lines]

    def report(self, *arguments: str) -> str:
        """Returns a report's text."""
        run(*self.console, "report", *arguments, "--out", str(self.folder / "report.html"))
        return text((self.folder / "report.html").read_text())


class Verdicts(TenantTest):
    """Violations and figures that were planted."""

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.service, cls.risk, anna = map(cls.issue, ["service", "risk", "anna@example.com"])
        cls.await_token(Path(anna[1]).read_text())

        rows = (f"{'approved' if at < 70 else 'declined'},0.{at:02}\r\n" for at in range(100))
        evaluation = cls.write("evaluation.csv", "\ufeffprediction,score\r\n" + "".join(rows))
        derive = ["reference", evaluation, "--bins", "prediction", "--low", "confidence=score"]
        reference = stdout_of(CANDOR, "model", *derive)
        terms = [cls.write("mandate.json", json.dumps(MANDATE))]
        terms += ["--reference", cls.write("reference.json", reference)]
        run(CANDOR, "model", "approve", "credit/1", *terms, *cls.risk)
        approval = {"model": "credit", "event": "deployment_approved", "mandate": MANDATE}
        failed = [{"metric": "auc", "value": 0.5, "passed": False}]
        cls.add([{**approval, "model_version": "failed", "evaluations": failed}], cls.risk)
        cls.add([{**approval, "model_version": "unlisted", "approver": "board"}], anna)
        cls.add([{**approval, "model_version": "own"}], cls.service)
        shared, significant = ({**GOOD, "decision": "shared"}, {"consequence": "significant"})
        cls.add(
            [
                {**GOOD, "decision": "good"},
                *({**GOOD, "decision": case, **change} for case, (_, change) in PLANTED.items()),
                {**shared, **significant, "person": "ada", "explanation": "Her income suffices."},
                {**shared, "person": "bo", "prediction": "refused", "explanation": "His debts."},
                {"decision": "shared", "kind": "outcome", "action": "bankruptcy-noted"},
                {"decision": "shared", "kind": "outcome", "action": "paid", "person": "ada"},
                {**GOOD, "decision": "approved-late", "timestamp": "2013-03-01T12:00:00Z", "n": 2},
                {"decision": "approved-late", "kind": "outcome", "action": "repaid"},
            ],
            cls.service,
        )
        cls.start_console()

    def test_timeline_console_and_auditor_name_the_same_violations(self) -> None:
        approvers = ["--approver", "risk", "--approver", "service"]
        export = str(self.folder / "export")
        run(CANDOR, "prove", "range", "--out", export, *self.service)
        audit = [str(Path(CANDOR).with_name("candor-audit")), "mandates", export, *approvers]
        audit += ["--trust", str(self.cluster / "policy"), "--output", "json"]
        audited = json.loads(stdout_of(*audit, code=4))["cases"]
        audited = {case["decision"]: case["judgement"] for case in audited}
        found = self.rows("findings", "cases", "--all")
        for case, question in [("good", None), *((c, q) for c, (q, _) in PLANTED.items())]:
            with self.subTest(case):
                show = [CANDOR, "record", "show", case, *approvers, "--output", "json"]
                judgement = json.loads(stdout_of(*show, *self.service))["judgement"]
                self.assertEqual(judgement, audited[case])
                keys = ("entry", "question", "answer", "reason")
                self.assertCountEqual(
                    [[row[key] for key in keys] for row in found if row["decision"] == case],
                    [[one[key] for key in keys] for one in judgement["findings"]],
                )
                failed = {one["question"] for one in judgement["findings"] if one["answer"] == "no"}
                self.assertEqual(failed, {question} - {None})
                verdict = "Governed? Yes." if question in (None, "usual") else "Governed? No."
                self.assertIn(verdict, text(self.get(f"/case?id={case}")))
                if question:
                    self.assertIn(f"id={case}", self.get(f"/findings?question={question}"))
        lead = text(self.get("/case?id=unapproved")).split("The five questions")[0]
        self.assertIn("Decided: “approved”", lead)
        self.assertIn("No approval of “credit” version “unapproved” is recorded.", lead)
        self.assertIn("Governed? No.", text(self.get("/")))
        self.assertIn("1 case. Governed? Yes.", self.report("--case", "good"))

        # A tampered export is not judged.
        entries = next(Path(export).glob("entries*"))
        entries.write_text(entries.read_text().replace("deported", "approved"))
        self.assertEqual(json.loads(stdout_of(*audit, code=1))["cases"], [])

    def test_a_later_record_changes_the_verdict_on_a_case_that_was_already_judged(self) -> None:
        self.add([{**GOOD, "decision": "reviewed"}], self.service)
        self.await_text("/findings?answer=yes", "reviewed")
        form = {"id": "reviewed", "action": "confirm", "form": "1"}
        page = self.get("/case", {**form, "prediction": "", "reason": "", "token": self.token()})
        self.assertIn("service confirmed the decision", text(page))
        self.await_text("/findings?answer=no", "`service` may not review")

    def test_periods_go_by_when_a_decision_occurred(self) -> None:
        report = self.report("--since", "2013-01-01", "--until", "2013-12-31", "--law", "soc-2")
        for expected in ("1 case. Governed? No.", "recorded late", "is not evidenced: 1."):
            self.assertIn(expected, report)
        # The outcome is from today, but the decision is not.
        found = self.rows("findings", "cases", "--since", "2014-01-01")
        warning = run(*self.console, "findings", "cases", "--since", "2014-01-01")
        self.assertIn("state an earlier time: 1, of which 1 with a violation", warning)
        self.assertNotIn("approved-late", {row["decision"] for row in found})

    def test_the_retention_page_warns_of_a_rule_that_matches_nothing(self) -> None:
        rules = self.replica / "retention.toml"
        self.addCleanup(rules.unlink)
        rules.write_text("[[rule]]\npreset = 'nhs'\nwhere = \"category = 'laon'\"\n")
        self.assertIn("the rule `nhs` matches no entry", text(self.get("/retention")))

    def test_a_report_on_a_person_withholds_the_records_of_others(self) -> None:
        evidence = self.folder / "evidence"
        options = ["--contents", "--law", "gdpr", "--evidence", str(evidence)]
        report = self.report("--person", "ada", *options)
        self.assertLess(report.index("Her income suffices."), report.index("Summary"))
        self.assertIn("the policy applied and the level of consequence: 1.", report)
        [file] = evidence.iterdir()
        for withheld in ("His debts", "refused", "anna@", "bankruptcy", "SOC 2", "without gaps"):
            self.assertNotIn(withheld, report + file.read_text())
        run(CANDOR, "verify", str(file), "--trust", str(self.cluster / "policy"))
        report = text(self.get("/report?person=ada&contents=1&law=eu-ai-act"))
        self.assertIn(
            "with the model's result, and an explanation or a reference to one: 1.", report
        )

    def test_rates_and_drift_match_the_counts(self) -> None:
        # Group, prediction, truth and the number of such decisions.
        cells = [("a", 1, 1, 100), ("a", 1, 0, 50), ("a", 0, 1, 25), ("a", 0, 0, 75)]
        cells += [("b", 1, 1, 40), ("b", 1, 0, 10), ("b", 0, 1, 60), ("b", 0, 0, 140)]
        cells += [("tiny", 1, 1, 3)]
        cases = [cell[:3] for cell in cells for _ in range(cell[3])]
        derived = ["--reference", str(self.folder / "reference.json"), *self.risk]
        run(CANDOR, "model", "approve", "rates/1", self.write("open.json", "{}"), *derived)
        rows = [
            f"r{at},{'approved' if prediction else 'declined'},{truth},{group}\n"
            for at, (group, prediction, truth) in enumerate(cases)
        ]
        file = self.write("rates.csv", "decision,prediction,repaid,ethnicity\n" + "".join(rows))
        options = ["--set", "model=rates", "--set", "model_version=1", "--ignore", "ethnicity"]
        options += ["--map", "outcome.truth=repaid"]
        run(CANDOR, "record", "import", file, *options, *self.service)
        options = ["--positive", "Approved", "--attribute", "ethnicity", "--groups", file]
        found = self.rows("fairness", "--model", "rates", *options)
        found = {row.get("group"): row for row in found if "month" not in row}
        self.assertEqual(set(found), {None, "a", "b"})
        keys = ("selection_rate", "accuracy", "false_positive_rate", "false_negative_rate")
        self.assertEqual([found["a"][key] for key in keys], [0.6, 0.7, 0.4, 0.2])
        self.assertEqual([found["b"][key] for key in keys], [0.2, 0.72, 10 / 150, 0.6])
        keys = ("ratio", "four_fifths", "not_compared")
        self.assertEqual([found[None][key] for key in keys], [0.2 / 0.6, "no", 3])
        (self.replica / "groups").mkdir()
        shutil.copy(file, self.replica / "groups")
        self.await_text(
            "/sql?sql=SELECT+COUNT(*)*1001+FROM+outcomes+WHERE+decision+LIKE+'r%25'", "503503"
        )
        form = {"positive": "approved", "attribute": "ethnicity", "token": self.token()}
        page = self.analyse({**form, "groups": "rates.csv"})
        self.assertIn("rates 1 a 250 60.00% 250 70.00% 40.00% 20.00%", page)
        with self.assertRaisesRegex(urllib.error.HTTPError, "422"):
            self.get("/fairness", {**form, "groups": file})
        [drift] = self.rows("drift", "--model", "rates")
        psi = sum((p - q) * math.log(p / q) for p, q in [(203 / 503, 0.7), (300 / 503, 0.3)])
        self.assertAlmostEqual(drift["psi"], psi)
        self.assertEqual(drift["drifted"], "yes")

    def test_protected_attributes_are_read_on_the_record_and_never_stored(self) -> None:
        people = [{"model": "m", "prediction": at % 4, "religion": "Jedi"} for at in range(20)]
        self.add([{**one, "decision": f"p{at}"} for at, one in enumerate(people)], self.service)
        self.await_text("/sql?sql=SELECT+COUNT(*)*1001+FROM+decisions+WHERE+model='m'", "20020")
        form = {"positive": "3", "attribute": "religion", "model": "m", "token": self.token()}
        self.assertIn("m Jedi 20 25.00%", self.analyse(form))
        is_read = """kind = 'content_search' AND line LIKE '%"entries":20,%'"""
        reads = f"SELECT COUNT(*) AS n FROM entries WHERE {is_read}"
        until = time.monotonic() + TIMEOUT_S
        while (count := self.rows("sql", reads)[0]["n"]) < 1 and time.monotonic() < until:
            time.sleep(0.2)
        self.assertEqual(count, 1)
        by_record = "SELECT COUNT(*) AS n FROM record_reads WHERE decision LIKE 'p%'"
        self.assertEqual(self.rows("sql", by_record), [{"n": 20}])
        # The files have every entry up to the newest once, and no attribute.
        stored = f"""SELECT COUNT(*) - MAX(seq), COUNT(*) FILTER (line LIKE '%Jedi%'),
            COUNT(*) FILTER ({is_read} AND tenant = '{self.tenant}')
            FROM '{self.folder}/copy/segments/*.parquet'"""
        copy = ["--folder", str(self.folder / "copy"), "--entries", "512"]
        run(CONSOLE, *copy, *self.service, "follow", "--once")
        self.assertEqual(duckdb.sql(stored).fetchall(), [(1, 0, 1)])

    def test_the_timeout_ends_a_query_that_is_still_being_planned(self) -> None:
        # Each level doubles the condition that the planner moves towards the table.
        sql = "SELECT seq AS n FROM entries"
        for _ in range(20):
            sql = f"SELECT n + n AS n FROM ({sql})"
        query = [*self.console, "sql", f"SELECT n FROM ({sql}) WHERE n > 1", "--timeout", "1"]
        done = subprocess.run(query, capture_output=True, text=True, timeout=60, check=False)
        self.assertIn("timed out after 1s", done.stderr)


class ErasableFields(TenantTest):
    """Readers of contents, on more cases than a period's report shows in detail."""

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.service = cls.issue("service")
        cls.await_token(Path(cls.service[1]).read_text())

        cls.notes = [f"Where is parcel {at:032x} now?" for at in range(52)]
        chat = {"person": "cy", "model": "chat", "prediction": "answered", "region": "north"}
        # The ledger's own JSON has no fractions, and contents do.
        chat["features"] = {"weight": 0.5}
        rows = [{**chat, "decision": f"c{at}", "note": note} for at, note in enumerate(cls.notes)]
        cls.add(rows, cls.service)
        cls.start_console()

    def setUp(self) -> None:
        self.await_text("/sql?sql=SELECT+COUNT(*)*1001+FROM+decisions", str(52 * 1001))

    def test_a_report_on_a_person_has_every_content_as_it_was_stored(self) -> None:
        report = self.report("--person", "cy", "--contents", "--no-proof")
        self.assertEqual([note for note in self.notes if note not in report], [])

    def test_a_fraction_does_not_hide_the_group_that_is_stored_beside_it(self) -> None:
        rows = self.rows("fairness", "--model=chat", "--positive=answered", "--attribute=region")
        self.assertIn("north", {row.get("group") for row in rows})


class GeneratedCases(TenantTest):
    """Every reader gives the result, review state and verdict that the generator expects."""

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.service, risk, anna = map(cls.issue, ["service", "risk", "anna"])
        cls.await_token(Path(anna[1]).read_text())
        mandate = cls.write("mandate.json", json.dumps(generated_cases.MANDATE))
        run(CANDOR, "model", "approve", "scorer/1", mandate, *risk)
        cls.start_gateway()

        cls.cases = generated_cases.generate(int(os.environ.get("SEED", "1")))
        cls.standing = [case for case in cls.cases if case.verdict]
        records = [
            {"subject": case.id, "kind": "decision", "fields": case.decision}
            for case in cls.standing
        ]
        cls.api("records", {"wait": True, "records": records})

        # Only an import can be retracted.
        wrong = [{"decision": case.id, **case.decision} for case in cls.cases if not case.verdict]
        entries = re.search(r"entries (\d+) to (\d+)", cls.add(wrong, cls.service)).groups()
        run(CANDOR, "record", "retract", *entries, "--approver=anna", "--reason=wrong", *anna)

        cls.add(
            [{"decision": case.id, **review} for case in cls.cases for review in case.reviews], anna
        )
        cls.start_console()

    @classmethod
    def start_gateway(cls) -> None:
        """Serves the JSON API with the service's token."""
        cls.port = free_port()
        config = cls.write("gateway.toml", f'listen = "127.0.0.1:{cls.port}"\n')
        environment = {**os.environ, "CANDOR_CONFIG": cls.service[1]}
        gateway = subprocess.Popen([CANDOR, "gateway", "--config", config], env=environment)
        cls.addClassCleanup(gateway.wait)
        cls.addClassCleanup(gateway.send_signal, signal.SIGINT)
        wait_for(cls.port)

    @classmethod
    def api(cls, path: str, body: dict | None = None) -> dict:
        """Calls the JSON API."""
        token = (cls.folder / "service.token").read_text().strip()
        request = urllib.request.Request(
            f"http://127.0.0.1:{cls.port}/candor/v1/{path}",
            json.dumps(body).encode() if body else None,
            {"Authorization": f"Bearer {token}", "Content-Type": "application/json"},
        )
        with urllib.request.urlopen(request) as response:
            return json.load(response)

    def setUp(self) -> None:
        reviews = sum(len(case.reviews) for case in self.cases)
        self.await_text("/sql?sql=SELECT+COUNT(*)*1001+FROM+reviews", str(reviews * 1001))

    def verify(self, file: str, policy: str = "policy") -> dict:
        """Returns the verdict on a file, which must be proved."""
        trust = ["--trust", str(self.cluster / policy)]
        return json.loads(stdout_of(CANDOR, "verify", file, *trust, "--output=json"))

    def assert_summary(self, summary: dict, case: generated_cases.Case) -> None:
        """Checks a case in the JSON form that all programs share."""
        found = (summary["result"], summary["ending"], summary["review_state"])
        self.assertEqual(found, (case.result, case.ending, case.review_state))

    def test_the_timeline_the_json_api_and_evidence_agree(self) -> None:
        evidence = str(self.folder / "evidence.json")
        for case in self.cases:
            with self.subTest(case):
                served = self.api(f"cases/{case.id}?approvers=risk")
                show = ["show", case.id, "--approver=risk", "--evidence", evidence, "--output=json"]
                shown = json.loads(stdout_of(CANDOR, "record", *show, *self.service))
                for reader in (served, shown):
                    self.assert_summary(reader["summary"], case)
                    if case.verdict:
                        self.assertEqual(rating(reader["judgement"]), case.verdict)

                # Evidence has no mandate, so it must not claim to know the review state.
                [ending] = self.verify(evidence)["endings"]
                self.assertEqual(
                    ending["case"], {**shown["summary"], "due": None, "review_state": None}
                )

    def test_the_pages_agree(self) -> None:
        for case in self.cases:
            with self.subTest(case):
                page = text(self.get(f"/case?id={case.id}"))
                self.assertEqual("awaits a human review" in page, case.review_state == "awaiting")
                self.assertRegex(page, f": “?{re.escape(case.ending)}”? ")
                if case.verdict:
                    self.assertIn(f"Governed? {RATINGS[case.verdict]}.", page)
                if case.overrides:
                    self.assertNotIn("No human review is recorded", page)

        for verdict in RATINGS:
            expected = {case.id for case in self.cases if case.verdict == verdict}
            self.assertEqual(linked_cases(self.get(f"/cases?verdict={verdict}")), expected)

    def test_the_saved_queries_the_queue_and_the_findings_agree(self) -> None:
        overridden = [case.id for case in self.cases for _ in range(case.overrides)]
        self.assertCountEqual(
            [row["decision"] for row in self.rows("query", "overrides")], overridden
        )

        violations = {
            row["decision"] for row in self.rows("findings", "cases") if row["answer"] == "no"
        }
        self.assertEqual(violations, {case.id for case in self.cases if case.verdict == "no"})

        awaiting = {case.id for case in self.cases if case.review_state == "awaiting"}
        self.assertCountEqual(
            [row["decision"] for row in self.rows("query", "waiting-for-review")], awaiting
        )
        self.assertEqual(linked_cases(self.get("/queries/waiting-for-review")), awaiting)

    def test_the_report_and_its_verdict_agree(self) -> None:
        page = self.report("--model", "scorer")
        changed = re.search(r"In (\d+), the reviewer changed", page)[1]
        self.assertEqual(int(changed), sum(case.overrides > 0 for case in self.cases))

        verdict = self.verify(str(self.folder / "report.html"), "witnessed.policy")
        summaries = {ending["subject"]: ending["case"] for ending in verdict["endings"]}
        ratings = {case["decision"]: rating(case) for case in verdict["cases"]}
        for case in self.cases:
            with self.subTest(case):
                row = re.search(rf"{case.id} \S+Z \S+Z scorer \d (.*?) (case-|Verify)", page)[1]
                answer = RATINGS.get(case.verdict, "Retracted")
                self.assertEqual(row, f"{case.ending} {case.review_state} {answer}")
                self.assert_summary(summaries[f"decision:{case.id}"], case)
                self.assertEqual(ratings[case.id], case.verdict)

    def test_exporting_a_proof_warns_of_a_later_override_or_retraction(self) -> None:
        receipt = str(self.folder / "receipt")
        for change in ("confirmed", r"overridden to \w+", "retracted"):
            case = next(
                case for case in self.cases if re.fullmatch(rf"\w+, then {change}", case.ending)
            )
            entry = str(self.api(f"cases/{case.id}")["records"][0]["entry"])
            for command in (
                ["prove", "receipt", entry, "--out", receipt],
                ["evidence", "renew", receipt],
                [
                    "prove",
                    "range",
                    "--from",
                    entry,
                    "--to",
                    entry,
                    "--out",
                    str(self.folder / case.id),
                ],
            ):
                with self.subTest(command):
                    warned = re.findall(
                        r"which changed `.*`: (.*)", run(CANDOR, *command, *self.service)
                    )
                    self.assertEqual(warned, [] if change == "confirmed" else [case.ending])


if __name__ == "__main__":
    unittest.main()
