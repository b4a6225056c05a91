"""Tests the SDKs of Azure OpenAI, Gemini, Ollama and OpenAI Agents, and their calls' records."""

from __future__ import annotations

import tempfile
import unittest
import uuid
from pathlib import Path
from typing import Any

import agents
import httpx
import ollama
import openai
from gateway import Gateway, records, route
from google import genai
from provider_mocks import KEY, Providers

# Otherwise the SDK sends its traces to OpenAI.
agents.set_tracing_disabled(True)

PRICES = """[[prices]]
model = "m-*"
input = 0.02
cached_input = 0.01
cache_write = 0.04
output = 1
"""


def weather(city: str) -> str:
    """Returns the weather in a city."""
    return f"rain in {city}"


def setUpModule() -> None:
    folder = tempfile.TemporaryDirectory()
    unittest.addModuleCleanup(folder.cleanup)
    key_file = Path(folder.name, "key")
    key_file.write_text(KEY)
    Case.upstream = Providers()
    settings = {"cache": "deterministic", "key_file": str(key_file)}
    paths = {"azure": "", "gemini": "", "ollama": "", "openai": "/v1"}
    routes = [route(name, Case.upstream.url + path, **settings) for name, path in paths.items()]
    Case.gateway = Gateway(PRICES + "".join(routes))
    unittest.addModuleCleanup(Case.gateway.stop)


class Case(unittest.TestCase):
    """Each test uses its own model name, so it starts with a cache miss and finds its records."""

    upstream: Providers
    gateway: Gateway

    def setUp(self) -> None:
        self.model = f"m-{uuid.uuid4().hex}"
        self.messages: list[Any] = [{"role": "user", "content": "Hi"}]
        self.calls_before = self.upstream.calls

    def url(self, name: str) -> str:
        """Returns the base URL of a route."""
        return f"{self.gateway.url.removesuffix('/v1')}/r/{name}"

    def inferences(self) -> list[Any]:
        """Returns this test's inference records, in the order of the calls."""
        self.gateway.wait_until_recorded()
        found = records("--model", self.model, "--kind", "inference")
        return sorted(found, key=lambda record: record["source_seq"])

    def assert_fields(self, record: Any, **expected: Any) -> None:
        """Checks some fields of a record. `None` means that the field is absent."""
        self.assertEqual({name: record.get(name) for name in expected}, expected, record)

    def assert_misses_then_hits(self, *expected: dict[str, Any]) -> None:
        """Checks the records of a list of calls that was made twice."""
        found = self.inferences()
        self.assertEqual(self.upstream.calls - self.calls_before, len(expected))
        misses, hits = found[: len(expected)], found[len(expected) :]
        for fields, miss, hit in zip(expected, misses, hits, strict=True):
            self.assert_fields(miss, status="ok", served_from=None, **fields)
            saved = {"tokens": None, "tokens_saved": miss.get("tokens"), "cost": None}
            self.assert_fields(hit, status="ok", served_from="exact", **(fields | saved))
            self.assertEqual(hit["output_hash"], miss["output_hash"])

    def assert_runs(self, *tools: str) -> None:
        """Checks that each run has a call for its tool, the tool's result, and a call after it."""
        found, results = self.inferences(), records("--kind", "tool")
        for tool, first, second in zip(tools, found[::2], found[1::2], strict=True):
            self.assert_fields(first, status="ok", requested_tools=[tool], served_from=None)
            self.assert_fields(second, status="ok", requested_tools=None)
            self.assertEqual(second["trace_id"], first["trace_id"])
            (result,) = [item for item in results if item.get("trace_id") == first["trace_id"]]
            self.assert_fields(result, tool=tool, parent_span_id=first["span_id"], status="unknown")
        self.assertEqual(len({record["trace_id"] for record in found}), len(tools))

    def assert_endings(self, *expected: tuple[str, str]) -> None:
        """Checks the status and error type of each call."""
        endings = [(record["status"], record.get("error_type")) for record in self.inferences()]
        self.assertEqual(endings, list(expected))


