"""Tests the package against a real cluster.

Start `candor dev`, and set `$CANDOR_CONFIG` to its `client.toml`.
"""

from __future__ import annotations

import asyncio
import hashlib
import json
import multiprocessing
import os
import pickle
import subprocess
import sys
import tempfile
import threading
import time
import unittest
import urllib.request
import uuid
from pathlib import Path

import candor

TIMEOUT_S = 600
"""Generous, because the machine may be running other builds and tests."""


def fields(prompt: str, **more: object) -> dict[str, object]:
    """Returns a cache key as a plain dict."""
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
    """Adds a record. Runs in a child process."""
    return client.add(name, {"model": "m"}).seq


class Cache(unittest.TestCase):
    """The verified cache."""

    def setUp(self) -> None:
        self.client = candor.Client()
        self.prompt = uuid.uuid4().hex

    def test_a_result_is_returned_unchanged_and_only_for_its_own_key(self) -> None:
        for value in ["Grüße 🌍", "", b"\xff\x00raw"]:
            key = fields(self.prompt, seed=len(value))
            self.assertIsNone(self.client.get_verified(key))
            recorded = self.client.set_attested(key, value, ttl=3600)
            self.assertTrue(recorded.sealed)
            self.assertEqual(self.client.get_verified(key), value)
            self.assertIsNone(self.client.get_verified(fields(self.prompt, seed=99)))

    def test_a_provider_request_can_be_the_cache_key(self) -> None:
        request = {
            "model": "gpt-4o-mini",
            "max_tokens": 20,
            "messages": [{"role": "user", "content": self.prompt}],
        }
        key = candor.request_fields(request, "2024-07-18")
        self.client.set_attested(key, "Paris", ttl=60)
        self.assertEqual(self.client.get_verified(key), "Paris")
        longer = candor.request_fields({**request, "max_tokens": 21}, "2024-07-18")
        self.assertIsNone(self.client.get_verified(longer))

    def test_errors_carry_a_code_a_fault_and_a_useful_message(self) -> None:
        key = fields(self.prompt)
        self.client.set_attested(key, "one", ttl=60)
        self.client.revoke(key, "wrong")
        with self.assertRaises(candor.Refused) as raised:
            self.client.set_attested(key, "one", ttl=60)
        self.assertEqual((raised.exception.code, raised.exception.fault), ("REFUSED", "caller"))
        copied = pickle.loads(pickle.dumps(raised.exception))
        self.assertEqual((str(copied), copied.code), (str(raised.exception), "REFUSED"))
        with self.assertRaisesRegex(candor.FieldError, "prompt_hash"):
            self.client.get_verified({**key, "prompt_hash": "secret"})
        with self.assertRaisesRegex(candor.FieldError, "json.dumps"):
            self.client.set_attested(key, {"a": 1}, ttl=60)  # type: ignore[arg-type]
        with self.assertRaises(candor.ConfigError):
            candor.Client(config="nowhere.toml")
        with self.assertRaisesRegex(candor.ConfigError, "htps"):
            candor.Client("htps://127.0.0.1:1")

    def test_a_blocking_call_releases_the_gil(self) -> None:
        key = [fields(self.prompt, seed=seed) for seed in range(8)]
        threads = [
            threading.Thread(target=self.client.set_attested, args=(item, "x", 60)) for item in key
        ]
        for thread in threads:
            thread.start()
        iterations = 0
        while any(thread.is_alive() for thread in threads):
            iterations += 1
            time.sleep(0)
        self.assertGreater(iterations, 100)
        self.assertEqual([self.client.get_verified(item) for item in key], ["x"] * 8)


