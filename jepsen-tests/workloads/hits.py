"""What a cache hit costs: through the gateway, and through LiteLLM with Redis."""

from __future__ import annotations

import contextlib
import http.client
import http.server
import json
import statistics
import threading
import time
from collections.abc import Iterator
from pathlib import Path

from .chat import Chat
from .chat_call import EVENTS, SYSTEM_PROMPT, words
from .processes import Figures, disk_bytes, processor_seconds, server

REQUESTS = 20
HITS_PER_SECOND = 20

# The prices of a small cloud machine and its disk, and the time for which a hit's record is kept.
DOLLARS_PER_CORE_HOUR = 0.04
DOLLARS_PER_GB_MONTH = 0.08
MONTHS_KEPT = 6

ROUTE = """
[[routes]]
name = "default"
upstream = "{upstream}/v1"
store_content = true
cache = "deterministic"
"""


class Model(http.server.BaseHTTPRequestHandler):
    """Answers at once, and counts its calls."""

    protocol_version = "HTTP/1.1"
    calls = 0

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        Model.calls += 1
        message = {"role": "assistant", "content": " ".join(words(EVENTS))}
        answer = {
            "id": f"chatcmpl-{Model.calls}",
            "object": "chat.completion",
            "created": 1790000000,
            "model": "helper",
            "choices": [{"index": 0, "message": message, "finish_reason": "stop"}],
            "usage": {"prompt_tokens": 5000, "completion_tokens": 300, "total_tokens": 5300},
        }
        body = json.dumps(answer).encode()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


def request() -> bytes:
    messages = [
        {"role": "system", "content": SYSTEM_PROMPT},
        {"role": "user", "content": " ".join(words(40))},
    ]
    return json.dumps({"model": "helper", "temperature": 0, "messages": messages}).encode()


class Hits(Chat):
    """The measurements of one build, in an empty directory."""

    def figures(self, seconds: int, litellm: Path | None) -> Figures:
        self.requests = [request() for _ in range(REQUESTS)]
        self.hits = seconds * HITS_PER_SECOND
        with self.model():
            figures = self.through_gateway()
            if litellm:
                figures |= self.through_litellm(litellm)

        if litellm:
            own = figures["Candor: a hit, p50, in ms"]
            other = figures["LiteLLM with Redis: a hit, p50, in ms"]
            figures["a hit's latency, for LiteLLM's (aim: 0.2)"] = own / other
        return figures

    @contextlib.contextmanager
    def model(self) -> Iterator[None]:
        with http.server.ThreadingHTTPServer(("127.0.0.1", self.model_port), Model) as model:
            threading.Thread(target=model.serve_forever, daemon=True).start()
            try:
                yield
            finally:
                model.shutdown()

    def through_gateway(self) -> Figures:
        # Releases without `serve --cache` take the same route from the file.
        serve = [self.candor, "serve", self.ledger, f"--listen=127.0.0.1:{self.port}"]
        with self.serve():
            pass
        with (self.ledger / "gateway.toml").open("a") as config:
            config.write(ROUTE.format(upstream=self.upstream))

        with server(self.port, self.log, *serve) as pid:
            self.warm_up()
            self.fill_cache()
            self.await_recorded()
            bytes_before = self.stored_bytes()
            started = processor_seconds(pid)

            figures = self.hit("Candor")
            self.await_recorded()
            each_seconds = (processor_seconds(pid) - started) / self.hits
            each_bytes = (self.stored_bytes() - bytes_before) / self.hits

        dollars = each_seconds / 3_600 * DOLLARS_PER_CORE_HOUR
        dollars += each_bytes / 1e9 * DOLLARS_PER_GB_MONTH * MONTHS_KEPT
        return figures | {
            "Candor: processor time for a hit, in ms": each_seconds * 1_000,
            "Candor: stored for a hit, in kB": each_bytes / 1_000,
            "Candor: dollars for a million hits (aim: 5)": dollars * 1e6,
        }

    def stored_bytes(self) -> int:
        """The Raft log and most checkpoints are deleted within hours."""
        return disk_bytes(self.ledger / "data/node", "raft", "checkpoints")

    def through_litellm(self, program: Path) -> Figures:
        port = self.port + 2
        redis = ["redis-server", "--bind", "127.0.0.1", "--port", port, "--dir", self.folder]
        cache = {"type": "redis", "host": "127.0.0.1", "port": port}
        with (
            server(port, self.folder / "redis.log", *redis),
            self.litellm(program, {"cache": True, "cache_params": cache}),
        ):
            self.fill_cache()
            return self.hit("LiteLLM with Redis")

    def fill_cache(self) -> None:
        self.call(2 * REQUESTS)

    def hit(self, name: str) -> Figures:
        model_calls = Model.calls
        times = self.call(self.hits)
        if Model.calls != model_calls:
            raise RuntimeError(f"{name} missed {Model.calls - model_calls} times")
        return {f"{name}: a hit, p50, in ms": statistics.median(times) * 1_000}

    def call(self, count: int) -> list[float]:
        """Makes calls one after the other, and returns the seconds that each took."""
        headers = {"Authorization": "Bearer invented", "Content-Type": "application/json"}
        times = []
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.port)) as connection:
            for number in range(count):
                started = time.monotonic()
                body = self.requests[number % REQUESTS]
                connection.request("POST", "/v1/chat/completions", body, headers)
                response = connection.getresponse()
                answer = response.read()
                if response.status != 200:
                    raise RuntimeError(f"a call failed: {answer!r}")

                times.append(time.monotonic() - started)
                time.sleep(max(0, 1 / HITS_PER_SECOND - times[-1]))
        return times
