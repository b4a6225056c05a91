"""A mock model that asks for one tool and then answers, in each large provider's API."""

from __future__ import annotations

import json
import threading
import uuid
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

ANSWER = "The refund is on its way."


def chat(request: Any) -> Any:
    """Returns a chat completion."""
    function = {"name": "refund", "arguments": '{"order": 17}'}
    call = {"id": f"call_{uuid.uuid4().hex}", "type": "function", "function": function}
    is_done = request["messages"][-1]["role"] == "tool"
    message = {"content": ANSWER} if is_done else {"content": None, "tool_calls": [call]}
    choice = {"index": 0, "message": {"role": "assistant", **message}}
    usage = {"prompt_tokens": 100, "completion_tokens": 20, "total_tokens": 120}
    return {
        "id": f"chatcmpl-{uuid.uuid4().hex}",
        "object": "chat.completion",
        "created": 1,
        "model": "clerk-2026",
        "choices": [{**choice, "finish_reason": "stop" if is_done else "tool_calls"}],
        "usage": {**usage, "prompt_tokens_details": {"cached_tokens": 40}},
    }


def embedding(request: Any) -> Any:
    """Returns an embedding."""
    return {
        "object": "list",
        "model": request["model"],
        "data": [{"object": "embedding", "index": 0, "embedding": [0.6, 0.8]}],
        "usage": {"prompt_tokens": 8, "total_tokens": 8},
    }


def responses(request: Any) -> list[Any]:
    """Returns the events of a response that has Codex print `notes.txt`."""
    item: dict[str, Any] = {
        "type": "function_call",
        "call_id": f"call_{uuid.uuid4().hex}",
        "name": "exec_command",
        "arguments": json.dumps({"cmd": "cat notes.txt"}),
    }
    if any(one.get("type") == "function_call_output" for one in request["input"]):
        text = {"type": "output_text", "text": ANSWER}
        item = {"type": "message", "role": "assistant", "id": "msg_1", "content": [text]}
    usage = {
        "input_tokens": 100,
        "input_tokens_details": {"cached_tokens": 40},
        "output_tokens": 20,
        "output_tokens_details": {"reasoning_tokens": 5},
        "total_tokens": 120,
    }
    response = {"id": f"resp_{uuid.uuid4().hex}", "model": request["model"]}
    completed = {**response, "status": "completed", "output": [item], "usage": usage}
    return [
        {"type": "response.created", "response": response},
        {"type": "response.output_item.done", "output_index": 0, "item": item},
        {"type": "response.completed", "response": completed},
    ]


def messages(request: Any) -> list[Any]:
    """Returns the events of a message that has Claude Code read `notes.txt`."""
    block = {"type": "tool_use", "id": f"toolu_{uuid.uuid4().hex}", "name": "Read", "input": {}}
    delta = {"type": "input_json_delta", "partial_json": json.dumps({"file_path": "notes.txt"})}
    reason = "tool_use"
    if "tool_use_id" in json.dumps(request["messages"]):
        block = {"type": "text", "text": ""}
        delta = {"type": "text_delta", "text": ANSWER}
        reason = "end_turn"
    message = {
        "id": f"msg_{uuid.uuid4().hex}",
        "type": "message",
        "role": "assistant",
        "model": request["model"],
        "content": [],
        "usage": {"input_tokens": 60, "cache_read_input_tokens": 40, "output_tokens": 1},
    }
    return [
        {"type": "message_start", "message": message},
        {"type": "content_block_start", "index": 0, "content_block": block},
        {"type": "content_block_delta", "index": 0, "delta": delta},
        {"type": "content_block_stop", "index": 0},
        {"type": "message_delta", "delta": {"stop_reason": reason}, "usage": {"output_tokens": 20}},
        {"type": "message_stop"},
    ]


def gemini(request: Any) -> list[Any]:
    """Returns the events of a response that has Gemini CLI read `notes.txt`."""
    part: Any = {"functionCall": {"name": "read_file", "args": {"file_path": "notes.txt"}}}
    if "functionResponse" in json.dumps(request["contents"]):
        part = {"text": ANSWER}
    usage = {
        "promptTokenCount": 100,
        "cachedContentTokenCount": 40,
        "candidatesTokenCount": 15,
        "thoughtsTokenCount": 5,
        "totalTokenCount": 120,
    }
    candidate = {"content": {"role": "model", "parts": [part]}, "finishReason": "STOP"}
    response = {"responseId": uuid.uuid4().hex, "modelVersion": "gemini-2.5-flash"}
    return [{**response, "candidates": [candidate], "usageMetadata": usage}]


def frame(event: Any) -> str:
    """Formats a server-sent event. Anthropic's SDKs ignore one without a name."""
    name = f"event: {event['type']}\n" if "type" in event else ""
    return f"{name}data: {json.dumps(event)}\n\n"


class Handler(BaseHTTPRequestHandler):
    """Answers by the end of the path."""

    def log_message(self, *_: object) -> None:
        """Stays silent."""

    def do_POST(self) -> None:
        """Sends a JSON body, or a list of events as a stream."""
        body = self.rfile.read(int(self.headers["content-length"]))
        endings = {
            "/chat/completions": chat,
            "/embeddings": embedding,
            "/messages": messages,
            "/responses": responses,
            ":streamGenerateContent": gemini,
        }
        path = self.path.partition("?")[0]
        answer = next((make for end, make in endings.items() if path.endswith(end)), None)
        if answer is None:
            self.send_error(404)
            return
        result = answer(json.loads(body))
        media_type, text = "application/json", json.dumps(result)
        if isinstance(result, list):
            media_type = "text/event-stream"
            text = "".join(map(frame, result))
        self.send_response(200)
        self.send_header("content-type", media_type)
        if answer is messages:
            self.send_header("request-id", f"req_{uuid.uuid4().hex}")
        self.send_header("content-length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())


def start() -> str:
    """Starts the model for the life of the process, and returns its URL."""
    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return f"http://127.0.0.1:{server.server_port}"
