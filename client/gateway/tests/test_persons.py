"""Crosses persons who are easily confused with the ways in which a record can be about them.

Each seed is a person, a namesake whose ID differs only in case, and a clerk. Every record has a
marker for each person whose data it holds. `SEEDS=1-200` runs more of them.
"""

import csv
import json
import random
import tempfile
import unittest
from pathlib import Path

import candor
from gateway import wait_for
from scripted import completion
from test_crossing import (
    CUSTOMERS_PER_LEDGER,
    FIRST,
    LAST,
    ORDER,
    WORD,
    Customer,
    Ledger,
    WithModel,
    methods,
    new_id,
)

FLAGS = ["--reason", "request", "--approver", "dpo"]


class Family:
    def __init__(self, seed, ledger):
        self.seed, self.ledger = seed, ledger
        self.chance = random.Random(seed)
        pairs = [(f"Ab{seed}xQ", f"Ab{seed}xq"), (f"anna{seed}x", f"Anna{seed}x")]
        self.person, self.namesake = self.chance.sample(self.chance.choice(pairs), 2)
        self.clerk = f"clerk-{seed}-x"
        self.owners = {}
        self.story = []

    def say(self, owner):
        word = "w0rd" + new_id()
        self.owners[word] = owner
        return word

    def add(self, fields, text):
        case = new_id()
        self.ledger.client.add(case, {"model": "m", **fields}, contents={"prompt": text})
        return case

    def logger(self):
        return candor.AIAuditLogger("m", "1", client=self.ledger.client)

    def way_named(self, who):
        return self.add({"person": who}, self.say(who))

    def way_joint(self, who):
        other = self.namesake if who == self.person else self.person
        self.add({"person": [who, other]}, f"{self.say(who)} {self.say(other)}")

    def way_beside_a_clerk(self, who):
        self.add({"user_id": self.clerk, "employee_id": who}, self.say(who))

    def way_logged_input(self, who):
        self.logger().log_decision("t", {"customer_id": who, "note": self.say(who)}, "no")

    def way_functions_input(self, who):
        score = self.logger().observe(lambda application: len(application))
        score({"customer": {"id": who}, "note": self.say(who)})

    def way_input_without_a_field(self, who):
        self.logger().log_decision("t", {"letter": f"From {who}: {self.say(who)}"}, "no")

    def way_chat(self, who):
        request = {"model": "m", "messages": [{"role": "user", "content": self.say(who)}]}
        reply = completion(self.say(who), id=new_id())
        self.ledger.call("chat/completions", reply, json=request | {"user": who})

    def record(self):
        for who in [self.person, self.namesake]:
            for way in self.chance.sample(methods(self, "way_"), 2):
                self.story.append(f"{way.__name__}({who})")
                way(who)

    def words_of(self, person):
        return {word for word, owner in self.owners.items() if owner == person}

    def erase(self, person, places):
        """Decides as an officer who reads each candidate. Returns the announced entries."""
        client = self.ledger.client
        candidates = client.preview_erasure(person=person).candidates
        words = self.words_of(person)
        own = [it for it in candidates if any(places[seq] & words for seq in it.entries)]
        others = [it for it in candidates if it not in own]

        include = [f"--include={candidate.entry}" for candidate in own]
        preview = self.ledger.run(
            "erase", "--person", person, *include, "--dry-run", "--output=json"
        )
        erasure = client.erase_person(person, include=own, exclude=others, **ORDER)
        assert erasure.status == "complete", erasure.summary
        return json.loads(preview)["joint_records"]


def scan(ledger):
    """Returns the markers that can be read in each record."""
    read = Customer(0, ledger).read
    return {record.seq: set(WORD.findall(read(record.seq))) for record in ledger.client.find()}


