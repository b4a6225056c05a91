"""A proxy that makes the cluster fail for one client, and queries for the tests."""

from __future__ import annotations

import contextlib
import json
import os
import re
import socket
import subprocess
import tempfile
import threading
import unittest
import uuid
from pathlib import Path
from typing import Any

import candor

TIMEOUT_S = 600
"""Generous, because the machine may be running other builds and tests."""


def _leader_port() -> int:
    command = [os.environ.get("CANDOR", "candor"), "cluster", "status", "--output", "json"]
    status = json.loads(subprocess.check_output(command))
    (leader,) = (it for it in status["members"] if it["node_id"] == status["leader_id"])
    return int(leader["client_address"].rpartition(":")[2])


class Proxy:
    """Forwards connections to the cluster's leader. `config` is a `client.toml` that uses it."""

    def __init__(self, directory: Path) -> None:
        self.is_down = False
        """Refuses to forward anything."""
        self.lose_responses_to: bytes | None = None
        """Once a request contains these bytes, forwards it and drops all responses."""
        self.garbled: bytes | None = None
        """Overwrites these bytes in requests, so that the node rejects them."""
        self._is_mute = False
        self._sockets: list[socket.socket] = []
        self._listeners: list[socket.socket] = []
        original = Path(os.environ["CANDOR_CONFIG"]).absolute()
        # A follower would name the leader's address, by which a client bypasses the proxy.
        address = self._listen(_leader_port())
        text = re.sub(r"(?m)^endpoints = .*", f'endpoints = ["{address}"]', original.read_text())
        text = re.sub(r"((?:token|policy|key)_file = \")(?!/)", rf"\1{original.parent}/", text)
        self.config = directory / "client.toml"
        self.config.write_text(text)

    def restore(self, lose_responses_to: bytes | None = None) -> None:
        """Closes the connections that faults have affected, and ends all faults but the given."""
        self._disconnect(self._sockets)
        self.is_down, self.lose_responses_to, self._is_mute = False, lose_responses_to, False

    def close(self) -> None:
        self._disconnect(self._listeners)
        self._disconnect(self._sockets)

    def _disconnect(self, sockets: list[socket.socket]) -> None:
        while sockets:
            with contextlib.suppress(OSError), sockets.pop() as each:
                each.shutdown(socket.SHUT_RDWR)

    def _listen(self, port: int) -> str:
        listener = socket.create_server(("127.0.0.1", 0))
        self._listeners.append(listener)
        threading.Thread(target=self._accept, args=(listener, port), daemon=True).start()
        return f"http://127.0.0.1:{listener.getsockname()[1]}"

    def _accept(self, listener: socket.socket, port: int) -> None:
        with contextlib.suppress(OSError):
            while True:
                client = listener.accept()[0]
                if self.is_down:
                    client.close()
                    continue
                node = socket.create_connection(("127.0.0.1", port))
                self._sockets += [client, node]
                for ends in ((client, node, True), (node, client, False)):
                    threading.Thread(target=self._copy, args=ends, daemon=True).start()

    def _copy(self, source: socket.socket, sink: socket.socket, is_request: bool) -> None:
        with contextlib.suppress(OSError):
            while (data := source.recv(1 << 16)) and not self.is_down:
                if is_request and self.lose_responses_to and self.lose_responses_to in data:
                    self._is_mute = True
                if is_request and self.garbled:
                    data = data.replace(self.garbled, b"?" * len(self.garbled))
                if is_request or not self._is_mute:
                    sink.sendall(data)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)


class ClusterTest(unittest.TestCase):
    """Gives each test a unique `name`, a `directory`, and a `client` that bypasses the proxy."""

    def setUp(self) -> None:
        self.name = uuid.uuid4().hex
        self.client = candor.Client(timeout=TIMEOUT_S)
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.directory = Path(directory.name)

    def proxy(self) -> Proxy:
        proxy = Proxy(self.directory)
        self.addCleanup(proxy.close)
        return proxy

    def find(self, **filters: Any) -> list[candor.Recorded]:
        """Returns the matching entries among all that are committed, oldest first."""
        # A read barrier: once this record is sealed, the search cannot see an older state.
        self.client.add(uuid.uuid4().hex, {"model": "probe"})
        return list(self.client.find(**filters))[::-1]


def fields_of(recorded: candor.Recorded) -> Any:
    """Returns the permanent fields of an entry."""
    return recorded.entry["body"]["record"]
