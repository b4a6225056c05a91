"""Crosses the ways in with later events, and asks every verb for the result by every name.

Each seed is one customer, of whom the test knows every word. A new way in, event or verb is one
more method with the prefix `way_`, `event_` (or `ledger_`, if it concerns all) or `verb_`. A verb
returns words, and a method with the prefix `ask_` checks another kind of answer.
`SEEDS=1-200` runs more of them.
"""

# Slow: its seeds take three minutes.

import csv
import json
import os
import random
import re
import shutil
import socket
import subprocess
import tempfile
import time
import unittest
import uuid
import warnings
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from unittest import mock

import candor
import httpx
from gateway import PROGRAM, TIMEOUT_S, wait_for
from scripted import Scripted, completion

FIRST, LAST = map(int, os.environ.get("SEEDS", "1-8").split("-"))
CUSTOMERS_PER_LEDGER = 20
ORDER = {"reason": "request", "approver": "dpo"}
WORD = re.compile(r"w0rd[0-9a-f]{32}")
IGNORED_STOP = "a reviewer stopped the process, and then"

RETENTION = """
[retention]
expire = true
grace_days = 0

[[retention.rule]]
name = "uses"
model = "m"
days = 0
at_most = true
"""


def new_id():
    return uuid.uuid4().hex


def methods(owner, prefix):
    return [getattr(owner, name) for name in sorted(dir(owner)) if name.startswith(prefix)]


class Ledger:
    """A `candor serve` with its default settings, in front of a scripted model."""

    def __init__(self, folder, model, *options):
        self.folder = folder
        self.options = options
        self.model = model
        self.env = {**os.environ, "CANDOR_CONFIG": str(folder / "ledger")}
        self.start()

    def start(self):
        with socket.create_server(("127.0.0.1", 0)) as probe:
            address = f"127.0.0.1:{probe.getsockname()[1]}"
        self.url = f"http://{address}"
        options = ["--listen", address, "--upstream", self.model.url + "/v1", "--backup", "backup"]
        options += self.options
        log = self.folder / "log"
        with log.open("w") as out:
            self.server = subprocess.Popen(
                [PROGRAM, "serve", "ledger", *options], cwd=self.folder, stdout=out, stderr=out
            )
        wait_for(lambda: "ready" in log.read_text() or self.server.poll() is not None, str)
        assert self.server.poll() is None, log.read_text()
        self.http = httpx.Client(timeout=TIMEOUT_S)
        self.client = candor.open(self.folder / "ledger")
        self.token = (self.folder / "ledger/token").read_text().strip()

        # This writer cannot look up a chat, so its reviews stay under the ID that it gives.
        out = self.folder / f"blind-{uuid.uuid4().hex}"
        holder = ["--tenant=default", "--actor=blind", "--rights=append"]
        files = ["--config=ledger/operator.toml", "--tenant-key=ledger/tenant.key", f"--out={out}"]
        self.run("token", "create", *holder, *files)
        self.blind_config = out / "client.toml"

    def stop(self):
        self.http.close()
        self.client.close()
        self.server.terminate()
        self.server.wait()

    def attempt(self, *arguments):
        command = [PROGRAM, *arguments]
        return subprocess.run(
            command, cwd=self.folder, env=self.env, capture_output=True, text=True, check=False
        )

    def run(self, *arguments):
        done = self.attempt(*arguments)
        assert done.returncode == 0, f"{arguments}: {done.stderr}"
        return done.stdout

    def sql(self, query):
        return list(csv.DictReader(self.run("sql", query, "--output", "csv").splitlines()))

    def api(self, path, body=None):
        headers = {"authorization": f"Bearer {self.token}"}
        method = "GET" if body is None else "POST"
        return self.http.request(method, f"{self.url}/candor/v1/{path}", json=body, headers=headers)

    def call(self, path, reply, **request):
        self.model.scripts.put(lambda exchange: exchange.send_json(reply))
        return self.http.post(f"{self.url}/v1/{path}", **request).raise_for_status()

    def wait_until_recorded(self):
        def waiting():
            status = self.run("gateway", "status", "ledger/data/gateway", "--output", "json")
            return json.loads(status)["waiting_for_the_ledger"]

        wait_for(lambda: waiting() == 0, waiting)

    def turn_retention_on(self):
        (self.folder / "settings.toml").write_text(RETENTION)
        self.run("settings", "set", "settings.toml", "--config", "ledger/administrator.toml")
        self.run("role", "grant", "administer", "owner")
        self.run("settings", "confirm", "--revision=1", "--config", "ledger/client.toml")

    def ledger_rotate_log_keys(self):
        keys = ["--current", "ledger/log.key", "--next", "next.key"]
        self.run("ops", "keys", "rotate", *keys)

    def ledger_rotate_tenant_key(self):
        self.run("ops", "keys", "tenant", "rotate")
        self.ledger_restart()

    def ledger_restart(self):
        self.stop()
        self.start()

    def ledger_restore(self):
        self.wait_until_recorded()
        self.stop()
        (self.folder / "ledger/recovery.key").rename(self.folder / "recovery.key")
        shutil.rmtree(self.folder / "ledger")
        self.run("restore", "backup", "ledger", "--key", "recovery.key")
        self.start()


