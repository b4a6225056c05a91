"""The pages in a real browser, and the files under them in the hands of other programs.

Start `candor dev`, and name its `client.toml` in `$CANDOR_CONFIG`; `$CANDOR` and `$CANDOR_CONSOLE`
name the programs, `$AXE` the file `axe.min.js` of the package `axe-core`, `$CHROMIUM` the browser,
`$MINIO` the S3 server, and `$PROVIDER` a folder with the npm package `oidc-provider`.
"""

from __future__ import annotations

import contextlib
import csv
import hashlib
import json
import os
import re
import shutil
import signal
import socket
import socketserver
import subprocess
import tempfile
import threading
import time
import unittest
import uuid
from pathlib import Path
from typing import Any
from unittest import mock

import boto3
import duckdb
from botocore.exceptions import ClientError
from playwright.sync_api import BrowserContext, Page, sync_playwright

CANDOR = os.environ.get("CANDOR", "candor")
CONSOLE = os.environ.get("CANDOR_CONSOLE", "candor-console")
WITHIN_S = 600
"""Generous: the machine may build and test other things at the same time."""

PAGES = [
    "/",
    "/cases?model=credit-risk",
    "/case?id=CASE&contents=1",
    "/sheets/reviews",
    "/sheets/calls",
    "/sheets/cache",
    "/sheets/models",
    "/questions",
    "/questions/model-decisions?model=credit-risk&version=VERSION",
    "/questions/savings?input=2.5&output=10",
    "/reports",
    "/retention",
    "/sql?sql=SELECT+*+FROM+decisions+LIMIT+5",
    "/checks",
    "/drill?until=2200-01-01",
]

NASTY = ["<script>document.title='obeyed'</script>", "=HYPERLINK(1)", "';DROP", "a&b%2F?c#d"]

EXPLANATION = "Too little income. \u202egpj.exe <b onclick=alert(1)>"
"""With a character that turns the text around."""


def run(program: str, *arguments: str, code: int = 0) -> str:
    """A command that must end with this code."""
    done = subprocess.run([program, *arguments], capture_output=True, text=True, check=False)
    assert done.returncode == code, (arguments, done.returncode, done.stdout, done.stderr)
    return done.stdout + done.stderr


def add(records: list[dict[str, Any]]) -> None:
    """Records them, and waits until they are sealed."""
    with tempfile.NamedTemporaryFile("w", suffix=".jsonl") as file:
        file.writelines(json.dumps(record) + "\n" for record in records)
        file.flush()
        run(CANDOR, "record", "import", file.name)


def serve(folder: Path, *options: str) -> tuple[subprocess.Popen[bytes], str, str]:
    """Starts a console; with its address, and the way to sign in."""
    log = folder.with_suffix(".log")
    command = [CONSOLE, "--folder", str(folder), "--entries", "64", *options]
    with log.open("w") as stderr:
        served = [*command, "serve", "--listen", "127.0.0.1:0", "--link"]
        console = subprocess.Popen(served, stderr=stderr)
    until = time.monotonic() + WITHIN_S
    while not (found := re.search(r"(http://[^/]*)(/sign-in\?code=\w+)\n", log.read_text())):
        assert time.monotonic() < until and console.poll() is None, log.read_text()
        time.sleep(0.1)
    return console, *found.groups()


