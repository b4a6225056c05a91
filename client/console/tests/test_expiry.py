"""Erases a person and lets their cases expire, and then looks for them in every process's files.

It starts a cluster of its own, and needs no browser. If `$KEEP` is set, its directory stays.
"""

from __future__ import annotations

import contextlib
import hashlib
import json
import os
import shutil
import signal
import subprocess
import tempfile
import threading
import time
import unittest
import urllib.request
import zlib
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import duckdb
from support import CANDOR, CONSOLE, free_port, serve, wait_for

BASE_PORT = int(os.environ.get("SPARE_BASE_PORT", "27500"))
STEP_TIMEOUT_S = 240

ANN = "ann-61f0@example.com"
BOB = "bob-93c2@example.com"
CHATS = {ANN: "chat-5d1e07a4", BOB: "chat-b8820c6f"}
LOANS = {ANN: "loan-3fa9c1d2", BOB: "loan-70e46b5a"}
POLICIES = {ANN: "policy-c47d19e0", BOB: "policy-2ab58f36"}

MANDATE = {"category": "loan", "bounds": [{"field": "prediction", "one_of": ["approved"]}]}
RIGHTS = {"root": "read,write,admin", "dpo": "read,write,audit,admin", "backup": "backup"}

# The rule is a maximum that no case reaches, so only the request lets one expire.
SETTINGS = """
[retention]
expire = true
grace_days = 0

[[retention.rule]]
name = "all"
days = 3650
at_most = true
"""

Needles = dict[str, bytes]


class Model(BaseHTTPRequestHandler):
    """Answers a chat with its own last message."""

    def do_POST(self):
        request = json.loads(self.rfile.read(int(self.headers["content-length"])))
        message = {"role": "assistant", "content": request["messages"][-1]["content"].upper()}
        response = {
            "id": f"chatcmpl-{time.time_ns()}",
            "object": "chat.completion",
            "model": request["model"],
            "choices": [{"index": 0, "message": message, "finish_reason": "stop"}],
            "usage": {"prompt_tokens": 9, "completion_tokens": 9, "total_tokens": 18},
        }
        body = json.dumps(response).encode()
        self.send_response(200)
        self.send_header("content-type", "application/json")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


def index_key(by: str, name: str) -> bytes:
    """Returns the key of a name in the index, as `ledger/FORMAT.md` defines it."""
    texts = [text.encode() for text in ("acme", by, name)]
    encoded = b"".join(len(text).to_bytes(4, "big") + text for text in texts)
    return hashlib.sha256(b"candor.index.v1" + encoded).digest()


def needles_of(person: str, pseudonym: str) -> Needles:
    """Returns everything that would name a person or their cases, each with a description."""
    digits = pseudonym.removeprefix("hmac-sha3-256:")
    needles = {
        "the name": person.encode(),
        "the pseudonym": digits.encode(),
        "the pseudonym's bytes": bytes.fromhex(digits),
        "the pseudonym's index key": index_key("keyed-person", pseudonym),
        "the pseudonym's second index key": index_key("named-key", pseudonym),
        "a field": POLICIES[person].encode(),
    }
    for case, name in (("the chat", CHATS[person]), ("the loan", LOANS[person])):
        needles[f"{case}'s ID"] = name.encode()
        needles[f"{case}'s hash"] = (
            hashlib.sha3_256(f"decision:{name}".encode()).hexdigest().encode()
        )
        needles[f"{case}'s index key"] = index_key("decision", name)
    return needles


def inflate(data: bytes) -> bytes:
    """Returns what the gzip members at the start of the data hold."""
    members = []
    while data.startswith(b"\x1f\x8b\x08"):
        member = zlib.decompressobj(wbits=31)
        members.append(member.decompress(data))
        data = member.unused_data
    return b"".join(members)


def cells(value: object) -> Iterator[bytes]:
    """Yields the values in a Parquet file's rows, at any depth."""
    if isinstance(value, dict):
        yield from cells(list(value.items()))
    elif isinstance(value, list | tuple):
        for item in value:
            yield from cells(item)
    else:
        yield value if isinstance(value, bytes) else str(value).encode()


