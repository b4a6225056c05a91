"""Mocks of Azure OpenAI, Gemini, Ollama and OpenAI's Responses API, in their documented formats.

Each accepts only its provider's paths, and only `KEY` in its provider's header. The model calls the
first tool that it is offered, and replies `hello` once it has the result or has no tools. Keywords
in the prompt select failures.
"""

from __future__ import annotations

import json
import re
import threading
import uuid
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

KEY = "route-key"
ARGUMENTS = {"city": "Bonn"}
PIECES = ["he", "llo"]

Json = dict[str, Any]


class Providers(ThreadingHTTPServer):
    """A server on a free local port."""

    daemon_threads = True

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_address[1]}"
        self.calls = 0
        threading.Thread(target=self.serve_forever, daemon=True).start()


class Handler(BaseHTTPRequestHandler):
    """Handles one request."""

    server: Providers

    def log_message(self, *_: object) -> None:
        """Suppresses the access log."""

    def do_POST(self) -> None:
        """Checks the path and the key, and passes the request to its provider."""
        self.server.calls += 1
        self.body = self.rfile.read(int(self.headers["content-length"] or 0))
        for pattern, header, respond in ENDPOINTS:
            if found := re.fullmatch(pattern, self.path):
                sent = {name: self.headers[name] for name in KEY_HEADERS if name in self.headers}
                if sent != {header: f"Bearer {KEY}" if header == "authorization" else KEY}:
                    return self.send_error(401, explain=str(sent))
                return respond(self, *found.groups())
        return self.send_error(404, explain=self.path)

    do_GET = do_POST

    def send(self, media_type: str, parts: list[str]) -> None:
        """Sends a body in several writes. Closing the connection ends it."""
        self.send_response(200)
        self.send_header("content-type", media_type)
        self.end_headers()
        for part in parts[:1] if b"break off" in self.body else parts:
            self.wfile.write(part.encode())

    def send_json(self, body: Json) -> None:
        """Sends a JSON response."""
        self.send("application/json; charset=utf-8", [json.dumps(body)])

    def send_events(self, events: list[Json], *last: str, newline: str = "\n") -> None:
        """Sends server-sent events, named after their type if they have one."""
        names = [f"event: {event['type']}\n" if "type" in event else "" for event in events]
        texts = [f"{name}data: {json.dumps(e)}\n\n" for name, e in zip(names, events, strict=True)]
        self.send("text/event-stream", [text.replace("\n", newline) for text in [*texts, *last]])


def azure_chat(http: Handler, deployment: str = "") -> None:
    """Responds to a chat completion, with the results of Azure's content filter."""
    request = json.loads(http.body)
    name = deployment or request["model"]
    head = {"id": f"chatcmpl-{uuid.uuid4().hex}", "created": 1, "model": f"{name}-2024-11-20"}
    head["system_fingerprint"] = "fp_1"
    safe = {"hate": {"filtered": False, "severity": "safe"}}
    filters = {"prompt_filter_results": [{"prompt_index": 0, "content_filter_results": safe}]}
    usage = {"prompt_tokens": 30, "completion_tokens": 2, "total_tokens": 32}
    message: Json = {"role": "assistant", "content": "hello", "refusal": None, "annotations": []}
    deltas: list[Json] = [{"role": "assistant", "content": piece} for piece in PIECES]
    reason = "content_filter" if b"be blocked" in http.body else "stop"
    if request.get("tools") and request["messages"][-1]["role"] != "tool":
        function = {"name": request["tools"][0]["function"]["name"], "arguments": ""}
        call = {"id": f"call_{uuid.uuid4().hex}", "type": "function", "function": function}
        arguments = {"arguments": json.dumps(ARGUMENTS)}
        deltas = [{"tool_calls": [{"index": 0, **c}]} for c in (call, {"function": arguments})]
        message |= {"content": None, "tool_calls": [call | {"function": function | arguments}]}
        reason = "tool_calls"
    choice = {"index": 0, "content_filter_results": safe, "finish_reason": None}
    if not request.get("stream"):
        choices = [choice | {"message": message, "finish_reason": reason}]
        body = {"object": "chat.completion", "choices": choices, "usage": usage}
        return http.send_json(head | filters | body)
    choices = [choice | {"delta": delta} for delta in deltas]
    choices.append(choice | {"delta": {}, "finish_reason": reason})
    head["object"] = "chat.completion.chunk"
    events = [{"id": "", "object": "", "created": 0, "model": "", "choices": []} | filters]
    events += [head | {"choices": [choice]} for choice in choices]
    if request.get("stream_options", {}).get("include_usage"):
        events.append(head | {"choices": [], "usage": usage})
    return http.send_events(events, "data: [DONE]\n\n")


