"""An audit logger for the decisions of one model."""

from __future__ import annotations

import contextlib
import functools
import hashlib
import math
import os
import secrets
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timezone
from typing import Any, TypeVar, overload

from candor import _recent
from candor._buffered import BufferedClient
from candor._candor import Connection, Recorded
from candor._capture import Capture
from candor._client import Client
from candor._decision import Content, Decision, Observation, link_to_enclosing
from candor._legacy import encode_as_released
from candor._models import RecordedModel
from candor._objects import is_service
from candor._observe import Observer
from candor._recorder import Policy, Recorder, number_field
from candor._requests import (
    DecidedRecord,
    Identifier,
    OwnDigest,
    Record,
    format_time,
    source_id,
    to_time,
)
from candor._retries import Bounded, digest
from candor._rules import to_rule
from candor._tables import is_large_sparse_matrix, unpack
from candor._values import (
    as_mapping,
    encode,
    invalid,
    to_identifier,
)
from candor._warnings import warn
from candor.errors import CandorWarning, OutcomeUnknown

F = TypeVar("F", bound=Callable[..., Any])


@dataclass
class AuditEntry:
    """A decision that an `AIAuditLogger` recorded."""

    decision_id: str
    trace_id: str
    model_id: str
    model_version: str
    input_hash: str
    """The SHA-256 digest of the input as JSON with sorted keys, which anybody can compute."""
    prediction: Any
    confidence: float | None
    risk_tier: str | None
    human_review_required: bool
    timestamp: float
    latency_ms: float | None
    environment: str
    recorded_input_hash: str | None = None
    """The record's field `input_hash`. Under a tenant key it is keyed, and so differs."""


class UnrecordedEntry(AuditEntry):
    """A decision that was made while recording is off. It is false."""

    def __bool__(self) -> bool:
        return False


