"""A decision in progress, which is recorded when its block or function ends."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import hashlib
import logging
import secrets
import time
from collections import deque
from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from datetime import datetime, timezone
from typing import Any

from candor._capture import Capture
from candor._requests import Identifier, OwnDigest
from candor._warnings import warn
from candor.errors import FieldError

_log = logging.getLogger("candor")

CONTENT_BYTES_MAX = 2 << 20
"""The size up to which an input or output is stored. Both must fit into a record of a spool."""

_ERROR_CHARS_MAX = 10_000

current: contextvars.ContextVar[Decision | None] = contextvars.ContextVar("decision", default=None)

Linker = Callable[[list[Identifier], Any], None]
"""Records that the decisions with these IDs concern a person."""


def current_decision() -> Decision:
    """Returns the decision that the calling code is a part of, so that it can set its members.

    Raises:
        LookupError: No function under `observe` and no `decision` block is running.
    """
    if (decision := current.get()) is None or decision._has_ended:
        raise LookupError("no decision is in progress: use `AIAuditLogger.observe` or `.decision`")
    return decision


def link_to_enclosing(linker: Linker, decision_id: Identifier, person: Any) -> None:
    """Has the decision in progress name the person of a recorded one, if that names nobody."""
    outer = current.get()
    if outer is not None and not outer._has_ended and _is_nobody(person):
        outer._link_unnamed([(linker, decision_id)])


def _is_nobody(person: Any) -> bool:
    if isinstance(person, str):
        return not person.strip()
    if isinstance(person, (list, tuple, set, frozenset)):
        return all(_is_nobody(item) for item in person)
    return person is None


class Content:
    """JSON text that is always hashed, and retained unless it gets too long."""

    def __init__(self, text: str = "") -> None:
        self.capture = Capture()
        self._digest, self._size = hashlib.sha256(), 0
        self._parts: list[str] = []
        self.append(text)

    @classmethod
    def from_value(cls, value: Any, path: str) -> Content:
        content = cls()
        content.append_value(value, path)
        return content

    def append_value(self, value: Any, path: str) -> None:
        self.append(self.capture.encode(value, path))

    def append(self, text: str) -> None:
        self._digest.update(data := text.encode())
        self._size += len(data)
        if self._size <= CONTENT_BYTES_MAX:
            self._parts.append(text)
        else:
            self._parts.clear()

    def attach(
        self, role: str, is_stored: bool, fields: dict[str, Any], contents: dict[str, str]
    ) -> None:
        """Adds the digest to a record's fields, and the text to its contents."""
        fields[f"{role}_hash"] = OwnDigest(self.digest)
        if is_stored and (text := self.text) is not None:
            contents[role] = text
        elif is_stored:
            fields["contents"] = "too-long"

    def warn_of_losses(self, role: str, is_stored: bool) -> None:
        self.capture.warn_of_losses()
        if is_stored and self.text is None:
            warn(f"the {role} has more than 2 MiB, so only its hash is recorded")

    @property
    def digest(self) -> str:
        return self._digest.hexdigest()

    @property
    def text(self) -> str | None:
        return "".join(self._parts) if self._size <= CONTENT_BYTES_MAX else None


@dataclass
class Observation:
    """What was measured about a decision."""

    input: Content | None
    output: Content | None = None
    started: datetime = field(default_factory=lambda: datetime.now(timezone.utc))
    clock: float = field(default_factory=time.perf_counter)
    latency_ms: float = 0
    status: str = "ok"
    error_type: str | None = None
    error: str | None = None

    def end(self, error: BaseException | None) -> None:
        self.latency_ms = round((time.perf_counter() - self.clock) * 1e3, 3)
        if error is None:
            return
        self.error_type = type(error).__name__
        if not isinstance(error, Exception):
            self.status = "incomplete"
            return
        is_timeout = isinstance(error, (TimeoutError, asyncio.TimeoutError))
        self.status = "timeout" if is_timeout else "error"
        try:
            self.error = str(error)[:_ERROR_CHARS_MAX].encode(errors="replace").decode()
        except Exception:
            self.error = None


