"""Runs files of released `unittest` tests. Exactly the excused ones must fail.

usage: suites PYTHON FILE...
"""

import re
import subprocess
import sys

from .excuses import load_excuses

# Since Python 3.11, the name of the method also follows that of the class.
FAILURE = re.compile(r"^(?:FAIL|ERROR): (?P<method>\w+) \(__main__\.?(?P<case>\w*)", re.MULTILINE)
SUMMARY = re.compile(r"^Ran [1-9]\d* tests? in .*", re.MULTILINE)


def passes(python: str, path: str) -> bool:
    file = path.rpartition("/client/")[2]
    result = subprocess.run([python, path], stderr=subprocess.PIPE, text=True, check=False)
    failed = {
        f"{file}:{failure['case']}.{failure['method']}"
        for failure in FAILURE.finditer(result.stderr)
    }

    summary = SUMMARY.search(result.stderr)
    if summary is None or (result.returncode != 0 and not failed):
        print(f"FAILED {file} did not run to its end\n{result.stderr}")
        return False

    excused = set()
    for excuse in load_excuses("test"):
        if excuse.name.startswith(f"{file}:"):
            print(f"EXCUSED {excuse.name}: {excuse.reason}")
            excused.add(excuse.name)

    for name in sorted(excused - failed):
        print(f"FAILED {name} is excused, but did not fail")
    if failed != excused:
        print(f"FAILED {file}\n{result.stderr}", flush=True)
        return False

    print(f"ok {file}: {summary[0]}", flush=True)
    return True


if __name__ == "__main__":
    results = [passes(sys.argv[1], path) for path in sys.argv[2:]]
    sys.exit(not all(results))
