"""Compares what the released manual printed and stored under two sets of programs.

usage: compare EXPECTED ACTUAL     two directories with files from `observe`

What is stored must be equal. Printed JSON may gain keys. Text for people is not compared.
"""

import json
import re
import sys
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from .excuses import Excuse, load_excuses

# Of these keys, only the presence and the type are compared: positions in the ledger, measured
# times, and lengths that depend on either.
VOLATILE_KEY = re.compile(
    r"(\w+_)?(seq|size|time|at)|as_of|entry|retracted_entries|positions|lists|declaration|nonce|len"
    r"|candor_read|(latency|ttft|first_chunk|duration|floor)_ms"
)
# A cause is a position if it is a number. Other causes are compared.
CAUSE = re.compile(r"(?<=\.cause = )\d+$|(?<=part-of-entry-)\d+")
# In printed JSON, these keys hold text for people.
WORDING_KEY = re.compile(r"message|detail|title|hint|warnings")
TIME = re.compile(r"(?P<date>\d{4}-\d\d-\d\d)([T ][\d:.]+Z?)?")
# IDs are random, and digests depend on them or on the cluster's new keys.
RANDOM = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}|[0-9a-f]{16,}|[A-Za-z0-9+/]{43,}=*")
# The short IDs of keys and gateways, and the key that encrypts one record's contents.
RANDOM_AFTER_PREFIX = re.compile(r'(key = "|key=|"gw-)[0-9a-f]{8}|(\.content\.key\.value = ).*')


def mask(line: str, fixed_dates: set[str]) -> str:
    """Replaces what differs from run to run. A time on a date that the page states is compared."""
    line = TIME.sub(lambda time: time[0] if time["date"] in fixed_dates else "<time>", line)
    line = RANDOM.sub("<id>", line)
    line = CAUSE.sub("<int>", line)
    return RANDOM_AFTER_PREFIX.sub(r"\1\2<id>", line)


def flatten(value: Any, path: str, ignored: list[re.Pattern[str]]) -> Iterator[str]:
    """Yields `path = value` for each scalar and each empty collection in a JSON value."""
    if isinstance(value, dict) and value:
        for key, member in value.items():
            if any(pattern.fullmatch(key) for pattern in ignored):
                yield f"{path}.{key} = <{type(member).__name__}>"
                # Positions move from run to run, but their number must not.
                if isinstance(member, list):
                    yield f"{path}.{key} has {len(member)} items"
            else:
                yield from flatten(member, f"{path}.{key}", ignored)
    elif isinstance(value, list) and value:
        for index, item in enumerate(value):
            yield from flatten(item, f"{path}[{index}]", ignored)
    else:
        yield f"{path} = {json.dumps(value, ensure_ascii=False)}"


def json_documents(output: str) -> Iterator[Any]:
    """Yields the JSON objects and lists that begin a line of an example's output."""
    end = 0
    for opening in re.finditer(r"^[\[{]", output, re.MULTILINE):
        if opening.start() < end:
            continue
        try:
            document, end = json.JSONDecoder().raw_decode(output, opening.start())
        except ValueError:
            continue
        yield document


def printed_values(observation: dict[str, Any], fixed_dates: set[str]) -> Counter[str]:
    values: Counter[str] = Counter()
    for example, output in observation["outputs"].items():
        for document in json_documents(output):
            lines = flatten(document, f"{example} $", [VOLATILE_KEY, WORDING_KEY])
            values.update(mask(line, fixed_dates) for line in lines)
    return values


def stored_values(observation: dict[str, Any], fixed_dates: set[str]) -> Counter[str]:
    values: Counter[str] = Counter()
    leases = set()
    for entry in observation["entries"]:
        # How often an import's lease is renewed, and whether it expires, is a matter of time.
        if entry["subject"] in leases:
            continue
        if entry["body"].get("model_name") == "candor-import-lock":
            leases.add(entry["subject"])

        kind = entry["body"].get("kind", entry["op"])
        path = f"{entry['subject']} {kind} by {entry['actor']} $"
        lines = flatten(entry["body"], path, [VOLATILE_KEY])
        values.update(mask(line, fixed_dates) for line in lines)
    return values


def differences(page: str, expected: dict[str, Any], actual: dict[str, Any]) -> Iterator[str]:
    if "error" in actual:
        yield f"{page} fails: {actual['error']}"
        return

    fixed_dates = set(expected["fixed_dates"]) & set(actual["fixed_dates"])
    for value in printed_values(expected, fixed_dates) - printed_values(actual, fixed_dates):
        yield f"{page} no longer prints {value}"

    stored_then = stored_values(expected, fixed_dates)
    stored_now = stored_values(actual, fixed_dates)
    for value in stored_then - stored_now:
        yield f"{page} no longer stores {value}"
    for value in stored_now - stored_then:
        yield f"{page} now stores {value}"


def unexcused(lines: list[str], excuses: list[Excuse]) -> list[str]:
    """Returns the differences that have no excuse, and the excuses that have no difference."""
    unused = []
    for excuse in excuses:
        pattern = ".*".join(map(re.escape, excuse.name.split("*")))
        remaining = [line for line in lines if not re.fullmatch(pattern, line)]
        if len(remaining) == len(lines):
            unused.append(f"`{excuse.name}` is excused, but does not occur")
        else:
            print(f"EXCUSED {excuse.name}: {excuse.reason}")
        lines = remaining
    return lines + unused


def read_observations(directory: str) -> dict[str, Any]:
    return {file.stem: json.loads(file.read_text()) for file in sorted(Path(directory).iterdir())}


def main() -> int:
    expected, actual = map(read_observations, sys.argv[1:])
    lines = [line for page in expected for line in differences(page, expected[page], actual[page])]
    failures = unexcused(lines, load_excuses("difference"))
    for excuse in load_excuses("example"):
        outputs = (page.get("outputs", {}).get(excuse.name, "") for page in actual.values())
        if any(map(excuse.matches, outputs)):
            print(f"EXCUSED {excuse.name}: {excuse.reason}")
        else:
            failures.append(f"{excuse.name} is excused, but did not print `{excuse.message}`")
    for failure in failures:
        print(f"FAILED {failure}")

    example_count = sum(len(page["outputs"]) for page in expected.values())
    entry_count = sum(len(page["entries"]) for page in expected.values())
    print(f"{example_count} examples and {entry_count} entries compared: {len(failures)} failures")
    return int(bool(failures))


if __name__ == "__main__":
    sys.exit(main())
