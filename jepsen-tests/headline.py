"""Measures the headline figures of one build, and optionally of a baseline, on this machine.

Each directory has `candor`, `candor-console` and `candor-jepsen`. The clusters are kept in $TMPDIR,
which must be on a disk. docs/internals/benchmarks.md describes each figure.
"""

from __future__ import annotations

import argparse
import contextlib
import http.server
import json
import math
import os
import random
import re
import shutil
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path

Figures = dict[str, float]

CONSOLE_BENCHES = Path(__file__).resolve().parents[1] / "client/console/benches"
PROGRAMS = ["candor", "candor-console", "candor-jepsen"]
GATEWAY_CLIENTS = 64
DAY_S = 86_400


def run(*command: object, check: bool = True, **variables: str) -> str:
    """Returns a command's output. Its progress goes to standard error."""
    arguments = [str(argument) for argument in command]
    environment = os.environ | variables
    done = subprocess.run(arguments, env=environment, stdout=subprocess.PIPE, check=check)
    return done.stdout.decode()


class Model(http.server.BaseHTTPRequestHandler):
    """Answers every call at once."""

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        message = {"role": "assistant", "content": "The income is low beside the debts."}
        choice = {"index": 0, "message": message, "finish_reason": "stop"}
        body = json.dumps({"model": "risk", "choices": [choice]}).encode()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: object) -> None:
        pass


