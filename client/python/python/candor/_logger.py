"""An audit logger for the decisions of one model."""

from __future__ import annotations

import contextlib
import functools
import hashlib
import math
import os
import secrets
from collections.abc import Collection
from dataclasses import dataclass
from datetime import datetime, timezone
from decimal import Decimal
from typing import Any

from candor._aliases import keyword_alias
from candor._buffered import BufferedClient
from candor._client import Client
from candor._requests import Identifier, Record, format_time, to_json, to_utc
from candor._retries import Bounded, digest
from candor._values import as_mapping, encode, encode_plain, invalid, simplify, to_identifier
from candor.errors import CandorError, FieldError, OutcomeUnknown

_RISK_TIERS = ("low", "medium", "high", "critical")


@dataclass
class AuditEntry:
    """A decision that `AIAuditLogger.log_decision` recorded."""

    decision_id: str
    trace_id: str
    model_id: str
    model_version: str
    input_hash: str
    prediction: Any
    confidence: float
    risk_tier: str
    human_review_required: bool
    timestamp: float
    latency_ms: float
    environment: str


class AIAuditLogger:
    """Records the decisions of one model version in the ledger.

    It uses `client`, or a new `Client()` with the default configuration. With `spool`, a directory
    or a `BufferedClient`, it works in buffered mode and does not wait for the cluster.
    """

    # Defaults for loggers that an earlier release pickled.
    buffer: BufferedClient | None = None
    _owns_buffer = False

    def __init__(
        self,
        model_id: str,
        model_version: str,
        risk_tier: str = "medium",
        environment: str = "production",
        *,
        client: Client | None = None,
        spool: str | os.PathLike[str] | BufferedClient | None = None,
    ) -> None:
        self.model_id = model_id
        self.model_version = model_version
        self.risk_tier = risk_tier
        self.environment = environment
        if isinstance(spool, BufferedClient):
            if client not in (None, spool.client):
                raise invalid("client", "differs from that of the `BufferedClient` in `spool`")
            self.buffer, client = spool, spool.client
        self.client = client or Client()
        if spool is not None and not isinstance(spool, BufferedClient):
            self.buffer, self._owns_buffer = BufferedClient(spool, client=self.client), True

    def __enter__(self) -> AIAuditLogger:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @keyword_alias("keep_input", "store_input")
    def log_decision(
        self,
        trace_id: Identifier,
        input_data: Any,
        prediction: Any,
        confidence: float,
        latency_ms: float,
        human_review_required: bool = False,
        explanation_ref: str | None = None,
        *,
        person: Identifier | Collection[Identifier] | None = None,
        store_input: bool = True,
        decision_id: Identifier | None = None,
        timestamp: datetime | float | None = None,
        deduplicate: bool = False,
    ) -> AuditEntry:
        """Records one decision.

        It returns once a majority of the nodes has the record on disk, or in buffered mode once the
        record is in the spool. The ledger holds the digest of `input_data`. The input itself is
        stored as encrypted, erasable content, unless `store_input` is false. `person` is one ID or
        a list of them. Each is recorded as a pseudonym, which `Client.find` can search for.

        `decision_id` defaults to a random ID. `timestamp` is an aware `datetime` or a Unix time,
        and defaults to now. `deduplicate` requires both, and works as in `Client.add_all`.

        Raises:
            OutcomeUnknown: The decision may be recorded. Repeat the call on this logger: it keeps
                the decision's ID, time and latency, and adds nothing twice.
            CandorError: Recording failed. The caller must then choose whether the decision may take
                effect.
        """
        decision, occurred = to_identifier(decision_id, "decision_id"), _to_time(timestamp)
        if deduplicate and (decision is None or occurred is None):
            raise invalid("deduplicate", "requires `decision_id` and `timestamp`")
        data, input_hash = _encode_input(input_data)
        fields: dict[str, Any] = {
            "trace_id": to_identifier(trace_id, "trace_id"),
            "model": to_identifier(self.model_id, "model_id"),
            "model_version": self.model_version,
            "input_hash": input_hash,
            "prediction": prediction,
            "review_required": _to_flag(human_review_required),
            "environment": self.environment,
            "explanation_ref": explanation_ref,
            "person": person,
            **_risk_field(self.risk_tier),
            **_number_field("confidence", confidence, 0, 1),
        }
        # The latency is left out, because a caller that retries often measures it again.
        call = (decision, occurred, store_input, dict(fields))
        earlier = self._unconfirmed.pop(_identify(call), None) if self._unconfirmed else None
        now = occurred or datetime.now(timezone.utc)
        attempt = earlier or (decision or secrets.token_hex(12), now, latency_ms)
        decision, occurred, latency_ms = attempt
        fields["occurred"] = format_time(occurred)
        fields.update(_number_field("latency_ms", latency_ms, -math.inf, math.inf))
        record = Record(decision, fields, contents={"input": data} if store_input else {})
        try:
            self._add(record, deduplicate)
        except BaseException as error:
            if earlier or isinstance(error, OutcomeUnknown):
                self._unconfirmed.remember(_identify(call), attempt)
            raise
        return AuditEntry(
            decision_id=decision,
            trace_id=fields["trace_id"],
            model_id=self.model_id,
            model_version=self.model_version,
            input_hash=input_hash,
            prediction=prediction,
            confidence=confidence,
            risk_tier=self.risk_tier,
            human_review_required=human_review_required,
            timestamp=occurred.timestamp(),
            latency_ms=latency_ms,
            environment=self.environment,
        )

    def flush(self, timeout: float | None = 30.0) -> None:
        """In buffered mode, waits until the ledger has the decisions. See `BufferedClient`."""
        if self.buffer is not None:
            self.buffer.flush(timeout)

    def close(self) -> None:
        """Closes the `BufferedClient`, if this logger created it."""
        if self.buffer is not None and self._owns_buffer:
            self.buffer.close()

    @functools.cached_property
    def _unconfirmed(self) -> Bounded[tuple[str, datetime, float]]:
        """The ID, time and latency of each call whose outcome is unknown."""
        return Bounded()

    def _add(self, record: Record, deduplicate: bool) -> None:
        if self.buffer is not None:
            self.buffer.add_all([record], deduplicate=deduplicate)
            return
        # Subclasses and test doubles that were written for earlier releases lack the keyword.
        options = {"deduplicate": True} if deduplicate else {}
        (outcome,) = self.client.add_all([record], sealed=False, **options)
        if isinstance(outcome, CandorError):
            raise outcome


