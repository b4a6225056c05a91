"""Tests erasures, reports, holds and retention on traffic whose true owners are known.

`$SEED` chooses other traffic. `$CANDOR_GATEWAY` records it with the program of an earlier release.
"""

# Slow: its traffic takes two minutes.

import json
import os
import random
import subprocess
import tempfile
import unittest
import uuid
from dataclasses import dataclass
from pathlib import Path
from unittest import mock

import candor
import gateway
import httpx
from gateway import PROGRAM, TIMEOUT_S, Gateway, records, route, run, wait_for
from scripted import Scripted, completion

CONSOLE = str(Path(PROGRAM).with_name("candor-console"))
SEED = int(os.environ.get("SEED", "1"))
NAMINGS = ["first call", "user", "header", "session", "short session", "none"]
HABITS = ["examples", "opening", "branch", "window", "retry", "side call", "second provider"]


def new_id():
    return uuid.uuid4().hex


def user(text):
    return {"role": "user", "content": text}


def assistant(text):
    return {"role": "assistant", "content": text}


def attempt(*command):
    return subprocess.run(command, capture_output=True, text=True, check=False)


def erase(*arguments):
    order = ["--reason", "request", "--approver", "dpo", "--output", "json"]
    return json.loads(attempt(PROGRAM, "erase", *arguments, *order).stdout)


@dataclass
class Call:
    owner: str
    question: str
    answer: str
    span: str
    decision: str
    seq: int = 0
    case: str = ""


class Traffic(unittest.TestCase):
    def start(self, **settings):
        self.model = Scripted()
        self.addCleanup(self.model.server_close)
        self.addCleanup(self.model.shutdown)
        settings.setdefault("store_content", True)
        with mock.patch.object(gateway, "PROGRAM", os.environ.get("CANDOR_GATEWAY", PROGRAM)):
            self.gateway = Gateway(route("main", self.model.url + "/v1", **settings))
        self.addCleanup(self.gateway.stop)
        self.http = self.enterContext(httpx.Client(timeout=TIMEOUT_S))
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.client = candor.Client()
        self.calls = []

    def ask(self, owner, messages, headers=(), *, answer=None, is_fallback=False, **body):
        """Makes a call, and returns the history with its answer."""
        answer = answer or f"Answer {new_id()}"
        path = "/chat/completions"
        reply = completion(answer, id=new_id())
        if is_fallback:
            path = "/messages"
            content = [{"type": "text", "text": answer}]
            reply = {"type": "message", "content": content, "stop_reason": "end_turn"}
        self.model.scripts.put(lambda exchange: exchange.send_json(reply))

        headers = {"authorization": f"Bearer key-{is_fallback}", **dict(headers)}
        body = {"model": "m", "messages": messages, **body}
        response = self.http.post(self.gateway.url + path, json=body, headers=headers)
        ids = [
            response.raise_for_status().headers[name]
            for name in ["request-id", "x-candor-decision"]
        ]
        self.calls.append(Call(owner, messages[-1]["content"], answer, *ids))
        return [*messages, assistant(answer)]

    def wait_until_recorded(self):
        self.gateway.wait_until_recorded()
        records("--decision", new_id())
        found = run("record", "find", "--kind", "inference", "--limit", "1000", "--output", "json")
        entries = {item["body"]["record"]["span_id"]: item for item in json.loads(found)["entries"]}
        for call in self.calls:
            call.seq = entries[call.span]["seq"]
            call.case = entries[call.span]["subject"]

    def readable(self, calls=None):
        """Returns the entry and role of each request and answer that can be read."""
        contents = set()
        for call in calls or self.calls:
            for role in ["request", "answer"]:
                try:
                    self.client.read(call.seq, role)
                    contents.add((call.seq, role))
                except candor.CandorError as error:
                    self.assertIn("erased", str(error))
        return contents

    def console(self, *arguments):
        done = attempt(CONSOLE, "--folder", str(self.folder), *arguments)
        self.assertEqual(done.returncode, 0, done.stderr)
        return done

    def report(self, person, *options):
        """Returns a person's report, and the warnings for its sender."""
        out = self.folder / f"{new_id()}.html"
        options = ["--contents", "--no-proof", "--out", str(out), *options]
        warnings = self.console("report", "--person", person, *options).stderr
        return out.read_text(), warnings


