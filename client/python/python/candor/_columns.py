"""Reads the arguments that have one value for each row of a batch."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Set
from typing import Any

from candor._values import invalid


def is_column(value: Any) -> bool:
    return isinstance(value, Iterable) and not isinstance(value, (str, bytes))


def to_column(values: Any, name: str, length: int | None = None) -> list[Any]:
    # Iterating over a frame or a mapping would give its names.
    is_table = hasattr(type(values), "columns")
    if not is_column(values) or is_table or isinstance(values, (Mapping, Set)):
        raise invalid(name, "expected a list, an array or a series, with a value for each row")

    column = list(values)
    if length is not None and len(column) != length:
        raise invalid(name, f"has {len(column)} values for {length} rows")
    return column


def check_alignment(**arguments: Any) -> None:
    """Rows are paired by position. A pandas user expects labels, so the two must agree."""
    indexes = [(name, value.index) for name, value in arguments.items() if hasattr(value, "iloc")]
    for name, index in indexes[1:]:
        first_name, first_index = indexes[0]
        if not index.equals(first_index):
            raise invalid(
                name,
                f"has another index than `{first_name}`: align them with `.loc`, or pair them by "
                "position with `.to_numpy()`",
            )
