"""Converts the arguments of calls into the types that the native module accepts."""

from __future__ import annotations

import contextlib
import hashlib
import json
import os
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import date, datetime, timedelta, timezone
from typing import Any, TypeAlias
from uuid import UUID

from candor._candor import Connection, Draft, Fields
from candor._values import as_mapping, encode, encode_plain, invalid, simplify, to_identifier
from candor._warnings import check_names, warn
from candor.errors import FieldError

FieldsLike: TypeAlias = Fields | Mapping[str, Any]
"""A cache key: the result of `request_fields`, or a mapping with `model_name`, `model_version`,
`prompt_hash`, `temperature`, `top_p`, `system_prompt_hash`, `hardware_class` and any other
parameter that can change the output."""

Identifier: TypeAlias = str | int | UUID
"""The ID of a decision, trace or person. It is recorded as text."""

TimeBound: TypeAlias = datetime | date | timedelta | str | float
"""An aware `datetime`, a date in UTC, a time ago, text in RFC 3339 format, or a Unix time."""

RawRecord: TypeAlias = tuple[str, str, str, str, list[tuple[str, str, bytes]]]
"""A record's subject, kind, schema and JSON fields, and each content's role, type and bytes."""

# The fields for which the built-in schemas require text, but which programs often hold as numbers.
_BUILT_IN_KINDS = {"access", "agent", "decision", "inference", "model", "outcome", "review", "tool"}
_IDENTIFIERS = ("trace_id", "span_id", "parent_span_id", "conversation", "reviewer")

_UNSET = ("NotGiven", "Omit")
"""The types by which the SDKs of OpenAI and Anthropic mark an argument that is not sent."""

HARDWARE_UNDISCLOSED = "undisclosed"
"""The hardware class of a hosted model whose provider does not disclose it."""


class OwnDigest(str):
    """A digest that the package has computed. Unlike a caller's, it is not kept as content."""


@dataclass(frozen=True)
class Record:
    """A record about a decision or a model, for `Client.add_all`."""

    subject: Identifier
    """A decision ID, or `model:<name>/<version>`."""
    fields: Mapping[str, Any]
    """The record's fields. Those of the schema are permanent; free text and personal data are
    stored as erasable content instead."""
    kind: str = "decision"
    """`inference`, `decision`, `tool`, `review`, `outcome`, `model`, `access`, or your own."""
    schema: str | None = None
    """The schema to validate against. Defaults to `candor.<kind>/1`."""
    contents: Mapping[str, str | bytes] = field(default_factory=dict)
    """Text or bytes by role, such as `prompt`. They are stored encrypted and can be erased."""


class DecidedRecord(Record):
    """The record of something that has happened already. A mistake in it is mended, not refused."""

    @classmethod
    def of(cls, record: Record) -> DecidedRecord:
        return cls(record.subject, record.fields, record.kind, record.schema, record.contents)


def request_fields(
    request: Mapping[str, Any] | str,
    model_version: str,
    hardware_class: str = HARDWARE_UNDISCLOSED,
) -> Fields:
    """Builds the cache key of an OpenAI or Anthropic request.

    `request` is the request body, as a mapping or as JSON. Every field that can change the output
    is part of the key. `model_version` is the exact version of the model.
    """
    body = request if isinstance(request, str) else to_json(_as_sent(request))
    return Fields.from_request(body, model_version, hardware_class)


def _as_sent(value: Any) -> Any:
    """Converts the objects of a provider's SDK as that does before it sends them."""
    if isinstance(value, Mapping):
        members = value.items()
        return {key: _as_sent(item) for key, item in members if type(item).__name__ not in _UNSET}
    if isinstance(value, (list, tuple)):
        return [_as_sent(item) for item in value]
    if isinstance(value, type):
        return _as_schema(value)
    if hasattr(value, "model_dump"):
        return value.model_dump(mode="json", exclude_unset=True)
    return value


def _as_schema(model: type) -> Any:
    """Converts the class in `response_format=Model`, so that a changed model is another request."""
    if not hasattr(model, "model_json_schema"):
        problem = f"`{model.__name__}` is no Pydantic model: pass its JSON schema"
        raise FieldError(problem, "INVALID_FIELD")

    # A model writes the members in the schema's order, which a key keeps only in a text.
    schema = json.dumps(model.model_json_schema())
    return {"type": "json_schema", "json_schema": {"name": model.__name__, "schema": schema}}


