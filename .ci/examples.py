"""Runs the shell and Python examples of the manual, and compares what they print with the page.

Each page gets an empty directory with a new `candor dev --no-demo --gateway` cluster in it,
unless it says that it needs none. The cluster has one node, unless the page asks for three.
docs/CONTRIBUTING.md describes the markup. The Python that runs this file also runs the examples.
"""

import argparse
import contextlib
import difflib
import os
import re
import shlex
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

TIMEOUT_SECONDS = 300
NO_CLUSTER = "<!-- no cluster -->"
THREE_NODES = "<!-- three nodes -->"
BLOCK = re.compile(
    r"^(?:<!-- (?P<key>file|exit|not run|varies): (?P<value>[^\n]*) -->\n)?"
    r"```(?P<language>\w*)\n(?P<code>.*?)^```\n"
    r"(?:\n*```text\n(?P<output>.*?)^```\n)?",
    re.MULTILINE | re.DOTALL,
)
# What differs from run to run, each with the word that stands for it. All other text is compared.
VOLATILE = [
    (r"\d{4}-\d\d-\d\d([T ]\d\d:\d\d(:\d\d(\.\d+)?)?(Z|\+00:00)?)?", "<time>"),
    (r"\b[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\b", "<id>"),
    (r"(?<!\d\.)\b[0-9a-f]{8,}\b", "<id>"),
    (r"[A-Za-z0-9+/]{40,}=*|(?<=`)[A-Za-z0-9+/]{12}\.\.(?=`)", "<base64>"),
    (r"\b\d[\d,.]* ?(µs|ms|s|min)\b|(?<=latency in milliseconds: )\d+", "<duration>"),
    (r"\b\d[\d,]*(?= rows per second)", "<rate>"),
    # The cluster adds seals and access events at its own pace, which shifts positions and sizes.
    (r"\b(entry|size|as of|keyset +until|(entries|from) \d+ to) +\d+\b", r"\1 <position>"),
    (r"\b(checkpoint of|sent|replayed +|included +|disclosed +all) ?\d+ entries", r"\1 <size>"),
    (r"\b\d+ applied, \d+ sealed", "<size>"),
    # Any two nodes may have cosigned, or all three.
    (r"\bnodes \d, \d(, \d)?\b|\b[23] nodes(?=( and \d+ outside \w+)? cosigned)", "<majority>"),
]


class ExampleError(Exception):
    """An example failed, or printed something other than what its page shows."""


@dataclass
class Example:
    """A fenced block that is run, or written to a file."""

    line: int
    block: re.Match[str]
    excused_status: int | None = None
    """Replaces the exit status that a released page states."""

    @property
    def status(self) -> int:
        if self.excused_status is not None:
            return self.excused_status
        return int(self.block["value"]) if self.block["key"] == "exit" else 0

    @property
    def varying(self) -> str | None:
        """The pattern of what else varies in this example's output."""
        return self.block["value"] if self.block["key"] == "varies" else None

    def script(self, stem: Path) -> str:
        """Returns shell commands that leave the output and the exit status beside `stem`."""
        source = stem.with_suffix(".source")
        source.write_text(self.block["code"])
        if self.block["key"] == "file":
            command = f"install -D -m 644 {source} {shlex.quote(self.block['value'])}"
        elif self.block["language"] == "python":
            # As for a script in the reader's directory, the page's files can be imported.
            command = f'PYTHONPATH=".:${{PYTHONPATH-}}" python -u {source}'
        else:
            command = f". {source}"
        if self.status:
            command = f"set +e; (set -e; {command})"
        return (
            f"trap 'echo $? >{stem}.status' EXIT\n"
            f"{{ {command}; }} >{stem}.out 2>&1\n"
            f"echo $? >{stem}.status; set -e; trap - EXIT\n"
        )


def nodes_for(text: str) -> int:
    if NO_CLUSTER in text:
        return 0
    return 3 if THREE_NODES in text else 1


def examples_of(page: Path, text: str) -> Iterator[Example]:
    for block in BLOCK.finditer(text):
        line = text.count("\n", 0, block.start()) + 1
        if block["key"] == "not run":
            print(f"  NOT RUN {page.name}:{line}: {block['value']}")
        elif block["key"] == "file" or block["language"] in ("sh", "python"):
            yield Example(line, block)


def normalize(text: str, varying: str | None = None) -> str:
    if varying:
        text = re.sub(varying, "<varies>", text, flags=re.MULTILINE)
    for pattern, placeholder in VOLATILE:
        text = re.sub(pattern, placeholder, text)
    # Tables are as wide as their values.
    lines = (re.sub(r"([ ─═-])\1+", r"\1", line).strip() for line in text.splitlines())
    return "".join(f"{line}\n" for line in lines if line)


