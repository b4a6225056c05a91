"""Warns of probable mistakes, at the line of the program that made them."""

from __future__ import annotations

import functools
import os
import sys
import warnings
from collections.abc import Iterable

from candor._candor import field_warnings
from candor.errors import CandorWarning

_PACKAGE = os.path.dirname(__file__) + os.sep


def warn(message: str) -> None:
    """Attributes a warning to the nearest caller outside this package."""
    frame, level = sys._getframe(), 1
    while frame.f_back is not None and frame.f_code.co_filename.startswith(_PACKAGE):
        frame, level = frame.f_back, level + 1
    warnings.warn(message, CandorWarning, stacklevel=level)


def check_names(kind: str, schema: str, names: Iterable[object]) -> None:
    """Warns of the names that are one typo from a field of the schema."""
    for message in _typos(kind, schema, tuple(names)):
        warn(message)


@functools.lru_cache(maxsize=256)
def _typos(kind: str, schema: str, names: tuple[object, ...]) -> list[str]:
    return field_warnings(kind, schema, [name for name in names if isinstance(name, str)])
