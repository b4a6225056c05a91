"""Tests the way of a finding: to a webhook's receiver, to its case, and into a report.

It needs the same cluster, programs and browser as `test_pages.py`.
"""

from __future__ import annotations

import json
import os
import queue
import re
import subprocess
import threading
import time
import unittest
import urllib.error
import urllib.request
import uuid
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from playwright.sync_api import expect
from standardwebhooks import Webhook
from support import (
    CANDOR,
    CONSOLE,
    TIMEOUT_S,
    BrowserTest,
    free_port,
    press,
    run,
    serve,
    stdout_of,
    text,
    wait_until,
)

MANDATE = {"bounds": [{"field": "prediction", "one_of": ["approved", "declined"]}]}

PLAIN_PAGES = [
    *(
        "/",
        "/cases",
        "/findings",
        "/fairness",
        "/drift",
        "/models",
        "/reports",
        "/integrity",
    ),
    *("/readiness", "/access-request", "/erase", "/retention", "/retention/rules", "/settings"),
]
"""An officer's pages. Only their folded details may use the operator's terms."""


class Receiver(ThreadingHTTPServer):
    """Verifies each message with the standard's own library, and queues its ID and its body."""

    def __init__(self, port: int, secret: str) -> None:
        self.messages: queue.Queue[tuple[str, Any]] = queue.Queue()
        self.is_stuck = False
        self.released = threading.Event()
        receiver = self

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                body = self.rfile.read(int(self.headers["content-length"]))
                message = Webhook(secret).verify(body, dict(self.headers))
                is_stuck = receiver.is_stuck
                receiver.messages.put((self.headers["webhook-id"], message))
                if is_stuck:
                    receiver.released.wait()
                    return
                self.send_response(204)
                self.end_headers()

            def log_message(self, *_: object) -> None:
                pass

        super().__init__(("127.0.0.1", port), Handler)
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()

    def stop(self) -> None:
        """Closes the port."""
        self.released.set()
        self.shutdown()
        self.server_close()


class Tenant(BrowserTest):
    """Tests with a tenant of their own, whose console may only read."""

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.cluster = Path(os.environ["CANDOR_CONFIG"]).parent
        cls.tenant = f"t-{uuid.uuid4().hex}"
        cls.service, cls.risk = (
            cls.issue("service", "append"),
            cls.issue("risk", "write"),
        )
        cls.issue("olga@example.com", "audit,write")
        cls.own = cls.issue("console", "audit")
        cls.await_token(Path(cls.own[1]).read_text())

    @classmethod
    def issue(cls, actor: str, rights: str) -> list[str]:
        """Issues a token, and returns the options that use it."""
        token = cls.folder / f"{actor}.token"
        rights += ",read" if "audit" not in rights else ""
        options = ["--tenant", cls.tenant, "--actor", actor, "--rights", rights]
        tokens = str(cls.cluster / "tokens")
        run(CANDOR, "ops", "keys", "token", "--file", tokens, *options, "--out", str(token))
        config = (cls.cluster / "client.toml").read_text().replace('"acme"', f'"{cls.tenant}"')
        config = re.sub("token_file.*", f'token_file = "{token}"', config)
        config = re.sub("(checkpoint_file|misbehaviour_dir|tenant_key_file).*", "", config)
        path = cls.folder / f"{actor}.toml"
        path.write_text(config.replace('"policy"', f'"{cls.cluster}/policy"'))
        return ["--config", str(path)]

    @classmethod
    def await_token(cls, config: str) -> None:
        """Waits until every node has loaded a configuration's token."""
        until, single = time.monotonic() + TIMEOUT_S, cls.folder / "one.toml"
        for endpoint in re.findall(r'"http://[^"]*"', re.search("endpoints = .*", config)[0]):
            single.write_text(re.sub("endpoints = .*", f"endpoints = [{endpoint}]", config))
            find = [
                CANDOR,
                "record",
                "find",
                "--kind",
                "model",
                "--config",
                str(single),
            ]
            while (done := subprocess.run(find, capture_output=True, check=False)).returncode:
                assert time.monotonic() < until, done.stderr
                time.sleep(0.2)

    def plant(self, case: str) -> None:
        """Records a decision that the mandate does not allow."""
        fields = [
            "model=credit",
            "model_version=1",
            "prediction=blacklisted",
            "person=Ada Byron",
        ]
        options = [part for field in fields for part in ("--field", field)]
        run(CANDOR, "record", "add", case, "--kind", "decision", *options, *self.service)

    def start(self, replica: Path) -> tuple[subprocess.Popen[bytes], str]:
        """Starts a console, and returns it with its URL."""
        console, url, _ = serve(replica, *self.own)
        self.addCleanup(console.wait)
        self.addCleanup(console.kill)
        return console, url

    def receiver(self, port: int, secret: str) -> Receiver:
        """Starts a receiver."""
        receiver = Receiver(port, secret)
        self.addCleanup(receiver.stop)
        return receiver

    def await_metric(self, url: str, pattern: str) -> None:
        """Waits until a line of the metrics matches."""
        token = (self.folder / "console.token").read_text().strip()
        request = urllib.request.Request(
            f"{url}/metrics", None, {"Authorization": f"Bearer {token}"}
        )
        until = time.monotonic() + TIMEOUT_S
        while True:
            with urllib.request.urlopen(request) as response:
                metrics = response.read().decode()
            if re.search(f"^candor_console_{pattern}$", metrics, re.MULTILINE):
                return
            self.assertLess(time.monotonic(), until, metrics)
            time.sleep(0.1)


