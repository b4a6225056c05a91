"""Opens a client's connection, also after a fork, in a pickled copy and under a test."""

from __future__ import annotations

import atexit
import logging
import os
import weakref
from collections.abc import Sequence
from pathlib import Path
from typing import Any, TypeVar, cast

from candor._arguments import Arguments, PathLike, absolute
from candor._candor import Connection
from candor._disabled import DisabledConnection, is_disabled
from candor._redirection import Redirection
from candor._requests import FieldsLike, to_fields
from candor._retries import Unconfirmed
from candor._values import invalid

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
        config: PathLike | None = None,
        timeout: float | None = None,
        token: str | None = None,
        token_file: PathLike | None = None,
        policy: str | None = None,
        policy_file: PathLike | None = None,
        tenant_key: str | None = None,
        tenant_key_file: PathLike | None = None,
        tenant: str | None = None,
        ca_file: PathLike | None = None,
        permanent_fields: Sequence[str] | None = None,
    ) -> None:
        """Reads the configuration. The first call opens the connection.

        A configuration file supplies what the arguments lack. With a trust policy among the
        arguments, or in the environment, no file is needed, and variables such as
        `$CANDOR_ADDRESS`, `$CANDOR_TOKEN` and `$CANDOR_TENANT_KEY` supply the rest.

        Args:
            address: The nodes, separated by commas, such as `candors://host:7401`. The schemes
                `candors`, `grpcs` and `https` use TLS. The other nodes of a configuration file
                are used only if it lists these too.
            config: The path of a `client.toml`, or of an existing local ledger. Defaults to
                `$CANDOR_CONFIG`, then `.candor-dev/client.toml`.
            timeout: The time limit of each call, in seconds.
            token: The bearer token.
            token_file: A file with it, from which a running client takes over a new one.
            policy: The text of the trust policy. It names the trusted keys, so get it from
                somebody whom you trust, and not from the cluster.
            policy_file: A file with it.
            tenant_key: The text of the tenant key, or of a key ring.
            tenant_key_file: A file with it, to which other users have no access.
            tenant: The tenant. Defaults to that of the key.
            ca_file: The certificate of the nodes' CA.
            permanent_fields: Custom fields that are stored permanently. All others are erasable.

        Raises:
            ConfigError: The configuration is missing or invalid.
        """
        if isinstance(permanent_fields, str):
            raise invalid("permanent_fields", "must be a list of names, not one string")

        arguments = Arguments(
            address=address,
            config=None if config is None else Path(config),
            timeout=timeout,
            token=token,
            token_file=absolute(token_file),
            policy=policy,
            policy_file=absolute(policy_file),
            tenant_key=tenant_key,
            tenant_key_file=absolute(tenant_key_file),
            tenant=tenant,
            ca_file=absolute(ca_file),
            permanent_fields=None if permanent_fields is None else tuple(permanent_fields),
        )
        self._connect(arguments)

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
        client._connect(Arguments(config=absolute(directory), timeout=timeout), create=True)
        return client

    def _connect(self, arguments: Arguments, *, create: bool = False) -> None:
        self._configure(arguments)
        self._open(create)
        if self._running_test is not None:
            self._running_test.own_clients.add(self)

    def _configure(self, arguments: Arguments) -> None:
        self._arguments = arguments
        self._unconfirmed = Unconfirmed()
        self._is_disabled = is_disabled()

    def _open(self, create: bool) -> Connection:
        if self._is_disabled:
            self._opened = cast(Connection, DisabledConnection(self._is_async))
            return self._opened

        self._opened = Connection(self._arguments, self._is_async, create)
        if self._opened.directory is not None:
            _local_clients.add(self)
            # A copy may be unpickled in another working directory.
            self._arguments = self._arguments._replace(config=absolute(self._arguments.config))
        return self._opened

    @property
    def _redirection(self) -> Redirection | None:
        test = self._running_test
        return test if test is not None and test.applies_to(self, self._arguments.config) else None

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

        config = self._arguments.config
        is_configured = os.environ.get("CANDOR_CONFIG") or os.environ.get("CANDOR_ADDRESS")
        if config is not None and not config.exists() and is_configured:
            message = "%s does not exist: using the ledger that the environment names"
            logging.getLogger("candor").warning(message, config)
            self._arguments = self._arguments._replace(config=None)
        return self._open(create=False)

    @property
    def _is_local(self) -> bool:
        """A script or a test reads what it has just written, so reads of a local ledger wait."""
        return self._connection.directory is not None

    @property
    def is_disabled(self) -> bool:
        """Whether this client records nothing, because `$CANDOR_DISABLED` was set at its start."""
        return self._is_disabled and self._redirection is None

    def __getstate__(self) -> tuple[Any, ...]:
        """Pickles only the constructor arguments, so a copy opens its own connection."""
        arguments = self._arguments_of_copy()
        if arguments.has_secrets:
            raise TypeError(
                "a pickle of this client would contain its token or its tenant key: pass "
                "`token_file` and `tenant_key_file`, or set them in the environment"
            )
        return tuple(arguments)

    def __setstate__(self, arguments: tuple[Any, ...]) -> None:
        self._configure(Arguments(*arguments))
        if self._redirection is None:
            self._open(create=False)

    def __copy__(self: _Self) -> _Self:
        """A copy in memory may have the secrets."""
        client = type(self).__new__(type(self))
        client.__setstate__(self._arguments_of_copy())
        return client

    def __deepcopy__(self: _Self, _memo: object) -> _Self:
        return self.__copy__()

    def _arguments_of_copy(self) -> Arguments:
        if (test := self._redirection) is not None:
            return Arguments(config=test.directory)
        return self._arguments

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
