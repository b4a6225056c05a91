"""The build backend (PEP 517): maturin's, plus the program `candor`, which `candor.open` runs."""

import argparse
import json
import os
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import maturin  # type: ignore[import-not-found,import-untyped,unused-ignore]
from wheels import add_program

Settings = Mapping[str, Any] | None

os.environ["MATURIN_NO_MISSING_BUILD_BACKEND_WARNING"] = "1"

prepare_metadata_for_build_wheel = maturin.prepare_metadata_for_build_wheel
prepare_metadata_for_build_editable = maturin.prepare_metadata_for_build_editable


class UnsupportedOperation(Exception):
    """Tells a frontend to build the wheel directly."""


def build_sdist(sdist_directory: str, config_settings: Settings = None) -> str:
    raise UnsupportedOperation("the program needs the whole repository: build a wheel from a clone")


def build_wheel(
    wheel_directory: str, config_settings: Settings = None, metadata_directory: str | None = None
) -> str:
    name: str = maturin.build_wheel(wheel_directory, config_settings, metadata_directory)
    add_program(Path(wheel_directory, name), _build_program(config_settings))
    return name


def build_editable(
    wheel_directory: str, config_settings: Settings = None, metadata_directory: str | None = None
) -> str:
    name: str = maturin.build_editable(wheel_directory, config_settings, metadata_directory)
    add_program(Path(wheel_directory, name), _build_program(config_settings))
    return name


def _build_program(config_settings: Settings) -> Path:
    """Builds with the profile and for the target that maturin was given."""
    parser = argparse.ArgumentParser(allow_abbrev=False)
    parser.add_argument("--profile", default="release")
    parser.add_argument("--target")
    options, _ = parser.parse_known_args(maturin.get_maturin_pep517_args(config_settings))

    command = ["cargo", "build", "--locked", "--package", "candor", "--bin", "candor"]
    command += ["--profile", options.profile, "--message-format", "json-render-diagnostics"]
    if options.target:
        command += ["--target", options.target]

    messages = map(json.loads, subprocess.check_output(command).splitlines())
    (program,) = (message["executable"] for message in messages if message.get("executable"))
    return Path(program)
