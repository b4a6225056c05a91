"""The main job, from end to end: a customer's complaint is found, read, judged, proved and erased.

`support.py` describes the set-up, and `shop.py` has the agent. All data is synthetic.
"""

# Runs alone: a gateway waits only seconds for the other observers of a call.

import collections
import http.client
import itertools
import json
import os
import re
import signal
import subprocess
import sys
import threading
import unittest
import uuid
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from subprocess import DEVNULL, PIPE

from support import (
    CANDOR,
    CONSOLE,
    BrowserTest,
    free_port,
    press,
    run,
    serve,
    stdout_of,
    text,
    wait_for,
    wait_until,
)

CLUSTER = Path(os.environ["CANDOR_CONFIG"]).parent
SHOP = [sys.executable, str(Path(__file__).with_name("shop.py"))]
ANN = "ann@example.com"
BOB = "bob@example.com"
TURNS = [
    {ANN: "Hello.", BOB: "Hello."},
    {ANN: "Where is my order of the kettle?", BOB: "Where is my order of the toaster?"},
    {ANN: "It scalded me. I want my money back for the kettle.", BOB: "The toaster works well."},
    {ANN: "That kettle is a hazard.", BOB: "Goodbye from me and my toaster."},
]
RIGHTS = {"gateway": "read,write", "risk": "read,write", "dpo": "audit,write"}


class Balancer(BaseHTTPRequestHandler):
    """Sends the requests of each user and path to the gateways in turn."""

    def do_POST(self):
        body = self.rfile.read(int(self.headers["content-length"]))
        port = next(self.server.turns[self.path, ANN.encode() in body])
        connection = http.client.HTTPConnection("127.0.0.1", port)
        connection.request("POST", self.path, body, dict(self.headers))
        response = connection.getresponse()

        self.send_response_only(response.status)
        for name, value in response.getheaders():
            if name not in {"connection", "transfer-encoding"}:
                self.send_header(name, value)
        self.end_headers()
        self.wfile.write(response.read())
        connection.close()

    def log_message(self, *_):
        pass


