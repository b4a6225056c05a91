"""Runs one page of the released manual, and saves what its examples print and store."""

import argparse
import functools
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
# A page stops its server as soon as it has seen what it wants, such as a webhook's message. The
# pause lets the server record that first.
FIRST_EXAMPLE = """```sh
START_DIRECTORY=$PWD
kill() {{ sleep 5; builtin kill "$@"; }}
{pause}```
"""
# An export gets no cosignature before the anchor has first polled the leader.
ANCHOR_PAUSE = "sleep 5\n"
OWN_LEDGER = re.compile(r'candor\.open\("ledger"\)|candor serve ledger\b')


def flags_for(text: str) -> list[str]:
    """The release's gateway stores contents only if it is told to."""
    return ["--store-content"] if "<!-- stored contents -->" in text else []


def create_with_release(
    release: Path, text: str, code: str, directory: Path, environment: dict[str, str]
) -> None:
    """Has the release create a page's cluster and ledger. Later releases write other settings."""
    environment = {
        **environment,
        "PATH": f"{release}:{environment['PATH']}",
        "PYTHONPATH": str(release / "python"),
    }
    if nodes := examples.nodes_for(text):
        log = directory.with_name("release.log")
        with examples.cluster(nodes, directory, log, environment, *flags_for(text)):
            pass
    if OWN_LEDGER.search(code):
        command = [sys.executable, "-c", 'import candor; candor.open("ledger").close()']
        subprocess.run(command, cwd=directory, env=environment, check=True)


def observe(
    page: Path, release: Path, programs: Path, statuses: dict[str, int | None]
) -> dict[str, Any]:
    """Runs one page. An example must exit as the page says, unless `statuses` names it."""
    text = page.read_text()
    pause = ANCHOR_PAUSE if "witnessed.policy" in text else ""
    (first,) = examples.examples_of(page, FIRST_EXAMPLE.format(pause=pause))
    *released, last = examples.examples_of(page, text + LAST_EXAMPLE)
    names = [f"{page.name}:{example.line}" for example in released]
    for name, example in zip(names, released, strict=True):
        example.excused_status = statuses.get(name)

    code = "".join(example.block["code"] for example in released)
    nodes = examples.nodes_for(text)
    flags = flags_for(text)
    prepare = functools.partial(create_with_release, release, text, code)
    try:
        _, *outputs, stored = examples.run(
            [first, *released, last], programs, nodes, *flags, prepare=prepare
        )
    except (examples.ExampleError, subprocess.TimeoutExpired) as error:
        return {"error": str(error)}

    today = time.strftime("%Y-%m-%d", time.gmtime())
    fixed_dates = sorted(set(re.findall(r"\d{4}-\d\d-\d\d", code)) - {today})
    return {
        "fixed_dates": fixed_dates,
        "outputs": dict(zip(names, outputs, strict=True)),
        "entries": json.loads(stored),
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("page", type=Path, help="a page of the unpacked release")
    parser.add_argument("release", type=Path, help="the directory with the release's programs")
    parser.add_argument("programs", type=Path, help="that directory again, or today's")
    parser.add_argument("out", type=Path, help="the file to write")
    arguments = parser.parse_args()

    is_baseline = arguments.programs == arguments.release
    excuses = [] if is_baseline else load_excuses("example")
    statuses = {excuse.name: excuse.status for excuse in excuses}
    observation = observe(arguments.page, arguments.release, arguments.programs, statuses)
    if is_baseline and "error" in observation:
        sys.exit(f"the release fails its own {arguments.page.name}: {observation['error']}")
    arguments.out.write_text(json.dumps(observation))


if __name__ == "__main__":
    main()
