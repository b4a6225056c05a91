"""Tests a call that several processes observe. `src/copies/tests.rs` has the rules of matching."""

from __future__ import annotations

import json
import subprocess
import sys
import time
import unittest
import uuid
from typing import Any

import httpx
import mcp_server
from gateway import PROGRAM, TIMEOUT_S, Gateway, records, route, run, wait_for
from scripted import Scripted, completion


def new_id() -> str:
    return uuid.uuid4().hex


def span(trace: str, number: int, parent: int, attributes: dict[str, str]) -> dict[str, Any]:
    listed = [{"key": key, "value": {"stringValue": text}} for key, text in attributes.items()]
    return {
        "traceId": trace,
        "spanId": f"{number:016x}",
        "parentSpanId": f"{parent:016x}",
        "startTimeUnixNano": str(time.time_ns()),
        "attributes": listed,
    }


def post(gateway: Gateway, path: str, body: Any, **headers: str) -> httpx.Response:
    response = httpx.post(gateway.url + path, json=body, headers=headers, timeout=TIMEOUT_S)
    return response.raise_for_status()


def export(gateway: Gateway, *spans: dict[str, Any]) -> None:
    post(gateway, "/traces", {"resourceSpans": [{"scopeSpans": [{"spans": spans}]}]})


def erase(person: str) -> Any:
    order = ["--reason", "request", "--approver", "dpo", "--output", "json"]
    return json.loads(run("erase", "--person", person, *order))


class Run:
    """A person's run, in which each observer stores the same secret."""

    def __init__(self) -> None:
        self.header, self.user, self.login = new_id(), new_id(), new_id()
        self.trace, self.response_id, self.secret = new_id(), new_id(), new_id()
        self.case = ""

        chat = {"gen_ai.request.model": "m", "gen_ai.response.id": self.response_id}
        self.spans = [
            span(
                self.trace, 2, 1, {"openinference.span.kind": "PROMPT", "input.value": self.secret}
            ),
            span(self.trace, 3, 1, chat | {"input.value": self.secret}),
        ]
        self.root = span(self.trace, 1, 0, {"user.id": self.login})

    def is_readable(self) -> bool:
        show = ["record", "show", "--contents", "--output", "json"]
        found = json.loads(run("record", "find", "--trace", self.trace, "--output", "json"))
        cases = {self.case, *(entry["subject"] for entry in found["entries"])}
        return any(self.secret in run(*show, case) for case in cases)


class Copies(unittest.TestCase):
    def setUp(self) -> None:
        self.model = Scripted()
        settings = "store_ingested_content = true\n"
        settings += route("main", self.model.url + "/v1", store_content=True)
        self.proxy, self.collector = Gateway(settings), Gateway(settings)
        self.addCleanup(self.proxy.stop)
        self.addCleanup(self.collector.stop)

    def settle(self) -> None:
        self.proxy.wait_until_recorded()
        self.collector.wait_until_recorded()
        records("--decision", new_id())

    def call_model(self, own: Run) -> None:
        answer = completion(id=own.response_id)
        function = {"name": "echo", "arguments": json.dumps({"text": own.secret})}
        answer["choices"][0]["message"]["tool_calls"] = [{"id": new_id(), "function": function}]
        self.model.scripts.put(lambda exchange: exchange.send_json(answer))

        messages = [{"role": "user", "content": own.secret}]
        request = {"model": "m", "user": own.user, "messages": messages}
        response = post(self.proxy, "/chat/completions", request, **{"x-candor-person": own.header})
        own.case = response.headers["x-candor-decision"]

    def call_tool(self, own: Run) -> None:
        options = ["--name", "crm", "--store-content", "--folder", str(self.proxy.folder / "mcp")]
        command = [PROGRAM, "mcp", *options, "--", sys.executable, mcp_server.__file__]
        with subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, text=True
        ) as relay:
            call = mcp_server.call(1, "echo", {"text": own.secret})
            print(json.dumps(call), file=relay.stdin, flush=True)
            wait_for(
                lambda: bool(records("--kind", "tool", "--decision", own.case)), lambda: own.case
            )

    def test_each_name_reaches_every_copy_whichever_came_first(self) -> None:
        early, late, other, stranger = Run(), Run(), Run(), Run()
        self.call_model(late)
        self.call_model(other)
        export(self.collector, *early.spans, early.root, *stranger.spans)
        self.settle()

        self.call_model(early)
        export(self.collector, *late.spans, *other.spans, other.root)
        log = {"id": late.response_id, "model": "m", "messages": late.secret}
        post(self.collector, "/ingest/litellm", log)
        self.collector.kill()
        self.collector.start()
        export(self.collector, late.root)
        self.call_tool(late)
        self.settle()

        # A sender's retry may reach another gateway.
        export(self.proxy, *late.spans)
        post(self.proxy, "/ingest/litellm", log)
        self.settle()
        for kind, count in {"inference": 1, "tool": 1, "agent_step": 2}.items():
            self.assertEqual(len(records("--kind", kind, "--decision", late.case)), count, kind)
        self.assertIn("reported again", run("record", "show", early.trace))

        for own, name in [(early, early.user), (late, late.login), (other, other.header)]:
            self.assertTrue(own.is_readable())
            erasure = erase(name)
            self.assertFalse(own.is_readable(), erasure)
            self.assertEqual(erasure["unattributed_contents"], 0)
        self.assertIn(stranger.secret, run("record", "show", stranger.trace, "--contents"))


if __name__ == "__main__":
    unittest.main()