@dataclass
class Customer:
    seed: int
    ledger: Ledger
    id: str = ""
    """What an officer would type for the case."""
    words: set = field(default_factory=set)
    """Those in the records of that ID."""
    attached: set = field(default_factory=set)
    """Those in an upload, which no verb on a case shows."""
    stray_words: set = field(default_factory=set)
    """Those in reviews that stayed outside the chat, which not every verb reaches."""
    other_ids: list = field(default_factory=list)
    """The IDs of single calls and turns, as a program sees them."""
    notes: list = field(default_factory=list)
    """The words of the reviews and outcomes that must be in the case of the model's use, once."""
    is_stopped: bool = False
    is_held_as_person: bool | None = None
    history: list = field(default_factory=list)
    headers: dict = field(default_factory=dict)
    outputs: list = field(default_factory=list)
    story: list = field(default_factory=list)
    is_named: bool = True

    def __post_init__(self):
        self.chance = random.Random(self.seed)
        self.person = f"customer-{self.seed}"
        self.id = self.chance.choice([f"case-{self.seed}", str(uuid.uuid4())])

    def do(self, step):
        self.story.append(step.__name__)
        step()

    def say(self, words=None):
        word = "w0rd" + new_id()
        (self.words if words is None else words).add(word)
        return word

    def decision(self):
        return {"model": "m", "prediction": "declined", "person": self.person}

    def turn(self, *parts):
        content = [{"type": "text", "text": self.say()}, *parts]
        answer = self.say()
        self.history.append({"role": "user", "content": content})
        headers = {**self.headers, **({"x-candor-person": self.person} if self.is_named else {})}
        headers["x-request-id"] = headers.get("x-request-id") or str(uuid.uuid4())
        request = {"model": "m", "messages": self.history}
        reply = completion(answer, id=new_id())
        response = self.ledger.call("chat/completions", reply, json=request, headers=headers)
        self.history.append({"role": "assistant", "content": answer})
        decision = response.headers["x-candor-decision"]
        self.other_ids += [reply["id"], headers["x-request-id"], decision]
        return decision

    def any_id(self):
        """Returns an ID under which a record must join the case."""
        ids = [self.id, *self.other_ids]
        chosen = self.chance.choice(ids)
        self.story.append(f"under ID {ids.index(chosen)}")
        return chosen

    def add(self, kind, fields):
        """Adds a record with a note by any way in, and then repeats that, as a retry would."""
        subject, note = self.any_id(), self.say()
        folder = self.ledger.folder

        def by_sdk():
            record = candor.Record(
                subject, fields | {"source_id": digest}, kind=kind, contents={"note": note}
            )
            self.ledger.client.add_all([record], deduplicate=True)

        def by_json_api():
            record = {"subject": subject, "kind": kind, "fields": fields}
            record["contents"] = {"note": {"text": note}}
            headers = {"authorization": f"Bearer {self.ledger.token}", "idempotency-key": note}
            url = f"{self.ledger.url}/candor/v1/records"
            self.ledger.http.post(
                url, json={"records": [record]}, headers=headers
            ).raise_for_status()

        def by_ingestion():
            line = {"decision_id": subject, "kind": kind, **fields, "note": note + " !"}
            self.ledger.http.post(
                f"{self.ledger.url}/v1/ingest/records", json=line
            ).raise_for_status()

        def by_import():
            row = {
                "decision_id": subject,
                "kind": kind,
                **fields,
                "occurred": now,
                "note": note + " !",
            }
            (folder / "row.jsonl").write_text(json.dumps(row))
            self.ledger.run("record", "import", "row.jsonl")

        digest = "sha3-256:" + new_id() + new_id()
        now = datetime.now(UTC).isoformat()
        way = self.chance.choice([by_sdk, by_json_api, by_ingestion, by_import])
        self.do(way)
        way()
        self.ledger.wait_until_recorded()
        self.notes.append(note)

    def way_sdk(self):
        self.ledger.client.add(self.id, self.decision(), contents={"prompt": self.say()})

    def way_json_api(self):
        record = {"subject": self.id, "kind": "decision", "fields": self.decision()}
        record["contents"] = {"prompt": {"text": self.say()}}
        self.ledger.api("records", {"records": [record]}).raise_for_status()

    def way_import(self):
        row = f"{self.id},m,no,{self.person},{self.say()} !"
        (self.ledger.folder / "rows.csv").write_text(
            f"decision_id,model,prediction,person,note\n{row}\n"
        )
        self.ledger.run("record", "import", "rows.csv")

    def way_cached_output(self):
        self.way_sdk()
        request = {"model": "m", "temperature": 0, "prompt": new_id()}
        fields = candor.request_fields(request, model_version="1", hardware_class="cpu")
        options = {"decision": self.id, "person": self.person, "sealed": True}
        self.ledger.client.get_or_compute(fields, self.say, 3600, **options)
        self.outputs.append(self.ledger.client.fingerprint(fields))

    def read_output(self, fingerprint):
        self.ledger.run("evidence", fingerprint, "--contents", "--out", "output.json")
        return self.ledger.run("verify", "output.json", "--verbose")

    def way_chat(self):
        self.turn()
        self.id = self.turn()

    def way_session(self):
        self.headers = {"x-session-id": self.id}
        self.is_named = self.chance.random() < 0.5
        self.turn()

    def way_upload(self):
        name = f"file-{new_id()}"
        scan = {"file": ("scan.txt", self.say(self.attached))}
        self.ledger.call("files", {"id": name, "object": "file"}, files=scan)
        self.headers = {"x-session-id": self.id}
        self.turn({"type": "file", "file": {"file_id": name}})

    def way_spans(self):
        agent = {"gen_ai.operation.name": "invoke_agent", "candor.decision": self.id}
        chat = {"gen_ai.operation.name": "chat", "gen_ai.request.model": "m"}
        chat["gen_ai.input.messages"] = self.say()
        chain = [{**agent, "user.id": self.person}, {"http.route": "/claims"}, chat]

        trace = new_id()
        now = time.time_ns()
        spans = [
            {
                "traceId": trace,
                "spanId": f"{depth + 1:016x}",
                "parentSpanId": f"{depth:016x}" if depth else "",
                "name": "step",
                "startTimeUnixNano": str(now - 10**9 + depth * 10**6),
                "endTimeUnixNano": str(now - depth * 10**6),
                "attributes": [{"key": k, "value": {"stringValue": v}} for k, v in values.items()],
            }
            for depth, values in enumerate(chain)
        ]
        self.chance.shuffle(spans)
        cut = self.chance.randrange(3)
        self.story.append(f"spans {[span['spanId'][-1] for span in spans]}, cut at {cut}")
        for export in filter(None, [spans[:cut], spans[cut:]]):
            body = {"resourceSpans": [{"scopeSpans": [{"spans": export}]}]}
            self.ledger.http.post(f"{self.ledger.url}/v1/traces", json=body).raise_for_status()

    def event_review(self):
        self.add("review", {"reviewer": "u-4", "action": "confirm"})

    def event_outcome(self):
        self.add("outcome", {"action": "notified"})

    def event_stop_that_is_ignored(self):
        self.add("review", {"reviewer": "u-4", "action": "stop"})
        self.add("outcome", {"action": "sent"})
        self.is_stopped = True

    def event_stray_review(self):
        ids = [self.id] if self.headers else []
        ids += self.other_ids[0::3] + self.other_ids[1::3]
        if ids:
            self.stray_review(self.chance.choice(ids))

    def stray_review(self, subject):
        (self.ledger.folder / "note.txt").write_text(self.say(self.stray_words))
        fields = ["--field=reviewer=u-6", "--field=action=confirm", "--content=note=note.txt"]
        config = ["--config", str(self.ledger.blind_config)]
        self.ledger.run("record", "add", subject, "--kind=review", *fields, *config)

    def event_sign_in(self):
        self.is_named = True
        if self.headers:
            self.turn()

    def event_next_turn(self):
        if self.headers:
            self.turn()

    def event_retraction(self):
        fields = {"reviewer": "u-5", "action": "confirm"}
        why = self.say()
        added = self.ledger.client.add(self.id, fields, kind="review", contents={"why": why})
        if self.chance.random() < 0.5:
            self.ledger.client.retract(entries=added.seq, **ORDER)
            return

        order = {**ORDER, "entries": [added.seq]}
        done = self.ledger.api(f"cases/{self.id}/retractions", order).raise_for_status().json()
        assert [(record["entry"], record["retracted"]) for record in done["records"]] == [
            (added.seq, True)
        ], done

    # The evidence comes first, because it alone of these waits for the gateway.
    def verb_1_evidence(self):
        out = f"{self.seed}.json"
        write = (self.ledger.folder / out).write_text
        ways = [
            lambda: self.ledger.run("evidence", self.id, "--contents", "--out", out),
            lambda: write(self.ledger.client.evidence(self.id, contents=True)),
            lambda: write(self.ledger.api(f"cases/{self.id}/evidence?contents=true").text),
        ]
        self.chance.choice(ways)()
        return self.ledger.run("verify", out, "--require", "contents", "--verbose")

    def verb_find(self):
        ways = [
            lambda: [record.seq for record in self.ledger.client.find(decision=self.id)],
            lambda: self.entries(self.ledger.api(f"records?decision={self.id}").json()["records"]),
            lambda: [entry["seq"] for entry in self.listed("record", "find", self.id)["entries"]],
        ]
        return "".join(self.read(seq) for seq in self.chance.choice(ways)())

    def verb_show(self):
        if self.chance.random() < 0.5:
            return self.ledger.run("record", "show", self.id, "--contents", "--raw")
        case = self.ledger.api(f"cases/{self.id}").raise_for_status().json()
        others = [self.ledger.api(f"cases/{id}").json() for id in case.get("other_cases", [])]
        seqs = [seq for each in [case, *others] for seq in self.entries(each["records"])]
        return "".join(self.read(seq) for seq in seqs)

    def verb_transcript(self):
        return "".join(text.text for text in self.ledger.client.transcript(self.id))

    def verb_report(self):
        out = self.ledger.folder / f"{self.seed}.html"
        self.ledger.run("report", "--case", self.id, "--contents", "--wait=0", "--out", str(out))
        return out.read_text()

    def is_judged_with_its_reviews(self):
        """An agent's model call stays in the case of its trace if its span comes first."""
        return "way_spans" not in self.story

    def ask_the_verdict(self, _):
        case = self.ledger.api(f"cases/{self.id}").raise_for_status().json()
        others = [self.ledger.api(f"cases/{id}").json() for id in case.get("other_cases", [])]
        verdicts = json.dumps([each["judgement"] for each in [case, *others]])
        if self.is_judged_with_its_reviews():
            assert (IGNORED_STOP in verdicts) == self.is_stopped, verdicts

    def ask_sql(self, survey):
        for note in self.notes:
            (seq,) = [seq for seq, words in survey.places.items() if note in words]
            assert survey.cases[seq] in survey.used or not self.is_judged_with_its_reviews()

    def ask_the_periods_report(self, survey):
        if self.is_judged_with_its_reviews():
            assert self.words <= survey.reported, "the report lacks records of its case"

    def ask_for_access(self, _):
        if self.is_named:
            command = ["report", "--person", self.person, "--contents", "--out", "person.html"]
            # The turns before a sign-in under a short ID are only listed, with their reviews.
            if "event_sign_in" in self.story:
                command += ["--include", "all"]
            self.ledger.run(*command)
            found = set(WORD.findall((self.ledger.folder / "person.html").read_text()))
            expected = self.words | self.stray_words | self.attached
            assert found == expected, (expected - found, found - expected)

    def entries(self, records):
        return [record["entry"] for record in records]

    def listed(self, *command):
        return json.loads(self.ledger.attempt(*command, "--output", "json").stdout)

    def read(self, seq):
        texts = []
        for role in self.ledger.client.receipt(seq).entry["body"].get("content", {}):
            try:
                texts.append("" if role == "key" else str(self.ledger.client.read(seq, role)))
            except candor.CandorError as error:
                assert "erased" in str(error), error
        return "".join(texts)

    def change_hold(self, action):
        if self.is_held_as_person is None:
            self.is_held_as_person = self.is_named and self.chance.random() < 0.3
        if self.is_held_as_person:
            self.story.append(f"{action} the person's hold")
            self.ledger.run("hold", action, "--person", self.person, "--approver", "legal")
            return

        ways = [
            lambda: self.ledger.run("hold", action, self.id, "--approver", "legal"),
            lambda: getattr(self.ledger.client, f"{action}_hold")(self.id, approver="legal"),
            lambda: self.ledger.api(
                f"cases/{self.id}/holds", {"action": action, "approver": "legal"}
            ).raise_for_status(),
        ]
        self.chance.choice(ways)()

    def erase(self, *options):
        """Erases by either name, and returns the status with the candidates."""
        by_person = self.is_named and self.chance.random() < 0.5
        target = ["--person", self.person] if by_person else [self.id]
        self.story.append(f"erase {target}")
        command = ["erase", *target, "--reason", "request", "--approver", "dpo", *options]
        result = self.listed(*command)
        if result.get("candidates"):
            self.story.append(f"candidates {[item['reason'] for item in result['candidates']]}")
            result = self.listed(*command, "--include", "all")
        return result.get("status", result)


