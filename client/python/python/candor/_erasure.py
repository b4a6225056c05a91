"""The result of erasing a person."""

from __future__ import annotations

from dataclasses import dataclass, field

from candor._candor import Recorded


@dataclass(frozen=True)
class Remaining:
    """Something that an erasure did not remove."""

    subject: str
    reason: str
    """`legal_hold`, `other_person` or `permanent`."""
    description: str


@dataclass(frozen=True)
class Erasure:
    """What `Client.erase_person` erased, and what remains. Both are empty for an unknown person."""

    erased: list[Recorded]
    """One ledger entry for each content or cached output that this call erased."""
    remaining: list[Remaining]
    not_covered: list[str] = field(default_factory=list)
    """The parts of the ledger in which the erasure could not look for the person."""

    @property
    def is_blocked(self) -> bool:
        """Whether a legal hold has kept anything from being erased."""
        return any(item.reason == "legal_hold" for item in self.remaining)


def to_erasure(result: tuple[list[Recorded], list[tuple[str, str, str]], list[str]]) -> Erasure:
    """Converts the result of the native module."""
    erased, remaining, not_covered = result
    return Erasure(erased, [Remaining(*item) for item in remaining], not_covered)
