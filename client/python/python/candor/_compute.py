"""The steps of `get_or_compute` that the blocking client and the `asyncio` client share."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from datetime import timedelta
from typing import Any, Literal, TypeAlias

from candor._candor import Computation, Connection, Fields
from candor._requests import FieldsLike, Identifier, to_fields, to_seconds
from candor._types import restore_result, to_json
from candor._values import invalid, to_identifier
from candor._warnings import warn
from candor.errors import CandorError

Recording: TypeAlias = Literal["required", "best_effort"]
"""Whether a call fails or answers if the ledger cannot record it."""

RawAnswer: TypeAlias = tuple[str, bytes, "str | None"]
"""An output's media type and bytes, and the warning that it calls for."""

_TEXT = "text/plain; charset=utf-8"
_BYTES = "application/octet-stream"
_JSON = "application/json"
_CONVERTED = "application/json; converted=true"
"""The media type of a value that was no JSON data, such as a tuple or a dataclass."""

_computing: ContextVar[tuple[Fields, ...]] = ContextVar("candor_computing", default=())
"""The requests whose computations the running code is part of."""


def begin(
    connection: Connection,
    fields: FieldsLike,
    ttl: float | timedelta,
    refresh: bool,
    sealed: bool,
    recording: Recording,
    decision: Identifier | None,
    person: Identifier | None,
) -> tuple[Fields, Any]:
    """Starts the lookup, which gives a `RawAnswer` or a `Computation`."""
    if recording not in ("required", "best_effort"):
        raise invalid("recording", "expected `required` or `best_effort`")

    request = to_fields(fields)
    flags = (refresh, sealed, recording == "best_effort")
    recipient = (to_identifier(decision, "decision"), to_identifier(person, "person"))
    outer = list(_computing.get())
    return request, connection.begin_computation(request, to_seconds(ttl), flags, recipient, outer)


@contextlib.contextmanager
def computing(request: Fields, computation: Computation) -> Iterator[None]:
    """Surrounds a computation, so that the calls that wait for it go on however it ends."""
    token = _computing.set((*_computing.get(), request))
    try:
        yield
    finally:
        computation.abandon()
        _computing.reset(token)


@contextlib.contextmanager
def keeping(output: object) -> Iterator[None]:
    """Attaches an output, which the caller has paid for, to the error of storing it."""
    try:
        yield
    except CandorError as error:
        error.output = output
        raise


def encode(output: object) -> tuple[str, bytes]:
    """Returns a media type and bytes from which `decode` gives an equal value."""
    if isinstance(output, (bytes, bytearray, memoryview)):
        return _BYTES, bytes(output)

    with contextlib.suppress(TypeError, ValueError, RecursionError):
        if isinstance(output, str):
            return _TEXT, output.encode()
        text = json.dumps(output, allow_nan=False, ensure_ascii=False, separators=(",", ":"))
        if json.loads(text) == output:
            return _JSON, text.encode()
    return _CONVERTED, to_json(output).encode()


def decode(answer: RawAnswer, compute: Callable[..., object] | None = None) -> Any:
    """Returns an output in the type that it was stored in, or that `compute` is annotated with."""
    media_type, data, warning = answer
    if warning is not None:
        warn(warning)
    if media_type == _CONVERTED and compute is not None:
        return restore_result(json.loads(data), compute)

    # Another program may have stored anything under any type.
    with contextlib.suppress(ValueError):
        if media_type.partition(";")[0].strip() == _JSON:
            return json.loads(data)
        if media_type.startswith("text/"):
            return data.decode()
    return data