class Bench:
    """The measurements of one build, in an empty directory."""

    def __init__(self, programs: Path, folder: Path, options: argparse.Namespace) -> None:
        self.programs = programs
        self.folder = folder
        self.options = options
        self.config = str(folder / "dev/client.toml")

    @contextlib.contextmanager
    def cluster(self, *flags: str) -> Iterator[None]:
        """Runs three nodes, which keep their data from one call to the next."""
        command = [str(self.programs / "candor"), "dev", "--no-demo", "--no-anchor", *flags]
        command += ["--dir", str(self.folder / "dev"), "--base-port", str(self.options.base_port)]
        with (self.folder / "dev.log").open("w") as log:
            self.dev = subprocess.Popen(command, stdout=log, stderr=log)
        try:
            self.await_log("serving;")
            yield
        finally:
            self.dev.terminate()
            self.dev.wait()

    def await_log(self, pattern: str) -> str:
        """Waits until the cluster prints a match, and returns that."""
        log = self.folder / "dev.log"
        while not (found := re.search(pattern, log.read_text())):
            if self.dev.poll() is not None:
                raise RuntimeError(log.read_text())
            time.sleep(0.1)
        return found[0]

    def ledger(self) -> Figures:
        """Fills a ledger, and measures its rate, its size, and its writes at an ordinary rate."""
        records = self.options.records
        last_tenth = range(records - records // 10, records)
        with self.cluster():
            self.import_records(range(last_tenth.start))
            rate = len(last_tenth) / self.import_records(last_tenth)

        with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Model) as model:
            threading.Thread(target=model.serve_forever, daemon=True).start()
            upstream = f"--upstream=http://127.0.0.1:{model.server_port}/v1"
            try:
                with self.cluster("--gateway", upstream, "--cache=off", "--store-content"):
                    disk = self.settled_disk_bytes()
                    written = self.bytes_written_a_day()
            finally:
                model.shutdown()

        return {
            "records a second, with a content": rate,
            "disk for such a record, in bytes": disk / records,
            "written to the device at one record a second, in GB a day": written / 1e9,
        }

    def import_records(self, numbers: range) -> float:
        """Returns the seconds that the import takes."""
        rng = random.Random(numbers.start)
        file = self.folder / "records.jsonl"
        with file.open("w") as lines:
            for number in numbers:
                reason = f"income {rng.randrange(9_999)} is low beside the debts of this applicant "
                record = {
                    "decision": f"loan-{number}",
                    "model": "risk",
                    "model_version": "3.2",
                    "prediction": rng.choice(["approved", "declined"]),
                    "confidence": round(rng.random(), 3),
                    "person": f"p{rng.randrange(10**6)}",
                    "occurred": f"2026-{1 + number % 12:02}-{1 + number % 28:02}T10:00:00Z",
                    "explanation": reason * 2,
                }
                lines.write(json.dumps(record) + "\n")

        started = time.monotonic()
        run(self.programs / "candor", "record", "import", file, "--config", self.config)
        return time.monotonic() - started

    def settled_disk_bytes(self) -> int:
        """Waits while a node compresses its files in the background."""
        command = ["du", "--summarize", "--block-size=1", "--exclude=raft", "--exclude=reserve*"]
        smallest = sys.maxsize
        while True:
            # A file can vanish while it is counted.
            size = int(run(*command, self.folder / "dev/node-1", check=False).split()[0])
            if size >= smallest:
                return smallest
            smallest = size
            time.sleep(self.options.quiet_seconds / 5)

    def bytes_written_a_day(self) -> float:
        """Makes a call a second. No caller waits for a checkpoint."""
        url = self.await_log(r"(?<=`base_url` to )http://[^;]+") + "/chat/completions"
        client = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        pids = [file.read_text().strip() for file in self.folder.glob("dev/node-*.pid")]

        def written() -> list[int]:
            counters = (Path(f"/proc/{pid}/io").read_text() for pid in pids)
            return [int(text.partition("\nwrite_bytes:")[2].split()[0]) for text in counters]

        before = written()
        started = time.monotonic()
        for second in range(1, self.options.quiet_seconds + 1):
            message = {"role": "user", "content": f"Why was loan {second} declined?"}
            body = json.dumps({"model": "risk", "messages": [message]}).encode()
            headers = {"Content-Type": "application/json"}
            client.open(urllib.request.Request(url, body, headers)).close()
            time.sleep(max(0, started + second - time.monotonic()))

        most = max(after - earlier for earlier, after in zip(before, written(), strict=True))
        if most == 0:
            raise RuntimeError("no write reached a device: set TMPDIR to a directory on a disk")
        return most * DAY_S / (time.monotonic() - started)

    def compare(self, *command: object, clients: int) -> Figures:
        """Runs a comparison of `candor-jepsen`, and returns the rate of each system."""
        file = self.folder / "rows.json"
        sizes = [f"--rounds={self.options.rounds}", f"--seconds={self.options.seconds}"]
        sizes.append(f"--clients={clients}")
        table = run(self.programs / "candor-jepsen", *command, *sizes, "--json", file)
        print(table, file=sys.stderr)
        return {row["system"]: row["per_second"] for row in json.loads(file.read_text())["rows"]}

    def etcd(self) -> Figures:
        clients = self.options.clients
        flags = ["--value-bytes=300", f"--fill={self.options.records}"]
        rates = self.compare("compare-etcd", *flags, clients=clients)
        puts = rates["etcd put, all to the leader"]
        records = rates["Candor records, committed"]
        lookups = rates["Candor get"]
        return {
            f"etcd's puts to its leader a second, {clients} clients": puts,
            f"records a second, {clients} clients": records,
            "records for each put": records / puts,
            f"verified lookups a second, {clients} clients": lookups,
            "verified lookups for each put": lookups / puts,
        }

    def gateway(self) -> Figures:
        rates = self.compare("compare-gateways", clients=min(GATEWAY_CLIENTS, self.options.clients))
        return {"gateway calls a second, cache off": rates["Candor"]}

    def console(self) -> Figures:
        folder = self.folder / "console"
        year = [CONSOLE_BENCHES / "year.py", self.programs / "candor", folder, self.options.records]
        pages = [CONSOLE_BENCHES / "pages.py", self.programs, folder]
        with self.cluster():
            run(sys.executable, *year, CANDOR_CONFIG=self.config)
            # It also exits with 1 for a slow page, which is a result here.
            table = run(sys.executable, *pages, check=False, CANDOR_CONFIG=self.config)

        print(table, file=sys.stderr)
        slowest = re.search(r"slowest page at rest: (\S+) s", table)
        if not slowest or " failed: " in table:
            raise RuntimeError("a page of the console failed")
        return {"the console's slowest page, in seconds": float(slowest[1])}


