"""The part of a logger that the models which it wraps use too."""

from __future__ import annotations

import contextlib
import math
from collections.abc import Mapping
from decimal import Decimal
from typing import Any

from candor._destination import Destination
from candor._requests import DecidedRecord, Identifier
from candor._values import simplify, to_identifier
from candor.errors import SpoolError

Policy = str | Mapping[str, str]

_RISK_TIERS = ("low", "medium", "high", "critical")


class Recorder(Destination):
    """Builds the fields of one model version's decisions, and links those to persons."""

    model_id: str
    model_version: str
    risk_tier: str | None
    environment: str

    # A logger that an earlier release pickled lacks these.
    category: str | None = None
    policy: Policy | None = None
    purpose: str | None = None

    def _fields(
        self, trace_id: Any, prediction: Any, confidence: Any, score: Any, review_required: Any
    ) -> dict[str, Any]:
        fields = {
            "trace_id": to_identifier(trace_id, "trace_id"),
            "model": to_identifier(self.model_id, "model_id"),
            "model_version": self.model_version,
            "prediction": prediction,
            "review_required": _to_flag(review_required),
            "environment": self.environment,
            **_risk_field(self.risk_tier),
            **number_field("confidence", confidence, 0, 1),
        }
        # Even an empty member would change the digest by which `deduplicate` knows older records.
        if score is not None:
            fields.update(number_field("score", score, -math.inf, math.inf))
        return fields

    def _context(
        self, category: str | None = None, policy: Policy | None = None, purpose: str | None = None
    ) -> dict[str, Any]:
        """Returns those of the three fields that the call or the logger states."""
        stated = {
            "category": category or self.category,
            "policy": policy or self.policy,
            "purpose": purpose or self.purpose,
        }
        return {name: value for name, value in stated.items() if value}

    def _link(self, decision_ids: list[Identifier], person: Any) -> None:
        """Names the person of recorded decisions, so that searches and erasures reach them."""
        links = [DecidedRecord(case, {"person": person}, "person_link") for case in decision_ids]
        if self.buffer is not None:
            # The spool may have been closed or filled since it took the decisions.
            with contextlib.suppress(SpoolError):
                self.buffer.add_all(links)
                return

        self.client.add_all(links, sealed=False)


def _to_flag(value: Any) -> Any:
    value = _to_scalar(value, "human_review_required")
    return bool(value) if value in (0, 1) else value


def _to_scalar(value: Any, name: str) -> Any:
    """Unwraps the arrays of one element that a model returns for a batch of one."""
    value = simplify(value, name)
    return _to_scalar(value[0], name) if isinstance(value, list) and len(value) == 1 else value


def _risk_field(value: Any) -> dict[str, Any]:
    """Keeps a tier that the schema does not know, but under a name that reports do not rely on."""
    value = simplify(value, "risk_tier")
    if value is None:
        return {}

    tier = value.lower() if isinstance(value, str) else value
    return {"risk": tier} if tier in _RISK_TIERS else {"raw_risk": value}


def number_field(name: str, value: Any, low: float, high: float) -> dict[str, Any]:
    """Keeps a number outside the schema's range, but under a name that reports do not rely on."""
    value = _to_scalar(value, name)
    if type(value) in (int, float, Decimal):
        is_in_range = abs(value) != math.inf and low <= value <= high
        return {name if is_in_range else f"raw_{name}": value}
    return {name: value}
