"""Runs `rag.py` under three instrumentations, and through the proxy. `.ci/long` runs this."""

from __future__ import annotations

import json
import subprocess
import sys
import tempfile
import unittest
import uuid
from pathlib import Path
from typing import Any

import tool_model
from gateway import TIMEOUT_S, Gateway, records, route, run

PRICES = """
[[prices]]
model = "clerk*"
input = 2
cached_input = 1
output = 8
[[prices]]
model = "small-e"
input = 0.02
output = 0
"""

PACKAGES = {"openinference": "grpc", "openllmetry": "http/protobuf", "opentelemetry": "grpc"}


class Instrumented(unittest.TestCase):
    """Needs the packages of `instrumented-requirements.txt`."""

    def setUp(self) -> None:
        self.model = tool_model.start() + "/v1"
        self.gateway = Gateway(route("main", self.model) + PRICES)
        self.addCleanup(self.gateway.stop)
        # A call is judged by the snapshot that answers it.
        for model in ("clerk/clerk-2026", "small-e/1"):
            for event in ("evaluation_completed", "deployment_approved"):
                run(
                    "record",
                    "add",
                    f"model:{model}",
                    "--kind",
                    "model",
                    "--field",
                    f"event={event}",
                )

    def run_program(self, package: str, base_url: str) -> str:
        """Returns the ID of the program's case."""
        case = uuid.uuid4().hex
        environment = {
            "HOME": tempfile.mkdtemp(),
            "OPENAI_API_KEY": "invented",
            "OPENAI_BASE_URL": base_url,
            "OTEL_EXPORTER_OTLP_COMPRESSION": "gzip",
            "OTEL_EXPORTER_OTLP_ENDPOINT": self.gateway.url.removesuffix("/v1"),
            "OTEL_EXPORTER_OTLP_PROTOCOL": PACKAGES.get(package, ""),
            "OTEL_INSTRUMENTATION_GENAI_CAPTURE_MESSAGE_CONTENT": "span_only",
            "TRACELOOP_TELEMETRY": "false",
        }
        command = [sys.executable, str(Path(__file__).with_name("rag.py")), package, case]
        subprocess.run(command, env=environment, check=True, timeout=TIMEOUT_S)
        self.gateway.wait_until_recorded()
        return case

    def calls(self, case: str) -> list[Any]:
        """Returns what a case's model calls must agree on, in their order."""
        found = records("--decision", case, "--kind", "inference")
        names = ("model", "observed_model", "cost", "requested_tools")
        return [
            [*map(call.get, names), {name: n for name, n in call["tokens"].items() if n}]
            for call in sorted(found, key=lambda call: call["occurred"])
        ]

    def answers(self, case: str) -> list[str]:
        """Returns the judgement of a case, without the entries that it cites."""
        shown = json.loads(run("record", "show", case, "--judge", "--output", "json"))
        return sorted(
            f"{one['question']} {one['answer']}" for one in shown["judgement"]["findings"]
        )

    def test_each_package_gives_what_the_proxy_records(self) -> None:
        proxied = self.run_program("none", self.gateway.url)
        expected, answers = self.calls(proxied), self.answers(proxied)
        self.assertEqual([answer for answer in answers if answer.endswith(" no")], [])
        self.assertEqual([call[2] for call in expected], ["0.00000016", "0.00032", "0.00032"])
        for package in PACKAGES:
            with self.subTest(package):
                case = self.run_program(package, self.model)
                self.assertEqual(self.calls(case), expected)
                self.assertEqual(self.answers(case), answers)
                tools = records("--decision", case, "--kind", "tool")
                self.assertEqual(
                    [(one["tool"], one["status"]) for one in tools], [("refund", "ok")]
                )
                self.assertIn("person", tools[0])
                self.assertEqual(len(records("--decision", case, "--kind", "retrieval")), 1)
            with self.subTest(f"{package} and the proxy"):
                self.assertEqual(self.calls(self.run_program(package, self.gateway.url)), expected)


if __name__ == "__main__":
    unittest.main()
