"""Tests unmodified provider clients through the gateway, with only their `base_url` changed."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import unittest
import uuid
from pathlib import Path
from typing import Any

import anthropic
import openai
from gateway import Gateway, records, route, run
from langchain_openai import ChatOpenAI, OpenAIEmbeddings
from llama_index.core.base.llms.types import ChatMessage
from llama_index.llms.openai_like import OpenAILike
from pydantic import BaseModel
from upstream import Upstream


class Location(BaseModel):
    """The schema of a structured output."""

    city: str


def tool(name: str) -> Any:
    """Returns a tool definition."""
    return {"type": "function", "function": {"name": name, "parameters": {}}}


class Clients(unittest.TestCase):
    """Each test uses a unique prompt, so it starts with a cache miss."""

    @classmethod
    def setUpClass(cls) -> None:
        cls.upstream = Upstream()
        cls.gateway = Gateway(route("main", cls.upstream.url, cache="all"))
        cls.openai = openai.OpenAI(api_key="secret-key", base_url=cls.gateway.url)
        cls.anthropic = anthropic.Anthropic(api_key="secret-key", base_url=cls.gateway.url)

    @classmethod
    def tearDownClass(cls) -> None:
        cls.gateway.stop()

    def setUp(self) -> None:
        self.prompt = uuid.uuid4().hex
        self.messages = [{"role": "user", "content": self.prompt}]
        self.before = len(self.upstream.requests)

    def upstream_calls(self) -> int:
        """Counts the requests that reached the provider during this test."""
        return len(self.upstream.requests) - self.before

    def test_openai(self) -> None:
        create = self.openai.chat.completions.create
        parse = self.openai.chat.completions.parse
        for _ in range(2):
            response = create(model="small", messages=self.messages)
            self.assertEqual(response.choices[0].message.content, "hello")
            chunks = create(model="small", messages=self.messages, stream=True)
            deltas = [chunk.choices[0].delta.content for chunk in chunks]
            self.assertEqual(deltas, ["he", "llo", None])
            reply = self.openai.responses.create(model="small", input=self.prompt, store=False)
            self.assertEqual(reply.output_text, "hello")
            vector = self.openai.embeddings.create(model="small", input=self.prompt)
            self.assertEqual(vector.data[0].embedding, [1.0, 2.0])
            location = parse(model="small", messages=self.messages, response_format=Location)
            self.assertEqual(location.choices[0].message.parsed, Location(city="Bonn"))
        self.assertEqual(self.upstream_calls(), 5)
        self.assertEqual([model.id for model in self.openai.models.list()], ["small"])

    def test_anthropic(self) -> None:
        request: Any = {"model": "small", "max_tokens": 9, "messages": self.messages}
        for _ in range(2):
            reply = self.anthropic.messages.create(**request)
            self.assertEqual(reply.content[0].text, "hello")
            with self.anthropic.messages.stream(**request) as events:
                self.assertEqual(events.get_final_text(), "hello")
        self.assertEqual(self.upstream_calls(), 2)

    def test_langchain(self) -> None:
        settings: Any = {"model": "small", "base_url": self.gateway.url, "api_key": "secret-key"}
        chat = ChatOpenAI(**settings)
        # Otherwise LangChain downloads a tokenizer.
        vectors = OpenAIEmbeddings(**settings, check_embedding_ctx_length=False)
        for _ in range(2):
            self.assertEqual(chat.invoke(self.prompt).content, "hello")
            reply = [str(chunk.content) for chunk in chat.stream(self.prompt)]
            self.assertEqual("".join(reply), "hello")
            self.assertEqual(vectors.embed_query(self.prompt), [1.0, 2.0])
            location = chat.with_structured_output(Location).invoke(self.prompt)
            self.assertEqual(location, Location(city="Bonn"))
        self.assertEqual(self.upstream_calls(), 4)
        tool_reply = chat.bind_tools([tool("weather")]).invoke(self.prompt)
        self.assertEqual(tool_reply.tool_calls[0]["name"], "weather")

    def test_llama_index(self) -> None:
        llm = OpenAILike(
            model="small", api_base=self.gateway.url, api_key="secret-key", is_chat_model=True
        )
        messages = [ChatMessage(role="user", content=self.prompt)]
        for _ in range(2):
            self.assertEqual(llm.chat(messages).message.content, "hello")
            *_, last = llm.stream_chat(messages)
            self.assertEqual(last.message.content, "hello")
        self.assertEqual(self.upstream_calls(), 2)

    def test_openai_for_node(self) -> None:
        if "npm" in os.environ.get("CANDOR_CI_WAIVE", "").split(","):
            self.skipTest("waived: npm")
        folder = os.environ["NODE_FOLDER"]
        script = shutil.copy(Path(__file__).with_name("client.mjs"), folder)
        command = ["node", script, self.gateway.url, self.prompt]
        process = subprocess.run(command, capture_output=True, text=True, check=False)
        self.assertEqual(process.returncode, 0, process.stderr)
        self.assertEqual(json.loads(process.stdout), ["hello", "hello", "1,2"] * 2 + ["weather"])
        self.assertEqual(self.upstream_calls(), 4)

    def test_a_run_with_tools_becomes_one_tree_without_trace_headers(self) -> None:
        create = self.openai.chat.completions.with_raw_response.create
        tools = [tool("weather"), tool("traffic")]
        messages: list[Any] = list(self.messages)
        runs = []
        for _ in range(3):
            response = create(model="small", messages=messages, tools=tools)
            runs.append(response.headers["x-candor-decision"])
            reply = response.parse().choices[0].message
            messages.append(reply.model_dump(exclude_none=True))
            for call in reply.tool_calls or []:
                result = {"role": "tool", "tool_call_id": call.id, "content": "bad"}
                messages.append(result)
        self.assertEqual(reply.content, "hello")
        self.assertEqual(len(set(runs)), 1)
        self.gateway.wait_until_recorded()
        timeline = run("record", "show", runs[0])
        steps = timeline.split("Cached model responses")[0].splitlines()
        steps = [line[24:].split("   (")[0] for line in steps if "   (entry" in line]
        expected = [
            "called model small",
            "  called tool weather: unknown",
            "  called model small",
            "    called tool traffic: unknown",
            "  called model small",
        ]
        self.assertEqual(steps, expected, timeline)
        self.assertNotIn("secret-key", timeline)

    def test_stream_tokens_are_counted_without_changing_the_stream(self) -> None:
        create = self.openai.chat.completions.with_raw_response.create
        for _ in range(2):
            response = create(model="small", messages=self.messages, stream=True)
            chunks = list(response.parse())
            self.assertTrue(all(chunk.choices for chunk in chunks))
            self.gateway.wait_until_recorded()
            run_id = response.headers["x-candor-decision"]
            (record,) = records("--decision", run_id, "--kind", "inference")
            field = "tokens" if response.headers["x-candor-cache"] == "miss" else "tokens_saved"
            self.assertEqual(record[field], {"input": 3, "output": 2})
        self.assertEqual(self.upstream_calls(), 1)
        options = {"include_usage": True}
        chunks = create(
            model="small", messages=self.messages, stream=True, stream_options=options
        ).parse()
        self.assertEqual([chunk.usage.total_tokens for chunk in chunks if chunk.usage], [5])

    def test_clients_can_parse_the_errors(self) -> None:
        def client(path: str) -> openai.OpenAI:
            url = self.gateway.url.replace("/v1", path)
            return openai.OpenAI(api_key="k", base_url=url, max_retries=0)

        with self.assertRaises(openai.NotFoundError) as missing:
            client("/r/nowhere/v1").models.list()
        self.assertEqual(missing.exception.code, "unknown_route")
        with self.assertRaises(openai.APIStatusError) as too_long:
            client("/v1").embeddings.create(model="small", input="x" * (33 << 20))
        self.assertEqual(too_long.exception.status_code, 413)
        headers = {"x-candor-decision": "fingerprint:7"}
        with self.assertRaises(openai.BadRequestError) as invalid:
            client("/v1").models.list(extra_headers=headers)
        self.assertEqual(invalid.exception.code, "invalid_header")
        with self.assertRaises(openai.InternalServerError) as failed:
            client("/v1").responses.create(model="small", input="fail")
        self.assertEqual(failed.exception.code, "broken")


if __name__ == "__main__":
    unittest.main()