class Property(Traffic):
    def converse(self, person, naming, habits):
        """Takes a person's turns, and yields after each."""
        headers = {
            "header": {"x-candor-person": person},
            "session": {"x-session-id": str(uuid.uuid4())},
            "short session": {"x-session-id": "1"},
        }.get(naming, {})
        is_first = True

        def ask(history, text=None, **options):
            nonlocal is_first
            if naming in ["user", "short session"] or (
                is_first and naming not in ["none", "header"]
            ):
                options["user"] = person
            is_first = False
            # Requests of this length are stored as pieces of earlier ones.
            text = text or " ".join(new_id() for _ in range(16))
            return self.ask(person, [*history, user(text)], headers, **options)

        examples = list(self.examples) if "examples" in habits else []
        history = examples
        if "opening" in habits:
            history = ask(history, "Hello", answer="How can I help?")
            yield
        history = ask(history)
        yield

        if "branch" in habits:
            ask(history)
        history = ask(history, is_fallback="second provider" in habits)
        self.examples = self.examples or history
        if "retry" in habits:
            history = ask(history[:-2], history[-2]["content"])
        if "side call" in habits:
            self.ask(person, [user(f"Give this chat a title: {history[-4]['content']}")])
        yield

        ask(examples + history[-2:] if "window" in habits else history)

    def generate(self):
        """Records interleaved conversations, and returns one or two persons for each naming."""
        chance = random.Random(SEED)
        self.examples = []
        namings = {new_id(): naming for naming in NAMINGS * 2}
        running = []
        for person, naming in namings.items():
            habits = chance.sample(HABITS, 4) if running else []
            running.append(self.converse(person, naming, habits))

        # The first person's turns become everybody's examples.
        while not self.examples:
            next(running[0])
        while running:
            conversation = chance.choice(running)
            if next(conversation, "done") == "done":
                running.remove(conversation)
        self.wait_until_recorded()
        return [person for person, naming in namings.items() if naming != "none"][:6]

    def test_a_report_and_an_erasure_take_nothing_of_a_stranger_and_list_what_they_leave(self):
        self.start()
        persons = self.generate()
        public = {"How can I help?", *(message["content"] for message in self.examples)}

        for person in persons:
            page, warnings = self.report(person)
            calls = [call for call in self.calls if call.answer not in public]
            with self.subTest("report"):
                disclosed = [call for call in calls if call.answer in page]
                self.assertEqual([call.seq for call in disclosed if call.owner != person], [])
                left = [call for call in calls if call.owner == person and call not in disclosed]
                self.assertEqual([call.seq for call in left if call.case not in warnings], [])

        after = self.readable()
        for person in persons:
            before = after
            result = erase("--person", person)
            after = self.readable()
            own = {call.seq for call in self.calls if call.owner == person}
            with self.subTest("erasure"):
                self.assertEqual({seq for seq, _ in before - after} - own, set(), "a stranger's")

                candidates = result.get("candidates", [])
                listed = {seq for candidate in candidates for seq in candidate["entries"]}
                pieces = [item for item in result["remaining"] if item["reason"] == "shared_piece"]
                listed |= {int(item["description"].split()[3]) for item in pieces}
                self.assertEqual({seq for seq, _ in after} & own - listed, set(), "not listed")
                self.assertEqual(result["status"], "incomplete" if listed else "complete")


