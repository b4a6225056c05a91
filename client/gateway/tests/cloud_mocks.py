"""Mocks of Bedrock, Vertex AI, Google's token server, and the stored results of batches.

Bedrock accepts a request only if botocore computes the same signature, and Vertex AI only with the
newest token. Keywords in the prompt select failures.
"""

from __future__ import annotations

import base64
import json
import re
import struct
import threading
import zlib
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

ROLE = Credentials("AKIDGATEWAY", "invented", "session-of-the-gateway")
REGION = "eu-central-1"

Json = dict[str, Any]

CLAUDE: Json = {
    "type": "message",
    "id": "msg-1",
    "role": "assistant",
    "model": "claude-haiku-4-5-20251001",
    "content": [{"type": "text", "text": "hello"}],
    "stop_reason": "end_turn",
    "usage": {"input_tokens": 1000, "output_tokens": 100},
}
CLAUDE_EVENTS: list[Json] = [
    {"type": "message_start", "message": CLAUDE | {"content": [], "stop_reason": None}},
    {"type": "content_block_start", "index": 0, "content_block": {"type": "text", "text": ""}},
    {"type": "content_block_delta", "index": 0, "delta": {"type": "text_delta", "text": "hello"}},
    {"type": "content_block_stop", "index": 0},
    {"type": "message_delta", "delta": {"stop_reason": "end_turn"}, "usage": CLAUDE["usage"]},
    {"type": "message_stop"},
]
USAGE = {"inputTokens": 1000, "outputTokens": 100, "totalTokens": 1100}


class Clouds(ThreadingHTTPServer):
    """A server on a free local port."""

    daemon_threads = True

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.address = f"127.0.0.1:{self.server_address[1]}"
        self.tokens = 0
        self.stored: dict[str, str] = {}
        """The bodies of further paths."""
        threading.Thread(target=self.serve_forever, daemon=True).start()


def message(name: str, payload: Json, kind: str = "event") -> bytes:
    """Encodes one message of an event stream."""
    pairs = {":message-type": kind, f":{kind}-type": name, ":content-type": "application/json"}
    headers = b"".join(
        bytes([len(key)]) + key.encode() + struct.pack(">BH", 7, len(value)) + value.encode()
        for key, value in pairs.items()
    )
    body = json.dumps(payload).encode()
    lengths = struct.pack(">II", len(headers) + len(body) + 16, len(headers))
    checked = lengths + struct.pack(">I", zlib.crc32(lengths)) + headers + body
    return checked + struct.pack(">I", zlib.crc32(checked))


