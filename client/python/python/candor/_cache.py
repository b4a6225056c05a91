"""The methods of the verified cache, for the blocking client and for the `asyncio` client."""

from __future__ import annotations

import functools
import inspect
import json
from collections.abc import Awaitable, Callable, Coroutine
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, ParamSpec, TypeVar, cast

from candor._base import BaseClient
from candor._candor import Computation, Fields, Recorded
from candor._compute import RawAnswer, Recording, begin, computing, decode, encode, keeping
from candor._requests import (
    FieldsLike,
    Identifier,
    TimeBound,
    to_bound,
    to_bytes,
    to_fields,
    to_seconds,
    to_version,
)
from candor._warnings import warn

_Output = TypeVar("_Output")
_Parameters = ParamSpec("_Parameters")
_Successor = str | int | tuple[str, str] | None

_ALTERNATIVES_MAX = 10
"""The versions that a warning names."""


@dataclass(frozen=True)
class PastResult:
    """What the cache held for a request at a past moment."""

    state: str
    """`active`, `absent`, `expired`, `revoked`, `superseded` or `erased`. It is `not_kept` if the
    result was active, but its output has been erased or removed since."""
    version: int | None
    output: Any
    """The output, if the state is `active`."""
    caveats: list[str]
    """What this answer does not prove."""


@dataclass(frozen=True)
class Retirement:
    """What retiring a model version did."""

    recorded: Recorded
    ended: int | None
    """The number of cached results that it ended, unless the token may not count them."""
    alternatives: dict[str, int]
    """If it ended none: the versions that have results, each with their number."""


class Cache(BaseClient):
    """The cache's methods of `Client`."""

    def get_or_compute(
        self,
        fields: FieldsLike,
        compute: Callable[[], _Output],
        ttl: float | timedelta,
        *,
        refresh: bool = False,
        sealed: bool = False,
        recording: Recording = "required",
        decision: Identifier | None = None,
        person: Identifier | None = None,
    ) -> _Output:
        """Returns the verified cached output for `fields`, or else calls `compute` and caches that.

        Equal calls in this process share one computation. If another process stores its output
        first, that one is returned. An output whose words are revoked, that was erased on request,
        or whose model is retired, is returned with a warning, and is not cached.

        Args:
            fields: The cache key.
            compute: Returns a `str`, `bytes` or JSON data, which a hit has too. Whatever else a
                record takes comes back as its annotated return type, or else as JSON data.
            ttl: How long the output may be served, in seconds.
            refresh: Whether to compute a new output, which replaces the cached one.
            sealed: Whether to wait for a signed checkpoint, and not only for the commit.
            recording: With `best_effort`, the call answers even if it cannot be recorded.
            decision: The case that the output is for.
            person: The person that it is for. `recipients` lists both.

        Raises:
            CandorError: If the output was computed by then, it is the error's `output`.
        """
        connection = self._connection
        options = (refresh, sealed, recording, decision, person)
        request, begun = begin(connection, fields, ttl, *options)
        if begun is None:
            return _require_value(compute())
        if not isinstance(begun, Computation):
            return cast(_Output, decode(begun, compute))

        with computing(request, begun):
            output = _require_value(compute())
            with keeping(output):
                answer = connection.finish_computation(begun, *encode(output))
                return cast(_Output, decode(answer, compute))

    def cached(
        self,
        fields: Callable[..., FieldsLike],
        ttl: float | timedelta,
        *,
        sealed: bool = False,
        recording: Recording = "required",
        decision: Callable[..., Identifier | None] | None = None,
        person: Callable[..., Identifier | None] | None = None,
    ) -> Callable[[Callable[_Parameters, _Output]], Callable[_Parameters, _Output]]:
        """Decorates a function so that it runs through `get_or_compute`.

        `fields`, `decision` and `person` are functions, which get the arguments of each call.
        """

        def decorate(function: Callable[_Parameters, _Output]) -> Callable[_Parameters, _Output]:
            if inspect.iscoroutinefunction(function):
                raise TypeError("use `AsyncClient.cached` for a coroutine function")

            @functools.wraps(function)
            def wrapper(*args: _Parameters.args, **kwargs: _Parameters.kwargs) -> _Output:
                return self.get_or_compute(
                    fields(*args, **kwargs),
                    functools.partial(function, *args, **kwargs),
                    ttl,
                    sealed=sealed,
                    recording=recording,
                    decision=decision(*args, **kwargs) if decision else None,
                    person=person(*args, **kwargs) if person else None,
                )

            return wrapper

        return decorate

    def get_verified(self, fields: FieldsLike) -> Any:
        """Returns the verified cached result for `fields`, or `None` on a miss.

        The result is a `str` if it was stored as text, and `bytes` otherwise. Every lookup is
        recorded in the ledger.
        """
        return self._connection.get_verified(to_fields(fields))

    def set_attested(
        self,
        fields: FieldsLike,
        output: str | bytes,
        ttl: float | timedelta,
        *,
        sealed: bool = True,
    ) -> Recorded:
        """Caches `output` for `ttl` seconds, and waits until its entry is sealed.

        With `sealed=False`, it waits only for the commit. `receipt` fetches the proof later.

        If another caller was first with a different output, that one stays. The result's `conflict`
        is then true.

        Raises:
            Refused: The output is barred, or its model is retired.
        """
        call = self._connection.set_attested(
            to_fields(fields), to_bytes(output), to_seconds(ttl), sealed
        )
        return cast(Recorded, call)

    def get_as_of(
        self, fields: FieldsLike | str, time: TimeBound | None = None, *, entry: int | None = None
    ) -> PastResult:
        """Returns what was cached at a past time, or just after the entry with that `seq`.

        It needs the right `audit`, and is recorded in the ledger.
        """
        return _to_past(self._connection.get_as_of(to_target(fields), *_to_moment(time, entry)))

    def recipients(self, fields: FieldsLike | str) -> list[dict[str, Any]]:
        """Lists every call that received a cached answer, oldest first, with its `persons`."""
        return [json.loads(call) for call in self._connection.recipients(to_target(fields))]

    def revoke(self, fields: FieldsLike | str | Recorded, reason: str) -> Recorded:
        """Revokes the newest answer for `fields` or a fingerprint, or that of a case or a call.

        A case is named as `decision:ID`, and a call by its record.
        """
        return cast(Recorded, self._connection.revoke(_to_answer(fields), reason))

    def reinstate(self, fields: FieldsLike | str | Recorded, reason: str) -> Recorded:
        """Undoes the latest revocation of an answer, which is named as for `revoke`."""
        return cast(Recorded, self._connection.reinstate(_to_answer(fields), reason))

    def supersede(
        self, fields: FieldsLike | str, successor: FieldsLike | str, reason: str
    ) -> Recorded:
        """Replaces a cached result with another one, which must be cached already."""
        call = self._connection.supersede(to_target(fields), to_target(successor), reason)
        return cast(Recorded, call)

    def retire_model(
        self, model: str, version: str | int, *, successor: _Successor = None, reason: str
    ) -> Retirement:
        """Ends all cached results of a model version, bars new ones, and withdraws its approval.

        It warns if it ends no result, and raises if nothing in the ledger has that name.
        `successor` is the version that replaces it, or the name and version of another model.
        """
        models = _to_models(model, version, successor)
        return _to_retirement(self._connection.retire_model(*models, reason))

    def reinstate_model(self, model: str, version: str | int, *, reason: str) -> Recorded:
        """Lets a retired model version have cached results again. Its old ones stay ended."""
        call = self._connection.reinstate_model((model, to_version(version)), reason)
        return cast(Recorded, call)


