"""Every saved search and single cases, among three million records: the console beside DuckDB.

Start `candor dev`, name its `client.toml` in `$CANDOR_CONFIG`, and give it made-up records. The
nodes take a few thousand a second:

    python client/console/benches/queries.py > records.jsonl
    candor record import records.jsonl

Then ask. The console first copies the ledger into the folder, unless it is there:

    python client/console/benches/queries.py target/release/candor-console FOLDER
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
# Of the first case.
PERSON = f"p-{random.Random(7).randrange(100_000)}"
ROUNDS = 3
LOOKED_AT = 50
# Rows on a page.
SHOWN = 1_000

KINDS = {
    "calls": "inference",
    "decisions": "decision",
    "holds": "hold",
    "lifecycle": "model",
    "outcomes": "outcome",
    "reviews": "review",
}


def make() -> None:
    """Prints a call, a decision and what followed, for each case."""
    chance = random.Random(7)
    for at in range(CASES):
        model = {"model": f"model-{at % 5}", "model_version": str(at // 200_000)}
        about = {
            "decision": f"d-{at}",
            "person": f"p-{chance.randrange(100_000)}",
            **model,
        }
        call = {
            "kind": "inference",
            "latency_ms": 50 + chance.randrange(3_000),
            "status": "error" if chance.random() < 0.005 else "ok",
            "source": "gw-1",
            "source_seq": at + 1,
            "tokens_input": chance.randrange(900),
            "tokens_output": chance.randrange(400),
        }
        decision = {
            "kind": "decision",
            "category": f"c{at % 7}",
            "prediction": "approved" if chance.random() < 0.7 else "declined",
            "confidence": chance.randrange(1_000) / 1_000,
            "review_required": at % 10 == 0,
        }
        after = {"kind": "outcome", "decision": f"d-{at}", "action": "notified"}
        if at % 10 == 0:
            action = "override" if chance.random() < 0.1 else "confirm"
            after |= {"kind": "review", "reviewer": f"u-{at % 13}", "action": action}
        for record in (about | call, about | decision, after):
            print(json.dumps(record))


def taken(call: Callable[[], object], rounds: int = ROUNDS) -> float:
    """The median of a call's milliseconds."""
    times = []
    for _ in range(rounds):
        began = time.monotonic()
        call()
        times.append((time.monotonic() - began) * 1_000)
    return sorted(times)[rounds // 2]


def pages(console: list[str]) -> Callable[[str], bytes]:
    """Serves the pages until this program ends; how somebody who has signed in opens one."""
    served = [*console, "serve", "--listen", "127.0.0.1:0", "--link"]
    serving = subprocess.Popen(served, stderr=subprocess.PIPE, text=True)
    atexit.register(serving.terminate)
    link = None
    while not link:
        line = serving.stderr.readline()
        if not line:
            sys.exit("the console has ended")
        link = re.search(r"(http://[^/]*)/sign-in\?code=\w+", line)
    browser = urllib.request.build_opener(urllib.request.HTTPCookieProcessor())
    browser.open(link[0]).read()
    return lambda path: browser.open(link[1] + path).read()


def ask(program: str, folder: Path) -> None:
    """Prints the medians."""
    console = [program, "--folder", str(folder)]
    subprocess.run([*console, "follow", "--once"], check=True)
    duck = duckdb.connect()
    duck.execute(f"CREATE VIEW entries AS SELECT * FROM '{folder}/segments/*.parquet'")
    for view, kind in KINDS.items():
        duck.execute(f"CREATE VIEW {view} AS SELECT * FROM entries WHERE kind = '{kind}'")
    duck.execute("CREATE VIEW copy AS SELECT 0 AS first_entry, MAX(time) AS sealed FROM entries")
    facts = "SELECT COUNT(*), MIN(time)::VARCHAR, MAX(time)::VARCHAR FROM entries WHERE kind <> ''"
    records, since, until = duck.execute(facts).fetchone()
    person = "SELECT person FROM entries WHERE decision = 'd-0' AND person IS NOT NULL"
    given = {
        "case": "d-1234",
        "person": duck.execute(person).fetchone()[0],
        "model": "model-2",
        "version": "2",
        "since": since,
        "until": until,
        "input": "2.5",
        "output": "10",
    }
    open_page = pages(console)

    def rows(sql: str, values: dict[str, str]) -> list[tuple]:
        return duck.execute(sql, values or None).fetchmany(SHOWN)

    print(f"{records} records, milliseconds\n")
    print("| question | console | DuckDB |\n| --- | --- | --- |")
    for search in sorted((Path(__file__).parent.parent / "queries").glob("*.sql")):
        sql = search.read_text()
        values = {name: given[name] for name in re.findall(r"^-- (\w+): ", sql, re.MULTILINE)}
        named = values | ({"person": PERSON} if "person" in values else {})
        path = f"/questions/{search.stem}?{urllib.parse.urlencode(named)}"
        ours = taken(lambda path=path: open_page(path))
        theirs = taken(lambda sql=sql, values=values: rows(sql, values))
        print(f"| {search.stem} | {ours:.0f} | {theirs:.0f} |", flush=True)
    cases = iter(random.Random(1).sample(range(CASES // 2), 2 * LOOKED_AT))

    def look() -> None:
        case = f"d-{next(cases)}"
        page = open_page(f"/case?id={case}")
        # What was decided, which no page says of a case that is not there.
        if b"approved" not in page and b"declined" not in page:
            sys.exit(f"the page of {case} does not say what was decided")

    def find() -> None:
        case = f"d-{next(cases)}"
        found = duck.execute("SELECT * FROM entries WHERE decision = ?", [case])
        if len(found.fetchall()) != 3:
            sys.exit(f"{case} is not in the files")

    ours, theirs = taken(look, LOOKED_AT), taken(find, LOOKED_AT)
    print(f"| one case: its page with proofs; its rows | {ours:.0f} | {theirs:.0f} |")


if __name__ == "__main__":
    match sys.argv[1:]:
        case []:
            make()
        case [program, folder]:
            ask(program, Path(folder))
        case _:
            sys.exit(__doc__)
