"""Stores a classifier's result as JSON, and restores the type that its function is annotated with.

Only an annotation decides which class is built. Nothing that is stored can name one.
"""

from __future__ import annotations

import dataclasses
import functools
import inspect
import json
import math
import sys
import types
import typing
from collections import abc
from collections.abc import Callable
from datetime import date, time
from decimal import Decimal
from enum import Enum
from pathlib import PurePath
from typing import Any
from uuid import UUID

from candor import _values
from candor._warnings import warn

_COLLECTIONS = (list, tuple, set, frozenset)


def to_json(output: object) -> str:
    """Encodes whatever a record takes."""
    return _values.encode(_with_models_dumped(output, 0), "output")


def _with_models_dumped(value: Any, depth: int) -> Any:
    """Dumps Pydantic models in the form that they validate. A decimal would return as a float."""
    if depth > _values.MAX_DEPTH:
        return value
    if hasattr(type(value), "model_dump") and hasattr(type(value), "model_validate_json"):
        return value.model_dump(mode="json", by_alias=True, round_trip=True, warnings=False)
    if isinstance(value, Decimal):
        return str(value)
    if hasattr(value, "dtype"):
        return value

    plain = _values.simplify(value, "output")
    if isinstance(plain, dict):
        return {key: _with_models_dumped(item, depth + 1) for key, item in plain.items()}
    if isinstance(plain, list):
        return [_with_models_dumped(item, depth + 1) for item in plain]
    return plain


def restore_result(data: Any, compute: Callable[..., object]) -> Any:
    """Converts JSON data to the return type of `compute`, if it states one."""
    while isinstance(compute, functools.partial):
        compute = compute.func
    function = inspect.unwrap(compute)
    if inspect.ismethod(function):
        function = function.__func__
    if not inspect.isfunction(function):
        return data

    # The annotation may name a class that is local to the enclosing function.
    scope = inspect.getclosurevars(function).nonlocals
    try:
        stated = {"return": function.__annotations__.get("return", Any)}
        holder = types.SimpleNamespace(__annotations__=stated)
        hint = typing.get_type_hints(holder, function.__globals__, scope)["return"]
        return _restore(data, hint)
    except NameError as error:
        warn(f"`{function.__qualname__}` returns JSON data, because its annotation failed: {error}")
        return data
    except (TypeError, ValueError, KeyError, ArithmeticError) as error:
        problem = f"does not fit the return type of `{function.__qualname__}`"
        raise _values.invalid("output", problem) from error


def _restore(data: Any, hint: Any) -> Any:
    hint = getattr(hint, "__supertype__", hint)
    kind = typing.get_origin(hint) or hint
    arguments = typing.get_args(hint)

    if kind in (typing.Union, types.UnionType):
        return _restore_one_of(data, arguments)
    if type(kind).__name__ == "TypeAliasType":
        return _restore(data, kind.__value__[arguments] if arguments else kind.__value__)
    if kind is Any or not isinstance(kind, type):
        return data
    if hasattr(kind, "model_validate_json"):
        return kind.model_validate_json(json.dumps(data))
    if kind.__module__ == "numpy":
        return _restore_numpy(data, kind, arguments)
    if dataclasses.is_dataclass(kind):
        return _restore_dataclass(_expect(data, dict), kind)
    if issubclass(kind, abc.Mapping):
        return _restore_mapping(_expect(data, dict), kind, arguments)
    if issubclass(kind, _COLLECTIONS) or kind in (abc.Sequence, abc.Set, abc.Iterable):
        return _restore_items(_expect(data, list), kind, arguments)
    return _restore_scalar(data, kind)


def _restore_one_of(data: Any, options: tuple[Any, ...]) -> Any:
    if type(data) in options:
        return data
    for option in options[:-1]:
        try:
            return _restore(data, option)
        except (TypeError, ValueError, KeyError, ArithmeticError):
            continue
    return _restore(data, options[-1])


def _restore_numpy(data: Any, kind: type, arguments: tuple[Any, ...]) -> Any:
    numpy = sys.modules["numpy"]
    if kind is not numpy.ndarray:
        return kind(math.nan if data is None else data)

    # The last argument of `NDArray[float32]` is `dtype[float32]`.
    stated = typing.get_args(arguments[-1]) if arguments else ()
    if stated and stated[0] in numpy.sctypeDict.values():
        return numpy.array(data, dtype=stated[0])
    array = numpy.array(data)
    # JSON has no NaN.
    return numpy.array(data, dtype=float) if array.dtype.kind == "O" else array


def _restore_dataclass(data: dict[str, Any], kind: Any) -> Any:
    hints = typing.get_type_hints(kind)
    values = {name: _restore(value, hints[name]) for name, value in data.items()}
    derived = {field.name for field in dataclasses.fields(kind) if not field.init}

    instance = kind(**{name: value for name, value in values.items() if name not in derived})
    for name in derived & values.keys():
        object.__setattr__(instance, name, values[name])
    return instance


def _restore_mapping(data: dict[str, Any], kind: type, arguments: tuple[Any, ...]) -> Any:
    if hasattr(kind, "__total__"):
        hints = typing.get_type_hints(kind)
        return {name: _restore(value, hints.get(name, Any)) for name, value in data.items()}

    key_hint, value_hint = arguments if len(arguments) == 2 else (Any, Any)
    is_encoded = key_hint in (int, float, bool)
    return {
        _restore(json.loads(key) if is_encoded else key, key_hint): _restore(value, value_hint)
        for key, value in data.items()
    }


def _restore_items(data: list[Any], kind: Any, arguments: tuple[Any, ...]) -> Any:
    if hasattr(kind, "_fields"):
        hints = typing.get_type_hints(kind)
        named = zip(kind._fields, data, strict=True)
        return kind(*(_restore(item, hints.get(name, Any)) for name, item in named))
    if kind is tuple and arguments and arguments[-1] is not ...:
        return tuple(_restore(item, hint) for item, hint in zip(data, arguments, strict=True))

    items = [_restore(item, arguments[0] if arguments else Any) for item in data]
    return kind(items) if kind in _COLLECTIONS else items


def _restore_scalar(data: Any, kind: type) -> Any:
    if kind is float:
        return math.nan if data is None else float(data)
    if issubclass(kind, (date, time)):
        return kind.fromisoformat(data)
    if issubclass(kind, (Enum, Decimal, UUID, PurePath)):
        return kind(data)
    return _expect(data, kind) if kind in (bool, str, types.NoneType) else data


def _expect(data: Any, kind: type) -> Any:
    if not isinstance(data, kind):
        raise TypeError(f"expected `{kind.__name__}`, not `{type(data).__name__}`")
    return data
