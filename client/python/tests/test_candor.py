"""The package against a real cluster.

Start `candor dev`, and name its `client.toml` in `$CANDOR_CONFIG`.
"""

from __future__ import annotations

import asyncio
import hashlib
import multiprocessing
import os
import pickle
import subprocess
import sys
import threading
import time
import unittest
import urllib.request
import uuid
from pathlib import Path

import candor

WITHIN_S = 600
"""Generous: the machine may build and test other things at the same time."""


def fields(prompt: str, **more: object) -> dict[str, object]:
    """The conditions of a computation, as a program has them at hand."""
    return {
        "model_name": "gpt-4-0613",
        "model_version": "checkpoint-20260501",
        "prompt_hash": hashlib.sha3_256(prompt.encode()).hexdigest(),
        "temperature": 0.7,
        "top_p": "1.0",
        "hardware_class": "a100-80gb",
        **more,
    }


def record_one(client: candor.Client, name: str) -> int:
    """Runs in another process."""
    return client.add(name, {"model": "m"}).seq


class Results(unittest.TestCase):
    """Answers of models."""

    def setUp(self) -> None:
        self.client = candor.Client()
        self.prompt = uuid.uuid4().hex

    def test_a_result_comes_back_as_it_was_set_and_only_under_its_conditions(self) -> None:
        for value in ["Grüße 🌍", "", b"\xff\x00raw"]:
            asked = fields(self.prompt, seed=len(value))
            self.assertIsNone(self.client.get_verified(asked))
            recorded = self.client.set_attested(asked, value, ttl=3600)
            self.assertTrue(recorded.sealed)
            self.assertEqual(self.client.get_verified(asked), value)
            self.assertIsNone(self.client.get_verified(fields(self.prompt, seed=99)))

    def test_a_request_to_a_model_is_a_name_for_its_answer(self) -> None:
        request = {
            "model": "gpt-4o-mini",
            "max_tokens": 20,
            "messages": [{"role": "user", "content": self.prompt}],
        }
        asked = candor.request_fields(request, "2024-07-18")
        self.client.set_attested(asked, "Paris", ttl=60)
        self.assertEqual(self.client.get_verified(asked), "Paris")
        longer = candor.request_fields({**request, "max_tokens": 21}, "2024-07-18")
        self.assertIsNone(self.client.get_verified(longer))

    def test_errors_say_who_has_to_act_and_what_is_wrong(self) -> None:
        asked = fields(self.prompt)
        self.client.set_attested(asked, "one", ttl=60)
        with self.assertRaises(candor.Conflict) as raised:
            self.client.set_attested(asked, "two", ttl=60)
        self.assertEqual((raised.exception.code, raised.exception.fault), ("CONFLICT", "caller"))
        copied = pickle.loads(pickle.dumps(raised.exception))
        self.assertEqual((str(copied), copied.code), (str(raised.exception), "CONFLICT"))
        with self.assertRaisesRegex(candor.FieldError, "prompt_hash"):
            self.client.get_verified({**asked, "prompt_hash": "secret"})
        with self.assertRaisesRegex(candor.FieldError, "json.dumps"):
            self.client.set_attested(asked, {"a": 1}, ttl=60)  # type: ignore[arg-type]
        with self.assertRaises(candor.ConfigError):
            candor.Client(config="nowhere.toml")
        with self.assertRaisesRegex(candor.FieldError, "htps"):
            candor.Client("htps://127.0.0.1:1")

    def test_other_threads_run_while_one_waits(self) -> None:
        asked = [fields(self.prompt, seed=seed) for seed in range(8)]
        set_all = [
            threading.Thread(target=self.client.set_attested, args=(one, "x", 60)) for one in asked
        ]
        for thread in set_all:
            thread.start()
        turns = 0
        while any(thread.is_alive() for thread in set_all):
            turns += 1
            time.sleep(0)
        self.assertGreater(turns, 100)
        self.assertEqual([self.client.get_verified(one) for one in asked], ["x"] * 8)


