"""Converts the arguments of calls into the types that the native module accepts."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Any, TypeAlias

from candor._aliases import keyword_alias
from candor._candor import Fields
from candor.errors import FieldError

FieldsLike: TypeAlias = Fields | Mapping[str, Any]
"""A cache key: the result of `request_fields`, or a mapping with `model_name`, `model_version`,
`prompt_hash`, `temperature`, `top_p`, `system_prompt_hash`, `hardware_class` and any other
parameter that can change the output."""

HARDWARE_UNDISCLOSED = "undisclosed"
"""The hardware class of a hosted model whose provider does not disclose it."""


@dataclass(frozen=True)
class Record:
    """A record about a decision or a model, for `Client.add_all`."""

    subject: str
    """A decision ID, or `model:<name>/<version>`."""
    fields: Mapping[str, Any]
    """The record's permanent fields: identifiers, numbers, booleans, and lists and dicts of them.
    A string of several words is stored as erasable content instead."""
    kind: str = "decision"
    """`inference`, `decision`, `tool`, `review`, `outcome`, `model`, `access`, or your own."""
    schema: str | None = None
    """The schema to validate against. Defaults to `candor.<kind>/1`."""
    contents: Mapping[str, str | bytes] = field(default_factory=dict)
    """Text or bytes by role, such as `prompt`. They are stored encrypted and can be erased."""


# `says` is the former name of `fields`.
Record.__init__ = keyword_alias("says", "fields")(Record.__init__)  # type: ignore[method-assign]
Record.says = property(lambda record: record.fields)  # type: ignore[attr-defined]


def request_fields(
    request: Mapping[str, Any] | str,
    model_version: str,
    hardware_class: str = HARDWARE_UNDISCLOSED,
) -> Fields:
    """Builds the cache key of an OpenAI or Anthropic request.

    `request` is the request body, as a mapping or as JSON. Every field that can change the output
    is part of the key. `model_version` is the exact version of the model.
    """
    body = request if isinstance(request, str) else to_json(request)
    return Fields.from_request(body, model_version, hardware_class)


def to_fields(fields: FieldsLike) -> Fields:
    """Converts a mapping to `Fields`."""
    return fields if isinstance(fields, Fields) else Fields.from_dict(dict(fields))


def to_seconds(ttl: float | timedelta) -> float:
    """Converts a time to live to seconds."""
    return ttl.total_seconds() if isinstance(ttl, timedelta) else float(ttl)


def to_bytes(value: str | bytes) -> bytes:
    """Encodes text as UTF-8, and copies bytes."""
    if isinstance(value, str):
        return value.encode()
    if isinstance(value, (bytes, bytearray, memoryview)):
        return bytes(value)
    raise FieldError(
        f"invalid type `{type(value).__name__}`: expected str or bytes, such as json.dumps(value)",
        "INVALID_FIELD",
    )


def to_records(
    records: Sequence[Record],
) -> list[tuple[str, str, str, str, list[tuple[str, str, bytes]]]]:
    """Converts records to tuples of subject, kind, schema, JSON fields and contents."""
    return [
        (
            record.subject,
            record.kind,
            record.schema or f"candor.{record.kind}/1",
            to_json(record.fields),
            [to_content(role, value) for role, value in record.contents.items()],
        )
        for record in records
    ]


def to_content(role: str, value: str | bytes) -> tuple[str, str, bytes]:
    """Returns the role, media type and bytes of a content."""
    media_type = (
        "text/plain; charset=utf-8" if isinstance(value, str) else "application/octet-stream"
    )
    return role, media_type, to_bytes(value)


def to_json(value: Mapping[str, Any], *, sort_keys: bool = False) -> str:
    """Serializes a mapping as one line of JSON, or raises `FieldError`."""
    try:
        return json.dumps(dict(value), allow_nan=False, default=to_json_value, sort_keys=sort_keys)
    except (TypeError, ValueError, RuntimeError) as error:
        raise FieldError(f"cannot serialize the value as JSON: {error}", "INVALID_FIELD") from error


def to_json_value(value: Any) -> Any:
    """Converts NumPy-like values, dates and mappings to types that `json` supports."""
    if isinstance(value, Mapping):
        return dict(value)
    for convert in ("tolist", "item", "isoformat"):
        if hasattr(value, convert):
            return getattr(value, convert)()
    raise TypeError(f"type `{type(value).__name__}` is not supported")


_SCHEME_IS_SECURE = {
    "candor": False,
    "candors": True,
    "grpc": False,
    "grpcs": True,
    "http": False,
    "https": True,
}


def to_endpoint(address: str | None) -> str | None:
    """Converts an address such as `candor://host:port` to an HTTP or HTTPS URL."""
    if address is None:
        return None
    scheme, separator, rest = address.partition("://")
    if not separator:
        scheme, rest = "http", address
    secure = _SCHEME_IS_SECURE.get(scheme.lower())
    if secure is None:
        known = ", ".join(_SCHEME_IS_SECURE)
        raise FieldError(
            f"invalid address scheme `{scheme}`: expected one of {known}", "INVALID_FIELD"
        )
    return f"{'https' if secure else 'http'}://{rest.rstrip('/')}"
