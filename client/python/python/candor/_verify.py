"""Verifies a file offline, through `candor verify`, so that both give the same verdict."""

from __future__ import annotations

import base64
import json
import os
import subprocess
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any

from candor._program import find_program
from candor.errors import FieldError, Unproven

_USAGE_ERROR = 2


@dataclass(frozen=True)
class Text:
    """One part of a message, or one other content or erasable field of a record."""

    subject: str
    entry: int
    label: str
    """The speaker, such as `User` or `Assistant`, or the name of the content or field."""
    text: str
    data: bytes | None = field(repr=False)
    """The bytes of a file, such as an image."""


@dataclass(frozen=True)
class Verdict:
    """What a file proves."""

    question: str
    answer: str
    texts: list[Text]
    """The proved texts: for each case its conversation, and then its other contents."""
    unproved_texts: list[Text]
    """The texts that the file shows on its sender's word."""
    not_covered: list[str]
    warnings: list[str]
    details: dict[str, Any] = field(repr=False)
    """The whole output of `candor verify --output json`."""


def verify(
    file: str | bytes | os.PathLike[str],
    trust: str | os.PathLike[str],
    *,
    subject: str | None = None,
    tenant: str | None = None,
    require: str | Iterable[str] = (),
    request: str | os.PathLike[str] | None = None,
    tenant_key: str | os.PathLike[str] | None = None,
) -> Verdict:
    """Verifies evidence, a report or any other file of Candor, with public keys alone.

    Args:
        file: Its path, its bytes, or the text that `Client.evidence` returned.
        trust: The path of your trust policy. Never use one that came with the file.
        subject: What the file must be about, such as `decision:loan-17`.
        tenant: The tenant that it must be about.
        require: Any of `complete`, `contents`, `issued` and `dated`.
        request: For a cached result, the path of the JSON body or the prompt that it must answer.
        tenant_key: The path of an auditor's key, which `request` needs if the tenant has keys.

    Raises:
        Unproven: The file is not proved. Its `code` is `TAMPERED`, `COULD_NOT_CHECK` or
            `POLICY_NOT_MET`.
    """
    if isinstance(file, str) and (file.startswith('{"') or "\n" in file):
        file = file.encode()
    if isinstance(require, str):
        require = [require]

    command = [str(find_program()), "verify", "--output=json", f"--trust={os.fspath(trust)}"]
    command += [f"--require={name}" for name in require]
    if subject is not None:
        command.append(f"--subject={subject}")
    if tenant is not None:
        command.append(f"--tenant={tenant}")
    if request is not None:
        command.append(f"--request={os.fspath(request)}")
    if tenant_key is not None:
        command.append(f"--tenant-key={os.fspath(tenant_key)}")

    path, data = ("-", file) if isinstance(file, bytes) else (os.path.abspath(file), b"")
    done = subprocess.run([*command, path], input=data, capture_output=True, check=False)
    message = done.stderr.decode(errors="replace").strip()
    if done.returncode == _USAGE_ERROR:
        raise FieldError(message, "INVALID_FIELD")
    if not done.stdout:
        raise Unproven(f"the verifier gave no verdict: {message}", "COULD_NOT_CHECK")

    details = json.loads(done.stdout)
    if done.returncode != 0:
        raise _failure(details)

    texts = details["contents"]["texts"]
    return Verdict(
        question=details["question"]["text"],
        answer=details["answer"],
        texts=[_text(text) for text in texts if text["proved"]],
        unproved_texts=[_text(text) for text in texts if not text["proved"]],
        not_covered=details["not_covered"],
        warnings=details["warnings"],
        details=details,
    )


def _failure(details: dict[str, Any]) -> Unproven:
    outcome = details["outcome"]
    causes = details.get("error") or "; ".join(details["causes"])
    return Unproven(f"{outcome}: {causes}", outcome.upper().replace(" ", "_"))


def _text(item: dict[str, Any]) -> Text:
    data = base64.b64decode(item["base64"]) if "base64" in item else None
    return Text(item["subject"], item["entry"], item["label"], item["text"], data)