def _identify(call: tuple[str | None, datetime | None, bool, dict[str, Any]]) -> bytes:
    *arguments, fields = call
    return digest((arguments, encode(fields, "fields")))


def _encode_input(value: Any) -> tuple[str, str]:
    """Returns the input as JSON, and its SHA-256 digest."""
    mapping = as_mapping(value, "input_data")
    value = value if mapping is None else mapping
    if (data := encode_plain(value)) is not None:
        hashed = data
    else:
        data = hashed = encode(value, "input_data")
        if mapping is not None:
            # An input keeps the digest that the first release gave it. That release wrote `NaT`
            # and NumPy's times differently.
            with contextlib.suppress(FieldError):
                hashed = to_json(mapping, sort_keys=True)
    return data, hashlib.sha256(hashed.encode()).hexdigest()


def _to_time(value: Any) -> datetime | None:
    if value is None:
        return None
    if (utc := to_utc(value, "timestamp")) is not None:
        return utc
    seconds = simplify(value, "timestamp")
    if type(seconds) in (int, float):
        with contextlib.suppress(OverflowError, OSError, ValueError):
            return datetime.fromtimestamp(seconds, timezone.utc)
    raise invalid("timestamp", "expected an aware datetime, or seconds since 1970")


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
    tier = value.lower() if isinstance(value, str) else value
    return {"risk": tier} if tier in _RISK_TIERS else {"raw_risk": value}


def _number_field(name: str, value: Any, low: float, high: float) -> dict[str, Any]:
    """Keeps a number outside the schema's range, but under a name that reports do not rely on."""
    value = _to_scalar(value, name)
    if type(value) in (int, float, Decimal):
        is_in_range = abs(value) != math.inf and low <= value <= high
        return {name if is_in_range else f"raw_{name}": value}
    return {name: value}
