"""Tests that no ingested record is lost or duplicated when the gateway restarts."""

from __future__ import annotations

import asyncio
import json
import time
import unittest

import httpx
import litellm
import yaml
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
                time.sleep(0.003)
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

    def test_a_file_of_many_portions_is_recorded_whole_or_not_at_all(self) -> None:
        # Parsed at once, these lines would take 350 MiB.
        wide = {"features": [[]] * 1_500}
        line = {"decision": self.run_id, "model": "m", **wide}
        lines = [json.dumps({**line, "model_version": str(number)}) for number in range(COUNT)]
        url = f"{self.gateway.url}/ingest/records"

        invalid = httpx.post(url, content="\n".join([*lines, "7"]), timeout=300)
        self.assertEqual(invalid.status_code, 400)
        self.assertIn(f"record {COUNT + 1}", invalid.text)
        self.gateway.wait_until_recorded()
        self.assertEqual(self.recorded(), [])

        without_model = json.dumps({"decision": f"{self.run_id}-other", "prediction": "declined"})
        response = httpx.post(url, content="\n".join([*lines, without_model]), timeout=300)
        (refused,) = response.json()["refused"]
        self.assertIn(f"record {COUNT + 1} ", refused)
        self.assert_each_recorded_once("model_version")


if __name__ == "__main__":
    unittest.main()
