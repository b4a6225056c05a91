"""Reads `excuses.toml`."""

from dataclasses import dataclass
from pathlib import Path

import tomllib


@dataclass(frozen=True)
class Excuse:
    """An intended break of something that the release documents."""

    name: str
    reason: str
    status: int | None = None
    message: str = ""

    def matches(self, output: str) -> bool:
        """Returns whether an example has failed for this reason, and not another."""
        return bool(self.message.strip()) and self.message in output


def load_excuses(table: str) -> list[Excuse]:
    tables = tomllib.loads(Path(__file__).with_suffix(".toml").read_text())
    return [Excuse(**row) for row in tables.get(table, [])]
