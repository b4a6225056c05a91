"""Measures the bytes that one conversation takes on a node, and reads its last request back.

    .ci/with-cluster target/release python client/gateway/benches/storage.py 60 600

The conversation has a system prompt of 20 kB and 20 tools. Each turn adds 1.1 kB of random words,
which compress no better than English. Nothing in the requests names the conversation.
"""

from __future__ import annotations

import argparse
import functools
import json
import os
import random
import sys
import time
import urllib.request
import uuid
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).parents[1] / "tests"))

from gateway import Gateway, records, route, run
from scripted import Exchange, Scripted, completion, delta

BOUNDED = ("checkpoints", "raft", "state")
"""The directories whose size follows the clock or a compaction, and not the last writes."""


def prose(size: int) -> str:
    """Returns random words."""
    return " ".join("".join(random.choices("aeioulnrstdkm", k=5)) for _ in range(size // 6))


def node_bytes() -> int:
    """Returns the disk space of the first node's entries, tree and values."""
    node = Path(os.environ["CANDOR_CONFIG"]).with_name("node-1")
    paths = (path.relative_to(node) for path in node.glob("*/**/*") if path.is_file())
    counted = (path for path in paths if not any(name in str(path) for name in BOUNDED))
    return sum((node / path).stat().st_blocks * 512 for path in counted)


def respond(text: str, is_streamed: bool, call: Exchange) -> None:
    """Sends an answer, if streamed with one event for each word."""
    response_id = f"chatcmpl-{uuid.uuid4().hex}"
    if not is_streamed:
        call.send_json(completion(text, id=response_id), request_id=uuid.uuid4().hex)
        return

    events = [delta(text[start : start + 6]) for start in range(0, len(text), 6)]
    events.append(delta("", "stop"))
    call.send_events(*({**event, "id": response_id} for event in events), "[DONE]")


def converse(upstream: Scripted, urls: list[str], person: str, turns: int, stream: bool) -> str:
    """Sends the turns to the gateways in rotation, and returns the last request."""
    messages = [{"role": "system", "content": prose(20_000)}]
    functions = [{"name": f"tool_{number}", "description": prose(400)} for number in range(20)]
    tools = [{"type": "function", "function": function} for function in functions]
    request = {"model": "m", "user": person, "stream": stream, "messages": messages, "tools": tools}

    for turn in range(turns):
        messages.append({"role": "user", "content": prose(300)})
        answer = prose(800)
        upstream.scripts.put(functools.partial(respond, answer, stream))

        body = json.dumps(request)
        url = urls[turn % len(urls)] + "/chat/completions"
        with urllib.request.urlopen(url, body.encode()) as response:
            response.read()
        upstream.requests.clear()
        messages.append({"role": "assistant", "content": answer})
    return body


def recorded_calls(person: str) -> list[Any]:
    """Returns the entries of a person's calls, in the order of the calls."""
    search = ("--person", person, "--kind", "inference")
    records(*search)
    found = json.loads(run("record", "find", *search, "--limit", "100000", "--output", "json"))
    return sorted(found["entries"], key=lambda entry: entry["body"]["record"]["occurred"])


def measure(upstream: Scripted, gateways: list[Gateway], turns: int, stream: bool) -> str:
    """Holds one conversation, and describes what it has cost."""
    person = uuid.uuid4().hex
    before = node_bytes()
    last = converse(upstream, [gateway.url for gateway in gateways], person, turns, stream)
    for gateway in gateways:
        gateway.wait_until_recorded()

    calls = recorded_calls(person)
    assert len(calls) == turns
    # The node writes its files shortly after it commits.
    time.sleep(2)
    grown = node_bytes() - before
    assert run("record", "read", str(calls[-1]["seq"]), "request") == last

    cases = len({call["subject"] for call in calls})
    stored = sum(content["len"] for call in calls for content in call["body"]["content"].values())
    return (
        f"{turns} turns in {cases} case(s): unique {len(last) / 1000:.0f} kB, "
        f"contents {stored / 1000:.0f} kB ({stored / len(last):.1f} times), "
        f"node {grown / 1000:.0f} kB ({(grown - stored) // turns} bytes more for each turn)"
    )


def main() -> None:
    """Prints a line for each length of conversation."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("turns", type=int, nargs="+")
    parser.add_argument("--gateways", type=int, default=1)
    parser.add_argument("--stream", action="store_true")
    arguments = parser.parse_args()

    random.seed(1)
    upstream = Scripted()
    config = route("models", upstream.url, store_content=True, recording="best_effort")
    gateways = [Gateway(config) for _ in range(arguments.gateways)]
    try:
        for turns in arguments.turns:
            print(measure(upstream, gateways, turns, arguments.stream), flush=True)
    finally:
        for gateway in gateways:
            gateway.stop()


if __name__ == "__main__":
    main()
