"""Remembers the calls whose outcome is unknown, so that repeating one adds nothing twice."""

from __future__ import annotations

import hashlib
from collections import Counter, OrderedDict
from collections.abc import Sequence
from typing import Generic, TypeVar, cast

from candor._candor import Draft, Recorded
from candor.errors import CandorError, OutcomeUnknown

T = TypeVar("T")

MAX_REMEMBERED = 100_000


def digest(value: object) -> bytes:
    """Identifies the arguments of a call without keeping their personal data in memory."""
    return hashlib.sha256(repr(value).encode()).digest()


def all_added(outcomes: list[Recorded | CandorError]) -> list[Recorded]:
    """Raises if any record has failed, with every outcome in the error's `results`."""
    failures = [(at, item) for at, item in enumerate(outcomes) if isinstance(item, CandorError)]
    if not failures:
        return cast("list[Recorded]", outcomes)

    # A caller who repeats only after `OutcomeUnknown` must get that, whatever else has failed.
    position, error = min(failures, key=lambda item: not isinstance(item[1], OutcomeUnknown))
    if len(outcomes) > 1:
        message = (
            f"{len(outcomes) - len(failures)} of {len(outcomes)} records are confirmed, and the "
            f"error's `results` says which. The one at position {position} has failed: {error}"
        )
        error = type(error)(message, error.code, error.fault, error.request_id)
    error.results = outcomes
    raise error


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
        self._confirmed: Bounded[list[str | None]] = Bounded()
        """For each call that has failed in part, the requests of the records that it has added."""

    def attempts(self, records: Sequence[Draft]) -> list[str | None]:
        """Returns the request ID of each record's earlier attempt, if it has one."""
        unconfirmed = self._unconfirmed_attempts(records)
        if not self._confirmed:
            return unconfirmed

        confirmed = self._confirmed.get(_identify(records), unconfirmed)
        return [first or second for first, second in zip(confirmed, unconfirmed, strict=True)]

    def _unconfirmed_attempts(self, records: Sequence[Draft]) -> list[str | None]:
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
        self._note_partial_failure(records, outcomes)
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

    def _note_partial_failure(self, records: Sequence[Draft], outcomes: Sequence[object]) -> None:
        if not any(isinstance(outcome, CandorError) for outcome in outcomes):
            if self._confirmed:
                self._confirmed.pop(_identify(records), None)
            return

        requests = [
            outcome.entry["request_id"] if isinstance(outcome, Recorded) else None
            for outcome in outcomes
        ]
        if any(requests):
            self._confirmed.remember(_identify(records), requests)


def _identify(records: Sequence[Draft]) -> bytes:
    return digest([record.raw for record in records])
