"""Records a synthetic year of a lender and a support assistant, a million records by default.

Start `candor dev --no-demo --no-anchor`, set `$CANDOR_CONFIG` to its `client.toml`, and run:

    python client/console/benches/year.py target/release/candor DIR [RECORDS]

DIR becomes the console's directory, with its approvers, retention rules and a file of groups.
Then `pages.py` measures the console.
"""

from __future__ import annotations

import heapq
import itertools
import json
import os
import random
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable, Iterator
from datetime import datetime, timezone
from pathlib import Path
from typing import Any

Record = dict[str, Any]

DAY_S = 86_400
YEAR_S = 365 * DAY_S
VERSIONS = 4
APPROVER = "model-risk"
# The average over a year, which leaves out the outcomes that are not known yet.
RECORDS_PER_CASE = 1.42

RETENTION = """\
[[rule]]
preset = "eu-ai-act-logs"

[[rule]]
preset = "fca"
where = "category = 'loan' AND prediction = 'approved'"
"""

AUTHORITIES = [{"name": "desk", "decide": ["service-a"], "review": ["service-a"]}]
MANDATES = {
    "synthetic-credit": {
        "category": "loan",
        "requires": {"fields": ["policy"], "records": [{"kind": "outcome", "within_hours": 2_160}]},
        "bounds": [
            {"field": "prediction", "one_of": ["approved", "declined"]},
            {"field": "confidence", "min": 0.55, "review_within_hours": 48},
        ],
        "authorities": AUTHORITIES,
        "reference": {
            "data": "sha256:" + "0" * 64,
            "bins": [{"field": "confidence", "edges": [0.6, 0.7, 0.8, 0.9], "counts": [100] * 5}],
            "limits": [{"field": "confidence", "alpha": 0.02, "min": 0.51}],
        },
    },
    "synthetic-support": {
        "requires": {"fields": ["trace_id"]},
        "bounds": [{"guardrail": "personal-data", "one_of": ["passed"]}],
        "authorities": AUTHORITIES,
        "reference": {
            "data": "sha256:" + "0" * 64,
            "bins": [{"field": "latency_ms", "edges": [500, 1_000], "counts": [46, 30, 24]}],
        },
    },
}


def timestamp(seconds: float) -> str:
    """Formats a time as RFC 3339."""
    return datetime.fromtimestamp(seconds, timezone.utc).isoformat()


def loan(rng: random.Random, name: str, version: str) -> Iterator[tuple[float, Record]]:
    """Yields the records of a loan, each with its delay in seconds."""
    is_approved, confidence = rng.random() < 0.7, round(rng.uniform(0.5, 1), 3)
    decision = {
        "decision": name,
        "kind": "decision",
        "model": "synthetic-credit",
        "model_version": version,
        "category": "loan",
        "person": f"synthetic-customer-{rng.randrange(200_000)}",
        "policy": "synthetic-policy",
        "prediction": "approved" if is_approved else "declined",
        "confidence": confidence,
        "review_required": confidence < 0.55,
        "features": {"amount": rng.randrange(1_000, 50_000)},
    }
    yield 0, decision
    if confidence < 0.55 and rng.random() < 0.999:
        review = {"decision": name, "kind": "review", "reviewer": f"reviewer-{rng.randrange(13)}"}
        if rng.random() < 0.2:
            review |= {
                "action": "override",
                "prediction": "declined" if is_approved else "approved",
            }
        yield rng.uniform(600, 1.5 * DAY_S), {"action": "confirm"} | review
    outcome = {"decision": name, "kind": "outcome", "action": "reported"}
    truth = (rng.random() < confidence) == is_approved
    yield rng.uniform(30, 80) * DAY_S, outcome | {"truth": truth}


def chat(rng: random.Random, name: str, version: str) -> Iterator[tuple[float, Record]]:
    """Yields a model call, sometimes within an agent's run."""
    trace = {"decision": name, "trace_id": f"{rng.getrandbits(128):032x}", "workflow": "support"}
    tokens = {"input": rng.randrange(200, 4_000), "output": rng.randrange(20, 600)}
    cost = round((3 * tokens["input"] + 15 * tokens["output"]) / 1e6, 6)
    call = trace | {
        "kind": "inference",
        "model": "synthetic-support",
        "model_version": version,
        "provider": "synthetic-provider",
        "person": f"synthetic-customer-{rng.randrange(200_000)}",
        "span_id": f"{rng.getrandbits(64):016x}",
        "guardrails": [{"name": "personal-data", "verdict": "passed"}],
        "latency_ms": round(rng.lognormvariate(6.3, 0.85)),
        "status": "error" if rng.random() < 0.01 else "ok",
    }
    if rng.random() < 0.25:
        call |= {"served_from": "exact", "tokens_saved": tokens, "cost_saved": cost}
        call["fingerprint"] = f"{rng.randrange(500):064x}"
    else:
        call |= {"tokens": tokens, "cost": cost}
    if rng.random() < 0.03:
        run = f"{rng.getrandbits(64):016x}"
        call["parent_span_id"] = run
        yield 0, trace | {"kind": "agent", "agent": "refund-agent", "span_id": run}
        yield 1, trace | {"kind": "tool", "tool": "get_account", "parent_span_id": run}
    yield 0, call


