"""A scikit-learn service that logs decisions in buffered mode.

    service.py SPOOL MODEL COUNT

It prints each decision's ID once its call has returned, and then waits for the end of its input.
"""

from __future__ import annotations

import os
import sys
import time

import candor
import numpy as np
from sklearn.linear_model import LogisticRegression

spool, name, count = sys.argv[1], sys.argv[2], int(sys.argv[3])
rows = np.random.default_rng(0).normal(size=(1000, 8))
model = LogisticRegression().fit(rows, rows.sum(axis=1) > 0)

buffer = candor.BufferedClient(spool, close_timeout=0.1)
logger = candor.AIAuditLogger(name, "1", spool=buffer)
for number in range(count):
    row = rows[number % len(rows)]
    started = time.perf_counter()
    (scores,) = model.predict_proba([row])
    predicted = time.perf_counter()
    entry = logger.log_decision(
        number, row, scores.argmax(), scores.max(), (predicted - started) * 1e3, person=number
    )
    microseconds = (time.perf_counter() - predicted) * 1e6
    os.write(1, f"{entry.decision_id} {microseconds:.0f}\n".encode())
sys.stdin.read()