class Handler(BaseHTTPRequestHandler):
    """Handles one request."""

    server: Clouds

    def log_message(self, *_: object) -> None:
        """Suppresses the access log."""

    def do_POST(self) -> None:
        """Passes the request to its service."""
        self.body = self.rfile.read(int(self.headers["content-length"] or 0))
        if self.path.startswith("/computeMetadata/"):
            self.server.tokens += 1
            self.send_json({"access_token": f"token-{self.server.tokens}", "expires_in": 1})
        elif self.path in self.server.stored:
            is_file = self.path.endswith(("/content", "/results"))
            kind = "application/octet-stream" if is_file else "application/json"
            self.send(kind, self.server.stored[self.path].encode())
        elif self.path.startswith("/model/") and self.is_signed():
            self.bedrock()
        elif self.path.startswith("/guardrail/") and self.is_signed():
            self.send_json({"action": "GUARDRAIL_INTERVENED" if b"block" in self.body else "NONE"})
        elif self.path == "/anthropic/v1/messages" and self.is_signed("bedrock-mantle"):
            self.send_json(CLAUDE)
        elif self.headers["authorization"] == f"Bearer token-{self.server.tokens}":
            self.vertex()
        else:
            self.send_error(403)

    do_GET = do_POST

    def is_signed(self, service: str = "bedrock") -> bool:
        """Checks the signature with botocore's own signer."""
        pattern = r"AWS4-HMAC-SHA256 Credential=(\S+), SignedHeaders=(\S+), Signature=(\w+)"
        found = re.fullmatch(pattern, self.headers["authorization"])
        if not found or self.headers.get_all("x-amz-security-token") != [ROLE.token]:
            return False
        headers = {name: self.headers[name] for name in found[2].split(";")}
        url = f"http://{self.headers['host']}{self.path}"
        request = AWSRequest(self.command, url, headers, self.body)
        request.context["timestamp"] = self.headers["x-amz-date"]
        signer = SigV4Auth(ROLE, service, REGION)
        # Otherwise botocore would take the body's digest on trust.
        is_whole = signer.payload(request) == headers["x-amz-content-sha256"]
        text = signer.string_to_sign(request, signer.canonical_request(request))
        expected = (signer.scope(request), signer.signature(text, request))
        return bool(is_whole and (found[1], found[3]) == expected)

    def send(self, media_type: str, body: bytes, status: int = 200, **headers: str) -> None:
        """Sends a body. Closing the connection ends it."""
        self.send_response(status)
        for name, value in {"content_type": media_type, **headers}.items():
            self.send_header(name.replace("_", "-"), value)
        self.end_headers()
        self.wfile.write(body)

    def send_json(self, body: Json, status: int = 200, **headers: str) -> None:
        """Sends a JSON response."""
        self.send("application/json", json.dumps(body).encode(), status, **headers)

    def send_messages(self, messages: list[bytes]) -> None:
        """Sends an event stream, which may fail after its first message."""
        if b"fail" in self.body:
            messages[1:] = [message("throttlingException", {"message": "slow"}, "exception")]
        elif b"break off" in self.body:
            messages[1:] = [messages[1][:20]]
        self.send("application/vnd.amazon.eventstream", b"".join(messages))

    def bedrock(self) -> None:
        """Responds to Converse and InvokeModel."""
        stop = {"stopReason": "guardrail_intervened" if b"block" in self.body else "end_turn"}
        content: Json = {"text": "hello"}
        if b"toolConfig" in self.body and b"toolResult" not in self.body:
            content = {"toolUse": {"toolUseId": "use-1", "name": "weather", "input": {"in": "Ulm"}}}
            stop = {"stopReason": "tool_use"}
        if self.path.endswith("/converse") and b"fail" in self.body:
            self.send_json({"message": "no"}, 400, x_amzn_errortype="ValidationException:x")
        elif self.path.endswith("/converse"):
            output = {"message": {"role": "assistant", "content": [content]}}
            self.send_json({"output": output, "usage": USAGE, **stop})
        elif self.path.endswith("/converse-stream"):
            events = {
                "messageStart": {"role": "assistant"},
                "contentBlockDelta": {"contentBlockIndex": 0, "delta": content},
                "messageStop": stop,
                "metadata": {"usage": USAGE},
            }
            self.send_messages([message(name, payload) for name, payload in events.items()])
        elif "titan" in self.path:
            self.send_json({"embedding": [0.5]}, x_amzn_bedrock_input_token_count="8")
        elif self.path.endswith("/invoke"):
            self.send_json(CLAUDE)
        else:
            chunks = [base64.b64encode(json.dumps(it).encode()).decode() for it in CLAUDE_EVENTS]
            self.send_messages([message("chunk", {"bytes": chunk}) for chunk in chunks])

    def vertex(self) -> None:
        """Responds for Claude, and for an embedding model."""
        if self.path.endswith(":predict"):
            vector = {"values": [0.5], "statistics": {"token_count": 8, "truncated": False}}
            self.send_json({"predictions": [{"embeddings": vector}]})
        elif self.path.endswith(":rawPredict"):
            self.send_json(CLAUDE)
        else:
            events = CLAUDE_EVENTS[: 3 if b"break off" in self.body else None]
            text = "".join(f"event: {it['type']}\ndata: {json.dumps(it)}\n\n" for it in events)
            self.send("text/event-stream", text.encode())
