"""A provider whose next responses are scripted by the test, down to the bytes."""

from __future__ import annotations

import contextlib
import json
import queue
import threading
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any


def completion(text: str = "hello", **fields: Any) -> dict[str, Any]:
    """Builds a chat completion."""
    choice = {"index": 0, "message": {"role": "assistant", "content": text}}
    return {"id": "c-1", "model": "m-1", "choices": [{**choice, "finish_reason": "stop"}], **fields}


def delta(text: str, finish_reason: str | None = None) -> dict[str, Any]:
    """Builds an event of a chat completion stream."""
    choice = {"index": 0, "delta": {"content": text}, "finish_reason": finish_reason}
    return {"id": "c-1", "model": "m-1", "choices": [choice]}


class Exchange(BaseHTTPRequestHandler):
    """One request, and the ways to respond to it. The connection closes after the response."""

    server: Scripted

    def log_message(self, *_: object) -> None:
        """Suppresses the access log."""

    def do_POST(self) -> None:
        """Runs the next script, or sends a completion."""
        self.body = self.rfile.read(int(self.headers["content-length"] or 0))
        self.server.requests.append(self)
        with contextlib.suppress(ConnectionError):
            if self.server.scripts.empty():
                self.send_json(completion())
            else:
                self.server.scripts.get()(self)

    do_GET = do_POST

    def send_json(self, body: Any, *, missing: int = 0, request_id: str = "req-0") -> None:
        """Sends a JSON response, without its last `missing` bytes."""
        data = json.dumps(body).encode()
        self.send_response(200)
        self.send_header("content-type", "application/json")
        self.send_header("content-length", str(len(data)))
        self.send_header("x-request-id", request_id)
        self.end_headers()
        self.wfile.write(data[: len(data) - missing])

    def send_events(self, *events: Any) -> None:
        """Sends an event stream."""
        self.send_response(200)
        self.send_header("content-type", "text/event-stream")
        self.end_headers()
        for event in events:
            data = event if isinstance(event, str) else json.dumps(event)
            self.wfile.write(f"data: {data}\n\n".encode())

    def stall(self) -> None:
        """Sends nothing until the gateway closes the connection."""
        with contextlib.suppress(ConnectionError):
            self.rfile.read()
        self.server.cancelled.put(self)


class Scripted(ThreadingHTTPServer):
    """A server on a free local port."""

    daemon_threads = True

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Exchange)
        self.url = f"http://127.0.0.1:{self.server_address[1]}"
        self.requests: list[Exchange] = []
        self.scripts: queue.Queue[Callable[[Exchange], object]] = queue.Queue()
        self.cancelled: queue.Queue[Exchange] = queue.Queue()
        threading.Thread(target=self.serve_forever, daemon=True).start()