class Records(unittest.TestCase):
    """Records of decisions."""

    def setUp(self) -> None:
        self.client = candor.Client()
        self.decision = uuid.uuid4().hex

    def test_a_decision_is_found_told_and_erased(self) -> None:
        person = f"anna-{self.decision}"
        says = {"model": "credit-risk", "prediction": "declined", "confidence": 0.91}
        self.client.add(
            self.decision,
            {**says, "person": person, "note": "two words"},
            contents={"prompt": "May Anna have a loan?"},
        )
        self.client.add(self.decision, {"action": "override", "reviewer": "u-4"}, kind="review")
        (found,) = self.client.find(person=person)
        self.assertEqual(found.entry["body"]["record"]["confidence"], "0.91")
        self.assertNotIn("note", found.entry["body"]["record"])
        self.assertEqual(self.client.read(found.seq, "prompt"), "May Anna have a loan?")
        trail = self.client.auditlog(f"decision:{self.decision}")
        self.assertIn("declined", str(trail))
        self.assertIn("candor.evidence.v1", trail.evidence())
        digest = found.entry["body"]["content"]["prompt"]["digest"]
        self.client.erase(self.decision, digest, reason="gdpr-17", approver="dpo")
        with self.assertRaises(candor.CandorError):
            self.client.read(found.seq, "prompt")

    def test_what_breaks_its_schema_is_named_and_the_others_are_recorded(self) -> None:
        good = candor.Record(self.decision, {"model": "m"})
        bad = candor.Record(self.decision, {"model": "m", "confidence": "high"})
        first, second, third = self.client.add_all([good, bad, good], sealed=False)
        self.assertIsInstance(first, candor.Recorded)
        self.assertIsInstance(second, candor.FieldError)
        self.assertIn("`confidence`: want a number from 0 to 1", str(second))
        self.assertIsInstance(third, candor.Recorded)

    def test_the_logger_records_what_it_returns(self) -> None:
        logger = candor.AIAuditLogger("fraud-detector", "2.1.0", risk_tier="high")
        logged = logger.log_decision(
            trace_id=self.decision,
            input_data={"amount": 120.5, "country": "DE"},
            prediction={"label": "fraud", "why": "unusual place"},
            confidence=0.87,
            latency_ms=12.5,
            human_review_required=True,
        )
        (found,) = self.client.find(trace_id=self.decision)
        self.assertEqual(found.subject, f"decision:{logged.decision_id}")
        said = found.entry["body"]["record"]
        self.assertEqual((said["input_hash"], said["risk"]), (logged.input_hash, "high"))
        self.assertIn("120.5", self.client.read(found.seq, "input"))


class Processes(unittest.TestCase):
    """One client, several processes."""

    def setUp(self) -> None:
        self.client = candor.Client()
        self.name = uuid.uuid4().hex
        # Its threads run when the process is copied.
        self.client.add(self.name, {"model": "m"})

    def test_a_client_works_on_in_processes_that_are_forked_or_spawned(self) -> None:
        for method in ("fork", "spawn"):
            with multiprocessing.get_context(method).Pool(2) as pool:
                jobs = [(self.client, f"{self.name}-{method}-{job}") for job in range(8)]
                places = pool.starmap(record_one, jobs)
            self.assertEqual(len(set(places)), 8)
        self.client.add(self.name, {"model": "m"})

    def test_gunicorn_serves_with_a_client_made_before_its_workers(self) -> None:
        folder = Path(__file__).parent
        port = 61_000 + os.getpid() % 4_000
        command = [sys.executable, "-m", "gunicorn", "--preload", "--workers", "2"]
        command += ["--bind", f"127.0.0.1:{port}", "application:app"]
        server = subprocess.Popen(command, cwd=folder)
        try:
            workers, places = set(), set()
            until = time.monotonic() + WITHIN_S
            while len(workers) < 2:
                self.assertTrue(server.poll() is None and time.monotonic() < until)
                try:
                    url = f"http://127.0.0.1:{port}/{self.name}"
                    with urllib.request.urlopen(url, timeout=60) as answer:
                        worker, place = answer.read().split()
                except ConnectionError:
                    time.sleep(0.1)
                    continue
                except urllib.error.URLError as problem:
                    self.assertIsInstance(problem.reason, ConnectionError)
                    time.sleep(0.1)
                    continue
                workers.add(worker)
                self.assertNotIn(place, places)
                places.add(place)
        finally:
            server.terminate()
            server.wait()


class Awaited(unittest.IsolatedAsyncioTestCase):
    """`asyncio`."""

    async def test_calls_run_at_once_and_can_be_cancelled(self) -> None:
        client = candor.AsyncClient()
        prompt = uuid.uuid4().hex
        asked = [fields(prompt, seed=seed) for seed in range(20)]
        await asyncio.gather(*(client.set_attested(one, "x", 60) for one in asked))
        found = await asyncio.gather(*(client.get_verified(one) for one in asked))
        self.assertEqual(found, ["x"] * 20)
        task = asyncio.create_task(client.set_attested(fields(prompt, seed=20), "x", 60))
        await asyncio.sleep(0)
        task.cancel()
        with self.assertRaises(asyncio.CancelledError):
            await task
        with self.assertRaises(candor.Conflict):
            await client.set_attested(asked[0], "y", 60)
        await client.add(prompt, {"model": "m", "trace_id": prompt})
        self.assertEqual(len([found async for found in client.find(trace_id=prompt)]), 1)


if __name__ == "__main__":
    unittest.main()
