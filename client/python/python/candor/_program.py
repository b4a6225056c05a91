"""Finds the `candor` executable, which serves a local ledger and verifies files."""

from __future__ import annotations

import contextlib
import importlib.metadata
import os
import shutil
from pathlib import Path

from candor.errors import ConfigError


def find_program() -> Path:
    """Prefers the program of this package's wheel: a notebook's `PATH` often lacks it."""
    directories = []
    with contextlib.suppress(importlib.metadata.PackageNotFoundError):
        files = importlib.metadata.files("candor") or []
        directories += [os.path.dirname(file.locate()) for file in files if file.name == "candor"]

    # `pip install --target` moves the scripts here without updating the list of files.
    directories.append(str(Path(__file__).parent.parent / "bin"))

    program = shutil.which("candor", path=os.pathsep.join([*directories, *os.get_exec_path()]))
    if program is None:
        raise ConfigError(
            "this call needs the program `candor`: reinstall this package with pip, or put "
            "the program on the PATH",
            "CONFIG",
        )
    return Path(program).absolute()
