"""Tests the decorator, data frames, holds and warnings. It needs a cluster."""

from __future__ import annotations

import asyncio
import hashlib
import inspect
import json
import os
import sqlite3
import subprocess
import threading
import unittest
import warnings
from collections.abc import AsyncIterator, Generator
from datetime import date, datetime, timedelta, timezone
from types import SimpleNamespace
from typing import Any

import candor
import pandas as pd
import scipy.sparse
from support import ClusterTest

ERASURE = {"reason": "gdpr-17", "approver": "dpo"}


class Observe(ClusterTest):
    def setUp(self) -> None:
        super().setUp()
        self.logger = candor.AIAuditLogger(self.name, "1", client=self.client)

    def test_a_function_is_recorded_with_its_input_output_error_and_inner_calls(self) -> None:
        @self.logger.observe
        def explain() -> str:
            return "Anna Berg"

        @self.logger.observe(prediction=True, person_from="customer", ignore=["password"])
        def decide(customer: str, debts: list[Any], password: str = "hunter2") -> str:
            explain()
            candor.current_decision().confidence = 0.9
            return {7: "approved"}[debts.pop()]

        self.assertEqual(decide(self.name, [threading.Lock(), 7]), "approved")
        self.assertRaises(KeyError, decide, self.name, ["Anna Berg"])
        self.assertRaises(LookupError, candor.current_decision)
        inner, good, _, failed = self.find(person=self.name)
        stored = json.loads(self.client.read(good.seq, "input"))
        self.assertEqual(stored, {"customer": self.name, "debts": ["<lock>", 7]})
        summary = [good.fields[name] for name in ("prediction", "confidence", "status")]
        self.assertEqual(summary, ["approved", "0.9", "ok"])
        self.assertGreater(float(good.fields["latency_ms"]), float(inner.fields["latency_ms"]))
        self.assertEqual(inner.fields["trace_id"], good.fields["trace_id"])
        self.assertEqual(
            (failed.fields["status"], failed.fields["error_type"]), ("error", "KeyError")
        )
        self.assertIn("Anna", self.client.read(failed.seq, "error"))
        self.assertNotIn("Anna", str([inner.entry, failed.entry]))

    def test_generators_and_coroutines_keep_their_protocols_and_an_early_end_is_not_ok(
        self,
    ) -> None:
        @self.logger.observe(prediction=True)
        def echo() -> Generator[Any, Any, str]:
            try:
                yield (yield "first")
            except ValueError:
                yield "caught"
            return "done"

        @self.logger.observe
        async def stream() -> AsyncIterator[str]:
            yield candor.current_decision().decision_id
            yield "second"

        @self.logger.observe
        async def hang() -> None:
            await asyncio.Event().wait()

        async def main() -> None:
            self.assertEqual(len([item async for item in stream()]), 2)
            with self.assertRaises(asyncio.TimeoutError):
                await asyncio.wait_for(hang(), 0.01)
            async with self.logger.decision({"a": 1}) as decision:
                decision.output = "x" * (3 << 20)
            await anext(abandoned := stream())
            await abandoned.aclose()

        self.assertTrue(inspect.isasyncgenfunction(stream) and inspect.iscoroutinefunction(hang))
        steps = echo()
        items = [next(steps), steps.send("sent"), steps.throw(ValueError())]
        self.assertRaises(LookupError, candor.current_decision)
        self.assertRaisesRegex(StopIteration, "done", next, steps)
        next(steps := echo())
        steps.close()
        asyncio.run(main())
        found = self.find(model=self.name)
        statuses = [each.fields["status"] for each in found]
        self.assertEqual(statuses, ["ok", "incomplete", "ok", "incomplete", "ok", "incomplete"])
        self.assertEqual(json.loads(self.client.read(found[0].seq, "output")), items)
        self.assertEqual([each.fields.get("prediction") for each in found[:2]], ["caught", None])
        self.assertEqual(found[4].fields["contents"], "too-long")

    def test_objects_and_rows_keep_their_names_and_every_loss_is_a_warning(self) -> None:
        class Loan:
            __slots__ = ("_rate", "income", "unset")
            rate = property(lambda _: self.fail("a property ran"))

        class BureauClient(SimpleNamespace):
            pass

        loan = Loan()
        loan.income, loan._rate = 1, 2.5
        row = {"income": 1, "rate": 2.5}
        frame = pd.DataFrame([row])
        database = sqlite3.connect(":memory:")
        self.addCleanup(database.close)
        database.row_factory = sqlite3.Row
        rows = [loan, frame.iloc[0], next(frame.itertuples(False)), frame.to_records(False)[0]]
        rows += database.execute("select 1 income, 2.5 rate")
        matrix = scipy.sparse.coo_array(([7], ([0], [5])), shape=(1, 10**12))
        cells = {"shape": [1, 10**12], "row": [0], "col": [5], "data": [7]}

        decide = self.logger.observe(lambda data: None)
        with warnings.catch_warnings():
            warnings.simplefilter("error", candor.CandorWarning)
            decide([rows, {loan}, matrix])
            self.logger.log_decision("t", {"data": [rows, {loan}, matrix]}, "yes")

        risky = SimpleNamespace(age=7, apiKey="s", url="pg://a:s@db", bureau=BureauClient(a="s"))
        risky.owner = risky
        with self.assertWarnsRegex(candor.CandorWarning, "data.apiKey.*data.bureau.*data.owner"):
            decide(risky)

        stored = [self.client.read(found.seq, "input") for found in self.find(model=self.name)]
        observed, logged, masked = (json.loads(text)["data"] for text in stored)
        self.assertEqual(observed, [[row] * 5, [row], cells])
        self.assertEqual(logged, observed)
        self.assertRegex(masked.pop("bureau"), "BureauClient>")
        expected = {"age": 7, "apiKey": "<secret>", "url": "<secret>", "owner": "<cycle>"}
        self.assertEqual(masked, expected)

    def test_a_failure_to_record_raises_but_never_replaces_the_programs_exception(self) -> None:
        with self.assertRaises(candor.FieldError), self.logger.decision() as decision:
            decision.confidence = "high"
        with self.assertLogs("candor"), self.assertRaises(KeyError), self.logger.decision() as it:
            it.confidence = "high"
            raise KeyError

    def test_both_hashes_of_the_input_are_returned_in_every_mode(self) -> None:
        with candor.AIAuditLogger(self.name, "1", spool=self.directory) as buffered:
            entries = [it.log_decision("t", {"a": 1}, "yes") for it in (self.logger, buffered)]
            with buffered.decision({"a": 1}) as decision:
                decision.prediction = "yes"
            entries.append(decision.entry)
            buffered.flush(None)
        plain = hashlib.sha256(b'{"a": 1}').hexdigest()
        recorded = [(plain, found.fields["input_hash"]) for found in self.find(model=self.name)]
        self.assertEqual([(it.input_hash, it.recorded_input_hash) for it in entries], recorded)


