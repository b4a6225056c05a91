"""Decides where a logger records, which may be unknown when its module is imported."""

from __future__ import annotations

import os
from pathlib import Path

from candor._buffered import BufferedClient
from candor._candor import has_default_config
from candor._client import Client
from candor._values import invalid


class Destination:
    """The `client` and `buffer` of a logger. Both keep their names in `vars`, for older pickles."""

    _test_client: Client | None = None
    """Set by the pytest fixture. It takes over every logger that was given no client."""

    _uses_default = False
    _owns_buffer = False
    _spool: Path | None = None

    def __init__(
        self, client: Client | None, spool: str | os.PathLike[str] | BufferedClient | None
    ) -> None:
        if isinstance(spool, BufferedClient):
            if client not in (None, spool.client):
                raise invalid("client", "differs from that of the `BufferedClient` in `spool`")
            self.buffer = spool
            client = spool.client
        elif spool is not None:
            self._spool = Path(spool).absolute()
            self._owns_buffer = True

        self._uses_default = client is None
        if client is not None:
            self.client = client

        # A configuration that exists is checked now, and the spool starts sending what it holds.
        if client is not None or (has_default_config() and not self._is_under_test):
            self._connect()

    @property
    def client(self) -> Client:
        """The client. It raises `ConfigError` if none was given and none is configured."""
        if self._uses_default and self._test_client is not None:
            return self._test_client
        self._connect()
        client: Client = vars(self)["client"]
        return client

    @client.setter
    def client(self, client: Client) -> None:
        vars(self)["client"] = client
        self._uses_default = False

    @property
    def buffer(self) -> BufferedClient | None:
        """The `BufferedClient`, in buffered mode."""
        if not self._is_under_test:
            self._connect()
        return self._open_buffer

    @buffer.setter
    def buffer(self, buffer: BufferedClient | None) -> None:
        vars(self)["buffer"] = buffer

    @property
    def _is_under_test(self) -> bool:
        return self._uses_default and self._test_client is not None

    @property
    def _open_buffer(self) -> BufferedClient | None:
        # A test's records must not wait in a spool for the real ledger.
        return None if self._is_under_test else vars(self).get("buffer")

    def _connect(self) -> None:
        """Takes no lock, which a fork could leave held. The first thread to finish wins."""
        state = vars(self)
        if "client" not in state:
            state.setdefault("client", Client())

        if self._spool is not None and "buffer" not in state:
            buffer = BufferedClient(self._spool, client=state["client"])
            if state.setdefault("buffer", buffer) is not buffer:
                buffer.close()
