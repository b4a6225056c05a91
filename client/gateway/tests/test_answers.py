"""Tests who owns a cached answer, and that classifiers are cached, on a new `candor serve`."""

import csv
import json
import re
import tempfile
import unittest
from pathlib import Path
from typing import Literal

import anthropic
import candor
import openai
from gateway import wait_for
from langchain_openai import ChatOpenAI
from pydantic import BaseModel
from scripted import completion
from test_crossing import Ledger, WithModel, new_id

RULES = """
[[retention.rule]]
name = "quotes"
days = 0
category = "quote"

[[retention.rule]]
name = "claims"
days = 3650
category = "claim"
"""


class Label(BaseModel):
    kind: Literal["fraud", "fine"]


def tool_call(name="Label", arguments='{"kind": "fraud"}'):
    call = {"id": f"call_{new_id()}", "type": "function"}
    call["function"] = {"name": name, "arguments": arguments}
    message = {"role": "assistant", "content": None, "tool_calls": [call]}
    choice = {"index": 0, "message": message, "finish_reason": "tool_calls"}
    return completion(id=new_id(), choices=[choice])


def anthropic_message(content, stop_reason):
    message = {"id": new_id(), "type": "message", "role": "assistant", "model": "m-1"}
    usage = {"input_tokens": 9, "output_tokens": 1}
    return message | {"content": [content], "stop_reason": stop_reason, "usage": usage}


def chat(text):
    return {"model": "m", "temperature": 0, "messages": [{"role": "user", "content": text}]}


class Served(WithModel):
    def setUp(self):
        super().setUp()
        folder = self.enterContext(tempfile.TemporaryDirectory())
        self.ledger = Ledger(Path(folder), self.model, "--cache")
        self.addCleanup(self.ledger.stop)

    def script(self, reply):
        self.model.scripts.put(lambda exchange: exchange.send_json(reply))

    def post(self, request, **headers):
        url = f"{self.ledger.url}/v1/chat/completions"
        return self.ledger.http.post(url, json=request, headers=headers).raise_for_status()


