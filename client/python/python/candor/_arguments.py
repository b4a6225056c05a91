"""The arguments from which a client, or a copy of it, opens its connection."""

from __future__ import annotations

import os
from pathlib import Path
from typing import NamedTuple

PathLike = str | os.PathLike[str]


class Arguments(NamedTuple):
    """Stored pickles have the first three as a plain tuple, so their order stays."""

    address: str | None = None
    config: Path | None = None
    timeout: float | None = None
    token: str | None = None
    token_file: Path | None = None
    policy: str | None = None
    policy_file: Path | None = None
    tenant_key: str | None = None
    tenant_key_file: Path | None = None
    tenant: str | None = None
    ca_file: Path | None = None
    permanent_fields: tuple[str, ...] | None = None

    @property
    def has_secrets(self) -> bool:
        return self.token is not None or self.tenant_key is not None

    def __repr__(self) -> str:
        """Keeps the secrets out of tracebacks that show local variables."""
        return f"Arguments(address={self.address!r}, config={self.config!r}, ...)"


def absolute(path: PathLike | None) -> Path | None:
    """The file is read again after a fork or in a copy, perhaps in another working directory."""
    return None if path is None else Path(path).expanduser().absolute()
