"""Tests what ends a cached response and who received it, with no right but `invalidate`."""

from __future__ import annotations

import json
import os
import re
import tempfile
import threading
import unittest
import uuid
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import httpx
from gateway import TIMEOUT_S, Gateway, new_token, route, run, wait_for
from scripted import Scripted, delta
from upstream import Upstream


def client_with(rights):
    """Returns the path of a `client.toml` whose token has only these rights."""
    original = Path(os.environ["CANDOR_CONFIG"]).absolute()
    folder = Path(tempfile.mkdtemp())
    (folder / "token").write_text(new_token("narrow", rights=rights))
    text = re.sub(
        r"((?:policy|key)_file = \")(?!/)", rf"\1{original.parent}/", original.read_text()
    )
    text = re.sub(r"(?m)^token_file = .*", 'token_file = "token"', text)
    (folder / "client.toml").write_text(text)
    return folder / "client.toml"


class Cache(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.upstream, cls.scripted = Upstream(), Scripted()
        config = f'client = "{client_with("read,append,invalidate")}"\n'
        config += route("main", cls.upstream.url, cache="all")
        config += route("stateful", cls.upstream.url, cache="all", cache_sessions="separate")
        config += route("scripted", cls.scripted.url, cache="all")
        config += route("remembers", cls.scripted.url, cache="all", cache_sessions="separate")
        cls.gateway = Gateway(config)
        cls.addClassCleanup(cls.gateway.stop)
        cls.http = httpx.Client(base_url=cls.gateway.url.removesuffix("/v1"), timeout=TIMEOUT_S)
        # The node takes a moment to read the new token.
        wait_for(lambda: cls.http.get("/readyz").is_success, lambda: "the gateway is not ready")

    def setUp(self):
        self.model = uuid.uuid4().hex
        # To this prompt, the upstream never gives the same words twice.
        self.prompt = "count"

    def send(self, to="main", headers=None, **fields):
        messages = [{"role": "user", "content": self.prompt}]
        body = {"model": self.model, "messages": messages, **fields}
        response = self.http.post(f"/r/{to}/v1/chat/completions", json=body, headers=headers)
        self.assertEqual(response.status_code, 200, response.text)
        return response

    def outcomes(self, times=2, **options):
        return [self.send(**options).headers["x-candor-cache"] for _ in range(times)]

    def test_sessions_share_a_response_unless_the_upstream_remembers_them(self):
        for to, second in [("main", "hit"), ("stateful", "miss")]:
            self.send(to, {"x-session-id": uuid.uuid4().hex})
            other = self.send(to, {"x-session-id": uuid.uuid4().hex})
            self.assertEqual(other.headers["x-candor-cache"], second, to)

    def test_the_upstream_gets_no_session_id_that_the_cache_key_leaves_out(self):
        passing = {"user": "ann", "litellm_trace_id": "t-1"}
        named = {"session_id": "s-1", "litellm_session_id": "s-1", **passing}
        named["metadata"] = {"conversation_id": "s-1", "team": "a", "session_id": "s-1"}
        headers = {"x-session-id": "s-1", "x-openwebui-chat-id": "s-1", "x-trace-id": "t-1"}

        def forwarded(to, **more):
            self.model = uuid.uuid4().hex
            self.send(to, {**headers, **more}, **named)
            request = self.scripted.requests[-1]
            body = json.loads(request.body)
            sent = [name for name in headers if name in request.headers]
            return {name: body[name] for name in named if name in body}, sent

        hidden = {**passing, "metadata": {"team": "a"}}
        self.assertEqual(forwarded("scripted"), (hidden, ["x-trace-id"]))
        uncached = {"cache-control": "no-store"}
        self.assertEqual(forwarded("scripted", **uncached), (named, list(headers)))
        self.assertEqual(forwarded("remembers"), (named, list(headers)))

    def test_a_response_can_be_refreshed_more_often_than_it_could_be_revoked(self):
        for _ in range(34):
            fresh = self.send(headers={"cache-control": "no-cache"}).json()
            wait_for(lambda fresh=fresh: self.send().json() == fresh, lambda: "it was not replaced")

    def test_a_revocation_reaches_both_forms_and_lists_everybody_who_got_either(self):
        self.prompt = "greet"
        for person, stream in [("ann", False), ("bo", True), ("cy", True), ("=di", False)]:
            last = self.send(user=person, stream=stream)
        fingerprint = last.headers["x-candor-fingerprint"]
        self.gateway.wait_until_recorded()

        listed = json.loads(run("cache", "recipients", fingerprint, "--output", "json"))
        calls = sorted((*call["persons"], call["match"]) for call in listed["deliveries"])
        expected = [("=di", "exact"), ("ann", "computed"), ("bo", "computed"), ("cy", "exact")]
        self.assertEqual(calls, expected)
        run("cache", "recipients", fingerprint, "--out", str(self.gateway.folder / "list.csv"))
        self.assertIn(",'=di,", (self.gateway.folder / "list.csv").read_text())

        revoked = run("cache", "revoke", fingerprint, "--reason", "wrong")
        self.assertIn("1 other result", revoked)
        self.assertEqual(self.outcomes() + self.outcomes(stream=True), ["miss"] * 4)
        run("cache", "reinstate", fingerprint, "--reason", "right")
        self.assertEqual(self.outcomes(1) + self.outcomes(1, stream=True), ["hit"] * 2)

    def test_a_revocation_and_its_list_cover_every_key_and_the_calls_that_skip_the_cache(self):
        self.prompt = "greet"

        def ask(person, key, **headers):
            headers = {"authorization": f"Bearer {key}", "x-candor-person": person, **headers}
            return self.send(headers=headers).headers

        ask("ann", "web")
        fingerprint = ask("bo", "web")["x-candor-fingerprint"]
        ask("cy", "mobile")
        self.assertEqual(ask("di", "mobile")["x-candor-cache"], "hit")
        ask("ed", "mobile", **{"cache-control": "no-store"})
        self.gateway.wait_until_recorded()
        run("cache", "revoke", fingerprint, "--reason", "wrong")
        later = [ask("fay", key)["x-candor-cache"] for key in ["mobile", "new"] * 2]
        self.assertEqual(later, ["miss"] * 4)

        self.gateway.wait_until_recorded()
        listed = run("cache", "recipients", fingerprint, "--of-version=1", "--output=json")
        persons = [call["persons"][0] for call in json.loads(listed)["deliveries"]]
        self.assertCountEqual(persons, ["ann", "bo", "cy", "di", "ed", *["fay"] * 4])

    def test_an_answer_that_is_not_the_required_json_is_not_cached(self):
        options = {"response_format": {"type": "json_object"}}
        self.assertEqual(self.outcomes(to="scripted", **options), ["miss", "miss"])
        self.assertEqual(self.outcomes(to="main", **options), ["miss", "hit"])

    def test_a_version_that_a_person_retired_is_cached_only_after_its_reinstatement(self):
        self.send()
        fingerprint = self.send().headers["x-candor-fingerprint"]
        version = f"{self.model}/{self.model}-2026-01"
        retired = run("cache", "supersede-model", version, "next/1", "--reason", "it was biased")
        self.assertIn("1 cached result", retired)
        self.assertEqual(self.outcomes(3), ["miss"] * 3)
        self.assertIn('reason="it was biased"', run("auditlog", fingerprint))

        run("cache", "reinstate-model", version, "--reason", "a rollback")
        wait_for(lambda: self.outcomes(1) == ["hit"], lambda: "it is not cached again")

    def test_a_revocation_holds_when_the_provider_returns_to_its_version(self):
        self.prompt = "greet"
        self.model = f"changing-{self.model}"

        def cached(seed):
            wait_for(lambda: self.outcomes(1, seed=seed) == ["hit"], lambda: "it is not cached")
            return self.send(seed=seed).headers["x-candor-fingerprint"]

        before, after = cached(1), cached(2)
        run("cache", "revoke", before, "--reason", "wrong")
        for seed, self.upstream.version in [(3, "2026-02"), (4, "2026-01")]:
            cached(seed)
        self.assertNotEqual(cached(2), after)
        run("cache", "revoke", after, "--reason", "wrong")
        self.assertEqual(self.outcomes(3, seed=1) + self.outcomes(3, seed=2), ["miss"] * 6)

    def test_a_stream_does_not_wait_for_an_identical_one(self):
        both_arrived = threading.Barrier(2, timeout=TIMEOUT_S)

        def answer(exchange):
            both_arrived.wait()
            exchange.send_events(delta("hello", "stop"), "[DONE]")

        for _ in range(2):
            self.scripted.scripts.put(answer)
        with ThreadPoolExecutor() as pool:
            streams = [pool.submit(self.send, "scripted", stream=True) for _ in range(2)]
            self.assertEqual(streams[0].result().text, streams[1].result().text)
        self.assertEqual(self.outcomes(1, to="scripted", stream=True), ["hit"])


if __name__ == "__main__":
    unittest.main()
