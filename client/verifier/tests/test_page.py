"""Compares the verdicts of the browser verifier with those of `candor audit`, in Chromium.

Start `candor dev` and set `$CANDOR_CONFIG` to its `client.toml`. `$CANDOR` is the program, `$PAGE`
the file that `build.py` wrote, `$AXE` is `axe.min.js` from `axe-core`, and `$CHROMIUM` the browser.
With `$SHOTS`, screenshots go to that directory.
"""

import json
import os
import subprocess
import tempfile
import unittest
import uuid
from pathlib import Path

from playwright.sync_api import expect, sync_playwright

CANDOR = os.environ.get("CANDOR", "candor")
DEV = Path(os.environ["CANDOR_CONFIG"]).resolve().parent
PLAIN, WITNESSED = DEV / "policy", DEV / "witnessed.policy"
VECTORS = Path(__file__).resolve().parents[3] / "ledger/tests/vectors/note.json"
HOSTILE = "<img src=x onerror=document.title='obeyed'>\u202egpj.exe"
TESTS = ["tamper_evident", "independently_verifiable", "complete"]
TIMEOUT_MS = 600_000

DROP = """files => {
    const dataTransfer = new DataTransfer();
    for (const text of files) dataTransfer.items.add(new File([text], "file"));
    document.body.dispatchEvent(new DragEvent("drop", { dataTransfer, bubbles: true }));
}"""


def candor(*arguments):
    done = subprocess.run([CANDOR, *map(str, arguments)], capture_output=True, check=False)
    assert done.returncode == 0, (arguments, done.stdout, done.stderr)


