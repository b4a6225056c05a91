"""The results of erasures and of legal holds."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

from candor._candor import Recorded
from candor._warnings import warn


@dataclass(frozen=True)
class Remaining:
    """Something that an erasure did not remove."""

    subject: str
    reason: str
    """`legal_hold`, `other_person`, `other_role`, `unattributed` or `permanent`."""
    description: str


@dataclass(frozen=True)
class Erasure:
    """What was erased, and what remains. Both are empty for an unknown person or decision."""

    erased: list[Recorded]
    """One ledger entry for each content or cached output that this call erased."""
    remaining: list[Remaining]
    not_covered: list[str] = field(default_factory=list)
    """The parts of the ledger in which the erasure could not look for the person."""
    status: str = field(default="unknown", compare=False)
    """`complete`, `incomplete`, `not_found` or `unknown`. Only the first is a success."""
    summary: str = field(default="", compare=False)
    """How it ended and what to do next, for people."""
    unattributed_contents: int = field(default=0, compare=False)
    """The number of contents that it came across and kept, because they name nobody."""

    @property
    def is_blocked(self) -> bool:
        """Whether a legal hold has kept anything from being erased."""
        return any(item.reason == "legal_hold" for item in self.remaining)

    def __repr__(self) -> str:
        reasons = sorted({item.reason for item in self.remaining})
        gaps = f", not_covered={self.not_covered}" if self.not_covered else ""
        return (
            f"Erasure({len(self.erased)} erased, {len(self.remaining)} remaining {reasons}{gaps})"
        )


@dataclass(frozen=True)
class WaitingErasure:
    """An erasure that was requested during a legal hold. It takes effect only if it is repeated."""

    seq: int
    """The entry of the request."""
    time: str
    person: str | None
    """A pseudonym that `Client.erase_person` accepts, or `None` if the request named the case."""
    roles: list[str]
    """The roles of the contents to erase. It is empty for all of them."""
    reason: str
    approver: str
    description: str = field(repr=False)


@dataclass(frozen=True)
class HoldChange:
    """A legal hold that was set or lifted."""

    recorded: Recorded
    waiting: list[WaitingErasure]
    """After a lift, the erasures that the hold has blocked, oldest first."""


def to_hold_change(recorded: Recorded, notes: tuple[list[str], list[Any]]) -> HoldChange:
    """Converts the result of the native module, and issues its warnings."""
    messages, waiting = notes
    change = HoldChange(recorded, [WaitingErasure(*item) for item in waiting])
    for message in messages:
        warn(message)
    for erasure in change.waiting:
        warn(f"`{recorded.subject}`: {erasure.description}")
    return change


def to_erasure(result: tuple[Any, ...]) -> Erasure:
    """Converts the result of the native module. If it has an error, raises that with the result."""
    erased, remaining, not_covered, status, summary, unattributed, error = result
    remaining = [Remaining(*item) for item in remaining]
    erasure = Erasure(erased, remaining, not_covered, status, summary, unattributed)
    if error is None:
        return erasure

    error.args = (f"{summary} The cause: {error}",)
    error.erasure = erasure
    raise error
