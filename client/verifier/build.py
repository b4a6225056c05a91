#!/usr/bin/env python3
"""Builds the browser verifier: one HTML file with the trusted core as WebAssembly inside.

It needs a Rust toolchain with the target: `rustup target add wasm32-unknown-unknown`.
"""

import argparse
import base64
import hashlib
import os
import subprocess
import sys
from pathlib import Path
from string import Template

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
TARGET = "wasm32-unknown-unknown"
PROFILE = "wasm"


def has_target() -> bool:
    command = ["rustc", "--print", "target-libdir", "--target", TARGET]
    return Path(subprocess.check_output(command, text=True, cwd=ROOT).strip()).is_dir()


def compile_module(directory: Path) -> bytes:
    """Compiles without local paths or flags, so that one compiler always gives the same bytes."""
    cargo_home = os.environ.get("CARGO_HOME", Path.home() / ".cargo")
    flags = [f"--remap-path-prefix={cargo_home}=cargo", f"--remap-path-prefix={ROOT}=candor"]
    environment = {**os.environ, "CARGO_ENCODED_RUSTFLAGS": "\x1f".join(flags)}
    environment.pop("RUSTC_WORKSPACE_WRAPPER", None)
    command = ["cargo", "build", "--locked", "--package", "candor-verifier", "--profile", PROFILE]
    command += ["--target", TARGET, "--target-dir", str(directory)]
    subprocess.run(command, cwd=ROOT, env=environment, check=True)
    return (directory / TARGET / PROFILE / "candor_verifier.wasm").read_bytes()


def source_hash(text: str) -> str:
    """Returns the name under which a content security policy allows an inline script or style."""
    return "sha256-" + base64.b64encode(hashlib.sha256(text.encode()).digest()).decode()


def assemble(module: bytes) -> bytes:
    style, script, page = (
        (HERE / "page" / name).read_text(encoding="utf-8")
        for name in ("style.css", "script.js", "index.html")
    )
    # The module is part of the script, so that the script's hash covers it too.
    script = f'"use strict";\nconst MODULE = "{base64.b64encode(module).decode()}";\n{script}'
    hashes = {"style_hash": source_hash(style), "script_hash": source_hash(script)}
    return Template(page).substitute(style=style, script=script, **hashes).encode()


def main() -> int:
    target = ROOT / os.environ.get("CARGO_TARGET_DIR", "target")
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "out", type=Path, nargs="?", default=target / "candor-verify.html", help="the file to write"
    )
    out: Path = parser.parse_args().out
    if not has_target():
        print(f"error: rustc lacks the target: run `rustup target add {TARGET}`", file=sys.stderr)
        return 1
    # A directory of its own, because the compiler may differ from that of the other builds.
    page = assemble(compile_module(target / "verifier"))
    out.write_bytes(page)
    print(f"{hashlib.sha256(page).hexdigest()}  {out}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
