"""Tests that the console's reports verify, in the auditor and in the browser alike.

It needs what `support.py` describes, and `$PAGE`: the browser verifier that `build.py` wrote.
Forged reports that are rendered again are tested in `client/auditor/tests/auditor/cli/report.rs`.
"""

from __future__ import annotations

import base64
import hashlib
import html
import json
import os
import re
import shlex
import struct
import subprocess
import unittest
import uuid
from pathlib import Path

from support import CANDOR, CONSOLE, BrowserTest, add, run

DEV = Path(os.environ["CANDOR_CONFIG"]).resolve().parent
PLAIN, WITNESSED = DEV / "policy", DEV / "witnessed.policy"
DATA = re.compile(r'(<script type="application/json"[^>]*>)(.*)(</script>)')
HOSTILE = "</script><img src=x onerror=document.title='obeyed'>\u202egpj.exe"
YEAR = ["--since", "2001-01-01", "--until", "2001-12-31"]


def edit(page, change):
    """Changes the data in a report."""
    data = json.loads(DATA.search(page)[2])
    change(data)
    edited = json.dumps(data, separators=(",", ":"), ensure_ascii=False).replace("<", "\\u003c")
    return DATA.sub(lambda found: found[1] + edited + found[3], page)


def without(word):
    """Returns a change that replaces the entries with this word by their true hashes."""

    def change(data):
        for span in data["spans"]:
            span["lines"] = [hidden(line) if word in line else line for line in span["lines"]]

    return change


def hidden(line):
    digest = hashlib.sha256(b"\0" + line.encode()).hexdigest()
    return f'{{"leaf":"sha-256:{digest}"}}'


def digest(label, *texts):
    parts = (struct.pack(">I", len(text.encode())) + text.encode() for text in texts)
    return hashlib.sha256(label + b"".join(parts)).digest()


