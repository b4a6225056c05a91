"""Tests that a Trino cluster gives the consoles' answers, by the recipe of docs/guides/trino.md.

`.ci/long trino` runs it. `$TRINO_PREFIX` has conda-forge's `trino-server`, and `minio` and
`openssl` are on the path. With `TRINO_WORKERS=0`, the coordinator does the work.
"""

import base64
import contextlib
import csv
import hashlib
import io
import json
import os
import random
import re
import shlex
import shutil
import ssl
import subprocess
import sysconfig
import tempfile
import time
import unittest
import urllib.request
from collections import Counter
from pathlib import Path

import boto3
import duckdb
import generated_cases
from support import AS_GIVEN, CANDOR, CONSOLE, free_port, wait_for, wait_until

PAGE = (Path(__file__).resolve().parents[3] / "docs/guides/trino.md").read_text()
PUBLISH, CREATE, EXAMPLE = (
    shlex.split(block.replace("ops console ", ""))[1:]
    for block in re.findall(r"runs it -->\n```sh\n(.*)", PAGE)
)
WORKERS = int(os.environ.get("TRINO_WORKERS", "2"))
SECRET = "invented-for-this-test"
TWO_DAYS_AGO = {
    "LD_PRELOAD": f"/usr/lib/{sysconfig.get_config_var('MULTIARCH')}/faketime/libfaketimeMT.so.1",
    "FAKETIME": "-2d",
    "FAKETIME_DONT_FAKE_MONOTONIC": "1",
}
AWKWARD = "Zoë's \\ model $since --"

# The parameters of the saved queries that need some.
PARAMS = {
    "person": ["person=p-1"],
    "model-decisions": [f"model={AWKWARD}", "version=1", "since=2024-01-02"],
    "model-uses": [f"model={AWKWARD}", "version=1", "since=2024-01-02"],
    "savings": ["input=3000", "output=15000"],
    "drill": ["until=2024-01-03"],
}


def start(stack, command, log, **options):
    """Starts a process that ends with the stack."""
    with log.open("w") as out:
        process = subprocess.Popen(command, stdout=out, stderr=out, **options)
    stack.callback(process.wait)
    stack.callback(process.terminate)
    return process


def wait_for_line(process, log, text):
    wait_until(lambda: text in log.read_text() or process.poll() is not None)
    assert process.poll() is None, log.read_text()[-5_000:]


class Ledger:
    """A ledger on one node, and its console."""

    def __init__(self, folder):
        self.folder = folder
        self.environment = {"CANDOR_CONFIG": str(folder / "ledger")}
        self.clock = {}
        folder.mkdir(exist_ok=True)

    @contextlib.contextmanager
    def serving(self, clock=None):
        self.clock = clock or {}
        # Beside `candor-console`, the program would start a second console.
        program = self.folder.with_name("candor")
        if not program.exists():
            shutil.copy(CANDOR, program)
        command = [program, "serve", "ledger", "--listen", f"127.0.0.1:{free_port()}"]
        with contextlib.ExitStack() as stack:
            log = self.folder / "serve.log"
            server = start(stack, command, log, cwd=self.folder, env=self.clock | {"PATH": "/none"})
            wait_for_line(server, log, "is serving")
            yield

    def run(self, command, code=0, stdin=b"", **environment):
        environment = os.environ | self.environment | environment
        done = subprocess.run(
            command, cwd=self.folder, env=environment, input=stdin, capture_output=True, check=False
        )
        assert done.returncode == code, (command, done.stdout, done.stderr.decode())
        return done

    def candor(self, *arguments, stdin=""):
        done = self.run([CANDOR, *arguments], stdin=stdin.encode(), **self.clock)
        return (done.stdout + done.stderr).decode()

    def console(self, *arguments, **options):
        return self.run([CONSOLE, "--entries", "64", *arguments], **options)

    def rows(self, *arguments, **options):
        output = self.console(*arguments, "--output", "json", **options).stdout
        return [json.loads(line) for line in output.splitlines()]

    def add(self, records):
        lines = "".join(json.dumps(record) + "\n" for record in records)
        return self.candor("record", "import", "-", *AS_GIVEN, stdin=lines)

    def add_as_given(self, kind, **fields):
        self.candor("record", "add", "s", "--kind", kind, "--json", "-", stdin=json.dumps(fields))