def semantic_fields(canonical: FieldsLike, original: FieldsLike | str, similarity: float) -> Fields:
    """Builds the key under which similar prompts share the output of one canonical prompt.

    `original` is the prompt that was asked, or its key. Its hash and your measure of its
    `similarity`, to six decimals, are recorded with every write and hit.
    """
    asked = original if isinstance(original, str) else to_fields(original)
    return to_fields(canonical).semantic(asked, f"{float(similarity):.6f}")


def result_only_fields(
    computation_type: str,
    model_version: str | int,
    hardware_class: str = HARDWARE_UNDISCLOSED,
    **parameters: str | int | float | bool,
) -> Fields:
    """Builds the key of a computation whose input must not be recorded, not even as a hash.

    Its outputs are stored for audits. No lookup returns them.
    """
    version = to_version(model_version)
    return Fields.result_only(computation_type, version, hardware_class, parameters)


def to_fields(fields: FieldsLike) -> Fields:
    """Converts a mapping to `Fields`."""
    return fields if isinstance(fields, Fields) else Fields.from_dict(dict(fields))


def to_seconds(ttl: float | timedelta) -> float:
    """Converts a time to live to seconds."""
    try:
        return ttl.total_seconds() if isinstance(ttl, timedelta) else float(ttl)
    except ValueError as error:
        raise invalid("ttl", "expected seconds, or a `timedelta`") from error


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


def has_own_digests(fields: Mapping[str, Any]) -> bool:
    """Returns whether a record's digests are all the package's, and none is its caller's."""
    hashes = (fields.get(name) for name in ("input_hash", "output_hash"))
    if not any(isinstance(digest, OwnDigest) for digest in hashes):
        return False
    return not re.search("[0-9a-fA-F]{32}", str(fields.get("explanation_ref")))


def to_record(
    connection: Connection,
    record: Record,
    deduplicate: bool,
    *,
    unique: bool = False,
    permanent: str | None = None,
) -> Draft:
    """Converts a record.

    Unless it has a `source_id`, it gets one: its own digest if `deduplicate` is set, because the
    SDK does not compare contents, or else a random one if `unique` is set. `permanent`
    names a field that this call has always stored permanently, so that it needs no warning.
    """
    fields = to_record_fields(record)
    if (deduplicate or unique) and simplify(fields.get("source_id"), "source_id") is None:
        if deduplicate:
            fields["source_id"] = _digest(record, fields)
        else:
            fields["source_id"] = os.urandom(16).hex()

    raw = to_raw_record(Record(record.subject, fields, record.kind, record.schema, record.contents))
    _, kind, schema, _, _ = raw
    check_names(kind, schema, fields)

    draft = connection.draft(raw, has_own_digests(fields), isinstance(record, DecidedRecord))
    for message in draft.warnings(permanent):
        warn(message)
    return draft


def to_raw_record(record: Record) -> RawRecord:
    """Encodes a record whose fields come from `to_record_fields`."""
    schema = record.schema or f"candor.{record.kind}/1"
    contents = [to_content(role, value) for role, value in record.contents.items()]
    text = encode_plain(record.fields) or encode(record.fields, "fields")
    return _to_subject(record), record.kind, schema, text, contents


def source_id(record: Record) -> str:
    """Returns the digest by which `deduplicate` knows a record."""
    return _digest(record, to_record_fields(record))


def _digest(record: Record, fields: dict[Any, Any]) -> str:
    contents = sorted(to_content(role, value) for role, value in record.contents.items())
    identity = (_to_subject(record), record.kind, encode(fields, "fields"), contents)
    return hashlib.sha256(repr(identity).encode()).hexdigest()


def _to_subject(record: Record) -> str:
    subject = to_identifier(record.subject, "subject")
    if subject is None:
        raise invalid("subject", "is missing")
    return subject


