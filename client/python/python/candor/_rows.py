"""Converts the rows of a data frame to records, with the mapper that imports files."""

from __future__ import annotations

import contextlib
import dataclasses
import hashlib
import json
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from candor._candor import Connection, Draft, FrameMapper, Recorded
from candor._disabled import DisabledConnection, refuse_holds
from candor._requests import Record, to_raw_record, to_record_fields
from candor._values import encode, encode_plain, invalid, simplify, to_identifier
from candor._warnings import check_names, warn
from candor.errors import CandorError, FieldError


def to_records(
    connection: Connection | DisabledConnection,
    frame: Any,
    id_column: str,
    id_prefix: str,
    columns: Mapping[str, str | None],
    fields: Mapping[str, Any],
    kind: str,
) -> list[Draft]:
    """Converts all rows, or raises `FieldError` for the first that is invalid."""
    names, rows = _rows_of(frame, [id_column, *columns.values()])
    if isinstance(connection, DisabledConnection):
        refuse_holds([kind])
        return []

    labels = {str(name): name for name in names}
    chosen = {field: None if name is None else str(name) for field, name in columns.items()}
    try:
        mapper = FrameMapper(kind, list(labels), chosen, list(fields))
    except ValueError as error:
        raise invalid("columns", str(error)) from None

    stated = {field: labels[name] for field, name in mapper.stated.items()}
    inputs = [name for name in names if name != id_column and name not in stated.values()]
    check_names(kind, f"candor.{kind}/1", [*inputs, *stated, *fields])

    records = []
    texts = []
    for position, row in enumerate(rows):
        with _naming_row(position):
            subject = _to_subject(row[id_column], id_column, id_prefix)
            values = {**fields, **{field: row[name] for field, name in stated.items()}}
            records.append(_to_record(subject, kind, values, {name: row[name] for name in inputs}))
            texts.append(_to_json({str(name): row[name] for name in (*stated.values(), *inputs)}))

    try:
        mapped, questions = mapper.map(connection, texts)
    except ValueError as error:
        raise invalid("columns", str(error)) from None

    warnings = dict.fromkeys(questions)
    drafts = []
    for position, (record, (converted, recognised)) in enumerate(zip(records, mapped, strict=True)):
        with _naming_row(position):
            record = _with_fields(record, json.loads(converted))
            draft, messages = _add_recognised(connection, record, recognised)
        drafts.append(draft)
        warnings.update(dict.fromkeys(messages))

    for message in warnings:
        warn(message)
    return drafts


@contextlib.contextmanager
def _naming_row(position: int) -> Iterator[None]:
    try:
        yield
    except FieldError as error:
        message = f"the row at position {position} is invalid, so none was added: {error}"
        raise FieldError(message, error.code) from None


def _to_record(subject: str, kind: str, fields: dict[str, Any], inputs: dict[Any, Any]) -> Record:
    """Returns a row as the caller stated it, with the `source_id` that every release gives it."""
    contents = {}
    if inputs:
        contents["input"] = _to_json(inputs)
        fields.setdefault("input_hash", hashlib.sha256(contents["input"].encode()).hexdigest())

    fields = to_record_fields(Record(subject, fields, kind))
    digest = hashlib.sha3_256(f"{subject}\n{kind}\n{_to_json(fields)}\n".encode())
    for content in contents.values():
        digest.update(hashlib.sha3_256(content.encode()).digest())
    fields["source_id"] = f"sha3-256:{digest.hexdigest()}"
    return Record(subject, fields, kind, contents=contents)


def _add_recognised(
    connection: Connection, record: Record, recognised: list[tuple[str, str, str]]
) -> tuple[Draft, list[str]]:
    """Adds the fields that the mapper has found. Returns the valid record, and the warnings."""

    def draft_with(fields: dict[str, Any]) -> Draft:
        return connection.draft(to_raw_record(_with_fields(record, fields)), False, False)

    added = {
        field: json.loads(value)
        for field, _, value in recognised
        if simplify(record.fields.get(field), field) is None
    }

    # The caller did not ask for these fields, so they must not make a row fail. Persons may,
    # because no erasure would find a row that has lost them.
    draft = draft_with(added)
    problem = draft.find_problem()
    warnings = []
    while problem is not None:
        for field in sorted(added.keys() - {"persons"}):
            others = {name: value for name, value in added.items() if name != field}
            draft = draft_with(others)
            if (remaining := draft.find_problem()) != problem:
                break
        else:
            raise FieldError(problem, "INVALID_FIELD")
        warnings.append(f"some records lack `{field}`, because its column has invalid values")
        added = others
        problem = remaining

    warnings += [
        _permanence_warning(field, name) for field, name, _ in recognised if field in added
    ]
    return draft, [*warnings, *draft.warnings()]


def _permanence_warning(field: str, column: str) -> str:
    if field == "persons":
        return f"column `{column}` names the persons concerned, whose pseudonyms are permanent"
    return (
        f"column `{column}` is stored permanently as `{field}`; naming it in `columns` confirms "
        f'that, and `columns={{"{field}": None}}` keeps it erasable'
    )


def _with_fields(record: Record, fields: Mapping[str, Any]) -> Record:
    return dataclasses.replace(record, fields={**record.fields, **fields})


def _to_json(row: dict[Any, Any]) -> str:
    return encode_plain(row) or encode(row, "row")


def _rows_of(frame: Any, wanted: list[str | None]) -> tuple[list[Any], Iterable[dict[Any, Any]]]:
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
        if name is not None and name not in names:
            problem = f"has no column `{name}`: choose `id_column` and `columns` among {names}"
            raise invalid("frame", problem)
    return names, rows


def _to_subject(value: Any, id_column: str, prefix: str) -> str:
    text = to_identifier(value, id_column)
    if text is None or not text.strip():
        raise invalid(id_column, "is missing")
    return prefix + text


def all_recorded(
    result: tuple[list[tuple[int, Recorded | CandorError]], list[str]],
) -> list[Recorded]:
    """Raises the first error, which a notebook would not show if it were only returned."""
    outcomes, warnings = result
    recorded = [outcome for _, outcome in outcomes if not isinstance(outcome, CandorError)]
    for position, error in outcomes:
        if isinstance(error, CandorError):
            message = (
                f"{len(recorded)} of {len(outcomes)} new rows are recorded, and repeating the call "
                f"adds only the others. The first that failed is at position {position}: {error}"
            )
            raise type(error)(message, error.code, error.fault, error.request_id)
    for message in warnings:
        warn(message)
    return recorded
