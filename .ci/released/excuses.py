"""Reads `excuses.toml`."""

from dataclasses import dataclass
from pathlib import Path

import tomllib


@dataclass(frozen=True)
class Excuse:
    """A wrong result of the release that has been corrected."""

    name: str
    reason: str
    status: int | None = None


def load_excuses(table: str) -> list[Excuse]:
    tables = tomllib.loads(Path(__file__).with_suffix(".toml").read_text())
    return [Excuse(**row) for row in tables.get(table, [])]
