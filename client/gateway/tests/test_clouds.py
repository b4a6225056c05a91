"""Tests boto3 and the clients of Vertex AI, and the results of batches and background calls."""

from __future__ import annotations

import json
import os
import time
import unittest
import uuid
from typing import Any
from unittest import mock

import anthropic
import boto3
import httpx
import openai
from botocore.config import Config
from botocore.exceptions import ClientError, EventStreamError
from cloud_mocks import CLAUDE, REGION, ROLE, Clouds
from gateway import Gateway, records, route, run
from google import genai
from google.oauth2.credentials import Credentials
from scripted import completion

HAIKU = "global.anthropic.claude-haiku-4-5-20251001-v1:0"
USED = {"status": "ok", "tokens": {"input": 1000, "output": 100}, "cost": "0.0015"}


def setUpModule() -> None:
    Case.clouds = Clouds()
    url = f"http://{Case.clouds.address}"
    variables = {
        name: value for name, value in os.environ.items() if not name.startswith(("AWS", "GOOGLE"))
    } | {
        "AWS_ACCESS_KEY_ID": ROLE.access_key,
        "AWS_SECRET_ACCESS_KEY": ROLE.secret_key,
        "AWS_SESSION_TOKEN": ROLE.token,
        # Both lead to the mock, so that no request can reach a real token server.
        "GCE_METADATA_HOST": Case.clouds.address,
        "GCE_METADATA_IP": Case.clouds.address,
        "HOME": os.devnull,
    }
    environment = mock.patch.dict(os.environ, variables, clear=True)
    environment.start()
    unittest.addModuleCleanup(environment.stop)
    Case.gateway = Gateway(
        route("aws", url, identity="aws", region=REGION, price_list="aws", store_content=True)
        + route("vertex", url, identity="google", price_list="google")
        + route("openai", f"{url}/v1", price_list="openai")
    )
    unittest.addModuleCleanup(Case.gateway.stop)


class Case(unittest.TestCase):
    clouds: Clouds
    gateway: Gateway

    def setUp(self) -> None:
        self.decision = uuid.uuid4().hex
        self.headers = {"x-candor-decision": self.decision}

    def url(self, name: str) -> str:
        return f"{self.gateway.url.removesuffix('/v1')}/r/{name}"

    def assert_records(self, *expected: dict[str, Any], search: tuple[str, ...] = ()) -> None:
        """Checks some fields of each record, oldest first. `None` means that one is absent."""
        self.gateway.wait_until_recorded()
        found = records(*(search or ("--decision", self.decision)))[::-1]
        self.assertEqual(len(found), len(expected), found)
        for record, fields in zip(found, expected, strict=True):
            self.assertEqual({name: record.get(name) for name in fields}, fields, record)


class Bedrock(Case):
    def setUp(self) -> None:
        super().setUp()
        self.client = boto3.client(
            "bedrock-runtime",
            endpoint_url=self.url("aws"),
            region_name="us-east-1",
            aws_access_key_id="caller",
            aws_secret_access_key=uuid.uuid4().hex,
            aws_session_token=uuid.uuid4().hex,
            config=Config(retries={"total_max_attempts": 1}),
        )
        self.client.meta.events.register(
            "before-send", lambda request, **_: request.headers.update(self.headers)
        )

    def ask(self, text: str) -> dict[str, Any]:
        return {"modelId": HAIKU, "messages": [{"role": "user", "content": [{"text": text}]}]}

    def test_converse_and_invoke_are_signed_again_plain_and_streamed(self) -> None:
        reply = self.client.converse(**self.ask("Hi"))
        self.assertEqual(reply["output"]["message"]["content"], [{"text": "hello"}])
        self.assertEqual(len(list(self.client.converse_stream(**self.ask("Hi"))["stream"])), 4)
        native = {"modelId": HAIKU, "body": json.dumps({"anthropic_version": "v", "messages": []})}
        self.assertEqual(json.load(self.client.invoke_model(**native)["body"]), CLAUDE)
        chunks = self.client.invoke_model_with_response_stream(**native)["body"]
        self.assertEqual(len(list(chunks)), 6)
        arn = f"arn:aws:bedrock:{REGION}::foundation-model/amazon.titan-embed-text-v2:0"
        self.client.invoke_model(modelId=arn, body="{}")
        converse = USED | {"operation": "converse", "model": HAIKU, "provider_region": REGION}
        invoke = converse | {"operation": "invoke"}
        embedding = {"status": "ok", "model": arn, "tokens": {"input": 8}}
        self.assert_records(converse, converse, invoke, invoke, embedding)

    def test_guardrails_and_mantle_are_signed_for_their_own_services(self) -> None:
        for text in ("Hi", "block"):
            self.client.apply_guardrail(
                guardrailIdentifier="g",
                guardrailVersion="1",
                source="INPUT",
                content=[{"text": {"text": text}}],
            )
        mantle = anthropic.AnthropicBedrockMantle(
            base_url=self.url("aws") + "/anthropic", aws_region=REGION, default_headers=self.headers
        )
        mantle.messages.create(model=HAIKU, max_tokens=9, messages=[])
        self.assert_records({"status": "ok", "model": None}, {"status": "refused"}, USED)

    def test_failures_reach_the_caller_and_are_recorded_as_what_they_are(self) -> None:
        self.client.converse(**self.ask("block"))
        with self.assertRaisesRegex(ClientError, "ValidationException"):
            self.client.converse(**self.ask("fail"))
        for text, error in [("fail", "throttlingException"), ("break off", "upstream_broke_off")]:
            with self.assertRaisesRegex(EventStreamError, error):
                list(self.client.converse_stream(**self.ask(text))["stream"])
        with self.assertRaisesRegex(ClientError, "AccessDeniedException"):
            self.client.list_async_invokes()
        self.assert_records(
            {"status": "refused", "finish_reasons": ["guardrail_intervened"]},
            {"status": "error", "error_type": "ValidationException"},
            {"status": "error", "error_type": "throttlingException"},
            {"status": "incomplete", "error_type": "upstream_broke_off"},
        )

    def test_a_tool_record_has_its_person_status_and_erasable_contents(self) -> None:
        person = self.headers["x-candor-person"] = uuid.uuid4().hex
        tool = {"toolSpec": {"name": "weather", "inputSchema": {"json": {}}}}
        request = self.ask("Hi") | {"toolConfig": {"tools": [tool]}}
        request["messages"].append(self.client.converse(**request)["output"]["message"])
        result = {"toolUseId": "use-1", "content": [{"text": "drizzle"}], "status": "success"}
        request["messages"].append({"role": "user", "content": [{"toolResult": result}]})
        self.client.converse(**request)
        expected = {"tool": "weather", "status": "ok"}
        self.assert_records(expected, search=("--person", person, "--kind", "tool"))
        shown = run("record", "show", self.decision, "--contents")
        self.assertRegex(shown, r"arguments.*\s.*Ulm")


