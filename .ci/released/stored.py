"""Prints the entries of a page's ledgers, with the contents of their records, as one JSON list.

It runs as the last example of each page, and uses only what the release had.
"""

import json
import subprocess
import tempfile
import time
from pathlib import Path
from typing import Any

import candor

CONTENTS_MAX = 300
"""Each read is itself recorded, so a page that imports thousands of rows would take minutes."""


def run(*arguments: str) -> str:
    return subprocess.run(["candor", *arguments], capture_output=True, text=True, check=True).stdout


def export(client: candor.Client, config: str) -> list[Any]:
    # Once this record is sealed, so is everything before it.
    barrier = client.add("barrier", {"model": "barrier"})
    with tempfile.TemporaryDirectory() as directory:
        run(
            "prove",
            "range",
            "--config",
            config,
            "--to",
            str(barrier.seq),
            "--out",
            f"{directory}/export",
        )
        lines = Path(directory, "export/entries.jsonl").read_bytes().splitlines()

    return [
        entry
        for entry in map(json.loads, lines)
        if entry.get("tenant") == client.tenant and entry["subject"] != "decision:barrier"
    ]


def settled_entries(client: candor.Client, config: str) -> list[Any]:
    """Waits until the page's gateways, which record in the background, add nothing more."""
    entries = export(client, config)
    while True:
        time.sleep(1)
        later = export(client, config)
        if len(later) == len(entries):
            return entries
        entries = later


def read_content(client: candor.Client, seq: int, role: str) -> Any:
    try:
        content = client.read(seq, role)
    except candor.CandorError as error:
        return {"unreadable": error.code}

    text = content if isinstance(content, str) else content.decode(errors="backslashreplace")
    try:
        return json.loads(text)
    except ValueError:
        return text


def stored_entries(config: str) -> list[Any]:
    client = candor.Client(config=config)
    entries = settled_entries(client, config)

    with_contents = [entry for entry in entries if "content" in entry["body"]]
    with_contents.sort(key=lambda entry: entry["subject"])
    for entry in with_contents[:CONTENTS_MAX]:
        for role, content in entry["body"]["content"].items():
            content["value"] = read_content(client, entry["seq"], role)
    return entries


def main() -> None:
    # A page without the development cluster makes ledgers of its own.
    configs = list(Path().glob(".candor-dev/client.toml")) or sorted(Path().glob("*/client.toml"))
    print(json.dumps([entry for config in configs for entry in stored_entries(str(config))]))


if __name__ == "__main__":
    main()
