"""Tests the semantic cache, with an encoder that places prompts by their topic."""

from __future__ import annotations

import json
import math
import os
import re
import subprocess
import tempfile
import threading
import unittest
import uuid
import zlib
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from unittest import mock

import httpx
from gateway import PROGRAM, TIMEOUT_S, Gateway, records, route, run, wait_for
from scripted import completion

CARD = [
    "Where is my card?",
    "My card has still to arrive, when will the postman bring it?",
    "Any news about the delivery of the card that I ordered last week?",
    "Tell me whether the card was shipped and how long that takes",
    "I keep waiting for the card, so kindly track the envelope",
]


def toggle_damage(cluster, digest):
    """Inverts the first byte of a stored value on every node."""
    packs = [(pack, pack.read_bytes()) for pack in cluster.rglob("*.pack")]
    packs = [(pack, data) for pack, data in packs if digest in data]
    assert len(packs) == 3
    for pack, data in packs:
        start = data.index(digest) + 44
        with pack.open("r+b") as file:
            os.pwrite(file.fileno(), bytes([data[start] ^ 0xFF]), start)


class Models(BaseHTTPRequestHandler):
    """The encoder, the model and the judge."""

    def log_message(self, *_):
        pass

    def do_POST(self):
        request = json.loads(self.rfile.read(int(self.headers["content-length"])))
        if request["model"] == "encoder":
            # Prompts about cards are within 0.2 radians of each other, and far from all others.
            angle = zlib.crc32(request["input"].encode()) % 200 / 1000
            angle += 0 if "card" in request["input"] else 1.5
            body = {"data": [{"embedding": [3 * math.cos(angle), 3 * math.sin(angle)]}]}
            body = body if self.server.has_encoder else {"error": "down"}
        elif request["model"] == "judge":
            pair = json.loads(request["messages"][-1]["content"])
            facts = {pair[name].split(" (")[0] for name in ("fresh_answer", "stored_answer")}
            body = completion("Yes." if len(facts) == 1 else "No.")
        else:
            detail = self.server.detail or uuid.uuid4().hex
            body = completion(f"{self.server.fact} ({detail})", id=uuid.uuid4().hex)
        data = json.dumps(body).encode()
        self.send_response(200)
        self.send_header("content-type", "application/json")
        self.send_header("content-length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)


class Semantic(unittest.TestCase):
    """Each test has its own route."""

    def setUp(self):
        self.models = ThreadingHTTPServer(("127.0.0.1", 0), Models)
        self.models.fact, self.models.has_encoder = "It takes 5 days", True
        self.models.detail = None
        threading.Thread(target=self.models.serve_forever, daemon=True).start()
        self.name = "r" + uuid.uuid4().hex

    def start(self, **settings):
        url = f"http://127.0.0.1:{self.models.server_address[1]}/v1"
        settings |= {"encoder_url": url, "encoder_model": "encoder", "encoder_revision": "1"}
        settings |= {"judge_route": "judge", "judge_model": "judge", "encoder_timeout_ms": 60_000}
        lines = "".join(f"{key} = {json.dumps(value)}\n" for key, value in settings.items())
        main = route(self.name, url, cache="all") + "[routes.semantic]\n" + lines
        gateway = Gateway(main + route("judge", url))
        self.addCleanup(gateway.stop)
        self.wait(gateway, "index_loaded", 1)
        return gateway

    def start_cluster(self):
        """Starts a cluster that this test may damage."""
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        cluster, log = Path(folder.name, "dev"), Path(folder.name, "log")
        port = os.environ.get("SPARE_BASE_PORT", "27800")
        command = [PROGRAM, "dev", "--no-demo", "--no-anchor", "--dir", cluster]
        with log.open("w") as file:
            process = subprocess.Popen([*command, "--base-port", port], stdout=file, stderr=file)
        self.addCleanup(process.wait)
        self.addCleanup(process.terminate)
        wait_for(lambda: "serving" in log.read_text(), log.read_text)
        environment = mock.patch.dict(os.environ, CANDOR_CONFIG=str(cluster / "client.toml"))
        environment.start()
        self.addCleanup(environment.stop)
        return cluster

    def wait(self, gateway, metric, expected):
        def value():
            text = httpx.get(gateway.url.replace("/v1", "/metrics")).text
            return int(re.search(rf"^candor_gateway_semantic_{metric}\S* (\d+)$", text, re.M)[1])

        wait_for(lambda: value() == expected, lambda: (metric, value()))

    def send(self, gateway, prompt, person="ann", system="Be brief."):
        turns = [{"role": "system", "content": system}, {"role": "user", "content": prompt}]
        self.last = httpx.post(
            f"{gateway.url}/chat/completions",
            json={"model": "m", "messages": turns},
            headers={"x-candor-person": f"{person}-{self.name}"},
            timeout=TIMEOUT_S,
        )
        self.wait(gateway, "pending", 0)
        return self.last.headers.get("x-candor-semantic")

    def test_a_match_is_served_only_with_agreement_within_its_scope_and_past_the_guards(self):
        gateway = self.start(mode="serve", false_hit_budget=1, check_rate=0)
        results = [self.send(gateway, prompt) for prompt in CARD[:3]]
        self.assertEqual(results, ["below_threshold", "no_agreement", "served"])
        hit = self.last
        self.assertEqual(hit.headers["x-candor-cache"], "hit")
        self.assertIsNone(self.send(gateway, CARD[0]))
        self.assertEqual(self.last.headers["x-candor-cache"], "hit")
        self.assertEqual(self.send(gateway, CARD[2], person="bob"), "below_threshold")
        self.assertEqual(self.send(gateway, CARD[2], system="Be rude."), "below_threshold")
        self.assertEqual(self.send(gateway, "Where is my 2nd card?"), "numbers_differ")
        self.assertIsNone(self.send(gateway, "บัตร card"))
        self.models.has_encoder = False
        self.assertEqual(self.send(gateway, CARD[3]), "encoder_unavailable")
        self.assertEqual(self.last.headers["x-candor-cache"], "miss")

        gateway.wait_until_recorded()
        (record,) = records("--decision", hit.headers["x-candor-decision"])
        self.assertEqual(record["served_from"], "semantic")
        self.assertEqual(record["similarity"], hit.headers["x-candor-similarity"])
        trail = run("auditlog", hit.headers["x-candor-fingerprint"], "--output", "json")
        hashes = set(re.findall(r'prompt_hash": ?"(hmac-[^"]+)"', trail))
        self.assertEqual(len(hashes), 3, "the system prompt, the canonical one and the original")
        for expected in ("encoder@1", "candor_threshold", record["similarity"].rstrip("0")):
            self.assertIn(expected, trail)

    def test_revoked_words_do_not_return_as_the_answer_of_a_similar_prompt(self):
        self.models.detail = "always"
        gateway = self.start(mode="serve", false_hit_budget=1, check_rate=0)
        self.assertEqual([self.send(gateway, prompt) for prompt in CARD[:3]][-1], "served")
        gateway.wait_until_recorded()
        run("cache", "revoke", self.last.headers["x-candor-fingerprint"], "--reason", "wrong")

        for fact, expected in [("It takes 5 days", "miss"), ("It takes 9 days", "hit")]:
            self.models.fact = fact
            for _ in range(2):
                self.send(gateway, CARD[2])
            self.assertEqual(self.last.headers["x-candor-cache"], expected)

    def test_serving_starts_after_a_good_block_and_ends_when_the_model_changes_its_answers(self):
        # Five faultless checks bound the rate of wrong hits by 45.07%.
        settings = {"mode": "serve", "false_hit_budget": 0.5, "block_checks": 5, "check_rate": 1}
        gateway, other = self.start(**settings), self.start(**settings)
        prompts = [f"card {'a' * n} {'b' * n} {'c' * n}" for n in range(2, 12)]
        results = [self.send(gateway, prompt) for prompt in prompts[:8]]
        self.assertEqual(results[2:], ["shadow"] * 5 + ["served"])
        self.wait(other, "serving", 1)
        self.models.fact = "It takes 9 days"
        self.assertEqual(self.send(gateway, prompts[8]), "served")
        wrong = self.last.headers
        self.assertEqual(self.send(gateway, prompts[9]), "shadow")
        self.assertIn("9 days", self.last.text)
        self.wait(other, "serving", 0)

        gateway.wait_until_recorded()
        *_, failed, passed = records("--decision", f"semantic-cache-{self.name}")
        self.assertEqual(
            (passed["false_hit_bound"], passed["semantic_mode"]), ("0.4507", "serving")
        )
        self.assertEqual((failed["verdict"], failed["failed_checks"]), ("over_budget", 1))
        self.assertIn("wrong semantic hit", run("auditlog", wrong["x-candor-fingerprint"]))
        steps = records("--decision", wrong["x-candor-decision"])
        steps = [step.get("semantic_role") or step.get("verdict") for step in reversed(steps)]
        self.assertEqual(steps, [None, "check", "judge", "differs"])

    def test_gateways_share_the_index_rebuild_it_and_forget_an_erased_person(self):
        settings = {"mode": "serve", "false_hit_budget": 1, "check_rate": 0}
        gateways = first, second = self.start(**settings), self.start(**settings)
        for prompt in CARD[:2]:
            self.send(first, prompt)
            self.send(first, f"Hi! {prompt}", "bob")
        self.wait(second, "prompts", 4)
        self.assertEqual(self.send(second, CARD[2]), "served")
        first.wait_until_recorded()
        run(
            "erase",
            "--person",
            f"ann-{self.name}",
            "--reason",
            "request",
            "--approver",
            "dpo",
        )
        for gateway in gateways:
            self.wait(gateway, "prompts", 2)
        first.kill()
        first.start()
        self.wait(first, "index_loaded", 1)
        self.wait(first, "prompts", 2)
        for gateway in gateways:
            self.assertEqual(self.send(gateway, CARD[3], "bob"), "served")
        self.assertEqual(self.send(first, CARD[3]), "below_threshold")
        self.assertIn(self.send(second, CARD[4]), ("below_threshold", "no_agreement"))

    def test_a_damaged_prompt_holds_up_nothing_and_unreadable_erasures_stop_serving(self):
        cluster = self.start_cluster()
        settings = {"mode": "serve", "false_hit_budget": 1, "check_rate": 0}
        first = self.start(**settings)
        for prompt in CARD[:2]:
            self.send(first, prompt)
            self.send(first, f"Hi! {prompt}", "bob")
        self.send(first, CARD[2], "eve")
        first.wait_until_recorded()
        records("--kind", "semantic_prompt")
        found = json.loads(run("record", "find", "--kind", "semantic_prompt", "--output", "json"))
        digest = found["entries"][0]["body"]["content"]["semantic_prompt"]["digest"]
        toggle_damage(cluster, bytes.fromhex(digest[-64:]))

        second = self.start(**settings)
        self.wait(second, "prompts", 4)
        run("erase", "--person", f"ann-{self.name}", "--reason", "request", "--approver", "dpo")
        self.wait(second, "prompts", 2)
        self.assertEqual(self.send(second, CARD[3], "bob"), "served")

        tokens = (cluster / "tokens").read_text()
        (cluster / "tokens").write_text(re.sub(r"\b(read|audit)(?=[,\s])", "metrics", tokens))
        self.wait(second, "serving", 0)
        (cluster / "tokens").write_text(tokens)
        self.wait(second, "serving", 1)


if __name__ == "__main__":
    unittest.main()