class Tasks(Traffic):
    def test_a_hold_from_before_a_session_warns_and_does_not_hide_its_chat(self):
        self.start()
        ann = new_id()
        session = new_id()
        held = attempt(PROGRAM, "hold", "set", f"decision:{session}", "--approver=legal")
        self.assertIn("protects nothing yet", held.stderr)
        self.ask(ann, [user(new_id())], {"x-session-id": session}, user=ann)
        self.wait_until_recorded()

        self.assertIn(self.calls[0].case, run("record", "find", "--decision", session))
        self.assertEqual(erase("--person", ann)["status"], "incomplete")
        run("hold", "lift", session, "--approver=legal")
        self.assertNotIn(session, run("hold", "list"))
        self.assertEqual(len(self.readable()), 2)
        erase(session)
        self.assertEqual(self.readable(), set())

    def test_a_session_id_that_two_persons_share_asks_for_a_choice_and_a_hold_keeps_both(self):
        self.start()
        session = f"chat-{new_id()[:6]}"
        for person in [new_id(), new_id()]:
            self.ask(person, [user(new_id())], {"x-session-id": session}, user=person)
        self.client.add(session, {"reviewer": "u-4", "action": "confirm"}, kind="review")

        out = str(self.folder / "chat.json")
        order = ["--reason", "request", "--approver", "dpo"]
        refusals = [attempt(PROGRAM, "evidence", session, "--out", out)]
        refusals.append(attempt(PROGRAM, "erase", session, *order))
        self.wait_until_recorded()
        cases = [call.case.removeprefix("decision:") for call in self.calls]
        for refusal in refusals:
            self.assertIn(f"only:{session}, {', '.join(cases)}", refusal.stderr)
        self.assertEqual(erase(f"only:{session}")["status"], "complete")
        self.assertEqual(len(self.readable()), 4)

        run("hold", "set", session, "--approver=legal")
        self.assertEqual([erase(case)["status"] for case in cases], ["incomplete"] * 2)
        run("hold", "lift", session, "--approver=legal")
        self.assertEqual([erase(case)["status"] for case in cases], ["complete"] * 2)

    def test_a_killed_gateway_is_named_and_a_hold_keeps_the_call_in_its_journal(self):
        self.start()
        ann = new_id()
        session = f"chat-{new_id()[:6]}"
        run("hold", "set", f"decision:{session}", "--approver=legal")
        self.ask("bob", [user(new_id())])
        # The recorder pauses after each round, so this call is still in the journal.
        self.ask(ann, [user(new_id())], {"x-session-id": session}, user=ann)
        self.gateway.kill()

        gaps = erase("--person", ann)["not_covered"]
        self.assertIn("gateway", [gap["reason"] for gap in gaps])
        self.gateway.start()
        self.wait_until_recorded()
        self.assertEqual(len(self.readable()), 4)

    def test_an_officer_holds_reviews_and_erases_the_copies_of_a_conversation(self):
        self.start()
        ann = new_id()
        words = f"My policy is {new_id()}"
        history = self.ask(ann, [user(words)], user=new_id(), safety_identifier=ann)
        self.ask(ann, [*history, user("Can I cancel?")])
        self.ask(ann, [{"role": "system", "content": "Our own rules"}, user(f"Summarise: {words}")])
        self.ask("bob", [user(f"A neighbour wrote this: {words}")])
        self.wait_until_recorded()
        first, second, summary, strangers = self.calls

        self.assertNotIn(second.answer, self.report(ann)[0])
        page, _ = self.report(ann, "--include", f"{second.seq},{summary.seq}")
        self.assertEqual([call.answer in page for call in self.calls], [True, True, True, False])
        self.assertNotIn("Our own rules", page)

        with self.assertWarnsRegex(UserWarning, f"NOT on hold.*{summary.case}"):
            self.client.set_hold(first.case, approver="legal")
        self.assertNotIn(summary.case, run("hold", "list"))
        self.client.lift_hold(first.case, approver="legal")

        own, other = self.client.preview_erasure(person=ann).candidates
        self.assertEqual([own.entry, other.entry], [summary.seq, strangers.seq])
        self.assertEqual(own.passage, words.lower())
        self.assertEqual(len(self.readable()), 8)

        # The second time, the words that led to the candidates are gone.
        for _ in range(2):
            self.assertEqual(len(erase("--person", ann)["candidates"]), 2)
        order = {"reason": "request", "approver": "dpo"}
        self.client.erase_person(ann, include=[own], exclude=[other], **order)
        self.assertEqual(erase("--person", ann)["status"], "complete")
        self.assertEqual({seq for seq, _ in self.readable()}, {strangers.seq})

    def test_retention_erases_the_cached_answer_of_each_turn_unless_it_is_held(self):
        category = new_id()
        self.start(cache="all", store_content=False, category=category)
        for owner in ["due", "held"]:
            self.ask(owner, [*self.ask(owner, [user(new_id())]), user("And then?")])
        self.wait_until_recorded()
        self.client.set_hold(self.calls[-1].case, approver="legal")

        def count(condition):
            sql = f"SELECT COUNT(*) AS n FROM entries WHERE {condition}"
            return json.loads(self.console("sql", sql, "--output", "json").stdout)["n"]

        wait_for(lambda: count("op = 'cache.write'") == 4, lambda: "the cache is not filled")
        rule = f"[[rule]]\nname = 'now'\ndays = 0\nwhere = \"category = '{category}'\""
        (self.folder / "retention.toml").write_text(rule)
        command = ["retention", "run", "--approver", "dpo"]
        self.assertIn("cached answers erased: 2\n", self.console(*command).stdout)
        self.assertNotIn("cached answers", self.console(*command).stdout)

        ids = ", ".join(f"'{call.decision}'" for call in self.calls if call.owner == "due")
        results = f"SELECT subject FROM entries WHERE op = 'cache.write' AND decision IN ({ids})"
        self.assertEqual(count(f"op = 'value.erase' AND subject IN ({results})"), 2)


if __name__ == "__main__":
    unittest.main()
