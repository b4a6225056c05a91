"""Converts between data frames and records. pandas is imported only to build a frame."""

from __future__ import annotations

import contextlib
import hashlib
import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from candor._candor import Connection, Recorded, field_of
from candor._requests import RawRecord, Record, to_record
from candor._values import encode, encode_plain, invalid, to_identifier
from candor._warnings import check_names, warn
from candor.errors import CandorError, FieldError, Rejected

# A column that the caller did not map becomes one of these fields if its name says so. The names of
# the others, such as `purpose`, `score` or `status`, often mean something else in a table.
_EVIDENT = {"model", "model_version", "occurred", "person", "trace_id"}
_EVIDENT_BY_KIND = {
    "decision": _EVIDENT | {"confidence", "latency_ms", "prediction", "review_required"},
    "outcome": _EVIDENT | {"action"},
    "review": _EVIDENT | {"action", "prediction", "reviewer"},
}

_COLUMNS = ["decision_id", "kind", "occurred", "recorded", "seq", "actor", "retracted"]
_FRACTION = re.compile(r"-?(0|[1-9]\d*)\.\d*[1-9]")
_TEXT_FIELD = re.compile(r"(^|_)(id|model|version|policy|reviewer|approver|conversation)$")


def to_records(
    connection: Connection,
    frame: Any,
    id_column: str,
    id_prefix: str,
    columns: Mapping[str, str],
    fields: Mapping[str, Any],
    kind: str,
) -> list[RawRecord]:
    """Converts all rows, or raises `FieldError` for the first that is invalid."""
    names, rows = _rows_of(frame, [id_column, *columns.values()])
    mapping = _map_columns(names, columns, fields, kind)
    others = [name for name in names if name != id_column and name not in mapping.values()]
    check_names(kind, f"candor.{kind}/1", [*others, *mapping, *fields])
    records = []
    for position, row in enumerate(rows):
        try:
            values = {**fields, **{field: row[column] for field, column in mapping.items()}}
            contents = {}
            if others:
                rest = {name: row[name] for name in others}
                contents["input"] = text = encode_plain(rest) or encode(rest, "row")
                values.setdefault("input_hash", hashlib.sha256(text.encode()).hexdigest())
            subject = _to_subject(row[id_column], id_column, id_prefix)
            record = Record(subject, values, kind, contents=contents)
            records.append(to_record(connection, record, False))
            if (problem := connection.find_problem(records[-1])) is not None:
                raise FieldError(problem, "INVALID_FIELD")
        except FieldError as error:
            message = f"the row at position {position} is invalid, so none was added: {error}"
            raise FieldError(message, error.code) from None
    return records


def _rows_of(frame: Any, wanted: list[str]) -> tuple[list[Any], Iterable[dict[Any, Any]]]:
    if hasattr(frame, "iter_rows"):  # Polars
        names, rows = list(frame.columns), frame.iter_rows(named=True)
    elif hasattr(frame, "itertuples"):  # pandas
        levels = [name for name in frame.index.names if name not in (None, *frame.columns)]
        frame = frame.reset_index(levels) if levels else frame
        names = list(frame.columns)
        if len(set(names)) < len(names):
            raise invalid("frame", "has two columns with the same name")
        # Unlike `iterrows`, this keeps an integer ID from becoming a float.
        tuples = frame.itertuples(index=False, name=None)
        rows = (dict(zip(names, row, strict=True)) for row in tuples)
    else:
        kind = type(frame).__name__
        raise invalid("frame", f"expected a pandas or Polars DataFrame, not `{kind}`")
    for name in wanted:
        if name not in names:
            problem = f"has no column `{name}`: choose `id_column` and `columns` among {names}"
            raise invalid("frame", problem)
    return names, rows


def _map_columns(
    names: list[Any],
    columns: Mapping[str, str],
    fields: Mapping[str, Any],
    kind: str,
) -> dict[str, str]:
    """Returns the column of each field."""
    mapping, constants = dict(columns), set(map(field_of, fields))
    chosen = set(map(field_of, columns))
    for field in chosen & constants:
        raise invalid("columns", f"sets `{field}`, and so does `fields`")
    for name in names:
        field = field_of(name) if isinstance(name, str) else ""
        is_evident = field in _EVIDENT_BY_KIND.get(kind, _EVIDENT)
        if not is_evident or field in chosen or name in columns.values():
            continue
        if field in mapping or field in constants:
            other = f"the column `{mapping[field]}`" if field in mapping else "`fields`"
            problem = f"`{field}` could come from the column `{name}` or from {other}"
            raise invalid("columns", f"{problem}: drop one, or choose with {{{field!r}: COLUMN}}")
        mapping[field] = name
    return mapping


def _to_subject(value: Any, id_column: str, prefix: str) -> str:
    text = to_identifier(value, id_column)
    if text is None or not text.strip():
        raise invalid(id_column, "is missing")
    return prefix + text


def all_recorded(result: tuple[list[tuple[int, Recorded | CandorError]], int]) -> list[Recorded]:
    """Raises the first error, which a notebook would not show if it were only returned."""
    outcomes, redacted = result
    recorded = [outcome for _, outcome in outcomes if not isinstance(outcome, CandorError)]
    for position, error in outcomes:
        if isinstance(error, CandorError):
            message = (
                f"{len(recorded)} of {len(outcomes)} new rows are recorded, and repeating the call "
                f"adds only the others. The first that failed is at position {position}: {error}"
            )
            raise type(error)(message, error.code, error.fault, error.request_id)
    if redacted:
        warn(f"rows recorded without contents, because an erasure covers them: {redacted}")
    return recorded


class FrameBuilder:
    """Collects records as the rows of a pandas `DataFrame`."""

    def __init__(self, roles: Sequence[str]) -> None:
        try:
            import pandas  # type: ignore[import-not-found,import-untyped,unused-ignore]
        except ImportError as error:
            raise ImportError("`find_dataframe` needs pandas: `pip install pandas`") from error
        self._pandas = pandas
        self._roles = to_roles(roles, "contents")
        self.entries: list[Recorded] = []
        self._rows: list[dict[str, Any]] = []

    def add(self, entry: Recorded) -> None:
        """Adds a row, unless the entry is about the cache."""
        if entry.kind is not None:
            self.entries.append(entry)
            self._rows.append(_to_row(entry))

    def contents(self) -> Iterator[tuple[dict[str, Any], int, str]]:
        """Yields the row, entry and role of each content to read."""
        for row, entry in zip(self._rows, self.entries, strict=True):
            stored = entry.entry["body"].get("content", {}) if self._roles else {}
            # Contents that were added over plain gRPC may have no key, which `read` needs.
            if "key" in stored:
                yield from ((row, entry.seq, role) for role in self._roles if role in stored)

    def build(self, retracted: Iterable[int]) -> Any:
        pandas = self._pandas
        names = list(dict.fromkeys([*_COLUMNS, *(name for row in self._rows for name in row)]))
        frame = pandas.DataFrame(self._rows, columns=names)
        for name in ("occurred", "recorded"):
            frame[name] = pandas.to_datetime(frame[name], utc=True)
        frame["retracted"] = frame["seq"].isin(list(retracted))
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


@contextlib.contextmanager
def unless_erased() -> Iterator[None]:
    """Ignores the error of reading a content that was erased."""
    try:
        yield
    except Rejected as error:
        if not error._is_erased:
            raise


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