class Frames(ClusterTest):
    def test_a_frame_is_added_once_and_found_by_time_without_its_other_columns(self) -> None:
        frame = pd.DataFrame(
            {
                "loan": [1, 2, 3],
                "customer_id": [f"{self.name}-{number}" for number in range(3)],
                "timestamp": pd.to_datetime([f"2026-03-0{day}T12:00Z" for day in (1, 2, 3)]),
                "verdict": ["yes", "no", "yes"],
                "confidence": [0.25, None, 1.0],
                "purpose": ["surgery", "car", "car"],
            }
        ).set_index("loan")
        constants = {"model": self.name, "model_version": "3.1"}
        options = {"id_column": "loan", "id_prefix": self.name, "fields": constants}
        options["columns"] = {"prediction": "verdict"}
        for wrong, message in [
            (frame.assign(confidence=[0.1, 0.2, 7]), "position 2.*`confidence`"),
            (frame.assign(user_id="u"), "`person` could come from"),
            (frame.reset_index(drop=True), "no column `loan`"),
        ]:
            with self.assertRaisesRegex(candor.FieldError, message):
                self.client.add_dataframe(wrong, **options)
        first, again = (self.client.add_dataframe(frame, **options) for _ in range(2))
        self.assertEqual((len(first), again), (3, []))
        self.assertNotIn("surgery", str(first[0].entry))
        self.assertTrue(self.client.erase_decision(f"{self.name}2", **ERASURE).erased)

        found = self.client.find_dataframe(model=self.name, contents=["input"]).iloc[::-1]
        self.assertEqual(list(found["occurred"]), list(frame["timestamp"]))
        self.assertEqual(list(found["confidence"].fillna(-1)), [0.25, -1, 1.0])
        self.assertEqual(list(found["input.purpose"].fillna("")), ["surgery", "", "car"])
        self.assertEqual(set(found["model_version"]), {"3.1"})
        noon = datetime(2026, 3, 2, 12, tzinfo=timezone.utc)
        for period, count in [
            ({"since": noon}, 2),
            ({"since": "2026-03-02", "until": date(2026, 3, 2)}, 1),
            ({"since": timedelta(hours=1)}, 0),
        ]:
            self.assertEqual(len(self.client.find_dataframe(model=self.name, **period)), count)
        self.assertIn(first[1].seq, [it.seq for it in self.client.find(since=noon, until=noon)])
        for period in ({"since": datetime(2026, 3, 2)}, {"since": noon, "until": "2026-01-01"}):
            self.assertRaises(candor.FieldError, list, self.client.find(**period))

        changed = frame.iloc[1:2].assign(verdict="yes")
        for wrong, message in [
            (changed, "in prediction"),
            (changed.assign(customer_id="x"), "another person"),
        ]:
            with self.assertRaisesRegex(candor.FieldError, message):
                self.client.add_dataframe(wrong, **options)
        with self.assertWarnsRegex(candor.CandorWarning, "an erasure covers them"):
            (added,) = self.client.add_dataframe(changed, merge=True, **options)
        self.assertFalse(added.entry["body"].get("content"))

    def test_a_frame_is_mapped_like_a_file_and_what_an_import_asks_is_a_warning(self) -> None:
        frame = pd.DataFrame({"decision_id": [1, 2], "scored_at": ["01/03/2023", "28/03/2023"]})
        frame = frame.assign(y_pred=1, score=700, confidence="91 %", output_hash="short")
        frame = frame.assign(band=pd.cut([1, 9], [0, 5, 10]), month=pd.Period("2023-03"))
        model = f"Tuned {self.name}"
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always")
            self.client.add_dataframe(
                frame, id_prefix=self.name, columns={"score": None}, fields={"model": model}
            )
        messages = "\n".join(str(warning.message) for warning in caught)
        for part in ('"prediction": "y_pred"', "permanently as `occurred`", "UTC", "output_hash"):
            self.assertIn(part, messages)

        row = self.client.find_dataframe(model=model, contents=["input"]).iloc[-1]
        expected = {"model": model, "occurred": pd.Timestamp("2023-03-01T00:00Z"), "score": None}
        expected |= {"confidence": 0.91, "input.band": "(0, 5]", "input.month": "2023-03"}
        self.assertEqual({name: row.get(name) for name in expected}, expected)

    def test_a_truth_that_returns_in_a_later_frame_is_added_and_an_old_frame_is_not(self) -> None:
        def add(*truths: int) -> list[int]:
            frame = pd.DataFrame({"decision_id": range(len(truths)), "truth": truths})
            added = self.client.add_dataframe(
                frame, id_prefix=self.name, fields={"action": "observed"}, kind="outcome"
            )
            return [recorded.fields["truth"] for recorded in added]

        with self.assertWarnsRegex(candor.CandorWarning, "permanently as `truth`"):
            self.assertEqual([add(0), add(1, 1), add(0, 1, 1)], [[0], [1, 1], [0, 1]])
        with self.assertWarnsRegex(candor.CandorWarning, "not added again: position 0"):
            self.assertEqual(add(1, 1), [])