class AsyncCache(BaseClient):
    """The cache's methods of `AsyncClient`."""

    async def get_or_compute(
        self,
        fields: FieldsLike,
        compute: Callable[[], Awaitable[_Output]],
        ttl: float | timedelta,
        *,
        refresh: bool = False,
        sealed: bool = False,
        recording: Recording = "required",
        decision: Identifier | None = None,
        person: Identifier | None = None,
    ) -> _Output:
        """See `Client.get_or_compute`. If the computing task is cancelled, another takes over."""
        connection = self._connection
        options = (refresh, sealed, recording, decision, person)
        request, lookup = begin(connection, fields, ttl, *options)
        begun = await lookup
        if begun is None:
            return cast(_Output, await _resolve(compute()))
        if not isinstance(begun, Computation):
            return cast(_Output, decode(begun, compute))

        with computing(request, begun):
            output = await _resolve(compute())
            with keeping(output):
                answer = await connection.finish_computation(begun, *encode(output))
                return cast(_Output, decode(answer, compute))

    def cached(
        self,
        fields: Callable[..., FieldsLike],
        ttl: float | timedelta,
        *,
        sealed: bool = False,
        recording: Recording = "required",
        decision: Callable[..., Identifier | None] | None = None,
        person: Callable[..., Identifier | None] | None = None,
    ) -> Callable[
        [Callable[_Parameters, Awaitable[_Output]]],
        Callable[_Parameters, Coroutine[Any, Any, _Output]],
    ]:
        """See `Client.cached`."""

        def decorate(
            function: Callable[_Parameters, Awaitable[_Output]],
        ) -> Callable[_Parameters, Coroutine[Any, Any, _Output]]:
            @functools.wraps(function)
            async def wrapper(*args: _Parameters.args, **kwargs: _Parameters.kwargs) -> _Output:
                return await self.get_or_compute(
                    fields(*args, **kwargs),
                    functools.partial(function, *args, **kwargs),
                    ttl,
                    sealed=sealed,
                    recording=recording,
                    decision=decision(*args, **kwargs) if decision else None,
                    person=person(*args, **kwargs) if person else None,
                )

            return wrapper

        return decorate

    async def get_verified(self, fields: FieldsLike) -> Any:
        """See `Client.get_verified`."""
        return await self._connection.get_verified(to_fields(fields))

    async def set_attested(
        self,
        fields: FieldsLike,
        output: str | bytes,
        ttl: float | timedelta,
        *,
        sealed: bool = True,
    ) -> Recorded:
        """See `Client.set_attested`."""
        call = self._connection.set_attested(
            to_fields(fields), to_bytes(output), to_seconds(ttl), sealed
        )
        return cast(Recorded, await call)

    async def get_as_of(
        self, fields: FieldsLike | str, time: TimeBound | None = None, *, entry: int | None = None
    ) -> PastResult:
        """See `Client.get_as_of`."""
        call = self._connection.get_as_of(to_target(fields), *_to_moment(time, entry))
        return _to_past(await call)

    async def recipients(self, fields: FieldsLike | str) -> list[dict[str, Any]]:
        """See `Client.recipients`."""
        return [json.loads(call) for call in await self._connection.recipients(to_target(fields))]

    async def revoke(self, fields: FieldsLike | str | Recorded, reason: str) -> Recorded:
        """See `Client.revoke`."""
        return cast(Recorded, await self._connection.revoke(_to_answer(fields), reason))

    async def reinstate(self, fields: FieldsLike | str | Recorded, reason: str) -> Recorded:
        """See `Client.reinstate`."""
        return cast(Recorded, await self._connection.reinstate(_to_answer(fields), reason))

    async def supersede(
        self, fields: FieldsLike | str, successor: FieldsLike | str, reason: str
    ) -> Recorded:
        """See `Client.supersede`."""
        call = self._connection.supersede(to_target(fields), to_target(successor), reason)
        return cast(Recorded, await call)

    async def retire_model(
        self, model: str, version: str | int, *, successor: _Successor = None, reason: str
    ) -> Retirement:
        """See `Client.retire_model`."""
        models = _to_models(model, version, successor)
        return _to_retirement(await self._connection.retire_model(*models, reason))

    async def reinstate_model(self, model: str, version: str | int, *, reason: str) -> Recorded:
        """See `Client.reinstate_model`."""
        call = self._connection.reinstate_model((model, to_version(version)), reason)
        return cast(Recorded, await call)