class Azure(Case):
    def setUp(self) -> None:
        super().setUp()
        self.client = openai.AzureOpenAI(
            azure_endpoint=self.url("azure"), api_key="unused", api_version="2024-10-21"
        )
        self.request: Any = {"model": self.model, "messages": self.messages, "temperature": 0}

    def test_plain_and_streamed_calls_miss_and_then_hit(self) -> None:
        v1 = openai.OpenAI(base_url=f"{self.url('azure')}/openai/v1/", api_key="unused")
        for _ in range(2):
            for client in (self.client, v1):
                create = client.chat.completions.create
                self.assertEqual(create(**self.request).choices[0].message.content, "hello")
                first, *chunks = create(**self.request, stream=True)
                self.assertEqual((first.id, first.choices), ("", []))
                self.assertEqual([c.choices[0].delta.content for c in chunks], ["he", "llo", None])
        fields = {
            "operation": "chat",
            "observed_model": f"{self.model}-2024-11-20",
            "system_fingerprint": "fp_1",
            "finish_reasons": ["stop"],
            "tokens": {"input": 30, "output": 2},
            "cost": "0.0000026",
        }
        self.assert_misses_then_hits(*[fields] * 4)

    def test_a_streamed_tool_call_finds_its_result(self) -> None:
        function = {"name": "weather", "parameters": {}, "strict": True}
        self.request["tools"] = [{"type": "function", "function": function}]
        with self.client.chat.completions.stream(**self.request) as stream:
            (call,) = stream.get_final_completion().choices[0].message.tool_calls
        self.messages.append({"role": "assistant", "tool_calls": [call.to_dict()]})
        self.messages.append({"role": "tool", "tool_call_id": call.id, "content": "rain"})
        self.client.chat.completions.create(**self.request)
        self.assert_runs("weather")

    def test_filtered_output_and_a_random_seed_are_not_cached(self) -> None:
        blocked = self.request | {"messages": [{"role": "user", "content": "be blocked"}]}
        for _ in range(2):
            list(self.client.chat.completions.create(**blocked, stream=True))
            self.client.chat.completions.create(model=self.model, messages=self.messages, seed=-1)
        self.assertEqual(self.upstream.calls - self.calls_before, 4)
        self.assert_endings(*[("refused", "content_filter"), ("ok", None)] * 2)


class Gemini(Case):
    def setUp(self) -> None:
        super().setUp()
        options: Any = {"base_url": self.url("gemini")}
        self.client = genai.Client(vertexai=False, api_key="unused", http_options=options)
        self.request: Any = {"model": self.model, "config": {"temperature": 0}}

    def test_plain_and_streamed_calls_miss_and_then_hit(self) -> None:
        models = self.client.models
        # The SDK always asks for server-sent events. Without `alt=sse` the stream is an array.
        url = f"{self.url('gemini')}/v1beta/models/{self.model}:streamGenerateContent?key=unused"
        body = {"contents": [{"parts": [{"text": "Hi"}]}], "generationConfig": {"seed": 7}}
        for _ in range(2):
            self.assertEqual(models.generate_content(**self.request, contents="Hi").text, "hello")
            chunks = models.generate_content_stream(**self.request, contents="Hi")
            self.assertEqual([chunk.text for chunk in chunks], ["he", "llo"])
            self.assertEqual(len(httpx.post(url, json=body, timeout=None).json()), 2)
            (vector,) = models.embed_content(model=self.model, contents="Hi").embeddings
            self.assertEqual(vector.values, [1.0, 2.0])
        fields = {
            "operation": "generate_content",
            "observed_model": f"{self.model}-001",
            "finish_reasons": ["STOP"],
            "tokens": {"input": 30, "output": 5, "reasoning": 3},
            "cost": "0.0000056",
        }
        self.assert_misses_then_hits(fields, fields, fields, {"operation": "embeddings"})

    def test_automatic_function_calls_find_their_results_without_ids(self) -> None:
        self.request["config"]["tools"] = [weather]
        chat = self.client.chats.create(**self.request)
        self.assertEqual(chat.send_message("Hi").text, "hello")
        *_, last = self.client.chats.create(**self.request).send_message_stream("Hi")
        self.assertEqual(last.text, "llo")
        self.assert_runs("weather", "weather")

    def test_failures_after_status_200_reach_the_sdk_and_the_record(self) -> None:
        models = self.client.models
        blocked = models.generate_content(**self.request, contents="be blocked")
        self.assertEqual(blocked.prompt_feedback.block_reason, "PROHIBITED_CONTENT")
        for prompt, message in [("fail", "overloaded"), ("break off", "upstream_broke_off")]:
            with self.assertRaisesRegex(genai.errors.ServerError, message):
                list(models.generate_content_stream(**self.request, contents=prompt))
        # Counting tokens is not an inference.
        self.assertEqual(models.count_tokens(model=self.model, contents="Hi").total_tokens, 30)
        self.assert_endings(
            ("refused", "content_filter"),
            ("error", "UNAVAILABLE"),
            ("incomplete", "upstream_broke_off"),
        )


