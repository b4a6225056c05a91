"""Tests the proxy: who shares a cached response, what is forwarded, and what is recorded."""

from __future__ import annotations

import base64
import http.client
import json
import os
import tempfile
import unittest
import urllib.parse
import uuid
from pathlib import Path

import httpx
import openai
from gateway import TIMEOUT_S, Gateway, records, route, run
from scripted import Scripted, completion, delta

CHECKSUM = "sha256:" + "ab" * 32


class Proxy(unittest.TestCase):
    """Each test has its own prompt, which is also its decision ID."""

    @classmethod
    def setUpClass(cls):
        cls.upstream = Scripted()
        base = cls.upstream.url + "/v1"
        key = Path(tempfile.mkdtemp()) / "key"
        key.write_bytes(b"\xef\xbb\xbfroute-key\r\n")
        cls.gateway = Gateway(
            "max_body_bytes = 10_000_000\n"
            + route("main", base, cache="all", cache_ignore_headers=["X-Ticket"])
            + route("twin", base, cache="all")
            + route("shared", base, cache="all", cache_scope="route")
            + route("keyed", cls.upstream.url, key_file=str(key))
            + route("stored", base, store_content=True, category="credit")
            + route("own", base, cache="all", model_checksum=CHECKSUM, hardware_class="l4")
        )
        cls.root = cls.gateway.url.removesuffix("/v1")
        cls.http = httpx.Client(base_url=cls.root, timeout=TIMEOUT_S)

    @classmethod
    def tearDownClass(cls):
        cls.gateway.stop()

    def setUp(self):
        self.prompt = uuid.uuid4().hex

    def body(self, **fields):
        return {"model": "m", "messages": [{"role": "user", "content": self.prompt}], **fields}

    def send(self, name="main", headers=None, path="/v1/chat/completions", **fields):
        headers = {"x-candor-decision": self.prompt, **(headers or {})}
        return self.http.post(f"/r/{name}{path}", json=self.body(**fields), headers=headers)

    def cache(self, *arguments, **fields):
        return self.send(*arguments, **fields).headers["x-candor-cache"]

    def client(self, **options):
        headers = {"x-candor-decision": self.prompt}
        url = self.gateway.url
        return openai.OpenAI(api_key="k", base_url=url, default_headers=headers, **options)

    def recorded(self):
        self.gateway.wait_until_recorded()
        found = records("--decision", self.prompt)
        return sorted(found, key=lambda record: record["source_seq"])

    def test_a_response_is_shared_only_within_its_route_credential_query_and_headers(self):
        key = {"authorization": "Bearer key-a"}
        self.assertEqual(self.cache(headers=key), "miss")
        harmless = {"traceparent": "x", "x-stainless-retry-count": "1", "x-ticket": "7"}
        self.assertEqual(self.cache(headers={**key, **harmless}), "hit")
        for other in (
            {"headers": {"authorization": "Bearer key-b"}},
            {"headers": {}},
            {"headers": key, "name": "twin"},
            {"headers": key, "path": "/v1/chat/completions?api-version=2"},
            {"headers": key, "path": "/v1/chat/completions?key=key-c"},
            {"headers": {**key, "anthropic-beta": "long"}},
            {"headers": {**key, "x-some-router-provider": "b"}},
        ):
            self.assertEqual(self.cache(**other), "miss", other)
        self.assertEqual(self.cache("shared", key), "miss")
        self.assertEqual(self.cache("shared", {"x-api-key": "key-b"}), "hit")
        first, again, other, anonymous, *_ = found = self.recorded()
        self.assertEqual(first["credential_pseudonym"], again["credential_pseudonym"])
        self.assertNotEqual(first["credential_pseudonym"], other["credential_pseudonym"])
        self.assertNotIn("credential_pseudonym", anonymous)
        self.assertNotIn("key-", json.dumps(found))

    def test_a_person_is_found_however_the_client_encodes_the_name(self):
        name = f"Jörg {self.prompt}"
        for value in (name.encode(), name.encode("latin-1"), f"UTF-8''J%C3%B6rg%20{self.prompt}"):
            self.send(headers={"x-candor-person": value})
        self.send(user=name)
        *_, by_user = self.recorded()
        self.assertEqual(len(records("--person", name)), 4)
        self.assertEqual(by_user["user_pseudonym"], by_user["person"])

    def test_a_failure_after_status_200_is_not_recorded_as_ok_or_cached(self):
        error = {"error": {"message": "out of memory", "type": "server_error"}}
        failed = {"id": "r", "status": "failed", "output": [], "error": {"code": "server_error"}}
        event = {"type": "response.failed", "response": failed}
        scripts = self.upstream.scripts
        scripts.put(lambda call: call.send_events(delta("Your"), error, "[DONE]"))
        self.assertIn("out of memory", self.send(stream=True).text)
        scripts.put(lambda call: call.send_events(event))
        self.assertIn("response.failed", self.send(path="/v1/responses", stream=True).text)
        scripts.put(lambda call: call.send_json(error))
        self.assertEqual(self.send().json(), error)
        scripts.put(lambda call: call.send_events(delta("Your"), "[DONE]"))
        self.assertTrue(self.send(stream=True).text.endswith("[DONE]\n\n"))
        self.assertEqual(self.cache(), "miss")
        statuses = [record["status"] for record in self.recorded()]
        self.assertEqual(statuses, ["error", "error", "error", "incomplete", "ok"])

    def test_the_sdk_retries_an_interrupted_response(self):
        self.upstream.scripts.put(lambda call: call.send_json(completion(), missing=9))
        response = self.client(max_retries=1).chat.completions.create(**self.body())
        self.assertEqual(response.choices[0].message.content, "hello")
        self.assertEqual([record["status"] for record in self.recorded()], ["incomplete", "ok"])

    def test_the_sdks_timeout_fires_and_a_disconnect_cancels_the_upstream(self):
        self.upstream.scripts.put(lambda call: call.stall())
        with self.assertRaises(openai.APITimeoutError):
            # Long enough that the call has reached the provider, even on a busy machine.
            self.client(max_retries=0, timeout=4).chat.completions.create(**self.body())
        self.upstream.cancelled.get(timeout=TIMEOUT_S)
        self.upstream.scripts.put(lambda call: (call.send_events(delta("Your")), call.stall()))
        with self.client().chat.completions.create(**self.body(stream=True)) as stream:
            next(stream)
        self.upstream.cancelled.get(timeout=TIMEOUT_S)
        endings = [(record["status"], record["error_type"]) for record in self.recorded()]
        self.assertEqual(endings, [("incomplete", "caller_disconnected")] * 2)

    def test_the_id_of_a_cut_answer_leads_to_a_proof_that_says_so(self):
        response_id = uuid.uuid4().hex
        event = delta("You are") | {"id": response_id}
        self.upstream.scripts.put(lambda call: (call.send_events(event), call.stall()))
        client = self.client().with_options(base_url=f"{self.root}/r/stored/v1")
        with client.chat.completions.create(**self.body(stream=True)) as stream:
            next(stream)
        self.upstream.cancelled.get(timeout=TIMEOUT_S)
        self.recorded()

        file = self.enterContext(tempfile.TemporaryDirectory()) + "/chat.json"
        policy = Path(os.environ["CANDOR_CONFIG"]).with_name("policy")
        run("evidence", response_id, "--contents", "--out", file)
        verdict = run("verify", file, f"--trust={policy}", "--require=contents", "--verbose")
        self.assertIn("You are", verdict)
        self.assertIn("did not finish (caller_disconnected)", verdict)

    def test_a_routes_key_replaces_every_credential_of_the_caller(self):
        names = ["authorization", "x-api-key", "api-key", "x-goog-api-key"]
        for path, own, extra in (
            ("/chat/completions", {"authorization": "Bearer route-key"}, {}),
            ("/v1/messages", {"x-api-key": "route-key"}, {"anthropic-version": "2023-06-01"}),
            ("/openai/deployments/d/chat/completions", {"api-key": "route-key"}, {}),
            ("/v1beta/models/m:generateContent", {"x-goog-api-key": "route-key"}, {}),
        ):
            # A client that sends `api-key` is Azure's.
            sent = [name for name in names if name != "api-key" or name in own]
            self.send("keyed", {**dict.fromkeys(sent, "mine"), **extra}, f"{path}?key=mine&a=%20")
            seen = self.upstream.requests[-1]
            self.assertEqual(seen.path, f"{path}?a=%20")
            self.assertEqual(
                {name: seen.headers[name] for name in names if seen.headers[name]}, own
            )

    def test_a_web_page_can_neither_use_a_routes_key_nor_ingest(self):
        for origin, status in (
            ("https://page.example", 403),
            ("null", 403),
            ("http://localhost:3000", 200),
            ("app://notes", 200),
        ):
            headers = {"origin": origin}
            line = {"decision": self.prompt, "model": "m"}
            ingested = self.http.post("/v1/ingest/records", json=line, headers=headers)
            statuses = [self.send(name, headers).status_code for name in ("keyed", "main")]
            self.assertEqual([ingested.status_code, *statuses], [status, status, 200], origin)

    def test_a_decision_header_is_read_in_each_encoding(self):
        self.prompt += "-J\u00f6rg"
        quoted = "UTF-8''" + urllib.parse.quote(self.prompt)
        for value in (self.prompt.encode(), self.prompt.encode("latin-1"), quoted):
            self.assertEqual(self.send("stored", {"x-candor-decision": value}).status_code, 200)
        self.assertEqual(len(self.recorded()), 3)

    def test_rejections_reach_a_client_that_sends_its_whole_body_first(self):
        before = len(self.upstream.requests)
        websocket = {"connection": "upgrade", "upgrade": "websocket"}
        for path, body, headers, expected in (
            ("/v1/chat/completions", b" " * 30_000_000, {}, (413, "request_too_large")),
            ("/v1/chat/completions", [b" " * 1_000_000] * 30, {}, (413, "request_too_large")),
            ("/r/none/v1/chat/completions", b" " * 9_000_000, {}, (404, "unknown_route")),
            ("/v1/%2e%2e/admin", b"", {}, (400, "invalid_path")),
            ("/v1/realtime", b"", websocket, (501, "websocket_unsupported")),
        ):
            connection = http.client.HTTPConnection(self.root.removeprefix("http://"))
            self.addCleanup(connection.close)
            connection.request("POST" if body else "GET", path, body, headers)
            response = connection.getresponse()
            self.assertEqual((response.status, json.load(response)["error"]["code"]), expected)
        self.assertEqual(len(self.upstream.requests), before)

    def test_a_listing_has_a_number_but_is_no_inference(self):
        self.http.get("/v1/models", headers={"x-candor-decision": self.prompt})
        (record,) = self.recorded()
        self.assertEqual((record["method"], record["operation"]), ("GET", "/v1/models"))
        self.assertEqual(records("--decision", self.prompt, "--kind", "inference"), [])

    def test_any_id_finds_a_call_and_a_large_image_costs_only_itself(self):
        ids = [uuid.uuid4().hex for _ in range(3)]
        answer = completion("a striped cat", id=ids[1])
        self.upstream.scripts.put(lambda call: call.send_json(answer, request_id=ids[2]))
        image = {"url": "data:image/png;base64," + base64.b64encode(os.urandom(6 << 20)).decode()}
        parts = [{"type": "image_url", "image_url": image}, {"type": "text", "text": "What is it?"}]
        messages = [{"role": "user", "content": parts}]
        response = self.send("stored", {"x-request-id": ids[0]}, messages=messages)
        self.assertEqual(self.upstream.requests[-1].headers["x-request-id"], ids[0])
        events = [delta("It pur"), delta("rs.", "stop"), "[DONE]"]
        self.upstream.scripts.put(lambda call: call.send_events(*events))
        self.send("stored", stream=True)
        first, _ = self.recorded()
        self.assertEqual((first["contents"], first["category"]), ("partial", "credit"))
        for known in (*ids, response.headers["x-request-id"]):
            self.assertIn(self.prompt, run("record", "show", known))
        shown = run("record", "show", self.prompt, "--contents")
        for text in ("What is it?", "[omitted: 8388608 characters", "a striped cat", "It purrs."):
            self.assertIn(text, shown)

    def test_a_server_with_other_weights_is_recorded_as_such_and_bypasses_the_cache(self):
        other = "sha256:" + "cd" * 32

        def report(checksum):
            answer = completion(system_fingerprint=checksum)
            self.upstream.scripts.put(lambda call: call.send_json(answer))

        report(CHECKSUM)
        self.assertEqual([self.cache("own"), self.cache("own")], ["miss", "hit"])
        report(other)
        self.assertEqual(self.cache("own", seed=1), "miss")
        report(CHECKSUM)
        self.assertEqual([self.cache("own"), self.cache("own")], ["bypass", "hit"])
        self.assertEqual(self.cache("own", seed=1), "miss")
        good, _, bad, *_ = self.recorded()
        self.assertEqual((good["model_checksum"], good["hardware_class"]), (CHECKSUM, "l4"))
        self.assertEqual((bad["model_checksum"], bad["expected_checksum"]), (other, CHECKSUM))


if __name__ == "__main__":
    unittest.main()
