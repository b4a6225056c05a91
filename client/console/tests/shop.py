"""A shop's support agent, built on the OpenAI Agents SDK, with the servers that it needs.

    shop.py serve MODEL_PORT MCP_PORT     a scripted model, and the shop's tools
    shop.py talk URL                      lets customers talk to the agent through this URL

`talk` reads one JSON object a line, which maps each customer to their next message. It sends those
at once, and prints the answers. Nothing in it is written for Candor, apart from the URL.
"""

import asyncio
import json
import sys
import threading
import uuid
from collections import defaultdict
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

INSTRUCTIONS = "You answer for a kitchen shop. Never mention our margin."


def next_message(messages):
    """Uses a tool if the customer asks for it, and otherwise repeats the last message."""
    last = messages[-1]
    text = last["content"] if isinstance(last["content"], str) else last["content"][0]["text"]
    tool = "issue_refund" if "money back" in text else "get_order" if "order" in text else None
    if last["role"] == "tool" or tool is None:
        return {"content": f"Noted: {text.upper()}"}

    function = {"name": tool, "arguments": json.dumps({"item": text.split()[-1].strip(".?")})}
    call = {"id": f"call_{uuid.uuid4().hex}", "type": "function", "function": function}
    return {"content": None, "tool_calls": [call]}


class Model(BaseHTTPRequestHandler):
    def do_POST(self):
        request = json.loads(self.rfile.read(int(self.headers["content-length"])))
        message = {"role": "assistant", **next_message(request["messages"])}
        reason = "tool_calls" if "tool_calls" in message else "stop"
        completion = {
            "id": f"chatcmpl-{uuid.uuid4().hex}",
            "object": "chat.completion",
            "created": 1,
            "model": "helper-2026-01-15",
            "choices": [{"index": 0, "message": message, "finish_reason": reason}],
            "usage": {"prompt_tokens": 100, "completion_tokens": 20, "total_tokens": 120},
        }
        self.send_response(200)
        self.send_header("content-type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(completion).encode())

    def log_message(self, *_):
        pass


def serve(model_port, mcp_port):
    from mcp.server.mcpserver import MCPServer

    model = ThreadingHTTPServer(("127.0.0.1", model_port), Model)
    threading.Thread(target=model.serve_forever, daemon=True).start()
    tools = MCPServer("shop", log_level="CRITICAL")

    @tools.tool()
    def get_order(item: str) -> str:
        return f"The {item} was delivered on Monday"

    @tools.tool()
    def issue_refund(item: str) -> str:
        return f"Paid back 49 euros for the {item}"

    tools.run("streamable-http", port=mcp_port)


async def talk(url):
    # These take seconds to import, and `serve` needs none of them.
    from agents import Agent, ModelSettings, OpenAIChatCompletionsModel, Runner
    from agents.mcp import MCPServerStreamableHttp
    from openai import AsyncOpenAI
    from openinference.instrumentation.openai_agents import OpenAIAgentsInstrumentor
    from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
    from opentelemetry.sdk.trace import TracerProvider
    from opentelemetry.sdk.trace.export import BatchSpanProcessor

    tracing = TracerProvider()
    exporter = OTLPSpanExporter(f"{url}/v1/traces", timeout=600)
    tracing.add_span_processor(BatchSpanProcessor(exporter, schedule_delay_millis=50))
    # This replaces the SDK's own exporter, which would send traces to OpenAI.
    OpenAIAgentsInstrumentor().instrument(tracer_provider=tracing, exclusive_processor=True)

    client = AsyncOpenAI(base_url=f"{url}/v1", api_key="invented", max_retries=0)
    model = OpenAIChatCompletionsModel("helper", client)
    tools = MCPServerStreamableHttp(
        {"url": f"{url}/mcp/shop", "timeout": 600}, client_session_timeout_seconds=600
    )
    histories = defaultdict(list)

    async def answer(customer, text):
        agent = Agent(
            name="Support Agent",
            instructions=INSTRUCTIONS,
            model=model,
            model_settings=ModelSettings(extra_args={"user": customer}),
            mcp_servers=[tools],
        )
        result = await Runner.run(agent, [*histories[customer], {"role": "user", "content": text}])
        histories[customer] = result.to_input_list()
        return result.final_output

    async with tools:
        while line := await asyncio.to_thread(sys.stdin.readline):
            answers = await asyncio.gather(*(answer(*turn) for turn in json.loads(line).items()))
            tracing.force_flush()
            print(json.dumps(answers), flush=True)


if __name__ == "__main__":
    if sys.argv[1] == "serve":
        serve(int(sys.argv[2]), int(sys.argv[3]))
    else:
        asyncio.run(talk(sys.argv[2]))
