"""Does a compliance officer's tasks in a browser, and checks their effect with the CLI.

`support.py` describes the set-up. The cluster must run its anchor and watcher. All data is
synthetic.
"""

from __future__ import annotations

import contextlib
import functools
import hashlib
import http.server
import json
import os
import re
import signal
import subprocess
import threading
import unittest
import uuid
from collections.abc import Callable, Iterator
from pathlib import Path
from subprocess import DEVNULL

from playwright.sync_api import BrowserContext, Locator, Page
from support import AS_GIVEN, CANDOR, BrowserTest, press, run, serve, text, wait_until

CLUSTER = Path(os.environ["CANDOR_CONFIG"]).parent
GUIDE = (Path(__file__).parents[3] / "docs/guides/officer.md").read_text()
OLD = "2020-01-01T00:00:00Z"
TSA_CONFIG = """[tsa]
default_tsa = it
[it]
serial = serial
default_policy = 1.2.3.4
signer_cert = tsa.pem
signer_key = tsa.key
signer_digest = sha256
digests = sha256
"""


def prescribed_rights() -> dict[str, list[str]]:
    """Reads the guide's table: for each step of each task, the least rights that it allows."""
    base, rows = re.search(r"besides `(\w+)` \|\n.*\n((?:\|.*\n)+)", GUIDE).groups()
    tasks = {}
    for row in rows.splitlines():
        _, title, _, needed, _ = row.split("|")
        steps = [re.findall(r"`(\w+)`", step)[:1] for step in needed.split(";")]
        # The right `admin` stands in for the role.
        base_rights = [base, "admin"] if "administrator" in needed else [base]
        tasks[re.search(r"\[(.*)\]", title)[1]] = [",".join(base_rights + step) for step in steps]
    return tasks


TASKS = prescribed_rights()
TESTED_TASKS: set[str] = set()
HOLD = "Set a legal hold"
FINDING = "Assign, resolve or accept a finding"
OFFICERS = sorted({rights for steps in TASKS.values() for rights in steps})
TOKENS = {
    **{rights: ("dpo", rights) for rights in OFFICERS},
    "console": ("console", "audit,write"),
    "application": ("console", "read,write"),
    "reader": ("viewer", "read"),
    "viewer": ("viewer", "audit"),
}
"""The actor and the rights of each token. An officer's is named by its rights."""


def task(title: str) -> Callable:
    """Runs a test with exactly the token that the guide prescribes for a task."""
    TESTED_TASKS.add(title)

    def decorate(test: Callable) -> Callable:
        @functools.wraps(test)
        def as_officer(self: Tasks) -> None:
            with self.using(TASKS[title][0]):
                test(self)

        return as_officer

    return decorate


def fields(form: Locator) -> dict[str, str]:
    """Returns what a form would send."""
    return form.evaluate("form => Object.fromEntries(new FormData(form))")


def item(page: Page, title: str) -> str:
    """Returns an item of a checklist, beginning with its status."""
    heading = page.get_by_role("heading", name=title, exact=True)
    return text(page.locator(".checklist > li", has=heading))


class Authority(http.server.BaseHTTPRequestHandler):
    """A time-stamp authority made of `openssl ts`."""

    def do_POST(self) -> None:
        """Responds with a token."""
        folder = self.server.folder
        (folder / "query").write_bytes(self.rfile.read(int(self.headers["content-length"])))
        reply = ["openssl", "ts", "-reply", "-config", "tsa.cnf", "-queryfile", "query"]
        token = subprocess.run(reply, cwd=folder, capture_output=True, check=True).stdout
        self.send_response(200)
        self.send_header("content-length", str(len(token)))
        self.end_headers()
        self.wfile.write(token)

    def log_message(self, *_: object) -> None:
        """Logs nothing."""


