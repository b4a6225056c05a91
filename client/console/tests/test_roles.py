"""Tests roles and the forms that know the mandate, with several people in one console.

It needs the same cluster and programs as `test_verdicts.py`.
"""

from __future__ import annotations

import html
import json
import re
import subprocess
import unittest
import urllib.error
import urllib.request
from pathlib import Path

from support import CANDOR, CONSOLE, run, stdout_of
from test_verdicts import TenantTest, text

MANDATE = {
    "requires": {"fields": ["prediction"]},
    "bounds": [
        {"field": "prediction", "one_of": ["approved", "declined"]},
        {"field": "confidence", "min": 0.7, "review_within_hours": 48},
    ],
    "authorities": [{"name": "desk", "decide": ["service"], "review": ["anna"]}],
}


class Roles(TenantTest):
    """The console's file lists `risk` and `service`. The roles name others."""

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.root = cls.issue("root", "read,write,admin")
        cls.configs = {actor: cls.issue(actor) for actor in ("service", "board", "chair", "anna")}
        cls.service = cls.configs["service"]
        cls.await_token(Path(cls.configs["anna"][1]).read_text())
        for actor in ("board", "chair"):
            run(CANDOR, "role", "grant", "approve", actor, *cls.root)
        cls.start_console()

    def sign_in(self, actor: str) -> None:
        type(self).browser = urllib.request.build_opener(urllib.request.HTTPCookieProcessor())
        self.get("/sign-in", {"token": (self.folder / f"{actor}.token").read_text().strip()})

    def submit(self, path: str, action: str, /, **typed: str) -> str:
        """Submits a page's form, and returns the text of the next page, also of a refusal."""
        form = re.search(rf'(?s)<form action="{action}" method="post".*?</form>', self.get(path))
        hidden = re.findall(r'type="hidden" name="([^"]*)" value="([^"]*)"', form[0])
        fields = {name: html.unescape(value) for name, value in hidden}
        try:
            return text(self.get(action, {**fields, **typed}))
        except urllib.error.HTTPError as refusal:
            return text(refusal.read().decode())

    def approve(self, model: str, actor: str, mandate: dict) -> None:
        terms = self.write("mandate.json", json.dumps(mandate))
        run(CANDOR, "model", "approve", f"{model}/1", terms, *self.configs[actor])

    def decide(self, case: str, model: str, **fields: object) -> None:
        decision = {"model": model, "model_version": "1", "prediction": "declined"}
        record = self.write("record.json", json.dumps({**decision, "confidence": 0.9, **fields}))
        run(CANDOR, "record", "add", case, "--json", record, *self.service)

    def verdict(self, case: str) -> str:
        shown = stdout_of(CANDOR, "record", "show", case, *self.service)
        return re.search(r"Governed\? ([^.]*)", shown)[1]

    def test_every_reader_keeps_the_approval_of_somebody_who_has_left(self) -> None:
        self.approve("kept", "board", MANDATE)
        self.decide("kept-1", "kept")
        run(CANDOR, "role", "revoke", "approve", "board", *self.root)
        self.addCleanup(run, CANDOR, "role", "grant", "approve", "board", *self.root)
        self.approve("late", "board", MANDATE)
        self.decide("late-1", "late")

        self.assertEqual([self.verdict("kept-1"), self.verdict("late-1")], ["Yes", "No"])
        self.assertIn("Governed? Yes.", text(self.get("/case?id=kept-1")))
        self.await_text("/findings?answer=no", "without the role")
        self.assertNotIn("candor.roles", self.get("/cases"))

        export = str(self.folder / "export")
        run(CANDOR, "prove", "range", "--out", export, *self.service)
        auditor = str(Path(CANDOR).with_name("candor-audit"))
        options = ["--trust", str(self.cluster / "policy"), "--output", "json"]
        audited = json.loads(stdout_of(auditor, "mandates", export, *options, code=4))["cases"]
        governed = {case["decision"]: case["judgement"]["governed"] for case in audited}
        self.assertEqual([governed["kept-1"], governed["late-1"]], ["yes", "no"])

        for scope in (["--case", "kept-1"], ["--model", "kept"]):
            report = self.report(*scope)
            self.assertIn("1 case. Governed? Yes.", report)
            self.assertRegex(report, r"approve board \S+ by root \S+ by root")
            verify = [auditor, "verify", str(self.folder / "report.html"), *options]
            for approver, is_refused in (("board", False), ("chair", True)):
                command = [*verify, "--approver", approver]
                verdict = subprocess.run(command, capture_output=True, text=True, check=False)
                self.assertEqual("other-approver" in verdict.stdout, is_refused, verdict.stdout)
                self.assertNotRegex(verdict.stdout, "entry-unrelated|entries-missing|text-changed")

    def test_a_report_is_governed_only_after_an_officer_has_placed_its_strays(self) -> None:
        self.approve("stray", "chair", MANDATE)
        self.decide("stray-1", "stray")
        self.decide("stray-2", "Stray")
        report = self.report("--model", "stray")
        self.assertIn("1 further event may belong in this report.", report)
        self.assertIn("1 case. Governed? Not evidenced.", report)

        finding = re.search(r"has closed the finding (\w+)", report)[1]
        resolve = ["findings", "resolve", finding, "--remedy=cause_fixed", "--note=A typing error."]
        run(CONSOLE, "--folder", str(self.folder / "officer"), *self.configs["anna"], *resolve)
        report = self.report("--model", "stray")
        self.assertIn("1 case. Governed? Yes.", report)
        self.assertIn("anna resolved the finding", report)
        self.assertRegex(report, r"chair [0-9a-f]{16} [\w, ]+ whoever edits the nodes' token file")

    def test_neither_console_nor_report_counts_the_deciders_own_resolution(self) -> None:
        self.approve("wild", "chair", MANDATE)
        self.decide("wild-1", "wild", prediction="deported")
        self.await_text("/case?id=wild-1", "Governed? No.")
        self.await_text("/findings", "wild")
        finding = re.search(r"/finding\?id=([\w-]+)", self.get("/case?id=wild-1"))[1]
        self.sign_in("service")
        page = f"/finding?id={finding}"
        refusal = self.submit(page, "/findings", step="no_change", note="Fine.")
        self.assertIn("cannot close its finding", refusal)

        # The nodes admit the step from another program.
        basis = re.search(rf'name="{finding}" value="b(\w+)"', self.get(page))[1]
        step = {"finding": finding, "finding_kind": "violation", "step": "accept", "basis": basis}
        fields = [f"--field={name}={value}" for name, value in step.items()]
        config = Path(self.service[1]).read_text()
        permanent = f"permanent_fields = {json.dumps(list(step))}"
        config = self.write("steps.toml", f"{permanent}\n{config}")
        run(CANDOR, "record", "add", "wild-1", "--kind=finding_step", *fields, "--config", config)
        self.await_text(page, "This does not count")
        self.assertIn("Violation Open", text(self.get(page)))
        report = self.report("--case", "wild-1")
        self.assertIn("Still open: 1.", report)
        self.assertIn("but made the decision", report)

    def test_the_review_form_shows_its_consequence_and_asks_before_a_violation(self) -> None:
        self.approve("unsure", "chair", MANDATE)
        self.decide("unsure-1", "unsure", confidence=0.5)
        page = "/case?id=unsure-1"

        self.sign_in("chair")
        self.assertIn("permanent violation", text(self.get(page)))
        refusal = self.submit(page, "/case", action="confirm")
        self.assertRegex(refusal, "Record it as a violation Nothing was recorded.*may not review")

        self.sign_in("anna")
        form = self.get(page)
        self.assertIn("from “Not evidenced” to “Yes”", text(form))
        self.assertRegex(form, r'name="result" value="approved"')
        override = {"action": "override", "reason": "Her income suffices."}
        self.assertIn("aproved", self.submit(page, "/case", **override, prediction="aproved"))
        self.assertEqual(self.verdict("unsure-1"), "Not evidenced")
        self.submit(page, "/case", **override, prediction="approved")
        self.assertEqual(self.verdict("unsure-1"), "Yes")

        self.submit(page, "/case", **override, prediction="x", **{"despite-violation": "yes"})
        self.assertEqual(self.verdict("unsure-1"), "No")

    def test_a_required_document_counts_on_the_models_page_as_in_a_verdict(self) -> None:
        self.approve("filed", "chair", {"requires": {"documents": ["impact_assessment"]}})
        page = "/model?name=filed&version=1"
        document = {"kind": "impact_assessment", "digest": "a" * 64}
        self.sign_in("anna")
        self.await_text(page, "document missing")
        self.submit(page, "/model/document", **document)
        self.assertNotIn("document missing", text(self.get(page)))

        run(CANDOR, "role", "grant", "evaluate", "board", *self.root)
        self.approve("unfiled", "chair", {"requires": {"documents": ["impact_assessment"]}})
        fields = ["event=document_added", "document_kind=impact_assessment"]
        fields = [f"--field={field}" for field in [*fields, f"document_digest=sha-256:{'a' * 64}"]]
        run(
            CANDOR,
            "record",
            "add",
            "model:unfiled/1",
            "--kind=model",
            *fields,
            *self.configs["anna"],
        )
        page = "/model?name=unfiled&version=1"
        self.await_text(page, "by anna")
        self.assertIn("document missing", text(self.get(page)))
        self.assertNotIn("Add a document", self.get(page))

    def test_a_second_approver_completes_an_approval_and_can_withdraw_it(self) -> None:
        requires = {"fields": ["prediction"], "approvers": 2}
        self.approve("joint", "board", {**MANDATE, "requires": requires})
        self.decide("joint-1", "joint")
        page = "/model?name=joint&version=1"

        self.sign_in("anna")
        self.await_text(page, "awaiting an approver")
        self.assertNotRegex(self.get(page), "/model/(countersign|withdraw)")

        self.sign_in("chair")
        self.submit(page, "/model/countersign", confirmed="yes")
        self.await_text(page, "joint version 1 approved")
        self.decide("joint-2", "joint")

        self.assertIn("Nothing was recorded", self.submit(page, "/model/withdraw"))
        self.submit(page, "/model/withdraw", confirmed="yes")
        self.await_text(page, "joint version 1 rolled back")
        self.decide("joint-3", "joint")
        verdicts = [self.verdict(f"joint-{number}") for number in (1, 2, 3)]
        self.assertEqual(verdicts, ["No", "Yes", "No"])


if __name__ == "__main__":
    unittest.main()
