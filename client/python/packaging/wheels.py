"""Puts Candor's programs into wheels. maturin packs a library or a program, never both.

usage: wheels.py WHEEL PROGRAM-DIRECTORY

This adds `candor` to the package's wheel, and writes the wheel of `candor-console` beside it.
"""

import shutil
import subprocess
import sys
import tempfile
from pathlib import Path


def add_programs(wheel: Path, programs: list[Path]) -> None:
    with tempfile.TemporaryDirectory() as scratch:
        _run_wheel("unpack", "--dest", scratch, wheel)
        (tree,) = Path(scratch).iterdir()
        shutil.copy(pack(tree, programs), wheel)


def write_console_wheel(wheel: Path, program: Path) -> None:
    """Takes the version and the platform from the package's wheel."""
    _, version, *_, platforms = wheel.stem.split("-")
    tags = "".join(f"Tag: py3-none-{platform}\n" for platform in platforms.split("."))

    with tempfile.TemporaryDirectory() as scratch:
        tree = Path(scratch, f"candor_console-{version}")
        metadata = tree / f"{tree.name}.dist-info"
        metadata.mkdir(parents=True)
        (metadata / "WHEEL").write_text(
            f"Wheel-Version: 1.0\nGenerator: candor\nRoot-Is-Purelib: false\n{tags}"
        )
        (metadata / "METADATA").write_text(
            "Metadata-Version: 2.4\n"
            "Name: candor-console\n"
            f"Version: {version}\n"
            "Summary: Web pages, SQL and reports for a Candor ledger\n"
            "License-Expression: Apache-2.0 OR MIT\n"
        )
        shutil.copy(pack(tree, [program]), wheel.parent)


def pack(tree: Path, programs: list[Path]) -> Path:
    """Adds scripts to an unpacked wheel, and returns the wheel that it writes beside it."""
    (metadata,) = tree.glob("*.dist-info")
    scripts = metadata.with_suffix(".data") / "scripts"
    scripts.mkdir(parents=True, exist_ok=True)
    for program in programs:
        shutil.copy(program, scripts)

    _run_wheel("pack", "--dest-dir", tree.parent, tree)
    (wheel,) = tree.parent.glob("*.whl")
    return wheel


def _run_wheel(*arguments: str | Path) -> None:
    subprocess.run([sys.executable, "-m", "wheel", *arguments], check=True)


if __name__ == "__main__":
    package, programs = map(Path, sys.argv[1:])
    add_programs(package, [programs / "candor"])
    write_console_wheel(package, programs / "candor-console")