class Findings(Tenant):
    """A tenant with an approved model."""

    def test_a_violation_is_sent_under_one_id_and_its_resolution_reaches_the_report(
        self,
    ) -> None:
        mandate = self.folder / "mandate.json"
        mandate.write_text(json.dumps(MANDATE))
        run(CANDOR, "model", "approve", "credit/1", str(mandate), *self.risk)
        replica, port = self.folder / "replica", free_port()
        replica.mkdir()
        secret = stdout_of(CONSOLE, "findings", "secret").strip()
        (replica / "secret").write_text(secret)
        (replica / "approvers").write_text("risk\n")
        webhook = f'name = "pager"\nurl = "http://127.0.0.1:{port}/hook"\nsecret_file = "secret"\n'
        (replica / "alerts.toml").write_text(f"[[webhook]]\n{webhook}")
        receiver = self.receiver(port, secret)
        console, url = self.start(replica)
        with self.assertRaisesRegex(urllib.error.HTTPError, "401"):
            urllib.request.urlopen(f"{url}/metrics")

        self.plant("loan-of-ada")
        first, message = receiver.messages.get(timeout=60)
        self.assertEqual(
            (message["type"], message["data"]["kind"]), ("finding.opened", "violation")
        )
        self.assertNotRegex(json.dumps(message), "(?i)-ada|byron|blacklisted|service")
        self.await_metric(url, r"webhook_deliveries_total\{.*\} 1")

        # The receiver is down, and the console is killed while it retries.
        receiver.stop()
        self.plant("loan-2")
        self.await_metric(url, r"webhook_failures_total\{.*\} [1-9]\d*")
        console.kill()
        console.wait()
        # The next one is killed after the receiver has the message, and before it responds.
        receiver = self.receiver(port, secret)
        receiver.is_stuck = True
        console, url = self.start(replica)
        second, _ = receiver.messages.get(timeout=60)
        console.kill()
        console.wait()
        receiver.is_stuck = False
        console, url = self.start(replica)
        again, message = receiver.messages.get(timeout=60)
        self.await_metric(url, r"webhook_pending\{.*\} 0")
        self.assertEqual(again, second)
        self.assertNotEqual(again, first)
        self.assertLessEqual({sent for sent, _ in receiver.messages.queue}, {second})

        self.resolve(url, message["data"]["url"])
        self.await_metric(url, r'findings\{.*kind="violation",state="resolved"\} 1')

    def resolve(self, url: str, link: str) -> None:
        """Follows a message's link as an officer would, and reads the reports."""
        page = self.context().new_page()
        self.addCleanup(page.close)
        expect.set_options(timeout=60_000)
        page.goto(link)
        page.locator("[name=token]").fill((self.folder / "olga@example.com.token").read_text())
        page.get_by_role("button", name="Sign in").click()
        expect(page.locator("h1")).to_have_text("Violation Open")
        page.get_by_role("link", name="Open the case").click()
        expect(page.locator("main")).to_contain_text("blacklisted")
        page.get_by_role("link", name="Resolve").click()

        page.get_by_label("What was done").select_option("corrected")
        page.get_by_label("New owner").select_option("olga@example.com")
        page.get_by_role("button", name="Record").click()
        expect(page.locator("textarea")).to_have_attribute("aria-invalid", "true")
        page.locator("textarea").fill("Ada was told, <b>and</b> got her loan.")
        page.get_by_role("button", name="Record").click()
        expect(page.locator("h1")).to_have_text("Violation Resolved")
        done = "olga@example.com resolved the finding: the decision was corrected"
        page.get_by_role("link", name="Show the notes").click()
        for part in (done, "to olga@example.com", "Ada was told, <b>and</b> got her loan."):
            expect(page.locator("main")).to_contain_text(part)
        self.assert_accessible(page, "finding")

        page.goto(url)
        expect(page.locator(".attention")).to_contain_text("Violation: 1")
        expect(page.locator(".verdicts .card").last).to_contain_text("2 broke the rules")
        for scope in ("case=loan-2", "model=credit"):
            report = page.request.get(f"{url}/report?{scope}").text()
            paper = page.context.new_page()
            paper.set_content(report)
            for part in ("blacklisted", done):
                self.assertIn(part, paper.locator("body").inner_text(), scope)
            self.assertNotIn("got her loan", report)


