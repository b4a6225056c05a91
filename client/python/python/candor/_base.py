"""Opens a client's connection, also after a fork, in a pickled copy and under a test."""

from __future__ import annotations

import atexit
import logging
import os
import weakref
from pathlib import Path
from typing import TypeVar, cast

from candor._candor import Connection
from candor._disabled import DisabledConnection, is_disabled
from candor._redirection import Redirection
from candor._requests import FieldsLike, to_endpoint, to_fields
from candor._retries import Unconfirmed

_Self = TypeVar("_Self", bound="BaseClient")


class BaseClient:
    """The configuration and the connection, which both clients have."""

    _is_async: bool
    _is_disabled = False
    _opened: Connection | None = None
    _running_test: Redirection | None = None

    def __init__(
        self,
        address: str | None = None,
        *,
        config: str | os.PathLike[str] | None = None,
        timeout: float | None = None,
    ) -> None:
        """Reads the configuration. The first call opens the connection.

        Args:
            address: A node to try before the configured ones, such as `candor://host:7401`. The
                schemes `candors`, `grpcs` and `https` use TLS.
            config: The path of a `client.toml`, or of an existing local ledger. Defaults to
                `$CANDOR_CONFIG`, then `.candor-dev/client.toml`. This file names the trusted keys,
                so a server cannot choose them.
            timeout: The time limit of each call, in seconds.

        Raises:
            ConfigError: The configuration is missing or invalid.
        """
        self._connect(address, None if config is None else Path(config), timeout)

    @classmethod
    def open(
        cls: type[_Self], directory: str | os.PathLike[str], *, timeout: float | None = None
    ) -> _Self:
        """Opens or creates the ledger in a directory, with nothing started beforehand.

        Processes that open the same directory share its ledger. Its server runs in the background
        until the last of them has closed its client or has ended.

        Raises:
            ConfigError: The directory holds other files, or the server cannot start.
        """
        client = cls.__new__(cls)
        client._connect(None, Path(directory).expanduser().absolute(), timeout, create=True)
        return client

    def _connect(
        self,
        address: str | None,
        config: Path | None,
        timeout: float | None,
        *,
        create: bool = False,
    ) -> None:
        self._configure((address, config, timeout))
        self._open(create)
        if self._running_test is not None:
            self._running_test.own_clients.add(self)

    def _configure(self, arguments: tuple[str | None, Path | None, float | None]) -> None:
        self._arguments = arguments
        self._unconfirmed = Unconfirmed()
        self._is_disabled = is_disabled()

    def _open(self, create: bool) -> Connection:
        address, config, timeout = self._arguments
        if self._is_disabled:
            self._opened = cast(Connection, DisabledConnection(self._is_async))
            return self._opened

        self._opened = Connection(config, to_endpoint(address), timeout, self._is_async, create)
        if self._opened.directory is not None:
            _local_clients.add(self)
            # A copy may be unpickled in another working directory.
            self._arguments = (address, config and config.absolute(), timeout)
        return self._opened

    @property
    def _redirection(self) -> Redirection | None:
        test = self._running_test
        return test if test is not None and test.applies_to(self, self._arguments[1]) else None

    @property
    def _connection(self) -> Connection:
        if (test := self._redirection) is not None:
            return test.connection(self._is_async)
        return self._own_connection

    @property
    def _own_connection(self) -> Connection:
        """A copy that was unpickled on another machine uses the ledger that is configured there."""
        if self._opened is not None:
            return self._opened

        _, config, timeout = self._arguments
        if config is not None and not config.exists() and os.environ.get("CANDOR_CONFIG"):
            logging.getLogger("candor").warning("%s does not exist: using $CANDOR_CONFIG", config)
            self._arguments = (None, None, timeout)
        return self._open(create=False)

    @property
    def _is_local(self) -> bool:
        """A script or a test reads what it has just written, so reads of a local ledger wait."""
        return self._connection.directory is not None

    @property
    def is_disabled(self) -> bool:
        """Whether this client records nothing, because `$CANDOR_DISABLED` was set at its start."""
        return self._is_disabled and self._redirection is None

    def __getstate__(self) -> tuple[str | None, Path | None, float | None]:
        """Pickles only the constructor arguments, so a copy opens its own connection."""
        if (test := self._redirection) is not None:
            return None, test.directory, None
        return self._arguments

    def __setstate__(self, arguments: tuple[str | None, Path | None, float | None]) -> None:
        self._configure(arguments)
        if self._redirection is None:
            self._open(create=False)

    def __repr__(self) -> str:
        if self.is_disabled:
            return f"{type(self).__name__}(disabled)"
        endpoints = self._connection.endpoints
        return f"{type(self).__name__}(tenant={self.tenant!r}, endpoints={endpoints!r})"

    def __enter__(self: _Self) -> _Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Releases the connections once the calls in flight end. A later call reconnects."""
        if self._opened is not None:
            self._opened.close()

    @property
    def tenant(self) -> str:
        """The tenant that this client acts for."""
        return self._connection.tenant

    def fingerprint(self, fields: FieldsLike) -> str:
        """Returns the fingerprint under which the result for `fields` is cached."""
        return self._connection.fingerprint(to_fields(fields))


_local_clients: weakref.WeakSet[BaseClient] = weakref.WeakSet()


@atexit.register
def _close_local_clients() -> None:
    """Waits for the servers to end, so that the next command can copy their directories."""
    for client in list(_local_clients):
        client.close()
