"""Tests the verified cache, and the proof of its outputs. It needs a cluster."""

# candor dev: --nodes=3 --no-demo

from __future__ import annotations

import asyncio
import base64
import contextlib
import json
import os
import subprocess
import sys
import time
import unittest
from dataclasses import dataclass
from datetime import date, datetime, timezone
from decimal import Decimal
from enum import Enum
from pathlib import Path
from typing import Any

import candor
import numpy as np
from numpy.typing import NDArray
from support import TIMEOUT_S, ClusterTest

DIRECTORY = Path(os.environ["CANDOR_CONFIG"]).parent

# `candor.verify` runs the program, which only a wheel brings with it.
os.environ["PATH"] += os.pathsep + str(Path(os.environ["CANDOR"]).absolute().parent)


class Verdict(Enum):
    FRAUD = 1


@dataclass(frozen=True)
class Claim:
    verdict: Verdict
    scores: tuple[float, int]
    amounts: dict[int, Decimal]
    filed: date
    earlier: Claim | None


class CacheTest(ClusterTest):
    def request(self, prompt="May I have the loan?"):
        messages = [{"role": "user", "content": prompt}]
        return {"model": self.name, "temperature": 0.7, "messages": messages}

    def fields(self, prompt="May I have the loan?", version="1"):
        return candor.request_fields(self.request(prompt), version, "a100")

    def evidence(self, fields, **options):
        return self.client.evidence(fields, contents=True, **options)

    def verify(self, evidence, **options):
        return candor.verify(evidence, DIRECTORY / "policy", **options)

    def outputs(self, evidence):
        return [text.text for text in self.verify(evidence).texts if text.label == "Output"]


class TheRegulatorsQuestion(CacheTest):
    def ask_from_two_processes(self):
        command = [sys.executable, Path(__file__).with_name("asker.py"), json.dumps(self.request())]
        with contextlib.ExitStack() as stack:
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
            processes = [stack.enter_context(subprocess.Popen(command, **pipes)) for _ in range(2)]
            for process in processes:
                self.assertEqual(process.stdout.readline(), "computing\n")
            for process in processes:
                process.stdin.close()
            results = [json.loads(process.stdout.read()) for process in processes]

        self.assertEqual([result["calls"] for result in results], [1, 1])
        return [answer for result in results for answer in result["answers"]]

    def test_an_output_is_proved_with_its_deliveries_after_it_has_ended(self):
        answers = self.ask_from_two_processes()
        self.assertEqual(answers, answers[:1] * 20)

        fields, updated = self.fields(), self.fields(version="2")
        # A renewal shortens the time to live, which a slow machine must not outlast before.
        self.client.set_attested(fields, answers[0], 0.001)
        self.assertIsNone(self.client.get_verified(fields))
        with self.assertWarnsRegex(candor.CandorWarning, "had no cached results"):
            self.client.retire_model(self.name, "1", successor="2", reason="an update")
        self.client.get_or_compute(updated, lambda: "Approved.", 3600)
        with self.assertWarnsRegex(candor.CandorWarning, "model superseded"):
            self.assertEqual(self.client.get_or_compute(fields, lambda: "Late.", 3600), "Late.")

        self.client.reinstate_model(self.name, "1", reason="a rollback")
        rollback = self.client.retire_model(self.name, "2", successor="1", reason="a rollback")
        self.assertEqual(rollback.ended, 1)
        self.client.get_or_compute(fields, lambda: "Declined: too young.", 3600)
        self.client.revoke(fields, "discriminatory")
        with self.assertWarnsRegex(candor.CandorWarning, "output revoked"):
            self.client.get_or_compute(fields, lambda: "Declined: too young.", 3600)

        evidence = self.evidence(fields)
        self.assertEqual(self.outputs(evidence), [answers[0], "Declined: too young."])
        first, second = self.verify(evidence).details["contents"]["results"]
        self.assertEqual(len(first["deliveries"]), 19)
        self.assertEqual(first["fields"]["hardware_class"], "a100")
        self.assertEqual(first["fields"]["temperature"], "0.7")
        self.assertRegex(first["endings"][0], "^expired")
        self.assertRegex(second["endings"][0], "revoked .*: discriminatory")
        (gone,) = self.verify(self.evidence(updated)).details["contents"]["results"]
        self.assertRegex(gone["endings"][0], "gave way .*: a rollback")

        recipients = [call for call in self.client.recipients(fields) if call["version"] == 1]
        self.assertEqual(len({person for call in recipients for person in call["persons"]}), 20)
        self.assert_only_its_own_outputs_open(evidence, self.evidence(updated))
        self.assert_only_its_request_is_confirmed(evidence)

    def assert_only_its_own_outputs_open(self, evidence, other):
        edited = json.loads(evidence)
        stored = edited["contents"][0]["stored"]
        data = base64.b64decode(stored["output"])
        stored["output"] = base64.b64encode(data[:-1] + bytes([data[-1] ^ 1])).decode()
        with self.assertRaises(candor.Unproven):
            self.verify(json.dumps(edited))

        keys = [output["key"] for output in json.loads(evidence)["contents"]]
        for file, key in [(other, keys[0]), (evidence, keys[1])]:
            swapped = json.loads(file)
            swapped["contents"][0]["key"] = key
            with self.assertRaises(candor.Unproven):
                self.verify(json.dumps(swapped))

    def assert_only_its_request_is_confirmed(self, evidence):
        key, request = self.directory / "auditor.key", self.directory / "request.json"
        subprocess.run(
            [os.environ["CANDOR"], "ops", "keys", "tenant", "auditor", "--out", key],
            check=True,
            capture_output=True,
        )
        request.write_text(json.dumps(self.request(), indent=2))
        self.verify(evidence, request=request, tenant_key=key)
        request.write_text(json.dumps(self.request("May I have two loans?")))
        with self.assertRaisesRegex(candor.Unproven, "another prompt"):
            self.verify(evidence, request=request, tenant_key=key)