class Ollama(Case):
    def setUp(self) -> None:
        super().setUp()
        self.client = ollama.Client(host=self.url("ollama"))
        self.request: Any = {"model": self.model, "options": {"temperature": 0}}

    def test_plain_and_streamed_calls_miss_and_then_hit(self) -> None:
        client = self.client
        self.assertEqual([model.model for model in client.list().models], ["small"])
        self.calls_before += 1
        for _ in range(2):
            reply = client.chat(**self.request, messages=self.messages)
            self.assertEqual(reply.message.content, "hello")
            lines = client.chat(**self.request, messages=self.messages, stream=True)
            self.assertEqual([line.message.content for line in lines], ["he", "llo", ""])
            # Without the SDK, streaming is the default.
            body = self.request | {"prompt": "Hi"}
            stream = httpx.post(f"{self.url('ollama')}/api/generate", json=body, timeout=None)
            self.assertEqual(stream.headers["content-type"], "application/x-ndjson")
            self.assertEqual(client.generate(**body).response, "hello")
            self.assertEqual(client.embed(self.model, "Hi").embeddings, [[1.0, 2.0]])
        fields = {"finish_reasons": ["stop"], "tokens": {"input": 30, "output": 2}}
        chat, generate = fields | {"operation": "chat"}, fields | {"operation": "completions"}
        embed = {"operation": "embeddings", "tokens": {"input": 8}, "cost": "0.00000016"}
        self.assert_misses_then_hits(chat, chat, generate, generate, embed)

    def test_tool_calls_find_their_results_without_ids(self) -> None:
        request = self.request | {"tools": [weather]}
        for is_stream in (False, True):
            reply = self.client.chat(**request, messages=self.messages, stream=is_stream)
            turn, *_ = [line.message for line in reply] if is_stream else [reply.message]
            content = weather(**turn.tool_calls[0].function.arguments)
            result = {"role": "tool", "tool_name": "weather", "content": content}
            reply = self.client.chat(**request, messages=[*self.messages, turn, result])
            self.assertEqual(reply.message.content, "hello")
        self.assert_runs("weather", "weather")

    def test_failures_after_status_200_reach_the_sdk_and_the_record(self) -> None:
        for prompt, message in [("fail", "runner stopped"), ("break off", "upstream_broke_off")]:
            with self.assertRaisesRegex(ollama.ResponseError, message):
                list(self.client.generate(**self.request, prompt=prompt, stream=True))
        self.assert_endings(("error", "provider_error"), ("incomplete", "upstream_broke_off"))


class Agents(Case, unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self) -> None:
        self.client = openai.AsyncOpenAI(base_url=f"{self.url('openai')}/v1", api_key="unused")
        self.addAsyncCleanup(self.client.close)
        agents.set_default_openai_client(self.client, use_for_tracing=False)

    async def run_plain_and_streamed(self, *tools: Any) -> None:
        """Runs an agent in both ways."""
        settings = agents.ModelSettings(temperature=0, store=False)
        agent = agents.Agent("clerk", model=self.model, model_settings=settings, tools=list(tools))
        self.assertEqual((await agents.Runner.run(agent, "Hi")).final_output, "hello")
        run = agents.Runner.run_streamed(agent, "Hi")
        async for _ in run.stream_events():
            pass
        self.assertEqual(run.final_output, "hello")

    async def test_plain_and_streamed_runs_miss_and_then_hit(self) -> None:
        for _ in range(2):
            await self.run_plain_and_streamed()
        cached = {"provider_cached": 10, "cache_written": 4}
        fields = {
            "operation": "responses",
            "observed_model": f"{self.model}-2026-01",
            "finish_reasons": ["completed"],
            "tokens": {"input": 30, "output": 5, "reasoning": 3, **cached},
            "cost": "0.00000558",
        }
        self.assert_misses_then_hits(fields, fields)

    async def test_function_and_shell_calls_are_recorded_and_never_replayed(self) -> None:
        await self.run_plain_and_streamed(agents.function_tool(weather))
        for _ in range(2):
            await self.run_plain_and_streamed(agents.ShellTool(executor=lambda _: "Monday"))
        self.assert_runs("weather", "weather", *["shell"] * 4)

    async def test_image_and_audio_calls_name_their_model(self) -> None:
        await self.client.images.generate(model=self.model, prompt="A cat")
        await self.client.audio.transcriptions.create(model=self.model, file=("a.wav", b"RIFF"))
        await self.client.audio.speech.create(model=self.model, voice="alloy", input="Hi")
        found = [(record["operation"], record["status"]) for record in self.inferences()]
        self.assertEqual(found, [("images", "ok"), ("transcriptions", "ok"), ("speech", "ok")])


if __name__ == "__main__":
    unittest.main()
