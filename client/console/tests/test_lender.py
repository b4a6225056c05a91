"""A lender's ordinary habits leave a ledger that equals the lender's own frame, in every reader."""

import io
import os
import pickle
import shutil
import subprocess
import sys
import tempfile
import unittest
import warnings
from pathlib import Path
from unittest import mock

import candor
import numpy as np
import pandas as pd
from sklearn.inspection import permutation_importance
from sklearn.linear_model import LogisticRegression
from sklearn.metrics import get_scorer
from sklearn.model_selection import cross_val_score
from support import CANDOR, CONSOLE, use_directories

VALUES = np.random.default_rng(1).normal(size=(40, 3))
X = pd.DataFrame(VALUES[:, :2], columns=["income", "debt"])
Y = (VALUES.sum(axis=1) > 0).astype(int)
IDS = [f"loan-{row}" for row in X.index]
PERSONS = [f"customer-{row}" for row in X.index]
FITTED = LogisticRegression().fit(X, Y)
SCORES = FITTED.predict_proba(X)[:, 1]
DECISIONS = np.where(SCORES > 0.2, "declined", "approved").tolist()
APPROVAL = {"reason": "wrong batch", "approver": "kim"}

APPLICATION_TESTS = """
import asyncio, candor

client = candor.open("ledger")
waiting = candor.AsyncClient.open("ledger")
logger = candor.AIAuditLogger("risk", "1", client=client, spool="spool")

def test_declines(candor_client):
    client.add("made-up-1", {"model": "risk"})
    asyncio.run(waiting.add("made-up-2", {"model": "risk"}))
    logger.log_decision("trace", {}, "declined")
    with candor.open("own") as own:
        own.add("made-up-3", {"model": "risk"})
    assert len(list(candor_client.find())) == 3
"""


class Lender(unittest.TestCase):
    def setUp(self):
        use_directories(self)
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.enterContext(warnings.catch_warnings())
        warnings.simplefilter("error", candor.CandorWarning)
        self.client = self.enterContext(candor.open(self.folder / "ledger"))
        self.logger = candor.AIAuditLogger("risk", "1", client=self.client)

    def run_program(self, *command):
        variables = {**os.environ, "CANDOR_CONFIG": "ledger", "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
        done = subprocess.run(
            command, cwd=self.folder, env=variables, capture_output=True, text=True, check=False
        )
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        return done.stdout

    def in_sql(self):
        self.client.find_decisions()
        query = "SELECT decision, prediction FROM decisions ORDER BY seq"
        text = self.run_program(CONSOLE, "sql", query, "--output", "csv")
        return list(pd.read_csv(io.StringIO(text)).itertuples(index=False, name=None))

    def assert_ledger_equals_frame(self):
        found = self.client.find_decisions(model="risk")
        self.assertEqual(found["decision_id"].tolist(), IDS)
        self.assertEqual(found["prediction"].tolist(), DECISIONS)
        self.assertEqual(found["score"].tolist(), SCORES.tolist())
        self.assertEqual(set(found["candor_rule"]), {"score > 0.2"})
        self.assertEqual(self.in_sql(), list(zip(IDS, DECISIONS, strict=True)))

    def test_a_threshold_a_rerun_tests_and_a_wrong_batch_leave_only_what_happened(self):
        model = self.logger.wrap(FITTED, threshold=0.2, labels=["approved", "declined"])
        for _ in range(2):
            self.assertEqual(model.predict(X, ids=IDS, persons=PERSONS).tolist(), DECISIONS)
        model.predict_proba(X, ids=IDS, persons=PERSONS)
        self.assertEqual(len(list(self.client.find())), len(X))

        (self.folder / "test_application.py").write_text(APPLICATION_TESTS)
        self.run_program(
            sys.executable,
            "-m",
            "pytest",
            "-p",
            "candor.pytest_plugin",
            "--basetemp",
            "scratch",
            "test_application.py",
        )

        with self.assertWarnsRegex(candor.CandorWarning, r"another person \(10 in all"):
            for _ in range(2):
                model.predict(X[10:20], ids=IDS[:10], persons=PERSONS[10:20])
        self.assertEqual(len(self.client.preview_retraction(run=model.last_run)), 10)
        self.assertRaises(candor.FieldError, self.client.retract, [IDS[0], "typo"], **APPROVAL)
        for count in (10, 0):
            self.assertEqual(len(self.client.retract(run=model.last_run, **APPROVAL)), count)

        self.assertEqual(
            [found.retracted for found in self.client.find(model="risk")],
            [True] * 10 + [False] * 40,
        )
        self.assert_ledger_equals_frame()

    def test_scores_are_completed_later_also_on_another_machine(self):
        model = self.logger.wrap(FITTED, scores_only=True)
        model.predict_proba(X, ids=IDS, persons=PERSONS)
        self.assertTrue(self.client.find_decisions().empty)

        with candor.open(self.folder / "gone") as other:
            saved = pickle.dumps(
                candor.AIAuditLogger("risk", "1", client=other).wrap(FITTED, scores_only=True)
            )
        shutil.rmtree(self.folder / "gone")
        copy = pickle.loads(saved)
        self.addCleanup(copy.logger.client.close)
        with mock.patch.dict(os.environ, CANDOR_CONFIG=str(self.folder / "ledger")):
            self.assertRaises(candor.FieldError, copy.decide, ["typo"], ["declined"])
        for _ in range(2):
            copy.decide(IDS, DECISIONS, rule_name="score > 0.2")

        self.assertEqual(len(list(self.client.find(person=PERSONS[0]))), 2)
        self.assert_ledger_equals_frame()

    def test_measuring_records_nothing_and_a_score_is_no_decision(self):
        model = self.logger.wrap(FITTED)
        for name in ("accuracy", "roc_auc", "neg_log_loss"):
            self.assertEqual(get_scorer(name)(model, X, Y), get_scorer(name)(FITTED, X, Y))
        self.assertEqual(
            get_scorer("accuracy")(self.logger.wrap(FITTED, threshold=0.2), X, Y),
            np.mean((SCORES > 0.2) == Y),
        )
        permutation_importance(model, X, Y, scoring="f1", n_repeats=1)
        cross_val_score(model, X, Y, error_score="raise")
        self.assertRaisesRegex(
            candor.CandorWarning,
            "credential",
            self.logger.log_decision,
            "t",
            {"llm": {"apiKey": "x"}},
            "ok",
        )
        self.assertEqual(list(self.client.find()), [])

        model.predict_proba(X[:1], ids=IDS[:1])
        (found,) = self.client.find(decision=IDS[0])
        self.assertEqual((found.kind, found.fields.get("prediction")), ("inference", None))
        self.assertAlmostEqual(float(found.fields["score"]), SCORES[0])

    def test_a_loggers_repeat_counts_once_and_takes_over_after_a_retraction(self):
        for trace in ("first", "second"):
            self.logger.log_decision(
                trace, {"key": "a"}, "declined", decision_id="a", person="anna"
            )
        self.assertEqual(self.in_sql(), [("a", "declined")])

        retract = [CANDOR, "record", "retract", "--reason", "test", "--approver", "kim"]
        *_, first = self.client.find(decision="a")
        self.run_program(*retract, "--entry", str(first.seq))
        self.run_program(*retract, "--id", "a", "--dry-run")
        self.assertEqual(self.in_sql(), [("a", "declined")])
        self.run_program(*retract, "--id", "a")
        self.assertEqual(self.in_sql(), [])


if __name__ == "__main__":
    unittest.main()