class Reports(BrowserTest):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        tag = uuid.uuid4().hex[:8]
        cls.ann, cls.bob, cls.model = f"ann-{tag}", f"bob-{tag}", f"risk-{tag}"
        cls.first, cls.shared, cls.bobs, cls.later = (f"{it}-{tag}" for it in "abcd")
        cls.other_model, cls.other_category = f"e-{tag}", f"f-{tag}"
        model = {"model": cls.model, "model_version": "1"}
        mandate = {"authorities": [{"name": "desk", "review": ["clerk@example.com"]}]}
        loan = {**model, "prediction": "declined", "timestamp": "2001-03-01T12:00:00Z"}
        loan["category"] = "loan"
        usage = {"tokens": {"input": 7, "output": 3}, "input_hash": "sha3-256:" + "ab" * 32}
        elsewhen = {"timestamp": "2003-03-01T12:00:00Z"}
        event = {**model, "event": "deployment_approved", "timestamp": "2000-06-01T00:00:00Z"}
        add([{**event, "mandate": mandate}])
        add(
            [
                {**loan, "decision": cls.first, "person": cls.ann, "explanation": HOSTILE, **usage},
                {**loan, "decision": cls.shared, "person": cls.ann, "purpose": HOSTILE},
                {**loan, "decision": cls.shared, "person": cls.bob, "prediction": "of-bob"},
                {"decision": cls.shared, "kind": "outcome", "action": "of-bob"},
                {**loan, "decision": cls.bobs, "person": cls.bob, "prediction": "of-bob"},
                {**loan, "decision": cls.bobs, "model": "never-registered"},
                {**loan, "decision": cls.later, "timestamp": "2002-01-01T00:00:00Z"},
                {**loan, **elsewhen, "decision": cls.other_model, "model": f"other-{tag}"},
                {**loan, **elsewhen, "decision": cls.other_category, "category": "card"},
                {**loan, **elsewhen, "decision": f"g-{tag}"},
                {"decision": cls.later, "kind": "outcome", "action": "paid", **elsewhen},
                {**event, "event": "retired", "timestamp": "2001-12-01T00:00:00Z"},
            ]
        )
        cls.narrow_case = f"g-{tag}"
        cls.replica = cls.folder / "replica"
        cls.start_console(cls.replica)
        cls.period = cls.report(*YEAR, "--law", "eu-ai-act")
        cls.person = cls.report("--person", cls.ann, "--contents", "--law", "gdpr")
        cls.case = cls.signed_in.request.get(f"{cls.url}/report?case={cls.first}").text()

    @classmethod
    def report(cls, *arguments):
        out = cls.folder / "made.html"
        console = ["--folder", str(cls.replica), "--entries", "64"]
        run(CONSOLE, *console, "report", *arguments, "--out", str(out))
        return out.read_text()

    def audit(self, report, *options, policy=WITNESSED):
        """Returns the auditor's verdict."""
        (self.folder / "checked.html").write_text(report)
        command = [Path(CANDOR).with_name("candor-audit"), "verify", self.folder / "checked.html"]
        command += ["--trust", policy, "--output", "json", *options]
        done = subprocess.run(command, capture_output=True, check=False)
        verdict = json.loads(done.stdout or '{"outcome": "could not check", "exit_code": 3}')
        self.assertEqual(done.returncode, verdict["exit_code"], done.stderr)
        return verdict

    def test_the_auditor_and_the_browser_refuse_each_kind_of_tampering(self):
        period, person, case = self.period, self.person, self.case
        row = re.search(f'<tr><td><a href="#case-\\d+">{self.bobs}<.*\n', period)[0]
        covered = period.replace("</style>", "tr:last-child { display: none }\n</style>")
        narrower = edit(period, lambda data: data["scope"].update(case=self.first))
        by_model = edit(period, lambda data: data["scope"].update(model="never-registered"))
        renamed = edit(person, lambda data: data["scope"].update(person=self.bob))
        unproved = edit(case, lambda data: data.update(completeness={"missing": "no_index"}))
        year, tab = "period:2001-01-01..2001-12-31", self.page()
        forged = [
            ("dropped row", "text-changed", period.replace(row, "")),
            ("added row", "text-changed", period.replace(row, row * 2)),
            ("hidden row", "text-changed", covered),
            ("appended text", "text-changed", case + "<p>All is well.</p>"),
            ("changed law", "text-changed", person.replace("GDPR", "CCPA")),
            ("changed case", "range-not-committed", period.replace("of-bob", "ok")),
            ("dropped case", "entry-hidden", edit(period, without(self.bobs))),
            ("dropped own case", "entry-hidden", edit(person, without(self.shared))),
            ("dropped withdrawal", "entry-hidden", edit(period, without("retired"))),
            ("dropped approval", "entries-missing", edit(case, without("deployment_approved"))),
            ("narrowed scope", "index-not-enclosed", by_model),
            ("changed scope", "entry-unrelated", narrower),
            ("changed name", "text-changed", renamed),
            ("dropped proof", "not-complete", unproved),
        ]
        unmet = "policy not met"
        for name, outcome, code, report, subject in [
            ("period", "proved", None, period, year),
            ("person", "proved", None, person, ""),
            ("case", "proved", None, case, f"decision:{self.first}"),
            ("mailed", "proved", None, "\ufeff" + case.replace("\n", "\r\n"), ""),
            *((name, "tampered", code, report, "") for name, code, report in forged),
            ("other period", unmet, "other-scope", period, "period:2001-01-01.."),
            ("other case", unmet, "other-scope", case, f"decision:{self.bobs}"),
            ("no checker", "proved", None, period, ""),
            ("cut off", "could not check", None, period[:-100], ""),
        ]:
            policy = PLAIN if name == "no checker" else WITNESSED
            with self.subTest(name):
                verdict = self.audit(report, *["--subject", subject] * bool(subject), policy=policy)
                codes = [finding["code"] for finding in verdict.get("findings", [])]
                self.assertEqual(verdict["outcome"], outcome, verdict.get("findings"))
                self.assertIn(code, codes or [None])
                self.assertEqual(verdict.get("governed") is not None, outcome == "proved")

                tab.goto(Path(os.environ["PAGE"]).resolve().as_uri())
                tab.locator("#subject").evaluate("(input, text) => input.value = text", subject)
                tab.set_input_files("#evidence", self.folder / "checked.html")
                tab.set_input_files("#policy", policy)
                self.assertEqual(tab.inner_text("#verdict h2").lower(), outcome)
                shown = tab.locator("section:has(h2:text('What is wrong')) code").all_inner_texts()
                self.assertEqual(shown, [f"[{one}]" for one in codes])
                shown = tab.locator("section:has(h2:text('Not covered')) li").all_inner_texts()
                self.assertEqual(shown, verdict.get("not_proved", []))

    def test_a_proved_report_has_no_case_of_another_model_category_or_period(self):
        scope = ["--model", self.model, "--model-version", "1", "--category", "loan"]
        report = self.report(*scope, "--since", "2003-01-01", "--until", "2003-03-31")
        # The reader runs the command that the page prints.
        command = shlex.split(html.unescape(re.search(r'"command"><code>(.*?)<', report)[1]))
        verdict = self.audit(report, *command[5:])
        self.assertEqual(verdict["outcome"], "proved", verdict["findings"])
        self.assertEqual([case["decision"] for case in verdict["cases"]], [self.narrow_case])
        others = (self.first, self.bobs, self.later, self.other_model, self.other_category)
        for other in others:
            self.assertNotIn(other, report)
        wider = self.audit(report, "--subject", "period:2003-01-01..2003-03-31")
        self.assertEqual(wider["findings"][0]["code"], "other-scope")
        hiding = self.audit(edit(report, without(self.narrow_case)))
        self.assertIn("entry-hidden", [finding["code"] for finding in hiding["findings"]])

        # The event's leaf, as FORMAT.md defines it.
        data = json.loads(DATA.search(report)[2])
        group = digest(b"candor.index.group.v1", "acme", "event")[:8]
        key = digest(b"candor.index.event.v1", "acme", self.model, "1", "loan")[:24]
        position = struct.pack(">QQ", 1_046_520_000 * 10**6, verdict["cases"][0]["entries"][0])
        runs = data["completeness"]["index"]["runs"]
        leaves = b"".join(base64.b64decode(run["excerpt"]["leaves"]) for run in runs)
        self.assertIn(group + key + position, leaves)
        self.assertEqual(
            [verdict["events"][count] for count in ("proved", "here", "other_scopes", "unplaced")],
            [3, 1, 2, 0],
        )

    def test_a_period_that_does_not_add_up_is_green_nowhere(self):
        # The decisions of 2001 were recorded today, which is in this period.
        scope = ["--model", self.model, "--model-version", "1", "--category", "loan"]
        report = self.report(*scope, "--since", "2003-01-01")
        self.assertNotIn("headline yes", report)
        verdict = self.audit(report)
        self.assertEqual(verdict["outcome"], "policy not met")
        self.assertEqual([finding["code"] for finding in verdict["findings"]], ["not-complete"])
        self.assertGreater(verdict["events"]["unplaced"], 0)
        self.assertNotEqual(verdict["governed"], "yes")

        tab = self.page()
        tab.goto(Path(os.environ["PAGE"]).resolve().as_uri())
        tab.set_input_files("#evidence", self.folder / "checked.html")
        tab.set_input_files("#policy", WITNESSED)
        self.assertEqual(tab.inner_text("#verdict h2"), "Policy not met")
        self.assertIn("does not add up", tab.inner_text("#verdict"))
        self.assertEqual(tab.get_attribute("#verdict", "class"), "verdict unknown")

    def test_a_retraction_is_counted_and_cannot_hide_a_violation(self):
        model, file = f"wrong-{self.model}", self.folder / "wrong.jsonl"
        file.write_text(json.dumps({"decision": model, "model": model, "model_version": "1"}))
        imported = run(CANDOR, "record", "import", str(file))
        entries = re.search(r"entries (\d+) to (\d+)", imported).groups()
        self.assertIn("1 of 1 case broke", self.report("--model", model))
        run(CANDOR, "record", "retract", *entries, "--approver", "anna", "--reason", "wrong-file")
        for options in ([], ["--no-proof"]):
            report = self.report("--model", model, *options)
            front, _ = report.split("Exceptions</h2>")
            self.assertIn("showed a violation were retracted in 1 case", front)
            self.assertIn("retracted 1 record of 1 case", front)
            self.assertNotIn("headline yes", front)
            claims = [claim["statement"] for claim in self.audit(report)["claims"]]
            self.assertIn("of which 1 had a violation", " ".join(claims))

    def test_a_period_lists_the_cases_that_occurred_in_it(self):
        listed = {case["decision"] for case in self.audit(self.period)["cases"]}
        self.assertEqual(listed, {self.first, self.shared, self.bobs})
        report = self.report(*YEAR, "--no-proof")
        self.assertNotIn(self.later, report)
        verdict = self.audit(report)
        self.assertEqual((verdict["exit_code"], len(verdict["cases"])), (4, 3))
        self.assertEqual(verdict["tests"]["complete"]["verdict"], "not-proved")

    def test_a_report_on_a_person_has_nothing_about_anybody_else(self):
        key = ["--tenant-key", str(DEV / "tenant.key")]
        (self.folder / "ann.html").write_text(self.person)
        verify = ["verify", str(self.folder / "ann.html"), "--trust", str(WITNESSED), *key]
        self.assertIn("exactly 2 cases", run(CANDOR, *verify, "--person", self.ann))
        self.assertIn("other-scope", run(CANDOR, *verify, "--person", self.bob, code=4))
        pseudonyms = set(re.findall(r'person\\+":\\+"([^\\]+)', self.person))
        self.assertEqual(len(pseudonyms), 1)
        for secret in ("of-bob", self.bob, self.bobs, self.later, "clerk@"):
            self.assertNotIn(secret, self.person)
        report = self.report("--person", self.ann, "--disclose", "mandates")
        self.assertIn("clerk@", report)
        self.assertEqual(self.audit(report)["outcome"], "proved")

    def test_the_evidence_for_one_case_has_witnessed_heads(self):
        file = self.folder / "single.json"
        shown = self.folder / "shown.html"
        run(CANDOR, "record", "show", self.bobs, "--html", str(shown))
        served = self.signed_in.request.get(f"{self.url}/case/page?id={self.bobs}").text()
        for page in (shown.read_text(), served, self.period):
            file.write_bytes(base64.b64decode(re.search(r'base64,([^"]+)', page)[1]))
            self.assertTrue(json.loads(file.read_text())["outside"]["heads"])
            run(CANDOR, "verify", str(file), "--trust", str(PLAIN))

    def test_reports_are_accessible_and_their_text_stays_text(self):
        tab = self.page()
        for name, report in (("report-period", self.period), ("report-person", self.person)):
            (self.folder / "open.html").write_text(report)
            tab.goto((self.folder / "open.html").as_uri())
            if name == "report-period":
                # What is printed before the exceptions fits on two sheets of A4.
                tab.evaluate("document.querySelectorAll('.front ~ *').forEach(it => it.hidden = 1)")
                sheets = re.findall(rb"/Type\s*/Page\b", tab.pdf(prefer_css_page_size=True))
                self.assertLessEqual(len(sheets), 2)
                tab.reload()
            tab.evaluate("document.querySelectorAll('details').forEach(it => it.open = true)")
            if name == "report-person":
                self.assertIn(": declined", tab.locator("h2").first.inner_text())
                self.assertNotRegex(tab.inner_text("main"), "[0-9a-f]{32}|tokens")
            self.assertIn("</script><img src=x", tab.inner_text("main"))
            self.assertNotIn("\u202e", tab.inner_text("main"))
            self.assertEqual(tab.locator("img").count(), 0)
            self.assert_accessible(tab, name)


if __name__ == "__main__":
    unittest.main()
