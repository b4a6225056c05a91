"""Tests `candor ops feed` against a real cluster. Set `$CANDOR` to the program."""

from __future__ import annotations

import json
import os
import re
import shutil
import ssl
import subprocess
import tempfile
import unittest
from pathlib import Path

import proof
from google.rpc.status_pb2 import Status
from servers import (
    PROGRAM,
    TIMEOUT_S,
    Cluster,
    Receiver,
    Reply,
    TamperingProxy,
    accept,
    attributes,
    partial,
    wait_for,
)

RECORDS = 120
CONTENT = "an explanation that must stay erasable"
AUDIT_ALL = {"CANDOR_CONFIG": ".candor-dev/all.toml"}
ENVIRONMENT = {k: v for k, v in os.environ.items() if not k.startswith(("CANDOR_", "OTEL_"))}


def candor(*arguments, status=0, **environment):
    result = subprocess.run(
        [PROGRAM, *map(str, arguments)],
        cwd=cluster.folder,
        env=ENVIRONMENT | environment,
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        check=False,
    )
    assert status in (None, result.returncode), (result.returncode, result.stderr)
    return result


def add_record(name):
    candor("record", "add", name, "--field", "model=credit-risk")


def setUpModule():
    global cluster
    folder = Path(tempfile.mkdtemp())
    unittest.addModuleCleanup(shutil.rmtree, folder)
    cluster = Cluster(folder)
    unittest.addModuleCleanup(cluster.stop)
    # Reading a ledger appends entries of another tenant, so only `audit-all` shows every entry.
    settings = (cluster.dir / "client.toml").read_text()
    (cluster.dir / "all.toml").write_text(settings.replace("service-a.token", "watcher.token"))
    rows = [f"loan-{n},credit-risk,declined,{CONTENT}" for n in range(RECORDS)]
    (folder / "rows.csv").write_text("\n".join(["decision,model,prediction,remark", *rows]))
    # On a busy machine an import can lose its lease, and is then resumed.
    wait_for(lambda: candor("record", "import", "rows.csv", status=None).returncode == 0)


def teardown(process):
    process.kill()
    process.wait()


def error(status, message):
    return Reply(status, Status(message=message).SerializeToString())


class FeedTest(unittest.TestCase):
    def setUp(self):
        self.dir = Path(tempfile.mkdtemp(dir=cluster.folder))
        self.cursor = self.dir / "cursor"
        self.receiver = Receiver()
        self.addCleanup(self.receiver.close)
        self.otlp = ("--otlp", self.receiver.url)

    def feed(self, *arguments, **options):
        once = ("--once", "--retry-for", f"{TIMEOUT_S}s")
        return candor(
            "ops", "feed", "--cursor", self.cursor, *once, *arguments, **AUDIT_ALL, **options
        )

    def follow(self, *arguments):
        often = ("--poll-interval", "50ms", "--checkpoint-interval", "0s")
        command = [PROGRAM, "ops", "feed", "--cursor", self.cursor, *often, *arguments]
        with (self.dir / "log").open("a") as log:
            self.process = subprocess.Popen(
                command, cwd=cluster.folder, env=ENVIRONMENT | AUDIT_ALL, stderr=log
            )
        self.addCleanup(teardown, self.process)
        return self.process

    def position(self):
        return json.loads(self.cursor.read_text())["next"]

    def verify(self, lines):
        """Asserts that the lines rebuild a signed root of everything that the cursor has passed."""
        size = proof.verify(lines, candor("cluster", "policy").stdout)
        self.assertEqual(size, self.position())
        self.assertGreater(size, RECORDS)