def responses(http: Handler) -> None:
    """Responds to a request of the Responses API."""
    request = json.loads(http.body)
    item = response_item(request)
    response = {
        "id": f"resp_{uuid.uuid4().hex}",
        "object": "response",
        "created_at": 1,
        "status": "completed",
        "error": None,
        "model": f"{request['model']}-2026-01",
        "output": [item],
        "parallel_tool_calls": True,
        "tool_choice": "auto",
        "tools": [],
        "usage": {
            "input_tokens": 30,
            "input_tokens_details": {"cached_tokens": 10, "cache_write_tokens": 4},
            "output_tokens": 5,
            "output_tokens_details": {"reasoning_tokens": 3},
            "total_tokens": 35,
        },
    }
    if not request.get("stream"):
        return http.send_json(response)
    started = response | {"status": "in_progress", "output": [], "usage": None}
    position = {"item_id": item["id"], "output_index": 0, "content_index": 0, "logprobs": []}
    pieces = PIECES if item["type"] == "message" else []
    events: list[Json] = [
        {"type": "response.created", "response": started},
        {"type": "response.output_item.added", "output_index": 0, "item": item},
        *({"type": "response.output_text.delta", "delta": piece} | position for piece in pieces),
        {"type": "response.output_item.done", "output_index": 0, "item": item},
        {"type": "response.completed", "response": response},
    ]
    return http.send_events([event | {"sequence_number": n} for n, event in enumerate(events)])


def response_item(request: Json) -> Json:
    """Builds a call to the first tool, or a message."""
    item = {"id": f"item_{uuid.uuid4().hex}", "status": "completed"}
    if not request.get("tools") or "_call_output" in json.dumps(request["input"]):
        text = {"type": "output_text", "text": "hello", "annotations": []}
        return item | {"type": "message", "role": "assistant", "content": [text]}
    tool = request["tools"][0]
    item |= {"type": f"{tool['type']}_call", "call_id": f"call_{uuid.uuid4().hex}"}
    if tool["type"] == "shell":
        return item | {"action": {"commands": ["date"]}}
    return item | {"name": tool["name"], "arguments": json.dumps(ARGUMENTS)}


def gemini(http: Handler, model: str, method: str) -> None:
    """Responds to `generateContent` and to both forms of `streamGenerateContent`."""
    request = json.loads(http.body)
    head = {"modelVersion": f"{model}-001", "responseId": uuid.uuid4().hex}
    prompt = {"promptTokenCount": 30, "totalTokenCount": 30}
    if b"be blocked" in http.body:
        feedback = {"promptFeedback": {"blockReason": "PROHIBITED_CONTENT"}}
        return http.send_json(head | feedback | {"usageMetadata": prompt})
    parts: list[Json] = [{"text": piece} for piece in PIECES]
    if "tools" in request and b"functionResponse" not in http.body:
        name = request["tools"][0]["functionDeclarations"][0]["name"]
        parts = [{"functionCall": {"name": name, "args": ARGUMENTS}, "thoughtSignature": "AAAA"}]

    def chunk(parts: list[Json], *, is_last: bool) -> Json:
        candidate = {"content": {"role": "model", "parts": parts}, "index": 0}
        if not is_last:
            return head | {"candidates": [candidate], "usageMetadata": prompt}
        usage = prompt | {"candidatesTokenCount": 2, "thoughtsTokenCount": 3, "totalTokenCount": 35}
        return head | {"candidates": [candidate | {"finishReason": "STOP"}], "usageMetadata": usage}

    if method == "generateContent":
        return http.send_json(chunk(parts, is_last=True))
    chunks = [chunk([part], is_last=part is parts[-1]) for part in parts]
    if b"fail" in http.body:
        error = {"error": {"code": 503, "message": "overloaded", "status": "UNAVAILABLE"}}
        return http.send_events(chunks[:1], json.dumps(error, indent=2) + "\n", newline="\r\n")
    if method.endswith("?alt=sse"):
        return http.send_events(chunks, newline="\r\n")
    elements = "\n,\r\n".join(json.dumps(chunk, indent=2) for chunk in chunks)
    return http.send("application/json; charset=UTF-8", ["[", elements, "\n]"])


