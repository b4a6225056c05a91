"""Compares the documented API of the crates with the release's.

usage: api TOOL RELEASED CURRENT CRATE...
    cargo-semver-checks, and two directories with rustdoc's JSON
"""

import re
import subprocess
import sys
from collections.abc import Iterator

from .compare import unexcused
from .excuses import load_excuses

FAILURE = re.compile(
    r"^--- failure (\w+):.*?^Failed in:\n((?:  [^\n]+\n)+)", re.MULTILINE | re.DOTALL
)
LOCATION = re.compile(r",? (previously )?in (file )?\S+:\d+$")


def breaks(crate: str, report: str) -> Iterator[str]:
    """Yields `CRATE LINT ITEM` for each item in the tool's report."""
    for lint, items in FAILURE.findall(report):
        for item in items.splitlines():
            yield f"{crate} {lint} {LOCATION.sub('', item.strip())}"


def main() -> int:
    tool, released, current, *crates = sys.argv[1:]
    lines = []
    for crate in crates:
        command = [tool, "semver-checks", "--release-type", "minor"]
        command += ["--baseline-rustdoc", f"{released}/candor_{crate}.json"]
        command += ["--current-rustdoc", f"{current}/candor_{crate}.json"]
        done = subprocess.run(command, capture_output=True, text=True, check=False)

        found = list(breaks(crate, done.stdout))
        if done.returncode != 0 and not found:
            sys.exit(f"cannot compare candor-{crate}:\n{done.stdout}{done.stderr}")
        lines += found

    failures = unexcused(lines, load_excuses("api"))
    for failure in failures:
        print(f"FAILED {failure}")
    print(f"{len(crates)} crates compared: {len(failures)} failures")
    return int(bool(failures))


if __name__ == "__main__":
    sys.exit(main())
