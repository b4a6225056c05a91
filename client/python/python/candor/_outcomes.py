"""Converts columns of true results to records, by the same rules as a frame's rows."""

from __future__ import annotations

import json
import re
from dataclasses import dataclass
from typing import Any

from candor._candor import Connection, Draft
from candor._columns import check_alignment, is_column, to_column
from candor._rows import to_records
from candor._values import invalid, simplify

# pandas holds a date as midnight without a zone.
_DATE = re.compile(r"^(\d{4}-\d\d-\d\d)(T00:00:00(\.0+)?)?$")


@dataclass
class _Table:
    """The part of a Polars frame that `to_records` reads, so that outcomes need no library."""

    columns = ("ids", "truth", "occurred")
    rows: list[dict[str, Any]]

    def iter_rows(self, **_: object) -> list[dict[str, Any]]:
        return self.rows


def to_outcomes(connection: Connection, ids: Any, truth: Any, occurred: Any) -> list[Draft]:
    check_alignment(ids=ids, truth=truth, occurred=occurred)
    ids = to_column(ids, "ids")
    labels = to_column(truth, "truth", len(ids))
    times = to_column(
        occurred if is_column(occurred) else [occurred] * len(ids), "occurred", len(ids)
    )

    rows = []
    for decision_id, label, time in zip(ids, labels, times, strict=True):
        if (label := _to_label(label)) is not None:
            rows.append({"ids": decision_id, "truth": label, "occurred": _to_time(time)})

    columns = {"truth": "truth", "occurred": "occurred"}
    records = to_records(connection, _Table(rows), "ids", "", columns, {}, "outcome")
    for record in records:
        if json.loads(record.fields).get("occurred") is None:
            raise invalid("occurred", f"is missing for `{record.subject}`, so no outcome was added")
    return records


def _to_label(value: Any) -> Any:
    value = simplify(value, "truth")
    if isinstance(value, list) and len(value) == 1:
        return _to_label(value[0])
    if isinstance(value, str) and not value.strip():
        return None

    # pandas turns a column of integers into floats for as long as it has a gap.
    return int(value) if isinstance(value, float) and value.is_integer() else value


def _to_time(value: Any) -> Any:
    """A date means that day in UTC, as in a search."""
    value = simplify(value, "occurred")
    return _DATE.sub(r"\1T00:00:00Z", value) if isinstance(value, str) else value