class AIAuditLogger(Recorder):
    """Records the decisions of one model version in the ledger.

    It uses `client`, or a new `Client()` with the default configuration. With `spool`, a directory
    or a `BufferedClient`, it works in buffered mode and does not wait for the cluster.

    `risk_tier` is `low`, `medium`, `high` or `critical`. Without it, decisions have none.

    `category`, `policy` and `purpose` go into each decision that states none of its own. A policy
    is an ID, or a mapping with `id`, `version` and `outcome`. Decisions from the `environment`
    `staging` or `shadow` take no effect: they decide no case, and are not judged.

    Without a configuration it can be created and can decorate, but raises `ConfigError` in a call.
    """

    def __init__(
        self,
        model_id: str,
        model_version: str,
        risk_tier: str | None = None,
        environment: str = "production",
        *,
        client: Client | None = None,
        spool: str | os.PathLike[str] | BufferedClient | None = None,
        category: str | None = None,
        policy: Policy | None = None,
        purpose: str | None = None,
    ) -> None:
        self.category = category
        self.policy = policy
        self.purpose = purpose
        self.model_id = model_id
        self.model_version = model_version
        self.risk_tier = risk_tier
        self.environment = environment
        Recorder.__init__(self, client, spool)

    def __repr__(self) -> str:
        path = self._spool if self._open_buffer is None else self._open_buffer.spool
        spool = "" if path is None else f", spool={str(path)!r}"
        return (
            f"AIAuditLogger({self.model_id!r}, {self.model_version!r}, "
            f"risk_tier={self.risk_tier!r}, environment={self.environment!r}{spool})"
        )

    def __enter__(self) -> AIAuditLogger:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def log_decision(
        self,
        trace_id: Identifier,
        input_data: Any,
        prediction: Any,
        confidence: float | None = None,
        latency_ms: float | None = None,
        human_review_required: bool = False,
        explanation_ref: str | None = None,
        *,
        person: Identifier | Collection[Identifier] | None = None,
        store_input: bool = True,
        decision_id: Identifier | None = None,
        timestamp: datetime | float | None = None,
        deduplicate: bool = False,
        score: float | None = None,
        category: str | None = None,
        policy: Policy | None = None,
        purpose: str | None = None,
    ) -> AuditEntry:
        """Records one decision.

        It returns once a majority of the nodes has the record on disk, or in buffered mode once the
        record is in the spool. The ledger holds the digest of `input_data`. The input itself is
        stored as encrypted, erasable content, unless `store_input` is false. `person` is one ID or
        a list of them. Each is recorded as a pseudonym, which `Client.find` can search for.

        `confidence` is the probability that the prediction is right. Pass any other number that the
        model returned, such as a probability of default, as `score`.

        `category`, `policy` and `purpose` default to the logger's.

        `decision_id` defaults to a random ID. `timestamp` is an aware `datetime` or a Unix time,
        and defaults to now. `deduplicate` requires both, and works as in `Client.add_all`.

        Raises:
            OutcomeUnknown: The decision may be recorded. Repeat the call on this logger: it keeps
                the decision's ID, time and latency, and adds nothing twice.
            CandorError: Recording failed. The caller must then choose whether the decision may take
                effect.
        """
        decision, occurred = (
            to_identifier(decision_id, "decision_id"),
            to_time(timestamp, "timestamp"),
        )
        if deduplicate and (decision is None or occurred is None):
            raise invalid("deduplicate", "requires `decision_id` and `timestamp`")
        data, former_data, input_hash = _encode_input(input_data)
        fields = self._fields(trace_id, prediction, confidence, score, human_review_required)
        fields.update(
            input_hash=OwnDigest(input_hash), explanation_ref=explanation_ref, person=person
        )
        fields.update(self._context(category, policy, purpose))
        # The latency is left out, because a caller that retries often measures it again.
        call = (decision, occurred, store_input, dict(fields))
        earlier = self._unconfirmed.pop(_identify(call), None) if self._unconfirmed else None
        now = occurred or datetime.now(timezone.utc)
        attempt = earlier or (decision or secrets.token_hex(12), now, latency_ms)
        decision, occurred, latency_ms = attempt
        fields["occurred"] = format_time(occurred)
        fields.update(number_field("latency_ms", latency_ms, -math.inf, math.inf))
        if deduplicate:
            # A retry may follow an attempt of 0.6.0, which stated a risk tier if nobody had.
            former_fields = {"risk": "medium", **fields} if self.risk_tier is None else fields
            former_contents = {"input": former_data} if store_input else {}
            former = Record(decision, former_fields, contents=former_contents)
            fields["source_id"] = source_id(former)
        record = DecidedRecord(decision, fields, contents={"input": data} if store_input else {})
        try:
            recorded_hash = self._add(record, deduplicate)
        except BaseException as error:
            if earlier or isinstance(error, OutcomeUnknown):
                self._unconfirmed.remember(_identify(call), attempt)
            raise
        link_to_enclosing(self._link, decision, person)
        self._check_person(record)
        return self._entry_type(
            decision_id=decision,
            trace_id=fields["trace_id"],
            model_id=self.model_id,
            model_version=self.model_version,
            input_hash=input_hash,
            prediction=prediction,
            confidence=confidence,
            risk_tier=self.risk_tier,
            human_review_required=human_review_required,
            timestamp=occurred.timestamp(),
            latency_ms=latency_ms,
            environment=self.environment,
            recorded_input_hash=recorded_hash,
        )

    def decision(
        self,
        input_data: Any = None,
        *,
        decision_id: Identifier | None = None,
        trace_id: Identifier | None = None,
        person: Identifier | Collection[Identifier] | None = None,
        store_input: bool = True,
        store_output: bool = True,
    ) -> Decision:
        """Returns a context manager that records a decision, with its latency and any exception.

            with logger.decision(application, person=customer) as decision:
                decision.prediction = model.predict(application)

        It works with `async with` too. See `observe` for what is stored, and for errors.
        """
        content = None
        if input_data is not None:
            is_row = hasattr(input_data, "to_dict") and hasattr(input_data, "keys")
            if is_row and unpack(input_data) is None:
                input_data = dict(input_data)
            content = Content.from_value(input_data, "input_data")
        decision = self._new_decision(store_input, store_output, content)
        decision.trace_id, decision.person = to_identifier(trace_id, "trace_id"), person
        decision.decision_id = to_identifier(decision_id, "decision_id") or decision.decision_id
        return decision

    @overload
    def observe(self, function: F, /) -> F: ...

    @overload
    def observe(
        self,
        /,
        *,
        prediction: bool | Callable[[Any], Any] = False,
        person_from: str | Callable[..., Any] | None = None,
        decision_id_from: str | Callable[..., Any] | None = None,
        trace_id_from: str | Callable[..., Any] | None = None,
        ignore: Collection[str] = (),
        store_input: bool = True,
        store_output: bool = True,
    ) -> Callable[[F], F]: ...

    def observe(
        self,
        function: Callable[..., Any] | None = None,
        /,
        *,
        prediction: bool | Callable[[Any], Any] = False,
        person_from: str | Callable[..., Any] | None = None,
        decision_id_from: str | Callable[..., Any] | None = None,
        trace_id_from: str | Callable[..., Any] | None = None,
        ignore: Collection[str] = (),
        store_input: bool = True,
        store_output: bool = True,
    ) -> Any:
        """Decorates a function, coroutine or generator so that each call is recorded as a decision.

        The arguments, the result and an exception's message are erasable contents. Their digests,
        the latency, the status and an exception's type are permanent. The function can set more
        through `candor.current_decision()`.

        If recording fails, the call raises a `CandorError` instead of returning. An exception of
        the function itself is never replaced: the failure is then logged.

        Args:
            function: The function, if the decorator has no arguments.
            prediction: `True` if the result is a label to record permanently, or a function that
                derives the label from the result. For a generator, the result is its last item.
            person_from: The name of the parameter that identifies the person concerned, or a
                function that takes the same arguments and returns the ID.
            decision_id_from: The same for the decision's ID, which is otherwise random.
            trace_id_from: The same for the trace's ID.
            ignore: The names of parameters to leave out. One that looks like a credential is
                always replaced with a placeholder.
            store_input: Whether to store the arguments, or only their digest.
            store_output: Whether to store the result, or only its digest.
        """
        given = {"person": person_from, "decision_id": decision_id_from, "trace_id": trace_id_from}
        sources = {member: source for member, source in given.items() if source is not None}
        new_decision = functools.partial(self._new_decision, store_input, store_output)
        ignored = [ignore] if isinstance(ignore, str) else ignore
        observer = Observer(new_decision, prediction, sources, ignored)
        return observer.wrap if function is None else observer.wrap(function)

    def wrap(
        self,
        model: Any,
        *,
        threshold: float | None = None,
        labels: Sequence[Any] | None = None,
        rule: Callable[[Any], Any] | None = None,
        rule_name: str | None = None,
        scores_only: bool = False,
        store_input: bool = True,
        fields: Mapping[str, Any] | None = None,
    ) -> RecordedModel:
        """Wraps a fitted scikit-learn model or pipeline, so that each row is a decision.

            model = logger.wrap(pipeline, threshold=0.2)
            model.predict(X, ids=loans["id"], persons=loans["customer"])

        `predict`, `predict_proba`, `predict_log_proba` and `decision_function` return once all rows
        are recorded, and otherwise raise a `CandorError`. `ids`, which default to random ones, and
        `persons` have a value for each row. A row that repeats its ID's decision counts once.

        With `threshold` or `rule`, each of them records that decision, and `predict` returns it.
        Without, `predict` records the model's own label. The other methods return only a score, so
        they record that, as a model call, and `RecordedModel.decide` adds the decisions.

        The prediction, its probability as `confidence`, the `score` and the rule's name are
        permanent. The row is erasable content.

        Args:
            model: An object with the method `predict`.
            threshold: The score above which the second label is decided. The score is the second
                class's probability, or else the result of `decision_function` or `predict`.
            labels: The decisions up to and above the threshold. They default to the classes.
            rule: A function from one row's score to its decision. With more than two classes, it
                gets a list.
            rule_name: The text to record. It defaults to the threshold, or the function's name.
            scores_only: Whether the result of `predict` is only a score too, as a regression's is.
            store_input: Whether to store each row, or only its digest.
            fields: Further fields of every decision, such as `{"category": "loan"}`.
        """
        if isinstance(model, RecordedModel) or not hasattr(model, "predict"):
            raise invalid("model", "expected an object with `predict` that is not wrapped yet")
        if fields and "person" in fields:
            raise invalid("fields", "cannot have `person`: pass `persons` to each call")

        own_rule = to_rule(model, threshold, labels, rule, rule_name)
        if scores_only and own_rule is not None:
            raise invalid("scores_only", "cannot be combined with `threshold` or `rule`")
        return RecordedModel(model, self, store_input, dict(fields or {}), own_rule, scores_only)

    def flush(self, timeout: float | None = 30.0) -> None:
        """In buffered mode, waits until the ledger has the decisions. See `BufferedClient`."""
        if self._open_buffer is not None:
            self._open_buffer.flush(timeout)

    def close(self) -> None:
        """Closes the `BufferedClient`, if this logger created it."""
        if self._open_buffer is not None and self._owns_buffer:
            self._open_buffer.close()

    @property
    def _entry_type(self) -> type[AuditEntry]:
        # A test double of the client may lack the attribute, or have every one.
        return UnrecordedEntry if getattr(self.client, "is_disabled", None) is True else AuditEntry

    @functools.cached_property
    def _unconfirmed(self) -> Bounded[tuple[str, datetime, float | None]]:
        """The ID, time and latency of each call whose outcome is unknown."""
        return Bounded()

    def _new_decision(
        self, store_input: bool, store_output: bool, data: Content | None
    ) -> Decision:
        stored = {"input": store_input, "output": store_output}
        record = functools.partial(self._record, stored)
        return Decision(record, self.buffer is None, data, _linker=self._link)

    def _record(self, stored: dict[str, bool], decision: Decision, seen: Observation) -> AuditEntry:
        """Records a decision that has ended. `stored` says which contents to store."""
        prediction, confidence = decision.prediction, decision.confidence
        review_required = decision.human_review_required
        own = self._fields(
            decision.trace_id, prediction, confidence, decision.score, review_required
        )
        own.update(occurred=format_time(seen.started), latency_ms=seen.latency_ms)
        own.update(status=seen.status, error_type=seen.error_type, person=decision.person)
        contents: dict[str, str] = {"error": seen.error} if seen.error else {}
        for role, content in (("input", seen.input), ("output", seen.output)):
            if content is not None:
                content.attach(role, stored[role], own, contents)
        stated = {name: it for name, it in own.items() if it is not None}
        fields = {**self._context(), **decision.fields, **stated}
        record = DecidedRecord(decision.decision_id, fields, contents=contents)
        recorded_hash = self._add(record, False)
        try:
            self._check_person(record)
            _warn_of_losses(stored, seen)
            for name, value in decision.fields.items():
                if fields[name] is not value and str(fields[name]) != str(value):
                    warn(f"`decision.fields[{name!r}]` is ignored: the logger sets that field")
        except CandorWarning:
            # Warnings are errors here, but the program's own exception comes first.
            if seen.error_type is None:
                raise
        return self._entry_type(
            decision_id=to_identifier(decision.decision_id, "decision_id") or "",
            trace_id=own["trace_id"],
            model_id=self.model_id,
            model_version=self.model_version,
            input_hash=str(own.get("input_hash", "")),
            prediction=prediction,
            confidence=confidence,
            risk_tier=self.risk_tier,
            human_review_required=review_required,
            timestamp=seen.started.timestamp(),
            latency_ms=seen.latency_ms,
            environment=self.environment,
            recorded_input_hash=recorded_hash,
        )

    def _check_person(self, record: Record) -> None:
        """Compares only within this process, so that a decision costs no search."""
        connection = getattr(self.client, "_connection", None)
        if isinstance(connection, Connection):
            is_other = _recent.has_other_person(connection, record)
            _recent.remember(connection, record)
            _recent.warn_of_other_persons([record] if is_other else [])

    def _add(self, record: Record, deduplicate: bool) -> str | None:
        """Adds a record, and returns its `input_hash` as the ledger has it or will have it."""
        if self.buffer is not None:
            self.buffer.add_all([record], deduplicate=deduplicate)
            plain = record.fields.get("input_hash")
            return None if plain is None else self.client._connection.recorded_input_hash(plain)
        (outcome,) = self.client.add_all([record], sealed=False, deduplicate=deduplicate)
        return outcome.fields.get("input_hash") if isinstance(outcome, Recorded) else None


def _identify(call: tuple[str | None, datetime | None, bool, dict[str, Any]]) -> bytes:
    *arguments, fields = call
    return digest((arguments, encode(fields, "fields")))


def _warn_of_losses(stored: dict[str, bool], seen: Observation) -> None:
    for role, content in (("input", seen.input), ("output", seen.output)):
        if content is not None:
            content.warn_of_losses(role, stored[role])


def _encode_input(value: Any) -> tuple[str, str, str]:
    """Returns the input as JSON, the same as earlier releases stored it, and its SHA-256 digest."""
    if isinstance(value, Iterator) and not hasattr(value, "keys"):
        value = as_mapping(value, "input_data")

    named = unpack(value)
    if named is None and not is_service(value) and not is_large_sparse_matrix(value):
        with contextlib.suppress(TypeError, ValueError):
            named = as_mapping(value, "input_data")

    capture = Capture(is_strict=True)
    data = capture.encode(value if named is None else named, "input_data")
    capture.warn_of_losses()

    # An input that a release accepted keeps its digest, by which it may be looked up.
    if not capture.has_coordinates:
        with contextlib.suppress(TypeError, ValueError):
            return data, *encode_as_released(value)
    return data, data, hashlib.sha256(data.encode()).hexdigest()
