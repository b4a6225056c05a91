"""Tests that SIGHUP replaces the settings, and disturbs no call."""

from __future__ import annotations

import signal
import unittest
import uuid

import httpx
from gateway import TIMEOUT_S, Gateway, records, route, wait_for
from mcp_server import call, request, respond
from scripted import Exchange, Scripted, completion


class Reload(unittest.TestCase):
    def setUp(self) -> None:
        self.upstream = Scripted()
        self.mcp = f'[[mcp]]\nname = "crm"\nupstream = "{self.upstream.url}/mcp"\n'
        self.gateway = Gateway(route("old", self.upstream.url) + self.mcp)
        self.addCleanup(self.gateway.stop)

        self.decision = uuid.uuid4().hex
        self.http = httpx.Client(
            base_url=self.gateway.url.removesuffix("/v1"),
            headers={"x-candor-decision": self.decision},
            timeout=TIMEOUT_S,
        )
        self.addCleanup(self.http.close)

    def reload(self, config: str, key: str) -> str:
        """Returns what the gateway logs for the new files."""
        folder = self.gateway.folder
        (folder / "gateway.toml").write_text(f'listen = "127.0.0.1:0"\n{config}')
        (folder / "key").write_text(key)

        log = folder / "log"
        start = len(log.read_text())
        self.gateway.process.send_signal(signal.SIGHUP)
        endings = ("reloaded the configuration", "failed to reload")
        wait_for(lambda: any(text in log.read_text()[start:] for text in endings), log.read_text)
        return log.read_text()[start:]

    def forwarded_key(self) -> str | None:
        self.http.post("/v1/chat/completions", json={"model": "m"}).raise_for_status()
        return self.upstream.requests[-1].headers.get("authorization")

    def test_a_reload_applies_completely_or_not_at_all_and_open_calls_finish(self) -> None:
        config = route("new", self.upstream.url, key_file="key") + self.mcp
        start = call(1, "start", {"end": "completed"})
        self.upstream.scripts.put(lambda exchange: exchange.send_json(*respond(start)))
        self.http.post("/mcp/crm", json=start)

        def reload_and_answer(exchange: Exchange) -> None:
            self.reload(config, "first")
            exchange.send_json(completion())

        self.upstream.scripts.put(reload_and_answer)
        self.assertIsNone(self.forwarded_key())
        self.assertEqual(self.forwarded_key(), "Bearer first")

        for mistake in ("[[", 'key_file = "missing"'):
            self.assertIn("failed to reload", self.reload(config + mistake, "second"))
            self.assertEqual(self.forwarded_key(), "Bearer first")
        self.assertIn("reload_failed 1", self.http.get("/metrics").text)

        log = self.reload(f"max_in_flight = 1\n{config}", "second")
        self.assertIn("`max_in_flight` needs a restart", log)
        self.assertEqual(self.forwarded_key(), "Bearer second")
        self.assertIn("reload_failed 0", self.http.get("/metrics").text)

        poll = request(2, "tasks/get", taskId="completed")
        self.upstream.scripts.put(lambda exchange: exchange.send_json(*respond(poll)))
        self.http.post("/mcp/crm", json=poll)
        self.gateway.wait_until_recorded()
        statuses = [record["status"] for record in records("--decision", self.decision)]
        self.assertEqual(statuses, ["ok"] * 6)


if __name__ == "__main__":
    unittest.main()