class Classifiers(Served):
    def assert_asks_once(self, reply, ask):
        self.script(reply)
        before = len(self.model.requests)
        first, second = ask(), ask()
        self.assertEqual((type(second), second), (type(first), first))
        self.assertEqual(len(self.model.requests), before + 1)
        return second

    def ways(self, url):
        """Returns the replies, functions and results by which real clients classify a text."""
        gpt = openai.OpenAI(base_url=f"{url}/v1", api_key="invented")
        claude = anthropic.Anthropic(base_url=url, api_key="invented")
        chain = ChatOpenAI(model="m", temperature=0, base_url=f"{url}/v1", api_key="invented")
        tools = [{"name": "Label", "input_schema": Label.model_json_schema()}]
        use = {"type": "tool_use", "id": "toolu_1", "name": "Label", "input": {"kind": "fraud"}}

        def parse(text) -> Label:
            response = gpt.chat.completions.parse(**chat(text), response_format=Label)
            return response.choices[0].message.parsed

        def force(text) -> anthropic.types.Message:
            choice = {"type": "tool", "name": "Label"}
            request = chat(text) | {"max_tokens": 1024, "tools": tools, "tool_choice": choice}
            return claude.post("/v1/messages", body=request, cast_to=anthropic.types.Message)

        def cut(text) -> tuple[str, str]:
            request = chat(text) | {"max_tokens": 1}
            message = claude.post("/v1/messages", body=request, cast_to=anthropic.types.Message)
            return message.content[0].text, message.stop_reason

        def by_schema(text) -> Label:
            return chain.with_structured_output(Label).invoke(text)

        def by_tool(text) -> Label:
            return chain.with_structured_output(Label, method="function_calling").invoke(text)

        return [
            (completion('{"kind": "fraud"}'), parse),
            (anthropic_message(use, "tool_use"), force),
            (anthropic_message({"type": "text", "text": "fraud"}, "max_tokens"), cut),
            (completion('{"kind": "fraud"}'), by_schema),
            (tool_call(), by_tool),
        ]

    def test_real_clients_hit_at_the_second_call_through_the_gateway_and_the_decorator(self):
        for reply, classify in self.ways(self.ledger.url):
            with self.subTest(way=classify.__name__, through="gateway"):
                ask = lambda classify=classify: classify(classify.__name__)  # noqa: E731
                self.assertIn("fraud", str(self.assert_asks_once(reply, ask)))

        def key(text):
            return candor.request_fields(chat(text) | {"response_format": Label}, "1")

        for reply, classify in self.ways(self.model.url):
            with self.subTest(way=classify.__name__, through="decorator"):
                cached = self.ledger.client.cached(key, ttl=60)(classify)
                answer = self.assert_asks_once(reply, lambda f=cached: f(f.__name__))
                self.assertNotIsInstance(answer, (dict, list))

        sessions = iter(["a", "b"])
        labelled = lambda: chat("hello") | {"metadata": {"session_id": next(sessions)}}  # noqa: E731
        self.assert_asks_once(completion(), lambda: self.post(labelled()).text)

    def test_a_response_that_is_not_cached_says_why(self):
        cut_off = completion()
        cut_off["choices"][0]["finish_reason"] = "length"
        tools = [{"type": "function", "function": {"name": "Label"}}]
        for reply, settings, reason in [
            (cut_off, {"max_tokens": 1024}, "incomplete"),
            (tool_call(), {"tools": tools}, "has tool calls"),
            (completion(), {"temperature": 1}, "may differ each time"),
        ]:
            for _ in range(2):
                self.script(reply)
                response = self.post(chat("why") | settings)
                self.assertEqual(response.headers["x-candor-cache-reason"], reason)

        self.ledger.wait_until_recorded()
        listed = self.ledger.run("query", "not-cached", "--output", "csv")
        reasons = {row["reason"]: row["calls"] for row in csv.DictReader(listed.splitlines())}
        self.assertEqual(
            reasons, {"incomplete": "2", "has tool calls": "2", "may differ each time": "2"}
        )

    def test_a_replayed_tool_calls_id_links_no_chats(self):
        tools = {"tools": [{"type": "function", "function": {"name": "Label"}}]}
        request = chat("classify this") | tools | {"tool_choice": "required"}
        self.script(tool_call())
        first = self.post(request, **{"x-candor-person": "ann"})
        replayed = self.post(request, **{"x-candor-person": "bo"})
        self.assertEqual((replayed.headers["x-candor-cache"], replayed.text), ("hit", first.text))

        message = first.json()["choices"][0]["message"]
        for headers, words in [
            ({"x-candor-person": "bo"}, "of-bo"),
            ({"x-candor-person": "ann"}, "of-ann"),
            ({}, "of-nobody"),
        ]:
            result = {"role": "tool", "tool_call_id": message["tool_calls"][0]["id"]}
            messages = [*request["messages"], message, result | {"content": words}]
            self.post({"model": "m", "messages": messages} | tools, **headers)
        self.ledger.wait_until_recorded()

        self.ledger.attempt("erase", "--person", "ann", "--reason", "request", "--approver", "dpo")
        found = {
            words: len(self.ledger.client.find_phrase(words).hits) > 0
            for words in ["of-ann", "of-bo", "of-nobody"]
        }
        self.assertEqual(found, {"of-ann": False, "of-bo": True, "of-nobody": True})
        of_bo = "".join(text.text for text in self.ledger.client.transcript(self.case(replayed)))
        self.assertIn("of-bo", of_bo)
        self.assertNotIn("of-nobody", of_bo)

    def case(self, response):
        return response.headers["x-candor-decision"]


