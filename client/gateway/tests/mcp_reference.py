"""Compares what a real MCP client sees with and without Candor, on two real servers.

`.ci/long mcp` installs the `mcp` package, and sets `$MCP_EVERYTHING` to the `index.js` of
`@modelcontextprotocol/server-everything`.
"""

from __future__ import annotations

import contextlib
import hashlib
import logging
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import unittest
import uuid
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import anyio
import httpx2
from gateway import PROGRAM, TIMEOUT_S, Gateway, records, wait_for
from mcp import Client, MCPError, StdioServerParameters
from mcp.client.streamable_http import streamable_http_client
from mcp_types import ElicitResult

# The reference server has no setting for its address, and no tool with a large result but the one
# that returns its environment.
PRELOAD = """
const { Server } = require("net"), { listen } = Server.prototype;
Server.prototype.listen = function (port, done) {
  return listen.call(this, port, "127.0.0.1", done);
};
process.env = { PORT: process.env.PORT, LARGE: "0123456 \\u00e9".repeat(1e6) };
"""


@dataclass
class Tools:
    """A server's names for the tools of the trial."""

    protocol: str
    add: str
    wait: str
    large: str
    elicit: str
    cancelled: str | None = None


EVERYTHING = Tools(
    "2025-11-25",
    "get-sum",
    "trigger-long-running-operation",
    "get-env",
    "trigger-elicitation-request",
)
MODERN = Tools("2026-07-28", "add", "wait", "large", "approve", "cancelled")


async def converse(transport: Any, tools: Tools) -> dict[str, Any]:
    """Returns everything that the client sees."""
    seen: dict[str, Any] = {"progress": []}

    async def elicit(*_: Any) -> ElicitResult:
        return ElicitResult(action="accept", content={"name": "Ann"})

    async def note(progress: float, total: float | None, _: str | None) -> None:
        seen["progress"].append((progress, total))

    async def cancel(*_: Any) -> None:
        scope.cancel()

    async with Client(transport, elicitation_callback=elicit) as client:
        seen["protocol"] = client.protocol_version
        seen["tools"] = await client.list_tools()
        seen["sum"] = await client.call_tool(tools.add, {"a": 2, "b": 3})
        seen["bad arguments"] = await client.call_tool(tools.add, {"a": "two"})
        seen["unknown tool"] = await client.call_tool("absent")
        try:
            await client.read_resource("demo://absent")
        except MCPError as error:
            seen["unknown resource"] = error.error
        arguments = {"duration": 0.6, "steps": 3}
        seen["waited"] = await client.call_tool(tools.wait, arguments, progress_callback=note)
        # Only progress that is relayed at once can end this call before the timeout.
        with anyio.CancelScope() as scope:
            arguments = {"duration": 3600, "steps": 7200}
            await client.call_tool(tools.wait, arguments, progress_callback=cancel)
        if tools.cancelled:
            seen["cancellations"] = await client.call_tool(tools.cancelled)
        text = (await client.call_tool(tools.large)).content[0].text.encode()
        seen["large"] = (len(text), hashlib.sha256(text).hexdigest())
        seen["elicited"] = await client.call_tool(tools.elicit)
    return seen


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


