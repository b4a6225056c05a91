"""Reads the attributes of a program's own objects, and tells data from clients and credentials."""

from __future__ import annotations

import contextlib
import dataclasses
import re
import sys
from collections.abc import Mapping
from types import MemberDescriptorType
from typing import Any

from candor._candor import is_credential

_SERVICE_METHODS = (
    "__aenter__",
    "__anext__",
    "__call__",
    "__enter__",
    "__next__",
    "connect",
    "execute",
    "fit",
    "invoke",
    "predict",
    "request",
)
_SERVICE_NAME = re.compile(
    r"(API|Api|Auth|Client|Config|Configuration|Connection|Credentials?|Engine|Key|Logger|Pool"
    r"|Secret|Service|Session|Settings)$"
)
_SECRET_NAME = re.compile(
    r"passw(or)?d|passphrase|secret(?!ar)|credential|authorization|cookie|apikey"
    r"|conn(ection)?_?str|token$|(^|_)(auth|bearer|dsn|environ|headers|jwt|keys?|pass|pin|pwd?)$"
)
_SECRET_TEXT = re.compile(
    r"://[^/@\s:]*:[^/@\s]+@|^Bearer \S+$|^sk-\S+$|PRIVATE KEY-"
    r"|(?i:password|pwd|secret|token|key|sig|signature)=\S"
)
_WORD_BOUNDARY = re.compile(r"(?<=[a-z])(?=[A-Z])|[- ]")


@dataclasses.dataclass(frozen=True)
class Omitted:
    """Stands for an attribute that is not read."""

    reason: str


def is_service(value: Any) -> bool:
    """Whether an object does work, as a client or a model does, and so may hold credentials."""
    kind = type(value)
    is_declared_data = (
        isinstance(value, (Mapping, str, int, float, list, tuple))
        or dataclasses.is_dataclass(kind)
        or any(hasattr(kind, name) for name in ("__mapper__", "__members__", "model_dump"))
        or any(hasattr(kind, name) for name in ("__fspath__", "tolist"))
    )
    if is_declared_data:
        return False

    is_like_mapping = hasattr(kind, "keys") and hasattr(kind, "__getitem__")
    return any(
        (_SERVICE_NAME.search(base.__name__) and not is_like_mapping)
        or any(callable(vars(base).get(name)) for name in _SERVICE_METHODS)
        for base in kind.__mro__
    )


def is_secret_name(name: object) -> bool:
    if not isinstance(name, str):
        return False
    return _SECRET_NAME.search(_WORD_BOUNDARY.sub("_", name).lower()) is not None


def is_secret_text(text: str) -> bool:
    return _SECRET_TEXT.search(text) is not None


def has_credential(name: object, value: object) -> bool:
    """Whether a dict's member or an argument is one. This asks for more than `is_secret_name`."""
    if not isinstance(value, str):
        return False
    return is_credential(str(name).encode(errors="replace"), value.encode(errors="replace"))


def attributes(value: Any) -> dict[str, Any] | None:
    """Returns what an object stores, or `None` if none of it is public. It runs no property."""
    kind = type(value)
    is_standard = kind.__module__.partition(".")[0] in sys.stdlib_module_names
    if is_standard and not kind.__name__.endswith("Namespace"):
        return None

    stored = _stored_attributes(value)
    if "_sa_instance_state" in stored:
        return _orm_attributes(stored)

    named = {}
    for name, member in stored.items():
        public_name = name.rpartition("__")[2].lstrip("_")
        if not name.startswith("_"):
            named[name] = member
        elif isinstance(getattr(kind, public_name, None), property):
            named[public_name] = member
        elif not name.endswith("__"):
            named[name] = Omitted("private")
    return None if all(isinstance(member, Omitted) for member in named.values()) else named


def _stored_attributes(value: Any) -> dict[str, Any]:
    stored = dict(getattr(value, "__dict__", {}))
    for base in type(value).__mro__:
        for name, slot in vars(base).items():
            if isinstance(slot, MemberDescriptorType):
                with contextlib.suppress(AttributeError):  # The slot is empty.
                    stored[name] = slot.__get__(value)
    return stored


def _orm_attributes(stored: dict[str, Any]) -> dict[str, Any]:
    """Returns the columns of a SQLAlchemy object, without a query."""
    state = stored["_sa_instance_state"]
    missing = Omitted("not loaded") if state.has_identity else None
    named = {column.key: stored.get(column.key, missing) for column in state.mapper.column_attrs}
    named.update({name: member for name, member in stored.items() if not name.startswith("_")})

    # Relationships lead to other persons' rows, which erasing those persons would not find here.
    for relationship in state.mapper.relationships:
        if named.get(relationship.key):
            named[relationship.key] = Omitted("relationship")
    return named
