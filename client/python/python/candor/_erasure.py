"""The results of erasures and of legal holds."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any

from candor._candor import Recorded
from candor._values import invalid
from candor._warnings import warn
from candor.errors import IncompleteErasure


@dataclass(frozen=True)
class Remaining:
    """Something that an erasure did not remove."""

    subject: str
    reason: str
    """`legal_hold`, `other_person`, `other_role`, `unattributed`, `shared_piece`, `exported` or
    `permanent`."""
    description: str


@dataclass(frozen=True)
class Candidate:
    """Records of one case that may belong to a person. An erasure keeps them until a review."""

    entry: int
    """The first of their entries that has contents."""
    subject: str
    entries: list[int]
    reason: str
    """A name such as `branch` or `quotation`."""
    description: str
    passage: str | None = field(default=None, compare=False)
    """For a quotation or a recording, the start of the person's words in it."""


Candidates = Iterable[Candidate | int]


@dataclass(frozen=True)
class ErasurePreview:
    """The effect that an erasure would have."""

    summary: str
    erasable: list[tuple[str, str]] = field(repr=False)
    """The subject and a description of each content or cached output."""
    remaining: list[Remaining] = field(repr=False)
    candidates: list[Candidate]
    not_covered: list[str]
    branches: int
    """For a whole case, the number of its branches. Several may be those of different people."""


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
    """The number of contents that may be the person's, and were kept because they name nobody."""
    candidates: list[Candidate] = field(default_factory=list, compare=False)
    """What may be the person's too. Read them, and erase again with `include` or `exclude`."""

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
    """Converts the result of the native module. If it is unfinished, raises with the result."""
    erased, remaining, not_covered, status, summary, unattributed, candidates, error = result
    remaining = [Remaining(*item) for item in remaining]
    candidates = [Candidate(*item) for item in candidates]
    erasure = Erasure(erased, remaining, not_covered, status, summary, unattributed, candidates)
    if error is not None:
        error.args = (f"{summary} The cause: {error}",)
    elif status == "incomplete":
        error = IncompleteErasure(summary, "LEGAL_HOLD" if erasure.is_blocked else "NEEDS_REVIEW")
    else:
        return erasure

    error.erasure = erasure
    raise error


def to_preview(result: tuple[Any, ...]) -> ErasurePreview:
    """Converts the result of the native module."""
    summary, erasable, remaining, candidates, not_covered, branches = result
    remaining = [Remaining(*item) for item in remaining]
    candidates = [Candidate(*item) for item in candidates]
    return ErasurePreview(summary, erasable, remaining, candidates, not_covered, branches)


def to_review(include: Candidates, exclude: Candidates) -> tuple[list[int], list[int]]:
    """Returns the entries by which the native module names the candidates."""

    def entries(candidates: Candidates, name: str) -> list[int]:
        if isinstance(candidates, str):
            raise invalid(name, "expected candidates, such as those of `preview_erasure`")
        return [item.entry if isinstance(item, Candidate) else item for item in candidates]

    return entries(include, "include"), entries(exclude, "exclude")
