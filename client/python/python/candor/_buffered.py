"""Buffered mode: records go to a spool on disk, and from there to the ledger."""

from __future__ import annotations

import atexit
import logging
import math
import os
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, cast

from candor._candor import Buffer, Draft, after_fork
from candor._client import Client
from candor._disabled import DisabledBuffer
from candor._exit import ExitHooks
from candor._requests import DecidedRecord, Identifier, Record, to_record
from candor.errors import SpoolError, Unavailable

_log = logging.getLogger("candor")


@dataclass(frozen=True)
class SpoolStatus:
    """The progress of a `BufferedClient` in this process."""

    pending_bytes: int
    """The stored size of the records that are not yet in the ledger."""
    dead_letters: int
    """The number of records that the ledger rejected, and that were stored as dead letters."""
    error: str | None
    """The reason why the last attempt to send failed, or `None` if it succeeded."""


class BufferedClient:
    """Adds records without waiting for the cluster.

    A call returns once its record is written to the spool, and a background thread sends it. The
    record survives an outage of the cluster and the death of this process. A power failure can lose
    the records of about the last half second.

    Records are numbered in `source_seq`, for each `source`, so that a lost one leaves a gap.

    When the process ends, it waits for the ledger as `close` does. That includes SIGTERM, and the
    workers of `multiprocessing`, gunicorn, uvicorn and Celery.

    It is thread-safe, can be pickled, and keeps working after a fork.
    """

    def __init__(
        self,
        spool: str | os.PathLike[str],
        *,
        client: Client | None = None,
        max_bytes: int = 1 << 30,
        close_timeout: float = 5.0,
        exit_hooks: bool = True,
    ) -> None:
        """Opens the spool, and starts sending what dead processes left in it.

        Args:
            spool: A directory on a local disk, which processes of the same tenant may share.
            client: The client that sends the records. Defaults to `Client()`.
            max_bytes: The size limit of the directory.
            close_timeout: The number of seconds that `close` waits for the ledger.
            exit_hooks: Whether to wait for the ledger on SIGTERM, in `os._exit`, and when uvicorn
                or a Celery worker stops. Otherwise only `atexit` is used.

        Raises:
            SpoolError: The directory cannot be used.
            ConfigError: The directory holds records for a different ledger or tenant.
        """
        self.client = client or Client()
        self.spool = Path(spool).absolute()
        self._max_bytes = max_bytes
        self._close_timeout = close_timeout
        self._exit_hooks = exit_hooks
        # True if a wait for the ledger has timed out on the way out, and no record was added since.
        self._has_given_up = False
        if self.client._is_disabled:
            self._buffer = cast(Buffer, DisabledBuffer())
            self._exit_hooks = False
            _open.add(self)
            return

        sigterm_timeout = close_timeout if exit_hooks else None
        self._buffer = Buffer(self.client._own_connection, self.spool, max_bytes, sigterm_timeout)
        _open.add(self)
        if exit_hooks:
            _hooks.install()

    def __reduce__(self) -> tuple[object, ...]:
        """Pickles only the constructor arguments."""
        limits = (self._max_bytes, self._close_timeout, self._exit_hooks)
        return _unpickle, (self.spool, self.client, *limits)

    def __repr__(self) -> str:
        state = f"{self.status().pending_bytes} bytes pending" if self in _open else "closed"
        return f"BufferedClient({str(self.spool)!r}, tenant={self.client.tenant!r}, {state})"

    def __enter__(self) -> BufferedClient:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def add(
        self,
        subject: Identifier,
        fields: Mapping[str, Any],
        *,
        kind: str = "decision",
        schema: str | None = None,
        contents: Mapping[str, str | bytes] | None = None,
        deduplicate: bool = False,
    ) -> None:
        """Writes one record to the spool. See `Record` and `add_all`."""
        record = Record(subject, fields, kind, schema, contents or {})
        self.add_all([record], deduplicate=deduplicate)

    def add_all(self, records: Sequence[Record], *, deduplicate: bool = False) -> None:
        """Writes all records to the spool, or raises and writes none.

        See `Client.add_all` for `deduplicate`.

        Raises:
            FieldError: A record is invalid.
            SpoolFull: The records would exceed `max_bytes`. They leave a gap in the numbering.
            SpoolError: The write failed, or the client is closed.
        """
        connection = self.client._connection
        decided = map(DecidedRecord.of, records)
        converted = [to_record(connection, record, deduplicate, unique=True) for record in decided]
        self._append(converted, deduplicate)

    def _append(self, records: list[Draft], deduplicate: bool) -> None:
        self._check_open()
        if self.client._redirection is not None:
            # A test's records must not wait in a spool for the real ledger.
            self.client._add_drafts(records, deduplicate)
            return

        if self._exit_hooks:
            _hooks.install()
        self._has_given_up = False
        _warn(self._buffer.append(records, deduplicate))

    def flush(self, timeout: float | None = 30.0) -> None:
        """Waits until the ledger has this process's records, and those that dead processes left.

        Raises:
            Unavailable: `timeout` seconds have passed. The records stay in the spool and are still
                being sent, so do not add them again.
        """
        self._check_open()
        is_done = self._buffer.flush(math.inf if timeout is None else timeout)
        _warn(self._buffer.take_warning())
        if not is_done:
            raise Unavailable(self._buffer.describe_backlog() or "", "UNAVAILABLE", "world")

    def close(self) -> None:
        """Waits up to `close_timeout` seconds for the ledger, then stops sending.

        Records that remain are logged as a warning, and sent by `candor record spool drain` or by
        the next client on the same spool. It runs automatically when the process ends.
        """
        try:
            _open.remove(self)
        except KeyError:
            return
        try:
            self._wait_or_warn()
        finally:
            self._buffer.close()
            _warn(self._buffer.take_warning())

    def status(self) -> SpoolStatus:
        """Returns the progress in this process, for health checks and metrics."""
        return SpoolStatus(*self._buffer.status())

    def _check_open(self) -> None:
        if self not in _open:
            raise SpoolError("the spool is closed", "SPOOL_CLOSED")

    def _wait_or_warn(self) -> None:
        if not self._buffer.is_started or self._has_given_up:
            return
        is_done = False
        try:
            is_done = self._buffer.flush(self._close_timeout)
        finally:
            # Also if a signal has interrupted the wait.
            _warn(self._buffer.take_warning())
            _warn(None if is_done else self._buffer.describe_leftover())
        self._has_given_up = not is_done


