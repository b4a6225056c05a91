"""Remembers the calls whose outcome is unknown, so that repeating one adds nothing twice."""

from __future__ import annotations

import hashlib
from collections import Counter, OrderedDict
from collections.abc import Sequence
from typing import Generic, TypeVar

from candor._candor import Draft
from candor.errors import OutcomeUnknown

T = TypeVar("T")

MAX_REMEMBERED = 100_000


def digest(value: object) -> bytes:
    """Identifies the arguments of a call without keeping their personal data in memory."""
    return hashlib.sha256(repr(value).encode()).digest()


class Bounded(OrderedDict[bytes, T], Generic[T]):
    """A dict that drops its oldest item when it is full."""

    def remember(self, key: bytes, value: T) -> None:
        self[key] = value
        if len(self) > MAX_REMEMBERED:
            self.popitem(last=False)


class Unconfirmed:
    """The request IDs of the records that may be in the ledger.

    It has no lock, which a fork could leave held. Threads interfere only if they add equal records.
    """

    def __init__(self) -> None:
        # A list, because a caller may add the same record several times on purpose.
        self._requests: Bounded[list[str]] = Bounded()

    def attempts(self, records: Sequence[Draft]) -> list[str | None]:
        """Returns the request ID of each record's unconfirmed attempt, if it has one."""
        if not self._requests:
            return [None] * len(records)
        attempts: list[str | None] = []
        seen: Counter[bytes] = Counter()
        for record in records:
            key = digest(record.raw)
            attempts.append(next(iter(self._requests.get(key, [])[seen[key] :]), None))
            seen[key] += 1
        return attempts

    def update(
        self,
        records: Sequence[Draft],
        attempts: Sequence[str | None],
        outcomes: Sequence[object],
    ) -> None:
        """Replaces the earlier attempts with those that are now unconfirmed."""
        for record, attempt, outcome in zip(records, attempts, outcomes, strict=True):
            request = outcome.request_id if isinstance(outcome, OutcomeUnknown) else None
            if request == attempt:
                continue
            key = digest(record.raw)
            requests = [other for other in self._requests.pop(key, []) if other != attempt]
            if request is not None:
                requests.append(request)
            if requests:
                self._requests.remember(key, requests)
