"""Builds the frame of `find_decisions`: a row for each decision ID, with its true result."""

from __future__ import annotations

import contextlib
import json
import re
from collections.abc import Iterator, Sequence
from typing import Any

from candor._candor import Recorded
from candor._frames import FrameBuilder

_Label = tuple[str, str] | None
"""A label's key, which is equal for all spellings of its value, and its recorded text."""

_LABEL_COLUMNS = ("prediction", "result", "truth")
_NUMBER_COLUMNS = ("confidence", "score")
_FIRST_COLUMNS = ("decision_id", *_LABEL_COLUMNS, "occurred", "truth_occurred", *_NUMBER_COLUMNS)

# Longer ones may not fit into 64 bits.
_INTEGER = re.compile(r"-?(0|[1-9]\d{0,17})")
_NUMBER = re.compile(r"-?(0|[1-9]\d*)(\.\d+)?")

_TRIAL_ENVIRONMENTS = ("shadow", "staging")

_BATCH_SIZE = 256


class DecisionFrame(FrameBuilder):
    """Takes decisions newest first, and keeps of each ID the newest that is not retracted.

    A trial in shadow or staging yields to a live decision.
    """

    def __init__(self, roles: Sequence[str], decisions: list[Recorded]) -> None:
        super().__init__(roles)
        # An import stores a row's other columns under the role `texts`.
        self._reads_texts_as_input = "input" in roles and "texts" not in roles
        self._labels: list[list[_Label]] = []
        self._truth_times: list[str | None] = []

        self._candidates: dict[str | None, list[Recorded]] = {}
        for decision in sorted(reversed(decisions), key=_is_live):
            if decision.decision_id is not None:
                self._candidates.setdefault(decision.decision_id, []).append(decision)

    def batches(self) -> Iterator[list[Recorded]]:
        """Yields the decisions to look up. Pass each batch to `join` before asking for the next."""
        while newest := [waiting.pop() for waiting in self._candidates.values() if waiting]:
            for start in range(0, len(newest), _BATCH_SIZE):
                yield newest[start : start + _BATCH_SIZE]

    def join(self, decisions: list[Recorded], cases: list[Any]) -> None:
        for decision, case in zip(decisions, cases, strict=True):
            if case is not None:
                *labels, truth_time = case
                self.add(decision)
                self._labels.append(labels)
                self._truth_times.append(truth_time)
                del self._candidates[decision.decision_id]

    def finish(self) -> Any:
        pandas = self._pandas
        if self._reads_texts_as_input:
            self._rows = [_with_texts_as_input(row) for row in self._rows]
        frame = self.build().drop(columns=["kind", "retracted"])

        # A decision's own field must not pass for what a review or an outcome has recorded.
        joined = ("result", "truth", "truth_occurred")
        frame = frame.rename(columns={name: f"field.{name}" for name in joined})

        values, dtype = _common_type([label for row in self._labels for label in row if label])
        for position, name in enumerate(_LABEL_COLUMNS):
            labels = (row[position] for row in self._labels)
            column = [values[label[0]] if label else None for label in labels]
            frame[name] = pandas.Series(column, dtype=dtype)
        frame["truth_occurred"] = pandas.to_datetime(self._truth_times, utc=True)

        others = [name for name in frame.columns if name not in _FIRST_COLUMNS]
        frame = frame.reindex(columns=[*_FIRST_COLUMNS, *others])
        for name in _NUMBER_COLUMNS:
            # A schema of the user's own may have text here.
            with contextlib.suppress(TypeError, ValueError):
                frame[name] = pandas.Series([row.get(name) for row in self._rows], dtype="float64")
        return frame.sort_values("seq", ignore_index=True)

    def _roles_among(self, stored: dict[str, Any]) -> list[str]:
        roles = super()._roles_among(stored)
        if self._reads_texts_as_input and "input" not in stored and "texts" in stored:
            roles.append("texts")
        return roles


def _is_live(decision: Recorded) -> bool:
    return str(decision.fields.get("environment")).lower() not in _TRIAL_ENVIRONMENTS


def _with_texts_as_input(row: dict[str, Any]) -> dict[str, Any]:
    renamed = {}
    for name, value in row.items():
        if name.startswith("texts."):
            renamed[name.replace("texts", "input", 1)] = _with_numbers(value)
        else:
            renamed[name] = value
    return renamed


def _common_type(labels: list[tuple[str, str]]) -> tuple[dict[str, Any], str]:
    """Returns the value of each key, and the one type that all columns of labels get."""
    texts = dict(reversed(labels))
    if texts.keys() <= {"0", "1"} and any(text.isalpha() for _, text in labels):
        return {"0": False, "1": True}, "boolean"
    if all(_INTEGER.fullmatch(key) for key in texts):
        return {key: int(key) for key in texts}, "Int64"
    if all(_NUMBER.fullmatch(key) for key in texts):
        numbers = {key: float(key) for key in texts}
        # Long codes that differ only in their last digits stay text.
        if len(set(numbers.values())) == len(numbers) or any("." in key for key in texts):
            return numbers, "float64"

    if all(key.startswith("[") for key in texts):
        with contextlib.suppress(ValueError):
            return {key: _with_numbers(json.loads(key)) for key in texts}, "object"
    return texts, "string"


def _with_numbers(value: Any) -> Any:
    if isinstance(value, list):
        return [_with_numbers(item) for item in value]
    return json.loads(value) if isinstance(value, str) and _NUMBER.fullmatch(value) else value
