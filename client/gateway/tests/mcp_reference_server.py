"""A server of protocol 2026-07-28, built on the `mcp` package. With a port, it speaks HTTP."""

import sys
from typing import Annotated

import anyio
from mcp.server.mcpserver import Context, Elicit, MCPServer, Resolve
from pydantic import BaseModel

server = MCPServer("modern", log_level="CRITICAL")
cancellations = []


class Consent(BaseModel):
    name: str


def ask() -> Elicit[Consent]:
    return Elicit("Who approves?", Consent)


@server.tool()
def add(a: int, b: int) -> int:
    return a + b


@server.tool()
async def wait(duration: float, steps: int, context: Context) -> str:
    try:
        for step in range(steps):
            await anyio.sleep(duration / steps)
            await context.report_progress(step + 1, steps)
    except anyio.get_cancelled_exc_class():
        cancellations.append(duration)
        raise
    return "waited"


@server.tool()
async def cancelled() -> int:
    """Returns once a call was cancelled."""
    while not cancellations:
        await anyio.sleep(0.05)
    return len(cancellations)


@server.tool(structured_output=False)
def large() -> str:
    return "0123456 \u00e9" * 1_000_000


@server.tool()
def approve(consent: Annotated[Consent, Resolve(ask)]) -> str:
    return f"approved by {consent.name}"


if __name__ == "__main__":
    if sys.argv[1:]:
        server.run("streamable-http", port=int(sys.argv[1]))
    else:
        server.run()
