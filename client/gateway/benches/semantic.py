"""Measures the semantic cache through a real gateway, with all-MiniLM-L6-v2 as the encoder.

Start `candor dev`, and set `$CANDOR` and `$CANDOR_CONFIG` as for the tests. Needs the packages
httpx, huggingface_hub, numpy, onnxruntime and tokenizers (before version 1).
"""

from __future__ import annotations

import argparse
import functools
import json
import os
import re
import statistics
import sys
import threading
import time
import uuid
import zlib
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import httpx
import numpy as np
import onnxruntime
from huggingface_hub import hf_hub_download
from numpy.typing import NDArray
from tokenizers import Tokenizer

sys.path.insert(0, str(Path(__file__).parent.parent / "tests"))
from gateway import Gateway, route, wait_for
from scripted import completion

ENCODER = "Xenova/all-MiniLM-L6-v2"
Vector = NDArray[np.float32]


def minilm() -> Callable[[str], Vector]:
    """Loads the encoder: mean pooling, on one thread."""
    tokenizer = Tokenizer.from_file(hf_hub_download(ENCODER, "tokenizer.json"))
    options = onnxruntime.SessionOptions()
    options.intra_op_num_threads = 1
    session = onnxruntime.InferenceSession(hf_hub_download(ENCODER, "onnx/model.onnx"), options)

    @functools.cache
    def encode(text: str) -> Vector:
        encoding = tokenizer.encode(text)
        ids = np.array([encoding.ids[: sum(encoding.attention_mask)]])
        inputs = {"input_ids": ids, "attention_mask": 0 * ids + 1, "token_type_ids": 0 * ids}
        vector: Vector = session.run(None, inputs)[0][0].mean(axis=0)
        return vector / np.linalg.norm(vector)

    return encode


def random_vector(text: str) -> Vector:
    """Returns a vector of MiniLM's size that is far from all others."""
    return np.random.default_rng(zlib.crc32(text.encode())).standard_normal(384, np.float32)


class Models(BaseHTTPRequestHandler):
    """The encoder, and a model that replies with the prompt's label."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    encode: Callable[[str], Vector]
    labels: dict[str, str]

    def log_message(self, *_: object) -> None:
        """Suppresses the access log."""

    def do_POST(self) -> None:
        """Serves both APIs."""
        request = json.loads(self.rfile.read(int(self.headers["content-length"])))
        if "input" in request:
            body = {"data": [{"embedding": Models.encode(request["input"]).tolist()}]}
        else:
            prompt = request["messages"][-1]["content"]
            body = completion(Models.labels.get(prompt, prompt), id=uuid.uuid4().hex)
        data = json.dumps(body).encode()
        self.send_response(200)
        self.send_header("content-type", "application/json")
        self.send_header("content-length", str(len(data)))
        self.end_headers()
        self.wfile.write(data)


class Run:
    """A gateway whose first route serves matches from the start, and whose second is exact."""

    def __init__(self, encode: Callable[[str], Vector], labels: dict[str, str]) -> None:
        Models.encode, Models.labels = encode, labels
        models = ThreadingHTTPServer(("127.0.0.1", 0), Models)
        threading.Thread(target=models.serve_forever, daemon=True).start()
        self.models = f"http://127.0.0.1:{models.server_address[1]}/v1"
        self.gateway = Gateway(
            route(uuid.uuid4().hex, self.models, cache="all")
            + f'[routes.semantic]\nmode = "serve"\nfalse_hit_budget = 1\ncheck_rate = 0\n'
            f'encoder_url = "{self.models}"\nencoder_model = "minilm"\nencoder_revision = "1"\n'
            "encoder_timeout_ms = 60000\n" + route("exact", self.models, cache="all")
        )
        self.http = httpx.Client(base_url=self.gateway.url.removesuffix("/v1"), timeout=120)
        wait_for(lambda: self.metric("index_loaded") == 1, lambda: "the index was not loaded")

    def metric(self, name: str) -> int:
        """Reads one of the semantic cache's gauges."""
        text = self.http.get("/metrics").text
        return int(re.findall(rf"^candor_gateway_semantic_{name}\S* (\d+)$", text, re.M)[0])

    def send(self, prompt: str, scope: str = "", prefix: str = "") -> httpx.Response:
        """Makes one call."""
        turns = [{"role": "system", "content": scope}, {"role": "user", "content": prompt}]
        body = {"model": "m", "messages": turns}
        return self.http.post(f"{prefix}/v1/chat/completions", json=body).raise_for_status()

    def settle(self) -> None:
        """Waits until the index has every earlier prompt."""
        while self.metric("pending"):
            time.sleep(0.005)

    def memory_mb(self) -> float:
        """Returns the gateway's resident memory, once its journal is empty."""
        self.gateway.wait_until_recorded()
        pages = Path(f"/proc/{self.gateway.process.pid}/statm").read_text().split()[1]
        return int(pages) * os.sysconf("SC_PAGE_SIZE") / 1e6


def share(count: int, total: int) -> str:
    """Formats a ratio."""
    return f"{count}/{total} ({count / max(total, 1):.1%})"


