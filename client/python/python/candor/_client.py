"""The two clients: one waits, one is awaited."""

from __future__ import annotations

import os
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from datetime import timedelta
from pathlib import Path
from typing import Any, cast

from candor._candor import AuditTrail, Connection, Found, Recorded
from candor._requests import (
    FieldsLike,
    Record,
    to_bytes,
    to_endpoint,
    to_fields,
    to_records,
    to_seconds,
)
from candor.errors import CandorError


class _Base:
    _is_async: bool

    def __init__(
        self,
        address: str | None = None,
        *,
        config: str | os.PathLike[str] | None = None,
        timeout: float | None = None,
    ) -> None:
        """Reads the settings; nothing is connected until the first call.

        `config` is a `client.toml`. When not given: `$CANDOR_CONFIG`, else what `candor dev` wrote
        into `./.candor-dev`. It names the keys that are trusted, so no server can choose them.
        `address`, such as `candor://host:7401`, is a node to try before those of the settings.
        """
        path = None if config is None else Path(config)
        self._made_of = (address, path, timeout)
        self._connection = Connection(path, to_endpoint(address), timeout, self._is_async)

    def __getstate__(self) -> tuple[str | None, Path | None, float | None]:
        """Only the settings cross to another process."""
        return self._made_of

    def __setstate__(self, made_of: tuple[str | None, Path | None, float | None]) -> None:
        address, config, timeout = made_of
        self._made_of = made_of
        self._connection = Connection(config, to_endpoint(address), timeout, self._is_async)

    @property
    def tenant(self) -> str:
        """Whose results these are."""
        return self._connection.tenant

    def fingerprint(self, fields: FieldsLike) -> str:
        """The name under which a computation's result is held."""
        return self._connection.fingerprint(to_fields(fields))


class Client(_Base):
    """A connection to a cluster that believes nothing it cannot check.

    Threads may share it, and it works on in processes that were forked from this one.
    """

    _is_async = False

    def get_verified(self, fields: FieldsLike) -> Any:
        """The result of a computation, checked against the keys that you trust; `None` without one.

        It comes back as `str` where it was set as text, else as `bytes`. Every call leaves an entry
        in the ledger.
        """
        return self._connection.get_verified(to_fields(fields))

    def set_attested(
        self, fields: FieldsLike, output: str | bytes, ttl: float | timedelta
    ) -> Recorded:
        """Records a result for `ttl` seconds, and waits until it is signed."""
        call = self._connection.set_attested(to_fields(fields), to_bytes(output), to_seconds(ttl))
        return cast(Recorded, call)

    def revoke(self, fields: FieldsLike | str, reason: str) -> Recorded:
        """Withdraws the newest result of a computation, given by its fields or its fingerprint."""
        subject = fields if isinstance(fields, str) else self.fingerprint(fields)
        return cast(Recorded, self._connection.revoke(subject, reason))

    def auditlog(self, subject: str) -> AuditTrail:
        """Everything that the ledger holds about a fingerprint, `decision:<id>` or a model."""
        return cast(AuditTrail, self._connection.auditlog(subject))

    def add(
        self,
        subject: str,
        says: Mapping[str, Any],
        *,
        kind: str = "decision",
        schema: str | None = None,
        contents: Mapping[str, str | bytes] | None = None,
    ) -> Recorded:
        """Records something about a decision or a model; see `Record`."""
        record = Record(subject, says, kind, schema, contents or {})
        return _only(self.add_all([record]))

    def add_all(
        self, records: Sequence[Record], *, sealed: bool = True
    ) -> list[Recorded | CandorError]:
        """Adds many, and gives for each what was recorded or what went wrong.

        With `sealed=False` it does not wait for the signatures: the records are on the disks of a
        majority.
        """
        outcomes = self._connection.add(to_records(records), sealed)
        return cast("list[Recorded | CandorError]", outcomes)

    def find(
        self,
        *,
        decision: str | None = None,
        trace_id: str | None = None,
        person: str | None = None,
        model: str | None = None,
        model_version: str | None = None,
        actor: str | None = None,
        kind: str | None = None,
    ) -> Iterator[Recorded]:
        """The entries that have all these names, the newest first."""
        names = [decision, trace_id, person, model, model_version, actor, kind]
        page = cast("Found | None", self._connection.find(names, None))
        while page is not None:
            yield from page.entries
            page = cast("Found | None", self._connection.find(names, page))

    def read(self, seq: int, role: str) -> Any:
        """One content of a record, as `str` or `bytes`. That you read it is recorded first."""
        return self._connection.read(seq, role)

    def erase(self, subject: str, digest: str, *, reason: str, approver: str) -> Recorded:
        """Has bytes go from every node: a result or a content, by its digest. Proofs stay."""
        call = self._connection.erase(subject, digest, reason, approver)
        return cast(Recorded, call)


class AsyncClient(_Base):
    """`Client` for `asyncio`: each call is awaited, and can be cancelled."""

    _is_async = True

    async def get_verified(self, fields: FieldsLike) -> Any:
        """See `Client.get_verified`."""
        return await self._connection.get_verified(to_fields(fields))

    async def set_attested(
        self, fields: FieldsLike, output: str | bytes, ttl: float | timedelta
    ) -> Recorded:
        """See `Client.set_attested`."""
        call = self._connection.set_attested(to_fields(fields), to_bytes(output), to_seconds(ttl))
        return cast(Recorded, await call)

    async def revoke(self, fields: FieldsLike | str, reason: str) -> Recorded:
        """See `Client.revoke`."""
        subject = fields if isinstance(fields, str) else self.fingerprint(fields)
        return cast(Recorded, await self._connection.revoke(subject, reason))

    async def auditlog(self, subject: str) -> AuditTrail:
        """See `Client.auditlog`."""
        return cast(AuditTrail, await self._connection.auditlog(subject))

    async def add(
        self,
        subject: str,
        says: Mapping[str, Any],
        *,
        kind: str = "decision",
        schema: str | None = None,
        contents: Mapping[str, str | bytes] | None = None,
    ) -> Recorded:
        """See `Client.add`."""
        record = Record(subject, says, kind, schema, contents or {})
        return _only(await self.add_all([record]))

    async def add_all(
        self, records: Sequence[Record], *, sealed: bool = True
    ) -> list[Recorded | CandorError]:
        """See `Client.add_all`."""
        outcomes = await self._connection.add(to_records(records), sealed)
        return cast("list[Recorded | CandorError]", outcomes)

    async def find(
        self,
        *,
        decision: str | None = None,
        trace_id: str | None = None,
        person: str | None = None,
        model: str | None = None,
        model_version: str | None = None,
        actor: str | None = None,
        kind: str | None = None,
    ) -> AsyncIterator[Recorded]:
        """See `Client.find`."""
        names = [decision, trace_id, person, model, model_version, actor, kind]
        page = cast("Found | None", await self._connection.find(names, None))
        while page is not None:
            for entry in page.entries:
                yield entry
            page = cast("Found | None", await self._connection.find(names, page))

    async def read(self, seq: int, role: str) -> Any:
        """See `Client.read`."""
        return await self._connection.read(seq, role)

    async def erase(self, subject: str, digest: str, *, reason: str, approver: str) -> Recorded:
        """See `Client.erase`."""
        call = self._connection.erase(subject, digest, reason, approver)
        return cast(Recorded, await call)


def _only(outcomes: list[Recorded | CandorError]) -> Recorded:
    (outcome,) = outcomes
    if isinstance(outcome, CandorError):
        raise outcome
    return outcome