def case(rng: random.Random, name: str, version: str) -> Iterator[tuple[float, Record]]:
    """Yields the records of a loan or a chat."""
    if rng.random() < 0.42:
        return loan(rng, f"loan-{name}", version)
    return chat(rng, f"chat-{name}", version)


def year(start: float, cases: int) -> Iterator[Record]:
    """Yields the records of a year in the order of their times."""
    rng, order, calls = random.Random(7), itertools.count(), itertools.count(1)
    pending: list[tuple[float, int, Record]] = []
    for at in range(cases):
        now = start + YEAR_S * at / cases
        for delay, record in case(rng, str(at), str(1 + at * VERSIONS // cases)):
            heapq.heappush(pending, (now + delay, next(order), record))
        while pending and pending[0][0] <= now:
            occurred, _, record = heapq.heappop(pending)
            if record["kind"] == "inference":
                record |= {"source": "synthetic-gateway", "source_seq": next(calls)}
            yield record | {"occurred": timestamp(occurred)}


def approvals(start: float) -> Iterator[Record]:
    """Yields the approval of each model version, a day before its first use."""
    for at, (model, mandate) in itertools.product(range(VERSIONS), MANDATES.items()):
        yield {
            "model": model,
            "model_version": str(at + 1),
            "event": "deployment_approved",
            "mandate": mandate,
            "occurred": timestamp(start + YEAR_S * at / VERSIONS - DAY_S),
        }


def add(candor: str, records: Iterable[Record], *options: str) -> None:
    """Imports records."""
    with tempfile.NamedTemporaryFile("w", suffix=".jsonl") as file:
        file.writelines(json.dumps(record) + "\n" for record in records)
        file.flush()
        command = [candor, "record", "import", file.name, *options]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise RuntimeError(done.stdout + done.stderr)


def approver_config(candor: str) -> str:
    """Issues the approver's token, and returns the path of a configuration that uses it."""
    config = Path(os.environ["CANDOR_CONFIG"])
    token, own = config.with_name(f"{APPROVER}.token"), config.with_name(f"{APPROVER}.toml")
    if not token.exists():
        issue = [candor, "ops", "keys", "token", "--file", str(config.with_name("tokens"))]
        issue += ["--tenant", "acme", "--actor", APPROVER, "--rights", "read,write,audit"]
        subprocess.run([*issue, "--out", str(token)], check=True, capture_output=True)
        # Nodes load a new token within seconds.
        time.sleep(10)
    own.write_text(config.read_text().replace("service-a.token", token.name))
    return str(own)


def main(candor: str, folder: Path, records: int) -> None:
    """Imports the year, and writes the console's settings. Running it again that day resumes."""
    start = time.time() // DAY_S * DAY_S - YEAR_S
    cases = round(records / RECORDS_PER_CASE)
    add(candor, approvals(start), "--config", approver_config(candor))
    (folder / "groups").mkdir(parents=True, exist_ok=True)
    (folder / "approvers").write_text(APPROVER + "\n")
    (folder / "retention.toml").write_text(RETENTION)
    count, rng = 0, random.Random(8)
    with (folder / "groups" / "applicants.csv").open("w") as groups:
        groups.write("decision,sex\n")
        all_records = year(start, cases)
        while part := list(itertools.islice(all_records, 50_000)):
            loans = (record["decision"] for record in part if record["kind"] == "decision")
            groups.writelines(f"{name},{rng.choice(['female', 'male'])}\n" for name in loans)
            add(candor, part)
            count += len(part)
            print(f"{count} records", flush=True)


if __name__ == "__main__":
    match sys.argv[1:]:
        case [program, folder]:
            main(program, Path(folder), 1_000_000)
        case [program, folder, records]:
            main(program, Path(folder), int(records))
        case _:
            sys.exit(__doc__)
