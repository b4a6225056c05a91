"""Tests the values that records accept, with NumPy and pandas. It needs a cluster."""

from __future__ import annotations

import dataclasses
import enum
import hashlib
import json
import unittest
import uuid
from datetime import datetime, timedelta, timezone
from decimal import Decimal
from typing import Any

import candor
import numpy as np
import pandas as pd
from support import ClusterTest, fields_of


class Color(enum.Enum):
    RED = "red"


@dataclasses.dataclass
class Applicant:
    age: Any
    color: Color


class Values(ClusterTest):
    def log(self, input_data: Any) -> candor.AuditEntry:
        logger = candor.AIAuditLogger(self.name, "1", client=self.client)
        return logger.log_decision("trace", input_data, "yes", 0.5, 1.0)

    def test_inputs_are_stored_with_their_shape_and_without_invented_values(self) -> None:
        frame = pd.DataFrame({"n": pd.array([1, None]), "at": pd.to_datetime(["2026-01-02", None])})
        cases = {
            "missing": (
                [float("nan"), np.float32("nan"), pd.NA, pd.NaT, np.datetime64("NaT", "s")],
                [None] * 5,
            ),
            "infinite": (np.array([np.inf, -np.inf]), ["Infinity", "-Infinity"]),
            "exact": ([Decimal("0.1000000000000000000001"), 10**30], None),
            "scalars": ([np.int8(1), np.bool_(True), np.longdouble(2)], [1, True, 2]),
            "objects": (Applicant(np.int64(7), Color.RED), {"age": 7, "color": "red"}),
            "uuid": (uuid.UUID(int=1), "00000000-0000-0000-0000-000000000001"),
            "keys": ({np.int64(1): {3, 2}, Color.RED: ()}, {"1": [2, 3], "red": []}),
            "naive": (datetime(2026, 1, 2, 3), "2026-01-02T03:00:00"),
            "nanoseconds": (np.array([1], "datetime64[ns]"), ["1970-01-01T00:00:00.000000001"]),
            "durations": ([timedelta(minutes=-1), np.timedelta64(5, "ms")], ["-PT60S", "PT0.005S"]),
            "frame": (frame, {"n": [1, None], "at": ["2026-01-02T00:00:00", None]}),
        }
        self.log({name: value for name, (value, _) in cases.items()})
        self.log(np.array([[1.0, 2.0], [1.0, 4.0]]))
        self.log(frame.iloc[1])
        stored = [self.client.read(found.seq, "input") for found in self.find(model=self.name)]
        named = json.loads(stored[0], parse_float=Decimal)
        for name, (value, expected) in cases.items():
            self.assertEqual(named[name], expected or value, name)
        self.assertEqual(stored[1:], ["[[1.0, 2.0], [1.0, 4.0]]", '{"at": null, "n": null}'])

    def test_an_input_keeps_the_hash_that_the_first_release_gave_it(self) -> None:
        for value, text in [
            (
                {"b": "é", "a": {10: 1e-7, 9: None}},
                r'{"a": {"9": null, "10": 1e-07}, "b": "\u00e9"}',
            ),
            ({"a": np.float32(0.1)}, '{"a": 0.10000000149011612}'),
            ({"a": pd.NaT, "b": np.datetime64(5, "ns")}, '{"a": "NaT", "b": 5}'),
            (pd.Series({"b": 1, "a": 2}), '{"a": 2, "b": 1}'),
            (zip("ba", [1, 2], strict=True), '{"a": 2, "b": 1}'),
        ]:
            self.assertEqual(self.log(value).input_hash, hashlib.sha256(text.encode()).hexdigest())

    def test_the_logger_takes_what_a_model_returns(self) -> None:
        logger = candor.AIAuditLogger(self.name, 2.0, "High", client=self.client)
        at = pd.Timestamp("2026-01-02T03:00+02:00")
        logger.log_decision(
            np.int64(7), [], np.int64(1), np.array([0.5]), pd.NA, 1, person=17.0, timestamp=at
        )
        logger.risk_tier = "minimal"
        logger.log_decision(8, None, Color.RED, 87, Decimal("1.5"), pd.NA, person=np.nan)
        first, second = self.find(model=self.name)
        expected = {"trace_id": "7", "model_version": "2.0", "risk": "high", "prediction": 1}
        expected |= {"confidence": "0.5", "latency_ms": None, "review_required": True}
        expected |= {"occurred": "2026-01-02T01:00:00.000000Z"}
        self.assertEqual({name: fields_of(first).get(name) for name in expected}, expected)
        self.assertEqual(
            [found.seq for found in self.find(model=self.name, person=17)], [first.seq]
        )
        self.assertEqual(fields_of(second)["prediction"], "red")
        self.assertFalse({"confidence", "risk", "review_required", "person"} & {*fields_of(second)})

    def test_a_row_of_a_frame_can_be_a_record(self) -> None:
        at = datetime(2026, 1, 2, tzinfo=timezone(timedelta(hours=1)))
        frame = pd.DataFrame({"model": [self.name], "confidence": np.nan, "occurred": at})
        rows = [frame.iloc[0], next(frame.itertuples(index=False))]
        records = [candor.Record(np.int64(17), row) for row in rows]
        for recorded in self.client.add_all(records, sealed=False):
            self.assertEqual(recorded.subject, "decision:17")
            expected = {"model": self.name, "occurred": "2026-01-01T23:00:00.000000Z"}
            self.assertEqual(fields_of(recorded), expected)

    def test_names_are_text_and_a_record_can_concern_several_persons(self) -> None:
        persons = [uuid.uuid4(), np.int64(uuid.uuid4().int >> 80), np.nan]
        fields = {"model": self.name, "model_version": 3, "request_id": 12, "person": persons}
        added = self.client.add(self.name, fields, kind="inference")
        self.assertEqual(fields_of(added)["request_id"], "12")
        for person in persons[:2]:
            found = self.find(model=self.name, model_version=3, person=person)
            self.assertEqual([each.seq for each in found], [added.seq])

    def test_a_refusal_names_the_field(self) -> None:
        circular: list[Any] = []
        circular.append(circular)
        for fields, message in [
            ({"scores": [1, {"z": 1j}]}, r"`fields.scores\[1\].z`: .* `complex`"),
            ({"loop": circular}, r"`fields.loop\[0\].*contains itself"),
            ({"occurred": datetime(2026, 1, 2)}, "`occurred`: has no time zone"),
            ({"occurred": np.datetime64("2026-01-02")}, "`occurred`: has no time zone"),
            ({"person": 1e17}, "`person`: .* lost digits"),
            ({"person": ["a", True]}, r"`person\[1\]`: expected a string"),
            ({"model": "m", "candor_key": "0a1b2c3d"}, "`candor_key`"),
            (np.eye(2), "`fields`: expected a mapping"),
        ]:
            with self.assertRaisesRegex(candor.FieldError, message):
                self.client.add(self.name, fields)
        with self.assertRaisesRegex(candor.FieldError, "`input_data.photo`"):
            self.log({"photo": object()})
        with self.assertRaisesRegex(candor.FieldError, "`person`: is a missing value"):
            next(self.client.find(model="m", person=np.nan))


if __name__ == "__main__":
    unittest.main()