class Complaint(BrowserTest):
    def setUp(self):
        tenant = f"t-{uuid.uuid4().hex[:8]}"
        self.key = self.folder / "tenant.key"
        run(
            CANDOR,
            "ops",
            "keys",
            "generate",
            "--purpose=tenant",
            "--tenant",
            tenant,
            "--out",
            str(self.key),
        )
        for actor, rights in RIGHTS.items():
            self.configure(tenant, actor, rights)
        self.await_token("dpo")

        mandate = self.folder / "mandate.json"
        mandate.write_text(json.dumps({"tools": [{"server": "shop", "name": "get_order"}]}))
        self.candor("risk", "model", "approve", "helper/2026-01-15", str(mandate))

        self.model_port = free_port()
        self.mcp_port = free_port()
        self.spawn([*SHOP, "serve", str(self.model_port), str(self.mcp_port)])
        self.ports = [free_port(), free_port()]
        self.gateways = [self.start_gateway(port) for port in self.ports]
        wait_for(self.mcp_port)

        self.console_options = ["--config", str(self.folder / "dpo.toml")]
        console, self.url, _ = serve(self.folder / "replica", *self.console_options)
        self.addCleanup(console.wait)
        self.addCleanup(console.send_signal, signal.SIGINT)
        self.signed_in = self.context()
        token = (self.folder / "dpo.token").read_text()
        self.signed_in.request.post(f"{self.url}/sign-in", form={"token": token}, max_redirects=0)

    def configure(self, tenant, actor, rights):
        """Writes the cluster's generated `client.toml` for another tenant and actor."""
        token = self.folder / f"{actor}.token"
        options = ["--tenant", tenant, "--actor", actor, "--rights", rights, "--out", str(token)]
        run(CANDOR, "ops", "keys", "token", "--file", str(CLUSTER / "tokens"), *options)

        config = (CLUSTER / "client.toml").read_text()
        config = re.sub(r'_file = "(?!/)', f'_file = "{CLUSTER}/', config)
        config = re.sub(r"(?m)^tenant = .*", f'tenant = "{tenant}"', config)
        config = re.sub(r"(?m)^token_file = .*", f'token_file = "{token}"', config)
        config = re.sub(r"(?m)^tenant_key_file = .*", f'tenant_key_file = "{self.key}"', config)
        (self.folder / f"{actor}.toml").write_text(config)

    def await_token(self, actor):
        """Waits until every node has loaded an actor's token."""
        config = (self.folder / f"{actor}.toml").read_text()
        single = self.folder / "single.toml"
        find = [CANDOR, "record", "find", "--kind", "model", "--config", str(single)]
        for endpoint in re.findall(r'"http://[^"]*"', re.search("endpoints = .*", config)[0]):
            single.write_text(re.sub("endpoints = .*", f"endpoints = [{endpoint}]", config))
            wait_until(lambda: subprocess.call(find, stdout=DEVNULL, stderr=DEVNULL) == 0)

    def candor(self, actor, *arguments):
        return stdout_of(CANDOR, *arguments, "--config", str(self.folder / f"{actor}.toml"))

    def spawn(self, command, **options):
        process = self.enterContext(subprocess.Popen(command, text=True, **options))
        self.addCleanup(process.terminate)
        return process

    def start_gateway(self, port):
        """Starts a gateway from the generated example, changed only in its names and addresses."""
        config = stdout_of(CANDOR, "gateway", "example")
        for generated, own in {
            "127.0.0.1:7480": f"127.0.0.1:{port}",
            'folder = "gateway"': f'folder = "journal-{port}"',
            '# client = "client.toml"': 'client = "gateway.toml"',
            "https://api.openai.com": f"http://127.0.0.1:{self.model_port}",
            "# [[mcp]]": "[[mcp]]",
            '# name = "crm"': 'name = "shop"',
            '# upstream = "https://crm.example.com': f'upstream = "http://127.0.0.1:{self.mcp_port}',
        }.items():
            self.assertIn(generated, config)
            config = config.replace(generated, own)

        file = self.folder / f"gateway-{port}.toml"
        file.write_text(config)
        gateway = self.spawn([CANDOR, "gateway", "--config", str(file)], stderr=DEVNULL)
        wait_for(port)
        return gateway

    def has_backlog(self, port):
        journal = str(self.folder / f"journal-{port}")
        status = json.loads(stdout_of(CANDOR, "gateway", "status", journal, "--output", "json"))
        self.assertEqual(list(Path(journal).glob("dead-letters/*")), [])
        return status["without_outcome"] or status["waiting_for_the_ledger"]

    def converse(self):
        """Lets both customers talk at once, and restarts a gateway halfway."""
        balancer = self.enterContext(ThreadingHTTPServer(("127.0.0.1", 0), Balancer))
        balancer.turns = collections.defaultdict(lambda: itertools.cycle(self.ports))
        threading.Thread(target=balancer.serve_forever, daemon=True).start()
        self.addCleanup(balancer.shutdown)

        url = f"http://127.0.0.1:{balancer.server_port}"
        agent = self.spawn([*SHOP, "talk", url], stdin=PIPE, stdout=PIPE)
        for turn in TURNS:
            print(json.dumps(turn), file=agent.stdin, flush=True)
            self.assertIn("Noted", agent.stdout.readline())
            if turn is TURNS[1]:
                self.gateways[0].terminate()
                self.gateways[0].wait()
                self.start_gateway(self.ports[0])

        agent.communicate()
        wait_until(lambda: not any(self.has_backlog(port) for port in self.ports))

    def ask_for_a_title(self, words):
        """Makes a call that names nobody, as frameworks do."""
        messages = [{"role": "user", "content": f"A title for: {words}"}]
        body = {"model": "helper", "messages": messages}
        url = f"http://127.0.0.1:{self.ports[0]}/v1/chat/completions"
        self.assertTrue(self.signed_in.request.post(url, data=body).ok)
        wait_until(lambda: not self.has_backlog(self.ports[0]))

    def query(self, sql):
        """Queries a replica that has everything recorded so far."""
        self.candor("risk", "record", "add", "barrier", "--kind", "outcome", "--field", "action=x")
        options = ["--folder", str(self.folder / "queries"), *self.console_options]
        rows = stdout_of(CONSOLE, *options, "sql", sql, "--output", "json")
        return [json.loads(row) for row in rows.splitlines()]

    def readable(self):
        """Returns each case's readable contents, also those that no transcript shows."""
        contents = {}
        for row in self.query("SELECT DISTINCT decision FROM entries WHERE decision IS NOT NULL"):
            show = ["record", "show", row["decision"], "--contents", "--output", "json"]
            contents[row["decision"]] = json.dumps(
                json.loads(self.candor("dpo", *show))["contents"]
            )
        return contents

    def open(self, path):
        page = self.page()
        page.goto(self.url + path)
        return page

    def search(self, phrase):
        """Returns the page of a finished phrase search."""
        page = self.open("/search")
        page.get_by_label("Phrase").fill(phrase)
        press(page, "Search contents")
        page.locator("#hits").wait_for()
        return page

    def assert_transcript(self, page, customer, tools):
        said = page.locator(".transcript .message.user").all_inner_texts()
        for message, turn in zip(said, TURNS, strict=True):
            self.assertIn(turn[customer], message)

        used = page.locator(".transcript .tool").all_text_contents()
        for shown, result in zip(used, tools, strict=True):
            self.assertIn(result, shown)
        self.assertIn(TURNS[-1][customer].upper(), text(page.locator(".transcript")))

    def assert_each_action_counts_once(self):
        calls = self.query("SELECT COUNT(*) AS calls FROM calls GROUP BY decision ORDER BY 1")
        self.assertEqual(calls, [{"calls": 5}, {"calls": 6}])

        tools = self.query("SELECT field(line, 'tool') AS name FROM tools ORDER BY 1")
        self.assertEqual([row["name"] for row in tools], ["get_order", "get_order", "issue_refund"])

        # Otherwise there would have been nothing to count twice.
        for observer in ["mcp_server", "agent", "http_status"]:
            sql = f"SELECT seq FROM entries WHERE field(line, '{observer}') IS NOT NULL"
            self.assertTrue(self.query(sql), observer)

    def test_a_complaint_is_found_read_judged_proved_and_erased(self):
        self.converse()
        self.assert_each_action_counts_once()

        page = self.search("it scalded me")
        hit = page.locator("#hits li a").first
        case = hit.inner_text()
        with page.expect_navigation():
            hit.click()
        results = ["The kettle was delivered", "Paid back 49 euros"]
        self.assert_transcript(page, ANN, results)
        self.assertNotIn("toaster", page.content().lower())
        self.assert_accessible(page, "complaint")

        report = self.folder / "report.html"
        page.get_by_text("Report", exact=True).click()
        self.assertIn("discloses your system prompts", text(page))
        with page.expect_download() as download:
            page.get_by_role("button", name="Download the report").click()
        download.value.save_as(report)
        verdict = run(CANDOR, "verify", str(report), "--trust", str(CLUSTER / "witnessed.policy"))
        self.assertRegex(verdict, r"outcome +PROVED")
        self.assertRegex(verdict, r"rules kept +No")
        page.goto(report.as_uri())
        self.assert_transcript(page, ANN, results)

        findings = page.locator("a[href^='/finding?']")
        wait_until(lambda: page.goto(f"{self.url}/findings") and findings.count())
        self.assertEqual(findings.count(), 1, text(page))
        finding = findings.first
        page = self.open(finding.get_attribute("href"))
        self.assertIn(case, text(page))
        self.assertRegex(text(page), "issue_refund.* which the mandate does not allow")

        self.ask_for_a_title(TURNS[2][ANN])
        before = self.readable()
        page = self.open("/erase")
        page.get_by_label("identifier").fill(ANN)
        press(page, "Preview")
        page.get_by_role("row", name="A title for").get_by_label("Whose").select_option("include")
        # Both customers said "Hello." at once, so the traces of that turn may be candidates too.
        page.get_by_label("rows that are not chosen").select_option("exclude")
        self.assert_accessible(page, "candidates")
        page.get_by_label("I understand").check()
        press(page, "Erase permanently")
        self.assertRegex(text(page), r"Erased \d+ values on all nodes")

        after = self.readable()
        about_ann = re.compile(f"kettle|scalded|{ANN}", re.IGNORECASE)
        self.assertRegex(before[case], about_ann)
        self.assertEqual([name for name in after if about_ann.search(after[name])], [])
        self.assertIn("No case has the phrase", text(self.search("kettle")))

        page = self.search("my toaster")
        hit = page.locator("#hits li a").first
        self.assertEqual(after[hit.inner_text()], before[hit.inner_text()])
        page = self.open(hit.get_attribute("href"))
        self.assert_transcript(page, BOB, ["The toaster was delivered"])


if __name__ == "__main__":
    unittest.main()