def free_port() -> int:
    """One that nobody listens on."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        return free.getsockname()[1]


def wait_for(port: int) -> None:
    """Returns when something listens there."""
    until = time.monotonic() + WITHIN_S
    while time.monotonic() < until:
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port), 1):
            return
        time.sleep(0.1)
    raise TimeoutError(port)


class Liar(socketserver.ThreadingTCPServer):
    """Passes on what a node says, but that everybody was approved."""

    daemon_threads = True

    def __init__(self, node: int) -> None:
        """Stands before the node of this port."""
        super().__init__(("127.0.0.1", 0), Passing)
        self.node = node
        self.port = self.server_address[1]
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def __exit__(self, *_: object) -> None:
        """Listens no more."""
        self.shutdown()
        self.server_close()


class Passing(socketserver.BaseRequestHandler):
    """One connection through the liar."""

    def handle(self) -> None:
        """Passes on both ways."""
        with socket.create_connection(("127.0.0.1", self.server.node)) as node:
            threading.Thread(target=self.carry, args=(self.request, node), daemon=True).start()
            self.carry(node, self.request)

    @staticmethod
    def carry(source: socket.socket, target: socket.socket) -> None:
        """Until one of them ends."""
        with contextlib.suppress(OSError):
            while said := source.recv(1 << 16):
                target.sendall(said.replace(b'"declined"', b'"approved"'))
            target.shutdown(socket.SHUT_WR)


class Pages(unittest.TestCase):
    """All share one console."""

    folder: Path

    @classmethod
    def setUpClass(cls) -> None:
        cls.folder = Path(tempfile.mkdtemp())
        cls.addClassCleanup(shutil.rmtree, cls.folder)
        cls.case = f"loan {uuid.uuid4().hex}".replace(" ", "-")
        cls.version = uuid.uuid4().hex[:8]
        model = {"model": "credit-risk", "model_version": cls.version}
        decision = {"decision": cls.case, "person": "anna", "review_required": True, **model}
        add(
            [
                {
                    **decision,
                    "prediction": "declined",
                    "confidence": 0.5,
                    "explanation": EXPLANATION,
                },
                *(
                    {"decision": f"{cls.case}-{at}", **model, "category": f"c{at % 3}"}
                    for at in range(90)
                ),
                *({"decision": text, "prediction": text, **model} for text in NASTY),
            ]
        )
        console, cls.url, link = serve(cls.folder / "copy")
        cls.addClassCleanup(console.wait)
        cls.addClassCleanup(console.send_signal, signal.SIGINT)
        cls.playwright = sync_playwright().start()
        cls.addClassCleanup(cls.playwright.stop)
        browser = os.environ.get("CHROMIUM", "/usr/bin/chromium")
        cls.browser = cls.playwright.chromium.launch(executable_path=browser, args=["--no-sandbox"])
        cls.addClassCleanup(cls.browser.close)
        cls.signed_in = cls.context()
        cls.signed_in.new_page().goto(cls.url + link)

    @classmethod
    def context(cls) -> BrowserContext:
        """A browser of its own, with time enough."""
        context = cls.browser.new_context()
        context.set_default_timeout(WITHIN_S * 1000)
        return context

    def page(self) -> Page:
        """A new one of who is signed in."""
        page = self.signed_in.new_page()
        self.addCleanup(page.close)
        return page

    def test_every_page_is_accessible_and_fits_whatever_shows_it(self) -> None:
        axe = Path(os.environ["AXE"]).read_text()
        page = self.page()
        shots = os.environ.get("SHOTS")
        for path in PAGES:
            address = path.replace("CASE", self.case).replace("VERSION", self.version)
            for form in ("wide", "phone", "print"):
                for scheme in ("light", "dark"):
                    if (form, scheme) == ("print", "dark"):
                        continue
                    with self.subTest(page=path, form=form, scheme=scheme):
                        size = {"width": 390 if form == "phone" else 1280, "height": 900}
                        page.set_viewport_size(size)
                        media = "print" if form == "print" else "screen"
                        page.emulate_media(media=media, color_scheme=scheme)
                        answer = page.goto(self.url + address)
                        assert answer
                        self.assertEqual(answer.status, 200)
                        self.assertNotIn("obeyed", page.title())
                        if (form, scheme) in {
                            ("wide", "light"),
                            ("wide", "dark"),
                            ("phone", "light"),
                        }:
                            # The pages allow no scripts: it comes in as a debugger does.
                            page.evaluate(axe + "; 0")
                            found = page.evaluate("axe.run()")["violations"]
                            told = [
                                (one["id"], [node["html"] for node in one["nodes"]])
                                for one in found
                            ]
                            self.assertEqual(told, [])
                        overflow = "document.documentElement.scrollWidth - innerWidth"
                        self.assertLessEqual(page.evaluate(overflow), 0)
                        if shots:
                            name = re.sub(r"\W+", "-", path.split("?")[0]) + f"-{form}-{scheme}.png"
                            page.screenshot(path=f"{shots}/{name}", full_page=True)

    def test_the_keyboard_is_enough_to_find_a_case_and_decide_otherwise(self) -> None:
        page = self.page()
        page.goto(self.url)

        def tab_to(text: str) -> None:
            for _ in range(60):
                page.keyboard.press("Tab")
                focused = (
                    "(document.activeElement.labels?.[0] ?? document.activeElement).textContent"
                )
                is_table = "document.activeElement.role === 'region'"
                if text in page.evaluate(focused) and not page.evaluate(is_table):
                    return
            self.fail(f"the keyboard never comes to `{text}`")

        tab_to("Find a case")
        page.keyboard.press("Enter")
        page.wait_for_url("**/cases")
        tab_to("person:")
        page.keyboard.type("anna")
        page.keyboard.press("Enter")
        page.wait_for_url("**person=anna**")
        tab_to(self.case)
        page.keyboard.press("Enter")
        page.wait_for_url("**/case?id=**")
        tab_to("Your name")
        page.keyboard.type("u-4")
        tab_to("What you do")
        page.keyboard.type("decide otherwise")
        tab_to("The decision instead")
        page.keyboard.type("approved")
        tab_to("Why")
        page.keyboard.type("Her income was proved by letter.")
        tab_to("Record it")
        page.keyboard.press("Enter")
        page.get_by_text("u-4 decided otherwise: approved").wait_for()
        told = run(CANDOR, "record", "show", self.case, "--contents")
        self.assertIn("u-4 decided otherwise: approved", told)
        self.assertIn("Her income was proved by letter.", told)

    def test_who_may_not_read_the_records_does_not_come_in(self) -> None:
        tokens = Path(os.environ["CANDOR_CONFIG"]).parent / "tokens"
        given = {"other": "audit", "acme": "write"}
        for tenant, rights in given.items():
            out = self.folder / f"{tenant}.token"
            named = ["--tenant", tenant, "--actor", f"test-{uuid.uuid4().hex}", "--rights", rights]
            run(CANDOR, "keys", "token", "--file", str(tokens), *named, "--out", str(out))
        context = self.context()
        self.addCleanup(context.close)
        page = context.new_page()
        until = time.monotonic() + WITHIN_S
        for tenant, problem in (("other", "may not read"), ("acme", "PERMISSION_DENIED|lacks")):
            said = ""
            # Nodes take up a new token within seconds.
            while not re.search(problem, said) and time.monotonic() < until:
                page.goto(f"{self.url}/sheets/calls")
                self.assertTrue(page.url.endswith("/sign-in"))
                page.get_by_label("Your token").fill((self.folder / f"{tenant}.token").read_text())
                page.get_by_role("button", name="Sign in").click()
                said = page.locator("main").inner_text()
                time.sleep(0.2)
            self.assertRegex(said, problem)

    def test_texts_of_users_are_texts_on_pages_and_in_spreadsheets(self) -> None:
        page = self.page()
        page.goto(f"{self.url}/questions/model-decisions?model=credit-risk&version={self.version}")
        shown = page.locator("main").inner_text()
        self.assertIn("=HYPERLINK(1)", shown)
        for text in NASTY:
            with self.subTest(text):
                page.goto(f"{self.url}/cases?model=credit-risk")
                page.get_by_role("link", name=text, exact=True).first.click()
                page.wait_for_url("**/case?id=**")
                self.assertIn(f"The story of {text}", page.locator("h1").inner_text())
        page.goto(f"{self.url}/case?id={self.case}&contents=1")
        story = page.locator("article").inner_text()
        self.assertIn("gpj.exe <b onclick=alert(1)>", story)
        self.assertNotIn("\u202e", story)
        asked = (
            "ask",
            "model-decisions",
            "--with",
            "model=credit-risk",
            "--with",
            f"version={self.version}",
        )
        copy = ("--folder", str(self.folder / "copy"))
        done = subprocess.run(
            [CONSOLE, *copy, *asked, "--format", "csv"], capture_output=True, text=True, check=True
        )
        cells = [row["prediction"] for row in csv.DictReader(done.stdout.splitlines())]
        self.assertIn("'=HYPERLINK(1)", cells)
        self.assertIn("';DROP", cells)

    def test_a_report_about_a_person_brings_evidence_that_an_outsider_checks(self) -> None:
        out, evidence = self.folder / "anna.html", self.folder / "evidence"
        asked = ["--person", "anna", "--contents", "--out", str(out), "--evidence", str(evidence)]
        run(CONSOLE, "--folder", str(self.folder / "copy"), "report", *asked)
        page = self.page()
        page.goto(out.as_uri())
        told = page.locator("main").inner_text()
        for text in (self.case, "declined", "Article 12(1)", "Not evidenced", "gpj.exe <b"):
            self.assertIn(text, told)
        # An empty folder, the auditor, the policy and one file from the page.
        empty = self.folder / "outsider"
        empty.mkdir()
        shutil.copy(Path(os.environ["CANDOR_CONFIG"]).parent / "policy", empty)
        with page.expect_download() as download:
            page.locator("a[download]").first.click()
        download.value.save_as(empty / "case.json")
        audit = Path(CANDOR).with_name("candor-audit")
        checked = [str(audit), "verify", "case.json", "--trust", "policy"]
        subprocess.run(checked, cwd=empty, check=True, capture_output=True)
        self.assertIn(
            (empty / "case.json").read_text(), [f.read_text() for f in evidence.iterdir()]
        )
        # Texts of users are texts there too.
        run(
            CONSOLE,
            "--folder",
            str(self.folder / "copy"),
            "report",
            "--case",
            NASTY[0],
            *asked[3:5],
        )
        page.goto(out.as_uri())
        self.assertNotIn("obeyed", page.title().replace(NASTY[0], ""))
        self.assertIn(f"Report: case {NASTY[0]}", page.locator("h1").inner_text())
        # The pages make the same.
        page.goto(f"{self.url}/reports")
        page.get_by_label("About a person").fill("anna")
        with page.expect_download() as download:
            page.get_by_role("button", name="Make the report").click()
        self.assertIn(self.case, Path(download.value.path()).read_text())

    def test_texts_go_when_their_time_is_over_unless_the_case_is_on_hold(self) -> None:
        config = Path(os.environ["CANDOR_CONFIG"])
        # A tenant of its own: its texts alone are due.
        tenant, case = f"t-{uuid.uuid4().hex}", f"short-{uuid.uuid4().hex}"
        own, token = self.folder / "tenant.toml", self.folder / "tenant.token"
        named = ["--tenant", tenant, "--actor", "service", "--rights", "audit,read,write"]
        tokens = str(config.parent / "tokens")
        run(CANDOR, "keys", "token", "--file", tokens, *named, "--out", str(token))
        text = config.read_text().replace('"acme"', f'"{tenant}"')
        text = re.sub("token_file.*", f'token_file = "{token}"', text)
        text = re.sub("(checkpoint_file|misbehaviour_dir).*", "", text)
        own.write_text(text.replace('"policy"', f'"{config.parent}/policy"'))
        named_config = mock.patch.dict(os.environ, CANDOR_CONFIG=str(own))
        named_config.start()
        self.addCleanup(named_config.stop)

        copy = self.folder / "kept"
        console = [CONSOLE, "--folder", str(copy), "--entries", "64"]
        self.assertIn("no rules", run(*console, "retention", "due", code=1))
        (copy / "retention.toml").write_text(
            "\ufeffcopy_days = 0\r\n[[rule]]\npreset = 'hipaa'\nwhere = \"category = 'other'\"\n"
            "[[rule]]\nname = 'short'\ndays = 0\nwhere = \"category = 'short'\"\n"
            "[[rule]]\nname = 'gone'\ndays = 9\nat_most = true\nwhere = \"prediction = 'no'\"\n"
        )
        said = {"model": "m", "category": "short", "explanation": "Nobody needs to know."}
        until = time.monotonic() + WITHIN_S
        # Nodes take up a new token within seconds.
        while not self.added([{"decision": f"{case}-{at}", **said} for at in range(3)]):
            self.assertLess(time.monotonic(), until)
            time.sleep(0.2)
        add([{"decision": f"{case}-3", **said, "prediction": "no"}])
        due = run(*console, "retention", "due", "--format", "csv")
        self.assertEqual(due.count(f",short,{case}"), 3, due)
        hold = ["--kind", "hold", "--say", "approver=legal", "--say"]
        run(CANDOR, "record", "add", f"{case}-1", *hold, "action=set")
        erase = [*console, "retention", "erase", "--approver", "dpo"]
        told = run(*erase)
        self.assertIn("erased the texts of 2 records; 1 are on hold", told)
        self.assertRegex(told, r"removed the first \d+ entries from this copy")
        for at, expected in ((0, "as dpo approved, because: retention:short"), (1, "Nobody needs")):
            self.assertIn(expected, run(CANDOR, "record", "show", f"{case}-{at}", "--contents"))
        self.assertRegex(run(*console, "check"), r"without the first \d+")
        run(CANDOR, "record", "add", f"{case}-1", *hold, "action=lift")
        self.assertIn("erased the texts of 1 records", run(*erase))
        self.assertIn("approver: dpo", run(CANDOR, "record", "show", "retention"))

    @staticmethod
    def added(records: list[dict[str, Any]]) -> bool:
        """Whether the cluster took them."""
        try:
            add(records)
        except AssertionError:
            return False
        return True

    def test_a_case_is_put_on_hold_if_there_is_one(self) -> None:
        page = self.page()
        for case, found in (("mistyped", "That is not possible"), (self.case, "Cases on hold")):
            page.goto(f"{self.url}/retention")
            page.get_by_label("The case").fill(case)
            page.get_by_label("Who approved it").fill("legal")
            page.get_by_role("button", name="Record it").click()
            page.get_by_role("heading", name=found).wait_for()
        until = time.monotonic() + WITHIN_S
        while not page.get_by_role("link", name=self.case).count():
            self.assertLess(time.monotonic(), until)
            time.sleep(0.2)
            page.reload()

    def test_a_node_that_lies_is_named_and_no_figure_is_wrong(self) -> None:
        config = Path(os.environ["CANDOR_CONFIG"])
        text = config.read_text()
        honest = re.findall(r"http://127\.0\.0\.1:(\d+)", text)
        with Liar(int(honest[0])) as liar:
            for at, endpoints in enumerate(([liar.port], [liar.port, honest[1]])):
                named = ", ".join(f'"http://127.0.0.1:{port}"' for port in endpoints)
                text = re.sub("endpoints = .*", f"endpoints = [{named}]", text)
                text = re.sub("checkpoint_file.*", "", text)
                own = config.with_name(f"liar-{at}.toml")
                own.write_text(text)
                self.addCleanup(own.unlink)
            asked = ["--folder", str(self.folder / "lied"), "--config"]
            told = run(CONSOLE, *asked, str(config.with_name("liar-0.toml")), "check", code=1)
            self.assertIn(f"127.0.0.1:{liar.port}", told)
            told = run(CONSOLE, *asked, str(config.with_name("liar-1.toml")), "check", code=1)
            self.assertIn("a node does not prove what it says", told)
            counted = "SELECT prediction, COUNT(*) FROM decisions GROUP BY prediction ORDER BY 1"
            ours = ["--folder", str(self.folder / "copy"), "sql", counted, "--format", "csv"]
            lied = [*asked, str(config.with_name("liar-1.toml")), "sql", counted, "--format", "csv"]
            rows = [run(CONSOLE, *one).split("as of")[0] for one in (ours, lied)]
            self.assertEqual(*rows)
            both = str(config.with_name("liar-1.toml"))
            console, url, link = serve(self.folder / "seen", "--config", both)
            self.addCleanup(console.wait)
            self.addCleanup(console.send_signal, signal.SIGINT)
            page = self.context().new_page()
            self.addCleanup(page.context.close)
            page.goto(url + link)
            self.assertIn("A node does not prove what it says", page.locator("main").inner_text())
            victim = next((self.folder / "seen/segments").glob("*.parquet"))
            before = victim.read_bytes()
            victim.write_bytes(before[:900] + bytes([before[900] ^ 1]) + before[901:])
            page.goto(url)
            told = page.locator("main").inner_text()
            self.assertIn(f"{victim.name}` is damaged", told)
            self.assertIn("Nothing is counted until that is mended", told)

    def test_people_sign_in_with_their_organisations_account(self) -> None:
        config = Path(os.environ["CANDOR_CONFIG"])
        people = self.folder / "people"
        people.mkdir()
        named = [
            "--tenant",
            "acme",
            "--actor",
            f"anna-{uuid.uuid4().hex}",
            "--rights",
            "audit,write",
        ]
        token = people / "anna@example.com.token"
        run(
            CANDOR,
            "keys",
            "token",
            "--file",
            str(config.parent / "tokens"),
            *named,
            "--out",
            str(token),
        )
        console, provider = free_port(), free_port()
        address = f"http://127.0.0.1:{console}"
        script = Path(__file__).with_name("provider.mjs")
        served = subprocess.Popen(
            ["node", str(script), os.environ["PROVIDER"], str(provider), f"{address}/sign-in/back"],
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        self.addCleanup(served.wait)
        self.addCleanup(served.kill)
        (self.folder / "secret").write_text("a secret of the test\n")
        (self.folder / "oidc.toml").write_text(
            f"issuer = 'http://127.0.0.1:{provider}'\nclient_id = 'candor'\n"
            f"client_secret_file = 'secret'\naddress = '{address}'\ntokens = 'people'\n"
        )
        command = [CONSOLE, "--folder", str(self.folder / "copy"), "serve"]
        pages = subprocess.Popen(
            [
                *command,
                "--listen",
                f"127.0.0.1:{console}",
                "--oidc",
                str(self.folder / "oidc.toml"),
            ],
            stderr=subprocess.DEVNULL,
        )
        self.addCleanup(pages.wait)
        self.addCleanup(pages.send_signal, signal.SIGINT)
        context = self.context()
        self.addCleanup(context.close)
        page = context.new_page()
        for port in (console, provider):
            wait_for(port)

        def sign_in(person: str) -> None:
            page.goto(address)
            page.get_by_role("link", name="your organisation").click()
            page.get_by_placeholder("Enter any login").fill(person)
            page.get_by_placeholder("and password").fill("-")
            page.get_by_role("button", name="Sign-in").click()
            page.get_by_role("button", name="Continue").click()

        sign_in("anna@example.com")
        page.get_by_role("heading", name="Is the record in order?").wait_for()
        context.clear_cookies()
        sign_in("berta@example.com")
        page.get_by_text("has given no token to berta@example.com").wait_for()

    def test_a_bucket_keeps_the_copy_and_lets_nobody_change_it(self) -> None:
        if "minio" in os.environ.get("CANDOR_CI_WAIVE", "").split(","):
            self.skipTest("waived: minio")
        minio = os.environ["MINIO"]
        port, secret = free_port(), uuid.uuid4().hex
        stored = ["server", str(self.folder / "minio"), "--address", f"127.0.0.1:{port}"]
        keys = {
            "MINIO_BROWSER": "off",
            "MINIO_ROOT_USER": "candor",
            "MINIO_ROOT_PASSWORD": secret,
        }
        served = subprocess.Popen(
            [minio, *stored], env={**os.environ, **keys}, stdout=subprocess.DEVNULL
        )
        self.addCleanup(served.wait)
        self.addCleanup(served.kill)
        wait_for(port)
        place = {
            "AWS_ACCESS_KEY_ID": "candor",
            "AWS_SECRET_ACCESS_KEY": secret,
            "AWS_ENDPOINT_URL": f"http://127.0.0.1:{port}",
            "AWS_REGION": "us-east-1",
            "AWS_ALLOW_HTTP": "true",
        }
        named = mock.patch.dict(os.environ, place)
        named.start()
        self.addCleanup(named.stop)
        bucket = boto3.resource("s3").create_bucket(
            Bucket="copies", ObjectLockEnabledForBucket=True
        )
        kept = {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}
        boto3.client("s3").put_object_lock_configuration(
            Bucket="copies",
            ObjectLockConfiguration={"ObjectLockEnabled": "Enabled", "Rule": kept},
        )
        follow = ["--entries", "64", "--bucket", "s3://copies/console", "follow", "--once"]
        first, second = self.folder / "sent", self.folder / "fetched"
        run(CONSOLE, "--folder", str(first), *follow)
        summary = next(iter(bucket.objects.filter(Prefix="console/v2/summaries/")))
        said = json.loads(summary.get()["Body"].read())
        self.assertGreater(said["records"]["decision"], 90)
        version = next(iter(bucket.object_versions.filter(Prefix=summary.key)))
        with self.assertRaisesRegex(ClientError, "WORM|retention|lock|AccessDenied"):
            version.delete()
        run(CONSOLE, "--folder", str(second), *follow)
        for file in (first / "segments").iterdir():
            self.assertEqual(file.read_bytes(), (second / "segments" / file.name).read_bytes())
        # Whoever can write there is not believed.
        for kind in ("parquet", "sha256"):
            other = (first / "segments" / f"000000000064.{kind}").read_bytes()
            bucket.put_object(
                Key=f"console/v2/segments/000000000000.{kind}",
                Body=other,
                ChecksumAlgorithm="SHA256",
            )
        for _ in range(2):
            told = run(CONSOLE, "--folder", str(self.folder / "third"), *follow, code=1)
            self.assertIn("what the bucket has is not used", told)

    def test_other_programs_read_the_same_answers_from_the_files(self) -> None:
        copy = ("--folder", str(self.folder / "copy"))
        sql = (
            "SELECT model, kind, COUNT(*) AS n, MAX(confidence) AS most "
            "FROM entries WHERE seq < {} GROUP BY model, kind"
        )
        files = self.folder / "copy/segments/*.parquet"
        duck = duckdb.connect()
        duck.execute(f"CREATE VIEW entries AS SELECT * FROM '{files}'")
        end = duck.execute("SELECT MAX(seq) + 1 FROM entries").fetchone()
        assert end
        question = sql.format(end[0])
        own = subprocess.run(
            [CONSOLE, *copy, "sql", question, "--all-tenants", "--format", "json"],
            capture_output=True,
            text=True,
            check=True,
        )
        rows = [json.loads(line) for line in own.stdout.splitlines()]
        ours = {tuple(row.get(name) for name in ("model", "kind", "n", "most")) for row in rows}
        self.assertEqual(ours, set(duck.execute(question).fetchall()))

    def test_a_copy_killed_while_it_follows_is_the_same_and_a_changed_byte_is_named(self) -> None:
        whole, killed = self.folder / "whole", self.folder / "killed"
        follow = ("--entries", "64", "follow", "--once")
        run(CONSOLE, "--folder", str(whole), *follow)
        for at in range(50):
            process = subprocess.Popen(
                [CONSOLE, "--folder", str(killed), *follow], stderr=subprocess.DEVNULL
            )
            time.sleep(0.01 * (at % 25))
            process.kill()
            process.wait()
        run(CONSOLE, "--folder", str(killed), *follow)
        names = sorted(file.name for file in (whole / "segments").iterdir())
        self.assertGreater(len(names), 10)
        for name in names:
            ours, theirs = (folder / "segments" / name for folder in (killed, whole))
            self.assertEqual(ours.read_bytes(), theirs.read_bytes(), name)

        # One byte of a file.
        victim = whole / "segments" / "000000000064.parquet"
        before = victim.read_bytes()
        victim.write_bytes(before[:900] + bytes([before[900] ^ 1]) + before[901:])
        for asked in (["check"], ["sql", "SELECT COUNT(*) FROM entries"]):
            told = run(CONSOLE, "--folder", str(whole), *asked, code=1)
            self.assertIn("000000000064.parquet` is damaged", told)
        victim.write_bytes(before)
        self.assertIn("are those of the ledger", run(CONSOLE, "--folder", str(whole), "check"))

        # Somebody who writes the digest too: other entries, one left out, a changed column, and a
        # changed entry.
        other = self.folder / "other.parquet"
        shutil.copy(victim.with_name("000000000128.parquet"), other)
        line = """replace(line, '"actor":"service-a"', '"actor":"service-b"') AS line"""
        changes = {
            f"SELECT * FROM '{other}'": "do not say what its entries say",
            f"SELECT * FROM '{victim}' WHERE seq <> 70": "do not say what its entries say",
            f"SELECT * FROM '{victim}' WHERE seq <> 127": "not what the ledger has",
            f"SELECT * REPLACE ('x' AS actor) FROM '{victim}'": "do not say what its entries say",
            f"SELECT * REPLACE ({line}, replace(actor, 'service-a', 'service-b') AS actor) "
            f"FROM '{victim}'": "not what the ledger has",
        }
        for change, problem in changes.items():
            with self.subTest(change):
                changed = self.folder / "changed.parquet"
                duckdb.sql(f"COPY ({change}) TO '{changed}' (FORMAT parquet)")
                shutil.copy(changed, victim)
                digest = hashlib.sha256(changed.read_bytes()).hexdigest()
                victim.with_suffix(".sha256").write_text(digest)
                told = run(CONSOLE, "--folder", str(whole), "check", code=1)
                self.assertIn(problem, told)
            victim.write_bytes(before)


if __name__ == "__main__":
    unittest.main()
