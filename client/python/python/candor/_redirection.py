"""The state by which the pytest fixture keeps an application's clients out of its real ledger."""

from __future__ import annotations

import weakref
from dataclasses import dataclass, field
from pathlib import Path

from candor._arguments import Arguments
from candor._candor import Connection


@dataclass
class Redirection:
    """The ledger of the running test."""

    directory: Path
    temporary: Path
    """The directory of pytest. A ledger in it belongs to another fixture, and is left alone."""
    own_clients: weakref.WeakSet[object] = field(default_factory=weakref.WeakSet)
    _connections: dict[bool, Connection] = field(default_factory=dict)

    def applies_to(self, client: object, config: Path | None) -> bool:
        is_temporary = config is not None and config.resolve().is_relative_to(self.temporary)
        return client not in self.own_clients and not is_temporary

    def connection(self, is_async: bool) -> Connection:
        if is_async not in self._connections:
            arguments = Arguments(config=self.directory)
            self._connections[is_async] = Connection(arguments, is_async, False)
        return self._connections[is_async]

    def close(self) -> None:
        for connection in self._connections.values():
            connection.close()