class Verifier(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        directory = tempfile.TemporaryDirectory()
        cls.addClassCleanup(directory.cleanup)
        cls.dir = Path(directory.name)
        cls.make_files()
        playwright = sync_playwright().start()
        cls.addClassCleanup(playwright.stop)
        browser = playwright.chromium.launch(
            executable_path=os.environ.get("CHROMIUM"), args=["--no-sandbox"]
        )
        cls.context = browser.new_context(offline=True)
        cls.context.set_default_timeout(TIMEOUT_MS)
        expect.set_options(timeout=TIMEOUT_MS)

    @classmethod
    def make_files(cls):
        cls.loan = f"loan-{uuid.uuid4().hex}"
        subject, file = f"decision:{cls.loan}", cls.dir.joinpath
        fields = ["model=risk", "prediction=declined", f"purpose={HOSTILE}"]
        candor("record", "add", cls.loan, *(f"--field={field}" for field in fields))
        candor("evidence", subject, "--no-anchors", "--out", file("good"))
        find = ["record", "find", "--wait-for-witness", "--decision"]
        candor(*find, cls.loan, "--evidence", file("complete"))
        candor(*find, f"no-{cls.loan}", "--evidence", file("absent"))
        candor("evidence", subject, "--wait-for-witness", "--out", file("witnessed"))
        good, complete = file("good").read_text(), json.loads(file("complete").read_text())
        complete["entries"] = [it for it in complete["entries"] if cls.loan not in it["line"]]
        stamped = json.loads(file("witnessed").read_text())
        head = stamped["outside"]["heads"][0]
        stamped["outside"]["timestamps"] = [{**head, "token": "AAAA"}]
        for name, text in {
            "tampered": good.replace("declined", "approved"),
            "saved": "\ufeff" + json.dumps(json.loads(good), indent=2).replace("\n", "\r\n"),
            "truncated": good[:1000],
            "hostile": json.dumps({**json.loads(good), "origin": HOSTILE, "tenant": HOSTILE}),
            "omitting": json.dumps(complete),
            "stamped": json.dumps(stamped),
            "foreign.policy": json.loads(VECTORS.read_text())["policy"],
        }.items():
            file(name).write_text(text)

    def setUp(self):
        self.page = self.context.new_page()
        self.addCleanup(self.page.close)
        self.requests, self.errors = [], []
        self.page.on("request", lambda request: self.requests.append(request.url))
        self.page.on("console", lambda message: self.errors.append(message.text))
        self.page.on("pageerror", lambda error: self.errors.append(str(error)))
        self.url = Path(os.environ["PAGE"]).resolve().as_uri()
        self.page.goto(self.url)

    def choose(self, evidence, policy, subject="", complete=False):
        """Fills in a new page, and returns the outcome that it shows."""
        self.page.goto(self.url)
        self.page.get_by_text("State what you asked for").click()
        self.page.get_by_label("Subject").fill(subject)
        self.page.get_by_label("Require proof").set_checked(complete)
        self.page.get_by_label("Evidence", exact=True).set_input_files(self.dir / evidence)
        self.page.get_by_label("Your trust policy").set_input_files(policy)
        return self.page.locator("#verdict h2").inner_text().lower()

    def texts(self, section, selector):
        within = self.page.locator("section", has=self.page.get_by_role("heading", name=section))
        return within.locator(selector).all_inner_texts()

    def test_the_page_gives_the_verdicts_of_the_auditor_and_loads_nothing(self):
        foreign, subject = self.dir / "foreign.policy", f"decision:{self.loan}"
        for outcome, evidence, policy, asked in [
            ("proved", "good", PLAIN, {"subject": subject}),
            ("proved", "saved", PLAIN, {}),
            ("proved", "witnessed", WITNESSED, {}),
            ("proved", "complete", WITNESSED, {"subject": subject, "complete": True}),
            ("proved", "absent", WITNESSED, {}),
            ("tampered", "tampered", PLAIN, {}),
            ("tampered", "omitting", WITNESSED, {}),
            ("policy not met", "good", foreign, {}),
            ("policy not met", "complete", foreign, {}),
            ("policy not met", "good", WITNESSED, {}),
            ("policy not met", "good", PLAIN, {"subject": "decision:other"}),
            ("policy not met", "good", PLAIN, {"complete": True}),
            ("proved", "complete", PLAIN, {}),
            ("policy not met", "complete", PLAIN, {"complete": True}),
            ("policy not met", "absent", WITNESSED, {"subject": subject}),
            ("could not check", "truncated", PLAIN, {}),
            ("could not check", "good", self.dir / "good", {}),
        ]:
            with self.subTest(evidence=evidence, policy=policy.name, asked=asked):
                self.assertEqual(self.choose(evidence, policy, **asked), outcome)
                self.compare_with_auditor(outcome, self.dir / evidence, policy, **asked)
        self.assertEqual(set(self.requests), {self.url})
        self.assertEqual(self.errors, [])

    def compare_with_auditor(self, outcome, evidence, policy, subject=None, complete=False):
        command = [CANDOR, "verify", evidence, "--trust", policy, "--output", "json"]
        command += ["--subject", subject] * bool(subject) + ["--require", "complete"] * complete
        done = subprocess.run(command, capture_output=True, check=False)
        if outcome == "could not check":
            self.assertEqual(done.returncode, 3)
            return
        report = json.loads(done.stdout)
        self.assertEqual(report["outcome"], outcome)
        codes = [f"[{finding['code']}]" for finding in report["findings"]]
        self.assertEqual(self.texts("What is wrong", "code"), codes)
        tests = [report["tests"][name] for name in TESTS]
        verdicts = [test["verdict"].replace("_", " ").replace("-", " ") for test in tests]
        if outcome == "proved":
            verdicts = [verdict.replace("not proved", "not claimed") for verdict in verdicts]
        shown = [word.lower().rstrip(":") for word in self.texts("The three tests", "strong")]
        self.assertEqual(shown, verdicts)
        reasons = [reason for test in tests for reason in test["reasons"]]
        reasons = [it.replace(" and 0 outside witnesses", "") for it in reasons]
        reasons = [it for it in reasons if not it.startswith("nobody outside the operator")]
        self.assertEqual(self.texts("The three tests", "li"), reasons)
        self.assertIn(report["question"]["text"], self.page.inner_text("#verdict"))
        self.assertEqual(self.texts("Limits of this verdict", "li"), report["caveats"])

    def test_dropped_files_are_checked_and_their_text_stays_text(self):
        self.page.evaluate(DROP, [PLAIN.read_text(), (self.dir / "good").read_text()])
        verdict = self.page.get_by_role("status")
        expect(verdict).to_contain_text("the operator alone could have made this ledger")
        self.page.get_by_text("Show the entries").click()
        self.assertIn("<img src=x", self.page.inner_text("#report"))
        self.page.evaluate(DROP, [(self.dir / "hostile").read_text()])
        expect(self.page.locator("dl")).to_contain_text("<img src=x")
        self.assertNotEqual(self.page.inner_text("#verdict h2"), "Proved")
        self.assertNotIn("\u202e", self.page.text_content("main"))
        self.assertEqual(self.page.locator("img").count(), 0)
        self.assertEqual(self.errors, [])

    def test_the_page_is_accessible_and_names_what_it_cannot_check(self):
        for evidence, scheme, width in [
            ("stamped", "light", 1280),
            ("tampered", "dark", 1280),
            ("good", "dark", 320),
        ]:
            with self.subTest(evidence=evidence):
                self.page.emulate_media(color_scheme=scheme)
                self.page.set_viewport_size({"width": width, "height": 900})
                self.choose(evidence, WITNESSED)
                warning = "cannot check the file's time stamps"
                self.assertEqual(warning in self.page.inner_text("#verdict"), evidence == "stamped")
                # The page blocks other scripts, so inject axe through the debugger.
                self.page.evaluate(Path(os.environ["AXE"]).read_text() + "; 0")
                found = self.page.evaluate("axe.run()")["violations"]
                self.assertEqual([(one["id"], one["nodes"]) for one in found], [])
                overflow = "document.documentElement.scrollWidth - innerWidth"
                self.assertLessEqual(self.page.evaluate(overflow), 0)
                if shots := os.environ.get("SHOTS"):
                    self.page.screenshot(path=f"{shots}/{evidence}.png", full_page=True)


if __name__ == "__main__":
    unittest.main()