class Vertex(Case):
    def test_claude_and_embeddings_get_a_refreshed_token(self) -> None:
        client = anthropic.AnthropicVertex(
            base_url=self.url("vertex/v1"),
            region="global",
            project_id="bank",
            access_token=uuid.uuid4().hex,
            default_headers=self.headers,
        )
        request: Any = {"model": "claude-haiku-4-5@20251001", "max_tokens": 9}
        hello, broken = ([{"role": "user", "content": text}] for text in ["Hi", "break off"])
        self.assertEqual(client.messages.create(messages=hello, **request).id, CLAUDE["id"])
        with client.messages.stream(messages=hello, **request) as stream:
            self.assertEqual(stream.get_final_text(), "hello")
        with self.assertRaisesRegex(anthropic.APIError, "upstream_broke_off"):
            list(client.messages.create(messages=broken, stream=True, **request))
        tokens = self.clouds.tokens
        time.sleep(1)  # The token expires.
        google = genai.Client(
            vertexai=True,
            project="bank",
            location="europe-west4",
            credentials=Credentials("unused"),
            http_options={"base_url": self.url("vertex"), "headers": self.headers},
        )
        google.models.embed_content(model="text-embedding-005", contents="Hi")
        self.assertGreater(self.clouds.tokens, tokens)
        claude = USED | {
            "operation": "messages",
            "model": request["model"],
            "provider_region": "global",
        }
        embedding = {"status": "ok", "tokens": {"input": 8}, "provider_region": "europe-west4"}
        self.assert_records(claude, claude, {"status": "incomplete"}, embedding)


class Stored(Case):
    def setUp(self) -> None:
        super().setUp()
        self.client = openai.OpenAI(base_url=self.url("openai/v1"), api_key="unused")
        self.model = f"m-{self.decision}"

    def restart(self) -> None:
        self.gateway.stop()
        self.gateway.start()

    def test_a_background_response_gets_its_result_once_in_the_case_that_started_it(self) -> None:
        name = f"resp_{self.decision}"
        queued = {"id": name, "model": "gpt-4o-mini", "background": True, "status": "queued"}
        done = queued | {"status": "completed", "usage": {"input_tokens": 1_000_000}}
        self.clouds.stored["/v1/responses"] = json.dumps(queued)
        self.client.responses.create(
            model="gpt-4o-mini", background=True, extra_headers=self.headers
        )
        for body in [queued, done, done]:
            self.clouds.stored[f"/v1/responses/{name}"] = json.dumps(body)
            self.client.responses.retrieve(name)
        self.restart()
        self.client.responses.retrieve(name)
        self.assert_records(
            {"status": "incomplete", "cost": None},
            {"status": "ok", "cost": "0.15"},
            search=("--decision", self.decision, "--kind", "inference"),
        )

    def test_each_result_of_a_batch_is_recorded_once(self) -> None:
        body = completion(object="chat.completion", model=self.model, usage={"prompt_tokens": 7})
        message = CLAUDE | {"id": f"msg-{self.decision}", "model": self.model}
        lines = [
            {"custom_id": "a", "response": {"body": body | {"id": f"c-{self.decision}"}}},
            {"custom_id": "b", "response": None, "error": {"code": "batch_expired"}},
        ]
        self.clouds.stored["/v1/files/f/content"] = "\n".join(map(json.dumps, lines))
        results = json.dumps({"custom_id": "a", "result": {"message": message}})
        self.clouds.stored["/v1/messages/batches/b/results"] = f"{results}\n"
        for _ in range(2):
            self.client.files.content("f").read()
            httpx.get(self.url("openai/v1/messages/batches/b/results")).raise_for_status()
        batch = {"status": "ok", "service_tier": "batch", "price_source": "unknown"}
        self.assert_records(
            batch | {"tokens": {"input": 7}},
            batch | {"tokens": USED["tokens"]},
            search=("--model", self.model),
        )

    def test_an_unknown_request_has_an_unknown_outcome_and_telemetry_is_not_forwarded(self) -> None:
        self.clouds.stored["/v1/invented"] = self.clouds.stored["/v1/logs"] = "{}"
        for path, status in [("invented", 200), ("logs", 404)]:
            reply = httpx.post(self.url(f"openai/v1/{path}"), json={}, headers=self.headers)
            self.assertEqual(reply.status_code, status)
        search = ("--decision", self.decision, "--kind", "api_call")
        self.assert_records({"status": "unknown", "operation": "/v1/invented"}, search=search)


if __name__ == "__main__":
    unittest.main()