def decoded(path: Path) -> bytes:
    """Returns a file's name and bytes, and what they hold if they are gzip or Parquet."""
    data = path.read_bytes()
    parts = [path.name.encode(), data, inflate(data)]
    if data.startswith(b"PAR1") and data.endswith(b"PAR1"):
        # From a copy, because the console may replace the file meanwhile.
        with tempfile.NamedTemporaryFile() as copy, duckdb.connect() as database:
            copy.write(data)
            copy.flush()
            table = database.read_parquet(copy.name)
            for column, kind in zip(table.columns, table.types, strict=True):
                # Times with a zone would need another package.
                if "TIME ZONE" not in str(kind):
                    parts.extend(cells(table.select(f'"{column}"').fetchall()))
    return b"\n".join(parts)


def scan(folder: Path, needles: Needles) -> dict[str, list[str]]:
    """Returns the files below a directory that hold any needle, with those needles."""
    while True:
        # A file that goes may have a successor which this listing lacks.
        with contextlib.suppress(FileNotFoundError):
            found = {}
            for directory, _, names in os.walk(folder):
                for path in (Path(directory, name) for name in names):
                    data = b"" if path.is_socket() else decoded(path)
                    if held := [name for name, needle in needles.items() if needle in data]:
                        found[str(path.relative_to(folder))] = held
            return found


