"""Runs real coding agents with the settings from the manual. `.ci/long` runs this."""

from __future__ import annotations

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
    """Needs `codex` and `gemini` on the path. Each gets an empty home and a mock model."""

    def setUp(self) -> None:
        self.model = tool_model.start()
        self.gateway = Gateway(
            "store_ingested_content = true\n" + route("main", self.model + "/v1")
        )
        self.addCleanup(self.gateway.stop)
        self.home = Path(tempfile.mkdtemp())
        self.address, self.prompt = f"{uuid.uuid4().hex}@example.org", f"Sum up {uuid.uuid4()}"

    def settings(self, name: str) -> str:
        address = self.gateway.url.removeprefix("http://").removesuffix("/v1")
        return (SETTINGS / name).read_text().replace(DEFAULT_ADDRESS, address)

    def run_agent(self, file: str, settings: str, *command: str) -> list[Any]:
        """Returns the entries of the agent's case, in the order in which they occurred."""
        (self.home / file).parent.mkdir()
        (self.home / file).write_text(settings)
        work = self.home / "work"
        work.mkdir()
        (work / "notes.txt").write_text(f"Write to {self.address}.\n")
        environment = {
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
            env=environment,
            input=b"",
            capture_output=True,
            timeout=TIMEOUT_S,
            check=False,
        )
        self.assertEqual(done.returncode, 0, done.stderr)
        self.gateway.wait_until_recorded()
        (self.case,) = {record["conversation"] for record in records("--person", self.address)}
        found = json.loads(run("record", "find", "--decision", self.case, "--output", "json"))
        bodies = [entry["body"] for entry in found["entries"][::-1]]
        return sorted(bodies, key=lambda body: body["record"]["occurred"])

    def codex(self, settings: str, base_url: str) -> list[Any]:
        settings = CODEX.replace("BASE_URL", base_url) + settings
        command = ["codex", "exec", "--skip-git-repo-check"]
        return self.run_agent(".codex/config.toml", settings, *command)

    def assert_complete_and_erasable(self, bodies: list[Any]) -> None:
        self.assertEqual([body["kind"] for body in bodies], STEPS)
        *_, call, permission, tool, _ = (body["record"] for body in bodies)
        self.assertEqual({name: n for name, n in call["tokens"].items() if n}, TOKENS)
        self.assertEqual((permission["tool_permission"], tool["status"]), ("allowed", "ok"))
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
