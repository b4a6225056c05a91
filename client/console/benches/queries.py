"""Compares the console with DuckDB on every saved query and on case lookups, at 3M records.

Start `candor dev`, set `$CANDOR_CONFIG` to its `client.toml`, and import synthetic records. The
nodes ingest a few thousand per second:

    python client/console/benches/queries.py > records.jsonl
    candor record import records.jsonl

Then run the benchmark. The console first replicates the ledger into the directory:

    python client/console/benches/queries.py target/release/candor-console DIR
"""

from __future__ import annotations

import atexit
import json
import random
import re
import subprocess
import sys
import time
import urllib.parse
import urllib.request
from collections.abc import Callable
from pathlib import Path

import duckdb

CASES = 1_000_000
# The person in the first case.
PERSON = f"p-{random.Random(7).randrange(100_000)}"
ROUNDS = 3
CASE_LOOKUPS = 50
# The number of rows that a page fetches.
PAGE_ROWS = 1_000

KINDS = {
    "calls": "inference",
    "decisions": "decision",
    "holds": "hold",
    "lifecycle": "model",
    "outcomes": "outcome",
    "reviews": "review",
}


def generate_records() -> None:
    """Prints a call, a decision and an outcome or review for each case."""
    rng = random.Random(7)
    for at in range(CASES):
        model = {"model": f"model-{at % 5}", "model_version": str(at // 200_000)}
        common = {
            "decision": f"d-{at}",
            "person": f"p-{rng.randrange(100_000)}",
            **model,
        }
        call = {
            "kind": "inference",
            "latency_ms": 50 + rng.randrange(3_000),
            "status": "error" if rng.random() < 0.005 else "ok",
            "source": "gw-1",
            "source_seq": at + 1,
            "tokens_input": rng.randrange(900),
            "tokens_output": rng.randrange(400),
        }
        decision = {
            "kind": "decision",
            "category": f"c{at % 7}",
            "prediction": "approved" if rng.random() < 0.7 else "declined",
            "confidence": rng.randrange(1_000) / 1_000,
            "review_required": at % 10 == 0,
        }
        after = {"kind": "outcome", "decision": f"d-{at}", "action": "notified"}
        if at % 10 == 0:
            action = "override" if rng.random() < 0.1 else "confirm"
            after |= {"kind": "review", "reviewer": f"u-{at % 13}", "action": action}
        for record in (common | call, common | decision, after):
            print(json.dumps(record))


def median_ms(call: Callable[[], object], rounds: int = ROUNDS) -> float:
    """Returns the median duration of a call, in milliseconds."""
    times = []
    for _ in range(rounds):
        started = time.monotonic()
        call()
        times.append((time.monotonic() - started) * 1_000)
    return sorted(times)[rounds // 2]


def start_console(console: list[str]) -> Callable[[str], bytes]:
    """Starts the web console, signs in, and returns a function that fetches a page."""
    served = [*console, "serve", "--listen", "127.0.0.1:0", "--link"]
    serving = subprocess.Popen(served, stderr=subprocess.PIPE, text=True)
    atexit.register(serving.terminate)
    link = None
    while not link:
        line = serving.stderr.readline()
        if not line:
            sys.exit("the console exited")
        link = re.search(r"(http://[^/]*)/sign-in\?code=\w+", line)
    browser = urllib.request.build_opener(urllib.request.HTTPCookieProcessor())
    browser.open(link[0]).read()
    return lambda path: browser.open(link[1] + path).read()


def benchmark(program: str, folder: Path) -> None:
    """Prints the median latencies."""
    console = [program, "--folder", str(folder)]
    subprocess.run([*console, "follow", "--once"], check=True)
    duck = duckdb.connect()
    duck.execute(f"CREATE VIEW entries AS SELECT * FROM '{folder}/segments/*.parquet'")
    for view, kind in KINDS.items():
        duck.execute(f"CREATE VIEW {view} AS SELECT * FROM entries WHERE kind = '{kind}'")
    duck.execute("CREATE VIEW copy AS SELECT 0 AS first_entry, MAX(time) AS sealed FROM entries")
    duck.execute("CREATE TABLE expired_numbers (source VARCHAR, numbers BIGINT)")
    duck.execute(
        "CREATE MACRO field(line, path) AS json_extract_string(line, '$.body.record.' || path)"
    )
    facts = "SELECT COUNT(*), MIN(time)::VARCHAR, MAX(time)::VARCHAR FROM entries WHERE kind <> ''"
    records, since, until = duck.execute(facts).fetchone()
    person = "SELECT person FROM entries WHERE decision = 'd-0' AND person IS NOT NULL"
    all_params = {
        "case": "d-1234",
        "person": duck.execute(person).fetchone()[0],
        "model": "model-2",
        "version": "2",
        "since": since,
        "until": until,
        "input": "2.5",
        "output": "10",
    }
    open_page = start_console(console)

    def rows(sql: str, values: dict[str, str]) -> list[tuple]:
        return duck.execute(sql, values or None).fetchmany(PAGE_ROWS)

    print(f"{records} records, milliseconds\n")
    print("| query | console | DuckDB |\n| --- | --- | --- |")
    for query in sorted((Path(__file__).parent.parent / "queries").glob("*.sql")):
        sql = query.read_text()
        values = {name: all_params[name] for name in re.findall(r"^-- (\w+): ", sql, re.MULTILINE)}
        params = values | ({"person": PERSON} if "person" in values else {})
        path = f"/queries/{query.stem}?{urllib.parse.urlencode(params)}"
        console_ms = median_ms(lambda path=path: open_page(path))
        duckdb_ms = median_ms(lambda sql=sql, values=values: rows(sql, values))
        print(f"| {query.stem} | {console_ms:.0f} | {duckdb_ms:.0f} |", flush=True)
    cases = iter(random.Random(1).sample(range(CASES // 2), 2 * CASE_LOOKUPS))

    def open_case() -> None:
        case = f"d-{next(cases)}"
        page = open_page(f"/case?id={case}")
        # The page of a missing case has no prediction.
        if b"approved" not in page and b"declined" not in page:
            sys.exit(f"the page of {case} does not show the prediction")

    def select_case() -> None:
        case = f"d-{next(cases)}"
        found = duck.execute("SELECT * FROM entries WHERE decision = ?", [case])
        if len(found.fetchall()) != 3:
            sys.exit(f"{case} is not in the files")

    console_ms, duckdb_ms = median_ms(open_case, CASE_LOOKUPS), median_ms(select_case, CASE_LOOKUPS)
    print(
        f"| one case (console: verified page; DuckDB: rows) | {console_ms:.0f} | {duckdb_ms:.0f} |"
    )


if __name__ == "__main__":
    match sys.argv[1:]:
        case []:
            generate_records()
        case [program, folder]:
            benchmark(program, Path(folder))
        case _:
            sys.exit(__doc__)