class Expiry(unittest.TestCase):
    def setUp(self):
        self.folder = Path(tempfile.mkdtemp(prefix="candor-expiry-"))
        if os.environ.get("KEEP"):
            print(f"the files stay in {self.folder}")
        else:
            self.addCleanup(shutil.rmtree, self.folder)

        # `site` has the files and logs of all processes, and `desk` what was handed out.
        self.site = self.folder / "site"
        self.desk = self.folder / "desk"
        self.dev = self.site / "dev"
        for folder in (self.desk, self.site / "tmp"):
            folder.mkdir(parents=True)
        self.environment = {**os.environ, "TMPDIR": str(self.site / "tmp")}
        self.environment["CANDOR_CONFIG"] = str(self.dev / "client.toml")
        self.trust = ["--trust", str(self.dev / "witnessed.policy")]

        self.start_cluster()
        self.start_gateway()

        policy = ("--auditor-policy", str(self.dev / "witnessed.policy"))
        replica = self.site / "console"
        console, _, _ = serve(replica, *self.config("dpo"), serve_options=policy)
        self.addCleanup(console.wait)
        self.addCleanup(console.send_signal, signal.SIGINT)

    def start_cluster(self):
        """Starts three nodes, the anchor with the index, and a watcher that is a checker."""
        options = ["--dir", str(self.dev), "--base-port", str(BASE_PORT), "--no-demo"]
        log = self.spawn("dev", "dev", *options)
        self.until("the cluster starts", lambda: "serving;" in log.read_text(), log.read_text)

        client = (self.dev / "client.toml").read_text()
        for actor, rights in RIGHTS.items():
            grant = ["--tenant", "acme", "--actor", actor, "--rights", rights]
            files = ["--file", str(self.dev / "tokens"), "--out", str(self.dev / f"{actor}.token")]
            self.candor("a token is issued", "ops", "keys", "token", *grant, *files)
            config = client.replace("service-a.token", f"{actor}.token")
            (self.dev / f"{actor}.toml").write_text(config)

        # The backup's token is the last in the file.
        for port in (BASE_PORT + 1, BASE_PORT + 4, BASE_PORT + 7):
            endpoints = f'endpoints = ["http://127.0.0.1:{port}"]\n# '
            config = (self.dev / "backup.toml").read_text().replace("endpoints = ", endpoints)
            (self.dev / "one.toml").write_text(config)
            self.retry("each node loads the tokens", "prove", "checkpoint", *self.config("one"))

    def start_gateway(self):
        model = ThreadingHTTPServer(("127.0.0.1", 0), Model)
        threading.Thread(target=model.serve_forever, daemon=True).start()
        self.addCleanup(model.server_close)
        self.addCleanup(model.shutdown)

        self.gateway_port = free_port()
        config = self.site / "gateway.toml"
        config.write_text(
            f'listen = "127.0.0.1:{self.gateway_port}"\n[[routes]]\nname = "chat"\n'
            f'upstream = "http://127.0.0.1:{model.server_port}/v1"\ncache = "all"\n'
            f"store_content = true\ncache_lookup_timeout_ms = {STEP_TIMEOUT_S * 1000}\n"
        )
        self.spawn("gateway", "gateway", "--config", str(config))
        wait_for(self.gateway_port)

    def spawn(self, name: str, *arguments: str) -> Path:
        """Runs `candor` until the test ends, and returns its log."""
        log = self.site / f"{name}.log"
        with log.open("w") as file:
            process = subprocess.Popen(
                [CANDOR, *arguments], stdout=file, stderr=file, env=self.environment
            )
        self.addCleanup(process.wait)
        self.addCleanup(process.terminate)
        return log

    def config(self, actor: str) -> list[str]:
        return ["--config", str(self.dev / f"{actor}.toml")]

    def attempt(self, *command: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            command,
            capture_output=True,
            text=True,
            check=False,
            cwd=self.desk,
            env=self.environment,
            timeout=STEP_TIMEOUT_S,
        )

    def expect(self, step: str, *command: str, code: int = 0) -> str:
        """Runs a command, checks its exit status, and returns its standard output."""
        done = self.attempt(*command)
        if done.returncode != code:
            self.fail(
                f"expected that {step}, but `{' '.join(command)}` ended with {done.returncode} "
                f"and not {code}:\n{done.stdout}{done.stderr}"
            )
        return done.stdout

    def candor(self, step: str, *arguments: str, code: int = 0) -> str:
        return self.expect(step, CANDOR, *arguments, code=code)

    def console(self, step: str, actor: str, *arguments: str) -> str:
        """Runs a command of the console, on a second replica."""
        options = ["--folder", str(self.site / "commands"), "--entries", "64"]
        return self.expect(step, CONSOLE, *options, *self.config(actor), *arguments)

    def until(self, step: str, condition: Callable[[], object], describe: Callable[[], object]):
        deadline = time.monotonic() + STEP_TIMEOUT_S
        while not condition():
            if time.monotonic() > deadline:
                self.fail(f"waited {STEP_TIMEOUT_S} s in vain until {step}:\n{describe()}")
            time.sleep(0.5)

    def retry(self, step: str, *arguments: str):
        """Repeats a command until it succeeds."""
        self.until(
            step,
            lambda: self.attempt(CANDOR, *arguments).returncode == 0,
            lambda: self.attempt(CANDOR, *arguments),
        )

    def find(self, *search: str) -> list[dict]:
        found = self.candor("a search works", "record", "find", *search, "--output", "json")
        return json.loads(found)["entries"]

    def chat(self, person: str) -> str:
        """Makes a call through the gateway, and returns what its cache did."""
        message = {"role": "user", "content": f"I am {person}. Where is my money?"}
        body = json.dumps({"model": "helper", "messages": [message]}).encode()
        headers = {
            "content-type": "application/json",
            "x-candor-decision": CHATS[person],
            "x-candor-person": person,
        }
        url = f"http://127.0.0.1:{self.gateway_port}/v1/chat/completions"
        with urllib.request.urlopen(urllib.request.Request(url, body, headers)) as response:
            response.read()
            return response.headers["x-candor-cache"]

    def record_cases(self, person: str) -> dict:
        """Records a chat that is cached and a loan that violates the mandate. Returns the loan."""
        self.until(
            "the chat is cached", lambda: self.chat(person) == "hit", lambda: self.chat(person)
        )

        fields = {
            "model": "credit",
            "model_version": "1",
            "category": "loan",
            "prediction": "blacklisted",
            "policy": POLICIES[person],
            "person": person,
            "explanation": f"{person} earns too little.",
        }
        options = [f"--field={name}={value}" for name, value in fields.items()]
        self.candor("the loan is recorded", "record", "add", LOANS[person], *options)
        shown = self.candor("the loan is judged", "record", "show", LOANS[person], "--judge")
        self.assertIn("Governed? No", shown, "the loan must violate its mandate")

        status = ["gateway", "status", str(self.site / "gateway"), "--output", "json"]

        def is_sent() -> bool:
            backlog = json.loads(self.candor("the journal is read", *status))
            return not backlog["without_outcome"] and not backlog["waiting_for_the_ledger"]

        self.until("the journal is empty", is_sent, lambda: self.attempt(CANDOR, *status))
        return self.find("--decision", LOANS[person], "--kind", "decision")[0]

    def back_up(self):
        backup = str(self.site / "backup")
        self.candor("a backup is made", "backup", "create", backup, *self.config("backup"))

    def prove(self, person: str) -> str:
        """Returns the auditor's verdict on the proof of everything about a person."""
        search = ["--person", person, "--evidence", "person.json", "--wait-for-witness"]
        self.candor("the index proves what there is about a person", "record", "find", *search)
        claim = ["--tenant", "acme", "--person", person, "--tenant-key", f"{self.dev}/tenant.key"]
        verify = ["verify", "person.json", *self.trust, *claim]
        return self.candor("the checker vouches for that proof", *verify)

    def assert_scan_finds(self, needles: Needles):
        """Checks that the scan sees into each kind of file."""
        in_entries = {"the chat's ID", "the loan's ID", "a field", "the pseudonym"}
        for place, expected in {
            "dev/node-1": in_entries,
            "dev/node-2": in_entries,
            "dev/node-3": in_entries,
            "dev/anchor-state": {"the pseudonym's index key", "the loan's index key"},
            "dev/watcher": {"the loan's ID"},
            "backup": in_entries,
            "console": in_entries,
        }.items():

            def missing(place: str = place, expected: set[str] = expected) -> set[str]:
                return expected.difference(*scan(self.site / place, needles).values())

            self.until(f"the scan finds the person in `{place}`", lambda: not missing(), missing)

    def assert_gone(self, folder: Path, needles: Needles):
        def describe() -> str:
            found = scan(folder, needles).items()
            return "\n".join(f"{path}: {', '.join(held)}" for path, held in sorted(found))

        self.until(f"no file in `{folder}` names the person", lambda: not describe(), describe)

    def turn_expiry_on(self):
        (self.desk / "settings.toml").write_text(SETTINGS)
        self.console("expiry is turned on", "root", "settings", "set", "settings.toml")
        self.console("a second person confirms that", "dpo", "settings", "confirm", "--revision=1")

    def expire(self):
        result = self.console("the cases expire", "dpo", "retention", "run", "--approver=dpo")
        totals = r"Expired so far: 2 cases and 1 cached result, with [1-9] violation"
        self.assertRegex(result, totals, "the result must count the cases and the loan's violation")
        for copy in ("index", "watcher", "backups", "dead letters", "erasure request"):
            self.assertIn(copy, result, "the result must name what it cannot reach")

    def add_node(self):
        """Adds a fourth node, which gets the ledger from the others."""
        config = (self.dev / "node-3.toml").read_text()
        config = config.replace("id = 3", "id = 4").replace("node-3", "node-4")
        for offset in (7, 8, 9):
            config = config.replace(f":{BASE_PORT + offset}", f":{BASE_PORT + offset + 3}")
        (self.dev / "node-4.toml").write_text(config)

        key = ["--log-key", str(self.dev / "log.key"), "--folder", str(self.dev / "node-4")]
        self.candor("the new node gets the log's keys", "ops", "keys", "install", *key)
        self.spawn("node-4", "ops", "node", *self.config("node-4"))
        wait_for(BASE_PORT + 10)
        address = f"127.0.0.1:{BASE_PORT + 10}"
        timeout = f"--timeout={STEP_TIMEOUT_S // 2}s"
        self.candor("a new node joins", "cluster", "add", address, timeout)
        self.candor("it catches up", "cluster", "settle", timeout)

    def test_after_an_erasure_and_an_expiry_no_file_names_the_person(self):
        (self.desk / "mandate.json").write_text(json.dumps(MANDATE))
        approve = ["model", "approve", "credit/1", "mandate.json", *self.config("root")]
        self.candor("the model is approved", *approve)

        loan = self.record_cases(ANN)
        needles = needles_of(ANN, loan["body"]["record"]["person"])
        self.candor(
            "a receipt is issued", "prove", "receipt", str(loan["seq"]), "--out", "loan.receipt"
        )
        self.back_up()

        self.record_cases(BOB)
        hold = ["--kind", "hold", "--field", "action=set", "--field", "approver=legal"]
        self.candor("a hold is set", "record", "add", LOANS[BOB], *hold)
        self.back_up()

        self.assertIn(LOANS[ANN], self.prove(ANN), "the proof must list the loan at first")
        self.assert_scan_finds(needles)

        # A request has the pseudonym while expiry is off, and a hash of it while that is on.
        erase = ["erase", "--reason", "gdpr-17", "--approver", "dpo"]
        self.candor("the person is erased", *erase, "--person", ANN)
        self.turn_expiry_on()
        self.candor("the person is erased again", *erase, "--person", ANN)
        self.candor("the hold blocks an erasure", *erase, LOANS[BOB], code=1)

        self.expire()
        self.assertEqual(self.find("--person", ANN), [], "a search must no longer find the person")
        for case in (CHATS[BOB], LOANS[BOB]):
            shown = self.candor(f"`{case}` is still there", "record", "show", case, "--contents")
            self.assertIn(BOB, shown, "the other person's contents must stay")

        # The index follows within an hour, or at the next request for a proof.
        self.back_up()
        self.check_proofs()
        self.assert_gone(self.site, needles)

        self.add_node()
        self.check_audits()
        self.check_restore()
        self.assert_gone(self.site, needles)

    def check_proofs(self):
        receipt = ["loan.receipt", "--trust", str(self.dev / "policy")]
        self.candor("the old receipt verifies", "verify", *receipt)

        verdict = self.prove(ANN)
        self.assertIn("has no entry about", verdict, "the proof must be one of absence")
        self.assertIn("expired", verdict, "the proof of absence must say what expired")

        report = ["report", "--since", "2020-01-01", "--out", "period.html"]
        self.console("the period's report is written", "dpo", *report)
        page = (self.desk / "period.html").read_text()
        self.assertIn(LOANS[BOB], page, "the report must have the held case")
        self.assertNotIn(LOANS[ANN], page, "the report must not have the expired case")
        counts = r"have expired: [1-9]; violations among them: [1-9]"
        self.assertRegex(page, counts, "the report must count what expired, with the violation")
        self.candor("the report verifies", "verify", "period.html", *self.trust)

    def check_audits(self):
        self.candor("a later case is recorded", "record", "add", "later", "--field", "model=m")
        [later] = self.find("--decision", "later")
        witnessed = [str(later["seq"]), "--tlog-proof", "--wait-for-witness", "--out", "later"]
        self.candor("the witness goes on", "prove", "receipt", *witnessed)

        access = ["--token-file", str(self.dev / "watcher.token"), "--max-unwitnessed", "10m"]
        for name, port in (("an old", BASE_PORT + 1), ("the new", BASE_PORT + 10)):
            audit = ["audit", "ledger", f"grpc://127.0.0.1:{port}", *self.trust, *access]
            self.candor(f"a full audit of {name} node passes", *audit)

    def check_restore(self):
        backup = str(self.site / "backup")
        listed = self.candor("the backup is listed", "backup", "list", backup, "--output", "json")
        numbers = [generation["generation"] for generation in json.loads(listed)["generations"]]
        self.assertGreaterEqual(max(numbers), 3, "there must have been earlier generations")
        self.assertNotIn(1, numbers, "a generation with stubs and no removal must be dropped")

        restore = ["backup", "restore", "--from", backup, "--folder"]
        oldest = [str(self.site / "oldest"), f"--generation={min(numbers)}"]
        self.candor("the oldest listed generation is restored", *restore, *oldest)

        restored = self.site / "restored"
        self.candor("the newest generation is restored", *restore, str(restored))
        approval = scan(restored, {"the approval": b"model:credit/1"})
        self.assertTrue(approval, "the restored ledger must have what has not expired")


if __name__ == "__main__":
    unittest.main()
