"""Remembers the IDs that this process has decided on, which a search may not see yet."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence

from candor._candor import Connection
from candor._columns import is_column
from candor._requests import Record
from candor._retries import Bounded, digest
from candor._values import to_identifier
from candor._warnings import warn

_GENERATED_ID = re.compile(r"[0-9a-f]{24}")

_persons: Bounded[tuple[int, ...]] = Bounded()


def remember(connection: Connection, record: Record) -> None:
    if not _GENERATED_ID.fullmatch(str(record.subject)):
        key = _key(connection, record.subject)
        _persons.remember(key, _persons_of(record) or _persons.get(key, ()))


def forget_persons(connection: Connection, ids: Iterable[str | None]) -> None:
    """After a retraction, an ID is free for the right person."""
    for decision_id in ids:
        _persons.remember(_key(connection, decision_id), ())


def is_known(connection: Connection, record: Record) -> bool:
    return _key(connection, record.subject) in _persons


def has_other_person(connection: Connection, record: Record) -> bool:
    known = _persons.get(_key(connection, record.subject))
    if not known:
        return False
    stated = set(_persons_of(record))
    return bool(stated) and stated.isdisjoint(known)


def warn_of_other_persons(records: Sequence[Record]) -> None:
    if records:
        warn(
            f"the ID `{records[0].subject}` was used for another person ({len(records)} in all), "
            "so the two now share a case: give each decision its own ID, or `retract` the wrong one"
        )


def _key(connection: Connection, decision_id: object) -> bytes:
    ledger = connection.directory or connection.endpoints
    return digest((ledger, connection.tenant, str(decision_id)))


def _persons_of(record: Record) -> tuple[int, ...]:
    stated = record.fields.get("person", ())
    names = (to_identifier(name, "person") for name in (stated if is_column(stated) else [stated]))
    return tuple(hash(name.strip().casefold()) for name in names if name)