class Warnings(ClusterTest):
    def command(self, line: str) -> str:
        command = [os.environ.get("CANDOR", "candor"), "record", "add", *line.split()]
        return subprocess.check_output(command, stderr=subprocess.STDOUT, text=True)

    def test_probable_mistakes_are_reported_at_the_callers_line_and_by_the_command(self) -> None:
        hold = f"{self.name} --kind hold --field approver=legal --field action="
        for message, call, line in [
            (
                "did you mean `confidence`",
                lambda: self.client.add("typo", {"model": "m", "confidnce": 1}),
                "typo --field model=m --field confidnce=1",
            ),
            (
                "not under a hold",
                lambda: self.client.lift_hold(self.name, approver="a"),
                f"{hold}lift",
            ),
            ("has no records", lambda: self.client.set_hold(self.name, approver="a"), f"{hold}set"),
        ]:
            with self.assertWarnsRegex(candor.CandorWarning, message) as caught:
                call()
            self.assertEqual(caught.filename, __file__)
            self.assertRegex(self.command(line), f"warning: .*{message}")

    def test_a_field_that_was_erasable_becomes_permanent_with_a_warning(self) -> None:
        with self.assertWarnsRegex(candor.CandorWarning, "`mcp_client` is stored permanently"):
            self.client.add(self.name, {"tool": "t", "mcpClient": "Ann Lee"}, kind="tool")

    def test_lifting_a_hold_names_the_erasures_that_waited_until_they_are_repeated(self) -> None:
        client, case = self.client, self.name
        client.add(case, {"model": "m", "person": case}, contents={"prompt": "text"})
        with warnings.catch_warnings():
            warnings.simplefilter("error")
            client.set_hold(case, approver="legal", reason="lawsuit")
        with self.assertRaises(candor.IncompleteErasure) as raised:
            client.erase_person(case, **ERASURE)
        self.assertTrue(raised.exception.erasure.is_blocked)
        client.erase_person(f"other-{case}", reason="unrelated", approver="dpo")
        with self.assertRaisesRegex(candor.IncompleteErasure, "legal hold"):
            client.erase_decision(case, reason="mistake", approver="dpo", roles=["prompt"])

        async def lift() -> candor.HoldChange:
            async with candor.AsyncClient() as other:
                return await other.lift_hold(case, approver="legal")

        with self.assertWarnsRegex(candor.CandorWarning, "waited for the hold"):
            person, role = asyncio.run(lift()).waiting
        self.assertEqual((person.reason, role.person, role.roles), ("gdpr-17", None, ["prompt"]))
        self.assertTrue(client.erase_person(person.person, **ERASURE).erased)
        client.set_hold(case, approver="legal")
        lifted = self.command(f"{case} --kind hold --field approver=legal --field action=lift")
        self.assertRegex(lifted, "waiting .*`prompt`.*`mistake`")
        self.assertNotIn("gdpr-17", lifted)


if __name__ == "__main__":
    unittest.main()
