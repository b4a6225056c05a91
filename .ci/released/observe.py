"""Runs one page of the released manual, and saves what its examples print and store."""

import argparse
import json
import re
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import examples

from .excuses import load_excuses

# The page may have changed the shell's directory and variables.
LAST_EXAMPLE = f"""
```sh
cd "$START_DIRECTORY"
env --ignore-environment PATH="$PATH" python -W ignore '{Path(__file__).with_name("stored.py")}'
```
"""
FIRST_EXAMPLE = "```sh\nSTART_DIRECTORY=$PWD\nsleep {}\n```\n"
# The pause before each attempt, in seconds. On a fast machine, the release writes a report before
# its cluster's watcher has cosigned anything.
BASELINE_PAUSES = [0, 5, 10, 10]
# New configurations store more with these. That of a released program lacks them.
NEW_SETTING = re.compile(r"^(output_keys|keep_person_ids|keep_digests) = true$", re.MULTILINE)


def remove_new_settings(directory: Path) -> None:
    for file in directory.rglob("*.toml"):
        file.write_text(NEW_SETTING.sub("", file.read_text()))


def observe(
    page: Path, programs: Path, statuses: dict[str, int | None], pause: int = 0
) -> dict[str, Any]:
    """Runs one page. An example must exit as the page says, unless `statuses` names it."""
    text = page.read_text()
    (first,) = examples.examples_of(page, FIRST_EXAMPLE.format(pause))
    *released, last = examples.examples_of(page, text + LAST_EXAMPLE)
    names = [f"{page.name}:{example.line}" for example in released]
    for name, example in zip(names, released, strict=True):
        example.excused_status = statuses.get(name)

    nodes = examples.nodes_for(text)
    flags = examples.flags_for(text)
    try:
        _, *outputs, stored = examples.run(
            [first, *released, last], programs, nodes, *flags, configure=remove_new_settings
        )
    except (examples.ExampleError, subprocess.TimeoutExpired) as error:
        return {"error": str(error)}

    code = "".join(example.block["code"] for example in released)
    today = time.strftime("%Y-%m-%d", time.gmtime())
    fixed_dates = sorted(set(re.findall(r"\d{4}-\d\d-\d\d", code)) - {today})
    return {
        "fixed_dates": fixed_dates,
        "outputs": dict(zip(names, outputs, strict=True)),
        "entries": json.loads(stored),
    }


def observe_baseline(page: Path, programs: Path) -> dict[str, Any]:
    """Runs one page with the release's own programs, whose races nobody can mend any more."""
    for pause in BASELINE_PAUSES:
        observation = observe(page, programs, {}, pause)
        if "error" not in observation:
            return observation
        print(f"the release fails its own {page.name}: {observation['error']}", flush=True)
    sys.exit(f"{page.name} failed {len(BASELINE_PAUSES)} times")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--baseline", action="store_true", help="these are the release's programs")
    parser.add_argument("page", type=Path, help="a page of the unpacked release")
    parser.add_argument("programs", type=Path, help="the directory with `candor` and the others")
    parser.add_argument("out", type=Path, help="the file to write")
    arguments = parser.parse_args()

    if arguments.baseline:
        arguments.out.write_text(json.dumps(observe_baseline(arguments.page, arguments.programs)))
        return

    statuses = {excuse.name: excuse.status for excuse in load_excuses("example")}
    arguments.out.write_text(json.dumps(observe(arguments.page, arguments.programs, statuses)))


if __name__ == "__main__":
    main()