class SharedFindings(Tenant):
    """A tenant that starts to record before it has approved anything."""

    def use(self, version: str, first: int, count: int) -> None:
        """Records decisions of a model version, or of a model without one."""
        rows = "".join(f"loan-{n},approved\n" for n in range(first, first + count))
        file = self.folder / f"loans-{first}.csv"
        file.write_text(f"decision,prediction\n{rows}")
        model = [
            "--set",
            "model=scorer",
            *(["--set", f"model_version={version}"] * bool(version)),
        ]
        run(CANDOR, "record", "import", str(file), *model, *self.service)

    def test_an_unapproved_version_is_one_finding_that_is_resolved_once(self) -> None:
        self.use("2", 0, 120)
        self.use("", 200, 3)
        _, url = self.start(self.folder / "replica")
        page = self.context().new_page()
        self.addCleanup(page.close)
        page.goto(url)
        page.locator("[name=token]").fill((self.folder / "olga@example.com.token").read_text())
        press(page, "Sign in")
        self.assertIn("Write your first approval", text(page))
        self.assertEqual(page.locator("main .bad").count(), 0)
        self.assert_accessible(page, "first-approval")
        page.get_by_role("link", name="Draft an approval").click()
        expect(page.locator("h1")).to_contain_text("scorer")

        page.goto(f"{url}/case?id=loan-7")
        page.get_by_role("link", name="120 cases used a model that was not approved").click()
        self.assertIn("Page 1 of 3", text(page))
        self.assert_accessible(page, "shared-finding")
        page.get_by_label("What was done").select_option("cause_fixed")
        page.locator("textarea").fill("We switched it off.")
        # The step covers what the page showed, and not the case that arrives meanwhile.
        self.use("2", 120, 1)
        wait_until(lambda: "121 cases" in page.request.get(page.url).text())
        press(page, "Record the step")
        self.assertIn("further cases have followed", text(page))

        for path in PLAIN_PAGES:
            page.goto(url + path)
            self.assertNotRegex(text(page), r"\b([Aa]ctors?|[Rr]eplica|[A-Z]+_[A-Z]+)\b", path)

        officer = ["--config", str(self.folder / "olga@example.com.toml")]
        console = [CONSOLE, "--folder", str(self.folder / "officer"), *officer]
        report = self.folder / "report.html"

        def headline() -> str:
            run(
                *console,
                "report",
                "--model",
                "scorer",
                "--no-proof",
                "--out",
                str(report),
            )
            return re.search(r'class="headline[^>]*>([^<]*)', report.read_text())[1]

        def listed() -> list[dict[str, Any]]:
            rows = stdout_of(*console, "findings", "list", "--output", "json")
            return sorted(map(json.loads, rows.splitlines()), key=lambda row: row["cases"])

        self.assertRegex(headline(), "^124 of 124 cases .* Still open: 4[.]")
        self.assertEqual([row["cases"] for row in listed()], [3, 121])
        page.goto(f"{url}/findings?kind=violation")
        page.get_by_role("link", name="Select all 2").click()
        expect(page.locator("[type=checkbox]:checked")).to_have_count(2)
        self.assert_accessible(page, "shared-findings")

        resolve = [
            *console,
            "findings",
            "resolve",
            "--remedy=cause_fixed",
            "--note=It is off.",
        ]
        ids = [row["finding"] for row in listed()]
        self.assertIn("nothing was recorded", run(*resolve, *ids, "f00", code=1))
        self.assertEqual(run(*resolve, *ids).count("closed in entry"), 2)
        wait_until(lambda: not listed())
        self.assertIn("Still open: 0.", headline())


if __name__ == "__main__":
    unittest.main()
