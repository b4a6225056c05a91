"""Wraps a model with scikit-learn's interface, without importing that library."""

from __future__ import annotations

import copy
import functools
import itertools
import secrets
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime, timezone
from typing import TYPE_CHECKING, Any

from candor._candor import Draft
from candor._columns import check_alignment, to_column
from candor._decision import Content, link_to_enclosing
from candor._requests import Record, format_time, to_record
from candor._tables import by_name
from candor._values import invalid, simplify, to_identifier
from candor.errors import CandorError

if TYPE_CHECKING:
    from candor._logger import AIAuditLogger

_RECORDED_METHODS = ("predict", "predict_proba", "predict_log_proba", "decision_function")

# One request, so that an outage costs one timeout.
_BATCH_SIZE = 256

# The ledger writes numbers out, and naive Bayes returns 1e-300, which would not fit into a field.
_DECIMALS_MAX = 100


@dataclass(eq=False)
class RecordedModel:
    """A fitted model that records a decision for each row. See `AIAuditLogger.wrap`."""

    model: Any
    """The model itself, whose calls are not recorded."""
    logger: AIAuditLogger
    store_input: bool
    fields: Mapping[str, Any]

    def __getattr__(self, name: str) -> Any:
        # While it is unpickled, the object has no `model` yet.
        if name.startswith("_") or name == "model":
            raise AttributeError(name)

        member = getattr(self.model, name)
        if name in _RECORDED_METHODS:
            return functools.partial(self._call, name)
        if callable(member):
            # `fit` would hand back the bare model, and change what its version stands for.
            raise AttributeError(f"`{name}` is not recorded: call it on `.model`")
        return member

    def _call(
        self, method: str, X: Any, *, ids: Any = None, persons: Any = None, **options: Any
    ) -> Any:
        client = self.logger.client
        if client.is_disabled:
            return getattr(self.model, method)(X, **options)

        # The rows are encoded first, because a model with `copy=False` changes them.
        X = list(X) if isinstance(X, Iterator) else X
        check_alignment(X=X, ids=ids, persons=persons)
        inputs = [Content.from_value(row, "X") for row in _split_rows(X, self.model)]
        count = len(inputs)
        ids = _to_ids(ids, count)
        persons = [None] * count if persons is None else to_column(persons, "persons", count)

        occurred = format_time(datetime.now(timezone.utc))
        results = self._run(method, X, options)
        columns = {name: _split_result(name, result, count) for name, result in results.items()}
        classes = simplify(getattr(self.model, "classes_", None), "classes_")

        records = []
        for position, content in enumerate(inputs):
            row = {name: column[position] for name, column in columns.items()}
            fields = self._decision_fields(row, classes)
            fields.update(occurred=occurred, person=persons[position])
            contents = {"input": content}
            if method != "predict":
                contents["output"] = Content.from_value(row[method], "output")
            records.append(self._to_record(ids[position], fields, contents))

        self._add(records)
        return results[method]

    def _run(self, method: str, X: Any, options: dict[str, Any]) -> dict[str, Any]:
        """Calls the method, and those that give the label and its probability."""
        results = {}
        for other in ("predict", "predict_proba"):
            if other != method and hasattr(self.model, other):
                results[other] = getattr(self.model, other)(copy.deepcopy(X), **options)
        results[method] = getattr(self.model, method)(X, **options)
        return results

    def _decision_fields(self, row: dict[str, Any], classes: Any) -> dict[str, Any]:
        prediction = _rounded(row["predict"])
        if isinstance(prediction, list) and len(prediction) == 1:
            (prediction,) = prediction

        confidence = score = None
        probabilities = _rounded(row.get("predict_proba"))
        if isinstance(probabilities, list) and not isinstance(prediction, list):
            by_class = dict(zip(classes or [], probabilities, strict=False))
            # Under a tuned threshold, this is not the highest probability.
            confidence = by_class.get(prediction)
            score = probabilities[1] if len(by_class) == 2 else None

        # The rows share no trace, which would link the cases of different persons.
        own = self.logger._fields(None, prediction, confidence, score, None)
        return {**self.fields, **{name: value for name, value in own.items() if value is not None}}

    def _to_record(
        self, decision_id: str, fields: dict[str, Any], contents: dict[str, Content]
    ) -> Record:
        texts: dict[str, str] = {}
        for role, content in contents.items():
            is_stored = self.store_input or role != "input"
            content.attach(role, is_stored, fields, texts)
            content.warn_of_losses(role, is_stored)
        return Record(decision_id, fields, contents=texts)

    def _add(self, records: list[Record]) -> None:
        # Records are permanent, so one invalid row must stop the call before any is sent.
        connection = self.logger.client._connection
        is_buffered = self.logger.buffer is not None
        converted = []
        for position, record in enumerate(records):
            draft = to_record(connection, record, False, unique=is_buffered, permanent="score")
            if problem := draft.find_problem():
                raise invalid("X", f"the row at position {position} is invalid: {problem}")
            converted.append(draft)

        for start in range(0, len(records), _BATCH_SIZE):
            batch = slice(start, start + _BATCH_SIZE)
            try:
                self._send(converted[batch])
            except CandorError as error:
                message = (
                    f"recording stopped after at least {start} of {len(records)} rows: {error}"
                )
                raise type(error)(message, error.code, error.fault, error.request_id) from None
            finally:
                # Even after an error, some may be in the ledger, where an erasure must find them.
                for record in records[batch]:
                    link_to_enclosing(self.logger._link, record.subject, record.fields["person"])

    def _send(self, records: list[Draft]) -> None:
        if self.logger.buffer is not None:
            self.logger.buffer._append(records, deduplicate=False)
            return

        connection = self.logger.client._connection
        for outcome in connection.add(
            records, [None] * len(records), sealed=False, deduplicate=False
        ):
            if isinstance(outcome, CandorError):
                raise outcome


