"""Runs files of released `unittest` tests. Exactly the excused ones must fail, as excused.

usage: suites PYTHON FILE...
"""

import re
import subprocess
import sys

from .excuses import Excuse, load_excuses

# Since Python 3.11, the name of the method also follows that of the class.
FAILURE = re.compile(r"^(?:FAIL|ERROR): (?P<method>\w+) \(__main__\.?(?P<case>\w*)", re.MULTILINE)
SECTION_START = "=" * 70 + "\n"
TRACEBACK = re.compile(r"^Traceback \(most recent call last\):\n(?:  .*\n)+", re.MULTILINE)
SUMMARY = re.compile(r"^Ran [1-9]\d* tests? in .*", re.MULTILINE)


def failures(file: str, report: str) -> list[tuple[str, str]]:
    """Returns the name and the exception of each failure. A test with subtests can have several."""
    found = []
    for section in report.split(SECTION_START)[1:]:
        if heading := FAILURE.match(section):
            # The traceback quotes the test's source, which is the same whatever the cause.
            exception = TRACEBACK.split(section)[-1]
            found.append((f"{file}:{heading['case']}.{heading['method']}", exception))
    return found


def unexcused_failures(failed: list[tuple[str, str]], excuses: list[Excuse]) -> list[str]:
    """Returns the failures that have no excuse, and the excuses that have no failure."""
    problems = []
    used = set()
    for name, exception in failed:
        matching = {
            excuse for excuse in excuses if excuse.name == name and excuse.matches(exception)
        }
        if not matching:
            problems.append(name)
        used |= matching

    for excuse in excuses:
        if excuse in used:
            print(f"EXCUSED {excuse.name}: {excuse.reason}")
        else:
            problems.append(f"{excuse.name} is excused, but did not fail with `{excuse.message}`")
    return problems


def passes(python: str, path: str) -> bool:
    file = path.rpartition("/client/")[2]
    result = subprocess.run([python, path], stderr=subprocess.PIPE, text=True, check=False)
    failed = failures(file, result.stderr)

    summary = SUMMARY.search(result.stderr)
    if summary is None or (result.returncode != 0 and not failed):
        print(f"FAILED {file} did not run to its end\n{result.stderr}")
        return False

    excuses = [excuse for excuse in load_excuses("test") if excuse.name.startswith(f"{file}:")]
    if problems := unexcused_failures(failed, excuses):
        for problem in problems:
            print(f"FAILED {problem}")
        print(result.stderr, flush=True)
        return False

    print(f"ok {file}: {summary[0]}", flush=True)
    return True


if __name__ == "__main__":
    results = [passes(sys.argv[1], path) for path in sys.argv[2:]]
    sys.exit(not all(results))
