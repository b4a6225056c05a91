"""Tests that no way into the ledger leaves a name in two spellings, or a digest to guess at,
and that an erasure reaches a call in flight.
"""

from __future__ import annotations

import hashlib
import json
import os
import re
import subprocess
import time
import unittest
import uuid
from pathlib import Path
from typing import Any

import httpx
from gateway import PROGRAM, TIMEOUT_S, Gateway, new_token, records, route, run, wait_for
from scripted import Exchange, Scripted, completion

ALGORITHMS = ("md5", "sha256", "sha3_256")


def compact(value: Any) -> str:
    """Serializes JSON as the gateway does before it hashes a value."""
    return json.dumps(value, separators=(",", ":"), sort_keys=True)


def digest(text: str, algorithm: str = "sha256") -> str:
    return hashlib.new(algorithm, text.encode()).hexdigest()


class Privacy(unittest.TestCase):
    """The cluster's tenant has a key."""

    def setUp(self) -> None:
        self.name = uuid.uuid4().hex
        self.secret = f"orla.{self.name}@example.org"
        self.number = int(self.name[:12], 16)
        self.guesses = [self.secret]
        self.upstream = Scripted()
        settings = route("main", self.upstream.url + "/v1", cache="all", store_content=True)
        self.gateway = Gateway(settings)
        self.addCleanup(self.gateway.stop)

    def post(self, path: str, body: Any, *headers: tuple[str, str]) -> None:
        self.guesses.append(compact(body))
        all_headers = [("content-type", "application/json"), *headers]
        response = httpx.post(
            self.gateway.url + path, content=compact(body), headers=all_headers, timeout=TIMEOUT_S
        )
        self.assertEqual(response.status_code, 200, response.text)

    def proxy(self) -> None:
        self.upstream.scripts.put(lambda exchange: exchange.send_json(completion(self.secret)))
        messages = [{"role": "user", "content": self.secret}]
        self.guesses += [compact(messages), json.dumps(completion(self.secret))]
        self.post(
            "/chat/completions",
            {"model": self.name, "messages": messages, "user": self.secret},
            ("x-api-key", self.secret),
            ("x-candor-person", self.secret.upper()),
            ("x-candor-person", str(self.number)),
        )

    def ingest(self) -> None:
        persons = [self.secret + " ", self.number]
        call = {"model": self.name, "end_user": persons, "messages": self.secret}
        self.post(
            "/ingest/litellm", call | {"metadata": {"user_api_key_hash": digest(self.secret)}}
        )
        attributes = {
            "gen_ai.operation.name": "execute_tool",
            "gen_ai.tool.call.arguments": self.secret,
            "user.id": json.dumps(persons),
        }
        listed = [{"key": key, "value": {"stringValue": text}} for key, text in attributes.items()]
        span = {"traceId": self.name, "spanId": self.name[:16], "name": "t", "attributes": listed}
        self.post("/traces", {"resourceSpans": [{"scopeSpans": [{"spans": [span]}]}]})
        for _ in range(2):
            self.post("/ingest/records", {"message": self.secret, "persons": persons})
            self.post("/ingest/records", {"date": "never", "person": persons})
            # It lacks `model`, so a stand-in takes its place.
            self.post("/ingest/records", {"decision": self.name, "person": persons})

    def add_and_import(self) -> None:
        sources = [{"source": "crm", "digest": digest(self.secret)}]
        fields = {"model": self.name, "context": sources, "person": [self.secret, self.number]}
        path = self.gateway.folder / "row.json"
        path.write_text(json.dumps(fields | {"decision": self.name}))
        run("record", "import", str(path))
        fields |= {"tools_hash": digest(self.secret, "md5"), "params": {"a": [digest(self.secret)]}}
        path.write_text(json.dumps(fields))
        run("record", "add", self.name, "--kind", "inference", "--json", str(path))

    def test_every_way_in_finds_its_persons_and_leaves_no_plain_digest(self) -> None:
        self.proxy()
        self.ingest()
        self.add_and_import()
        self.gateway.wait_until_recorded()
        # Somebody forgets `--person`.
        erase = [PROGRAM, "erase", self.secret, "--reason", "gdpr-17", "--approver", "dpo"]
        subprocess.run(erase, capture_output=True, check=False)
        self.guesses.append(f"decision:{self.secret}")
        for path in (self.gateway.folder / "gateway" / "dead-letters").glob("*.json"):
            letter = json.loads(path.read_text())
            original = {name: letter[name] for name in ("subject", "kind")}
            self.guesses.append(compact(original | {"record": compact(letter["fields"])}))

        found = [records("--person", str(person)) for person in (self.secret, self.number)]
        run("erase", "--person", self.secret, "--reason", "gdpr-17", "--approver", "dpo")
        ledger = run("ops", "feed", "--once", "--allow-hidden")
        self.assertIn(self.name, ledger)
        needles = [self.secret, f":{self.number}", f'"{self.number}"']
        needles += [digest(guess, name) for guess in self.guesses for name in ALGORITHMS]
        self.assertEqual([needle for needle in needles if needle in ledger], [])
        self.assertEqual([len(each) for each in found], [8, 8])


