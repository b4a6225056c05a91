"""The rule by which a program turns a model's score into its decision."""

from __future__ import annotations

import math
import numbers
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

from candor._columns import to_column
from candor._values import invalid

_NAME_BYTES_MAX = 128


@dataclass(frozen=True)
class Threshold:
    value: float
    labels: Sequence[Any]

    def __call__(self, score: Any) -> Any:
        if not isinstance(score, (int, float)):
            raise invalid("threshold", "needs one number for each row: pass a `rule` instead")
        return self.labels[score > self.value]


@dataclass(frozen=True)
class Rule:
    name: str
    decide: Callable[[Any], Any]


def to_rule(model: Any, threshold: Any, labels: Any, rule: Any, name: str | None) -> Rule | None:
    """Checks the arguments of `wrap`."""
    if threshold is not None and rule is not None:
        raise invalid("rule", "cannot be combined with `threshold`")
    if threshold is not None:
        limit = _to_threshold(model, threshold, labels)
        return Rule(to_rule_name(name or f"score > {limit.value}"), limit)
    if labels is not None or (name is not None and rule is None):
        raise invalid("threshold", "is missing")
    if rule is None:
        return None

    if not callable(rule):
        raise invalid("rule", "expected a function that takes a score, and returns the decision")
    name = name or getattr(rule, "__name__", "<lambda>")
    if name == "<lambda>":
        raise invalid("rule_name", "is needed for a rule without a name, as it is recorded")
    return Rule(to_rule_name(name), rule)


def to_rule_name(name: Any) -> str:
    if not isinstance(name, str) or not name.isprintable() or len(name.encode()) > _NAME_BYTES_MAX:
        raise invalid("rule_name", f"expected one line of at most {_NAME_BYTES_MAX} bytes")
    return name


def _to_threshold(model: Any, value: Any, labels: Any) -> Threshold:
    if not isinstance(value, numbers.Real) or not math.isfinite(value):
        raise invalid("threshold", "expected a number")
    if hasattr(model, "predict_proba") and not 0 <= float(value) <= 1:
        raise invalid("threshold", "is compared with a probability, so it must be from 0 to 1")

    classes = list(getattr(model, "classes_", (False, True)))
    if len(classes) != 2:
        raise invalid("threshold", "needs a model with two classes: pass a `rule` instead")
    labels = classes if labels is None else to_column(labels, "labels")
    if len(labels) != 2:
        raise invalid("labels", "expected the decision up to the threshold, and the one above it")
    return Threshold(float(value), labels)
