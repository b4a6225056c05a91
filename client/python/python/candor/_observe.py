"""Wraps functions, coroutines and generators so that each call is recorded as a decision."""

from __future__ import annotations

import contextlib
import functools
import inspect
import json
from collections.abc import AsyncGenerator, Callable, Collection, Generator, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from candor._decision import Content, Decision, current
from candor._values import invalid, to_identifier

Function = Callable[..., Any]


@dataclass(frozen=True)
class Observer:
    """The arguments of `AIAuditLogger.observe`."""

    new_decision: Callable[[Content], Decision]
    prediction: bool | Callable[[Any], Any]
    sources: Mapping[str, str | Function]
    """The parameter, or function of the arguments, that gives a member of `Decision`."""
    ignore: Collection[str]

    def wrap(self, function: Function) -> Any:
        if isinstance(function, (staticmethod, classmethod)):
            return type(function)(self.wrap(function.__func__))
        signature = inspect.signature(function)
        named = [source for source in self.sources.values() if isinstance(source, str)]
        for name in (*named, *self.ignore):
            if name not in signature.parameters:
                raise invalid(name, f"is not among the parameters {list(signature.parameters)}")
        begin = functools.partial(self._begin, signature)
        targets = (function, type(function).__call__)
        if any(map(inspect.isasyncgenfunction, targets)):
            wrapper = _wrap_async_generator(function, begin)
        elif any(map(inspect.isgeneratorfunction, targets)):
            wrapper = _wrap_generator(function, begin)
        elif any(map(inspect.iscoroutinefunction, targets)):
            wrapper = _wrap_coroutine(function, begin)
        else:
            wrapper = _wrap_function(function, begin)
        return functools.wraps(function)(wrapper)

    def _begin(self, signature: inspect.Signature, args: Any, kwargs: Any) -> _Call:
        bound = signature.bind(*args, **kwargs)
        bound.apply_defaults()
        # The arguments are encoded now, because the function may change them.
        content = Content("{")
        names = sorted(bound.arguments.keys() - {"self", "cls", *self.ignore})
        for position, name in enumerate(names):
            content.append(f"{', ' if position else ''}{json.dumps(name)}: ")
            content.append_value(bound.arguments[name], name)
        content.append("}")

        decision = self.new_decision(content)
        for member, source in self.sources.items():
            value = bound.arguments[source] if isinstance(source, str) else source(*args, **kwargs)
            value = value if member == "person" else to_identifier(value, member)
            if value is not None:
                setattr(decision, member, value)
        return _Call(decision, self.prediction)


class _Call:
    """One call of an observed function."""

    def __init__(self, decision: Decision, prediction: bool | Callable[[Any], Any]) -> None:
        self.decision, self._prediction = decision, prediction
        self._observation = decision._start()
        self._innermost: Decision | None = decision
        self._items: Content | None = None
        self._last: Any = None

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """Makes the decision current. Between a generator's steps, its consumer's is."""
        outer = current.get()
        current.set(self._innermost)
        try:
            yield
        finally:
            self._innermost = current.get()
            # The garbage collector may close a coroutine in the context of an unrelated task.
            if self.decision._encloses(self._innermost):
                current.set(outer)

    def returned(self, result: Any) -> None:
        if inspect.isawaitable(result) or isinstance(result, (Generator, AsyncGenerator)):
            # The work has yet to happen, so its outcome is unknown.
            self._observation.status = "incomplete"
            return
        if self.decision.output is None:
            self.decision.output = result
        self._predict(result)

    def yielded(self, item: Any) -> None:
        if self._items is None:
            self._items = Content("[")
        else:
            self._items.append(", ")
        self._items.append_value(item, "output")
        self._last = item

    def exhausted(self) -> None:
        if self._items is not None:
            self._predict(self._last)

    def end(self) -> Decision:
        """Makes a generator's items the output, unless it has set one."""
        if self._items is not None and self.decision.output is None:
            self._items.append("]")
            self._observation.output = self._items
        return self.decision

    def _predict(self, result: Any) -> None:
        if self._prediction and self.decision.prediction is None:
            derive = self._prediction
            self.decision.prediction = derive(result) if callable(derive) else result


Begin = Callable[[Any, Any], _Call]


def _wrap_function(function: Function, begin: Begin) -> Function:
    def wrapper(*args: Any, **kwargs: Any) -> Any:
        call = begin(args, kwargs)
        try:
            with call.running():
                result = function(*args, **kwargs)
            call.returned(result)
        except BaseException as error:
            call.end()._finish(error)
            raise
        call.end()._finish(None)
        return result

    return wrapper


def _wrap_coroutine(function: Function, begin: Begin) -> Function:
    async def wrapper(*args: Any, **kwargs: Any) -> Any:
        call = begin(args, kwargs)
        try:
            with call.running():
                result = await function(*args, **kwargs)
            call.returned(result)
        except BaseException as error:
            await call.end()._finish_async(error)
            raise
        await call.end()._finish_async(None)
        return result

    return wrapper


def _wrap_generator(function: Function, begin: Begin) -> Function:
    def steps(call: _Call, generator: Any) -> Generator[Any, Any, Any]:
        """Works like `yield from`, but sees each item."""
        resume, value = generator.send, None
        while True:
            try:
                with call.running():
                    item = resume(value)
            except StopIteration as stop:
                call.exhausted()
                return stop.value
            call.yielded(item)
            try:
                resume, value = generator.send, (yield item)
            except GeneratorExit:
                with call.running():
                    generator.close()
                raise
            except BaseException as error:
                resume, value = generator.throw, error

    def wrapper(*args: Any, **kwargs: Any) -> Generator[Any, Any, Any]:
        call = begin(args, kwargs)
        try:
            result = yield from steps(call, function(*args, **kwargs))
        except BaseException as error:
            call.end()._finish(error)
            raise
        call.end()._finish(None)
        return result

    return wrapper


def _wrap_async_generator(function: Function, begin: Begin) -> Function:
    async def wrapper(*args: Any, **kwargs: Any) -> AsyncGenerator[Any, Any]:
        call = begin(args, kwargs)
        try:
            generator = function(*args, **kwargs)
            resume, value = generator.asend, None
            while True:
                try:
                    with call.running():
                        item = await resume(value)
                except StopAsyncIteration:
                    call.exhausted()
                    break
                call.yielded(item)
                try:
                    resume, value = generator.asend, (yield item)
                except GeneratorExit:
                    with call.running():
                        await generator.aclose()
                    raise
                except BaseException as error:
                    resume, value = generator.athrow, error
        except BaseException as error:
            await call.end()._finish_async(error)
            raise
        await call.end()._finish_async(None)

    return wrapper