class Records(unittest.TestCase):
    """Records of decisions."""

    def setUp(self) -> None:
        self.client = candor.Client()
        self.decision = uuid.uuid4().hex

    def test_a_decision_can_be_found_audited_and_erased(self) -> None:
        person = f"anna-{self.decision}"
        values = {"model": "credit-risk", "prediction": "declined", "confidence": 0.91}
        self.client.add(
            self.decision,
            {**values, "person": person, "note": "two words"},
            contents={"prompt": "May Anna have a loan?"},
        )
        self.client.add(self.decision, {"action": "override", "reviewer": "u-4"}, kind="review")
        (match,) = self.client.find(person=person)
        self.assertEqual(match.entry["body"]["record"]["confidence"], "0.91")
        self.assertNotIn("note", match.entry["body"]["record"])
        self.assertEqual(self.client.read(match.seq, "prompt"), "May Anna have a loan?")
        trail = self.client.auditlog(f"decision:{self.decision}")
        self.assertIn("declined", str(trail))
        self.assertIn("candor.evidence.v1", trail.evidence())
        evidence = self.client.evidence(f"decision:{self.decision}", wait_for_witness=TIMEOUT_S)
        heads = json.loads(evidence)["outside"]["heads"]
        self.assertGreater(max(int(head["note"].split("\n")[1]) for head in heads), match.seq)
        digest = match.entry["body"]["content"]["prompt"]["digest"]
        self.client.erase(self.decision, digest, reason="gdpr-17", approver="dpo")
        with self.assertRaises(candor.CandorError):
            self.client.read(match.seq, "prompt")
        self.assertIn("two words", str(self.client.read(match.seq, "texts")))
        erasure = self.client.erase_person(person, reason="gdpr-17", approver="dpo")
        self.assertEqual([item.reason for item in erasure.remaining], ["permanent"])
        with self.assertRaises(candor.CandorError):
            self.client.read(match.seq, "texts")

    def test_an_invalid_record_raises_and_a_repeat_adds_the_others_once(self) -> None:
        good = candor.Record(self.decision, {"model": "m"})
        bad = candor.Record(self.decision, {"model": "m", "confidence": "high"})
        entries = []
        for _ in range(2):
            with self.assertRaisesRegex(candor.FieldError, "2 of 3 records") as caught:
                self.client.add_all([good, bad, good], sealed=False)
            first, second, third = caught.exception.results
            self.assertIn("`confidence`: expected a number from 0 to 1", str(second))
            entries += [first.seq, third.seq]
        self.assertEqual(len(set(entries)), 2)

    def test_a_committed_record_or_result_is_proved_later(self) -> None:
        fields = candor.result_only_fields(self.decision, 1)
        for committed in [
            self.client.add(self.decision, {"model": "m"}, sealed=False),
            self.client.set_attested(fields, "0.5", 60, sealed=False),
        ]:
            self.assertIsNone(committed.receipt())
            proved = self.client.receipt(committed.seq)
            self.assertEqual((proved.subject, proved.sealed), (committed.subject, True))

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
        (match,) = self.client.find(trace_id=self.decision)
        self.assertEqual(match.subject, f"decision:{logged.decision_id}")
        record = match.entry["body"]["record"]
        self.assertEqual(record["risk"], "high")
        # The client has a tenant key, so the ledger cannot confirm a guess of the input.
        self.assertRegex(record["input_hash"], "^hmac-sha3-256:")
        self.assertNotIn(logged.input_hash, record["input_hash"])
        self.assertIn("120.5", self.client.read(match.seq, "input"))

    def test_a_client_without_the_tenants_key_neither_records_nor_finds_a_person(self) -> None:
        config = Path(os.environ["CANDOR_CONFIG"])
        with tempfile.NamedTemporaryFile("w", dir=config.parent) as keyless:
            keyless.write(config.read_text().replace("tenant_key_file", "# tenant_key_file"))
            keyless.flush()
            client = candor.Client(config=keyless.name)
        logger = candor.AIAuditLogger("fraud-detector", "2.1.0", client=client)
        with self.assertRaisesRegex(candor.ConfigError, "this client has none"):
            logger.log_decision(self.decision, {"amount": 120.5}, "fraud", 0.87, 12.5)
        with self.assertRaisesRegex(candor.ConfigError, "lacks tenant key") as raised:
            client.erase_person(self.decision, reason="gdpr-17", approver="dpo")
        lost = str(raised.exception).split("`")[1:2]
        self.assertEqual(list(client.find(person=self.decision, lost_keys=lost)), [])
        erasure = client.erase_person(self.decision, reason="r", approver="dpo", lost_keys=lost)
        self.assertIn("which is lost", erasure.not_covered[0])


