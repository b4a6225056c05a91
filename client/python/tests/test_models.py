"""The lender's loop with real scikit-learn models: predict, add outcomes, and read both back."""

from __future__ import annotations

import asyncio
import json
import os
import pickle
import subprocess
import unittest
import warnings
from datetime import date
from typing import Any

import candor
import numpy as np
import pandas as pd
from numpy.testing import assert_array_equal
from scipy.sparse import csr_matrix
from sklearn.linear_model import LinearRegression, LogisticRegression
from sklearn.metrics import accuracy_score
from sklearn.model_selection import FixedThresholdClassifier
from sklearn.naive_bayes import GaussianNB
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import StandardScaler
from sklearn.svm import LinearSVC
from sklearn.tree import DecisionTreeClassifier
from support import ClusterTest

X = pd.DataFrame(np.random.default_rng(1).normal(size=(12, 2)), columns=["income", "debt"])
Y = pd.Series([0, 1, 1] * 4)


class ModelTest(ClusterTest):
    def setUp(self) -> None:
        super().setUp()
        warnings.simplefilter("error", candor.CandorWarning)
        self.ids = [f"{self.name}-{row}" for row in X.index]

    def wrap(self, model: Any, version: str = "1") -> Any:
        return candor.AIAuditLogger(self.name, version, client=self.client).wrap(model)

    def run_candor(self, *arguments: object) -> dict[str, Any]:
        command = [os.environ["CANDOR"], *map(str, arguments), "--output", "json"]
        return json.loads(subprocess.run(command, capture_output=True, check=True).stdout)

    def test_predictions_and_truths_of_every_type_read_back_equal(self) -> None:
        cases = {
            "integers": (LinearSVC(), X.to_numpy(), Y),
            "booleans": (LogisticRegression(), csr_matrix(X), Y == 1),
            "codes": (LogisticRegression(), X, Y.map({0: "007", 1: "7"})),
            "amounts": (LinearRegression(), X.to_numpy().tolist(), Y / 3e9),
            "extremes": (GaussianNB(), X.assign(debt=X["debt"] + 15 * Y), Y),
            "lists": (DecisionTreeClassifier(max_depth=1), X, np.c_[Y, 1 - Y]),
        }
        for name, (model, rows, truth) in cases.items():
            with self.subTest(name):
                ids = [f"{name}-{text}" for text in self.ids]
                expected = model.fit(rows, truth).predict(rows)
                assert_array_equal(self.wrap(model, name).predict(rows, ids=ids), expected)
                self.client.add_outcomes(ids, truth, occurred=date(2026, 1, 31))

                found = self.client.find_decisions(model=self.name, model_version=name)
                self.assertEqual(found["decision_id"].tolist(), ids)
                self.assertEqual(found["prediction"].tolist(), expected.tolist())
                self.assertEqual(found["truth"].tolist(), truth.tolist())

    def test_a_pickled_pipeline_records_its_original_input_and_the_labels_probability(self) -> None:
        pipeline = make_pipeline(StandardScaler(copy=False), LogisticRegression())
        model = FixedThresholdClassifier(pipeline, threshold=0.999).fit(X.to_numpy(copy=True), Y)
        expected = model.predict_proba(X.to_numpy(copy=True))

        copy = pickle.loads(pickle.dumps(self.wrap(model)))
        copy.predict(X.to_numpy(copy=True), persons=self.ids)
        self.client.erase_person(self.ids[0], reason="gdpr-17", approver="dpo")

        found = self.client.find_decisions(model=self.name, contents=["input"])
        assert_array_equal(found[["confidence", "score"]], expected)
        self.assertTrue(pd.isna(found["input"][0]))
        self.assertEqual(found["input"][1:].tolist(), X[1:].to_numpy().tolist())

    def test_one_bad_argument_records_no_row(self) -> None:
        model = self.wrap(LogisticRegression().fit(X, Y))
        shuffled = pd.Series(self.ids)[::-1]
        bad_ends = ([], [None], [self.ids[0]], ["x" * 5000])
        for ids in (shuffled, "id", *(self.ids[:-1] + end for end in bad_ends)):
            with self.assertRaises(candor.FieldError):
                model.predict(X, ids=ids)
        for occurred in (None, "soon", ["2026-01-31"] * 11 + [pd.NaT]):
            with self.assertRaises(candor.FieldError):
                self.client.add_outcomes(self.ids, Y, occurred=occurred)
        with self.assertRaisesRegex(AttributeError, "not recorded"):
            model.fit(X, Y)

        self.assertEqual(self.find(decision=self.ids[0]), [])
        self.assertEqual(self.client.find_decisions(model=self.name)["truth"].tolist(), [])

    def test_a_decision_that_two_runs_have_made_goes_with_the_last_of_them(self) -> None:
        order = {"reason": "wrong batch", "approver": "kim"}
        for version, step in [("forwards", 1), ("backwards", -1)]:
            ids = [f"{version}-{text}" for text in self.ids]
            model = self.wrap(LinearSVC().fit(X, Y), version)
            runs = []
            for rows, only_own in [(slice(0, 2), ids[0]), (slice(1, 3), ids[2])]:
                model.predict(X[rows], ids=ids[rows])
                runs.append((model.last_run, only_own))
            self.assertEqual(len(list(self.client.find(decision=ids[1]))), 1)

            (first, first_own), (last, last_own) = runs[::step]
            with self.assertWarnsRegex(candor.CandorWarning, f"{ids[1]} .run {last}"):
                taken = self.client.retract(run=first, **order)
            self.assertEqual([record.decision_id for record in taken], [first_own])
            taken = self.client.retract(run=last, **order)
            self.assertEqual({record.decision_id for record in taken}, {ids[1], last_own})

    def test_outcomes_arrive_in_parts_and_the_latest_counts(self) -> None:
        model = LogisticRegression().fit(X, Y)
        self.wrap(model).predict(X, ids=self.ids)
        self.wrap(model).predict_proba(X, ids=self.ids)

        dates = pd.Series(pd.date_range("2026-01-01", periods=12))
        added = self.client.add_outcomes(self.ids, Y.where(Y.index < 5), occurred=dates)
        self.assertEqual(len(added), 5)
        self.assertEqual(len(self.client.add_outcomes(self.ids, Y, occurred=dates)), 7)
        self.client.add_outcomes(self.ids[:1] * 2, [0, 1], occurred=["2026-03-01", "2026-02-01"])
        review = {"reviewer": "u-4", "action": "override", "prediction": "2.0"}
        self.client.add(self.ids[0], review, kind="review")

        found = asyncio.run(candor.AsyncClient().find_decisions(model=self.name))
        self.assertEqual(accuracy_score(found["truth"], found["prediction"]), model.score(X, Y))
        self.assertEqual(found["truth_occurred"][0], pd.Timestamp("2026-03-01T00:00Z"))
        self.assertEqual(found["result"][0], 2)

    def test_imported_rows_join_and_unknown_ids_are_named(self) -> None:
        known, unknown, other = self.ids[:3]
        outcomes = self.directory / "outcomes.csv"
        outcomes.write_text(f"decision_id,kind,truth\n{known},outcome,1.0\n{unknown},outcome,0\n")
        decisions = self.directory / "decisions.csv"
        decisions.write_text(f"decision_id,model,prediction,income\n{known},{self.name},1,0.5\n")

        notes = str(self.run_candor("record", "import", outcomes, decisions)["notes"])
        self.assertIn(f"no recorded decision: `decision:{unknown}` (1 in all)", notes)
        with self.assertWarnsRegex(candor.CandorWarning, rf"`decision:{other}` \(1 in all"):
            self.client.add_outcomes([other], [1], occurred="2026-01-31")

        row = self.client.find_decisions(model=self.name, contents=["input"]).iloc[0]
        self.assertEqual(row[["prediction", "truth", "input.income"]].tolist(), [1, 1, 0.5])

        reasons = ["--reason", "wrong model", "--approver", "kim"]
        self.run_candor("record", "retract", row["seq"], row["seq"], *reasons)
        self.assertTrue(self.client.find_decisions(model=self.name).empty)
        with self.assertWarnsRegex(candor.CandorWarning, "no recorded decision"):
            self.client.add(known, {"truth": 0}, kind="outcome")

    def test_a_single_outcome_warns_only_if_its_id_has_no_decision(self) -> None:
        known, unknown = self.ids[:2]
        self.client.add(known, {"model": self.name})
        self.client.add(known, {"truth": 1}, kind="outcome")

        with self.assertWarnsRegex(candor.CandorWarning, f"`decision:{unknown}`"):
            asyncio.run(candor.AsyncClient().add(unknown, {"truth": 1}, kind="outcome"))

    def test_a_review_under_an_id_that_names_nothing_is_recorded_and_raises(self) -> None:
        mistyped, announced = self.ids[:2]
        stop = {"reviewer": "anna", "action": "stop"}
        with self.assertRaisesRegex(candor.OrphanReview, "is recorded in entry"):
            self.client.add(mistyped, stop, kind="review")
        self.assertEqual(len(list(self.client.find(decision=mistyped))), 1)

        self.client.add(f"decision:{announced}", stop, kind="review")


if __name__ == "__main__":
    unittest.main()
