"""Reads the names and values of rows and frames, without importing their libraries."""

from __future__ import annotations

import math
from collections.abc import Iterable
from typing import Any

# Written out, a matrix with more cells would be too long to store, and may not fit into memory.
_DENSE_CELLS_MAX = 400_000


def unpack(value: Any) -> dict[Any, Any] | list[Any] | None:
    """Returns a row's values or a frame's columns by name, and `None` for other values."""
    # Attributes are looked up on the class, because rows and proxies answer to any name.
    kind = type(value)
    if hasattr(kind, "_fields") and hasattr(kind, "_asdict"):  # named tuples, SQLAlchemy
        return by_name(value._fields, value)
    if kind.__module__ == "sqlite3" and hasattr(kind, "keys"):
        return by_name(value.keys(), value)
    if hasattr(kind, "itertuples"):
        return _unpack_pandas_frame(value)
    if hasattr(kind, "iloc") and _has_labels(value.index):
        return by_name(value.index, value.tolist())
    if hasattr(kind, "iter_rows") and hasattr(kind, "get_columns"):  # Polars
        return by_name(value.columns, value.get_columns())
    if kind.__module__.startswith("polars.") and hasattr(kind, "to_list"):
        return list(value.to_list())
    if hasattr(kind, "to_pydict") and hasattr(kind, "column_names"):  # Arrow
        return by_name(value.column_names, value.columns)
    if hasattr(kind, "to_pylist"):
        return list(value.to_pylist())
    if hasattr(kind, "dtype") and (names := getattr(value.dtype, "names", None)):  # NumPy
        return {name: value[name] for name in names}
    return None


def is_large_sparse_matrix(value: Any) -> bool:
    return hasattr(type(value), "tocoo") and math.prod(value.shape) > _DENSE_CELLS_MAX


def to_coordinates(matrix: Any) -> dict[str, Any]:
    """Returns the cells of a sparse matrix that are not zero, in one order for all formats."""
    cells = matrix.tocoo(copy=True)
    cells.sum_duplicates()
    cells.eliminate_zeros()
    return {"shape": cells.shape, "row": cells.row, "col": cells.col, "data": cells.data}


def _unpack_pandas_frame(frame: Any) -> dict[Any, Any] | list[Any]:
    is_index_a_column = all(name in frame.columns for name in frame.index.names)
    if _has_labels(frame.index) and not is_index_a_column:
        frame = frame.reset_index(allow_duplicates=True)
    return by_name(frame.columns, (column.tolist() for _, column in frame.items()))


def _has_labels(index: Any) -> bool:
    """Integers without a name only count the rows."""
    return len(index) > 0 and (index.name is not None or index.dtype.kind not in "iu")


def by_name(names: Iterable[Any], values: Iterable[Any]) -> dict[Any, Any] | list[Any]:
    """Returns a list with a dict for each value if a name repeats, as after a join."""
    pairs = list(zip(names, values, strict=True))
    named = dict(pairs)
    return named if len(named) == len(pairs) else [{name: value} for name, value in pairs]
