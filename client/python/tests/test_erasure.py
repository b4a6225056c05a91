"""Erasures of nested decisions, and erasures that fail halfway."""

from __future__ import annotations

import json
import os
import subprocess
import unittest
import warnings

import candor
from support import TIMEOUT_S, ClusterTest

ERASURE = {"reason": "gdpr-17", "approver": "dpo"}


class Erasures(ClusterTest):
    def decide(self, logger: candor.AIAuditLogger, pause=lambda: None) -> None:
        """Makes nested decisions, each with its role as its prediction. The person comes last."""

        def step(role: str, **options: str) -> candor.Decision:
            decision = logger.decision({"letter": "owes 4711"}, **options)
            decision.prediction = role
            return decision

        with warnings.catch_warnings(), step("batch"):
            warnings.simplefilter("error", candor.CandorWarning)
            with step("outer") as outer:
                with step("middle"), step("inner", trace_id="of-its-own"):
                    logger.log_decision("t", {"letter": "owes 4711"}, "logged")
                with step("guarantor") as guarantor:
                    with step("guarantors-inner"):
                        pass
                    guarantor.fields["person"] = f"other-{self.name}"
                pause()
                outer.person = self.name
            with step("sibling"):
                pass

    def assert_only_the_persons_inputs_are_gone(self) -> None:
        readable = []
        for found in self.find(model=self.name):
            try:
                self.client.read(found.seq, "input")
            except candor.Rejected:
                continue
            readable.append(found.fields["prediction"])
        self.assertEqual(readable, ["guarantors-inner", "guarantor", "sibling", "batch"])

    def test_a_person_who_is_named_last_is_erased_at_every_depth(self) -> None:
        self.decide(candor.AIAuditLogger(self.name, "1", client=self.client))
        self.assertEqual(self.client.erase_person(self.name, **ERASURE).status, "complete")
        self.assert_only_the_persons_inputs_are_gone()

    def test_nested_decisions_that_wait_in_a_spool_arrive_erased(self) -> None:
        proxy = self.proxy()
        proxy.is_down = True
        client = candor.Client(config=proxy.config)
        spool = self.directory / "spool"
        with candor.AIAuditLogger(self.name, "1", client=client, spool=spool) as logger:
            # The failed flush sets the inner decisions apart from the records that name the person.
            self.decide(
                logger, pause=lambda: self.assertRaises(candor.Unavailable, logger.flush, 1)
            )
            self.assertEqual(self.client.erase_person(self.name, **ERASURE).status, "not_found")
            proxy.restore()
            logger.flush(None)
        self.assert_only_the_persons_inputs_are_gone()

    def test_a_failure_halfway_lists_what_is_erased_and_calls_the_rest_unknown(self) -> None:
        contents = {"a": "1", "b": "2", "c": "3"}
        added = self.client.add(self.name, {"model": "m", "person": self.name}, contents=contents)
        stored = added.entry["body"]["content"]
        proxy = self.proxy()

        # The other values of the batch are erased all the same.
        proxy.garbled = stored["b"]["digest"].encode()
        with self.assertRaisesRegex(candor.Rejected, "erased 3 values for certain") as raised:
            candor.Client(config=proxy.config, timeout=TIMEOUT_S).erase_person(self.name, **ERASURE)
        self.assertEqual(raised.exception.erasure.status, "unknown")

        later = self.client.add(self.name, {"model": "m", "person": self.name}, contents={"d": "4"})
        command = [os.environ.get("CANDOR", "candor"), "erase", "--person", self.name]
        command += ["--reason=r", "--approver=dpo", "--output=json"]
        done = subprocess.run(
            [*command, "--config", proxy.config], capture_output=True, check=False
        )
        result = json.loads(done.stdout)
        self.assertNotEqual(done.returncode, 0)
        self.assertEqual(result["status"], "unknown")
        erased = [item["what"] for item in result["erased"]]
        self.assertEqual(erased, [f"key of entry {later.seq}", f"d of entry {later.seq}"])

        repeated = self.client.erase_person(self.name, **ERASURE)
        self.assertEqual((repeated.status, len(repeated.erased)), ("complete", 1))


if __name__ == "__main__":
    unittest.main()
