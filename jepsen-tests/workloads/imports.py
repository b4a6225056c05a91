"""Imports a lender's export of decisions, and then imports it again."""

from __future__ import annotations

import csv
import json
import random
import resource
from datetime import datetime, timedelta
from pathlib import Path

from .chat_call import words
from .processes import Figures, measure, processor_seconds, server

START = datetime(2026, 1, 1)


def write_export(file: Path, rows: int) -> None:
    """Writes rows of about 350 bytes, each with a person, ten features and a sentence."""
    numbers = random.Random(rows)
    with file.open("w", newline="") as out:
        table = csv.writer(out)
        for number in range(rows):
            row = {
                "decision_id": f"loan-{number}",
                "customer_id": f"customer-{numbers.randrange(rows)}",
                "timestamp": (START + timedelta(seconds=number)).isoformat() + "Z",
                "model": "credit-risk",
                "model_version": "4.2",
                "prediction": numbers.choice(["approved", "declined"]),
                "confidence": round(numbers.random(), 3),
                "comment": " ".join(words(28)),
            }
            row |= {f"feature_{index}": round(numbers.random() * 1e4, 2) for index in range(10)}
            if number == 0:
                table.writerow(row)
            table.writerow(row.values())


def children_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def measure_imports(programs: Path, folder: Path, port: int, rows: int) -> Figures:
    file = folder / "decisions.csv"
    write_export(file, rows)

    ledger = folder / "ledger"
    serve = [programs / "candor", "serve", ledger, f"--listen=127.0.0.1:{port}"]
    command = [programs / "candor", "record", "import", file, "--config", ledger, "--output=json"]
    runs = [
        ("a dry run", ["--dry-run"], "valid", rows),
        ("an import", [], "added", rows),
        ("a repeated import", [], "added", 0),
    ]

    figures = {"a row, in bytes": file.stat().st_size / rows}
    with server(port, folder / "server.log", *serve) as node:
        for name, flags, count, expected in runs:
            own_before, node_before = children_seconds(), processor_seconds(node)
            done = measure(*command, *flags)
            if json.loads(done.output)[count] != expected:
                raise RuntimeError(f"{name} should have {expected} {count} records: {done.output}")

            figures |= {
                f"{name}, in s": done.seconds,
                f"{name}: the importer's processor time, in s": children_seconds() - own_before,
                f"{name}: the node's processor time, in s": processor_seconds(node) - node_before,
                f"{name}: the importer's memory, in MiB": done.peak_mib,
            }
    return figures