def to_record_fields(record: Record) -> dict[Any, Any]:
    is_named_tuple = isinstance(record.fields, tuple) and hasattr(record.fields, "_asdict")
    named = record.fields._asdict() if is_named_tuple else record.fields  # type: ignore[attr-defined]
    fields = as_mapping(named, "fields")
    if fields is None:
        raise invalid("fields", f"expected a mapping, not `{type(named).__name__}`")
    if "person" in fields:
        fields["person"] = _to_persons(fields["person"], "person")
    if isinstance(simplify(fields.get("persons"), "persons"), list):
        with contextlib.suppress(FieldError):  # A list of objects is an ordinary field.
            fields["persons"] = _to_persons(fields["persons"], "persons")
    if record.schema is None and record.kind in _BUILT_IN_KINDS:
        for name in _IDENTIFIERS:
            if isinstance(value := simplify(fields.get(name), name), (int, float)):
                fields[name] = to_identifier(value, name)
        if "model_version" in fields:
            fields["model_version"] = to_version(fields["model_version"])
        if not isinstance(fields.get("occurred", ""), str):
            fields["occurred"] = _to_time_field(fields["occurred"])
        if _is_naive(fields.get("timestamp")):
            # Only a warning, because the field may be the caller's own.
            warn(f"`timestamp`: {_NAIVE}")
    return fields


def _to_persons(value: Any, path: str) -> str | list[str | None] | None:
    """Converts the ID of a person, or a collection of them. The SDK hashes them."""
    value = simplify(value, path)
    if isinstance(value, list):
        return [to_identifier(item, f"{path}[{at}]") for at, item in enumerate(value)]
    return to_identifier(value, path)


def to_version(value: Any) -> Any:
    """Converts a numeric model version to text. Unlike in an ID, `2.0` differs from `2`."""
    value = simplify(value, "model_version")
    return str(value) if type(value) in (int, float) else value


_NAIVE = "has no time zone: use datetime.now(timezone.utc), astimezone() or tz_localize()"


def _is_naive(value: Any) -> bool:
    if isinstance(value, datetime):
        return simplify(value, "") is not None and value.utcoffset() is None
    return type(value).__name__ == "datetime64" and simplify(value, "") is not None


def to_utc(value: Any, path: str) -> datetime | None:
    """Converts an aware `datetime` to UTC. Returns `None` for other types."""
    if _is_naive(value):
        raise invalid(path, _NAIVE)
    if isinstance(value, datetime) and simplify(value, path) is not None:
        return value.astimezone(timezone.utc)
    return None


def format_time(utc: datetime) -> str:
    """Formats a time in UTC as the schemas require."""
    return utc.isoformat(timespec="microseconds").replace("+00:00", "Z")


def to_time(value: Any, path: str) -> datetime | None:
    """Converts an aware `datetime` or a Unix time to UTC."""
    if value is None:
        return None
    if (utc := to_utc(value, path)) is not None:
        return utc
    seconds = simplify(value, path)
    if type(seconds) in (int, float):
        with contextlib.suppress(OverflowError, OSError, ValueError):
            return datetime.fromtimestamp(seconds, timezone.utc)
    raise invalid(path, "expected an aware datetime, or seconds since 1970")


def to_bound(value: TimeBound | None, path: str) -> str | None:
    """Converts one end of a period to the text that the native module parses."""
    if isinstance(value, timedelta):
        if value < timedelta():
            raise invalid(path, "is negative: a `timedelta` means that long ago")
        value = datetime.now(timezone.utc) - value
    if isinstance(value, str):
        return value
    if isinstance(value, date) and not isinstance(value, datetime):
        return value.isoformat()
    time = to_time(value, path)
    return None if time is None else format_time(time)


def _to_time_field(value: Any) -> Any:
    utc = to_utc(value, "occurred")
    return value if utc is None else format_time(utc)


def to_content(role: str, value: str | bytes) -> tuple[str, str, bytes]:
    """Returns the role, media type and bytes of a content."""
    media_type = (
        "text/plain; charset=utf-8" if isinstance(value, str) else "application/octet-stream"
    )
    try:
        return role, media_type, to_bytes(value)
    except ValueError as error:
        raise invalid(f"contents.{role}", str(error)) from error


def to_json(value: Mapping[str, Any], *, sort_keys: bool = False) -> str:
    """Serializes a mapping as one line of JSON, or raises `FieldError`.

    Cache keys and input hashes depend on its exact output, which therefore must not change.
    """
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
