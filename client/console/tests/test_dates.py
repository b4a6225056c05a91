"""An auditor learns from a verdict by when an outsider had seen the records.

The authority is `openssl ts`. It shares the ledger's clock, which `faketime` moves.
"""

import datetime
import json
import os
import signal
import subprocess
import tempfile
import threading
import unittest
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

from support import CANDOR, free_port, use_directories, wait_until

AUTHORITY = """[tsa]
default_tsa = t
[t]
serial = serial
signer_cert = tsa.pem
signer_key = tsa.key
signer_digest = sha256
default_policy = 1.2.3.4.1
digests = sha256
ess_cert_id_alg = sha256
"""
CERTIFICATE = (
    "req -x509 -newkey rsa:2048 -nodes -keyout tsa.key -out tsa.pem -subj /CN=Notary -days 3650 "
    "-addext extendedKeyUsage=critical,timeStamping -addext basicConstraints=critical,CA:FALSE"
)
TRUST = "--trust ledger/policy"


class Dates(unittest.TestCase):
    def setUp(self):
        use_directories(self)
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.server = None
        self.requests = 0
        self.is_limited = False

        self.set_clock(days_ago=400)
        self.output("openssl", CERTIFICATE)
        (self.folder / "serial").write_text("01\n")
        (self.folder / "tsa.cnf").write_text(AUTHORITY)
        test = self

        class Authority(BaseHTTPRequestHandler):
            def do_POST(self):
                test.requests += 1
                query = self.rfile.read(int(self.headers["content-length"]))
                (test.folder / "query").write_bytes(query)
                test.output("openssl", "ts -reply -config tsa.cnf -queryfile query -out reply")
                reply = b"" if test.is_limited else (test.folder / "reply").read_bytes()
                self.send_response_only(429 if test.is_limited else 200)
                self.send_header("retry-after", "600")
                self.send_header("content-length", len(reply))
                self.end_headers()
                self.wfile.write(reply)

        self.authority = self.enterContext(HTTPServer(("127.0.0.1", 0), Authority))
        threading.Thread(target=self.authority.serve_forever, daemon=True).start()
        self.addCleanup(self.authority.shutdown)
        self.addCleanup(self.stop)

    def set_clock(self, days_ago):
        preload = ["faketime", "-m", "-f", "+0", "printenv", "LD_PRELOAD"]
        self.environment = os.environ | {
            "LD_PRELOAD": subprocess.check_output(preload, text=True).strip(),
            "FAKETIME": f"-{days_ago}d",
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
        }

    def output(self, program, line, code=0):
        done = subprocess.run(
            [program, *line.split()],
            cwd=self.folder,
            env=self.environment,
            capture_output=True,
            text=True,
            check=False,
        )
        self.assertEqual(done.returncode, code, (line, done.stdout, done.stderr))
        return done.stdout if "--output json" in line else done.stdout + done.stderr

    def candor(self, line, code=0):
        return self.output(CANDOR, line, code)

    def start(self, days_ago):
        self.stop()
        self.set_clock(days_ago)
        self.address = f"127.0.0.1:{free_port()}"
        log = self.folder / "serve.log"
        command = [CANDOR, "serve", "ledger", "--listen", self.address]
        with log.open("w") as output:
            self.server = subprocess.Popen(
                command, cwd=self.folder, env=self.environment, stdout=output, stderr=output
            )
        wait_until(lambda: self.server.poll() is not None or f"{self.address}/" in log.read_text())
        self.assertIsNone(self.server.poll(), log.read_text())

    def stop(self):
        if self.server:
            self.server.send_signal(signal.SIGINT)
            self.server.wait()
            self.server = None

    def add_authority(self):
        url = f"http://127.0.0.1:{self.authority.server_port}/"
        self.candor(f"ops anchor add notary {url} --certificate tsa.pem")

    def decide(self, case):
        self.candor(f"record add {case} --field model=triage --field prediction=urgent")

    def report(self):
        since = datetime.datetime.now(datetime.UTC).date() - datetime.timedelta(300)
        self.candor(f"report --model triage --since {since} --out period.html")

    def test_each_day_of_a_ledger_that_was_stamped_daily_is_dated_within_that_day(self):
        for days_ago in (200, 198, 90):
            self.start(days_ago)
            if days_ago == 200:
                self.add_authority()
            self.decide(f"first-{days_ago}")
            self.decide(f"second-{days_ago}")
        self.start(days_ago=0)
        self.report()
        self.candor("evidence first-90 --contents --out case.json")
        self.candor("evidence renew period.html --out renewed.html")
        self.candor("prove range --out export")

        last_day = datetime.datetime.now(datetime.UTC) - datetime.timedelta(90)
        for file in ("period.html", "renewed.html", "case.json", "export", "ledger"):
            with self.subTest(file):
                words = " ".join(self.candor(f"verify {file} {TRUST}").split())
                self.assertIn("each within 5 min of being recorded", words)
        verdict = json.loads(self.candor(f"verify case.json {TRUST} --output json"))
        seen = datetime.datetime.fromisoformat(verdict["outside"]["records_seen"]["by"])
        self.assertLess(abs(seen - last_day), datetime.timedelta(hours=1))

        original = json.loads(self.candor(f"verify period.html {TRUST} --output json"))
        self.candor("evidence renew renewed.html --out again.html")
        renewed = json.loads(self.candor(f"verify again.html {TRUST} --output json"))
        self.assertEqual(renewed["first_issued"], original["issued"])
        self.assertIn(f"report issued at {original['issued']['time'][:19]}", renewed["answer"])

        fingerprint = self.output("openssl", "x509 -in tsa.pem -noout -fingerprint -sha256")
        policy = self.candor("audit policy --check ledger/policy")
        self.assertIn("subject CN=Notary", policy)
        self.assertIn(fingerprint.strip().partition("=")[2], policy)

    def test_a_ledger_that_was_first_stamped_at_the_end_says_so(self):
        self.start(days_ago=200)
        self.decide("early")
        self.start(days_ago=0)
        self.add_authority()
        self.report()
        for file in ("period.html", "ledger"):
            words = " ".join(self.candor(f"verify {file} {TRUST}").split())
            self.assertIn("up to 200 days after it was recorded", words)

    def test_exports_spare_an_authority_that_asks_for_a_pause_or_is_set_to_its_timer(self):
        def export_thrice(name):
            before = self.requests
            warnings = ""
            for case in (f"{name}-1", f"{name}-2", f"{name}-3"):
                self.decide(case)
                warnings += self.candor(f"evidence {case} --out {case}.json")
            return self.requests - before, "warning" in warnings

        self.start(days_ago=0)
        self.add_authority()
        self.assertEqual(export_thrice("usual"), (3, False))
        self.is_limited = True
        self.assertEqual(export_thrice("limited"), (1, True))

        self.stop()
        self.is_limited = False
        config = self.folder / "ledger/anchor.toml"
        config.write_text(config.read_text() + "\n[timestamps]\non_export = false\n")
        self.start(days_ago=0)
        self.assertEqual(export_thrice("timed"), (0, False))


if __name__ == "__main__":
    unittest.main()
