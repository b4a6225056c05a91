"""Tests the web console in a real browser, and the replica with DuckDB and MinIO.

Besides the variables of `support.py`, it needs `$MINIO`, the S3 server.
"""

# The demo gives the replica enough entries for many segments.
# candor dev: --nodes=3

from __future__ import annotations

import contextlib
import json
import os
import re
import shutil
import signal
import socket
import socketserver
import subprocess
import threading
import time
import unittest
import uuid
from pathlib import Path
from typing import Any
from unittest import mock
from urllib.parse import quote

import boto3
import duckdb
from botocore.exceptions import ClientError
from support import (
    CANDOR,
    CONSOLE,
    TIMEOUT_S,
    BrowserTest,
    add,
    free_port,
    run,
    serve,
    stdout_of,
    wait_for,
    wait_until,
)

PAGES = [
    "/",
    "/cases?model=credit-risk",
    "/case?id=CASE&contents=1",
    "/findings",
    "/fairness",
    "/drift",
    "/dashboards/reviews",
    "/dashboards/calls",
    "/cache?range=30d",
    "/models",
    "/model?name=credit-risk&version=VERSION",
    "/entries?range=24h",
    "/entry?seq=0",
    "/queries",
    "/queries/model-decisions?model=credit-risk&version=VERSION",
    "/queries/savings?input=2.5&output=10",
    "/reports",
    "/retention",
    "/settings",
    "/sql?sql=SELECT+*+FROM+decisions+LIMIT+5",
    "/integrity?until=2200-01-01",
]

HOSTILE = ["<script>document.title='obeyed'</script>", "=HYPERLINK(1)", "';DROP", "a&b%2F?c#d"]

EXPLANATION = "Too little income. \u202egpj.exe <b onclick=alert(1)>"
"""Contains a right-to-left override character."""


class TamperingProxy(socketserver.ThreadingTCPServer):
    """A proxy for a node that rewrites "declined" to "approved"."""

    daemon_threads = True

    def __init__(self, node: int) -> None:
        """Starts a proxy for the node on this port."""
        super().__init__(("127.0.0.1", 0), ProxyHandler)
        self.node = node
        self.port = self.server_address[1]
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def __exit__(self, *_: object) -> None:
        """Stops the proxy."""
        self.shutdown()
        self.server_close()


class ProxyHandler(socketserver.BaseRequestHandler):
    """One connection through the proxy."""

    def handle(self) -> None:
        """Forwards both directions."""
        with socket.create_connection(("127.0.0.1", self.server.node)) as node:
            threading.Thread(target=self.forward, args=(self.request, node), daemon=True).start()
            self.forward(node, self.request)

    @staticmethod
    def forward(source: socket.socket, target: socket.socket) -> None:
        """Forwards data until either side closes."""
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                target.sendall(data.replace(b'"declined"', b'"approved"'))
            target.shutdown(socket.SHUT_WR)


