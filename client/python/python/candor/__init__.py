"""Client for Candor, a tamper-evident audit ledger and verified cache for AI inference.

    import candor

    client = candor.Client()
    fields = candor.request_fields(request, "2024-07-18")
    output = client.get_verified(fields)
    if output is None:
        output = call_llm(request)
        client.set_attested(fields, output, ttl=3600)

`candor dev` starts a local cluster for trying this out.
"""

from candor._buffered import BufferedClient, SpoolStatus
from candor._candor import VERSION as _VERSION
from candor._candor import AuditTrail, Fields, Recorded
from candor._client import AsyncClient, Client
from candor._decision import Decision, current_decision
from candor._erasure import Erasure, HoldChange, Remaining, WaitingErasure
from candor._logger import AIAuditLogger, AuditEntry
from candor._requests import HARDWARE_UNDISCLOSED, Record, request_fields
from candor.errors import (
    CandorError,
    CandorWarning,
    ConfigError,
    Conflict,
    FieldError,
    Misbehaviour,
    OutcomeUnknown,
    Refused,
    Rejected,
    SpoolError,
    SpoolFull,
    Unavailable,
    Unproven,
)

__version__: str = _VERSION

__all__ = [
    "HARDWARE_UNDISCLOSED",
    "AIAuditLogger",
    "AsyncClient",
    "AuditEntry",
    "AuditTrail",
    "BufferedClient",
    "CandorError",
    "CandorWarning",
    "Client",
    "ConfigError",
    "Conflict",
    "Decision",
    "Erasure",
    "FieldError",
    "Fields",
    "HoldChange",
    "Misbehaviour",
    "OutcomeUnknown",
    "Record",
    "Recorded",
    "Refused",
    "Rejected",
    "Remaining",
    "SpoolError",
    "SpoolFull",
    "SpoolStatus",
    "Unavailable",
    "Unproven",
    "WaitingErasure",
    "current_decision",
    "request_fields",
]
