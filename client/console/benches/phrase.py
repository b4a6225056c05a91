"""Times a phrase search over many conversations, on one node. It needs the Python SDK.

    python client/console/benches/phrase.py target/release [CONVERSATIONS [TURNS]]

The defaults are 10,000 conversations of one turn. Only the last prompt of the oldest one has the
phrase, so the search reads everything. The console runs the same search as the command.
"""

from __future__ import annotations

import json
import os
import random
import resource
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from candor import CandorError, Client, Record

PHRASE = "my kettle was billed twice"
WORDS = ["my", "order", "was", "late", "kettle", "refund", "please", "billed", "the", "parcel"]
BATCH = 250
TIMEOUT_S = 300


def prose(seed: str, words: int) -> str:
    return " ".join(random.Random(seed).choices(WORDS, k=words))


def calls(number: int, turns: int) -> Iterator[Record]:
    """Yields the records of one conversation, with the contents that a gateway would store."""
    fields = {"model": "helper", "person": f"customer-{number}"}
    messages = [{"role": "system", "content": prose("system", 200)}]
    for turn in range(turns):
        has_phrase = number == 0 and turn == turns - 1
        prompt = PHRASE if has_phrase else prose(f"{number} {turn}", 30)
        messages.append({"role": "user", "content": prompt})
        reply = {"role": "assistant", "content": prose(prompt, 100)}
        contents = {
            "request": json.dumps({"model": "helper", "messages": messages}),
            "answer": json.dumps({"model": "helper", "choices": [{"index": 0, "message": reply}]}),
        }
        yield Record(f"chat-{number}", fields, "inference", contents=contents)
        messages.append(reply)


def record(ledger: str, conversations: int, turns: int) -> None:
    client = Client(config=ledger, timeout=TIMEOUT_S)
    for start in range(0, conversations, BATCH):
        end = min(start + BATCH, conversations)
        records = [call for number in range(start, end) for call in calls(number, turns)]
        outcomes = client.add_all(records, sealed=end == conversations)
        errors = [outcome for outcome in outcomes if isinstance(outcome, CandorError)]
        assert not errors, errors[0]


def clocks(server: int) -> tuple[float, float, float]:
    """Returns the wall time, and the processor time of the commands and of the server."""
    commands = resource.getrusage(resource.RUSAGE_CHILDREN)
    server_time = subprocess.check_output(["ps", "-o", "time=", "-p", str(server)], text=True)
    parts = reversed(server_time.split(":"))
    server_seconds = sum(float(part) * 60**place for place, part in enumerate(parts))
    return time.monotonic(), commands.ru_utime + commands.ru_stime, server_seconds


def measure(candor: Path, ledger: str, server: int, conversations: int, turns: int) -> None:
    def find(*options: str) -> Any:
        command = [
            str(candor),
            "record",
            "find",
            "--config",
            ledger,
            "--output",
            "json",
        ]
        return json.loads(subprocess.check_output([*command, *options]))

    total = conversations * turns
    for scope, records in [("--person=customer-0", turns), ("--model=helper", total)]:
        size = find("--decision=chat-0")["size"]
        started = clocks(server)
        result = find("--phrase", PHRASE, f"--max-records={total}", scope)
        ended = clocks(server)
        wall, command, node = (end - start for start, end in zip(started, ended, strict=True))

        assert [hit["subject"] for hit in result["hits"]] == ["decision:chat-0"], result
        assert result["searched"]["records"] == records and not result["not_searched"], result
        # The last reads are not sealed yet.
        time.sleep(2)
        entries = find("--decision=chat-0")["size"] - size
        print(
            f"{scope}: {records} calls in {wall:.1f} s, {entries} new entries; "
            f"processor time {command:.1f} s in the command, {node:.0f} s in the node",
            flush=True,
        )


def main(programs: str, conversations: str = "10000", turns: str = "1") -> None:
    with socket.create_server(("127.0.0.1", 0)) as unused:
        listen = f"--listen=127.0.0.1:{unused.getsockname()[1]}"

    candor = Path(programs, "candor").resolve()
    # The SDK looks for the program when it opens a directory.
    os.environ["PATH"] = f"{candor.parent}{os.pathsep}{os.environ['PATH']}"
    with (
        tempfile.TemporaryDirectory() as ledger,
        subprocess.Popen([candor, "serve", ledger, listen], stdout=subprocess.PIPE) as server,
    ):
        try:
            # The server prints its addresses when it is ready.
            assert server.stdout and server.stdout.readline(), "the server did not start"
            record(ledger, int(conversations), int(turns))
            measure(candor, ledger, server.pid, int(conversations), int(turns))
        finally:
            server.terminate()
            server.communicate()


if __name__ == "__main__":
    main(*sys.argv[1:])