def calls(rng):
    for at in range(40):
        call = {
            "decision": f"chat-{at % 25}",
            "kind": "inference",
            "model": rng.choice(["small", "small", "large"]),
            "person": f"p-{at % 4}",
            "source": "gateway",
            "source_seq": 1 + at + at // 15,
            "status": rng.choice(["ok", "ok", "error"]),
            "latency_ms": rng.randrange(30) * 500,
            "tokens": {"input": rng.randrange(900), "output": rng.randrange(400)},
            "cost": rng.randrange(100) / 64,
            "workflow": "desk",
            "span_id": f"{at + 1:016x}",
        }
        if at % 3 == 0:
            call |= {"served_from": "semantic", "semantic_result": "served", "cost_saved": 0.5}
        elif at % 10 == 1:
            call |= {"semantic_role": "judge", "parent_span_id": f"{at:016x}", "workflow": "judge"}
        if at % 2:
            call["occurred"] = f"2024-02-01T{at % 5:02}:30:00.000{at:03}Z"
        yield call


def decisions(rng):
    for at in range(24):
        yield {
            "decision": f"loan-{at}",
            "model": AWKWARD,
            "model_version": "1",
            "prediction": rng.choice(["1", "1.0", "true", "=declined"]),
            "confidence": rng.randrange(1_000) / 1_000,
            "occurred": f"2024-01-{at + 1:02}T00:30:00Z",
            # The engines may round a tie differently, and round numbers have none.
            "latency_ms": rng.randrange(30) * 500,
            "explanation": "an erasable text",
        }


def cache_and_hit(ledger):
    """Uses the cache without a gateway, so that no call's record shows it."""
    request = {"model": "helper", "messages": [{"role": "user", "content": "Hello"}]}
    (ledger.folder / "request.json").write_text(json.dumps(request))
    key = ["--request=request.json", "--model-version=1", "--hardware-class=cpu"]
    ledger.candor("cache", "set", *key, "--ttl=1h", stdin="Hi")
    ledger.candor("cache", "get", *key, "--wait=sealed")


def record_history(ledger, seed):
    """Publishes a first day, and then a second that merges it and changes its results."""
    rng = random.Random(seed)
    cases = generated_cases.generate(seed)
    with ledger.serving(TWO_DAYS_AGO):
        (ledger.folder / "mandate.json").write_text(json.dumps(generated_cases.MANDATE))
        ledger.candor("model", "approve", "scorer/1", "mandate.json")
        ledger.add([*calls(rng), *decisions(rng)])
        ledger.add({"decision": case.id, **case.decision} for case in cases if case.verdict)
        wrong = ledger.add(
            {"decision": case.id, **case.decision} for case in cases if not case.verdict
        )
        ledger.console(*PUBLISH)

    with ledger.serving():
        entries = re.search(r"entries (\d+) to (\d+)", wrong).groups()
        ledger.candor("record", "retract", *entries, "--approver=anna", "--reason=wrong")
        ledger.add({"decision": case.id, **review} for case in cases for review in case.reviews)
        ledger.candor("erase", f"loan-{seed}", "--reason=gdpr-17", "--approver=dpo")
        cache_and_hit(ledger)
        ledger.add_as_given("inference", model="small", candor_uncached="revoked")
        ledger.add_as_given("hold", action="set", approver="legal")
        ledger.add_as_given("decision", model="m", person=["p-9", "p-1"])
        check = {"fingerprint": "0" * 64, "semantic_result": "served"}
        ledger.add_as_given("semantic_check", **check, verdict="differs")
        block = {"checks": 300, "failed_checks": 3, "false_hit_bound": 0.0256}
        ledger.add_as_given("semantic_block", **block, verdict="over_budget")
        for capture in ("gateway", "telemetry"):
            ledger.add_as_given("inference", model="small", capture=capture, response_id="r" * 20)
        (ledger.folder / "candor-console/approvers").write_text("owner\n")
        ledger.console(*PUBLISH)
        return answers(ledger)


def saved_queries(ledger):
    """Returns the arguments for each saved query."""
    names = re.findall(r"(?m)^\S+", ledger.console("query").stdout.decode())
    return {
        name: ["query", name, *(f"--param={param}" for param in PARAMS.get(name, []))]
        for name in names
    }


