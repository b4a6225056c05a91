"""The servers that the feed's tests run: a cluster, an OTLP receiver and a tampering proxy."""

from __future__ import annotations

import contextlib
import gzip
import os
import re
import socket
import socketserver
import ssl
import subprocess
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import (
    ExportLogsServiceRequest,
    ExportLogsServiceResponse,
)

PROGRAM = os.environ.get("CANDOR", "candor")
TIMEOUT_S = 300
"""Generous, because the machine may be running other builds and tests."""


def wait_for(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.02)


class Cluster:
    """`candor dev` in `folder/.candor-dev`."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.dir = folder / ".candor-dev"
        self.start()

    def start(self) -> None:
        log = self.folder / "dev.log"
        port = os.environ.get("SPARE_BASE_PORT", "27600")
        command = [PROGRAM, "dev", "--no-demo", "--no-anchor", "--base-port", port]
        with log.open("w") as out:
            self.process = subprocess.Popen(command, cwd=self.folder, stdout=out, stderr=out)
        wait_for(lambda: "serving;" in log.read_text() or self.process.poll() is not None)
        assert self.process.poll() is None, log.read_text()
        self.endpoints = re.findall(r'"(http://[^"]+)"', (self.dir / "client.toml").read_text())

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait()


@dataclass
class Request:
    path: str
    headers: dict[str, str]
    size: int
    resource: dict[str, Any]
    records: list[Any]
    at: float = field(default_factory=time.monotonic)


@dataclass
class Reply:
    """`stored` is how many of the records the receiver keeps. Status 0 drops the connection."""

    status: int = 200
    body: bytes = b""
    headers: dict[str, str] = field(default_factory=dict)
    stored: int | None = 0


def accept(_: Request) -> Reply:
    return Reply(stored=None)


def partial(rejected: int, message: str, stored: int | None) -> Reply:
    response = ExportLogsServiceResponse()
    response.partial_success.rejected_log_records = rejected
    response.partial_success.error_message = message
    return Reply(body=response.SerializeToString(), stored=stored)


def attributes(message: Any) -> dict[str, Any]:
    return {it.key: getattr(it.value, it.value.WhichOneof("value")) for it in message.attributes}


class Receiver(ThreadingHTTPServer):
    """Responds with each item of `script` in turn, and then with `default`."""

    def __init__(self, tls: ssl.SSLContext | None = None) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        self.url = f"{'https' if tls else 'http'}://127.0.0.1:{self.server_port}"
        self.script: list[Reply | Callable[[Request], Reply]] = []
        self.default = accept
        self.requests: list[Request] = []
        self.records: list[Any] = []
        threading.Thread(target=self.serve_forever, args=[0.02], daemon=True).start()

    def lines(self) -> list[str]:
        return [record.body.string_value for record in self.records]

    def close(self) -> None:
        self.shutdown()
        self.server_close()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: Receiver

    def do_POST(self) -> None:
        assert self.headers["Content-Type"] == "application/x-protobuf"
        body = self.rfile.read(int(self.headers["Content-Length"]))
        plain = gzip.decompress(body) if self.headers["Content-Encoding"] == "gzip" else body
        [logs] = ExportLogsServiceRequest.FromString(plain).resource_logs
        records = [record for scope in logs.scope_logs for record in scope.log_records]
        headers = {name.lower(): value for name, value in self.headers.items()}
        request = Request(self.path, headers, len(body), attributes(logs.resource), records)
        self.server.requests.append(request)

        step = self.server.script.pop(0) if self.server.script else self.server.default
        reply = step(request) if callable(step) else step
        self.server.records += records[: reply.stored]
        if reply.status == 0:
            self.close_connection = True
            return
        self.send_response(reply.status)
        defaults = {"Content-Type": "application/x-protobuf", "Content-Length": len(reply.body)}
        for name, value in (defaults | reply.headers).items():
            self.send_header(name, str(value))
        self.end_headers()
        self.wfile.write(reply.body)

    def handle(self) -> None:
        # The tests kill the feed.
        with contextlib.suppress(ConnectionError):
            super().handle()

    def log_message(self, *_: Any) -> None:
        pass


class TamperingProxy(socketserver.ThreadingTCPServer):
    """Stands in for a dishonest node: replaces `old` with `new` in a node's responses."""

    daemon_threads = True

    def __init__(self, endpoint: str, old: bytes, new: bytes) -> None:
        super().__init__(("127.0.0.1", 0), socketserver.BaseRequestHandler)
        self.node = ("127.0.0.1", int(endpoint.rpartition(":")[2]))
        self.old, self.new, self.changes = old, new, 0
        self.url = f"http://127.0.0.1:{self.server_address[1]}"
        threading.Thread(target=self.serve_forever, args=[0.02], daemon=True).start()

    def finish_request(self, request: Any, client_address: Any) -> None:
        with socket.create_connection(self.node) as node:
            threading.Thread(target=self.copy, args=[node, request], daemon=True).start()
            self.copy(request, node)

    def copy(self, source: socket.socket, target: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                self.changes += data.count(self.old)
                target.sendall(data.replace(self.old, self.new))