class Reference(unittest.TestCase):
    maxDiff = None

    def setUp(self) -> None:
        self.decision = uuid.uuid4().hex
        self.folder = Path(tempfile.mkdtemp())
        (self.folder / "preload.cjs").write_text(PRELOAD)
        node = [shutil.which("node"), "--require", str(self.folder / "preload.cjs")]
        self.everything = [*node, os.environ["MCP_EVERYTHING"]]
        self.modern = [sys.executable, str(Path(__file__).with_name("mcp_reference_server.py"))]
        with socket.create_server(("127.0.0.1", 0)) as free:
            self.port = free.getsockname()[1]

    def converse(self, transport: Any, tools: Tools) -> dict[str, Any]:
        async def limited() -> dict[str, Any]:
            with anyio.fail_after(TIMEOUT_S):
                return await converse(transport, tools)

        return anyio.run(limited)

    def over_stdio(self, command: list[str], tools: Tools) -> None:
        wrapper = [PROGRAM, "mcp", "--name", "real", "--store-content", "--decision", self.decision]
        wrapper += ["--config", os.environ["CANDOR_CONFIG"], "--folder", str(self.folder), "--"]
        seen = [
            self.converse(StdioServerParameters(command=line[0], args=line[1:]), tools)
            for line in (command, wrapper + command)
        ]
        # The client allows the wrapper two seconds to exit. A further start sends the rest.
        subprocess.run([*wrapper, "true"], stdin=subprocess.DEVNULL, check=True)
        self.compare(*seen, tools, "cancelled")

    def over_http(self, command: list[str], tools: Tools, cancellation: str) -> None:
        upstream = f"http://127.0.0.1:{self.port}/mcp"
        gateway = Gateway(f'[[mcp]]\nname = "real"\nupstream = "{upstream}"\nstore_content = true')
        self.addCleanup(gateway.stop)
        seen = []
        for url in (upstream, gateway.url.removesuffix("/v1") + "/mcp/real"):
            environment = {"PORT": str(self.port)}
            with contextlib.ExitStack() as stack:
                server = subprocess.Popen(command, env=environment, stdout=subprocess.DEVNULL)
                stack.callback(server.wait)
                stack.callback(server.kill)
                wait_for(lambda: is_listening(self.port), lambda: "the server did not start")
                headers = {"x-candor-decision": self.decision}
                http = httpx2.AsyncClient(headers=headers, timeout=TIMEOUT_S, trust_env=False)
                transport = streamable_http_client(url, http_client=http, max_sse_event_size=None)
                seen.append(self.converse(transport, tools))
        gateway.wait_until_recorded()
        self.compare(*seen, tools, cancellation)

    def compare(self, direct: Any, recorded: Any, tools: Tools, cancellation: str) -> None:
        self.assertEqual(recorded, direct)
        self.assertEqual(direct["protocol"], tools.protocol)
        self.assertEqual(direct["progress"], [(1, 3), (2, 3), (3, 3)])
        self.assertGreaterEqual(direct["large"][0], 10_000_000)
        self.assertIn("unknown resource", direct)
        calls = records("--kind", "tool", "--decision", self.decision)
        calls.sort(key=lambda call: call["source_seq"])
        expected = [
            (tools.add, "ok", None),
            (tools.add, "error", "tool_error"),
            ("absent", "error", "tool_error"),
            (tools.wait, "ok", None),
            (tools.wait, "incomplete", cancellation),
            *([(tools.cancelled, "ok", None)] if tools.cancelled else []),
            (tools.large, "ok", None),
            (tools.elicit, "ok", None),
        ]
        found = [(call["tool"], call["status"], call.get("error_type")) for call in calls]
        self.assertEqual(found, expected)
        self.assertEqual(len({(call["tools_hash"], call["mcp_client"]) for call in calls}), 1)
        self.assertEqual([call["tool"] for call in calls if "tool_hash" not in call], ["absent"])
        self.assertEqual([call["tool"] for call in calls if "contents" in call], [tools.large])

    def test_the_reference_server_over_stdio(self) -> None:
        self.over_stdio([*self.everything, "stdio"], EVERYTHING)

    def test_the_reference_server_over_http(self) -> None:
        self.over_http([*self.everything, "streamableHttp"], EVERYTHING, "cancelled")

    def test_the_newer_protocol_over_stdio(self) -> None:
        self.over_stdio(self.modern, MODERN)

    def test_the_newer_protocol_over_http(self) -> None:
        self.over_http([*self.modern, str(self.port)], MODERN, "caller_disconnected")


if __name__ == "__main__":
    # With or without us, the client complains on closing about the cancelled call's stream.
    logging.getLogger("mcp.client").setLevel(logging.CRITICAL)
    unittest.main(warnings="ignore")