def matches(expected: str, actual: str, varying: str | None = None) -> bool:
    """Compares outputs. A line `...` in the page stands for any number of lines."""
    lines = normalize(expected, varying).splitlines(keepends=True)
    pattern = "".join("(?:.*\n)*" if line == "...\n" else re.escape(line) for line in lines)
    return re.fullmatch(pattern, normalize(actual, varying)) is not None


@contextlib.contextmanager
def process_group(command: list[str], **options: object) -> Iterator[subprocess.Popen[bytes]]:
    """Runs a command, and at the end stops it with everything that it started."""
    process: subprocess.Popen[bytes] = subprocess.Popen(  # type: ignore[call-overload]
        command, stdin=subprocess.DEVNULL, start_new_session=True, **options
    )
    try:
        yield process
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGTERM)
        process.wait()


@contextlib.contextmanager
def cluster(
    nodes: int, directory: Path, log: Path, environment: dict[str, str], *flags: str
) -> Iterator[None]:
    command = ["candor", "dev", "--no-demo", "--gateway", f"--nodes={nodes}", *flags]
    with (
        log.open("w") as file,
        process_group(command, cwd=directory, env=environment, stdout=file, stderr=file) as dev,
    ):
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while "127.0.0.1:7480" not in log.read_text():
            if dev.poll() is not None or time.monotonic() > deadline:
                raise ExampleError(f"the cluster did not start:\n{log.read_text()}")
            time.sleep(0.1)
        yield


def run(
    examples: list[Example],
    programs: Path,
    nodes: int,
    *flags: str,
    prepare: Callable[[Path, dict[str, str]], None] | None = None,
) -> list[str]:
    """Runs the examples of one page in one shell, and returns the output of each.

    `prepare` gets the empty directory and the environment, before the cluster starts.
    """
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as name:
        scratch = Path(name)
        directory = scratch / "work"
        directory.mkdir()
        environment = {key: value for key, value in os.environ.items() if "CANDOR" not in key}
        environment["PATH"] = f"{programs}:{Path(sys.executable).parent}:{os.environ['PATH']}"
        stems = [scratch / str(example.line) for example in examples]
        script = "".join(map(Example.script, examples, stems))
        shell = ["bash", "-e", "-o", "pipefail", "-c", script]
        if prepare:
            prepare(directory, environment)
        with contextlib.ExitStack() as running:
            if nodes:
                environment["CANDOR_CONFIG"] = ".candor-dev/client.toml"
                log = scratch / "cluster.log"
                running.enter_context(cluster(nodes, directory, log, environment, *flags))
            process = running.enter_context(process_group(shell, cwd=directory, env=environment))
            process.wait(TIMEOUT_SECONDS)
        outputs = map(output_of, examples, stems)
        return [output.replace(f"{directory}/", "") for output in outputs]


def output_of(example: Example, stem: Path) -> str:
    output = stem.with_suffix(".out").read_text()
    status = int(stem.with_suffix(".status").read_text())
    if status != example.status:
        raise ExampleError(f"line {example.line}: exit status {status}\n{output}")
    return output


def check(page: Path, programs: Path, update: bool) -> None:
    text = page.read_text()
    examples = list(examples_of(page, text))
    if not any(example.block["output"] is not None for example in examples):
        raise ExampleError("the page has no example with its output")
    outputs = run(examples, programs, nodes_for(text))
    differences = []
    for example, actual in reversed(list(zip(examples, outputs, strict=True))):
        expected = example.block["output"]
        if expected is None or matches(expected, actual, example.varying):
            continue
        start, end = example.block.span("output")
        text = text[:start] + actual.rstrip("\n") + "\n" + text[end:]
        shown, printed = (normalize(output, example.varying) for output in (expected, actual))
        lines = difflib.ndiff(shown.splitlines(), printed.splitlines())
        differences.append(f"line {example.line}: the output differs\n" + "\n".join(lines))
    if update:
        page.write_text(text)
    elif differences:
        raise ExampleError("\n".join(reversed(differences)))


def report_success(page: Path, seconds: float) -> None:
    print(f"ok {page.name} ({seconds:.0f} s)", flush=True)
    if directory := os.environ.get("CANDOR_CI_TIMES"):
        with Path(directory, "tests").open("a") as times:
            print(f"{seconds:.1f} examples of {page.name}", file=times)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--update", action="store_true", help="rewrite outputs that differ")
    parser.add_argument("programs", type=Path, help="the directory with `candor` and the others")
    parser.add_argument("pages", type=Path, nargs="+")
    arguments = parser.parse_intermixed_args()
    failed = False
    for page in arguments.pages:
        started = time.monotonic()
        try:
            check(page, arguments.programs.resolve(), arguments.update)
            report_success(page, time.monotonic() - started)
        except (ExampleError, subprocess.TimeoutExpired) as error:
            print(f"FAILED {page}: {error}", flush=True)
            failed = True
    return int(failed)


if __name__ == "__main__":
    sys.exit(main())
