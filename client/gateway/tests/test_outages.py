"""Tests what is recorded, and what callers see, when the gateway, nodes or provider fail."""

from __future__ import annotations

import json
import os
import re
import signal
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

CALLERS = 64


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
        routes = route("strict", self.upstream.url)
        routes += route("lenient", self.upstream.url, recording="best_effort", cache="all")
        self.gateway = Gateway(routes)
        self.addCleanup(self.gateway.stop)
        self.run_id = uuid.uuid4().hex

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
        gateway = Gateway(route("strict", model.stdout.readline().strip()))
        self.addCleanup(gateway.stop)
        delivered: set[int] = set()
        broken = threading.Event()
        stopping = threading.Event()

        def call() -> None:
            client = self.client().with_options(base_url=gateway.url)
            create = client.chat.completions.with_raw_response.create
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

        more_than(200)
        gateway.kill()
        gateway.start()
        more_than(len(delivered) + 200)
        os.kill(int((CLUSTER / "node-1.pid").read_text()), signal.SIGKILL)
        more_than(len(delivered) + 200)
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

    def test_calls_over_the_limit_are_rejected_and_metrics_count_the_rest(self) -> None:
        other = Gateway("max_in_flight = 1\n" + route("main", self.upstream.url))
        self.addCleanup(other.stop)
        request = {"model": "small", "messages": [{"role": "user", "content": "be slow"}]}
        responses: list[httpx.Response] = []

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
