"""Runs real coding agents with the settings from the manual. `.ci/long` runs this."""

from __future__ import annotations

import collections
import contextlib
import json
import os
import subprocess
import tempfile
import unittest
import uuid
from pathlib import Path
from typing import Any

import tool_model
from gateway import TIMEOUT_S, Gateway, records, route, run
from senders import DEFAULT_ADDRESS, SETTINGS

CODEX = """
model = "mock-model"
model_provider = "mock"
check_for_update_on_startup = false
analytics.enabled = false
features.plugins = false
[model_providers.mock]
name = "mock"
base_url = "BASE_URL"
env_key = "MOCK_KEY"
wire_api = "responses"
"""

GEMINI = {
    "general": {"enableAutoUpdate": False, "enableAutoUpdateNotification": False},
    "privacy": {"usageStatisticsEnabled": False},
    "security": {"auth": {"selectedType": "gemini-api-key"}},
}

STEPS = ["agent", "user_prompt", "inference", "tool_permission", "tool", "inference"]

TOKENS = {"input": 100, "output": 20, "provider_cached": 40, "reasoning": 5}


class CodingAgents(unittest.TestCase):
    """Needs `claude`, `codex` and `gemini` on the path. Each has an empty home and a mock model."""

    def setUp(self) -> None:
        self.model = tool_model.start()
        self.gateway = Gateway(
            "store_ingested_content = true\n"
            + route("main", self.model + "/v1", store_content=True)
        )
        self.addCleanup(self.gateway.stop)
        self.home = Path(tempfile.mkdtemp())
        self.address, self.prompt = f"{uuid.uuid4().hex}@example.org", f"Sum up {uuid.uuid4()}"

    def settings(self, name: str) -> str:
        address = self.gateway.url.removeprefix("http://").removesuffix("/v1")
        return (SETTINGS / name).read_text().replace(DEFAULT_ADDRESS, address)

    def run_agent(self, file: str, settings: str, *command: str, **variables: str) -> list[Any]:
        """Returns the entries of the agent's case, in the order in which they occurred."""
        (self.home / file).parent.mkdir()
        (self.home / file).write_text(settings)
        work = self.home / "work"
        work.mkdir()
        (work / "notes.txt").write_text(f"Write to {self.address}.\n")
        environment = {
            "ANTHROPIC_API_KEY": "invented",
            "CLAUDE_CODE_DISABLE_NONESSENTIAL_TRAFFIC": "1",
            "GEMINI_API_KEY": "invented",
            "GOOGLE_GEMINI_BASE_URL": self.model,
            "HOME": str(self.home),
            "MOCK_KEY": "invented",
            "OTEL_RESOURCE_ATTRIBUTES": f"user.email={self.address}",
            "PATH": os.environ["PATH"],
        }
        done = subprocess.run(
            [*command, self.prompt],
            cwd=work,
            env=environment | variables,
            input=b"",
            capture_output=True,
            timeout=TIMEOUT_S,
            check=False,
        )
        self.assertEqual(done.returncode, 0, done.stderr)
        self.gateway.wait_until_recorded()
        named = records("--person", self.address)
        (self.case,) = {record["conversation"] for record in named if "conversation" in record}
        found = json.loads(run("record", "find", "--person", self.address, "--output", "json"))
        subjects = {entry["subject"] for entry in found["entries"]}
        self.assertEqual(subjects, {f"decision:{self.case}"})
        found = json.loads(run("record", "find", "--decision", self.case, "--output", "json"))
        bodies = [entry["body"] for entry in found["entries"][::-1]]
        return sorted(bodies, key=lambda body: body["record"].get("occurred", ""))

    def codex(self, settings: str, base_url: str) -> list[Any]:
        settings = CODEX.replace("BASE_URL", base_url) + settings
        command = ["codex", "exec", "--skip-git-repo-check"]
        return self.run_agent(".codex/config.toml", settings, *command)

    def assert_complete_and_erasable(self, bodies: list[Any]) -> None:
        self.assertEqual([body["kind"] for body in bodies], STEPS)
        *_, call, permission, tool, _ = (body["record"] for body in bodies)
        self.assertEqual({name: n for name, n in call["tokens"].items() if n}, TOKENS)
        self.assertEqual((permission["tool_permission"], tool["status"]), ("allowed", "ok"))
        self.assert_erasable()

    def assert_erasable(self) -> None:
        shown = run("record", "show", self.case, "--contents")
        for text in (self.prompt, "notes.txt", "(not a human review)"):
            self.assertIn(text, shown)
        run("erase", "--person", self.address, "--reason", "gdpr-17", "--approver", "dpo")
        folders = [self.gateway.folder, Path(os.environ["CANDOR_CONFIG"]).parent]
        stored = {"the case": run("record", "show", self.case, "--contents").encode()}
        for path in (path for folder in folders for path in folder.rglob("*") if path.is_file()):
            # The nodes are replacing the files that had the contents.
            with contextlib.suppress(FileNotFoundError):
                stored[str(path)] = path.read_bytes()
        for secret in (self.prompt, self.address, "notes.txt", str(self.home)):
            self.assertEqual([name for name, data in stored.items() if secret.encode() in data], [])

    def claude(self, base_url: str, **variables: str) -> dict[str, list[Any]]:
        """Returns the fields of the run's records, by their kind."""
        lines = self.settings("claude-code.env").splitlines()
        variables |= dict(line.split("=", 1) for line in lines if not line.startswith("#"))
        variables["ANTHROPIC_BASE_URL"] = base_url
        # It drops its last events if it exits during an export, so it gets only one, at its exit.
        for name in (
            "CLAUDE_CODE_OTEL_SHUTDOWN_TIMEOUT_MS",
            "OTEL_LOGS_EXPORT_INTERVAL",
            "OTEL_TRACES_EXPORT_INTERVAL",
        ):
            variables[name] = str(TIMEOUT_S * 1000)

        kinds = collections.defaultdict(list)
        for body in self.run_agent(".claude/settings.json", "{}", "claude", "-p", **variables):
            kinds[body["kind"]].append(body["record"])
        return kinds

    def assert_each_action_once(self, kinds: dict[str, list[Any]], capture: str) -> None:
        self.assertEqual([call["capture"] for call in kinds["inference"]], [capture] * 2)
        for call in kinds["inference"]:
            tokens = {name: count for name, count in call["tokens"].items() if count}
            self.assertEqual(tokens, {"input": 100, "output": 20, "provider_cached": 40})
        tools = [(tool["tool"], tool["status"]) for tool in kinds["tool"]]
        self.assertEqual(tools, [("Read", "ok")])
        self.assertEqual((len(kinds["user_prompt"]), len(kinds["tool_permission"])), (1, 1))

    def test_claude_code_over_http(self) -> None:
        self.assert_each_action_once(self.claude(self.model), "telemetry")
        self.assert_erasable()

    def test_claude_code_with_spans_and_through_the_proxy_counts_each_call_once(self) -> None:
        spans = {"CLAUDE_CODE_ENHANCED_TELEMETRY_BETA": "1", "OTEL_TRACES_EXPORTER": "otlp"}
        kinds = self.claude(self.gateway.url.removesuffix("/v1"), **spans)
        self.assert_each_action_once(kinds, "gateway")
        self.assert_erasable()

    def test_codex_over_http(self) -> None:
        bodies = self.codex(self.settings("codex.toml"), self.model + "/v1")
        self.assert_complete_and_erasable(bodies)

    def test_codex_over_grpc_and_through_the_proxy_counts_each_call_once(self) -> None:
        settings = self.settings("codex.toml").replace("otlp-http", "otlp-grpc")
        settings = settings.replace('/v1/logs", protocol = "binary"', '"')
        bodies = self.codex(settings, self.gateway.url)
        calls = [body["record"]["capture"] for body in bodies if body["kind"] == "inference"]
        self.assertEqual(calls, ["gateway", "gateway"])

    def gemini(self, protocol: str) -> None:
        settings = json.loads(self.settings("gemini.json")) | GEMINI
        settings["telemetry"]["otlpProtocol"] = protocol
        command = ["gemini", "--skip-trust", "-m", "gemini-2.5-flash", "-p"]
        bodies = self.run_agent(".gemini/settings.json", json.dumps(settings), *command)
        self.assert_complete_and_erasable(bodies)

    def test_gemini_over_http(self) -> None:
        self.gemini("http")

    def test_gemini_over_grpc(self) -> None:
        self.gemini("grpc")


if __name__ == "__main__":
    unittest.main()
