"""Records the rows of one call of a wrapped model, except those that the ledger has already."""

from __future__ import annotations

import dataclasses
import hashlib
from collections.abc import Sequence
from datetime import datetime, timedelta, timezone
from typing import NamedTuple

from candor import _recent
from candor._candor import Draft, Recorded
from candor._decision import link_to_enclosing
from candor._recorder import Recorder
from candor._requests import Record, format_time, to_record
from candor._values import encode, invalid
from candor.errors import CandorError

RUN = "candor_run"

# Up to 0.6.0, it marked a label that the program never got.
UNRETURNED = "candor_unreturned"

# One request, so that an outage costs one timeout.
_BATCH_SIZE = 256

# A later repeat is recorded, as it shows that the model is still in use. Readers count it once.
_SKIPPED_WITHIN = timedelta(days=1)


class Precedent(NamedTuple):
    latest: Recorded | None = None
    """The case's latest record of that kind."""
    is_repeat: bool = False
    has_other_person: bool = False


class Run:
    """The records of one call. Nothing is sent unless all of them are valid."""

    def __init__(self, logger: Recorder, records: Sequence[Record]) -> None:
        self._logger = logger
        self._connection = logger.client._connection
        self._records = records
        self._started = datetime.now(timezone.utc)
        self._digest = self._identify()
        self.id = f"{self._started:%Y-%m-%d}-{self._digest}"
        self._drafts = self._convert()
        self._skipped: dict[int, Recorded] = {}
        """For each row that is left out, the record that it would repeat."""

    def find_precedents(self, *, are_known: bool = False) -> list[Precedent] | None:
        """Returns `None` in buffered mode, which never waits, and without the right `read`."""
        if self._logger.buffer is not None:
            return None

        are_known = are_known or any(
            _recent.is_known(self._connection, row) for row in self._records
        )
        found = self._connection.precedents(self._drafts, are_known)
        return [Precedent(*item) for item in found] or None

    def compare(self) -> None:
        """Leaves out the repeats, and warns of IDs that belong to other persons."""
        precedents = self.find_precedents() or [
            Precedent(has_other_person=_recent.has_other_person(self._connection, record))
            for record in self._records
        ]
        pairs = zip(self._records, precedents, strict=True)
        _recent.warn_of_other_persons([record for record, found in pairs if found.has_other_person])

        own_id = self.id
        oldest = format_time(self._started - _SKIPPED_WITHIN)
        for position, found in enumerate(precedents):
            if found.latest is None or not found.is_repeat:
                continue

            stored = found.latest.fields
            if str(stored.get(RUN)).endswith(self._digest):
                self.id = stored[RUN]
            if found.latest.time > oldest and UNRETURNED not in stored:
                self._skipped[position] = found.latest

        if self.id != own_id:
            self._drafts = self._convert()

    def send(self) -> None:
        # Retracting the run that recorded them must not take what this one has decided too.
        skipped = self._skipped.values()
        if repeats := [record.seq for record in skipped if record.fields.get(RUN) != self.id]:
            self._connection.note_repeats(self.id, repeats)

        total = len(self._records)
        for start in range(0, total, _BATCH_SIZE):
            batch = range(start, min(start + _BATCH_SIZE, total))
            try:
                self._add([self._drafts[row] for row in batch if row not in self._skipped])
            except CandorError as error:
                message = f"recording stopped after at least {start} of {total} rows: {error}"
                raise type(error)(message, error.code, error.fault, error.request_id) from None
            finally:
                # Even after an error, some may be in the ledger, where an erasure must find them.
                for record in self._records[start : batch.stop]:
                    _recent.remember(self._connection, record)
                    link_to_enclosing(self._logger._link, record.subject, record.fields["person"])

    def _identify(self) -> str:
        """The same call gets the same ID, so that one retraction covers all attempts at it."""
        digest = hashlib.sha256()
        for record in self._records:
            fields = {**record.fields, "output_hash": None, UNRETURNED: None}
            digest.update(encode([record.subject, fields], "fields").encode())

        # It covers persons and inputs, so it is keyed as they are.
        return str(self._connection.recorded_input_hash(digest.hexdigest()))[-16:]

    def _convert(self) -> list[Draft]:
        is_buffered = self._logger.buffer is not None
        shared = {"occurred": format_time(self._started), RUN: self.id}
        drafts = []
        for position, row in enumerate(self._records):
            record = dataclasses.replace(row, fields={**row.fields, **shared})
            draft = to_record(
                self._connection, record, False, unique=is_buffered, permanent="score"
            )
            if problem := draft.find_problem():
                raise invalid("X", f"the row at position {position} is invalid: {problem}")
            drafts.append(draft)
        return drafts

    def _add(self, drafts: list[Draft]) -> None:
        if self._logger.buffer is not None:
            self._logger.buffer._append(drafts, deduplicate=False)
        else:
            self._logger.client._add_drafts(drafts, deduplicate=False)
