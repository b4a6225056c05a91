"""Times a phrase search over conversations that a gateway has recorded, on one node.

    python client/console/benches/phrase.py target/release [CONVERSATIONS [TURNS]]

The defaults are 10,000 conversations of two turns. Only the last question of the oldest one has the
phrase, so the search reads everything. The console runs the same search as the command.
"""

from __future__ import annotations

import json
import random
import socket
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

PHRASE = "my kettle was billed twice"
WORDS = ["my", "order", "was", "late", "kettle", "refund", "please", "billed", "the", "parcel"]
CALLERS = 32


def prose(seed: str, words: int) -> str:
    return " ".join(random.Random(seed).choices(WORDS, k=words))


class Model(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        request = self.rfile.read(int(self.headers["content-length"]))
        message = {"role": "assistant", "content": prose(request.decode(), 100)}
        choice = {"index": 0, "finish_reason": "stop", "message": message}
        body = json.dumps({"model": "helper", "choices": [choice]}).encode()

        self.send_response_only(200)
        self.send_header("content-type", "application/json")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


class ModelServer(ThreadingHTTPServer):
    request_queue_size = CALLERS


def converse(port: int, turns: int, number: int) -> None:
    messages = [{"role": "system", "content": prose("system", 200)}]
    for turn in range(turns):
        has_phrase = number == 0 and turn == turns - 1
        question = PHRASE if has_phrase else prose(f"{number} {turn}", 30)
        messages.append({"role": "user", "content": question})
        request = urllib.request.Request(
            f"http://127.0.0.1:{port}/v1/chat/completions",
            json.dumps({"model": "helper", "messages": messages}).encode(),
            {
                "content-type": "application/json",
                "x-candor-decision": f"chat-{number}",
                "x-candor-person": f"customer-{number}",
            },
        )
        with urllib.request.urlopen(request) as response:
            messages.append(json.load(response)["choices"][0]["message"])


def measure(candor: Path, ledger: str, port: int, conversations: int, turns: int) -> None:
    def find(*options: str) -> Any:
        command = [str(candor), "record", "find", "--config", ledger, "--output", "json"]
        return json.loads(subprocess.check_output([*command, *options]))

    with ThreadPoolExecutor(CALLERS) as pool:
        list(pool.map(partial(converse, port, turns), range(conversations - 1)))
    # The journal is recorded in order, so the others are there once the last one is.
    converse(port, turns, conversations - 1)
    while len(find("--decision", f"chat-{conversations - 1}")["entries"]) < turns:
        time.sleep(1)

    calls = conversations * turns
    for scope, records in [("--person=customer-0", turns), ("--model=helper", calls)]:
        size = find("--decision=chat-0")["size"]
        started = time.monotonic()
        result = find("--phrase", PHRASE, f"--max-records={calls}", scope)
        seconds = time.monotonic() - started

        assert [hit["subject"] for hit in result["hits"]] == ["decision:chat-0"], result
        assert result["searched"]["records"] == records and not result["not_searched"], result
        # The last reads are not sealed yet.
        time.sleep(2)
        entries = find("--decision=chat-0")["size"] - size
        print(f"{scope}: {records} calls in {seconds:.1f} s, {entries} new entries", flush=True)


def main(programs: str, conversations: str = "10000", turns: str = "2") -> None:
    model = ModelServer(("127.0.0.1", 0), Model)
    threading.Thread(target=model.serve_forever, daemon=True).start()
    with socket.create_server(("127.0.0.1", 0)) as unused:
        port = unused.getsockname()[1]

    candor = Path(programs, "candor").resolve()
    options = [f"--upstream=http://127.0.0.1:{model.server_port}/v1", f"--listen=127.0.0.1:{port}"]
    with (
        tempfile.TemporaryDirectory() as ledger,
        subprocess.Popen([candor, "serve", ledger, *options], stdout=subprocess.PIPE) as server,
    ):
        try:
            # The server prints its addresses when it is ready.
            assert server.stdout and server.stdout.readline(), "the server did not start"
            measure(candor, ledger, port, int(conversations), int(turns))
        finally:
            server.terminate()
            server.communicate()


if __name__ == "__main__":
    main(*sys.argv[1:])
