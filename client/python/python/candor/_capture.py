"""Encodes a decision's input or output with its names, and notes what it cannot keep.

The result is erasable content. Fields may be permanent, so `_values` opens no object for them.
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import MappingView, Set
from typing import Any

from candor._objects import (
    Omitted,
    attributes,
    has_credential,
    is_secret_name,
    is_secret_text,
    is_service,
)
from candor._tables import is_large_sparse_matrix, to_coordinates, unpack
from candor._values import MAX_DEPTH, encode, encode_plain, invalid, simplify, unsupported
from candor._warnings import warn
from candor.errors import FieldError

_SCALARS = frozenset({type(None), bool, int, float, str})

# An object can refer to most of a program's memory, and to the same parts by many paths.
_REACHED_VALUES_MAX = 50_000

_LISTED_LOSSES_MAX = 8


class Capture:
    """Converts values to JSON. With `is_strict`, one of an unsupported type is a `FieldError`."""

    def __init__(self, *, is_strict: bool = False) -> None:
        self.has_coordinates = False
        """Whether a sparse matrix was too large to write out."""
        self._is_strict = is_strict
        self._losses: list[str] = []
        self._ancestors: set[int] = set()
        self._has_cycle = False
        self._reached = 0

    def encode(self, value: Any, path: str) -> str:
        self._reached = 0
        self._has_cycle = False
        # An argument of `observe` has its name only in the path.
        if has_credential(path.rpartition(".")[2], value):
            return json.dumps(self._omit(path, "secret"))
        try:
            plain = self._convert(value, path, False)
            return encode_plain(plain) or encode(plain, path)
        except Exception:
            if self._is_strict:
                raise
            return json.dumps(self._omit(path, type(value).__qualname__))

    def warn_of_losses(self) -> None:
        if self._losses:
            warn(
                f"only a placeholder is recorded for {', '.join(self._losses)}: pass the values "
                "that matter as a dict, under names that suggest no credential, or leave an "
                "argument of `observe` out with `ignore`"
            )

    def _convert(self, value: Any, path: str, is_in_object: bool) -> Any:
        """`is_in_object` says that the caller did not pass this value as data."""
        if is_in_object and isinstance(value, str) and is_secret_text(value):
            return self._omit(path, "secret")
        if type(value) in _SCALARS:
            return value
        if isinstance(value, Omitted):
            return self._omit(path, value.reason)

        if id(value) in self._ancestors or len(self._ancestors) >= MAX_DEPTH:
            if self._is_strict and not is_in_object:
                raise invalid(path, "contains itself, or is nested too deeply")
            self._has_cycle = True
            return self._omit(path, "cycle" if id(value) in self._ancestors else "too deep")

        self._ancestors.add(id(value))
        try:
            return self._convert_members(value, path, is_in_object)
        except Exception as error:
            if is_in_object or not self._is_strict:
                return self._describe(value, path)
            if isinstance(error, FieldError):
                raise
            raise invalid(path, f"cannot convert the value to JSON: {error}") from error
        finally:
            self._ancestors.remove(id(value))

    def _convert_members(self, value: Any, path: str, is_in_object: bool) -> Any:
        members, is_object = self._open(value, path)
        if not isinstance(members, (dict, list)):
            return members

        if is_in_object or self._has_cycle:
            self._reached += len(members)
            if self._reached > _REACHED_VALUES_MAX:
                return self._omit(path, "too large")

        is_in_object = is_in_object or is_object
        if isinstance(members, dict):
            # The keys of a mapping may be personal data, and warnings end up in logs.
            shows_names = is_object or (self._is_strict and not is_in_object)
            return self._convert_named(members, path, is_in_object, shows_names)

        items = members
        if is_in_object or not _SCALARS.issuperset(map(type, members)):
            items = [
                self._convert(item, f"{path}[{position}]", is_in_object)
                for position, item in enumerate(members)
            ]
        if _is_unordered(value):
            return sorted(items, key=lambda item: encode(item, path))
        return items

    def _convert_named(
        self, members: dict[Any, Any], path: str, is_in_object: bool, shows_names: bool
    ) -> dict[Any, Any]:
        converted = {}
        for name, member in members.items():
            member_path = f"{path}.{name}" if shows_names else f"{path}[]"
            is_secret_attribute = is_in_object and member is not None and is_secret_name(name)
            if is_secret_attribute or has_credential(name, member):
                converted[name] = self._omit(member_path, "secret")
            else:
                converted[name] = self._convert(member, member_path, is_in_object)
        return converted

    def _open(self, value: Any, path: str) -> tuple[Any, bool]:
        """Converts the outermost level, and says whether that took an object's attributes."""
        if type(value) in (dict, list):
            return value, False
        if is_large_sparse_matrix(value):
            self.has_coordinates = True
            return to_coordinates(value), False
        if (table := unpack(value)) is not None:
            return table, False
        if _is_unordered(value):
            return list(value), False
        if is_service(value):
            raise unsupported(value, path)

        try:
            return simplify(value, path), False
        except FieldError:
            if (named := attributes(value)) is None:
                raise
            return named, True

    def _describe(self, value: Any, path: str) -> str:
        """Names only the type, because the `repr` of a connection may have its password."""
        placeholder = self._omit(path, type(value).__qualname__)
        if isinstance(value, (bytes, bytearray)):
            return f"<{len(value)} bytes, sha256:{hashlib.sha256(value).hexdigest()}>"
        return placeholder

    def _omit(self, path: str, reason: str) -> str:
        if len(self._losses) < _LISTED_LOSSES_MAX:
            # Without positions, repeated calls give the same warning, which Python shows once.
            place = re.sub(r"\[\d+]", "[]", path)
            loss = f"`{place}` ({reason})"
            if loss not in self._losses:
                self._losses.append(loss)
        return f"<{reason}>"


def _is_unordered(value: Any) -> bool:
    return isinstance(value, Set) and not isinstance(value, MappingView)