def _require_value(output: _Output) -> _Output:
    if inspect.iscoroutine(output):
        output.close()
        raise TypeError("`compute` returned a coroutine: use `AsyncClient`")
    return output


async def _resolve(output: object) -> Any:
    """A plain function has done its work by now, which is not to be thrown away."""
    return await output if inspect.isawaitable(output) else output


def to_target(fields: FieldsLike | str) -> Fields | str:
    return fields if isinstance(fields, str) else to_fields(fields)


def _to_answer(fields: FieldsLike | str | Recorded) -> Fields | str | Recorded:
    return fields if isinstance(fields, Recorded) else to_target(fields)


def _to_moment(time: TimeBound | None, entry: int | None) -> tuple[str | None, int | None]:
    if (time is None) == (entry is None):
        raise TypeError("pass either `time` or `entry`")
    return to_bound(time, "time"), entry


def _to_models(
    model: str, version: str | int, successor: _Successor
) -> tuple[tuple[str, str], tuple[str, str] | None]:
    if successor is None:
        return (model, to_version(version)), None
    name, next_version = successor if isinstance(successor, tuple) else (model, successor)
    return (model, to_version(version)), (name, to_version(next_version))


def _to_past(raw: tuple[str, int | None, RawAnswer | None, list[str]]) -> PastResult:
    state, version, output, caveats = raw
    return PastResult(state, version, None if output is None else decode(output), caveats)


def _to_retirement(raw: tuple[Recorded, int | None, list[tuple[str, int]]]) -> Retirement:
    recorded, ended, alternatives = raw
    if ended == 0:
        names = ", ".join(name for name, _ in alternatives[:_ALTERNATIVES_MAX]) or "none"
        warn(f"`{recorded.subject}` had no cached results; the versions that have some: {names}")
    return Retirement(recorded, ended, dict(alternatives))
