"""Support for names from earlier releases."""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable
from typing import Any, TypeVar, cast

F = TypeVar("F", bound=Callable[..., Any])


def keyword_alias(old: str, new: str) -> Callable[[F], F]:
    """Makes a function accept the keyword argument `old` in place of `new`.

    If both are given, `old` wins, which `dataclasses.replace` relies on.
    """

    def rename(kwargs: dict[str, Any]) -> dict[str, Any]:
        if old in kwargs:
            kwargs[new] = kwargs.pop(old)
        return kwargs

    def decorate(function: F) -> F:
        def call(*args: Any, **kwargs: Any) -> Any:
            return function(*args, **rename(kwargs))

        async def call_async(*args: Any, **kwargs: Any) -> Any:
            return await function(*args, **rename(kwargs))

        wrapper = call_async if inspect.iscoroutinefunction(function) else call
        return cast(F, functools.wraps(function)(wrapper))

    return decorate
