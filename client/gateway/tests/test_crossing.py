"""Crosses the ways in with later events, and asks every verb for the result by every name.

Each seed is one customer, of whom the test knows every word. A new way in, event or verb is one
more method with the prefix `way_`, `event_` (or `ledger_`, if it concerns all) or `verb_`.
`SEEDS=1-200` runs more of them.
"""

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


def new_id():
    return uuid.uuid4().hex


def methods(owner, prefix):
    return [getattr(owner, name) for name in sorted(dir(owner)) if name.startswith(prefix)]


class Ledger:
    """A `candor serve` with its default settings, in front of a scripted model."""

    def __init__(self, folder, model):
        self.folder = folder
        self.model = model
        self.env = {**os.environ, "CANDOR_CONFIG": str(folder / "ledger")}
        self.start()

    def start(self):
        with socket.create_server(("127.0.0.1", 0)) as probe:
            address = f"127.0.0.1:{probe.getsockname()[1]}"
        self.url = f"http://{address}"
        options = ["--listen", address, "--upstream", self.model.url + "/v1", "--backup", "backup"]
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
    """Those in an upload or a cached output, which only a hold and an erasure reach."""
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
        request = {"model": "m", "messages": self.history}
        reply = completion(answer, id=new_id())
        response = self.ledger.call("chat/completions", reply, json=request, headers=headers)
        self.history.append({"role": "assistant", "content": answer})
        return response.headers["x-candor-decision"]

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
        self.ledger.client.get_or_compute(fields, lambda: self.say(self.attached), 3600, **options)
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
        fields = {"reviewer": "u-4", "action": "confirm"}
        self.ledger.client.add(self.id, fields, kind="review", contents={"reason": self.say()})

    def event_outcome(self):
        record = {"subject": self.id, "kind": "outcome", "fields": {"action": "notified"}}
        record["contents"] = {"note": {"text": self.say()}}
        self.ledger.api("records", {"records": [record]}).raise_for_status()

    def event_sign_in(self):
        self.is_named = True
        if self.headers:
            self.turn()

    def event_next_turn(self):
        if self.headers:
            self.turn()

    def event_retraction(self):
        fields = {"reviewer": "u-5", "action": "confirm"}
        added = self.ledger.client.add(self.id, fields, kind="review", contents={"why": self.say()})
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
                    self.assertEqual(set(WORD.findall(verb())), customer.words)

        # From here on, only a scan of all records says what can still be read.
        seqs = [record.seq for record in ledger.client.find()]
        places = {seq: set(WORD.findall(customers[0].read(seq))) for seq in seqs}
        for customer in customers:
            with self.subTest(seed=customer.seed, verb="hold, erase", story=customer.story):
                self.hold_and_erase(customer, customer in early, places)

    def hold_and_erase(self, customer, is_held, places):
        words = customer.words | customer.attached

        def readable():
            texts = [customer.read(seq) for seq, found in places.items() if found & words]
            texts += map(customer.read_output, customer.outputs)
            return set(WORD.findall("".join(texts)))

        # This also shows that no earlier erasure has taken anything of this customer.
        if not is_held:
            customer.change_hold("set")
        self.assertEqual(customer.erase(), "incomplete")
        self.assertEqual(readable(), words)

        customer.change_hold("lift")
        self.assertEqual(customer.erase(), "complete")
        self.assertEqual(readable(), set())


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
        customer.id = request
        customer.event_review()
        for customer.id in [request, chat]:
            for verb in [customer.verb_1_evidence, customer.verb_show, customer.verb_report]:
                self.assertEqual(set(WORD.findall(verb())), customer.words, verb.__name__)

        one_case = self.ledger.attempt("record", "show", chat, "--html", "chat.html")
        self.assertIn(f"lacks the reviews and outcomes under `{request}`", one_case.stderr)

        report = ["report", "--person", customer.person, "--contents", "--out", "person.html"]
        self.assertIn("under the ID of one of", self.ledger.attempt(*report).stderr)
        self.ledger.run(*report, "--include", "all")
        page = (self.ledger.folder / "person.html").read_text()
        self.assertEqual(set(WORD.findall(page)), customer.words)

        client.set_hold(request, approver="legal")
        self.assertEqual(client.erase_decision(chat, **ORDER).status, "incomplete")
        with self.assertRaisesRegex(candor.CandorError, "also the ID of one call"):
            client.erase_decision(request, **ORDER)

        client.lift_hold(request, approver="legal")
        client.set_hold(chat, approver="legal")
        self.assertEqual(client.erase_decision(f"only:{request}", **ORDER).status, "incomplete")
        client.lift_hold(chat, approver="legal")
        self.assertEqual(client.erase_person(customer.person, **ORDER).status, "complete")
        self.assertEqual(WORD.findall(customer.verb_transcript()), [])

    def check_a_hold_keeps_an_answer_that_came_from_the_cache(self, customer, client):
        fields = candor.request_fields({"model": "m", "prompt": new_id()}, model_version="1")
        for name in ["anna", "bo"]:
            options = {"decision": f"claim-{name}", "person": name, "sealed": True}
            client.get_or_compute(fields, customer.say, 3600, **options)

        client.set_hold("claim-bo", approver="legal")
        self.assertEqual(client.erase_person("anna", **ORDER).status, "incomplete")
        output = customer.read_output(client.fingerprint(fields))
        self.assertEqual(set(WORD.findall(output)), customer.words)
        client.lift_hold("claim-bo", approver="legal")
        self.assertEqual(client.erase_person("anna", **ORDER).status, "complete")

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

    def check_no_session_is_proved_absent(self, customer, client):
        customer.way_session()
        self.ledger.wait_until_recorded()
        ask = ["record", "find", "--decision", customer.id, "--evidence", "all.json"]
        self.assertIn("IDs of their own", self.ledger.attempt(*ask).stderr)

    # This one comes last, because its rules make the others' contents due.
    def check_z_a_review_has_the_minimum_of_its_chat(self, customer, client):
        customer.way_session()
        customer.event_review()
        stranger = Customer(new_id(), self.ledger)
        stranger.event_review()

        rule = "[[retention.rule]]\nname = '{}'\n{}\n".format
        rules = rule("chats", "model = 'm'\ndays = 30") + rule("rest", "days = 0")
        (self.ledger.folder / "settings.toml").write_text(rules)
        self.ledger.run("settings", "set", "settings.toml")
        self.ledger.run("retention", "run", "--approver", "dpo")
        self.assertEqual(set(WORD.findall(customer.verb_transcript())), customer.words)
        self.assertEqual(WORD.findall(stranger.verb_transcript()), [])


if __name__ == "__main__":
    unittest.main()