class Survey:
    """What a scan of all records, SQL and a report on the period say, each asked once."""

    def __init__(self, ledger, read):
        seqs = [record.seq for record in ledger.client.find()]
        self.places = {seq: set(WORD.findall(read(seq))) for seq in seqs}

        rows = ledger.sql("SELECT seq, decision, kind FROM entries WHERE kind IS NOT NULL")
        self.cases = {int(row["seq"]): row["decision"] for row in rows}
        self.used = {row["decision"] for row in rows if row["kind"] in ("decision", "inference")}

        ledger.run("report", "--model", "m", "--contents", "--wait=0", "--out", "period.html")
        self.reported = set(WORD.findall((ledger.folder / "period.html").read_text()))


class WithModel(unittest.TestCase):
    def setUp(self):
        self.enterContext(warnings.catch_warnings())
        warnings.simplefilter("ignore", candor.CandorWarning)
        # `candor.open` looks for the program there.
        path = os.path.dirname(PROGRAM) + os.pathsep + os.environ["PATH"]
        self.enterContext(mock.patch.dict(os.environ, PATH=path))
        self.model = Scripted()
        self.addCleanup(self.model.server_close)
        self.addCleanup(self.model.shutdown)


class Crossing(WithModel):
    def test_every_verb_means_the_same_records_by_every_name_whatever_has_happened(self):
        for first in range(FIRST, LAST + 1, CUSTOMERS_PER_LEDGER):
            with tempfile.TemporaryDirectory() as folder:
                ledger = Ledger(Path(folder), self.model)
                try:
                    self.cross(ledger, range(first, min(first + CUSTOMERS_PER_LEDGER, LAST + 1)))
                finally:
                    ledger.stop()

    def cross(self, ledger, seeds):
        customers = [Customer(seed, ledger) for seed in seeds]
        for customer in customers:
            ways = methods(customer, "way_")
            customer.do(ways[customer.seed % len(ways)])

        # Some are on hold before anything else happens to them.
        early = [customer for customer in customers if customer.chance.random() < 0.3]
        for customer in early:
            customer.story.append("early hold")
            customer.change_hold("set")

        events = random.Random(seeds[0]).sample(methods(ledger, "ledger_"), 2)
        for event in events:
            event()
            for customer in customers:
                customer.story.append(event.__name__)
                customer.do(customer.chance.choice(methods(customer, "event_")))

        for customer in customers:
            for verb in methods(customer, "verb_"):
                with self.subTest(seed=customer.seed, verb=verb.__name__, story=customer.story):
                    found = set(WORD.findall(verb()))
                    self.assertEqual(found - customer.stray_words, customer.words)
                    if verb.__name__ in ("verb_show", "verb_transcript", "verb_report"):
                        self.assertLessEqual(customer.stray_words, found)

        survey = Survey(ledger, customers[0].read)
        for customer in customers:
            for ask in methods(customer, "ask_"):
                with self.subTest(seed=customer.seed, verb=ask.__name__, story=customer.story):
                    ask(survey)

        ledger.turn_retention_on()
        erased = [customer for customer in customers if customer.chance.random() < 0.6]
        for customer in erased:
            with self.subTest(seed=customer.seed, verb="hold, erase", story=customer.story):
                self.hold_and_erase(customer, customer in early, survey)

        ledger.run("retention", "run", "--approver", "dpo")
        ledger.run("retention", "run", "--approver", "dpo")
        survey.remaining = {int(row["seq"]) for row in ledger.sql("SELECT seq FROM entries")}
        for customer in customers:
            with self.subTest(seed=customer.seed, verb="retention, expiry", story=customer.story):
                self.check_retention(customer, customer in early, customer in erased, survey)

    def check_retention(self, customer, is_held, is_erased, survey):
        words = customer.words | customer.stray_words
        left = {
            seq: found & words for seq, found in survey.places.items() if seq in survey.remaining
        }
        readable = set(WORD.findall("".join(customer.read(seq) for seq in left if left[seq])))
        self.assertEqual(readable, words if is_held and not is_erased else set())

        # No rule matches a stray, or a case with only an agent's span. Only a request ends those.
        unexpired = set().union(*left.values())
        if is_erased:
            self.assertEqual(unexpired, set())
        elif not is_held and customer.is_judged_with_its_reviews():
            self.assertEqual(unexpired, customer.stray_words)

    def readable(self, customer, survey):
        """Only a scan of all records says what can still be read."""
        words = customer.words | customer.stray_words | customer.attached
        texts = [customer.read(seq) for seq, found in survey.places.items() if found & words]
        return set(WORD.findall("".join([*texts, *map(customer.read_output, customer.outputs)])))

    def hold_and_erase(self, customer, is_held, survey):
        # This also shows that no earlier erasure has taken anything of this customer.
        if not is_held:
            customer.change_hold("set")
        self.assertEqual(customer.erase(), "incomplete")
        words = customer.words | customer.stray_words | customer.attached
        self.assertEqual(self.readable(customer, survey), words)

        customer.change_hold("lift")
        self.assertEqual(customer.erase(), "complete")
        self.assertEqual(self.readable(customer, survey), set())


