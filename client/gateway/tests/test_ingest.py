"""Other programs tell the gateway of their calls while it restarts: none is lost or doubled."""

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
from senders import COUNT, DEFAULT, SETTINGS, SenderTest


class Doors(SenderTest):
    """The senders are as their makers built them."""

    def test_opentelemetry(self) -> None:
        exporter = OTLPSpanExporter(f"{self.gateway.url}/traces", compression=None)
        provider = TracerProvider()
        batches = BatchSpanProcessor(exporter, schedule_delay_millis=50, max_export_batch_size=100)
        provider.add_span_processor(batches)
        tracer = provider.get_tracer("test")
        restart = self.restart_soon()
        for number in range(COUNT):
            said = {"gen_ai.operation.name": "chat", "gen_ai.request.model": "small"}
            said |= {"candor.decision": self.run_id, "gen_ai.response.id": str(number)}
            with tracer.start_as_current_span("chat small", attributes=said):
                time.sleep(0.001)
        restart.join()
        self.assertTrue(provider.force_flush(600_000))
        provider.shutdown()
        self.assert_whole("response_id")

    def test_litellm(self) -> None:
        settings = yaml.safe_load((SETTINGS / "litellm.yaml").read_text())
        callback = settings["callback_settings"]["candor"]
        callback["endpoint"] = callback["endpoint"].replace(DEFAULT, self.address())
        litellm.callback_settings = settings["callback_settings"]

        async def call() -> None:
            # As its proxy does with what stands in the file.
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
            # It is told in the background, and sends in the background.
            await asyncio.sleep(2)
            for logger in litellm.callbacks:
                await logger.flush_queue()

        restart = self.restart_soon()
        asyncio.run(call())
        restart.join()
        self.assert_whole("call_id")

    def test_lines_of_a_log_shipper_that_sends_them_again(self) -> None:
        lines = [
            {"date": time.time(), "decisionId": self.run_id, "modelId": "small", "n": number}
            for number in range(COUNT)
        ]
        restart = self.restart_soon()
        for start in range(0, COUNT, 100):
            body = "\n".join(json.dumps(line) for line in lines[start : start + 100])
            # An answer that is lost, and one that comes.
            for _ in range(2):
                self.post("ingest/records", body)
        restart.join()
        self.assert_whole("n")

    def post(self, path: str, body: str) -> None:
        """Until it is taken."""
        while True:
            try:
                answer = httpx.post(f"{self.gateway.url}/{path}", content=body, timeout=60)
                self.assertEqual(answer.status_code, 200, answer.text)
                return
            except httpx.TransportError:
                time.sleep(0.1)


if __name__ == "__main__":
    unittest.main()
