"""Tests what is recorded, and what callers see, when the gateway, nodes or provider fail."""

# candor dev: --nodes=3 --no-demo

from __future__ import annotations

import json
import os
import re
import resource
import signal
import socket
import subprocess
import sys
import threading
import time
import unittest
import uuid
from pathlib import Path
from typing import Any

import httpx
import openai
from gateway import TIMEOUT_S, Gateway, records, route, run, wait_for
from upstream import Upstream

CLUSTER = Path(os.environ["CANDOR_CONFIG"]).parent

CALLERS = 32


def signal_nodes(number: signal.Signals) -> None:
    """Sends a signal to all nodes of the cluster."""
    for pid in CLUSTER.glob("node-*.pid"):
        os.kill(int(pid.read_text()), number)


def is_available() -> bool:
    """Checks whether the cluster accepts records."""
    try:
        run("record", "add", uuid.uuid4().hex, "--field", "model=probe")
    except AssertionError:
        return False
    return True


class Outages(unittest.TestCase):
    """Each test has its own gateway."""

    def setUp(self) -> None:
        self.upstream = Upstream()
        self.run_id = uuid.uuid4().hex

    def start(self, config: str) -> Gateway:
        """Starts a gateway for the rest of the test."""
        self.gateway = Gateway(config)
        self.addCleanup(self.gateway.stop)
        return self.gateway

    def client(self, path: str = "/v1", retries: int = 0) -> openai.OpenAI:
        """Returns a client whose calls belong to this test's decision."""
        url = self.gateway.url.replace("/v1", path)
        headers = {"x-candor-decision": self.run_id}
        return openai.OpenAI(
            api_key="k", base_url=url, max_retries=retries, default_headers=headers, timeout=120
        )

    def test_every_delivered_response_is_recorded(self) -> None:
        program = [sys.executable, str(Path(__file__).with_name("upstream.py"))]
        model = subprocess.Popen(program, stdout=subprocess.PIPE, text=True)
        self.addCleanup(model.wait)
        self.addCleanup(model.kill)
        assert model.stdout
        self.addCleanup(model.stdout.close)
        gateway = self.start(route("strict", model.stdout.readline().strip()))
        delivered: set[int] = set()
        broken = threading.Event()
        stopping = threading.Event()
        # One client, because each loads the system's certificates.
        create = self.client().chat.completions.with_raw_response.create

        def call() -> None:
            while not stopping.is_set():
                messages: Any = [{"role": "user", "content": uuid.uuid4().hex}]
                try:
                    response = create(model="small", messages=messages)
                    delivered.add(int(response.headers["x-candor-call"]))
                except openai.APIError as error:
                    if getattr(error, "status_code", None) == 502:
                        broken.set()
                    time.sleep(0.05)

        callers = [threading.Thread(target=call) for _ in range(CALLERS)]
        for caller in callers:
            caller.start()

        def more_than(count: int) -> None:
            wait_for(lambda: len(delivered) > count, lambda: gateway.status())

        more_than(2 * CALLERS)
        gateway.kill()
        gateway.start()
        more_than(len(delivered) + 2 * CALLERS)
        os.kill(int((CLUSTER / "node-1.pid").read_text()), signal.SIGKILL)
        more_than(len(delivered) + 2 * CALLERS)
        model.kill()
        self.assertTrue(broken.wait(TIMEOUT_S))
        stopping.set()
        for caller in callers:
            caller.join()
        gateway.wait_until_recorded()
        recorded = records("--decision", self.run_id)
        numbers = [record["source_seq"] for record in recorded]
        self.assertEqual(sorted(numbers), list(range(1, len(numbers) + 1)))
        succeeded = {record["source_seq"] for record in recorded if record["status"] == "ok"}
        self.assertLessEqual(delivered, succeeded)

    def test_during_a_cluster_outage_calls_are_journaled_or_rejected_quickly(self) -> None:
        routes = route("strict", self.upstream.url)
        cache = {"cache": "all", "cache_lookup_timeout_ms": 100}
        self.start(routes + route("lenient", self.upstream.url, recording="best_effort", **cache))
        messages: Any = [{"role": "user", "content": self.run_id}]
        strict, lenient = self.client(), self.client("/r/lenient/v1")
        request = {"model": "small", "messages": messages}
        strict.chat.completions.create(**request)
        signal_nodes(signal.SIGSTOP)
        try:
            # Wait until the gateway's last successful availability check has expired.
            time.sleep(3)
            before, waits = len(self.upstream.requests), []
            for _ in range(5):
                started = time.monotonic()
                with self.assertRaises(openai.InternalServerError) as rejected:
                    strict.chat.completions.create(**request)
                waits.append(time.monotonic() - started)
                self.assertEqual(rejected.exception.status_code, 503)
                self.assertEqual(rejected.exception.code, "audit_unavailable")
            self.assertEqual(len(self.upstream.requests), before)
            print(f"rejected after {max(waits):.2f} s at most")
            for _ in range(20):
                response = lenient.chat.completions.create(**request)
                self.assertEqual(response.choices[0].message.content, "hello")
            self.assertIn(self.gateway.status()["waiting_for_the_ledger"], (20, 21))
        finally:
            signal_nodes(signal.SIGCONT)
        self.gateway.wait_until_recorded()
        numbers = [record["source_seq"] for record in records("--decision", self.run_id)]
        self.assertEqual(numbers, sorted(numbers, reverse=True))
        self.assertEqual(len(numbers), 21)
        self.client(retries=10).chat.completions.create(**request)

    def test_calls_whose_outcome_the_disk_refuses_are_recorded_without_a_restart(self) -> None:
        routes = route("strict", self.upstream.url, store_content=True)
        routes += route("lenient", self.upstream.url, store_content=True, recording="best_effort")
        gateway = self.start(routes)
        limits = resource.getrlimit(resource.RLIMIT_FSIZE)
        resource.prlimit(gateway.process.pid, resource.RLIMIT_FSIZE, (50_000, limits[1]))
        incompressible = os.urandom(50_000).hex()
        request = {"model": "small", "messages": [{"role": "user", "content": incompressible}]}
        options: Any = {"json": request, "headers": {"x-candor-decision": self.run_id}}
        with httpx.Client(base_url=gateway.url.removesuffix("/v1"), timeout=120) as http:
            paths = [f"/r/{name}/v1/chat/completions" for name in ("strict", "lenient")]
            statuses = [http.post(path, **options).status_code for path in paths]
        self.assertEqual(statuses, [502, 200])
        resource.prlimit(gateway.process.pid, resource.RLIMIT_FSIZE, limits)
        gateway.wait_until_recorded()
        recorded = records("--decision", self.run_id, "--kind", "inference")
        endings = {it["source_seq"]: (it["status"], it.get("error_type")) for it in recorded}
        self.assertEqual(endings, {1: ("incomplete", "audit_not_recorded"), 2: ("ok", None)})

    def test_calls_over_the_limit_are_rejected_and_metrics_count_the_rest(self) -> None:
        other = self.start("max_in_flight = 1\n" + route("main", self.upstream.url))
        request = {"model": "small", "messages": [{"role": "user", "content": "be slow"}]}
        responses: list[httpx.Response] = []

        # An upload that never ends holds no place.
        upload = socket.create_connection(("127.0.0.1", httpx.URL(other.url).port))
        self.addCleanup(upload.close)
        head = "POST /v1/chat/completions HTTP/1.1\r\nhost: 127.0.0.1\r\ncontent-length: 9\r\n"
        upload.sendall(f"{head}\r\n{{".encode())

        def call() -> None:
            url = f"{other.url}/chat/completions"
            responses.append(httpx.post(url, json=request, timeout=120))

        callers = [threading.Thread(target=call) for _ in range(4)]
        for caller in callers:
            caller.start()
        for caller in callers:
            caller.join()
        statuses = [response.status_code for response in responses]
        self.assertEqual(sorted(set(statuses)), [200, 503])
        rejected = next(response for response in responses if response.status_code == 503)
        self.assertEqual(json.loads(rejected.text)["error"]["code"], "too_many_calls")
        metrics = httpx.get(other.url.replace("/v1", "/metrics")).text
        count = statuses.count(200)
        labels = 'route="main",operation="chat",cache="off",status="ok"'
        self.assertIn(f"candor_gateway_calls_total{{{labels}}} {count}\n", metrics)
        self.assertTrue(re.search(r"candor_gateway_open_calls 0\n", metrics), metrics)


if __name__ == "__main__":
    wait_for(is_available, lambda: "the cluster does not accept records")
    unittest.main()