# It has slots, so that assigning to a misspelt name is an error.
@dataclass(slots=True, repr=False, eq=False)
class Decision:
    """A decision that is recorded when its `with` or `async with` block ends, however it ends.

    Get one from `AIAuditLogger.decision` or `current_decision`, and set its members.
    """

    _record: Callable[[Decision, Observation], Any]
    _is_blocking: bool
    _input: Content | None
    decision_id: Identifier = field(default_factory=lambda: secrets.token_hex(12))
    trace_id: Identifier | None = None
    """Defaults to that of the enclosing decision, or else to a random ID."""
    person: Identifier | Collection[Identifier] | None = None
    """Defaults to that of the enclosing decision, even if that is set after this one has ended."""
    prediction: Any = None
    """A label or a number, which is permanent."""
    output: Any = None
    """The complete result, which is stored as erasable content."""
    confidence: float | None = None
    score: float | None = None
    human_review_required: bool = False
    fields: dict[str, Any] = field(default_factory=dict)
    """Further fields of the record, as in `Client.add`."""
    entry: Any = None
    """The `AuditEntry`, once the decision is recorded."""
    _parent: Decision | None = None
    _observation: Observation | None = None
    _has_ended: bool = False
    _linker: Linker | None = None
    _unnamed: deque[tuple[Linker, Identifier]] = field(default_factory=deque)
    """The decisions inside this one that were recorded before any person was known."""

    def __repr__(self) -> str:
        state = "recorded" if self.entry else "unconfirmed"
        return f"Decision({self.decision_id!r}, prediction={self.prediction!r}, {state})"

    def __enter__(self) -> Decision:
        self._start()
        current.set(self)
        return self

    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        self._leave()
        self._finish(error)

    async def __aenter__(self) -> Decision:
        return self.__enter__()

    async def __aexit__(self, _type: object, error: BaseException | None, _trace: object) -> None:
        self._leave()
        await self._finish_async(error)

    def _start(self) -> Observation:
        if self._observation is not None:
            raise RuntimeError("a decision can be entered only once")
        outer = current.get()
        # A task keeps the context in which it was created, and may go on to serve other persons.
        self._parent = None if outer is None or outer._has_ended else outer
        if self.trace_id is None:
            self.trace_id = secrets.token_hex(16) if self._parent is None else self._parent.trace_id
        self._observation = Observation(self._input)
        return self._observation

    def _leave(self) -> None:
        # A token would not do: a generator may leave a block in another context than it entered.
        if current.get() is self:
            current.set(self._parent)

    def _encloses(self, other: Decision | None) -> bool:
        while other is not None and other is not self:
            other = other._parent
        return other is self

    def _finish(self, error: BaseException | None) -> None:
        self._submit(self._end(error), has_failed=error is not None)

    async def _finish_async(self, error: BaseException | None) -> None:
        observation, has_failed = self._end(error), error is not None
        job = None
        if self._is_blocking:
            # The loop may not be one of `asyncio`, or may be shutting down.
            with contextlib.suppress(RuntimeError):
                loop = asyncio.get_running_loop()
                job = loop.run_in_executor(None, self._submit, observation, has_failed)
        if job is None:
            self._submit(observation, has_failed)
        elif not isinstance(error, GeneratorExit):  # A coroutine that is closed must not wait.
            await asyncio.shield(job)

    def _end(self, error: BaseException | None) -> Observation:
        observation, ancestor = self._observation or self._start(), self._parent
        observation.end(error)
        self._has_ended = True
        if observation.output is None and self.output is not None:
            observation.output = Content.from_value(self.output, "output")
        while self._stated_person() is None and ancestor is not None:
            self.person, ancestor = ancestor.person, ancestor._parent
        return observation

    def _submit(self, observation: Observation, has_failed: bool) -> None:
        try:
            self._record_and_link(observation)
        except Exception as problem:
            if not has_failed:
                raise
            # The program's own exception must reach its handlers.
            _log.error("cannot record the failed decision `%s`: %s", self.decision_id, problem)

    def _stated_person(self) -> Any:
        return self.fields.get("person") if self.person is None else self.person

    def _record_and_link(self, observation: Observation) -> None:
        unnamed = []
        if self._linker is not None and _is_nobody(self._stated_person()):
            unnamed.append((self._linker, self.decision_id))

        try:
            self.entry = self._record(self, observation)
        except FieldError:
            unnamed.clear()
            raise
        finally:
            # The inner decisions are in the ledger, whatever has become of this one.
            self._link_unnamed(unnamed)

    def _link_unnamed(self, unnamed: list[tuple[Linker, Identifier]]) -> None:
        """Links decisions to this one's person when it has ended, or else passes them outwards."""
        # Adding before the check loses nothing if another thread ends the decision in between.
        self._unnamed.extend(unnamed)
        if not self._has_ended:
            return

        waiting = []
        with contextlib.suppress(IndexError):
            while True:
                waiting.append(self._unnamed.popleft())

        person = self._stated_person()
        if _is_nobody(person):
            if self._parent is not None:
                self._parent._link_unnamed(waiting)
            return

        by_linker: dict[Linker, list[Identifier]] = {}
        for linker, decision_id in dict.fromkeys(waiting):
            by_linker.setdefault(linker, []).append(decision_id)
        for linker, decision_ids in by_linker.items():
            linker(decision_ids, person)
