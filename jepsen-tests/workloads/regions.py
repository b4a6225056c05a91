"""Loads three nodes whose peer connections pass a relay that delays them."""

from __future__ import annotations

import asyncio
import contextlib
import json
import threading
from collections.abc import Iterator
from pathlib import Path

from .processes import Figures, run, server

ROUND_TRIPS_MS = (1, 80, 300)
NODES = (1, 2, 3)
CHUNK_BYTES = 1 << 20

NODE = """
node = {{ id = {id}, folder = "node-{id}" }}
listen = {{ client = "127.0.0.1:{client}", peer = "127.0.0.1:{peer}", http = "127.0.0.1:{http}" }}
advertise = {{ peer = "127.0.0.1:{relay}" }}
keys = {{ tokens = "tokens", log = "log.key" }}
"""


async def delay(source: asyncio.StreamReader, sink: asyncio.StreamWriter, seconds: float) -> None:
    """Passes each chunk on after the same time, so that the link has latency but no limit."""
    loop = asyncio.get_running_loop()
    with contextlib.suppress(OSError):
        while chunk := await source.read(CHUNK_BYTES):
            loop.call_later(seconds, sink.write, chunk)
    loop.call_later(seconds, sink.close)


@contextlib.contextmanager
def relays(targets: dict[int, int], round_trip_ms: int) -> Iterator[None]:
    """Relays each port to its target."""
    one_way = round_trip_ms / 2_000

    async def listen(port: int, target: int) -> asyncio.Server:
        async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            with contextlib.suppress(OSError), contextlib.closing(writer):
                back, onward = await asyncio.open_connection("127.0.0.1", target)
                await asyncio.gather(delay(reader, onward, one_way), delay(back, writer, one_way))

        return await asyncio.start_server(relay, "127.0.0.1", port, limit=CHUNK_BYTES)

    loop = asyncio.new_event_loop()
    servers = [loop.run_until_complete(listen(*pair)) for pair in targets.items()]
    thread = threading.Thread(target=loop.run_forever, daemon=True)
    thread.start()
    try:
        yield
    finally:
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        for listener in servers:
            listener.close()


@contextlib.contextmanager
def cluster(candor: Path, folder: Path, base_port: int, round_trip_ms: int) -> Iterator[Path]:
    """Runs three nodes with default settings, and yields a client's configuration."""
    folder.mkdir()
    keys = [candor, "ops", "keys"]
    run(*keys, "generate", "--origin=bench.example/regions", "--out", folder / "log.key")
    grant = ["--tenant=bench", "--actor=bench", "--rights=read,write,operate"]
    run(*keys, "token", "--file", folder / "tokens", *grant, "--out", folder / "operator.token")

    ports = {node: base_port + 4 * node for node in NODES}
    endpoints = json.dumps([f"http://127.0.0.1:{port}" for port in ports.values()])
    config = folder / "operator.toml"
    settings = 'tenant = "bench"\ntoken_file = "operator.token"\npolicy_file = "policy"\n'
    config.write_text(f"endpoints = {endpoints}\n{settings}")

    with contextlib.ExitStack() as stack:
        stack.enter_context(relays({port + 2: port + 1 for port in ports.values()}, round_trip_ms))
        for node, port in ports.items():
            file = folder / f"node-{node}.toml"
            text = NODE.format(id=node, client=port, peer=port + 1, relay=port + 2, http=port + 3)
            file.write_text(text)
            command = [candor, "ops", "node", "--config", file]
            stack.enter_context(server(port, file.with_suffix(".log"), *command))
        run(candor, "cluster", "init", "--config", config, "--policy-out", folder / "policy")
        yield config


def measure_regions(programs: Path, folder: Path, port: int, clients: int) -> Figures:
    figures = {}
    for round_trip_ms in ROUND_TRIPS_MS:
        nodes = cluster(programs / "candor", folder / f"{round_trip_ms}ms", port, round_trip_ms)
        with nodes as config:
            flags = [f"--clients=1,{clients}", "--seconds=10", "--value-bytes=300"]
            table = run(programs / "candor-jepsen", "bench", "--config", config, *flags)

        # A row has the number of callers, the rate and the median. Lookups come first.
        rows = [row for line in table.splitlines() if (row := line.split()) and row[0].isdigit()]
        for name, (lone, many) in [("lookup", rows[:2]), ("sealed write", rows[2:])]:
            figures[f"{round_trip_ms} ms: {name}s a second, {clients} in flight"] = float(many[1])
            figures[f"{round_trip_ms} ms: a lone {name}, p50, in ms"] = float(lone[2])
    return figures
