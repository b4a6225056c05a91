"""Tests that no ingested record is lost or duplicated when the gateway restarts."""

from __future__ import annotations

import asyncio
import json
import time
import unittest

import httpx
import litellm
import yaml
from gateway import run
from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor
from senders import COUNT, DEFAULT_ADDRESS, SETTINGS, SenderTest


class Ingest(SenderTest):
    """Uses the real, unmodified senders."""

    def test_opentelemetry(self) -> None:
        exporter = OTLPSpanExporter(f"{self.gateway.url}/traces", compression=None)
        provider = TracerProvider()
        batches = BatchSpanProcessor(exporter, schedule_delay_millis=50, max_export_batch_size=100)
        provider.add_span_processor(batches)
        tracer = provider.get_tracer("test")
        restart = self.restart_soon()
        for number in range(COUNT):
            attributes = {"gen_ai.operation.name": "chat", "gen_ai.request.model": "small"}
            attributes |= {"candor.decision": self.run_id, "gen_ai.response.id": str(number)}
            with tracer.start_as_current_span("chat small", attributes=attributes):
                time.sleep(0.001)
        restart.join()
        self.assertTrue(provider.force_flush(600_000))
        provider.shutdown()
        self.assert_each_recorded_once("response_id")

    def test_litellm(self) -> None:
        settings = yaml.safe_load((SETTINGS / "litellm.yaml").read_text())
        callback = settings["callback_settings"]["candor"]
        callback["endpoint"] = callback["endpoint"].replace(DEFAULT_ADDRESS, self.address())
        litellm.callback_settings = settings["callback_settings"]

        async def call() -> None:
            # Register the callbacks as LiteLLM's proxy does with its configuration file.
            for name in settings["litellm_settings"]["callbacks"]:
                litellm.logging_callback_manager.add_litellm_callback(name)
            messages = [{"role": "user", "content": "hi"}]
            for _ in range(COUNT):
                await litellm.acompletion(
                    model="gpt-4o-mini",
                    messages=messages,
                    mock_response="hello",
                    litellm_trace_id=self.run_id,
                )
            # LiteLLM both runs its callbacks and sends their batches in the background.
            await asyncio.sleep(2)
            for logger in litellm.callbacks:
                await logger.flush_queue()

        restart = self.restart_soon()
        asyncio.run(call())
        restart.join()
        self.assert_each_recorded_once("call_id")

    def test_lines_that_a_log_shipper_sends_twice(self) -> None:
        lines = [
            {"date": time.time(), "decisionId": self.run_id, "modelId": "small", "step": number}
            for number in range(COUNT)
        ]
        restart = self.restart_soon()
        for start in range(0, COUNT, 100):
            body = "\n".join(json.dumps(line) for line in lines[start : start + 100])
            # Send twice, as a shipper does when the first response is lost.
            for _ in range(2):
                self.post("ingest/records", body)
        restart.join()
        self.assert_each_recorded_once("step")

    def test_lines_that_the_ledger_cannot_take_do_not_hold_up_the_next(self) -> None:
        lines = [
            {"step": 0, "prompt": "x" * (9 << 20)},
            {"step": 1, "timestamp": "once"},
            {"step": 2},
        ]
        for line in lines:
            self.post("ingest/records", json.dumps({"decision": self.run_id, "model": "m", **line}))
        self.gateway.wait_until_recorded()
        recorded = [(record.get("step"), record.get("contents")) for record in self.recorded()]
        self.assertEqual(recorded, [(2, None), (None, None), (0, "too-long")])
        folder = str(self.gateway.folder / "gateway")
        self.assertIn("2 dead letters", run("gateway", "dead-letters", "list", "--folder", folder))

    def post(self, path: str, body: str) -> None:
        """Posts `body`, retrying until the gateway is reachable."""
        while True:
            try:
                response = httpx.post(f"{self.gateway.url}/{path}", content=body, timeout=60)
                self.assertEqual(response.status_code, 200, response.text)
                return
            except httpx.TransportError:
                time.sleep(0.1)


if __name__ == "__main__":
    unittest.main()