def answers(ledger):
    """Returns the console's rows for each saved query, and a few more results."""
    found = {name: ledger.rows(*arguments) for name, arguments in saved_queries(ledger).items()}
    found["findings"] = ledger.console(
        "findings", "cases", "--all", "--output", "csv"
    ).stdout.decode()
    sql = "SELECT seq, line, retracted(seq) AS retracted, is_copy(seq) AS copy FROM entries"
    found["entries"] = ledger.rows("sql", sql + " ORDER BY seq")
    found["origin"] = (ledger.folder / "candor-console/ledger").read_text().split()[0]
    return found


def start_bucket(stack, folder):
    port = free_port()
    os.environ.update(
        AWS_ACCESS_KEY_ID="candor",
        AWS_SECRET_ACCESS_KEY=SECRET,
        AWS_ENDPOINT_URL=f"http://127.0.0.1:{port}",
        AWS_REGION="us-east-1",
        AWS_ALLOW_HTTP="true",
        AWS_EC2_METADATA_DISABLED="true",
    )
    settings = {
        "HOME": str(folder),
        "MINIO_BROWSER": "off",
        "MINIO_UPDATE": "off",
        "MINIO_ROOT_USER": "candor",
        "MINIO_ROOT_PASSWORD": SECRET,
    }
    command = [shutil.which("minio"), "server", folder / "minio", "--address", f"127.0.0.1:{port}"]
    start(stack, command, folder / "minio.log", env=settings)
    wait_for(port)
    return boto3.resource("s3").Bucket("audit")


class Trino:
    """A coordinator with TLS and passwords, and its workers."""

    def __init__(self, stack, folder):
        self.folder = folder
        self.ca = folder / "trino.crt"
        self.port = free_port()
        self.url = f"https://127.0.0.1:{self.port}"
        self.options = ["--trino", f"{self.url}/hive/candor", "--trino-ca", str(self.ca)]

        key = folder / "trino.key"
        request = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=trino -days 2"
        request += " -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
        files = ["-keyout", key, "-out", self.ca]
        subprocess.run([*request.split(), *files], check=True, capture_output=True)
        (folder / "trino.pem").write_text(key.read_text() + self.ca.read_text())
        digest = hashlib.pbkdf2_hmac("sha1", SECRET.encode(), b"salt", 1_000, 64)
        (folder / "passwords").write_text(f"candor:1000:{b'salt'.hex()}:{digest.hex()}\n")

        self.ports = [free_port() for _ in range(1 + WORKERS)]
        for server, log in [self.start_node(stack, port) for port in self.ports]:
            wait_for_line(server, log, "SERVER STARTED")

    def start_node(self, stack, port):
        is_coordinator = port == self.ports[0]
        config = f"""
            coordinator={is_coordinator}
            node.environment=test
            node.id=node-{port}
            node.bind-ip=127.0.0.1
            node.internal-address=127.0.0.1
            http-server.http.port={port}
            http-server.log.enabled=false
            discovery.uri=http://127.0.0.1:{self.ports[0]}
            internal-communication.shared-secret={SECRET}
            task.concurrency=1
        """
        catalog = re.search(r"(?s)```ini\n(.*?)```", PAGE)[1]
        catalog += f"""
            hive.metastore=file
            hive.metastore.catalog.dir=file://{self.folder}/metastore
            fs.native-s3.enabled=true
            s3.endpoint={os.environ["AWS_ENDPOINT_URL"]}
            s3.region=us-east-1
            s3.path-style-access=true
            s3.aws-access-key=candor
            s3.aws-secret-key={SECRET}
        """

        prefix = Path(os.environ["TRINO_PREFIX"])
        home = prefix / "opt/trino-server"
        node = self.folder / f"node-{port}"
        (node / "etc/catalog").mkdir(parents=True)
        (node / "plugin").mkdir()
        # Each plugin costs time at the start.
        (node / "plugin/hive").symlink_to(home / "plugin/hive")
        if is_coordinator:
            (node / "plugin/passwords").symlink_to(home / "plugin/password-authenticators")
            (node / "etc/password-authenticator.properties").write_text(
                f"password-authenticator.name=file\nfile.password-file={self.folder}/passwords\n"
            )
            config += f"""
                node-scheduler.include-coordinator={not WORKERS}
                query-manager.required-workers={max(WORKERS, 1)}
                http-server.https.enabled=true
                http-server.https.port={self.port}
                http-server.https.keystore.path={self.folder}/trino.pem
                http-server.authentication.type=PASSWORD
            """
        (node / "etc/config.properties").write_text(config)
        (node / "etc/catalog/hive.properties").write_text(catalog)

        # The server's time zone must not matter.
        options = "-Duser.timezone=America/Los_Angeles -Djdk.attach.allowAttachSelf=true"
        options += " -Xms512M -Xmx1G -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -Xverify:none"
        options += " -Dconfig=etc/config.properties"
        program = ["-cp", f"{home}/lib/*", "io.trino.server.TrinoServer"]
        command = [prefix / "bin/java", *options.split(), *program]
        log = node / "server.log"
        server = start(stack, command, log, cwd=node, env=os.environ | {"HOME": str(node)})
        stack.callback(server.kill)
        return server, log

    def sql(self, statement):
        """Runs a statement without the console."""
        headers = {
            "Authorization": "Basic " + base64.b64encode(f"candor:{SECRET}".encode()).decode(),
            "X-Trino-Catalog": "hive",
            "X-Trino-Schema": "candor",
        }
        context = ssl.create_default_context(cafile=self.ca)
        url, body, rows = f"{self.url}/v1/statement", statement.encode(), []
        while url:
            request = urllib.request.Request(url, body, headers)
            with urllib.request.urlopen(request, context=context) as response:
                page = json.load(response)
            assert "error" not in page, page["error"]["message"]
            rows += page.get("data", [])
            url, body = page.get("nextUri"), None
        return rows