PARTS: dict[str, Callable[[Bench], Figures]] = {
    "ledger": Bench.ledger,
    "etcd": Bench.etcd,
    "gateway": Bench.gateway,
    "console": Bench.console,
}


def describe(programs: Path) -> str:
    """Names a build. The programs do not know their commit, so it is that of their checkout."""
    version = run(programs / "candor", "--version").strip()
    git = ["git", "-C", str(programs), "describe", "--always", "--dirty"]
    commit = subprocess.run(git, capture_output=True, text=True, check=False).stdout.strip()
    return f"{version} from `{programs.name}`, checkout {commit or 'unknown'}"


def describe_machine() -> str:
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    cores = len(os.sched_getaffinity(0))
    etcd = run("etcd", "--version").splitlines()[0]
    return f"{cores} cores of {model[1] if model else os.uname().machine}; {etcd}"


def format_cell(value: float) -> str:
    if math.isnan(value):
        return "not measured"
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def print_table(columns: dict[str, Figures]) -> None:
    has_baseline = len(columns) == 2
    names = ["figure", *columns, *(["after / before"] if has_baseline else [])]
    print("\n| " + " | ".join(names) + " |\n" + "| --- " * len(names) + "|")
    for figure in dict.fromkeys(figure for figures in columns.values() for figure in figures):
        values = [figures.get(figure, math.nan) for figures in columns.values()]
        if has_baseline:
            values.append(values[1] / values[0])
        print(f"| {figure} | " + " | ".join(map(format_cell, values)) + " |")


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("programs", type=Path, help="the directory with the programs, such as target/release")
    add("--baseline", type=Path, metavar="DIR", help="the programs to compare with")
    add("--records", type=int, default=1_000_000, help="the size of the ledgers")
    add("--clients", type=int, default=256, help="the clients beside etcd")
    add("--rounds", type=int, default=5, help="the rounds of each comparison")
    add("--seconds", type=int, default=3, help="the duration of each system's turn in a round")
    add("--quiet-seconds", type=int, default=300, help="the duration at one record a second")
    add("--only", choices=PARTS, action="append", help="measure only this part; repeatable")
    add("--base-port", type=int, default=28_400, help="the first port of the clusters")

    options = parser.parse_args()
    sizes = [options.clients, options.rounds, options.seconds, options.quiet_seconds]
    if options.records < 10 or min(sizes) < 1:
        parser.error("--records must be at least 10, and the other sizes at least 1")
    for directory in filter(None, [options.programs, options.baseline]):
        for program in PROGRAMS:
            if not (directory / program).is_file():
                parser.error(f"`{directory}` has no `{program}`")
    if not shutil.which("etcd"):
        parser.error("`etcd` is not on the path")
    return options


def main() -> None:
    options = parse_arguments()
    builds = {"result": options.programs.resolve()}
    if options.baseline:
        builds = {"before": options.baseline.resolve(), "after": builds["result"]}

    # First, because a checkout can move on during the hours of a run.
    heading = [f"{describe_machine()}; ledgers of {options.records:,} records"]
    heading += [f"{name}: {describe(programs)}" for name, programs in builds.items()]

    # The builds take turns, because a machine's speed drifts.
    columns: dict[str, Figures] = {name: {} for name in builds}
    failed: list[str] = []
    for part in options.only or PARTS:
        for name, programs in builds.items():
            print(f"== {part}: {name}", file=sys.stderr)
            try:
                with tempfile.TemporaryDirectory() as folder:
                    figures = PARTS[part](Bench(programs, Path(folder), options))
            except (OSError, RuntimeError, subprocess.CalledProcessError) as error:
                print(f"error: {error}", file=sys.stderr)
                failed.append(f"{part} ({name})")
                continue
            print(figures, file=sys.stderr)
            columns[name] |= figures

    print("\n".join(heading))
    print_table(columns)
    if failed:
        sys.exit(f"error: these parts failed: {', '.join(failed)}")


if __name__ == "__main__":
    main()
