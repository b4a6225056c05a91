"""Checks that public constant arrays keep their lengths, which cargo-semver-checks does not.

usage: arrays BASELINE CURRENT     two files of rustdoc's JSON

The length is a part of the type, so a program that names the type breaks when an item is added.
"""

import json
import sys
from pathlib import Path


def array_lengths(file: str) -> dict[str, set[str]]:
    """Maps `NAME` or `Type::NAME` to its lengths. Modules are left out, because items can move."""
    items = json.loads(Path(file).read_text())["index"].values()

    prefixes = {}
    for item in items:
        block = item["inner"].get("impl")
        if block and "resolved_path" in block["for"]:
            owner = block["for"]["resolved_path"]["path"].rpartition("::")[2]
            prefixes.update(dict.fromkeys(block["items"], f"{owner}::"))

    lengths: dict[str, set[str]] = {}
    for item in items:
        constant = item["inner"].get("constant") or item["inner"].get("assoc_const")
        if constant and item["visibility"] == "public" and "array" in constant["type"]:
            name = prefixes.get(item["id"], "") + item["name"]
            lengths.setdefault(name, set()).add(constant["type"]["array"]["len"])
    return lengths


def main() -> int:
    baseline, current = map(array_lengths, sys.argv[1:])
    changed = [name for name, lengths in baseline.items() if lengths - current.get(name, set())]
    for name in changed:
        print(f"FAILED {name} is no longer an array of {' or '.join(baseline[name])} items")

    print(f"{len(baseline)} public arrays compared")
    return int(bool(changed))


if __name__ == "__main__":
    sys.exit(main())