def by_cosine(vectors: Vector, labels: list[str], threshold: float) -> tuple[int, int]:
    """Returns the hits and wrong hits of serving the nearest prompt above a threshold."""
    similarities = vectors @ vectors.T
    stored, hits, wrong = [0], 0, 0
    for index in range(1, len(labels)):
        nearest = stored[int(similarities[index, stored].argmax())]
        if similarities[index, nearest] >= threshold:
            hits, wrong = hits + 1, wrong + (labels[nearest] != labels[index])
        else:
            stored.append(index)
    return hits, wrong


def stream(lines: list[Any]) -> Run:
    """Sends labelled questions to an empty cache, one after another."""
    encode, labels = minilm(), [line["intent"] for line in lines]
    run, hits, wrong = Run(encode, {line["text"]: line["intent"] for line in lines}), 0, 0
    for line in lines:
        response = run.send(line["text"])
        if response.headers["x-candor-cache"] == "hit":
            hits += 1
            wrong += response.json()["choices"][0]["message"]["content"] != line["intent"]
        run.settle()
    print(f"Candor: served {share(hits, len(lines))}, wrong {share(wrong, hits)}")
    vectors = np.array([encode(line["text"]) for line in lines])
    results = {step / 500: by_cosine(vectors, labels, step / 500) for step in range(400, 480)}
    threshold = min(results, key=lambda threshold: abs(results[threshold][0] - hits))
    hits, wrong = results[threshold]
    print(f"cosine {threshold}: served {share(hits, len(lines))}, wrong {share(wrong, hits)}")
    return run


def pairs(lines: list[Any]) -> Run:
    """Tests threshold and guards alone: each pair has its own scope, so nothing can agree."""
    encode = minilm()
    run = Run(encode, {})
    scopes = [str(index) for index in range(len(lines))]
    for line, scope in zip(lines, scopes, strict=True):
        run.send(line["a"], scope)
    run.settle()
    for line, scope in zip(lines, scopes, strict=True):
        headers = run.send(line["b"], scope).headers
        is_hit = headers["x-candor-cache"] == "hit"
        line["passes"] = is_hit or headers.get("x-candor-semantic") == "no_agreement"
        line["cosine"] = float(encode(line["a"]) @ encode(line["b"]))
    for source in sorted({line["source"] for line in lines}):
        own = [line for line in lines if line["source"] == source]
        equal = sorted((line["cosine"] for line in own if line["same"]), reverse=True)
        passed = [line["same"] for line in own if line["passes"]]
        hits, wrong = sum(passed), passed.count(False)
        plain = sum(not line["same"] and line["cosine"] >= equal[hits - 1] for line in own)
        print(
            f"{source}: equal pairs passed {share(hits, len(equal))}, "
            f"unequal {share(wrong, len(own) - len(equal))}, "
            f"by cosine at that rate {share(plain, len(own) - len(equal))}"
        )
    return run


def cost(count: int) -> Run:
    """Measures the time that a full index adds to a miss, and its memory."""
    run = Run(random_vector, {})

    def question() -> str:
        return f"How long will the transfer with the reference {uuid.uuid4().hex} take?"

    with ThreadPoolExecutor(16) as pool:
        while (missing := count - run.metric("prompts")) > 0:
            list(pool.map(run.send, [question() for _ in range(min(missing, 200))]))
            run.settle()
    run.gateway.wait_until_recorded()
    encoder = f"{run.models}/embeddings"
    calls: dict[str, Callable[[], object]] = {
        "semantic miss": lambda: run.send(question()),
        "exact miss": lambda: run.send(question(), prefix="/r/exact"),
        "encoder": lambda: run.http.post(encoder, json={"input": question()}),
        "empty request": lambda: run.http.get("/livez"),
    }
    times: dict[str, list[float]] = {name: [] for name in calls}
    for _ in range(100):
        for name, call in calls.items():
            started = time.perf_counter()
            call()
            times[name].append(time.perf_counter() - started)
            time.sleep(0.06)
    for name, seconds in times.items():
        print(f"{name}: p50 {statistics.median(seconds) * 1000:.1f} ms")
    run.gateway.wait_until_recorded()
    run.gateway.stop()
    started = time.perf_counter()
    run.gateway.start()
    wait_for(lambda: run.metric("index_loaded") == 1, lambda: "the index was not loaded")
    print(f"rebuilt {run.metric('prompts')} prompts in {time.perf_counter() - started:.1f} s")
    empty = Run(random_vector, {})
    print(f"memory: {run.memory_mb():.0f} MB, with an empty index {empty.memory_mb():.0f} MB")
    empty.gateway.stop()
    return run


def main() -> None:
    """Runs the measurement that the command line names."""
    parser = argparse.ArgumentParser(description=__doc__)
    group = parser.add_mutually_exclusive_group(required=True)
    group.add_argument("--stream", type=Path, help="JSON lines with `text` and `intent`")
    group.add_argument("--pairs", type=Path, help="JSON lines with `a`, `b`, `same` and `source`")
    group.add_argument("--prompts", type=int, help="the size of the index whose cost is measured")
    arguments = parser.parse_args()
    if file := arguments.stream or arguments.pairs:
        lines = [json.loads(line) for line in file.read_text().splitlines()]
        run = stream(lines) if arguments.stream else pairs(lines)
    else:
        run = cost(arguments.prompts)
    run.gateway.stop()


if __name__ == "__main__":
    main()
