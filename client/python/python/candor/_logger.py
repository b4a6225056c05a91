"""An audit logger for the decisions of one model."""

from __future__ import annotations

import hashlib
import secrets
import time
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime, timezone
from typing import Any

from candor._aliases import keyword_alias
from candor._client import Client
from candor._requests import Record, to_json
from candor.errors import CandorError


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

    It uses `client`, or a new `Client()` with the default configuration.
    """

    def __init__(
        self,
        model_id: str,
        model_version: str,
        risk_tier: str = "medium",
        environment: str = "production",
        *,
        client: Client | None = None,
    ) -> None:
        self.model_id = model_id
        self.model_version = model_version
        self.risk_tier = risk_tier
        self.environment = environment
        self.client = client or Client()

    @keyword_alias("keep_input", "store_input")
    def log_decision(
        self,
        trace_id: str,
        input_data: Mapping[str, Any],
        prediction: Any,
        confidence: float,
        latency_ms: float,
        human_review_required: bool = False,
        explanation_ref: str | None = None,
        *,
        person: str | None = None,
        store_input: bool = True,
    ) -> AuditEntry:
        """Records one decision, and returns once a majority of the nodes has it on disk.

        The ledger holds the SHA-256 digest of `input_data`. The input itself is stored as
        encrypted, erasable content, unless `store_input` is false. `person` is recorded as a
        pseudonym, which `Client.find` can search for.

        Raises:
            CandorError: Recording failed or was not confirmed. The caller must then choose whether
                the decision may take effect.
        """
        data = to_json(input_data, sort_keys=True)
        entry = AuditEntry(
            decision_id=secrets.token_hex(12),
            trace_id=trace_id,
            model_id=self.model_id,
            model_version=self.model_version,
            input_hash=hashlib.sha256(data.encode()).hexdigest(),
            prediction=prediction,
            confidence=confidence,
            risk_tier=self.risk_tier,
            human_review_required=human_review_required,
            timestamp=time.time(),
            latency_ms=latency_ms,
            environment=self.environment,
        )
        occurred = datetime.fromtimestamp(entry.timestamp, timezone.utc)
        fields = {
            "trace_id": trace_id,
            "model": self.model_id,
            "model_version": self.model_version,
            "input_hash": entry.input_hash,
            "prediction": prediction,
            "confidence": confidence,
            "risk": self.risk_tier,
            "review_required": human_review_required,
            "occurred": occurred.strftime("%Y-%m-%dT%H:%M:%S.%fZ"),
            "latency_ms": latency_ms,
            "environment": self.environment,
            "explanation": explanation_ref,
            "person": person,
        }
        contents = {"input": data} if store_input else {}
        record = Record(entry.decision_id, fields, contents=contents)
        (outcome,) = self.client.add_all([record], sealed=False)
        if isinstance(outcome, CandorError):
            raise outcome
        return entry