class Otlp(FeedTest):
    def test_every_entry_arrives_despite_kills_throttling_and_partial_rejection(self):
        def kill(stored):
            def step(_):
                teardown(self.process)
                return Reply(0, stored=stored)

            return step

        receiver, arguments = self.receiver, (*self.otlp, "--batch-size", "10")
        throttled = Reply(429, headers={"Retry-After": "1"})
        receiver.script = [accept, throttled, accept, Reply(503), accept, Reply(502), accept]
        receiver.script += [Reply(504), accept, Reply(0), kill(stored=None)]
        self.assertEqual(self.follow(*arguments).wait(TIMEOUT_S), -9)
        self.assertGreaterEqual(receiver.requests[2].at - receiver.requests[1].at, 1)
        self.assertEqual(self.position(), 50)

        receiver.script = [partial(0, "a mere warning", stored=None), kill(stored=0)]
        self.assertEqual(self.follow(*arguments).wait(TIMEOUT_S), -9)
        self.assertEqual(self.position(), 60)

        receiver.script = [accept, partial(3, "quota exceeded", stored=7)]
        before = len(receiver.requests)
        message = self.feed(*arguments, status=4).stderr
        self.assertRegex(message, "entries 70 to 79.*rejected 3.*quota exceeded.*--skip-to 80")
        self.assertEqual((self.position(), len(receiver.requests)), (70, before + 2))

        self.feed(*arguments)
        lines = receiver.lines()
        self.verify(lines)
        self.assertEqual(len(lines) - len(set(lines)), 10 + 7)
        uids = {attributes(record)["log.record.uid"] for record in receiver.records}
        self.assertEqual(len(uids), len(set(lines)))
        self.assertNotIn(CONTENT, "".join(map(str, receiver.records)))
        loan = next(it for it in map(attributes, receiver.records) if "candor.decision" in it)
        self.assertEqual((loan["candor.kind"], loan["candor.model"]), ("decision", "credit-risk"))

        # The verifier can fail.
        forged = [line.replace("declined", "approved") for line in lines]
        self.assertRaises(AssertionError, self.verify, forged)

    def test_a_batch_is_split_until_it_fits_and_a_record_that_cannot_fit_stops_the_feed(self):
        self.receiver.default = lambda it: Reply(413) if it.size > 20_000 else accept(it)
        self.assertIn("--no-checkpoints", self.feed(*self.otlp, status=4).stderr)
        self.assertGreater(self.position(), RECORDS)
        self.feed(*self.otlp, "--no-checkpoints")
        self.receiver.default = accept
        self.feed(*self.otlp)
        self.verify(self.receiver.lines())

    def test_old_entries_can_be_skipped_or_sent_with_the_current_time(self):
        too_old = error(400, "entry for stream '{}' has timestamp too old")
        self.receiver.script = [accept, too_old]
        message = self.feed(*self.otlp, "--batch-size", "5", status=4).stderr
        self.assertIn("--otlp-time sent", message)
        self.feed(*self.otlp, "--skip-to", "11", "--otlp-time", "sent")
        self.verify(self.receiver.lines())
        gap = json.loads(self.receiver.lines()[5])
        self.assertEqual((gap["skipped_from"], gap["size"]), (5, 11))
        first, *_, last = self.receiver.records
        self.assertLess(first.time_unix_nano, first.observed_time_unix_nano)
        self.assertEqual(last.time_unix_nano, last.observed_time_unix_nano)

    def test_credentials_reach_only_the_receiver_and_are_never_printed(self):
        other = Receiver()
        self.addCleanup(other.close)
        (self.dir / "headers").write_text("# Loki\nAuthorization: Bearer file-secret\n")
        arguments = ("--otlp", "--otlp-headers-file", self.dir / "headers")
        environment = {
            "OTEL_EXPORTER_OTLP_ENDPOINT": f"{self.receiver.url}/otlp?key=url-secret",
            "OTEL_EXPORTER_OTLP_HEADERS": "x-key=env%20env-secret,authorization=overridden",
            "OTEL_EXPORTER_OTLP_LOGS_COMPRESSION": "gzip",
            "OTEL_SERVICE_NAME": "ledger",
        }
        for reply, expected in [
            (error(401, "not file-secret, env-secret or url-secret"), "[redacted]"),
            (Reply(307, headers={"Location": other.url}), "no redirects"),
            (Reply(200, b"<p>Sign in", {"Content-Type": "text/html"}), "not an OTLP response"),
        ]:
            self.receiver.script = [reply]
            message = self.feed(*arguments, status=1, **environment).stderr
            self.assertIn(expected, message)
            self.assertNotIn("secret", message)
        self.assertEqual((other.requests, self.position()), ([], 0))
        request = self.receiver.requests[0]
        self.assertEqual(request.path, "/otlp/v1/logs?key=url-secret")
        self.assertEqual(request.resource["service.name"], "ledger")
        sent = [request.headers[name] for name in ("authorization", "x-key", "content-encoding")]
        self.assertEqual(sent, ["Bearer file-secret", "env env-secret", "gzip"])

    def test_tls_uses_the_given_authority_and_a_client_certificate(self):
        certs, unrelated = self.dir / "certs", self.dir / "unrelated"
        for folder in (certs, unrelated):
            candor("ops", "certs", "init", "--folder", folder, "logs=127.0.0.1")
        certificate, key = str(certs / "logs/node.crt"), str(certs / "logs/node.key")
        tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=certs / "ca.crt")
        tls.load_cert_chain(certificate, key)
        tls.verify_mode = ssl.CERT_REQUIRED
        receiver = Receiver(tls)
        self.addCleanup(receiver.close)
        environment = {
            "OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE": certificate,
            "OTEL_EXPORTER_OTLP_CLIENT_KEY": key,
        }
        wrong = ("--cursor", self.cursor, "--otlp", receiver.url, "--otlp-ca", unrelated / "ca.crt")
        result = candor("ops", "feed", *wrong, "--retry-for", "0s", status=1, **environment)
        message = result.stderr
        self.assertIn("certificate", message)
        self.assertEqual(receiver.requests, [])
        self.feed("--otlp", receiver.url, "--otlp-ca", certs / "ca.crt", **environment)
        self.verify(receiver.lines())


