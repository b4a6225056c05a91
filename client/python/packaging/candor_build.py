"""The build backends (PEP 517): the package with the program `candor`, and perhaps the console.

One call of Cargo builds the library and the programs. maturin would build the library with other
features than the programs have, and so compile the crates that they share a second time.
"""

import argparse
import json
import os
import shutil
import subprocess
import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import maturin  # type: ignore[import-not-found,import-untyped,unused-ignore]
from wheels import add_programs, pack

Settings = Mapping[str, Any] | None

PACKAGE = Path(__file__).resolve().parent.parent
LIBRARY = "_candor"

os.environ["MATURIN_NO_MISSING_BUILD_BACKEND_WARNING"] = "1"


class Backend:
    """Builds a wheel with the given programs."""

    class UnsupportedOperation(Exception):
        """Tells a frontend to build the wheel directly."""

    def __init__(self, *programs: str) -> None:
        self.programs = programs

    def prepare_metadata_for_build_wheel(
        self, metadata_directory: str, config_settings: Settings = None
    ) -> str:
        directory = _enter_package(metadata_directory)
        name: str = maturin.prepare_metadata_for_build_wheel(directory, config_settings)
        return name

    prepare_metadata_for_build_editable = prepare_metadata_for_build_wheel

    def build_sdist(self, sdist_directory: str, config_settings: Settings = None) -> str:
        raise self.UnsupportedOperation(
            "the program needs the whole repository: build a wheel from a clone"
        )

    def build_wheel(
        self,
        wheel_directory: str,
        config_settings: Settings = None,
        metadata_directory: str | None = None,
    ) -> str:
        directory = _enter_package(wheel_directory)
        options, others = _parse_options(config_settings)
        library, programs = self._compile(options)

        # Only maturin knows what its other options mean, such as `--compatibility`.
        if others:
            name: str = maturin.build_wheel(directory, config_settings, metadata_directory)
            add_programs(Path(directory, name), programs)
            return name

        with tempfile.TemporaryDirectory() as scratch:
            tree = Path(scratch, "wheel")
            leftovers = shutil.ignore_patterns("__pycache__", "*.so")
            shutil.copytree("python/candor", tree / "candor", ignore=leftovers)
            shutil.copy(library, tree / "candor" / f"{LIBRARY}.abi3.so")
            self.prepare_metadata_for_build_wheel(str(tree), config_settings)
            return Path(shutil.copy(pack(tree, programs), directory)).name

    def build_editable(
        self,
        wheel_directory: str,
        config_settings: Settings = None,
        metadata_directory: str | None = None,
    ) -> str:
        directory = _enter_package(wheel_directory)
        options, _ = _parse_options(config_settings)
        _, programs = self._compile(options)

        name: str = maturin.build_editable(directory, config_settings, metadata_directory)
        add_programs(Path(directory, name), programs)
        return name

    def _compile(self, options: argparse.Namespace) -> tuple[Path, list[Path]]:
        """Returns the library and the programs."""
        command = ["cargo", "build", "--locked", "--message-format", "json-render-diagnostics"]
        command += ["--profile", options.profile, "--lib"]
        command += [f"--bin={program}" for program in self.programs]
        if options.target:
            command += ["--target", options.target]

        if options.profile == "dev":
            # A trial shares the build of the demo and the tests, so it needs their features.
            command += ["--workspace"]
        else:
            command += [f"--package={name}" for name in ("candor-python", *self.programs)]

        files = {}
        for message in map(json.loads, subprocess.check_output(command).splitlines()):
            if message["reason"] == "compiler-artifact":
                file = message["executable"] or message["filenames"][0]
                files[message["target"]["name"]] = Path(file)
        return files[LIBRARY], [files[program] for program in self.programs]


def _enter_package(output_directory: str) -> str:
    """Changes to the directory in which maturin reads the metadata. Returns an absolute path."""
    output_directory = os.path.abspath(output_directory)
    os.chdir(PACKAGE)
    return output_directory


def _parse_options(config_settings: Settings) -> tuple[argparse.Namespace, list[str]]:
    """Returns the profile and the target that maturin was given, and its other options."""
    parser = argparse.ArgumentParser(allow_abbrev=False)
    parser.add_argument("--profile", default="release")
    parser.add_argument("--target")
    return parser.parse_known_args(maturin.get_maturin_pep517_args(config_settings))


without_console = Backend("candor")
with_console = Backend("candor", "candor-console")
