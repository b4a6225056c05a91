"""The off switch. Writes do nothing and say so; whatever needs an answer of the ledger raises."""

from __future__ import annotations

import functools
import logging
import os
from collections.abc import Iterable, Sequence
from typing import Any, NoReturn

from candor._requests import RawRecord
from candor.errors import ConfigError

DISABLED_VARIABLE = "CANDOR_DISABLED"


def is_disabled() -> bool:
    value = os.environ.get(DISABLED_VARIABLE, "")
    if value.lower() in ("", "0", "false"):
        return False
    if value.lower() not in ("1", "true"):
        raise ConfigError(f"invalid ${DISABLED_VARIABLE} {value!r}: expected 1 or 0", "CONFIG")

    _warn_once()
    return True


@functools.cache
def _warn_once() -> None:
    logging.getLogger("candor").warning("$%s is set: nothing is recorded", DISABLED_VARIABLE)


def _refuse(*_: object) -> NoReturn:
    raise ConfigError(f"this needs a ledger, but ${DISABLED_VARIABLE} is set", "DISABLED")


def refuse_holds(kinds: Iterable[str]) -> None:
    """A caller would otherwise go on in the belief that data is protected."""
    if "hold" in kinds:
        _refuse()


class NotRecorded:
    """The result of a write while recording is off. It is false, and is no `Recorded`."""

    sealed = False
    seq = None

    def __bool__(self) -> bool:
        return False

    def __repr__(self) -> str:
        return "NotRecorded()"

    def receipt(self) -> None:
        return None


class DisabledDraft:
    """Stands in for the native `Draft`."""

    def __init__(self, raw: RawRecord) -> None:
        _, self.kind, *_ = raw

    def warnings(self, *_: object) -> list[str]:
        return []


class DisabledConnection:
    """Stands in for the native `Connection`. The methods that it does not list raise."""

    directory = None
    tenant = ""

    def __init__(self, is_async: bool) -> None:
        self._is_async = is_async

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):
            raise AttributeError(name)
        return _refuse

    def add(self, records: Sequence[DisabledDraft], *_: object) -> Any:
        refuse_holds(record.kind for record in records)
        return self._respond([NotRecorded() for _ in records])

    def add_rows(self, *_: object) -> Any:
        return self._respond(([], []))

    def get_verified(self, *_: object) -> Any:
        return self._respond(None)

    def begin_computation(self, *_: object) -> Any:
        return self._respond(None)

    def set_attested(self, *_: object) -> Any:
        return self._respond(NotRecorded())

    def draft(self, record: RawRecord, *_: object) -> DisabledDraft:
        return DisabledDraft(record)

    def recorded_input_hash(self, _digest: str) -> None:
        return None

    def close(self) -> None:
        pass

    def _respond(self, result: object) -> object:
        async def awaitable() -> object:
            return result

        return awaitable() if self._is_async else result


class DisabledBuffer:
    """Stands in for the native `Buffer`, and leaves its directory alone."""

    is_started = False

    def append(self, records: Sequence[DisabledDraft], _deduplicate: bool) -> None:
        refuse_holds(record.kind for record in records)

    def flush(self, _timeout: float) -> bool:
        return True

    def status(self) -> tuple[int, int, str]:
        return 0, 0, f"${DISABLED_VARIABLE} is set: nothing is recorded"

    def take_warning(self) -> None:
        return None

    def close(self) -> None:
        pass

    def after_fork(self) -> None:
        pass