class Ledger(FeedTest):
    def test_a_tampered_entry_is_never_sent(self):
        proxy = TamperingProxy(cluster.endpoints[0], b"declined", b"approved")
        self.addCleanup(proxy.server_close)
        self.addCleanup(proxy.shutdown)
        settings = (cluster.dir / "all.toml").read_text()
        config = cluster.dir / "proxied.toml"
        config.write_text(re.sub(r"endpoints = \[[^]]*]", f'endpoints = ["{proxy.url}"]', settings))
        result = self.feed(*self.otlp, "--config", config, status=None)
        self.assertGreater(proxy.changes, 0)
        # A follower can name the leader, and then the client gets the true entries from there.
        if result.returncode != 0:
            self.assertIn("failed verification", result.stderr)
        self.feed(*self.otlp)
        self.assertNotIn("approved", "".join(self.receiver.lines()))
        self.verify(self.receiver.lines())

    def test_a_cursor_of_another_ledger_or_history_is_refused(self):
        self.feed(*self.otlp)
        good, sent = json.loads(self.cursor.read_text()), len(self.receiver.requests)
        for change, expected in [
            ({"origin": "other.example/log"}, "belongs to the ledger `other.example/log`"),
            ({"frontier": ["00" * 32, *good["frontier"][1:]]}, "are not those"),
            ({"next": 1 << 20, "frontier": ["00" * 32]}, "but the cursor has passed 1048576"),
            ({"frontier": []}, "not a valid cursor"),
        ]:
            self.cursor.write_text(json.dumps(good | change))
            self.assertIn(expected, self.feed(*self.otlp, "--skip-to", "now", status=1).stderr)
            self.assertEqual(json.loads(self.cursor.read_text()), good | change)
        self.assertEqual(len(self.receiver.requests), sent)

    def test_a_file_has_each_entry_once_after_a_torn_write(self):
        out = self.dir / "feed.jsonl"
        self.feed("--out", out, "--no-checkpoints")
        earlier = self.cursor.read_text()
        add_record("after-the-cursor")
        self.feed("--out", out, "--no-checkpoints")
        # The state after a kill in the middle of a write.
        self.cursor.write_text(earlier)
        os.truncate(out, out.stat().st_size - 40)
        self.feed("--out", out)
        lines = out.read_text().splitlines()
        self.verify(lines)
        self.assertEqual(len(lines), self.position() + 1)
        self.cursor.unlink()
        self.assertIn("the cursor is new", self.feed("--out", out, status=2).stderr)
        self.assertEqual(out.read_text().splitlines(), lines)

    def test_following_survives_the_rotation_of_its_file_and_of_the_log_keys(self):
        out, rotated = self.dir / "feed.jsonl", self.dir / "feed.jsonl.1"
        process = self.follow("--out", out)
        wait_for(lambda: out.exists() and '"checkpoint"' in out.read_text())
        self.assertIn("another feed is using", self.feed(status=1).stderr)
        out.rename(rotated)
        candor("ops", "keys", "rotate", "--current", cluster.dir / "log.key", "--next", "next.key")
        add_record("after-rotation")
        wait_for(lambda: out.exists() and "checkpoint" in out.read_text().partition("after-rot")[2])
        process.terminate()
        self.assertEqual(process.wait(TIMEOUT_S), 0)
        self.feed("--out", out)
        self.assertIn('"ledger.keys"', out.read_text())
        self.verify((rotated.read_text() + out.read_text()).splitlines())

    def test_from_applies_only_to_a_new_cursor(self):
        lines = self.feed("--from", "now").stdout.splitlines()
        add_record("after-now")
        lines += self.feed("--from", "now").stdout.splitlines()
        self.verify(lines)
        self.assertNotIn("loan-", "".join(lines))
        entry = next(json.loads(line) for line in lines if "after-now" in line)
        since = candor("ops", "feed", "--once", "--from", entry["time"], **AUDIT_ALL).stdout
        _, first, *_ = map(json.loads, since.splitlines())
        self.assertEqual(first["time"], entry["time"])

    def test_other_tenants_entries_stop_the_feed_or_are_sent_as_hashes(self):
        # The access trail records this read, under a tenant of its own.
        wait_for(lambda: '"_cluster"' in candor("ops", "feed", "--once", **AUDIT_ALL).stdout)
        arguments = (*self.otlp, "--config", cluster.dir / "client.toml")
        message = self.feed(*arguments, status=1).stderr
        self.assertRegex(message, f"entry {self.position()} is hidden.*--allow-hidden")
        self.feed(*arguments, "--allow-hidden")
        self.verify(self.receiver.lines())
        self.assertNotIn('"_cluster"', "".join(self.receiver.lines()))
        times = [record.time_unix_nano for record in self.receiver.records]
        self.assertEqual(times, sorted(times))


if __name__ == "__main__":
    unittest.main()