class Pages(BrowserTest):
    """Tests that share one console."""

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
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
                *({"decision": text, "prediction": text, **model} for text in HOSTILE),
            ]
        )
        cls.start_console(cls.folder / "replica")

    def test_every_page_is_accessible_and_fits_every_viewport(self) -> None:
        page = self.page()
        for path in PAGES:
            address = path.replace("CASE", self.case).replace("VERSION", self.version)
            response = page.goto(self.url + address)
            assert response
            self.assertEqual(response.status, 200, path)
            self.assertNotIn("obeyed", page.title())
            self.assert_accessible(page, path)

    def test_a_case_can_be_found_and_overridden_by_keyboard(self) -> None:
        page = self.page()
        page.goto(self.url)

        def tab_to(text: str) -> None:
            for _ in range(100):
                page.keyboard.press("Tab")
                focused = (
                    "(document.activeElement.labels?.[0] ?? document.activeElement).textContent"
                )
                is_table = "document.activeElement.role === 'region'"
                if text in page.evaluate(focused) and not page.evaluate(is_table):
                    return
            self.fail(f"the keyboard cannot reach `{text}`")

        tab_to("Cases")
        page.keyboard.press("Enter")
        page.wait_for_url("**/cases")
        tab_to("Person's name")
        page.keyboard.type("anna")
        page.keyboard.press("Enter")
        page.wait_for_url("**person=**")
        tab_to(self.case)
        page.keyboard.press("Enter")
        page.wait_for_url("**/case?id=**")
        tab_to("Reason")
        page.keyboard.type("Her income was proved by letter.")
        tab_to("New decision")
        page.keyboard.type("approved")
        tab_to("Change to this decision")
        page.keyboard.press("Enter")
        page.get_by_role("heading", name="declined, then overridden to approved").wait_for()
        output = run(CANDOR, "record", "show", self.case, "--contents")
        self.assertIn("service-a overrode the decision: approved", output)
        self.assertIn("Her income was proved by letter.", output)

    def test_former_flags_and_law_file_keys_still_work(self) -> None:
        console = [CONSOLE, "--folder", str(self.folder / "replica")]
        self.assertIn(self.case, run(*console, "query", "person", "--param", "person=anna"))
        sql = "-- A user's own query\nSELECT decision FROM decisions, copy WHERE decision = $id"
        self.assertIn(self.case, run(*console, "sql", sql, "--param", f"id={self.case}"))
        law, out = self.folder / "law.toml", self.folder / "law.html"
        law.write_text(
            "name = 'Internal'\nsource = 'Handbook'\nversion = '1'\n[[duty]]\nat = 'Rule 7'\n"
            "asks = 'Count things.'\nsql = 'SELECT 42 AS found, 0 AS lacking'\n"
            "found = '{} things'\n"
        )
        run(*console, "report", "--case", self.case, "--law", str(law), "--out", str(out))
        for text in ("Rule 7", "Count things.", "42 things"):
            self.assertIn(text, out.read_text())

    def test_a_token_without_read_access_cannot_sign_in(self) -> None:
        tokens = Path(os.environ["CANDOR_CONFIG"]).parent / "tokens"
        rights_by_tenant = {"other": "audit-all", "acme": "write"}
        for tenant, rights in rights_by_tenant.items():
            out = self.folder / f"{tenant}.token"
            options = [
                "--tenant",
                tenant,
                "--actor",
                f"test-{uuid.uuid4().hex}",
                "--rights",
                rights,
            ]
            run(CANDOR, "ops", "keys", "token", "--file", str(tokens), *options, "--out", str(out))
        context = self.context()
        self.addCleanup(context.close)
        page = context.new_page()
        until = time.monotonic() + TIMEOUT_S
        for tenant, error in (("other", "may not read"), ("acme", "PERMISSION_DENIED|lacks")):
            data = ""
            # Nodes load a new token within seconds.
            while not re.search(error, data) and time.monotonic() < until:
                page.goto(f"{self.url}/dashboards/calls")
                self.assertTrue(page.url.endswith("/sign-in"))
                page.get_by_label("Your token").fill((self.folder / f"{tenant}.token").read_text())
                page.get_by_role("button", name="Sign in").click()
                data = page.locator("main").inner_text()
                time.sleep(0.2)
            self.assertRegex(data, error)

    def test_user_input_is_escaped_in_links_and_timelines(self) -> None:
        page = self.page()
        for text in HOSTILE:
            with self.subTest(text):
                page.goto(f"{self.url}/cases?model=credit-risk&rows-filter={quote(text)}")
                page.get_by_role("link", name=text, exact=True).first.click()
                page.wait_for_url("**/case?id=**")
                self.assertIn(f"Case {text}", page.locator("h1").inner_text())
        page.goto(f"{self.url}/case?id={self.case}&contents=1")
        story = page.locator("article").inner_text()
        self.assertIn("gpj.exe <b onclick=alert(1)>", story)
        self.assertNotIn("\u202e", story)

    def test_a_report_on_a_person_embeds_evidence_that_an_outsider_can_verify(self) -> None:
        out, evidence = self.folder / "anna.html", self.folder / "evidence"
        arguments = [
            "--person",
            "anna",
            "--contents",
            "--out",
            str(out),
            "--evidence",
            str(evidence),
            "--law",
            "eu-ai-act",
        ]
        run(CONSOLE, "--folder", str(self.folder / "replica"), "report", *arguments)
        page = self.page()
        page.goto(out.as_uri())
        output = page.locator("main").inner_text()
        for text in (self.case, "declined", "Article 12(1)", "Not evidenced", "gpj.exe <b"):
            self.assertIn(text, output)
        # An outsider has only the auditor, the policy and one file from the page.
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
        # User input is escaped in reports too.
        run(
            CONSOLE,
            "--folder",
            str(self.folder / "replica"),
            "report",
            "--case",
            HOSTILE[0],
            *arguments[3:5],
        )
        page.goto(out.as_uri())
        self.assertNotIn("obeyed", page.title().replace(HOSTILE[0], ""))
        self.assertIn(f"Report: case {HOSTILE[0]}", page.locator("h1").inner_text())
        # The web console generates the same report.
        page.goto(f"{self.url}/reports")
        page.get_by_label("Person").fill("anna")
        page.get_by_label("GDPR").check()
        with page.expect_download() as download:
            page.get_by_role("button", name="Only download it").click()
        for text in (self.case, "Article 15(1)(h)"):
            self.assertIn(text, Path(download.value.path()).read_text())

    def test_expired_contents_are_erased_unless_the_case_is_on_hold(self) -> None:
        config = Path(os.environ["CANDOR_CONFIG"])
        # Use a separate tenant, so that only this test's contents are due.
        tenant, case = f"t-{uuid.uuid4().hex}", f"short-{uuid.uuid4().hex}"
        own, token = self.folder / "tenant.toml", self.folder / "tenant.token"
        options = ["--tenant", tenant, "--actor", "service", "--rights", "audit,read,write"]
        tokens = str(config.parent / "tokens")
        run(CANDOR, "ops", "keys", "token", "--file", tokens, *options, "--out", str(token))
        text = config.read_text().replace('"acme"', f'"{tenant}"')
        text = re.sub("token_file.*", f'token_file = "{token}"', text)
        text = re.sub("(checkpoint_file|misbehaviour_dir|tenant_key_file).*", "", text)
        own.write_text(text.replace('"policy"', f'"{config.parent}/policy"'))
        patched_config = mock.patch.dict(os.environ, CANDOR_CONFIG=str(own))
        patched_config.start()
        self.addCleanup(patched_config.stop)

        # The rules can be in the ledger, so even the first command needs the token on every node.
        single = self.folder / "single.toml"
        find = [CANDOR, "record", "find", "--kind", "model", "--config", str(single)]
        for endpoint in re.findall(r'"http://[^"]*"', re.search("endpoints = .*", text)[0]):
            single.write_text(
                re.sub("endpoints = .*", f"endpoints = [{endpoint}]", own.read_text())
            )
            wait_until(
                lambda: not subprocess.run(find, capture_output=True, check=False).returncode
            )

        replica = self.folder / "kept"
        console = [CONSOLE, "--folder", str(replica), "--entries", "64"]
        self.assertIn("no retention rules", run(*console, "retention", "due", code=1))
        # `copy_days` is the former name of `replica_days`.
        (replica / "retention.toml").write_text(
            "\ufeffcopy_days = 0\r\n[[rule]]\npreset = 'hipaa'\nwhere = \"category = 'other'\"\n"
            "[[rule]]\nname = 'short'\ndays = 0\nwhere = \"category = 'short'\"\n"
            "[[rule]]\nname = 'gone'\ndays = 9\nat_most = true\nwhere = \"prediction = 'no'\"\n"
        )
        data = {"model": "m", "category": "short", "explanation": "Nobody needs to know."}
        until = time.monotonic() + TIMEOUT_S
        # Nodes load a new token within seconds.
        while not self.added([{"decision": f"{case}-{at}", **data} for at in range(3)]):
            self.assertLess(time.monotonic(), until)
            time.sleep(0.2)
        add([{"decision": f"{case}-3", **data, "prediction": "no"}])
        due = run(*console, "retention", "due", "--output", "csv")
        self.assertEqual(due.count(f",short,{case}"), 3, due)
        hold = ["--kind", "hold", "--field", "approver=legal", "--field"]
        run(CANDOR, "record", "add", f"{case}-1", *hold, "action=set")
        erase = [*console, "retention", "run", "--approver", "dpo"]
        output = run(*erase)
        self.assertIn("records erased: 2; skipped because of a legal hold: 1", output)
        self.assertRegex(output, r"removed the first \d+ entries from this replica")
        for at, expected in (
            (0, "with the approval of dpo; reason: retention:short"),
            (1, "Nobody needs"),
        ):
            self.assertIn(expected, run(CANDOR, "record", "show", f"{case}-{at}", "--contents"))
        self.assertRegex(run(*console, "check"), r"excluding the first \d+")
        run(CANDOR, "record", "add", f"{case}-1", *hold, "action=lift")
        self.assertIn("records erased: 1;", run(*erase))
        self.assertIn("approver: dpo", run(CANDOR, "record", "show", "retention"))

    @staticmethod
    def added(records: list[dict[str, Any]]) -> bool:
        """Imports the records, and returns whether the cluster accepted them."""
        try:
            add(records)
        except AssertionError:
            return False
        return True

    def test_a_hold_can_be_set_only_on_an_existing_case(self) -> None:
        page = self.page()
        for case, found in (("mistyped", "label .field-error"), (self.case, "[role=status]")):
            page.goto(f"{self.url}/retention")
            page.get_by_label("Case (decision ID)").fill(case)
            page.get_by_role("button", name="Set hold").click()
            page.locator(found, has_text=case).wait_for()
        until = time.monotonic() + TIMEOUT_S
        while not page.get_by_role("link", name=self.case).count():
            self.assertLess(time.monotonic(), until)
            time.sleep(0.2)
            page.reload()

    def test_a_dishonest_node_is_reported_and_results_stay_correct(self) -> None:
        config = Path(os.environ["CANDOR_CONFIG"])
        text = config.read_text()
        honest = re.findall(r"http://127\.0\.0\.1:(\d+)", re.search("endpoints = .*", text)[0])
        with TamperingProxy(int(honest[0])) as proxy:
            for at, endpoints in enumerate(([proxy.port], [proxy.port, honest[1]])):
                options = ", ".join(f'"http://127.0.0.1:{port}"' for port in endpoints)
                text = re.sub("endpoints = .*", f"endpoints = [{options}]", text)
                text = re.sub("checkpoint_file.*", "", text)
                own = config.with_name(f"tampered-{at}.toml")
                own.write_text(text)
                self.addCleanup(own.unlink)
            arguments = ["--folder", str(self.folder / "tampered"), "--config"]
            output = run(
                CONSOLE, *arguments, str(config.with_name("tampered-0.toml")), "check", code=1
            )
            self.assertIn(f"127.0.0.1:{proxy.port}", output)
            output = run(
                CONSOLE, *arguments, str(config.with_name("tampered-1.toml")), "check", code=1
            )
            self.assertIn("a node returned a response that failed verification", output)
            counted = "SELECT prediction, COUNT(*) FROM decisions GROUP BY prediction ORDER BY 1"
            ours = ["--folder", str(self.folder / "replica"), "sql", counted, "--output", "csv"]
            tampered = [
                *arguments,
                str(config.with_name("tampered-1.toml")),
                "sql",
                counted,
                "--output",
                "csv",
            ]
            rows = [stdout_of(CONSOLE, *one) for one in (ours, tampered)]
            self.assertEqual(*rows)
            both = str(config.with_name("tampered-1.toml"))
            console, url, link = serve(self.folder / "seen", "--config", both)
            self.addCleanup(console.wait)
            self.addCleanup(console.send_signal, signal.SIGINT)
            page = self.context().new_page()
            self.addCleanup(page.context.close)
            page.goto(url + link)
            self.assertIn(
                "A node returned a response that failed verification",
                page.locator("main").inner_text(),
            )
            # Pages skip a segment that has only entries of other tenants.
            victim = self.folder / "seen/segments/000000000000.parquet"
            before = victim.read_bytes()
            victim.write_bytes(before[:900] + bytes([before[900] ^ 1]) + before[901:])
            # The overview reads no old file, but reports what another page has found.
            # A list reads only the files of its page, unless it is sorted.
            page.goto(url + "/entries?rows-sort=2")
            page.goto(url)
            output = page.locator("main").inner_text()
            self.assertIn(f"{victim.name}` is corrupt", output)
            self.assertIn("What waits for you is unknown until this is repaired", output)

    def test_a_locked_bucket_stores_and_restores_the_replica(self) -> None:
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
        environment = {
            "AWS_ACCESS_KEY_ID": "candor",
            "AWS_SECRET_ACCESS_KEY": secret,
            "AWS_ENDPOINT_URL": f"http://127.0.0.1:{port}",
            "AWS_REGION": "us-east-1",
            "AWS_ALLOW_HTTP": "true",
        }
        options = mock.patch.dict(os.environ, environment)
        options.start()
        self.addCleanup(options.stop)
        bucket = boto3.resource("s3").create_bucket(
            Bucket="copies", ObjectLockEnabledForBucket=True
        )
        lock_rule = {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}
        boto3.client("s3").put_object_lock_configuration(
            Bucket="copies",
            ObjectLockConfiguration={"ObjectLockEnabled": "Enabled", "Rule": lock_rule},
        )
        follow = ["--entries", "64", "--bucket", "s3://copies/console", "follow", "--once"]
        first, second = self.folder / "sent", self.folder / "fetched"
        run(CONSOLE, "--folder", str(first), *follow)
        summary = next(iter(bucket.objects.filter(Prefix="console/v2/summaries/")))
        data = json.loads(summary.get()["Body"].read())
        self.assertGreater(data["records"]["decision"], 90)
        # The entries after the last segment are in the bucket too.
        if data["entries"] % 64:
            [recent] = bucket.objects.filter(Prefix="console/v2/recent/")
            first_recent = data["entries"] // 64 * 64
            self.assertIn(f"/{first_recent:012}-{data['entries']:012}.parquet", recent.key)
        version = next(iter(bucket.object_versions.filter(Prefix=summary.key)))
        with self.assertRaisesRegex(ClientError, "WORM|retention|lock|AccessDenied"):
            version.delete()
        run(CONSOLE, "--folder", str(second), *follow)
        for file in (first / "segments").glob("0*"):
            self.assertEqual(file.read_bytes(), (second / "segments" / file.name).read_bytes())
        linked = {
            f"console/v2/{file.relative_to(second).with_suffix('.csv')}"
            for file in second.glob("by-time/*/*/0*.parquet")
        }
        listed = {one.key for one in bucket.objects.filter(Prefix="console/v2/by-time/")}
        self.assertEqual(linked, listed)
        self.assertEqual(len(listed), len(list(second.glob("segments/0*.parquet"))))
        # The contents of the bucket are not trusted.
        for kind in ("parquet", "sha256"):
            other = (first / "segments" / f"000000000064.{kind}").read_bytes()
            bucket.put_object(
                Key=f"console/v2/segments/000000000000.{kind}",
                Body=other,
                ChecksumAlgorithm="SHA256",
            )
        for _ in range(2):
            output = run(CONSOLE, "--folder", str(self.folder / "third"), *follow, code=1)
            self.assertIn("does not match the ledger and was not used", output)

    def test_duckdb_gets_the_same_results_from_the_segments(self) -> None:
        replica = ("--folder", str(self.folder / "replica"))
        sql = (
            "SELECT model, kind, COUNT(*) AS n, MAX(confidence) AS most "
            "FROM entries WHERE seq < {} GROUP BY model, kind"
        )
        files = self.folder / "replica/segments/*.parquet"
        duck = duckdb.connect()
        duck.execute(f"CREATE TABLE entries AS SELECT * FROM '{files}'")
        end = duck.execute("SELECT MAX(seq) + 1 FROM entries").fetchone()
        assert end
        query = sql.format(end[0])
        own = stdout_of(CONSOLE, *replica, "sql", query, "--all-tenants", "--output", "json")
        rows = [json.loads(line) for line in own.splitlines()]
        ours = {tuple(row.get(name) for name in ("model", "kind", "n", "most")) for row in rows}
        self.assertEqual(ours, set(duck.execute(query).fetchall()))

    def test_replication_survives_kills_and_modified_segments_are_detected(self) -> None:
        reference, killed = self.folder / "whole", self.folder / "killed"
        follow = ("--entries", "64", "follow", "--once")
        run(CONSOLE, "--folder", str(reference), *follow)
        for at in range(25):
            process = subprocess.Popen(
                [CONSOLE, "--folder", str(killed), *follow], stderr=subprocess.DEVNULL
            )
            time.sleep(0.01 * at)
            process.kill()
            process.wait()
        run(CONSOLE, "--folder", str(killed), *follow)
        names = sorted(file.name for file in (reference / "segments").glob("0*"))
        self.assertGreater(len(names), 10)
        for name in names:
            ours, theirs = (folder / "segments" / name for folder in (killed, reference))
            self.assertEqual(ours.read_bytes(), theirs.read_bytes(), name)

        # Flip one bit of a segment.
        victim = reference / "segments" / "000000000064.parquet"
        before = victim.read_bytes()
        victim.write_bytes(before[:900] + bytes([before[900] ^ 1]) + before[901:])
        for arguments in (["check"], ["sql", "SELECT COUNT(*) FROM entries"]):
            output = run(CONSOLE, "--folder", str(reference), *arguments, code=1)
            self.assertIn("000000000064.parquet` is corrupt", output)
        victim.write_bytes(before)
        self.assertIn(
            "stored entries match the ledger", run(CONSOLE, "--folder", str(reference), "check")
        )


if __name__ == "__main__":
    unittest.main()