class Erasure(unittest.TestCase):
    """The gateway has the rights that `candor ops init` gives it, so it cannot erase."""

    def setUp(self) -> None:
        self.name = uuid.uuid4().hex
        config = Path(os.environ["CANDOR_CONFIG"])
        token, client = config.with_name(f"{self.name}.token"), config.with_stem(self.name)
        token.touch(mode=0o600)
        token.write_text(new_token("appending-gateway", rights="read,append"))
        client.write_text(re.sub("token_file.*", f'token_file = "{token}"', config.read_text()))

        self.upstream = Scripted()
        settings = route("main", self.upstream.url + "/v1", cache="all")
        self.gateway = Gateway(f'client = "{client}"\n{settings}')
        self.addCleanup(self.gateway.stop)

    def call(self, prompt: str) -> httpx.Response:
        body = {"model": self.name, "messages": [{"role": "user", "content": prompt}]}
        url, headers = f"{self.gateway.url}/chat/completions", {"x-candor-person": self.name}
        return httpx.post(url, json=body, headers=headers, timeout=TIMEOUT_S)

    def is_hit(self, prompt: str) -> bool:
        response = self.call(prompt)
        self.assertEqual(response.status_code, 200, response.text)
        return response.headers["x-candor-cache"] == "hit"

    def erase_and_respond(self, exchange: Exchange) -> None:
        run("erase", "--person", self.name, "--reason", "gdpr-17", "--approver", "dpo")
        # A gateway takes up to a second to learn of an erasure.
        time.sleep(1)
        exchange.send_json(completion(f"erased {self.name}"))

    def respond(self, exchange: Exchange) -> None:
        exchange.send_json(completion(uuid.uuid4().hex))

    def wait_until_cached(self, prompt: str) -> None:
        def is_cached() -> bool:
            # The gateway refuses calls until the nodes have loaded its token.
            if self.upstream.scripts.empty():
                self.upstream.scripts.put(self.respond)
            return self.call(prompt).headers.get("x-candor-cache") == "hit"

        wait_for(is_cached, lambda: f"`{prompt}` is not cached")
        # The hit has left its script unused.
        self.upstream.scripts.get_nowait()

    def test_a_response_is_not_cached_if_its_person_is_erased_during_the_call(self) -> None:
        self.wait_until_cached("before")
        self.gateway.wait_until_recorded()

        self.upstream.scripts.put(self.erase_and_respond)
        self.assertEqual([self.is_hit("during"), self.is_hit("during")], [False, False])
        self.wait_until_cached("after")


if __name__ == "__main__":
    unittest.main()