class Answers(unittest.TestCase):
    maxDiff = None

    @classmethod
    def setUpClass(cls):
        stack = cls.enterClassContext(contextlib.ExitStack())
        cls.folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        cls.bucket = start_bucket(stack, cls.folder)
        cls.bucket.create()
        cls.ledgers = [Ledger(cls.folder / name) for name in ("one", "two")]
        cls.answers = [record_history(ledger, seed) for seed, ledger in enumerate(cls.ledgers)]
        cls.start_trino(stack)

    @classmethod
    def start_trino(cls, stack):
        cls.trino = Trino(stack, cls.folder)
        cls.own = cls.ledgers[0]
        stack.enter_context(cls.own.serving())
        cls.own.environment["TRINO_PASSWORD"] = SECRET
        cls.own.console(*CREATE[:-2], *cls.trino.options)
        cls.options = [*cls.trino.options, "--timeout=10m"]

    def assert_rows(self, name, rows, answers):
        """Compares a ledger's rows with its console's."""
        rows = [dict(row) for row in rows if row["origin"] == answers["origin"]]
        lines = {entry["seq"]: entry["line"] for entry in answers["entries"]}
        for row in rows:
            self.assertEqual((row.pop("verified"), row.pop("tenant")), (False, "default"))
            self.assertGreater(row.pop("checkpoint"), max(lines))
            del row["origin"]
            line = lines[row.pop("seq")] if "seq" in row else ""
            if "decision" in row:
                self.assertEqual(json.loads(line)["subject"], f"decision:{row['decision']}")

        expected = answers[name]
        self.assertTrue(expected)
        if name == "drill":
            self.assertCountEqual(rows, expected)
        else:
            self.assertEqual(rows, expected)

    def test_every_saved_query_gives_the_rows_of_both_consoles(self):
        for name, arguments in saved_queries(self.own).items():
            with self.subTest(name):
                # The other ledger has another tenant key.
                is_complete = name != "person"
                rows = self.own.rows(*arguments, *self.options, code=int(not is_complete))
                for answers in self.answers[: 1 + is_complete]:
                    self.assert_rows(name, rows, answers)

        nodes = self.trino.sql("SELECT DISTINCT node_id FROM system.runtime.tasks")
        for port in self.trino.ports[1:]:
            self.assertIn([f"node-{port}"], nodes)

    def test_a_row_is_marked_in_every_format_and_leads_to_its_proof(self):
        query = ["query", "retractions", *self.options]
        done = self.own.console(*EXAMPLE[:-2], *self.options)
        self.assertIn(b"UNVERIFIED", done.stderr)
        rows = [json.loads(line) for line in done.stdout.splitlines()]
        self.assertEqual(list(rows[0]), list(json.loads(re.search(r"(?m)^\{.*", PAGE)[0])))

        self.assertRegex(self.own.console(*query).stdout.decode(), r"(?s)\| verified .*\| false ")
        text = self.own.console(*query, "--format=csv").stdout.decode()
        self.assertEqual({row["verified"] for row in csv.DictReader(io.StringIO(text))}, {"false"})
        file = self.folder / "result.parquet"
        file.write_bytes(self.own.console(*query, "--format=parquet").stdout)
        self.assertEqual(
            duckdb.sql(f"SELECT DISTINCT verified FROM '{file}'").fetchall(), [(False,)]
        )

        row = next(row for row in rows if row["origin"] == self.answers[0]["origin"])
        self.own.candor("prove", "receipt", str(row["seq"]), "--out=receipt")
        self.assertIn("PROVED", self.own.candor("verify", "receipt", "--trust=ledger/policy"))

    def test_the_views_have_each_entry_once_and_the_latest_verdicts(self):
        keys = [file.key for file in self.bucket.objects.all()]
        self.assertEqual(sum("/day=20" in key for key in keys), 2)
        entries = self.trino.sql("SELECT origin, seq, line, is_retracted, is_copy FROM entries")
        merged_too = "SELECT COUNT(*) FROM stored_recent JOIN stored_entries USING (origin, seq)"
        self.assertGreater(self.trino.sql(merged_too)[0][0], 0)
        verdicts = self.trino.sql("SELECT origin, decision, approved FROM case_verdicts")

        for answers in self.answers:
            expected = [list(entry.values()) for entry in answers["entries"]]
            own = sorted(row for origin, *row in entries if origin == answers["origin"])
            self.assertEqual(own, expected)
            self.assertEqual([sum(row[at] for row in own) for at in (2, 3)], [3, 1])

            worst = {}
            order = ["yes", "as_stated", "not_evidenced", "no"]
            for finding in csv.DictReader(io.StringIO(answers["findings"])):
                if finding["question"] == "approved":
                    known = worst.get(finding["decision"], "yes")
                    worst[finding["decision"]] = max(known, finding["answer"], key=order.index)
            own = [tuple(row) for origin, *row in verdicts if origin == answers["origin"]]
            self.assertCountEqual(own, worst.items())

        by_model = Counter()
        for model, _, count in self.trino.sql(re.search(r"(?s)```sql\n(.*?)```", PAGE)[1]):
            by_model[model] += count
        self.assertEqual(by_model["scorer"], 2 * 21)

    def test_a_period_skips_only_the_days_before_it(self):
        for days in (1, 3):
            since = time.strftime("%Y-%m-%d", time.gmtime(time.time() - days * 86_400))
            query = ["query", "counts", f"--param=since={since}"]
            expected = self.answers[0] | {"counts": self.own.rows(*query)}
            self.assert_rows("counts", self.own.rows(*query, *self.options), expected)

    def test_a_missing_file_fails_the_query(self):
        for part in ("/day=20", "/marks-"):
            # The last one belongs to the latest publication.
            file = [file for file in self.bucket.objects.all() if part in file.key][-1]
            body = file.get()["Body"].read()
            file.delete()
            try:
                done = self.own.console("query", "counts", *self.options, code=1)
            finally:
                file.put(Body=body)
            self.assertIn(f"{file.key}` is missing", done.stderr.decode())
            self.assertEqual(done.stdout, b"")

    def test_mistakes_are_named(self):
        def error(*arguments, **environment):
            return self.own.console(*arguments, code=1, **environment).stderr.decode()

        query = ["query", "holds", *self.trino.options]
        self.assertIn("401", error(*query, TRINO_PASSWORD="wrong"))
        self.assertIn("certificate", error(*query[:-2]))
        self.assertIn("timed out", error(*query, "--timeout=20ms"))
        self.assertIn("trino-tables", error(*(part.replace("/hive/", "/no/") for part in query)))
        self.assertIn("another location", error("trino-tables", "s3://audit/x", *query[2:]))


if __name__ == "__main__":
    unittest.main()
