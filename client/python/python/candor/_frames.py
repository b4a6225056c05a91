"""Converts records to a data frame. pandas is imported only to build a frame."""

from __future__ import annotations

import contextlib
import json
import re
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from candor._candor import Recorded
from candor._values import invalid

_COLUMNS = ["decision_id", "kind", "occurred", "recorded", "seq", "actor", "retracted"]
_FRACTION = re.compile(r"-?(0|[1-9]\d*)\.\d*[1-9]")
_TEXT_FIELD = re.compile(r"(^|_)(id|model|version|policy|reviewer|approver|conversation)$")


class FrameBuilder:
    """Collects records as the rows of a pandas `DataFrame`."""

    def __init__(self, roles: Sequence[str]) -> None:
        try:
            import pandas  # type: ignore[import-not-found,import-untyped,unused-ignore]
        except ImportError as error:
            raise ImportError("this call needs pandas: `pip install pandas`") from error
        self._pandas = pandas
        self._roles = to_roles(roles, "contents")
        self.entries: list[Recorded] = []
        self._rows: list[dict[str, Any]] = []

    def add(self, entry: Recorded) -> None:
        """Adds a row, unless the entry is retracted or about the cache."""
        if entry.kind is not None and not entry.retracted:
            self.entries.append(entry)
            self._rows.append(_to_row(entry))

    def wanted_contents(self) -> list[tuple[int, str]]:
        return [(seq, role) for _, seq, role in self._contents()]

    def add_contents(self, values: Sequence[str | bytes | None]) -> None:
        """Takes the value of each wanted content, or `None` if it was erased."""
        for (row, _, role), value in zip(self._contents(), values, strict=True):
            if value is not None:
                add_content(row, role, value)

    def _contents(self) -> Iterator[tuple[dict[str, Any], int, str]]:
        """Yields the row, entry and role of each content to read."""
        for row, entry in zip(self._rows, self.entries, strict=True):
            stored = entry.entry["body"].get("content", {}) if self._roles else {}
            # Contents that were added over plain gRPC may have no key, which `read` needs.
            if "key" in stored:
                yield from ((row, entry.seq, role) for role in self._roles_among(stored))

    def _roles_among(self, stored: dict[str, Any]) -> list[str]:
        return [role for role in self._roles if role in stored]

    def build(self) -> Any:
        pandas = self._pandas
        names = list(dict.fromkeys([*_COLUMNS, *(name for row in self._rows for name in row)]))
        frame = pandas.DataFrame(self._rows, columns=names)
        for name in ("occurred", "recorded"):
            frame[name] = pandas.to_datetime(frame[name], utc=True)
        frame["retracted"] = pandas.Series([entry.retracted for entry in self.entries], dtype=bool)
        for name in names[len(_COLUMNS) :]:
            is_content = name.partition(".")[0] in self._roles and not name.startswith("texts.")
            if not is_content and _holds_fractions(name, (row.get(name) for row in self._rows)):
                frame[name] = pandas.to_numeric(frame[name])
        return frame


def to_roles(roles: Sequence[str], path: str) -> list[str]:
    """Refuses a single text, which Python would take for a sequence of letters."""
    if isinstance(roles, str):
        raise invalid(path, f"expected a list of roles, such as [{roles!r}]")
    return list(roles)


def add_content(row: dict[str, Any], role: str, value: str | bytes) -> None:
    """Gives a content one column, or one for each member if it is a JSON object."""
    if isinstance(value, str) and (role in ("input", "output") or value.startswith("{")):
        with contextlib.suppress(ValueError, RecursionError):
            value = json.loads(value)
    if isinstance(value, dict):
        row.update({f"{role}.{name}": member for name, member in value.items()})
    else:
        row[role] = value


def _to_row(entry: Recorded) -> dict[str, Any]:
    # A writer must not be able to replace what the ledger says with a field of the same name.
    row = {
        f"field.{name}" if name in _COLUMNS else name: value
        for name, value in entry.fields.items()
        if name != "occurred"
    }
    row.update(decision_id=entry.decision_id, kind=entry.kind, occurred=entry.occurred)
    row.update(recorded=entry.time, seq=entry.seq, actor=entry.entry["actor"])
    if entry.decision_id is None:
        row["subject"] = entry.subject
    return row


def _holds_fractions(name: str, values: Iterable[Any]) -> bool:
    """The ledger has only integers, and stores other numbers as decimal text."""
    texts = [value for value in values if value is not None and type(value) is not int]
    is_fraction = (isinstance(text, str) and _FRACTION.fullmatch(text) for text in texts)
    return bool(texts) and all(is_fraction) and not _TEXT_FIELD.search(name)
