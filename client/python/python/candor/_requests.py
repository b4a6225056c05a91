"""What callers give, as the compiled part takes it."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Any, TypeAlias

from candor._candor import Fields
from candor.errors import FieldError

FieldsLike: TypeAlias = Fields | Mapping[str, Any]
"""Made by `request_fields`, or a mapping: `model_name`, `model_version`, `prompt_hash`,
`temperature`, `top_p`, `system_prompt_hash`, `hardware_class`, and whatever else can change the
output."""

HARDWARE_UNDISCLOSED = "undisclosed"
"""For models of which nobody says what they run on."""


@dataclass(frozen=True)
class Record:
    """Something that is said about a decision or a model, for `Client.add_all`."""

    subject: str
    """A decision's id, or `model:<name>/<version>`."""
    says: Mapping[str, Any]
    """Names, numbers, truth values, and lists and objects of them. Texts of several words become
    content."""
    kind: str = "decision"
    """`inference`, `decision`, `tool`, `review`, `outcome`, `model`, `access`, or your own."""
    schema: str | None = None
    """`candor.<kind>/1` when not said."""
    contents: Mapping[str, str | bytes] = field(default_factory=dict)
    """Texts and other bytes by their role. They are encrypted, and can be erased."""


def request_fields(
    request: Mapping[str, Any] | str,
    model_version: str,
    hardware_class: str = HARDWARE_UNDISCLOSED,
) -> Fields:
    """The conditions of a request to a model, as sent: everything in it counts."""
    body = request if isinstance(request, str) else to_json(request)
    return Fields.of_request(body, model_version, hardware_class)


def to_fields(fields: FieldsLike) -> Fields:
    """Takes what names a computation."""
    return fields if isinstance(fields, Fields) else Fields.of_dict(dict(fields))


def to_seconds(ttl: float | timedelta) -> float:
    """Takes a time to live."""
    return ttl.total_seconds() if isinstance(ttl, timedelta) else float(ttl)


def to_bytes(value: str | bytes) -> bytes:
    """Takes a text or bytes."""
    if isinstance(value, str):
        return value.encode()
    if isinstance(value, (bytes, bytearray, memoryview)):
        return bytes(value)
    raise FieldError(
        f"the value is {type(value).__name__}: want str or bytes, such as json.dumps(value)",
        "INVALID_FIELD",
    )


def to_records(
    records: Sequence[Record],
) -> list[tuple[str, str, str, str, list[tuple[str, str, bytes]]]]:
    """Takes records."""
    return [
        (
            record.subject,
            record.kind,
            record.schema or f"candor.{record.kind}/1",
            to_json(record.says),
            [content(role, value) for role, value in record.contents.items()],
        )
        for record in records
    ]


def content(role: str, value: str | bytes) -> tuple[str, str, bytes]:
    """A content with what it is."""
    kind = "text/plain; charset=utf-8" if isinstance(value, str) else "application/octet-stream"
    return role, kind, to_bytes(value)


def to_json(value: Mapping[str, Any], *, sort_keys: bool = False) -> str:
    """One line of JSON; says which value has none."""
    try:
        return json.dumps(dict(value), allow_nan=False, default=plain, sort_keys=sort_keys)
    except (TypeError, ValueError, RuntimeError) as problem:
        raise FieldError(f"cannot be written as JSON: {problem}", "INVALID_FIELD") from problem


def plain(value: Any) -> Any:
    """Numbers of NumPy and its kind, dates, and mappings."""
    if isinstance(value, Mapping):
        return dict(value)
    for convert in ("tolist", "item", "isoformat"):
        if hasattr(value, convert):
            return getattr(value, convert)()
    raise TypeError(f"{type(value).__name__} has no JSON form")


_SCHEME_IS_SECURE = {
    "candor": False,
    "candors": True,
    "grpc": False,
    "grpcs": True,
    "http": False,
    "https": True,
}


def to_endpoint(address: str | None) -> str | None:
    """`candor://host:port` and the like; `candors`, `grpcs` and `https` use TLS."""
    if address is None:
        return None
    scheme, separator, rest = address.partition("://")
    if not separator:
        scheme, rest = "http", address
    secure = _SCHEME_IS_SECURE.get(scheme.lower())
    if secure is None:
        known = ", ".join(_SCHEME_IS_SECURE)
        raise FieldError(f"the address has the scheme {scheme!r}: want {known}", "INVALID_FIELD")
    return f"{'https' if secure else 'http'}://{rest.rstrip('/')}"
