"""Tests that a conversation is one case, when each turn goes to another gateway at once."""

from __future__ import annotations

import itertools
import json
import os
import threading
import unittest
import uuid
from pathlib import Path
from typing import Any

import httpx
from gateway import Gateway, records, route, run
from scripted import Scripted, completion, delta


def new_id() -> str:
    return uuid.uuid4().hex


def user(text: str) -> dict[str, Any]:
    return {"role": "user", "content": text}


class Conversations(unittest.TestCase):
    """Each call has a label, which its record has as the `purpose`."""

    def setUp(self) -> None:
        self.server = Scripted()
        self.addCleanup(self.server.server_close)
        self.addCleanup(self.server.shutdown)
        self.name = "route-" + new_id()
        config = route(self.name, self.server.url, store_content=True, recording="best_effort")
        self.gateways = [Gateway(config), Gateway(config)]
        for gateway in self.gateways:
            self.addCleanup(gateway.stop)
        self.balancer = itertools.cycle(self.gateways)
        self.http = httpx.Client(timeout=120, headers={"authorization": f"Bearer {new_id()}"})
        self.addCleanup(self.http.close)

    def send(self, label: str, path: str, body: Any, reply: Any, **headers: str) -> str:
        """Makes a call, and returns the decision ID in its response."""
        self.server.scripts.put(lambda exchange: exchange.send_json(reply))
        headers = {name.replace("_", "-"): value for name, value in headers.items()}
        response = self.http.request(
            "POST" if body else "GET",
            next(self.balancer).url + path,
            json=body and {"model": "m", **body},
            headers={"x-candor-purpose": label, **headers},
        )
        return response.raise_for_status().headers["x-candor-decision"]

    def chat(self, label: str, messages: list[Any], tool: str = "", **headers: str) -> str:
        """Takes a turn, and appends the answer and the reply to it to `messages`."""
        answer: dict[str, Any] = {"role": "assistant", "content": new_id()}
        reply = user("And then?")
        if tool:
            call = {"id": "call_0", "function": {"name": tool, "arguments": "{}"}}
            answer = {"role": "assistant", "tool_calls": [call]}
            reply = {"role": "tool", "tool_call_id": "call_0", "content": "done"}
        body = completion(choices=[{"message": answer, "finish_reason": "stop"}])
        decision = self.send(label, "/chat/completions", {"messages": messages}, body, **headers)
        messages += [answer, reply]
        return decision

    def wait_until_recorded(self) -> None:
        for gateway in self.gateways:
            gateway.wait_until_recorded()

    def cases(self) -> list[str]:
        """Returns the sorted labels and tools of each case."""
        self.wait_until_recorded()
        records("--decision", self.name)

        cases: dict[str, list[str]] = {}
        for kind in ["inference", "tool", "api_call"]:
            found = run("record", "find", "--kind", kind, "--limit", "500", "--output", "json")
            for entry in json.loads(found)["entries"]:
                record = entry["body"]["record"]
                if record.get("workflow") == self.name:
                    label = record.get("tool") or record.get("purpose", "result")
                    cases.setdefault(entry["subject"], []).append(label)
        return sorted(" ".join(sorted(labels)) for labels in cases.values())

    def test_turns_and_tools_are_recorded_once_in_the_case_of_their_conversation(self) -> None:
        messages = [user("Refund me")]
        self.chat("a1", messages, tool="look_up")
        self.chat("a2", messages, tool="refund")
        header = self.chat("a3", messages)
        self.chat("a4", messages, traceparent=f"00-{new_id()}-{'1' * 16}-01")

        # Only the provider has the history, and so the tool's name.
        call = {"type": "function_call", "call_id": new_id(), "name": "pay", "arguments": "{}"}
        first = {"id": new_id(), "status": "completed", "output": [call]}
        output = {"type": "function_call_output", "call_id": call["call_id"], "output": "paid"}
        queued = {"id": new_id(), "model": "m", "background": True, "status": "queued"}
        done = {**queued, "status": "completed", "usage": {"input_tokens": 1}}
        self.send("b1", "/responses", {"input": "Pay"}, first)
        following = {"input": [output], "previous_response_id": first["id"]}
        self.send("b2", "/responses", following, queued)
        self.send("b3", f"/responses/{queued['id']}", None, done)

        for label in ["ann", "bob", "bob", "ann"]:
            self.chat(label, [user("Hi")], x_session_id="shared", x_candor_person=label)
        self.chat("caller", [user("Hi")], x_session_id="shared", authorization="Bearer other")
        session = f"{new_id()}@example.com"
        self.chat("c1", [user("Hi")], baggage=f"a=b, session.id={session}")
        # No history ties the next call to this one, so it joins only what the ledger already has.
        self.wait_until_recorded()
        self.chat("c2", [user("Hi")], x_litellm_session_id=session, x_candor_person="carl")

        others = ["ann ann", "b1 b2 b3 pay result", "bob bob", "c1 c2", "caller"]
        self.assertEqual(self.cases(), ["a1 a2 a3 a4 look_up refund", *others])
        self.assertIn("look_up", run("record", "show", header))
        self.assertNotIn(session, run("record", "show", session, "--output", "json"))

        # A writer copies the links into a case of its own, and both gateways lose their memory.
        for record in records("--kind", "inference"):
            if record.get("workflow") == self.name and record.get("purpose") == "a2":
                names = ["call_id", "candor_turn", "capture", "model", "occurred", "span_id"]
                forged = self.gateways[0].folder / "forged.json"
                forged.write_text(json.dumps({name: record[name] for name in names}))
                run("record", "add", new_id(), "--kind", "inference", "--json", str(forged))
        for gateway in self.gateways:
            gateway.kill()
            gateway.start()
        self.chat("a5", messages)
        self.chat("a3", messages[:5])
        self.assertEqual(self.cases(), ["a1 a2 a3 a3 a4 a5 look_up refund", *others])

    def test_the_id_in_a_later_turns_response_stands_for_the_conversation(self) -> None:
        person, secret = new_id(), new_id()
        messages = [user(new_id())]
        first = self.chat("a1", messages, x_candor_person=person)
        second = self.chat("a2", messages, x_candor_person=person)
        self.chat("a3", messages, x_candor_decision=second)
        self.assertEqual(self.cases(), ["a1 a2 a3"])

        # Each way in twice, where it promises to skip a duplicate.
        folder = self.gateways[0].folder
        (folder / "outcomes.csv").write_text(f"decision_id,action\n{second},imported\n")
        outcome = {"subject": second, "kind": "outcome", "fields": {"action": "posted"}}
        token = Path(os.environ["CANDOR_CONFIG"]).with_name("service-a.token").read_text().strip()
        for gateway in self.gateways:
            run("record", "import", str(folder / "outcomes.csv"), "--kind", "outcome")
            url = gateway.url.removesuffix("/v1") + "/candor/v1/records"
            headers = {"authorization": f"Bearer {token}", "idempotency-key": first}
            self.http.post(url, json={"records": [outcome]}, headers=headers).raise_for_status()
            gateway.wait_until_recorded()
        run("record", "add", second, "--kind", "outcome", "--field", "action=added")

        outcomes = records("--decision", first, "--kind", "outcome")
        actions = sorted(record["action"] for record in outcomes)
        self.assertEqual(actions, ["added", "imported", "posted"])
        self.assertEqual(records("--decision", second), records("--decision", first))
        self.assertIn(first, run("auditlog", second))

        # A trace's ID does not show that its call has moved, so only the erasure follows it.
        trace = new_id()
        self.chat("a4", messages, x_candor_person=person, traceparent=f"00-{trace}-{'1' * 16}-01")
        self.assertEqual(self.cases(), ["a1 a2 a3 a4"])
        fields = ["--field", "action=rated", "--field", f"notes={secret}"]
        run("record", "add", trace, "--kind", "outcome", *fields)
        self.assertIn(secret, run("record", "show", trace, "--contents"))
        run("erase", "--person", person, "--reason", "request", "--approver", "dpo")
        self.assertNotIn(secret, run("record", "show", trace, "--contents"))

    def test_a_call_stays_with_the_record_that_overtook_it(self) -> None:
        messages = [user(new_id())]
        self.chat("a1", messages)
        self.assertEqual(self.cases(), ["a1"])

        may_finish = threading.Event()

        def stream(exchange):
            exchange.send_events(delta("Wait"))
            may_finish.wait()
            exchange.wfile.write(f"data: {json.dumps(delta('.', 'stop'))}\n\n".encode())

        self.server.scripts.put(stream)
        url = self.gateways[0].url + "/chat/completions"
        body = {"model": "m", "messages": messages, "stream": True}
        with self.http.stream("POST", url, json=body) as response:
            turn = response.headers["x-candor-decision"]
            run("record", "add", turn, "--kind", "outcome", "--field", "action=shown")
            may_finish.set()
            response.read()

        self.gateways[0].wait_until_recorded()
        self.assertEqual(len(records("--decision", turn, "--kind", "inference")), 1)


if __name__ == "__main__":
    unittest.main()