_open: set[BufferedClient] = set()
_unpickled: dict[object, BufferedClient] = {}


def _unpickle(
    spool: Path, client: Client, max_bytes: int, close_timeout: float, exit_hooks: bool = True
) -> BufferedClient:
    """Reuses a copy, because a process pool unpickles its arguments again for each task."""
    key = (spool, client._arguments, max_bytes, close_timeout, exit_hooks)
    if _unpickled.get(key) not in _open:
        _unpickled[key] = BufferedClient(
            spool,
            client=client,
            max_bytes=max_bytes,
            close_timeout=close_timeout,
            exit_hooks=exit_hooks,
        )
    return _unpickled[key]


def _warn(warning: str | None) -> None:
    if warning is not None:
        _log.warning("%s", warning)


def _for_each(action: Callable[[BufferedClient], None], *, is_hook: bool) -> None:
    for client in list(_open):
        try:
            if client._exit_hooks or not is_hook:
                action(client)
        except SpoolError as error:
            _warn(str(error))


def _after_fork() -> None:
    after_fork()
    for client in _open:
        client._buffer.after_fork()


_hooks = ExitHooks(
    flush=lambda: _for_each(BufferedClient._wait_or_warn, is_hook=True),
    close=lambda: _for_each(BufferedClient.close, is_hook=True),
)
atexit.register(_for_each, BufferedClient.close, is_hook=False)
os.register_at_fork(after_in_child=_after_fork)