class Persons(WithModel):
    def open(self, *options):
        folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        ledger = Ledger(folder, self.model, *options)
        self.addCleanup(ledger.stop)
        return ledger

    def test_an_erasure_takes_all_of_one_person_and_of_others_only_what_it_announced(self):
        for first in range(FIRST, LAST + 1, CUSTOMERS_PER_LEDGER):
            with tempfile.TemporaryDirectory() as folder:
                ledger = Ledger(Path(folder), self.model)
                try:
                    self.cross(ledger, range(first, min(first + CUSTOMERS_PER_LEDGER, LAST + 1)))
                finally:
                    ledger.stop()

    def cross(self, ledger, seeds):
        families = [Family(seed, ledger) for seed in seeds]
        for family in families:
            family.record()
        held = [family for family in families if family.chance.random() < 0.4]
        for family in held:
            ledger.run("hold", "set", "--person", family.person, "--approver", "legal")

        ledger.wait_until_recorded()
        ledger.ledger_rotate_tenant_key()
        for family in families:
            family.record()
        for family in held:
            with self.subTest(seed=family.seed, verb="hold", story=family.story):
                later = family.way_named(family.person)
                with self.assertRaisesRegex(candor.IncompleteErasure, "legal hold"):
                    ledger.client.erase_decision(later, **ORDER)
        for family in held:
            ledger.run("hold", "lift", "--person", family.person, "--approver", "legal")

        ledger.wait_until_recorded()
        ledger.client.add(new_id(), {"model": "m"})
        places = scan(ledger)
        expected = set().union(*(family.owners for family in families))
        self.assertEqual(set().union(*places.values()), expected)
        for family in families:
            with self.subTest(seed=family.seed, verb="erase", story=family.story):
                announced = family.erase(family.person, places)
                expected -= family.words_of(family.person)
                expected -= set().union(*(places[seq] for seq in announced))

        self.assertEqual(set().union(*scan(ledger).values()), expected)
        ledger.sql("SELECT COUNT(*) FROM entries")
        for file in filter(Path.is_file, ledger.folder.rglob("*")):
            self.assertLessEqual(set(WORD.findall(file.read_text("latin-1"))), expected, file)
        ledger.ledger_restore()
        self.assertEqual(set().union(*scan(ledger).values()), expected)

    def test_a_batch_is_stored_as_a_digest_and_one_that_was_stored_is_a_candidate(self):
        ledger = self.open()
        lines = [{"custom_id": "1", "body": {"user": "anna", "input": "w0rd" + new_id()}}]
        batch = "\n".join(map(json.dumps, lines))
        ledger.call("files", {"id": "file-" + new_id()}, files={"file": ("batch.jsonl", batch)})
        ledger.call("messages/batches", {"id": "msgbatch-1"}, json={"requests": lines})
        ledger.wait_until_recorded()

        fields = {"operation": "/v1/files", "status": "ok"}
        stored = ledger.client.add("upload", fields, kind="api_call", contents={"request": batch})
        self.assertEqual([seq for seq, words in scan(ledger).items() if words], [stored.seq])
        with self.assertRaises(candor.IncompleteErasure) as raised:
            ledger.client.erase_person("anna", **ORDER)
        self.assertEqual([it.entry for it in raised.exception.erasure.candidates], [stored.seq])

    def test_an_erasure_by_fingerprint_takes_the_answer_out_of_every_chat(self):
        ledger = self.open("--cache")
        secret = "w0rd" + new_id()
        question = [{"role": "user", "content": "What is the password?"}]
        history = [*question, {"role": "assistant", "content": secret}]
        request = {"model": "m", "temperature": 0, "messages": question}
        ledger.call("chat/completions", completion(secret), json=request | {"user": "anna"})
        ledger.wait_until_recorded()

        url, headers = f"{ledger.url}/v1/chat/completions", {"x-session-id": "chat-2"}
        hit = ledger.http.post(url, json=request | {"user": "bo"}, headers=headers)
        history.append({"role": "user", "content": "Thanks."})
        turn = {"model": "m", "user": "bo", "messages": history}
        ledger.call("chat/completions", completion("Bye."), json=turn, headers=headers)

        other_key = {"authorization": "Bearer invented"}
        asked = {"json": request | {"user": "cy"}, "headers": other_key}
        ledger.call("chat/completions", completion(secret, id=new_id()), **asked)

        fingerprint = hit.headers["x-candor-fingerprint"]
        preview = ledger.run("erase", fingerprint, "--dry-run")
        self.assertIn("Another person is named in 4 records", preview)
        ledger.run("erase", fingerprint, *FLAGS)
        self.assertEqual(set().union(*scan(ledger).values()), set())

    def test_a_hold_must_outlive_a_rotation_and_previews_show_the_later_cases_as_held(self):
        ledger = self.open()
        family = Family(0, ledger)
        (first,) = ledger.client.find(decision=family.way_named("anna"))
        ledger.run("hold", "set", "--person", first.fields["person"], "--approver", "legal")
        refusal = ledger.attempt("ops", "keys", "tenant", "rotate")
        self.assertIn("would miss the later cases", refusal.stderr)

        ledger.run("hold", "set", "--person", "anna", "--approver", "legal")
        ledger.ledger_rotate_tenant_key()
        later, strangers = family.way_named("anna"), family.way_named("bo")
        (ledger.folder / "settings.toml").write_text("[[retention.rule]]\nname = 'r'\ndays = 0\n")
        ledger.run("settings", "set", "settings.toml")
        due = csv.DictReader(ledger.run("retention", "due", "--output", "csv").splitlines())
        held_by = {row["decision"]: row["held_by"] for row in due}
        self.assertEqual((held_by[later], held_by[strangers]), ("legal", ""))

    def test_the_doctor_warns_only_a_tenant_that_folds_every_id(self):
        ledger = self.open()
        warning = "folds the letter case"
        self.assertNotIn(warning, ledger.attempt("doctor").stdout)
        ledger.run("ops", "keys", "tenant", "set", "--fold-case", "true")
        self.assertIn(warning, ledger.attempt("doctor").stdout)

    def test_retention_refuses_a_rule_that_cannot_apply_and_reaches_dead_letters(self):
        ledger = self.open()
        line = {"decision": "scan-1", "model": "m", "prompt": "w0rd" * 2_300_000}
        ledger.http.post(f"{ledger.url}/v1/ingest/records", json=line).raise_for_status()
        letters = ledger.folder / "ledger/data/gateway/dead-letters"
        wait_for(lambda: list(letters.glob("*.json")), str)
        (letter,) = letters.glob("*.json")
        kept = ledger.folder / "ledger/data/damaged-1"
        for part in ["ledger", "values"]:
            (kept / part).mkdir(parents=True)
        ledger.ledger_restart()

        rule = "[[retention.rule]]\nname = '{}'\nat_most = true\n{}\n".format
        settings = ledger.folder / "settings.toml"
        settings.write_text(rule("all", "days = 0") + rule("loans", "days = 9\nmodel = 'loans'"))
        refusal = ledger.attempt("settings", "set", "settings.toml").stderr
        self.assertRegex(refusal, "`loans` .* can never apply, because `all`")

        settings.write_text(rule("all", "days = 0"))
        ledger.run("settings", "set", "settings.toml")
        self.assertTrue("w0rd" in letter.read_text() and (kept / "values").exists())
        ledger.run("retention", "run", "--approver", "dpo")
        wait_for(lambda: "w0rd" not in letter.read_text(), str)
        wait_for(lambda: [part.name for part in kept.iterdir()] == ["ledger"], str)


if __name__ == "__main__":
    unittest.main()