class Neighbours(WithModel):
    """Records that belong together, or do not, although their IDs say otherwise."""

    def test_a_case_keeps_what_is_its_own_and_nothing_of_its_neighbours(self):
        self.ledger = Ledger(Path(self.enterContext(tempfile.TemporaryDirectory())), self.model)
        self.addCleanup(self.ledger.stop)
        for check in methods(self, "check_"):
            with self.subTest(check.__name__):
                check(Customer(new_id(), self.ledger), self.ledger.client)

    def check_a_call_and_a_review_under_its_request_id_stay_together(self, customer, client):
        request = str(uuid.uuid4())
        customer.headers = {"x-request-id": request}
        chat = customer.turn()
        customer.stray_review(request)
        words = customer.words | customer.stray_words
        for customer.id in [request, chat]:
            for verb in [customer.verb_1_evidence, customer.verb_show, customer.verb_report]:
                self.assertEqual(set(WORD.findall(verb())), words, verb.__name__)

        one_case = self.ledger.attempt("record", "show", chat, "--html", "chat.html")
        self.assertIn(f"lacks the reviews and outcomes under `{request}`", one_case.stderr)

        customer.ask_for_access(None)

        client.set_hold(request, approver="legal")
        self.assertRaises(candor.IncompleteErasure, client.erase_decision, chat, **ORDER)
        with self.assertRaisesRegex(candor.CandorError, "also the ID of one call"):
            client.erase_decision(request, **ORDER)

        client.lift_hold(request, approver="legal")
        client.set_hold(chat, approver="legal")
        with self.assertRaises(candor.IncompleteErasure):
            client.erase_decision(f"only:{request}", **ORDER)
        client.lift_hold(chat, approver="legal")
        self.assertEqual(client.erase_person(customer.person, **ORDER).status, "complete")
        self.assertEqual(WORD.findall(customer.verb_transcript()), [])

    def check_a_hold_keeps_an_answer_that_came_from_the_cache(self, customer, client):
        fields = candor.request_fields({"model": "m", "prompt": new_id()}, model_version="1")
        for name in ["anna", "bo"]:
            options = {"decision": f"claim-{name}", "person": name, "sealed": True}
            client.get_or_compute(fields, customer.say, 3600, **options)

        client.set_hold("claim-bo", approver="legal")
        self.assertEqual(client.erase_person("anna", **ORDER).status, "complete")
        self.assertEqual(WORD.findall(customer.read_output("claim-anna")), [])
        self.assertEqual(set(WORD.findall(customer.read_output("claim-bo"))), customer.words)

    def check_a_case_that_is_filed_again_is_the_new_persons(self, customer, client):
        wrong = client.add(customer.id, {**customer.decision(), "person": "olga"})
        client.add(customer.id, customer.decision())
        client.retract(entries=wrong.seq, **ORDER)
        customer.event_review()
        (note,) = customer.words

        reports = {}
        for person in ["olga", customer.person]:
            self.ledger.run("report", "--person", person, "--contents", "--out", "person.html")
            reports[person] = (self.ledger.folder / "person.html").read_text()
        self.assertIn("since retracted", reports["olga"])
        self.assertNotIn(note, reports["olga"])
        self.assertIn(note, reports[customer.person])

        client.erase_person("olga", **ORDER)
        found = client.find_phrase(note)
        self.assertEqual([hit.subject for hit in found.hits], [f"decision:{customer.id}"])

    def check_a_review_does_not_overtake_its_decision(self, customer, client):
        customer.way_json_api()
        review = {"subject": customer.id, "kind": "review"}
        review["fields"] = {"reviewer": "u-4", "action": "stop"}
        self.ledger.api("records", {"records": [review]}).raise_for_status()
        kinds = [record.entry["body"]["kind"] for record in client.find(decision=customer.id)]
        self.assertEqual(kinds, ["review", "decision"])

        customer.way_json_api()
        retraction = self.ledger.api(f"cases/{customer.id}/retractions", ORDER).json()
        self.assertEqual(len(retraction["records"]), 3)

    def check_a_decision_is_exact_whatever_chats_have_its_id(self, customer, client):
        clerk = Customer(new_id(), self.ledger)
        clerk.headers = {"x-session-id": customer.id}
        clerk.turn()

        # The review comes first, so it can only join the clerk's chat.
        review = candor.Record(customer.id, {"reviewer": "u-4", "action": "confirm"}, kind="review")
        (joined,) = client.add_all([review], deduplicate=True)
        customer.way_sdk()
        (repeated,) = client.add_all([review], deduplicate=True)
        self.assertEqual(repeated.seq, joined.seq)
        self.assertIn(joined.seq, [record.seq for record in client.find(decision=customer.id)])

        exported = self.ledger.attempt("evidence", customer.id, "--contents", "--out", "one.json")
        self.assertIn(joined.subject.removeprefix("decision:"), exported.stderr)
        self.assertEqual(set(WORD.findall(customer.verb_1_evidence())), customer.words)
        retraction = self.ledger.api(f"cases/{customer.id}/retractions", ORDER | {"dry_run": True})
        self.assertEqual(len(retraction.json()["records"]), 1)

        self.assertEqual(client.erase_decision(customer.id, **ORDER).status, "complete")
        clerk.id = joined.subject
        self.assertEqual(set(WORD.findall(clerk.verb_transcript())), clerk.words)

    def check_an_ambiguous_review_stays_and_its_writer_is_warned(self, customer, client):
        for each in [customer, Customer(new_id(), self.ledger)]:
            each.headers = {"x-session-id": "7"}
            each.turn()
        self.ledger.wait_until_recorded()

        fields = ["--field=reviewer=u-4", "--field=action=stop"]
        added = self.ledger.attempt("record", "add", "7", "--kind=review", *fields)
        self.assertIn("decision:7", added.stdout)
        self.assertIn("leads to several chats", added.stderr)

    def check_a_greeting_does_not_spread_a_hold(self, customer, client):
        request = {"model": "m", "messages": [{"role": "user", "content": "Hello"}]}
        greeting = {"role": "assistant", "content": "Hello, how can I help?"}
        for headers in [{"x-session-id": customer.id}, {}, {}]:
            reply = completion(greeting["content"], id=new_id())
            self.ledger.call("chat/completions", reply, json=request, headers=headers)
        for _ in range(2):
            stranger = Customer(new_id(), self.ledger, history=[*request["messages"], greeting])
            stranger.is_named = False
            stranger.turn()

        held = json.loads(
            self.ledger.run("hold", "set", customer.id, "--approver=legal", "--output=json")
        )
        self.assertEqual(held["other_cases"], [])

    def check_a_phrase_search_misses_nothing_in_empty_arguments(self, customer, client):
        client.add(customer.id, {"tool": "look_up"}, kind="tool", contents={"arguments": "{}"})
        self.assertFalse(client.find_phrase("look", decision=customer.id).not_searched)

    def check_no_session_is_proved_absent(self, customer, client):
        customer.way_session()
        self.ledger.wait_until_recorded()
        ask = ["record", "find", "--decision", customer.id, "--evidence", "all.json"]
        self.assertIn("IDs of their own", self.ledger.attempt(*ask).stderr)

    # This one comes last, because its rules make the others' contents due.
    def check_z_a_review_has_the_minimum_of_its_chat(self, customer, client):
        customer.way_session()
        customer.stray_review(customer.id)
        stranger = Customer(new_id(), self.ledger)
        stranger.stray_review(stranger.id)

        rule = "[[retention.rule]]\nname = '{}'\n{}\n".format
        rules = rule("chats", "model = 'm'\ndays = 30") + rule("rest", "days = 0")
        (self.ledger.folder / "settings.toml").write_text(rules)
        self.ledger.run("settings", "set", "settings.toml")
        self.ledger.run("retention", "run", "--approver", "dpo")
        words = customer.words | customer.stray_words
        self.assertEqual(set(WORD.findall(customer.verb_transcript())), words)
        self.assertEqual(WORD.findall(stranger.verb_transcript()), [])