class Owners(Served):
    def decide(self, client, case, question, answer):
        category = case.split("-")[0]
        client.add(case, {"model": "m", "category": category, "person": f"of-{case}"})
        fields = candor.request_fields(chat(question), "1")
        options = {"decision": case, "person": f"of-{case}", "sealed": True}
        client.get_or_compute(fields, lambda: answer, 3600, **options)
        return fields

    def report(self, case):
        done = self.ledger.attempt("report", "--person", f"of-{case}", "--contents", "--out=p.html")
        self.assertEqual(done.returncode, 0, done.stderr)
        return (self.ledger.folder / "p.html").read_text(), done.stderr

    def test_a_call_without_a_copy_is_waited_for_and_named(self):
        config = self.ledger.folder / "ledger/no-copies.toml"
        config.write_text("keep_answers = false\n" + config.with_name("client.toml").read_text())
        client = self.enterContext(candor.Client(config=config))
        shared = self.decide(client, "quote-1", "hail", "deny-hail")
        self.decide(client, "claim-2", "hail", "never asked")
        alone = self.decide(client, "quote-3", "flood", "deny-flood")

        preview = self.ledger.run("erase", "quote-1", "--dry-run")
        self.assertIn("1 other case would lose an answer that only the cache has", preview)
        self.assertIn("claim-2", preview)
        for text in self.report("claim-2"):
            self.assertIn("lacks the answer", text)

        (self.ledger.folder / "rules.toml").write_text(RULES)
        self.ledger.run("settings", "set", "rules.toml", "--config", "ledger/administrator.toml")
        for number in range(4, 7):
            self.ledger.run("retention", "run", "--approver", "dpo")
            self.assertEqual(client.get_verified(shared), "deny-hail")
            self.assertIsNone(client.get_verified(alone))
            self.decide(client, f"quote-{number}", "flood", "deny-flood")
            self.assertEqual(client.get_verified(alone), "deny-flood")

        client.erase_decision("quote-6", reason="request", approver="dpo")
        self.decide(client, "quote-7", "flood", "deny-flood")
        self.assertEqual(client.get_verified(alone), "deny-flood")

    def test_a_call_proves_its_own_answer_until_the_output_itself_is_erased(self):
        client = self.ledger.client
        for case in ["claim-1", "claim-2", "claim-3"]:
            fields = self.decide(client, case, "hail", {"type": "deny-hail"})
        fingerprint = client.fingerprint(fields)
        self.assertRegex(self.ledger.run("auditlog", "decision:claim-2"), r"WRITE .*\n.*READ ")

        client.erase_decision("claim-1", reason="request", approver="dpo")
        page, warnings = self.report("claim-2")
        self.assertIn("deny-hail", page)
        self.assertNotIn("without proof", warnings)

        client.set_hold("claim-3", approver="legal")
        erased = self.ledger.attempt("erase", fingerprint, "--reason", "leak", "--approver", "dpo")
        self.assertIn("legal hold", erased.stdout + erased.stderr)
        has_answer = ["deny-hail" in self.report(case)[0] for case in ["claim-2", "claim-3"]]
        self.assertEqual(has_answer, [False, True])

    def test_the_list_for_letters_has_only_those_who_got_the_revoked_output(self):
        client = self.ledger.client
        fields = self.decide(client, "claim-1", "appeal", completion("Six months.", id="1"))
        self.decide(client, "claim-2", "appeal", None)
        client.revoke(fields, "incorrect")
        self.decide(client, "claim-3", "appeal", completion("Six months.", id="2"))
        self.decide(client, "claim-4", "appeal", completion("One month.", id="3"))

        command = ["cache", "recipients", client.fingerprint(fields), "--out", "all.csv"]
        self.assertEqual(
            [line.partition(", for")[0] for line in self.ledger.run(*command).splitlines()[:2]],
            ["3 calls received version 1, which is revoked", "1 call received version 2"],
        )
        rows = csv.DictReader((self.ledger.folder / "all.csv").read_text().splitlines())
        self.assertEqual([row["answer"] for row in rows], ["revoked"] * 3 + ["cached"])
        listed = json.loads(self.ledger.run(*command, "--of-version=1", "--output=json"))
        cases = [row["decision"] for row in listed["deliveries"]]
        self.assertEqual(cases, ["claim-1", "claim-2", "claim-3"])

    def await_fingerprint(self, person):
        """Waits until the person's answer is recorded and cached."""

        def shown(*command):
            return self.ledger.attempt(*command).stdout

        def fingerprints():
            found = shown("record", "find", "--person", person, "--output=json")
            return re.findall(r'"fingerprint": ?"([^"]+)"', found)

        wait_for(fingerprints, lambda: "the call was not recorded")
        fingerprint = fingerprints()[0]
        wait_for(
            lambda: re.search(rf" {person} .* computed", shown("cache", "recipients", fingerprint)),
            lambda: "the answer was not cached",
        )
        return fingerprint

    def test_the_list_for_letters_has_all_who_got_the_same_words_from_another_version(self):
        request = chat(f"Which code? {new_id()}")
        for person, words in [("ann", "8471.30"), ("bo", "8471.41"), ("cy", "8471.30")]:
            self.script(completion(words, id=new_id()))
            headers = {"x-candor-person": person, "cache-control": "no-cache"}
            self.post(request, **headers)
            fingerprint = self.await_fingerprint(person)
        self.ledger.run("cache", "revoke", fingerprint, "--reason", "incorrect")

        command = ["cache", "recipients", fingerprint, "--of-version=3", "--output=json"]
        listed = json.loads(self.ledger.run(*command))["deliveries"]
        self.assertEqual(
            [(*row["persons"], row["revoked"]) for row in listed], [("ann", True), ("cy", True)]
        )

    def test_a_password_argument_is_never_stored(self):
        logger = candor.AIAuditLogger("m", "1", client=self.ledger.client)

        @logger.observe(person_from="customer")
        def score(customer, password):
            return "declined"

        with self.assertWarnsRegex(candor.CandorWarning, "placeholder .*password"):
            score("of-claim-1", "hunter2-of-the-firm")
        page, _ = self.report("claim-1")
        self.assertIn("password", page)
        self.assertNotIn("hunter2", page)
        (found,) = self.ledger.client.find(person="of-claim-1")
        self.assertNotIn("hunter2", self.ledger.client.read(found.seq, "input"))


if __name__ == "__main__":
    unittest.main()