class Tasks(BrowserTest):
    """Tests that share a tenant of their own. The signed-in user is `dpo`."""

    rights = ""

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.tenant = f"t-{uuid.uuid4().hex[:8]}"
        for name in TOKENS:
            cls.issue(name)
        config = (cls.folder / "viewer.toml").read_text()
        for endpoint in re.findall(r'"http://[^"]*"', re.search("endpoints = .*", config)[0]):
            one = cls.folder / "one.toml"
            one.write_text(re.sub("endpoints = .*", f"endpoints = [{endpoint}]", config))
            find = [CANDOR, "record", "find", "--kind", "model", "--config", str(one)]
            wait_until(lambda find=find: not subprocess.call(find, stdout=DEVNULL, stderr=DEVNULL))
        loan = {"model": "credit", "prediction": "declined", "explanation": "Too little income."}
        call = {"kind": "inference", "decision": "calls", "model": "llm"}
        tokens = {"input": 2_000_000, "output": 500_000}
        cls.add(
            {**loan, "decision": "ada-1", "person": "Ada Example"},
            {**loan, "decision": "ada-2", "person": "Ada Example", "prediction": "<b>yes</b>"},
            {**loan, "decision": "bo-1", "person": "bo@example.com"},
            {**loan, "decision": "bo-2", "person": "bo@example.com"},
            *(
                {**loan, "decision": f"old-{at}", "category": "old", "timestamp": OLD}
                for at in "12"
            ),
            {"decision": "unreviewed", "model": "m", "review_required": True, "timestamp": OLD},
            {**call, "tokens": tokens},
            {**call, "tokens_saved": tokens, "served_from": "exact"},
            {**call, "tokens_saved": tokens, "served_from": "semantic"},
            {**call, "tokens_saved": tokens, "served_from": "exact", "model": "unpriced"},
        )
        cls.replica = cls.folder / "replica"
        cls.start("console")

    @classmethod
    def start(cls, token: str) -> None:
        """Starts the shared console, and signs in with each user's token."""
        cls.console, cls.url, _ = cls.serve(cls.replica, token)
        cls.officers = {rights: cls.sign_in(cls.url, rights) for rights in OFFICERS}
        cls.viewer = cls.sign_in(cls.url, "viewer")

    @property
    def signed_in(self) -> BrowserContext:
        """The officer's session with the rights of the current task."""
        return self.officers[self.rights]

    @contextlib.contextmanager
    def using(self, rights: str) -> Iterator[None]:
        """Opens pages with these rights."""
        previous = self.rights
        self.rights = rights
        yield
        self.rights = previous

    @classmethod
    def issue(cls, name: str) -> None:
        """Issues a token, and writes a configuration that uses it."""
        actor, rights = TOKENS[name]
        token = cls.folder / f"{name}.token"
        options = ["--tenant", cls.tenant, "--actor", actor, "--rights", rights]
        run(
            CANDOR,
            "ops",
            "keys",
            "token",
            "--file",
            f"{CLUSTER}/tokens",
            *options,
            "--out",
            str(token),
        )
        endpoints = re.search("endpoints = .*", (CLUSTER / "client.toml").read_text())[0]
        (cls.folder / f"{name}.toml").write_text(
            f'{endpoints}\ntenant = "{cls.tenant}"\ntoken_file = "{token}"\n'
            f'policy_file = "{CLUSTER}/policy"\n'
        )

    @classmethod
    def serve(cls, replica: Path, actor: str, *options: str) -> tuple:
        """Starts a console with an actor's token."""
        config = ["--config", str(cls.folder / f"{actor}.toml")]
        console, url, link = serve(replica, *config, entries=16_384, serve_options=options)
        cls.addClassCleanup(console.wait)
        cls.addClassCleanup(console.send_signal, signal.SIGINT)
        return console, url, link

    @classmethod
    def sign_in(cls, url: str, actor: str):
        """Returns a browser context in which the actor is signed in."""
        context, token = cls.context(), (cls.folder / f"{actor}.token").read_text()
        response = context.request.post(f"{url}/sign-in", form={"token": token}, max_redirects=0)
        assert response.status == http.HTTPStatus.SEE_OTHER, response.text()
        return context

    @classmethod
    def candor(cls, *arguments: str, code: int = 0) -> str:
        """Runs the CLI as the actor `console`."""
        return run(CANDOR, *arguments, "--config", str(cls.folder / "application.toml"), code=code)

    @classmethod
    def add(cls, *records: dict) -> None:
        """Imports records."""
        file = cls.folder / "records.jsonl"
        file.write_text("".join(json.dumps(record) + "\n" for record in records))
        cls.candor("record", "import", str(file), *AS_GIVEN)

    def records(self, *search: str) -> list[dict]:
        """Returns the matching ledger entries, newest first."""
        found = self.candor("record", "find", *search, "--output", "json")
        return json.JSONDecoder().raw_decode(found)[0]["entries"]

    def contents(self, case: str) -> str:
        """Returns a case's timeline with its contents."""
        return self.candor("record", "show", case, "--contents")

    def open(self, path: str, expected: str = "") -> Page:
        """Opens a page, and reloads it until it has the expected text."""
        page = self.page()

        def is_loaded() -> bool:
            self.assertEqual(page.goto(self.url + path).status, 200, text(page))
            return expected in text(page)

        wait_until(is_loaded)
        return page

    def assert_guarded(self, form: Locator, right: str = "write", **more: str) -> None:
        """Checks that a filled form fails for a user without the right, and is not offered."""
        url, sent = self.url + form.get_attribute("action"), fields(form) | more
        own = self.viewer.request.get(f"{self.url}/retention/rules").text()
        own = {"token": re.search(r'name="token" value="(\w+)"', own)[1]}
        response = self.viewer.request.post(url, form=sent | own)
        self.assertRegex(response.text(), f"Nothing was recorded: viewer may not .*“{right}”")
        self.assertEqual(response.status, 403)
        offered = self.viewer.request.get(self.url + sent["page"]).text()
        # Anybody may preview rules.
        if "save" not in more:
            self.assertNotIn(f'action="{form.get_attribute("action")}" method="post"', offered)

    def press_twice(self, form: Locator, button: str, **more: str) -> None:
        """Submits a form, and then its duplicate, which must get the same result."""
        url, sent = self.url + form.get_attribute("action"), fields(form) | more
        press(form, button)
        self.assertEqual(form.page.request.post(url, form=sent).url, form.page.url)

    def hold(self, case: str, action: str) -> None:
        """Sets or lifts a legal hold."""
        to_set, to_lift = TASKS[HOLD]
        with self.using(to_set if action == "set" else to_lift):
            page = self.open("/retention")
        form = page.get_by_role("form", name="Legal hold")
        form.get_by_label("Case").fill(case)
        self.assert_guarded(form)
        self.press_twice(form, f"{action.capitalize()} hold", action=action)
        self.assertIn(", by dpo", text(page))

    def test_each_task_of_the_guide_is_tested_and_its_command_issues_one_of_the_tokens(
        self,
    ) -> None:
        self.assertEqual(TESTED_TASKS, set(TASKS))
        self.assertIn(re.search(r"--for officer .* `(\S+)`", GUIDE)[1], TASKS["Erase a person"])

    @task(HOLD)
    def test_a_hold_is_set_on_the_page_of_its_case_and_lifted(self) -> None:
        page = self.open("/case?id=ada-2")
        page.get_by_text("Place a legal hold").click()
        self.assert_guarded(page.get_by_role("form", name="Legal hold"))
        press(page, "Set hold")
        self.assertIn("Case ada-2 Under a legal hold", text(page))
        self.hold("ada-2", "lift")

    @task(FINDING)
    def test_a_finding_is_assigned_resolved_and_accepted(self) -> None:
        to_assign, to_close = TASKS[FINDING]
        for rights, step in [(to_assign, ""), (to_close, "corrected"), (to_close, "accept")]:
            with self.using(rights):
                page = self.open("/findings", "What was done")
            page.get_by_role("checkbox", name="Select:").first.check()
            page.get_by_label("What was done").select_option(step)
            if step:
                page.get_by_label("Note").last.fill("Olga was told.")
            else:
                page.get_by_label("New owner").select_option("dpo")
            press(page, "Record the step")
            self.assertRegex(text(page), r"Recorded in entry \d+, by dpo")
        self.assertEqual(len(self.records("--kind", "finding_step")), 3)

    @task("Save an analysis of fairness")
    def test_an_analysis_of_fairness_is_saved(self) -> None:
        page = self.open("/fairness")
        page.locator("[name=positive]").fill("declined")
        # An erasable field, so that the analysis reads contents with the officer's token.
        page.locator("[name=attribute]").fill("explanation")
        press(page, "Compute rates")
        wait_until(lambda: "The analysis is running" not in page.request.get(page.url).text())
        page = self.open(page.url.removeprefix(self.url))
        self.assertIn("Keep watching", text(page))
        press(page, "Save the analysis")
        self.assertIn("Saved. The analysis now runs by itself.", text(page))

    @task("Make a report")
    def test_a_report_has_the_contents_of_its_case(self) -> None:
        page = self.open("/reports")
        page.get_by_label("Case (decision ID)").fill("ada-1")
        page.get_by_label("Contents such as prompts").check()
        with page.expect_download() as download:
            page.get_by_role("button", name="Only download it").click()
        self.assertIn("Too little income.", download.value.path().read_text())

    @task("Answer an access request")
    def test_an_access_request_is_answered_and_recorded_without_the_name(self) -> None:
        page = self.open("/access-request")
        page.get_by_label("identifier").fill("Ada Example")
        press(page, "Look up")
        self.assertIn("Cases 2 Records naming the person 2 Records with contents 2", text(page))
        self.assertIn("credit <b>yes</b> 1 Stored", text(page))
        self.assertNotIn("bo-1", text(page))
        self.assert_accessible(page, "access-request")
        with page.expect_download() as download:
            page.get_by_role("button", name="Download the report").click()
        self.assertIn("Too little income.", download.value.path().read_text())

        form = page.locator("form[action$=answered]")
        form.get_by_label("received").fill("2026-05-14")
        form.get_by_label("Note").fill("Posted to Ada Example.")
        self.assert_guarded(form)
        untrue = fields(form) | {"what": "nothing-held"}
        sent = self.signed_in.request.post(f"{self.url}/access-request/answered", form=untrue)
        self.assertIn('class="field-error">Records name this person', sent.text())
        self.press_twice(form, "Record the answer")
        self.assertIn("report with contents dpo dpo", text(page))
        [entry] = self.records("--kind", "access", "--person", "Ada Example")
        self.assertRegex(json.dumps(entry), r'"actor": "dpo".*"received": "2026-05-14"')
        self.assertNotIn("Ada", json.dumps(entry))

    @task("Erase a person")
    def test_an_erasure_is_previewed_and_stops_at_a_hold(self) -> None:
        def preview() -> tuple[Page, Locator]:
            page = self.open("/erase")
            page.get_by_label("identifier").fill("bo@example.com")
            press(page, "Preview")
            form = page.locator("form[action$=confirm]")
            form.get_by_label("I understand").check()
            return page, form

        self.hold("bo-2", "set")
        page, form = preview()
        self.assertIn("bo-2 Blocked Nothing", text(page))
        self.assertRegex(text(page), r"bo-1 Erase \d+ contents")
        self.assert_accessible(page, "erase")
        self.assert_guarded(form)
        self.assertIn("Too little income.", self.contents("bo-1"))

        self.press_twice(form, "Erase permanently")
        self.assertIn("The erasure is incomplete: a legal hold blocks part of it", text(page))
        self.assertIn("Earlier backups and downloaded reports keep their copies", text(page))
        self.assert_accessible(page, "erase-result")
        self.assertIn("with the approval of dpo; reason: gdpr-17", self.contents("bo-1"))
        self.assertIn("Too little income.", self.contents("bo-2"))
        [request] = self.records("--kind", "erasure")
        self.assertRegex(json.dumps(request), r'"actor": "dpo".*"erasure_target": "sha3-256:')

        self.hold("bo-2", "lift")
        self.assertEqual(len(self.records("--kind", "hold", "--decision", "bo-2")), 2)
        page, form = preview()
        press(form, "Erase permanently")
        self.assertIn("Erased 2 values on all nodes. Recorded by dpo", text(page))
        self.assertNotIn("Too little income.", self.contents("bo-2"))

    @task("Edit, run and schedule retention")
    def test_retention_is_edited_run_and_scheduled(self) -> None:
        self.hold("old-2", "set")
        page = self.open("/retention", "No retention rules are configured")
        self.assertIn("Schedule Off", text(page))
        page.get_by_role("link", name="Edit the rules").click()
        page.get_by_label("Regulation").select_option("pci-dss")
        page.get_by_label("Days", exact=True).fill("30")
        page.get_by_label("Only this category").fill("old")
        press(page, "Preview")
        self.assertIn("less than the 366 days", text(page))
        page.get_by_label("Days", exact=True).first.fill("400")
        press(page, "Preview")
        # A minimum counts from today's import, and a maximum from the stated time.
        self.assertIn("pci-dss At least 400 days category = 'old' 0 0 0", text(page))
        page.get_by_label("Keep contents").first.select_option("maximum")
        press(page, "Preview")
        self.assertIn("pci-dss At most 400 days category = 'old' 1 1 0", text(page))
        self.assert_accessible(page, "retention-rules")
        save = page.get_by_role("button", name="Save the rules").get_attribute("value")
        self.assert_guarded(page.locator("form[action$=rules]"), save=save)
        self.press_twice(page.locator("form[action$=rules]"), "Save the rules", save=save)

        form = page.get_by_role("form", name="Run now")
        form.get_by_label("I understand").check()
        self.assert_guarded(form)
        stale = fields(form) | {"seen": "0"}
        refused = self.signed_in.request.post(f"{self.url}/retention/run", form=stale)
        self.assertIn("the rules changed after", refused.text())
        self.assertIn("Too little income.", self.contents("old-1"))
        self.press_twice(form, "Erase what is due")
        page = self.open(
            "/retention", "Finished User dpo Erased the contents of 1 record; skipped 1"
        )
        self.assertIn("reason: retention:pci-dss", self.contents("old-1"))
        self.assertIn("Too little income.", self.contents("old-2"))

        form = page.get_by_role("form", name="Schedule")
        form.get_by_label("I understand").check()
        self.assert_guarded(form, action="on")
        self.press_twice(form, "Switch on", action="on")
        self.assertIn("own token, under the name console Switched on by dpo", text(page))
        self.assert_accessible(page, "retention")
        self.hold("old-2", "lift")

        # A token that has lost its right must fail visibly.
        page = self.restart_after_the_next_run("viewer", "Failed Schedule")
        self.assertIn("The last run did not succeed", text(page))
        self.assertIn("Too little income.", self.contents("old-2"))
        page = self.restart_after_the_next_run("console", "Finished Schedule console Erased")
        self.assertRegex(text(page), r"Next run \S+ 03:00:00 UTC")
        self.assertIn("with the approval of dpo", self.contents("old-2"))
        self.assert_guarded(page.get_by_role("form", name="Schedule"), action="off")
        press(page, "Switch off")
        self.assertIn("Schedule Off", text(page))
        trail = map(json.dumps, reversed(self.records("--kind", "console_task")))
        trail = (re.search(r'"actor": "(\w+)".*"task": "retention_(\w+)"', one) for one in trail)
        runs = [" ".join(found.groups()) for found in trail if found]
        self.assertEqual(runs, ["dpo run", "console run"])
        saved = map(json.dumps, reversed(self.records("--kind", "candor.setting")))
        saved = (
            re.search(r'"actor": "(\w+)".*"section": "(retention|schedule)"', s) for s in saved
        )
        saves = [" ".join(found.groups()) for found in saved if found]
        self.assertEqual(saves, ["dpo retention", "dpo schedule", "dpo schedule"])

    def restart_after_the_next_run(self, actor: str, expected: str) -> Page:
        """Restarts the console as if it had been down when a run was due."""
        cls = type(self)
        cls.console.send_signal(signal.SIGINT)
        cls.console.wait()
        file = self.replica / "retention-schedule.json"
        file.write_text(re.sub('"next": ".*"', f'"next": "{OLD}"', file.read_text()))
        cls.start(actor)
        return self.open("/retention", expected)

    @task("See who was served a cached answer, and revoke it")
    def test_a_cached_answer_lists_who_was_served_and_is_revoked(self) -> None:
        request, answer = self.folder / "request.json", self.folder / "answer"
        request.write_text('{"model": "chat", "messages": [{"role": "user", "content": "Hi"}]}')
        answer.write_text("Hello")
        key = ["--request", str(request), "--model-version", "1", "--hardware-class", "cpu"]
        stored = self.candor("cache", "set", *key, "--ttl", "1h", str(answer))
        fingerprint = re.search(r"sha3-256:(\w+)", stored)[1]
        run(CANDOR, "cache", "get", *key, "--config", str(self.folder / "reader.toml"))
        read = int(re.search(r"recorded as entry (\d+)", self.candor("cache", "get", *key))[1])
        call = ["--kind", "inference", "--field", "model=chat", "--field", "served_from=exact"]
        for field in (f"read_seq={read}", f"fingerprint=sha3-256:{fingerprint}"):
            call += ["--field", field]
        self.candor("record", "add", "chat-7", *call, "--field", "gateway_caller=help-desk")

        self.open("/cache", fingerprint[:12])
        page = self.open(f"/cached-answers/{fingerprint}", "console help-desk chat-7")
        for query, matches in [("' OR TRUE --", 0), (fingerprint[:8], 1), ("chat-7", 1)]:
            page.goto(f"{self.url}/cache")
            page.get_by_label("fingerprint or words").fill(query)
            press(page, "Find")
            self.assertEqual(page.get_by_role("link", name=fingerprint[:12]).count(), matches)
        self.assert_accessible(page, "cache")
        page.get_by_role("link", name=fingerprint[:12]).click()
        with page.expect_download() as download:
            page.get_by_role("link", name=re.compile("CSV")).click()
        rows = [row.split(",") for row in download.value.path().read_text().splitlines()]
        self.assertEqual([row[1] for row in rows], ["served_to", "console", "viewer", "console"])
        self.assert_accessible(page, "cached-answer")

        form = page.locator("form[action$=revoke]")
        form.get_by_label("Reason").select_option("incorrect")
        form.get_by_label("Ticket").fill("INC-7")
        self.assert_guarded(form)
        self.press_twice(form, "Revoke")
        self.assertIn("Revoked dpo incorrect (INC-7)", text(page))
        self.assertIn("Version 1 Revoked", text(page))
        self.assertIn("miss: revoked", self.candor("cache", "get", *key, code=3))

    @task("See savings at your own prices")
    def test_savings_use_stored_prices_and_name_the_models_without_one(self) -> None:
        page = self.open("/cache", "Saved Unknown")
        page.get_by_label("Input price of llm").fill("2.5")
        page.get_by_label("Output price of llm").fill("10")
        page.get_by_label("Currency").fill("eur")
        form = page.locator("main form[action='/savings'][method=post]")
        self.assert_guarded(form)
        self.press_twice(form, "Save the prices")
        # One call and two hits, each of 2 * 2.5 + 0.5 * 10.
        self.assertIn("llm 3 2 66.7% 5,000,000 10.00 EUR 20.00 EUR", text(page))
        self.assertRegex(text(page), r"they have no price: .*unpriced \(1 hit\)")
        self.assert_accessible(page, "savings")
        self.assertIn("Saved 20.00 EUR", self.viewer_text("/cache"))
        self.assertIn("No model call", self.viewer_text("/cache?until=2021-01-01"))
        saved = [one for one in self.records("--actor", "dpo") if "prices_saved" in str(one)]
        self.assertEqual(len(saved), 1)

    @task("Draft and approve a mandate, and add a model's documents")
    def test_a_mandate_is_drafted_read_approved_and_gets_its_document(self) -> None:
        page = self.open("/model?name=triage&version=2", "No approval of this version")
        page.get_by_text("Draft a mandate").click()
        page.get_by_label("Allowed results").fill("urgent, routine")
        page.get_by_label("Lowest confidence").fill("70")
        page.get_by_role("checkbox", name="Impact assessment").check()
        press(page, "Save the draft")
        self.assertIn("from 0 to 1", text(page.locator("label:has([aria-invalid])")))
        page.get_by_label("Lowest confidence").fill("0.7")
        self.assert_guarded(page.get_by_role("form", name="Draft a mandate"))
        press(page, "Save the draft")
        self.assertRegex(text(page), "Drafted by dpo .*urgent.*routine.*0.7")
        self.assertEqual(self.records("--model", "triage"), [])

        form = page.get_by_role("form", name="Approve")
        form.get_by_label("I approve").check()
        approvers = self.replica / "approvers"
        self.addCleanup(approvers.unlink)
        approvers.write_text("board\n")
        press(form, "Approve the mandate")
        self.assertIn("`dpo` is not in the console's list of approvers", text(page))
        self.assertEqual(form.count(), 0)
        approvers.write_text("dpo\n")
        page = self.open("/model?name=triage")
        self.assertIn("No record names a valid version", text(page))
        page = self.open("/model?name=triage&version=2")
        page.get_by_label("I approve").check()
        self.press_twice(page.get_by_role("form", name="Approve"), "Approve the mandate")
        page = self.open("/model?name=triage", "triage version 2 document missing")

        content = b"%PDF-1.7\r\n--\r\n" + os.urandom(100_000)
        page.get_by_text("Add a document").click()
        page.get_by_label("Kind").select_option("impact_assessment")
        for buffer, expected in ((bytes(8 << 20), "exceeds 7 MiB"), (content, "is recorded in")):
            file = {"name": "By Ada.PDF", "mimeType": "text/html", "buffer": buffer}
            page.locator("[type=file]").set_input_files(file)
            press(page, "Record the document")
            self.assertIn(expected, text(page))
        page = self.open("/model?name=triage", "triage version 2 approved")
        with page.expect_download() as download:
            page.get_by_role("link", name="Download").click()
        self.assertEqual(download.value.path().read_bytes(), content)
        self.assertRegex(download.value.suggested_filename, r"^impact-assessment-\d+\.pdf$")
        document, approval = map(json.dumps, self.records("--model", "triage"))
        self.assertIn(hashlib.sha256(content).hexdigest(), document)
        self.assertNotIn("Ada", document)
        self.assertRegex(approval, '"actor": "dpo".*"documents": ."impact_assessment"')

    def viewer_text(self, path: str) -> str:
        """Returns a page as another user sees it."""
        with self.viewer.new_page() as page:
            page.goto(self.url + path)
            return text(page)

    @task("Prepare for an audit")
    def test_readiness_passes_nothing_without_evidence(self) -> None:
        page = self.open("/readiness", "Last check")
        for title, expected in {
            "The console's copy matches the ledger": "Passed",
            "The trust policy pins this ledger": "Passed",
            "Witnesses": "Needs attention .*lists no witness",
            "Daily anchors": "Unknown",
            "Completeness of the records": "Unknown",
            "Approvers are named": "Needs attention",
            "Deciding models have mandates": "Needs attention .*approver's mandate: credit",
            "Cases are within what was approved": "Failed",
            "Timeliness of reviews": "Failed .*1 decision, of which 1 for more than 30 days",
            "An old case can be retrieved": "Passed .*, recorded .* ago",
            "A backup was started recently": "Unknown",
            "A tenant key protects pseudonyms": "Needs attention",
            "Retention runs on a schedule": "Needs attention",
        }.items():
            self.assertRegex(item(page, title), f"^{expected}")
        self.assert_accessible(page, "readiness")
        review = ["--kind", "review", "--field", "action=confirm", "--field", "reviewer=anna"]
        self.candor("record", "add", "unreviewed", *review)
        page = self.open("/readiness", "Waiting for review: 0")
        self.assertRegex(
            item(page, "Timeliness of reviews"), "^Unknown .*For 1 decision, only the decider"
        )

    @task("Check witnesses, time stamps and anchors")
    def test_witnesses_time_stamps_and_anchors_are_verified(self) -> None:
        policy, anchors = self.anchor_once()
        options = ["--auditor-policy", str(policy), "--anchors", str(anchors)]
        _, url, _ = self.serve(self.folder / "outside", "viewer", *options)
        page = self.sign_in(url, self.rights).new_page()

        def wait_for(*expected: str) -> None:
            wait_until(lambda: page.goto(f"{url}/integrity") and expected[0] in text(page))
            for one in expected:
                self.assertIn(one, text(page))

        wait_for("Witnesses Passed", "Time stamps Passed", "Daily anchors Passed")
        self.assertRegex(item(page, "watcher"), r"^Passed watcher Replayed and cosigned .* ago")
        self.assertIn("1 anchored day with 1 verified time stamp", text(page))

        # A checkpoint of another history.
        [file] = anchors.glob("*.checkpoint")
        origin, size, root, rest = file.read_text().split("\n", 3)
        file.write_text("\n".join([origin, size, "AB"[root[0] == "A"] + root[1:], rest]))
        wait_for("Daily anchors Failed", "is not part of this ledger's history")
        self.assert_accessible(page, "integrity")

        # What the ledger claims counts for nothing without the parties' keys.
        policy.write_text((CLUSTER / "policy").read_text())
        wait_for("Witnesses Needs attention", "Time stamps Unknown")
        self.assertRegex(item(page, "watcher.local/checker"), "^Unknown")

    def anchor_once(self) -> tuple[Path, Path]:
        """Stores a time stamp and a daily anchor. Returns the auditors' policy and the anchors."""
        folder = self.folder / "anchor"
        folder.mkdir()
        (folder / "tsa.cnf").write_text(TSA_CONFIG)
        (folder / "serial").write_text("01\n")
        (folder / "empty.cnf").write_text("")
        certificate = (
            "openssl req -x509 -config empty.cnf -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
            " -subj /CN=notary -keyout tsa.key -out tsa.pem"
            " -addext extendedKeyUsage=critical,timeStamping"
        )
        subprocess.run(certificate.split(), cwd=folder, capture_output=True, check=True)
        config = folder / "anchor.toml"
        with http.server.HTTPServer(("127.0.0.1", 0), Authority) as server:
            server.folder = folder
            threading.Thread(target=server.serve_forever, daemon=True).start()
            config.write_text(
                f'client = "{CLUSTER}/anchor-client.toml"\nstate = "state"\n'
                '[daily]\nto = "anchors"\n[[timestamps.authority]]\nname = "notary"\n'
                f'url = "http://127.0.0.1:{server.server_port}/"\ncertificate = "tsa.pem"\n'
            )
            run(CANDOR, "ops", "anchor", "--config", str(config), "--once")
            server.shutdown()
        trust = ["--config", str(config), "--trust", f"{CLUSTER}/witnessed.policy"]
        policy = folder / "auditor.policy"
        policy.write_bytes(subprocess.check_output([CANDOR, "ops", "anchor", "policy", *trust]))
        return policy, folder / "anchors"


if __name__ == "__main__":
    unittest.main()