def ollama(http: Handler, operation: str) -> None:
    """Responds to `/api/chat` and `/api/generate`, which stream unless told not to."""
    request = json.loads(http.body)
    head = {"model": request["model"], "created_at": "2026-01-01T00:00:00Z", "done": False}
    end = {"done": True, "done_reason": "stop", "prompt_eval_count": 30, "eval_count": 2}

    def line(text: str, **more: Any) -> Json:
        if operation == "generate":
            return head | {"response": text}
        return head | {"message": {"role": "assistant", "content": text, **more}}

    complete, lines = line("hello"), [line(piece) for piece in PIECES]
    if request.get("tools") and request["messages"][-1]["role"] != "tool":
        name = request["tools"][0]["function"]["name"]
        function = {"index": 0, "name": name, "arguments": ARGUMENTS}
        complete = line("", tool_calls=[{"id": "call_1a2b3c4d", "function": function}])
        lines = [complete]
    if request.get("stream") is False:
        return http.send_json(complete | end)
    lines.append({"error": "the runner stopped"} if b"fail" in http.body else line("") | end)
    return http.send("application/x-ndjson", [json.dumps(line) + "\n" for line in lines])


def fixed(body: Json) -> Callable[[Handler], None]:
    """Returns an endpoint that always sends `body`."""
    return lambda http: http.send_json(body)


KEY_HEADERS = ["authorization", "api-key", "x-goog-api-key"]
DEPLOYMENT = r"/openai/deployments/([\w-]+)"
VERSION = r"\?api-version=2024-10-21"
GEMINI_METHOD = r"(generateContent|streamGenerateContent(?:\?alt=sse)?)"
MODEL = r"/v1(?:beta)?/models/"
IMAGE = {"created": 1, "data": [{"b64_json": "AA=="}]}

ENDPOINTS: list[tuple[str, str, Callable[..., None]]] = [
    (rf"{DEPLOYMENT}/chat/completions{VERSION}", "api-key", azure_chat),
    ("/openai/v1/chat/completions", "authorization", azure_chat),
    ("/v1/responses", "authorization", responses),
    ("/v1/images/generations", "authorization", fixed(IMAGE)),
    ("/v1/audio/transcriptions", "authorization", fixed({"text": "hello"})),
    ("/v1/audio/speech", "authorization", lambda http: http.send("audio/mpeg", ["ID3"])),
    (rf"{MODEL}([\w-]+):{GEMINI_METHOD}", "x-goog-api-key", gemini),
    (
        rf"{MODEL}[\w-]+:batchEmbedContents",
        "x-goog-api-key",
        fixed({"embeddings": [{"values": [1.0, 2.0]}]}),
    ),
    (rf"{MODEL}[\w-]+:countTokens", "x-goog-api-key", fixed({"totalTokens": 30})),
    ("/api/(chat|generate)", "authorization", ollama),
    ("/api/embed", "authorization", fixed({"embeddings": [[1.0, 2.0]], "prompt_eval_count": 8})),
    ("/api/tags", "authorization", fixed({"models": [{"model": "small"}]})),
]