class Strays(WithModel):
    def test_a_stop_outside_its_chat_is_a_finding_until_it_is_filed_or_dismissed(self):
        self.ledger = ledger = Ledger(
            Path(self.enterContext(tempfile.TemporaryDirectory())), self.model
        )
        self.addCleanup(ledger.stop)
        (ledger.folder / "mandate.json").write_text("{}")
        ledger.run("role", "grant", "approve", "administrator")
        ledger.run("model", "approve", "m/m-1", "mandate.json")

        # One stop comes before its call, one from a writer that cannot search, and one is obeyed.
        early, unset, obeyed = [Customer(seed, ledger, is_named=False) for seed in range(3)]
        early.id = "chat-17"
        with self.assertRaises(candor.OrphanReview):
            ledger.client.add(early.id, {"reviewer": "u-4", "action": "stop"}, kind="review")
        for customer in [early, unset, obeyed]:
            customer.way_session()
        ledger.wait_until_recorded()
        for customer in [unset, obeyed]:
            fields = [
                "--field=reviewer=u-4",
                "--field=action=stop",
                "--config",
                ledger.blind_config,
            ]
            ledger.run("record", "add", customer.id, "--kind=review", *fields)
        chats = [self.chat_of(customer) for customer in [early, unset, obeyed]]
        for chat in chats[:2]:
            ledger.client.add(chat, {"action": "sent"}, kind="outcome")

        self.assertEqual(self.reported(), {chats[0], chats[1]})
        verdict = ledger.attempt("verify", "period.html").stdout
        self.assertRegex(verdict, "rules kept +No")
        self.assertNotIn("outside the report's scope", verdict)
        verdicts = [ledger.api(f"cases/{chat}").json()["judgement"] for chat in chats]
        self.assertEqual([verdict["governed"] for verdict in verdicts], ["no", "no", "yes"])
        log = (ledger.folder / "log").read_text
        wait_for(lambda: "/sign-in" in log(), log)
        link = re.search(r"http\S+/sign-in\?code=\w+", log())
        self.console = self.enterContext(httpx.Client(follow_redirects=True, timeout=TIMEOUT_S))
        self.console.base_url = self.console.get(link[0]).url.join("/")
        for chat in chats[:2]:
            wait_for(lambda chat=chat: "File it in this chat" in self.page(chat), str)
            self.assertIn("Governed? No", self.page(chat))
        self.assertNotIn("File it in this chat", self.page(chats[2]))

        self.press("file", chats[0])
        self.press("dismiss", chats[1])
        for chat, is_violation in [(chats[0], True), (chats[1], False)]:
            wait_for(lambda chat=chat: "File it in this chat" not in self.page(chat), str)
            verdict = ledger.api(f"cases/{chat}").json()["judgement"]
            self.assertEqual(IGNORED_STOP in json.dumps(verdict), is_violation)
        self.assertEqual(self.reported(), set())

    def chat_of(self, customer):
        (call,) = self.ledger.client.find(decision=customer.id, kind="inference")
        return call.subject.removeprefix("decision:")

    def reported(self):
        """Returns the chats that a report on the period warns of, and also names on its page."""
        done = self.ledger.attempt("report", "--model", "m", "--wait=0", "--out", "period.html")
        self.assertEqual(done.returncode, 0, done.stderr)
        named = re.compile(r"outside its chat, and changes .*? The chat is case (\w+)")
        warned = set(named.findall(done.stderr))
        self.assertLessEqual(
            warned, set(named.findall((self.ledger.folder / "period.html").read_text()))
        )
        return warned

    def page(self, chat):
        return self.console.get("/case", params={"id": chat}).raise_for_status().text

    def press(self, button, chat):
        form = re.search(r'(?s)<form action="/case/stray".*?</form>', self.page(chat))[0]
        fields = dict(re.findall(r'type="hidden" name="([^"]+)" value="([^"]*)"', form))
        origin = {"origin": str(self.console.base_url).rstrip("/")}
        done = self.console.post("/case/stray", data=fields | {"step": button}, headers=origin)
        self.assertIn("Recorded in entry", done.raise_for_status().text)


if __name__ == "__main__":
    unittest.main()
