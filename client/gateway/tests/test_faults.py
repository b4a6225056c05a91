"""Regression tests for bugs reported in other gateways. Each docstring names the report."""

from __future__ import annotations

import json
import threading
import time
import unittest
import uuid
from typing import Any

import httpx
from gateway import Gateway, records, route, run
from upstream import Upstream


class Faults(unittest.TestCase):
    """Each test uses a unique prompt, so it starts with a cache miss."""

    @classmethod
    def setUpClass(cls) -> None:
        cls.upstream = Upstream()
        price = '[[prices]]\nmodel = "small*"\ninput = 1000\noutput = "500.0"\n'
        config = price + route("main", cls.upstream.url, cache="all", cancel_on_disconnect=False)
        cls.gateway = Gateway(config)
        cls.http = httpx.Client(base_url=cls.gateway.url, timeout=120)

    @classmethod
    def tearDownClass(cls) -> None:
        cls.gateway.stop()

    def setUp(self) -> None:
        self.prompt = uuid.uuid4().hex

    def send(self, *, path: str = "chat/completions", headers: Any = None, **fields: Any) -> Any:
        """Sends one request, keeping the order of its fields."""
        message = {"role": "user", "content": fields.pop("prompt", self.prompt)}
        body = {"model": "small", "messages": [message], **fields}
        return self.http.post(path, content=json.dumps(body), headers=headers)

    def assert_misses(self, times: int, *responses: Any) -> None:
        """Asserts how many of the responses came from the provider."""
        fresh = [response.headers["x-candor-cache"] != "hit" for response in responses]
        self.assertEqual(sum(fresh), times)

    def test_every_parameter_is_part_of_the_cache_key(self) -> None:
        """BerriAI/litellm 42400, 9844."""
        settings: list[Any] = [{}, {"num_ctx": 2048}, {"num_ctx": 4096}]
        settings += [{"reasoning_effort": effort} for effort in ("low", "medium", "high")]
        self.assert_misses(6, *(self.send(**setting) for setting in settings))

    def test_the_order_of_fields_is_not_part_of_the_cache_key(self) -> None:
        """BerriAI/litellm 40128."""
        tools = {"type": "function", "function": {"name": "f", "parameters": {"a": 1, "b": 2}}}
        reordered = {"function": {"parameters": {"b": 2, "a": 1}, "name": "f"}, "type": "function"}
        choice = {"tool_choice": "none"}
        messages = [{"role": "user", "content": self.prompt}, {"role": "tool", "content": "x"}]
        first = self.send(tools=[tools], messages=messages, **choice)
        self.assert_misses(1, first, self.send(**choice, messages=messages, tools=[reordered]))

    def test_a_cached_stream_is_replayed_byte_for_byte(self) -> None:
        """BerriAI/litellm 32068."""
        first, again = self.send(stream=True), self.send(stream=True)
        self.assert_misses(1, first, again)
        self.assertIn("reasoning_content", again.text)
        self.assertEqual(first.content, again.content)

    def test_streams_and_json_responses_are_cached_separately(self) -> None:
        """BerriAI/litellm 37652, gumieri/nenya 18."""
        for _ in range(2):
            buffered, stream = self.send(), self.send(stream=True)
            self.assertEqual(buffered.json()["choices"][0]["message"]["content"], "hello")
            self.assertTrue(stream.text.startswith("data: "))
            self.assertTrue(stream.text.endswith("data: [DONE]\n\n"))
        self.assert_misses(0, buffered, stream)

    def test_streams_of_every_api_are_cached(self) -> None:
        """BerriAI/litellm 24579."""
        for path in ("responses", "messages", "chat/completions"):
            fields = {"path": path, "stream": True, "input": self.prompt, "store": False}
            self.assert_misses(1, self.send(**fields), self.send(**fields))

    def test_saved_tokens_are_not_counted_as_bought(self) -> None:
        """BerriAI/litellm 39057."""
        responses = [self.send(), self.send()]
        self.gateway.wait_until_recorded()
        runs = [response.headers["x-candor-decision"] for response in responses]
        (paid,), (saved,) = (records("--decision", run_id) for run_id in runs)
        self.assertEqual(paid["tokens"], {"input": 3, "output": 2})
        self.assertEqual(paid["cost"], "0.004")
        self.assertEqual(saved["cost_saved"], "0.004")
        self.assertEqual(saved["tokens_saved"], {"input": 3, "output": 2})
        self.assertEqual({"cost", "tokens"} & set(saved), set())

    def test_responses_with_the_same_id_are_two_records(self) -> None:
        """BerriAI/litellm 28376."""
        headers = {"x-candor-decision": self.prompt}
        responses = [self.send(n=n, headers=headers).json()["id"] for n in (1, 2)]
        self.assertEqual(len(set(responses)), 1)
        self.gateway.wait_until_recorded()
        self.assertEqual(len(records("--decision", self.prompt)), 2)

    def test_an_interrupted_stream_is_an_error_and_is_not_cached(self) -> None:
        """gonka-ai/gonka 1722."""
        self.prompt += " break off"
        for path in ("chat/completions", "messages", "responses"):
            for _ in range(2):
                before = len(self.upstream.requests)
                fields = {"model": "small", "stream": True, "input": self.prompt}
                fields["messages"] = [{"role": "user", "content": self.prompt}]
                received = ""
                with (
                    self.assertRaises(httpx.RemoteProtocolError),
                    self.http.stream("POST", path, json=fields) as response,
                ):
                    for text in response.iter_text():
                        received += text
                self.assertIn("upstream_broke_off", received)
                self.assertEqual(len(self.upstream.requests), before + 1)

    def test_a_cached_response_has_no_headers_of_the_original_connection(self) -> None:
        """headroomlabs-ai/headroom 3024."""
        self.send(stream=True)
        again = self.send(stream=True)
        self.assertEqual(again.headers["content-type"], "text/event-stream")
        self.assertEqual(int(again.headers["content-length"]), len(again.content))
        self.assertNotIn("transfer-encoding", again.headers)

    def test_a_truncated_response_is_not_cached(self) -> None:
        """HKUDS/LightRAG 3446."""
        self.prompt += " cut short"
        self.assert_misses(
            4, self.send(), self.send(), self.send(stream=True), self.send(stream=True)
        )

    def test_a_similar_prompt_is_a_miss(self) -> None:
        """zilliztech/GPTCache 694."""
        prompts = [f"{self.prompt}: does A beat {other}" for other in ("B?", "B ?", "b?")]
        self.assert_misses(3, *(self.send(prompt=prompt) for prompt in prompts))

    def test_a_wrong_response_can_be_revoked(self) -> None:
        """vllm-project/semantic-router 1581."""
        self.prompt += " count"
        first, again = self.send(), self.send()
        self.assert_misses(1, first, again)
        fingerprint = again.headers["x-candor-fingerprint"]
        run("cache", "revoke", fingerprint, "--reason", "it was wrong")
        fresh = self.send()
        self.assert_misses(1, fresh)
        self.assertNotEqual(fresh.json()["choices"], first.json()["choices"])
        self.assertIn("read_hit", run("auditlog", fingerprint, "--output", "json"))

        self.assertEqual(self.send().json()["choices"], fresh.json()["choices"])
        run("cache", "reinstate", fingerprint, "--reason", "it was right")
        self.assertEqual(self.send().json()["choices"], fresh.json()["choices"])

    def test_identical_concurrent_calls_reach_the_provider_once(self) -> None:
        """Daily-Nerd/daimon 532."""
        self.prompt += " be slow"
        before, responses = len(self.upstream.requests), []
        threads = [threading.Thread(target=lambda: responses.append(self.send())) for _ in range(8)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        self.assertEqual(len(self.upstream.requests), before + 1)
        self.assert_misses(1, *responses)

    def test_a_response_is_cached_after_a_client_timeout_and_can_be_refreshed(self) -> None:
        """Daily-Nerd/daimon 532."""
        self.prompt += " be slow, count"
        before = len(self.upstream.requests)
        with self.assertRaises(httpx.ReadTimeout):
            self.http.post(
                "chat/completions",
                json={"model": "small", "messages": [{"role": "user", "content": self.prompt}]},
                timeout=httpx.Timeout(120, read=0.5),
            )
        cached = self.send()
        self.assertEqual(len(self.upstream.requests), before + 1)
        fresh = self.send(headers={"cache-control": "no-cache"})
        self.assertNotEqual(fresh.json()["choices"], cached.json()["choices"])
        # The response is cached only after it is returned.
        deadline = time.monotonic() + 60
        while (latest := self.send().json()["choices"]) != fresh.json()["choices"]:
            self.assertLess(time.monotonic(), deadline, latest)
        self.assert_misses(0, self.send())

    def test_a_new_model_version_invalidates_the_cache_and_a_rollback_does_not_end_it(self) -> None:
        """opensanctions/opensanctions 4956."""
        model, seen = f"changing-{self.prompt}", []
        self.prompt += " count"
        for version in ("2026-01", "2026-02", "2026-01", "2026-02"):
            self.upstream.version = version
            # The first response of a version invalidates the previous version's results.
            self.send(model=model, prompt=uuid.uuid4().hex)
            first, again = self.send(model=model), self.send(model=model)
            # A supersession can still be under way, and cost one more miss.
            if again.headers["x-candor-cache"] != "hit":
                again = self.send(model=model)
            self.assertEqual(again.headers["x-candor-cache"], "hit")
            self.assertEqual(again.json()["model"], f"{model}-{version}")
            if len(seen) < 3:
                self.assertEqual(first.headers["x-candor-cache"], "miss")
            seen.append(version)
            if len(seen) == 1:
                original = again.headers["x-candor-fingerprint"]
        self.assertIn("cache.supersede", run("auditlog", original, "--output", "json"))


if __name__ == "__main__":
    unittest.main()