class Processes(unittest.TestCase):
    """One client shared by several processes."""

    def setUp(self) -> None:
        self.client = candor.Client()
        self.name = uuid.uuid4().hex
        # Start the client's threads, so that they are running at the fork.
        self.client.add(self.name, {"model": "m"})

    def test_a_client_works_in_forked_and_spawned_processes(self) -> None:
        for method in ("fork", "spawn"):
            with multiprocessing.get_context(method).Pool(2) as pool:
                jobs = [(self.client, f"{self.name}-{method}-{job}") for job in range(8)]
                seqs = pool.starmap(record_one, jobs)
            self.assertEqual(len(set(seqs)), 8)
        self.client.add(self.name, {"model": "m"})

    def test_gunicorn_serves_with_a_client_made_before_its_workers(self) -> None:
        directory = Path(__file__).parent
        port = 61_000 + os.getpid() % 4_000
        command = [sys.executable, "-m", "gunicorn", "--preload", "--workers", "2"]
        command += ["--bind", f"127.0.0.1:{port}", "application:app"]
        spool = tempfile.TemporaryDirectory()
        self.addCleanup(spool.cleanup)
        server = subprocess.Popen(command, cwd=directory, env={**os.environ, "SPOOL": spool.name})
        try:
            workers, seqs = set(), set()
            deadline = time.monotonic() + TIMEOUT_S
            while len(workers) < 2:
                self.assertTrue(server.poll() is None and time.monotonic() < deadline)
                try:
                    url = f"http://127.0.0.1:{port}/{self.name}"
                    with urllib.request.urlopen(url, timeout=60) as response:
                        worker, seq = response.read().split()
                except ConnectionError:
                    time.sleep(0.1)
                    continue
                except urllib.error.URLError as error:
                    self.assertIsInstance(error.reason, ConnectionError)
                    time.sleep(0.1)
                    continue
                workers.add(worker)
                self.assertNotIn(seq, seqs)
                seqs.add(seq)
        finally:
            server.terminate()
            server.wait()
        with candor.BufferedClient(spool.name) as buffer:
            buffer.flush(TIMEOUT_S)
        self.client.add(self.name, {"model": "m"})  # Waits for the next checkpoint.
        self.assertEqual(len(list(self.client.find(decision=self.name, kind="reply"))), len(seqs))


class Async(unittest.IsolatedAsyncioTestCase):
    """The `asyncio` client."""

    async def test_calls_run_concurrently_and_can_be_cancelled(self) -> None:
        client = candor.AsyncClient()
        prompt = uuid.uuid4().hex
        key = [fields(prompt, seed=seed) for seed in range(20)]
        await asyncio.gather(*(client.set_attested(item, "x", 60) for item in key))
        outputs = await asyncio.gather(*(client.get_verified(item) for item in key))
        self.assertEqual(outputs, ["x"] * 20)
        task = asyncio.create_task(client.set_attested(fields(prompt, seed=20), "x", 60))
        await asyncio.sleep(0)
        task.cancel()
        with self.assertRaises(asyncio.CancelledError):
            await task
        self.assertTrue((await client.set_attested(key[0], "y", 60)).conflict)
        self.assertEqual(await client.get_verified(key[0]), "x")
        await client.add(prompt, {"model": "m", "trace_id": prompt})
        self.assertEqual(len([match async for match in client.find(trace_id=prompt)]), 1)


if __name__ == "__main__":
    unittest.main()
