"""The results of reading a transcript and of searching for a phrase."""

from __future__ import annotations

import base64
from dataclasses import dataclass

from candor._verify import Text
from candor._warnings import warn


@dataclass(frozen=True)
class PhraseHit:
    """The newest occurrence of a phrase in one case."""

    subject: str
    entry: int
    role: str
    """The name of the content, as `Client.read` takes it."""
    excerpt: str


@dataclass(frozen=True)
class PhraseSearch:
    """What a search for a phrase found, and what it could not search."""

    hits: list[PhraseHit]
    """One for each case that has the phrase, newest first."""
    searched: int
    """The number of records that were searched."""
    not_searched: dict[str, int]
    """The numbers of records that could not be searched completely, by reason, such as `erased`."""
    has_more: bool
    """Whether `limit` was reached before the oldest record."""


def to_texts(raw: tuple[list[tuple[str, int, str, str, str | None]], list[str]]) -> list[Text]:
    items, warnings = raw
    for message in warnings:
        warn(message)

    texts = []
    for subject, entry, label, text, encoded in items:
        data = None if encoded is None else base64.b64decode(encoded)
        texts.append(Text(subject, entry, label, text, data))
    return texts


def to_phrase_search(
    raw: tuple[list[tuple[str, int, str, str]], int, dict[str, int], bool],
) -> PhraseSearch:
    hits, searched, not_searched, has_more = raw
    return PhraseSearch([PhraseHit(*hit) for hit in hits], searched, not_searched, has_more)
