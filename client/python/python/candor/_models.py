"""Wraps a model with scikit-learn's interface, without importing that library."""

from __future__ import annotations

import copy
import functools
import importlib
import itertools
import secrets
import sys
import traceback
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, NoReturn

from candor._client import Client, DeferredClient
from candor._columns import check_alignment, to_column
from candor._decision import Content
from candor._recorder import Recorder
from candor._requests import DecidedRecord, Record
from candor._rules import Rule, to_rule_name
from candor._runs import Run
from candor._tables import by_name
from candor._values import invalid, simplify, to_identifier

_RECORDED_METHODS = ("predict", "predict_proba", "predict_log_proba", "decision_function")

# With one of these, LightGBM and XGBoost explain a prediction, and make none.
_EXPLAINING_OPTIONS = ("pred_contrib", "pred_contribs", "pred_interactions", "pred_leaf")
# With one of these, their `predict` returns a score.
_SCORING_OPTIONS = ("output_margin", "raw_score")

# These call a model to measure it, which decides nothing about anybody.
_EVALUATING_MODULES = ("sklearn.inspection.", "sklearn.metrics.")
_CROSS_VALIDATION = ("sklearn.model_selection._validation",)

# The ledger writes numbers out, and naive Bayes returns 1e-300, which would not fit into a field.
_DECIMALS_MAX = 100


