"""Tests what becomes of OTLP exports. `instrumented.py` and `coding_agents.py` use real senders."""

from __future__ import annotations

import gzip
import json
import subprocess
import unittest
import uuid
from typing import Any

import httpx
from gateway import TIMEOUT_S, Gateway, records, route, run
from google.rpc.status_pb2 import Status
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import ExportLogsServiceRequest
from scripted import Scripted, completion

PRICES = '[[prices]]\nmodel = "m*"\ninput = 1\noutput = 1\n'


def listed(attributes: dict[str, str]) -> list[Any]:
    return [{"key": key, "value": {"stringValue": text}} for key, text in attributes.items()]


class Telemetry(unittest.TestCase):
    """Each test has its own gateway and case."""

    def setUp(self) -> None:
        self.case, self.upstream = uuid.uuid4().hex, Scripted()
        settings = route("main", self.upstream.url + "/v1") + PRICES
        self.gateway = Gateway("store_ingested_content = true\n" + settings)
        self.addCleanup(self.gateway.stop)

    def post(self, path: str, body: Any) -> None:
        url, headers = self.gateway.url + path, {"x-candor-decision": self.case}
        httpx.post(url, json=body, headers=headers, timeout=TIMEOUT_S).raise_for_status()

    def export(self, *spans: dict[str, str]) -> None:
        numbered = [
            {"traceId": self.case, "spanId": f"{number:016x}", "attributes": listed(attributes)}
            for number, attributes in enumerate(spans, 1)
        ]
        self.post("/traces", {"resourceSpans": [{"scopeSpans": [{"spans": numbered}]}]})

    def grpc(self, service: str, body: bytes) -> str:
        """Calls `Export`, and returns the response's headers and trailers."""
        host = self.gateway.url.removesuffix("/v1")
        command = ["curl", "-sS", "--http2-prior-knowledge", "-D", "-", "-o", "/dev/null"]
        command += ["-H", "content-type: application/grpc", "-H", "grpc-encoding: gzip"]
        command += ["--data-binary", "@-", f"{host}/opentelemetry.proto.collector.{service}/Export"]
        return subprocess.run(command, input=body, capture_output=True, check=True).stdout.decode()

    def test_a_call_counts_once_across_the_proxy_a_restart_and_an_upgrade(self) -> None:
        # Version 0.1.0 recorded a retrieval like this.
        earlier = {"capture": "telemetry", "model": "none", "operation": "retriever"}
        path = self.gateway.folder / "earlier.json"
        path.write_text(json.dumps(earlier | {"trace_id": self.case, "span_id": f"{1:016x}"}))
        run("record", "add", self.case, "--kind", "inference", "--json", str(path))
        spans = [{"openinference.span.kind": "RETRIEVER"}]
        for _ in range(2):
            usage = {"prompt_tokens": 5, "completion_tokens": 3}
            answer = completion(id=uuid.uuid4().hex, usage=usage)
            self.upstream.scripts.put(lambda exchange, answer=answer: exchange.send_json(answer))
            self.post("/chat/completions", {"model": "m", "messages": []})
            spans.append({"gen_ai.request.model": "m", "gen_ai.response.id": answer["id"]})
        self.export(*spans[:2])
        self.gateway.stop()
        self.gateway.start()
        self.export(*spans, {"gen_ai.request.model": "m", "gen_ai.usage.input_tokens": "7"})
        self.gateway.wait_until_recorded()
        found = records("--decision", self.case)[::-1]
        costs = [record["cost"] for record in found if "cost" in record]
        self.assertEqual((costs, len(found)), (["0.000008", "0.000008", "0.000007"], 6))
        copied = [record["same_call_as"] for record in found if "same_call_as" in record]
        self.assertEqual(copied, [record["span_id"] for record in found[1:3]])

    def test_an_agents_logs_arrive_over_grpc_once_and_can_be_erased(self) -> None:
        address = f"{self.case}@example.org"
        request = ExportLogsServiceRequest()
        scope = request.resource_logs.add().scope_logs.add()
        for event in (
            {"event.name": "codex.user_prompt", "prompt": "tidy my desk"},
            {"event.name": "codex.tool_decision", "decision": "approved", "source": "User"},
        ):
            common = {"conversation.id": self.case, "user.email": address, "tool_name": "sh"}
            scope.log_records.add(
                attributes=[
                    {"key": key, "value": {"string_value": text}}
                    for key, text in (event | common).items()
                ]
            )
        plain = request.SerializeToString()
        for flag, message in ((b"\0", plain), (b"\1", gzip.compress(plain))):
            frame = flag + len(message).to_bytes(4, "big") + message
            self.assertIn("grpc-status: 0", self.grpc("logs.v1.LogsService", frame))
        self.assertIn("grpc-status: 3", self.grpc("logs.v1.LogsService", frame[:-1]))
        self.assertIn("grpc-status: 0", self.grpc("metrics.v1.MetricsService", bytes(5)))
        self.post("/metrics", {"resourceMetrics": []})
        self.assertEqual(self.upstream.requests, [])
        self.gateway.wait_until_recorded()
        self.assertEqual(len(records("--person", address)), 2)
        shown = run("record", "show", self.case, "--contents")
        for text in ("tidy my desk", "sh: allowed (not a human review)"):
            self.assertIn(text, shown)
        self.assertNotIn("Human review", shown)
        run("erase", "--person", address, "--reason", "gdpr-17", "--approver", "dpo")
        shown = run("record", "show", self.case, "--contents")
        self.assertEqual([text for text in ("tidy my desk", address) if text in shown], [])

    def test_an_error_is_a_status_and_what_is_ignored_is_counted(self) -> None:
        url = self.gateway.url + "/traces"
        binary = httpx.post(url, content=b"\xff", timeout=TIMEOUT_S)
        text = httpx.post(url, json={"resourceSpans": 7}, timeout=TIMEOUT_S)
        self.assertEqual((binary.status_code, Status.FromString(binary.content).code), (400, 3))
        self.assertEqual((text.status_code, text.json()["code"]), (400, 3))

        self.post("/logs", {"resourceLogs": [{"scopeLogs": [{"logRecords": [{}, {}]}]}]})
        metrics = httpx.get(self.gateway.url.replace("/v1", "/metrics"), timeout=TIMEOUT_S)
        self.assertIn('ignored_telemetry_total{signal="logs"} 2', metrics.text)
        self.assertEqual((self.gateway.folder / "log").read_text().count("is not recorded"), 1)


if __name__ == "__main__":
    unittest.main()
