"""Converts the values of real programs, including those of NumPy and pandas, to JSON.

Neither library is imported: their types are recognized by name and by their methods.
"""

from __future__ import annotations

import dataclasses
import json
import math
import numbers
from collections import deque
from collections.abc import Iterator, Mapping, MappingView, Set
from datetime import timedelta
from decimal import Decimal
from enum import Enum
from pathlib import PurePath
from typing import Any
from uuid import UUID

from candor.errors import FieldError

MAX_DEPTH = 100
_MAX_EXACT_FLOAT = 2**53


def invalid(path: str, problem: str) -> FieldError:
    """Returns the error for the value at `path`."""
    return FieldError(f"`{path}`: {problem}", "INVALID_FIELD")


def unsupported(value: Any, path: str) -> FieldError:
    """Returns the error for a value whose type has no JSON form."""
    name = type(value).__name__
    return invalid(path, f"cannot record a value of type `{name}`: convert it to a JSON type")


def simplify(value: Any, path: str) -> Any:
    """Converts the outermost level of a value.

    The result is `None` if the value is missing, and otherwise a `str`, `bool`, `int`, `float`,
    `Decimal`, `list` or `dict`.
    """
    if value is None or type(value) in (str, bool, int, list, dict):
        return value
    if isinstance(value, float):
        return None if math.isnan(value) else float(value)
    if isinstance(value, Enum):
        return simplify(value.value, path)
    if isinstance(value, str):
        return str.__str__(value)
    if isinstance(value, int):
        return int(value)
    if isinstance(value, Decimal):
        return value if value.is_finite() else None if value.is_nan() else float(value)
    if type(value).__name__ in ("NAType", "NaTType"):
        return None
    if isinstance(value, type):
        raise invalid(path, f"expected a value, not the class `{value.__name__}`")
    if getattr(getattr(value, "dtype", None), "kind", None) in ("M", "m"):
        return _simplify_numpy_time(value, path)
    return _simplify_object(value, path)


def _simplify_numpy_time(value: Any, path: str) -> Any:
    """Avoids `tolist`, which turns times with nanoseconds into integers."""
    if value.ndim > 0:
        return list(value)
    scalar = value[()]
    if str(scalar) == "NaT":
        return None
    if scalar.dtype.kind == "M":
        return str(scalar)
    return simplify(scalar.astype("timedelta64[us]").item(), path)


def _simplify_object(value: Any, path: str) -> Any:
    if isinstance(value, Mapping):
        return dict(value)
    if isinstance(value, (list, tuple, range, deque, MappingView)):
        return list(value)  # type: ignore[arg-type]
    for method in ("tolist", "item", "isoformat", "toarray", "model_dump", "as_py"):
        convert = getattr(type(value), method, None)
        # A `longdouble` or a `complex256` converts to itself.
        if callable(convert) and type(converted := convert(value)) is not type(value):
            return simplify(converted, path)
    if dataclasses.is_dataclass(value):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    if hasattr(value, "keys"):
        return dict(value)
    if isinstance(value, Set):
        return sorted(value, key=lambda item: encode(item, path))
    if isinstance(value, (UUID, PurePath)) or _is_pandas_range(value):
        return str(value)
    if isinstance(value, timedelta):
        seconds = Decimal(abs(value) // timedelta(microseconds=1)).scaleb(-6).normalize()
        return f"{'-' if value < timedelta() else ''}PT{seconds:f}S"
    if isinstance(value, numbers.Real):
        return simplify(float(value), path)
    raise unsupported(value, path)


def _is_pandas_range(value: Any) -> bool:
    kind = type(value)
    return kind.__name__ in ("Interval", "Period") and kind.__module__.startswith("pandas")


def as_mapping(value: Any, path: str) -> dict[Any, Any] | None:
    """Returns named values as a dict: a mapping, a pandas row or frame, or `(name, value)` tuples.

    Returns `None` for anything else. `dict()` alone would accept any sequence of pairs, such as an
    array with two columns.
    """
    if hasattr(value, "keys"):
        return dict(value)
    if getattr(getattr(value, "dtype", None), "kind", "O") not in ("O", "V"):
        return None
    items = list(value) if isinstance(value, Iterator) else simplify(value, path)
    if isinstance(items, dict):
        return items
    if isinstance(items, list) and all(_is_named(item) for item in items):
        named = dict(items)
        if len(named) == len(items):
            return named
    if isinstance(value, Iterator):
        raise invalid(path, "expected (name, value) tuples from an iterator: pass a list instead")
    return None


def _is_named(item: Any) -> bool:
    return type(item) is tuple and len(item) == 2 and isinstance(item[0], str)


def to_identifier(value: Any, path: str) -> str | None:
    """Converts an ID to text, so that `17`, `"17"` and the `17.0` of pandas are the same ID."""
    value = simplify(value, path)
    if value is None or isinstance(value, str):
        return value
    if isinstance(value, (bool, list, dict)):
        raise invalid(path, "expected a string, an integer or a UUID")
    if isinstance(value, float) and abs(value) >= _MAX_EXACT_FLOAT:
        raise invalid(path, "a float of this size has lost digits: pass an integer or a string")
    return str(int(value) if value == int(value) else value)


def _numpy_to_list(value: Any) -> Any:
    if getattr(getattr(value, "dtype", None), "kind", None) in ("b", "i", "u", "f", "U"):
        return value.tolist()
    raise TypeError


_encode_plain = json.JSONEncoder(allow_nan=False, sort_keys=True, default=_numpy_to_list).encode


def encode_plain(value: Any) -> str | None:
    """Encodes JSON types and numeric arrays at the speed of C, or returns `None`."""
    try:
        return _encode_plain(value)
    except (TypeError, ValueError, AttributeError, RuntimeError):
        return None


def encode(value: Any, path: str, depth: int = 0) -> str:
    """Encodes any supported value like `json.dumps(value, sort_keys=True)`.

    Raises:
        FieldError: A value is not supported. The message has its path.
    """
    if depth > MAX_DEPTH:
        raise invalid(path, "contains itself, or is nested too deeply")
    try:
        value = simplify(value, path)
        if isinstance(value, dict):
            return _encode_dict(value, path, depth)
        if isinstance(value, list):
            items = (encode(item, f"{path}[{at}]", depth + 1) for at, item in enumerate(value))
            return f"[{', '.join(items)}]"
        if isinstance(value, Decimal):
            return str(value)
        if isinstance(value, float) and math.isinf(value):
            return '"Infinity"' if value > 0 else '"-Infinity"'
        return _encode_plain(value)
    except FieldError:
        raise
    except (TypeError, ValueError, RuntimeError) as error:
        raise invalid(path, f"cannot convert the value to JSON: {error}") from error


def _encode_dict(value: dict[Any, Any], path: str, depth: int) -> str:
    names = {}
    for key in value:
        text = encode(key, path, depth + 1)
        names[key] = json.loads(text) if text.startswith('"') else text
    if len(set(names.values())) < len(names):
        raise invalid(path, "has two keys that are the same in JSON")
    try:
        keys = sorted(names)
    except TypeError:
        keys = sorted(names, key=names.__getitem__)
    members = (
        f"{_encode_plain(names[key])}: " + encode(value[key], f"{path}.{names[key]}", depth + 1)
        for key in keys
    )
    return f"{{{', '.join(members)}}}"