@dataclass(eq=False)
class RecordedModel:
    """A fitted model that records a decision for each row. See `AIAuditLogger.wrap`."""

    model: Any
    """The model itself, whose calls are not recorded."""
    logger: Any
    """The `AIAuditLogger` that wrapped it."""
    store_input: bool
    fields: Mapping[str, Any]
    _rule: Rule | None = None
    _scores_only: bool = False
    last_run: str | None = None
    """The ID by which `Client.retract` finds the records of the last call."""

    @property
    def _recorder(self) -> Recorder:
        recorder: Recorder = self.logger
        return recorder

    def __getattr__(self, name: str) -> Any:
        # While it is unpickled, the object has no `model` yet.
        if name == "model" or (name.startswith("_") and name != "_estimator_type"):
            raise AttributeError(name)

        member = getattr(self.model, name)
        if name in _RECORDED_METHODS:
            method = functools.partial(self._call, name)
            vars(method)["__name__"] = name
            return method
        if name == "fit":
            # Scorers ask for it. It would change what the model's version stands for.
            return functools.partial(_refuse, name)
        if callable(member) and (name != "score" or self._rule is not None):
            _refuse(name)
        return member

    def __getstate__(self) -> dict[str, Any]:
        logger = copy.copy(self.logger)
        client = vars(logger).get("client")
        if type(client) is Client:
            deferred = DeferredClient.__new__(DeferredClient)
            deferred.__setstate__(client._arguments_of_copy())
            vars(logger)["client"] = deferred
        return {**vars(self), "logger": logger}

    def __sklearn_tags__(self) -> Any:
        return self.model.__sklearn_tags__()

    def __sklearn_is_fitted__(self) -> bool:
        return True

    def __sklearn_clone__(self) -> Any:
        # Any other clone could go into use, and would record nothing.
        if self._rule is not None or not _is_called_from(_CROSS_VALIDATION):
            raise TypeError("a wrapped model cannot be fitted again: pass its `.model`")
        return importlib.import_module("sklearn.base").clone(self.model)

    def decide(self, ids: Any, decisions: Any, *, rule_name: str | None = None) -> None:
        """Records what was decided on the scores that this model has returned.

        Any process can call it. Each decision takes over the score and the person of its ID, except
        in buffered mode and without the right `read`. Those are then only in the same case.

        Raises:
            FieldError: A row is invalid, or its ID has no score of this model. None was added.
        """
        if self._recorder.client.is_disabled:
            return

        check_alignment(ids=ids, decisions=decisions)
        labels = [simplify(label, "decisions") for label in to_column(decisions, "decisions")]
        names = _to_ids(to_column(ids, "ids"), len(labels))
        if None in labels:
            raise invalid("decisions", f"the one at position {labels.index(None)} is missing")

        records = []
        for name, label, scored in zip(names, labels, self._find_scores(names), strict=True):
            score = float(scored["score"]) if "score" in scored else None
            fields = self._fields(label, None, score)
            fields["person"] = scored.get("person")
            if "candor_persons" in scored:
                fields["person"] = [scored["person"], *scored["candor_persons"]]
            if rule_name is not None:
                fields["candor_rule"] = to_rule_name(rule_name)
            records.append(DecidedRecord(name, fields))

        run = Run(self._recorder, records)
        run.compare()
        self.last_run = run.id
        run.send()

    def _find_scores(self, ids: list[str]) -> list[dict[str, Any]]:
        model = to_identifier(self._recorder.model_id, "model_id")
        probes = [Record(name, {"model": model}, "inference") for name in ids]
        precedents = Run(self._recorder, probes).find_precedents(are_known=True)
        if precedents is None:
            return [{} for _ in ids]

        scores = [found.latest.fields if found.latest else {} for found in precedents]
        for name, fields in zip(ids, scores, strict=True):
            if fields.get("model") != model:
                raise invalid("ids", f"`{name}` has no latest score of this model")
        return scores

    def _call(
        self, method: str, X: Any, *, ids: Any = None, persons: Any = None, **options: Any
    ) -> Any:
        if any(options.get(name) for name in _EXPLAINING_OPTIONS):
            return getattr(self.model, method)(X, **options)

        X = list(X) if isinstance(X, Iterator) else X
        is_label = method == "predict" and not any(options.get(name) for name in _SCORING_OPTIONS)
        is_anonymous = ids is None and persons is None
        if (
            is_anonymous and _is_called_from(_EVALUATING_MODULES)
        ) or self._recorder.client.is_disabled:
            if self._rule is None or not is_label:
                return getattr(self.model, method)(X, **options)
            result, _ = self._predict(method, is_label, X, options)
            return result

        # The rows are encoded first, because a model with `copy=False` changes them.
        check_alignment(X=X, ids=ids, persons=persons)
        inputs = [Content.from_value(row, "X") for row in _split_rows(X, self.model)]
        count = len(inputs)
        names = _to_ids(ids, count)
        persons = [None] * count if persons is None else to_column(persons, "persons", count)

        result, rows = self._predict(method, is_label, X, options, count)
        is_score = self._gives_score(is_label)
        classes = simplify(getattr(self.model, "classes_", None), "classes_")

        records = []
        for name, person, content, row in zip(names, persons, inputs, rows, strict=True):
            fields = {**self._row_fields(row, classes, is_score), "person": person}
            contents = {"input": content}
            if not is_label or is_score:
                contents["output"] = Content.from_value(row["output"], "output")
            kind = "inference" if is_score else "decision"
            records.append(self._to_record(name, kind, fields, contents))

        run = Run(self._recorder, records)
        if ids is not None:
            run.compare()

        self.last_run = run.id
        run.send()
        return result

    def _gives_score(self, is_label: bool) -> bool:
        """Whether a call leaves the decision to its caller, so that none is recorded."""
        return self._rule is None and (self._scores_only or not is_label)

    def _predict(
        self, method: str, is_label: bool, X: Any, options: dict[str, Any], count: int | None = None
    ) -> tuple[Any, list[dict[str, Any]]]:
        """Returns what the caller gets, and for each row the results that its record needs."""
        plain = {name: value for name, value in options.items() if name not in _SCORING_OPTIONS}
        scorers = ("predict_proba", "decision_function", "predict")
        scorer = next(name for name in scorers if hasattr(self.model, name))
        needed = {"score": scorer}
        if self._rule is None and not self._gives_score(is_label):
            needed = {"label": "predict", **(needed if scorer == "predict_proba" else {})}

        results = {
            role: getattr(self.model, other)(copy.deepcopy(X), **plain)
            for role, other in needed.items()
            if other != method or len(plain) < len(options)
        }
        result = getattr(self.model, method)(X, **options)
        columns = {"output": _split_result(method, result, count)}
        for role, other in needed.items():
            columns[role] = (
                _split_result(other, results[role], count) if role in results else columns["output"]
            )

        if self._rule is not None:
            labels = [self._rule.decide(self._to_score(score)) for score in columns["score"]]
            if any(label is None for label in labels):
                raise invalid("rule", "returned no decision for a row")
            columns["label"] = [simplify(label, "rule") for label in labels]
            if is_label:
                result = sys.modules["numpy"].array(labels) if hasattr(result, "shape") else labels

        rows = zip(*columns.values(), strict=True)
        return result, [dict(zip(columns, row, strict=True)) for row in rows]

    def _to_score(self, values: Any) -> Any:
        """Returns a lone value, of two probabilities the second, and otherwise all values."""
        length = 2 if hasattr(self.model, "predict_proba") else 1
        if isinstance(values, list) and len(values) == length and not isinstance(values[-1], list):
            return values[-1]
        return values

    def _row_fields(self, row: dict[str, Any], classes: Any, is_score: bool) -> dict[str, Any]:
        prediction = _rounded(row.get("label"))
        if isinstance(prediction, list) and len(prediction) == 1:
            (prediction,) = prediction

        confidence = score = None
        values = _rounded(row.get("score"))
        has_probabilities = isinstance(values, list) and hasattr(self.model, "predict_proba")
        if has_probabilities and not isinstance(prediction, (list, dict)):
            by_class = dict(zip(classes or [], values, strict=False))
            # Under a tuned threshold, this is not the highest probability.
            confidence = by_class.get(prediction)
            score = values[1] if len(by_class) == 2 else None
        if (self._rule or is_score) and type(self._to_score(values)) in (int, float):
            score = self._to_score(values)

        fields = self._fields(prediction, confidence, score)
        if self._rule is not None:
            fields["candor_rule"] = self._rule.name
        return fields

    def _fields(self, prediction: Any, confidence: Any, score: Any) -> dict[str, Any]:
        # The rows share no trace, which would link the cases of different persons.
        own = self._recorder._fields(None, prediction, confidence, score, None)
        stated = {name: value for name, value in own.items() if value is not None}
        return {**self._recorder._context(), **self.fields, **stated}

    def _to_record(
        self, decision_id: str, kind: str, fields: dict[str, Any], contents: dict[str, Content]
    ) -> Record:
        texts: dict[str, str] = {}
        for role, content in contents.items():
            is_stored = self.store_input or role != "input"
            content.attach(role, is_stored, fields, texts)
            content.warn_of_losses(role, is_stored)
        return DecidedRecord(decision_id, fields, kind, contents=texts)


def _refuse(method: str, *_arguments: Any, **_options: Any) -> NoReturn:
    raise AttributeError(f"`{method}` is not recorded: call it on `.model`")


def _is_called_from(modules: tuple[str, ...]) -> bool:
    frames = traceback.walk_stack(sys._getframe())
    return any(str(frame.f_globals.get("__name__")).startswith(modules) for frame, _ in frames)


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


def _split_result(method: str, result: Any, count: int | None) -> list[Any]:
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
