"""The digests that earlier releases stored for an input, by which it may be looked up."""

from __future__ import annotations

import contextlib
import hashlib
from typing import Any

from candor._requests import to_json
from candor._values import as_mapping, encode, encode_plain
from candor.errors import FieldError


def encode_as_released(value: Any) -> tuple[str, str]:
    """Returns the input as JSON in which nested rows have no names, and its SHA-256 digest."""
    mapping = as_mapping(value, "input_data")
    value = value if mapping is None else mapping
    if (data := encode_plain(value)) is not None:
        hashed = data
    else:
        data = hashed = encode(value, "input_data")
        if mapping is not None:
            # An input keeps the digest that the first release gave it. That release wrote `NaT`
            # and NumPy's times differently.
            with contextlib.suppress(FieldError):
                hashed = to_json(mapping, sort_keys=True)
    return data, hashlib.sha256(hashed.encode()).hexdigest()
