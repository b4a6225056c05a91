"""Tests a quarter's work: three people sign in by OIDC, and the console's directory is lost.

It needs the same cluster, programs and browser as `test_pages.py`. `$PROVIDER` is the directory
whose `node_modules` has `oidc-provider`.
"""

# Slow: it needs the machine to itself.
# Runs alone: on an overloaded machine, a webhook can get a finding twice.

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import unittest
from pathlib import Path

from playwright.sync_api import Page
from support import (
    CANDOR,
    CONSOLE,
    free_port,
    press,
    run,
    serve,
    stdout_of,
    text,
    wait_for,
    wait_until,
)
from test_findings import Tenant

ANNA, KIM, OLGA = "anna@example.com", "kim.o'lee@example.com", "olga|7@example.com"
GROUPS = {
    ANNA: ["risk"],
    KIM: ["staff", "desk"],
    OLGA: ["compliance"],
    "eve@example.com": ["staff"],
}
SETTINGS = """
[[sign_in.group]]
name = "risk"
roles = ["approve"]

[[sign_in.group]]
name = "compliance"
roles = ["administer", "resolve"]
contents = true

[[retention.rule]]
name = "loans"
days = 400
category = "loan"
"""


class Quarter(Tenant):
    """Nobody who works here has a token file, and only the webhook's secrets are on a server."""

    @classmethod
    def issue(cls, actor: str, rights: str) -> list[str]:
        """Adds a tenant key, which changes what the consoles' own records store."""
        key = cls.folder / "tenant.key"
        if not key.exists():
            options = ["--purpose=tenant", "--tenant", cls.tenant, "--out", str(key)]
            run(CANDOR, "ops", "keys", "generate", *options)
        options = super().issue(actor, rights)
        config = Path(options[1])
        config.write_text(f'tenant_key_file = "{key}"\n{config.read_text()}')
        return options

    def start_provider(self) -> None:
        self.port, port = free_port(), free_port()
        self.url = f"http://127.0.0.1:{self.port}"
        script = str(Path(__file__).with_name("provider.mjs"))
        arguments = [os.environ["PROVIDER"], str(port), f"{self.url}/sign-in/back"]
        provider = subprocess.Popen(
            ["node", script, *arguments, json.dumps(GROUPS)],
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        self.addCleanup(provider.wait)
        self.addCleanup(provider.kill)
        (self.folder / "oidc.secret").write_text("a secret of the test\n")
        (self.folder / "oidc.toml").write_text(
            f"issuer = 'http://127.0.0.1:{port}'\nclient_id = 'candor'\nscopes = ['groups']\n"
            f"client_secret_file = 'oidc.secret'\naddress = '{self.url}'\n"
        )
        wait_for(port)

    def start_serving(self, name: str, port: int) -> subprocess.Popen[bytes]:
        options = [*self.signer, "--secrets", str(self.folder)]
        oidc = ("--oidc", str(self.folder / "oidc.toml"))
        console, url, link = serve(self.folder / name, *options, port=port, serve_options=oidc)
        self.addCleanup(console.wait)
        self.addCleanup(console.kill)
        self.links[name] = url + link
        return console

    def sign_in(self, person: str, path: str) -> Page:
        page = self.context().new_page()
        self.addCleanup(page.context.close)
        page.goto(self.url + path)
        page.get_by_role("link", name="your organisation").click()
        page.get_by_placeholder("Enter any login").fill(person)
        page.get_by_placeholder("and password").fill("-")
        page.get_by_role("button", name="Sign-in").click()
        page.get_by_role("button", name="Continue").click()
        page.get_by_role("button", name="Sign out").or_(page.locator("main .error")).wait_for()
        return page

    def decide(self, case: str, prediction: str, confidence: float) -> None:
        fields = ["model=credit", "model_version=1", f"prediction={prediction}"]
        fields = [f"--field={field}" for field in (*fields, f"confidence={confidence}")]
        run(CANDOR, "record", "add", case, *fields, *self.service)

    def report(self) -> str:
        """Returns the report's text, without what says when it was made."""
        with self.context() as context:
            # A further sign-in by OIDC would add a token to those that the report lists.
            context.request.get(self.links["first"], max_redirects=0)
            paper = context.new_page()
            paper.set_content(context.request.get(f"{self.url}/report?model=credit").text())
            words = text(paper.locator("body"))
        return re.sub(r"sha3-256:|\d\d:\d\d[:.\d]*|[\d,]+ entries|[0-9a-f]{16,}", "…", words)

    def administer(self) -> Page:
        """Names the organisation, adds the reviewers' group and a webhook, and meets a conflict."""
        page = self.sign_in(OLGA, "/settings")
        self.assertIn("What you save is permanent", text(page), "the first page lacks her role")
        stale = page.context.new_page()
        stale.goto(page.url)
        for tab, name in ((page, "Acme Bank"), (stale, "Overwritten")):
            form = tab.get_by_role("form", name="Organisation")
            form.get_by_label("Name").fill(name)
            form.get_by_label("Time zone").fill("Europe/Berlin")
            press(form, "Save")
        self.assertIn("these settings changed after you had opened the page", text(stale))
        self.assertIn("name Acme Bank", text(stale))
        self.assertEqual(form.get_by_label("Name").input_value(), "Overwritten")

        for title, name, box in (("group", "desk", "Review decisions"), ("webhook", "pager", "")):
            page.get_by_text(f"Add a {title}").click()
            form = page.get_by_role("form", name=title)
            form.get_by_label("Name").first.fill(name)
            if box:
                form.get_by_label(box).check()
            press(form, "Save")
        self.assertRegex(text(page), r"Cannot send its URL is missing: .*pager\.url")
        self.assert_accessible(page, "settings")
        page.goto(self.url)
        self.assertIn("the webhook `pager` gets nothing", text(page))
        return page

    def approve_and_review(self) -> None:
        page = self.sign_in(ANNA, "/model?name=credit&version=1")
        page.get_by_text("Draft a mandate").click()
        terms = {
            "Allowed results": "approved, declined",
            "Lowest confidence": "0.7",
            "Below it, a review within": "48",
            "Who may decide": "service",
            "Who may review": f"sso:{KIM}",
            "Name of this authority": "desk",
            "Fields of each decision": "prediction",
        }
        for label, value in terms.items():
            page.get_by_label(label).fill(value)
        press(page, "Save the draft")
        page.get_by_label("I approve").check()
        press(page, "Approve the mandate")

        self.decide("loan-1", "declined", 0.5)
        self.decide("loan-2", "blacklisted", 0.9)
        self.decide("loan-3", "deported", 0.9)
        page = self.sign_in(KIM, "/case?id=loan-1")
        press(page, "Confirm “declined”")
        self.assertIn("Governed? Yes", text(page))

    def test_the_report_is_the_same_after_the_directory_is_deleted(self) -> None:
        self.links: dict[str, str] = {}
        root = self.issue("root", "write,admin")
        self.signer = self.issue("console-sso", "audit,append,sign-in")
        self.await_token(Path(self.signer[1]).read_text())
        (self.folder / "settings.toml").write_text(SETTINGS)
        run(CONSOLE, *root, "settings", "set", str(self.folder / "settings.toml"))
        self.start_provider()
        console = self.start_serving("first", self.port)
        self.assertIn("is in no group that may sign in", text(self.sign_in("eve@example.com", "/")))
        page = self.administer()

        # With a second console, each finding is still sent once.
        port, secret = free_port(), stdout_of(CONSOLE, "findings", "secret").strip()
        receiver = self.receiver(port, secret)
        (self.folder / "pager.secret").write_text(secret)
        (self.folder / "pager.url").write_text(f"http://127.0.0.1:{port}/hook")
        second = self.start_serving("second", 0)
        self.approve_and_review()
        wait_until(lambda: receiver.messages.qsize() >= 2)

        page.goto(f"{self.url}/case?id=loan-2")
        page.get_by_role("link", name="Resolve").click()
        page.get_by_label("What was done").select_option("corrected")
        page.locator("textarea").fill("The applicant was told.")
        press(page, "Record the step")
        before = self.report()
        for part in (
            f"sso:{ANNA}",
            f"sso:{KIM}",
            f"sso:{OLGA} resolved",
            "Still open: 1.",
            "Acme Bank",
        ):
            self.assertIn(part, before)

        # Nothing is under way once the sender has given up its turn.
        find = [CANDOR, "record", "find", "--kind=console_task", "--limit=1", "--output=json"]
        wait_until(lambda: re.search(r'"holds": ?false', stdout_of(*find, *root)))
        for process in (console, second):
            process.kill()
            process.wait()
        shutil.rmtree(self.folder / "first")
        self.start_serving("first", self.port)

        self.maxDiff = None
        self.assertEqual(self.report().split(". "), before.split(". "))
        page = self.sign_in(OLGA, "/findings")
        self.assertIn("Open: 1 Resolved: 1", text(page))
        page.goto(f"{self.url}/retention")
        self.assertIn("loans At least 400 days", text(page))

        # Messages go out in order, so the next one shows that no old one was repeated.
        self.decide("loan-4", "banished", 0.9)
        sent = [receiver.messages.get(timeout=60)[1]["data"]["id"] for _ in range(3)]
        self.assertEqual(len(set(sent)), 3)


if __name__ == "__main__":
    unittest.main()