class GetOrCompute(CacheTest):
    def test_a_hit_has_the_type_that_was_stored(self):
        for output in ['{"a":1}', b'{"a":1}', b"\xff\x00", {"a": [1, "ü"]}, 0.5, None, ""]:
            fields = self.fields(repr(output))
            for compute in [lambda output=output: output, self.fail]:
                answer = self.client.get_or_compute(fields, compute, 60)
                self.assertEqual((type(answer), answer), (type(output), output))

        output = object()
        with self.assertRaises(candor.FieldError) as caught:
            self.client.get_or_compute(self.fields(), lambda: output, 60)
        self.assertIs(caught.exception.output, output)

    def test_a_classifiers_result_comes_back_as_its_annotated_type(self):
        claim = Claim(Verdict.FRAUD, (0.5, 2), {7: Decimal("0.10")}, date(2026, 3, 1), None)
        for hint, output, expected in [
            (Claim, claim, claim),
            (list[Claim] | None, [claim], [claim]),
            (tuple[str, float], ("fraud", np.float32(0.5)), ("fraud", 0.5)),
            (np.int64, np.int64(3), np.int64(3)),
            # Without an annotation it is JSON data, and what was JSON data stays that.
            (Any, (1, 2), [1, 2]),
            (tuple, [1, 2], [1, 2]),
        ]:
            outputs = [output]

            def classify(outputs=outputs):
                return outputs.pop()

            classify.__annotations__["return"] = hint
            cached = self.client.cached(lambda hint=hint: self.fields(repr(hint)), 60)(classify)
            for answer in [cached(), cached()]:
                self.assertEqual((type(answer), answer), (type(expected), expected))

        @self.client.cached(self.fields, 60)
        def score() -> NDArray[np.float32]:
            return np.array([[0.1, np.nan]], dtype=np.float32)

        np.testing.assert_array_equal(score(), score.__wrapped__(), strict=True)

    def test_a_decorated_function_may_ask_the_same_again_and_be_refreshed(self):
        @self.client.cached(self.fields, 60)
        def ask(prompt):
            return self.client.get_or_compute(self.fields(prompt), prompt.upper, 60)

        self.assertEqual(ask("why"), "WHY")
        before = datetime.now(timezone.utc)
        for number in [1, 2, 1]:
            self.client.get_or_compute(self.fields("why"), number.conjugate, 60, refresh=True)
            self.assertEqual(ask(prompt="why"), number)
        self.assertEqual(self.client.get_as_of(self.fields("why"), before).output, "WHY")

    def test_tasks_share_a_computation_and_take_over_from_a_cancelled_one(self):
        async def main():
            client = candor.AsyncClient(timeout=TIMEOUT_S)
            started, calls = asyncio.Event(), []

            @client.cached(self.fields, 60)
            async def ask(prompt):
                calls.append(prompt)
                started.set()
                await asyncio.sleep(TIMEOUT_S if len(calls) == 1 else 0.1)
                return len(calls)

            first = asyncio.create_task(ask("why"))
            await started.wait()
            others = asyncio.gather(*(ask("why") for _ in range(10)))
            first.cancel()
            return await others

        self.assertEqual(asyncio.run(main()), [2] * 10)

    def test_an_outage_costs_one_timeout_and_no_answer(self):
        proxy = self.proxy()
        client = candor.Client(config=proxy.config, timeout=3)

        def cut_off():
            proxy.restore()
            proxy.is_down = True
            return "paid for"

        with self.assertRaises(candor.Unavailable) as caught:
            client.get_or_compute(self.fields(), cut_off, 60)
        self.assertEqual(caught.exception.output, "paid for")

        # Each of these would otherwise wait for the timeout.
        started = time.monotonic()
        for _ in range(10):
            with self.assertRaises(candor.Unavailable):
                client.get_or_compute(self.fields(), self.fail, 60)
            with self.assertWarnsRegex(candor.CandorWarning, "without being recorded"):
                answer = client.get_or_compute(self.fields(), str, 60, recording="best_effort")
            self.assertEqual(answer, "")
        self.assertLess(time.monotonic() - started, 30)

        proxy.restore()
        while True:
            self.assertLess(time.monotonic() - started, TIMEOUT_S)
            with contextlib.suppress(candor.Unavailable):
                self.assertEqual(client.get_or_compute(self.fields("again"), list, 60), [])
                break
            time.sleep(0.1)


