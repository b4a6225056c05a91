"""A fake provider for the tests. It logs each request and obeys keywords in the prompt.

Run as a program, it prints its URL and serves until it is killed.
"""

from __future__ import annotations

import contextlib
import json
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

USAGE = {"prompt_tokens": 3, "completion_tokens": 2, "total_tokens": 5}

Event = dict[str, Any]


class Upstream(ThreadingHTTPServer):
    """A server on a free local port."""

    daemon_threads = True
    request_queue_size = 256

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.requests: list[tuple[str, Any]] = []
        self.version = "2026-01"
        """The version that models with `changing` in their name report."""
        threading.Thread(target=self.serve_forever, daemon=True).start()

    @property
    def url(self) -> str:
        """The base URL of the API."""
        return f"http://127.0.0.1:{self.server_address[1]}/v1"


class Handler(BaseHTTPRequestHandler):
    """Handles the requests of one connection."""

    protocol_version = "HTTP/1.1"
    server: Upstream

    def handle(self) -> None:
        """Serves until the client disconnects."""
        with contextlib.suppress(ConnectionError):
            super().handle()

    def log_message(self, *_: object) -> None:
        """Suppresses the access log."""

    def do_GET(self) -> None:
        """Lists the models."""
        self.server.requests.append((self.path, None))
        model = {"id": "small", "object": "model", "created": 1, "owned_by": "test"}
        self.send_json({"object": "list", "data": [model]})

    def do_POST(self) -> None:
        """Responds to an inference request of any supported API."""
        request = json.loads(self.rfile.read(int(self.headers["content-length"])))
        self.server.requests.append((self.path, request))
        text = json.dumps(request)
        if "be slow" in text:
            time.sleep(1)
        if "fail" in text:
            return self.send_json({"error": {"message": "out of order", "code": "broken"}}, 500)
        output = f"answer {len(self.server.requests)}" if "count" in text else "hello"
        if "response_format" in request:
            output = '{"city": "Bonn"}'
        model = request["model"]
        model = f"{model}-{self.server.version if 'changing' in model else '2026-01'}"
        kind = self.path.rsplit("/", 1)[-1]
        if request.get("stream"):
            events = {"completions": chat_events, "messages": message_events}
            build = events.get(kind, response_events)
            return self.stream(build(request, model, output), "break off" in text)
        builders = {
            "completions": lambda: chat(request, model, output),
            "embeddings": lambda: embeddings(request, model),
            "messages": lambda: message(model, [{"type": "text", "text": output}], "end_turn"),
            "responses": lambda: response(model, output),
        }
        return self.send_json(builders[kind]())

    def send_json(self, body: Any, status: int = 200) -> None:
        """Sends a JSON response."""
        data = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("content-type", "application/json")
        self.send_header("content-length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)

    def stream(self, events: list[str], truncate: bool) -> None:
        """Sends an event stream, or only its first half if `truncate` is true."""
        self.send_response(200)
        self.send_header("content-type", "text/event-stream")
        self.send_header("transfer-encoding", "chunked")
        self.end_headers()
        for event in events[: len(events) // 2] if truncate else events:
            # Send two chunks, so that the reader has to reassemble the event.
            for data in (event[:9].encode(), event[9:].encode()):
                self.wfile.write(b"%x\r\n%s\r\n" % (len(data), data))
                self.wfile.flush()
        self.wfile.write(b"0\r\n\r\n")


def finish_reason(request: Event) -> str:
    """Returns the finish reason for a request."""
    return "length" if "cut short" in json.dumps(request) else "stop"


def chat(request: Event, model: str, output: str) -> Event:
    """Builds a chat completion. It calls each offered tool before it replies with text."""
    message: Event = {"role": "assistant", "content": output}
    reason = finish_reason(request)
    steps = [turn for turn in request["messages"] if turn["role"] == "tool"]
    if len(steps) < len(request.get("tools", [])):
        name = request["tools"][len(steps)]["function"]["name"]
        function = {"name": name, "arguments": '{"city": "Bonn"}'}
        tool = {"id": f"call_{time.time_ns()}", "type": "function", "function": function}
        message = {"role": "assistant", "content": None, "tool_calls": [tool]}
        reason = "tool_calls"
    choice = {"index": 0, "message": message, "finish_reason": reason}
    head = {"id": "chatcmpl-1", "object": "chat.completion", "created": 1, "model": model}
    return {**head, "choices": [choice], "usage": USAGE}


def chat_events(request: Event, model: str, output: str) -> list[str]:
    """Builds a chat completion stream."""
    head = {"id": "chatcmpl-2", "object": "chat.completion.chunk", "created": 1, "model": model}

    def event(delta: Any, reason: str | None = None) -> str:
        choice = {"index": 0, "delta": delta, "finish_reason": reason}
        return f"data: {json.dumps({**head, 'choices': [choice]})}\n\n"

    half = len(output) // 2
    events = [event({"role": "assistant", "content": output[:half], "reasoning_content": "hm"})]
    events += [event({"content": output[half:]}), event({}, finish_reason(request))]
    if (request.get("stream_options") or {}).get("include_usage"):
        events.append(f"data: {json.dumps({**head, 'choices': [], 'usage': USAGE})}\n\n")
    return [*events, "data: [DONE]\n\n"]


def embeddings(request: Event, model: str) -> Event:
    """Builds a response with one vector for each input."""
    texts = request["input"] if isinstance(request["input"], list) else [request["input"]]
    vector: Any = "AACAPwAAAEA=" if request.get("encoding_format") == "base64" else [1.0, 2.0]
    data = [
        {"object": "embedding", "index": index, "embedding": vector} for index in range(len(texts))
    ]
    usage = {"prompt_tokens": 1, "total_tokens": 1}
    return {"object": "list", "model": model, "data": data, "usage": usage}


def message(model: str, content: list[Any], reason: str | None) -> Event:
    """Builds a response of Anthropic's Messages API."""
    return {
        "id": "msg_1",
        "type": "message",
        "role": "assistant",
        "model": model,
        "content": content,
        "stop_reason": reason,
        "stop_sequence": None,
        "usage": {"input_tokens": 3, "output_tokens": 2},
    }


def message_events(_: Event, model: str, output: str) -> list[str]:
    """Builds a stream of Anthropic's Messages API."""
    text = {"type": "text", "text": ""}
    delta = {"type": "text_delta", "text": output}
    end = {"stop_reason": "end_turn", "stop_sequence": None}
    events = [
        {"type": "message_start", "message": message(model, [], None)},
        {"type": "content_block_start", "index": 0, "content_block": text},
        {"type": "content_block_delta", "index": 0, "delta": delta},
        {"type": "content_block_stop", "index": 0},
        {"type": "message_delta", "delta": end, "usage": {"output_tokens": 2}},
        {"type": "message_stop"},
    ]
    return [f"event: {event['type']}\ndata: {json.dumps(event)}\n\n" for event in events]


def response(model: str, output: str, status: str = "completed") -> Event:
    """Builds a response of OpenAI's Responses API."""
    text = {"type": "output_text", "text": output, "annotations": []}
    head = {"type": "message", "id": "m1", "status": "completed", "role": "assistant"}
    return {
        "id": "resp_1",
        "object": "response",
        "created_at": 1,
        "status": status,
        "model": model,
        "output": [{**head, "content": [text]}] if status == "completed" else [],
        "parallel_tool_calls": True,
        "tool_choice": "auto",
        "tools": [],
    }


def response_events(_: Event, model: str, output: str) -> list[str]:
    """Builds a stream of OpenAI's Responses API."""
    position = {"item_id": "m1", "output_index": 0, "content_index": 0}
    events: list[Event] = [
        {"type": "response.created", "response": response(model, output, "in_progress")},
        {"type": "response.output_text.delta", **position, "delta": output, "logprobs": []},
        {"type": "response.completed", "response": response(model, output)},
    ]
    events = [{**event, "sequence_number": index} for index, event in enumerate(events)]
    return [f"event: {event['type']}\ndata: {json.dumps(event)}\n\n" for event in events]


if __name__ == "__main__":
    print(Upstream().url, flush=True)
    threading.Event().wait()