def _rounded(value: Any) -> Any:
    if isinstance(value, list):
        return [_rounded(item) for item in value]
    return round(value, _DECIMALS_MAX) if isinstance(value, float) else value


def _to_ids(ids: Any, count: int) -> list[str]:
    if ids is None:
        return [secrets.token_hex(12) for _ in range(count)]

    texts: dict[str, None] = {}
    for position, value in enumerate(to_column(ids, "ids", count)):
        text = (to_identifier(value, "ids") or "").strip()
        if not text or text in texts:
            raise invalid("ids", f"the ID at position {position} is missing or repeated")
        texts[text] = None
    return list(texts)


def _split_rows(X: Any, model: Any) -> Iterable[Any]:
    """Returns the rows, with the names of their values if there are any."""
    kind = type(X)
    rows: Iterable[Any]
    if hasattr(kind, "itertuples"):  # pandas
        rows = (by_name(X.columns, row) for row in X.itertuples(index=False, name=None))
    elif hasattr(kind, "iter_rows"):  # Polars
        rows = X.iter_rows(named=True)
    elif hasattr(kind, "to_pylist"):  # Arrow
        rows = X.to_pylist()
    elif hasattr(kind, "tocsr"):
        rows = _sparse_rows(X.tocsr(copy=True))
    else:
        rows = to_column(X, "X")
        names = getattr(model, "feature_names_in_", None)
        if names is not None and getattr(X, "shape", ())[1:] == (len(names),):
            rows = (by_name(names, row) for row in X.tolist())
    return rows


def _sparse_rows(matrix: Any) -> Iterator[dict[int, Any]]:
    matrix.sum_duplicates()
    for start, end in itertools.pairwise(matrix.indptr):
        columns = matrix.indices[start:end].tolist()
        yield dict(zip(columns, matrix.data[start:end].tolist(), strict=True))


def _split_result(method: str, result: Any, count: int) -> list[Any]:
    if isinstance(result, tuple) and result and hasattr(result[0], "shape"):
        # With `return_std`, the predictions come first.
        result = result[0]
    if isinstance(result, list) and result and getattr(result[0], "ndim", 0) == 2:
        # A model with several outputs returns a matrix for each.
        result = list(zip(*result, strict=True))
    if hasattr(result, "to_numpy"):
        result = result.to_numpy()

    rows = to_column(simplify(result, method), f"the result of {method}", count)
    return [simplify(row, method) for row in rows]
