"""A RAG program with one tool. `instrumented.py` runs it as `rag.py PACKAGE DECISION`.

The standard variables of OpenAI's client and of the OTLP exporter say where it connects.
"""

from __future__ import annotations

import importlib
import json
import os
import sys
from typing import Any

import openai
from opentelemetry import trace
from opentelemetry.sdk.trace import SpanProcessor, TracerProvider
from opentelemetry.sdk.trace.export import BatchSpanProcessor

INSTRUMENTORS = {
    "openinference": "openinference.instrumentation.openai",
    "openllmetry": "opentelemetry.instrumentation.openai",
    "opentelemetry": "opentelemetry.instrumentation.genai.openai",
}

STEPS: dict[str, dict[str, dict[str, str]]] = {
    "openinference": {
        "assistant": {"openinference.span.kind": "AGENT"},
        "search": {"openinference.span.kind": "RETRIEVER"},
        "template": {"openinference.span.kind": "PROMPT"},
        "refund": {"openinference.span.kind": "TOOL", "tool.name": "refund"},
    },
    "openllmetry": {
        "assistant": {"traceloop.span.kind": "workflow"},
        "search": {"db.system": "chroma", "traceloop.workflow.name": "assistant"},
        "template": {"traceloop.span.kind": "task"},
        "refund": {"traceloop.span.kind": "tool", "traceloop.entity.name": "refund"},
    },
    "opentelemetry": {
        "assistant": {"gen_ai.operation.name": "invoke_agent"},
        "search": {"gen_ai.operation.name": "retrieval"},
        "refund": {"gen_ai.operation.name": "execute_tool", "gen_ai.tool.name": "refund"},
    },
}
"""The attributes of the program's own steps, in each package's convention."""

package, decision = sys.argv[1:]


class Labeller(SpanProcessor):
    """Puts every span into the case."""

    def on_start(self, span: Any, parent_context: Any = None) -> None:
        """Sets the decision and the person."""
        span.set_attributes({"candor.decision": decision, "user.id": "ann"})


def instrument() -> None:
    """Exports the spans of the package."""
    protocol = os.environ["OTEL_EXPORTER_OTLP_PROTOCOL"].partition("/")[0]
    exporter = importlib.import_module(
        f"opentelemetry.exporter.otlp.proto.{protocol}.trace_exporter"
    )
    provider = TracerProvider()
    provider.add_span_processor(Labeller())
    provider.add_span_processor(BatchSpanProcessor(exporter.OTLPSpanExporter()))
    trace.set_tracer_provider(provider)
    importlib.import_module(INSTRUMENTORS[package]).OpenAIInstrumentor().instrument()


def step(name: str) -> Any:
    """Starts the span of one of the program's own steps."""
    attributes = STEPS.get(package, {}).get(name)
    return trace.get_tracer("rag").start_as_current_span(name, attributes=attributes)


def answer(question: str) -> None:
    """Retrieves a document, and lets the model use the tool."""
    client = openai.OpenAI(default_headers={"x-candor-decision": decision})
    with step("search"):
        client.embeddings.create(model="small-e", input=question)
    with step("template"):
        messages: list[Any] = [{"role": "user", "content": f"Refunds take a day. {question}"}]
    tools: Any = [{"type": "function", "function": {"name": "refund", "parameters": {}}}]
    while True:
        completion = client.chat.completions.create(model="clerk", messages=messages, tools=tools)
        message = completion.choices[0].message
        if not message.tool_calls:
            return
        with step("refund"):
            result = {"role": "tool", "content": json.dumps({"refunded": True})}
        messages += [message.to_dict(), {**result, "tool_call_id": message.tool_calls[0].id}]


if package in INSTRUMENTORS:
    instrument()
with step("assistant"):
    answer("Please refund order 17.")