class Patterns(CacheTest):
    def test_a_semantic_result_is_superseded_and_proved(self):
        first = candor.semantic_fields(self.fields("Capital of France?"), "France's capital?", 0.97)
        similar = candor.semantic_fields(self.fields("Capital of France?"), "Paris or not?", 0.91)
        self.client.get_or_compute(first, lambda: "Paris", 60)
        self.assertEqual(self.client.get_verified(similar), "Paris")

        self.client.set_attested(self.fields(), "Lutetia", 60)
        replaced = self.client.supersede(first, self.fields(), "a better answer")
        self.assertEqual(self.client.get_as_of(first, entry=replaced.seq).state, "superseded")
        (result,) = self.verify(self.evidence(first)).details["contents"]["results"]
        self.assertEqual([hit["similarity"] for hit in result["deliveries"]], ["0.91"])
        self.assertIsNone(result["missing"])

    def test_the_proof_of_a_result_only_output_shows_nobody_elses(self):
        fields = candor.result_only_fields(self.name, 3, threshold=0.8)
        writes = [self.client.set_attested(fields, score, 60) for score in ["0.93", "0.12"]]
        self.assertEqual(self.client.get_or_compute(fields, lambda: "0.5", 60), "0.5")
        with self.assertRaisesRegex(candor.FieldError, "choose one of its 3 writes"):
            self.evidence(fields)
        self.assertEqual(self.outputs(self.evidence(fields, entry=writes[1].seq)), ["0.12"])


if __name__ == "__main__":
    unittest.main()
