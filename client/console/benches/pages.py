"""Times every page of the console, and reports its peak memory. It needs Linux.

Load a cluster with `year.py`, and run:

    python client/console/benches/pages.py target/release DIR

The pages are those of the navigation, and one of each kind that they link to. Each is requested
once, then again, then while records arrive. The exit status is 1 if a request failed or took more
than a second, or if the console took more than 2 GiB.
"""

from __future__ import annotations

import atexit
import html
import itertools
import os
import random
import re
import subprocess
import sys
import threading
import time
import urllib.error
import urllib.parse
import urllib.request
import uuid
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

import year

LIMIT_MS = 1_000
LIMIT_MIB = 2_048
REPEATS = 2
ARRIVING_CASES_PER_S = 50

# Downloads grow with what they hold, and reading contents adds entries to the ledger.
NOT_A_PAGE = re.compile(r"format=|contents=|^/(report|case/\w+|sign-\w+|style\.css)(\?|$)")

# Pages that only a form leads to.
SEARCHES = [
    "/cases?person=synthetic-customer-7",
    "/cases?model=synthetic-credit",
    "/queries/person?person=synthetic-customer-7",
    "/queries/savings?input=3&output=15",
    "/queries/model-decisions?model=synthetic-credit&version=2",
]
FORMS = [
    ("/fairness", {"positive": "approved", "attribute": "sex", "groups": "applicants.csv"}),
    ("/search", {"q": "synthetic-customer-7"}),
    ("/access-request", {"person": "synthetic-customer-7"}),
]


class Page(NamedTuple):
    """A path, and the fields of its form if it is submitted."""

    path: str
    form: dict[str, str] | None = None


class Timing(NamedTuple):
    """The duration of a request, and the CPU time that the console used meanwhile."""

    ms: float
    cpu_ms: float


class Console:
    """A web console, and a browser that is signed in to it."""

    def __init__(self, command: list[str]) -> None:
        serve = [*command, "serve", "--listen", "127.0.0.1:0", "--link"]
        self.process = subprocess.Popen(serve, stderr=subprocess.PIPE, text=True)
        atexit.register(self.process.terminate)
        lines = self.process.stderr or []
        links = (re.search(r"(http://[^/]*)(/sign-in\?code=\w+)", line) for line in lines)
        link = next(filter(None, links), None) or sys.exit("the console exited")
        self.ready = threading.Event()
        threading.Thread(target=self.relay, args=[lines], daemon=True).start()
        self.url = link[1]
        self.errors: dict[str, str] = {}
        self.browser = urllib.request.build_opener(urllib.request.HTTPCookieProcessor())
        self.get(Page(link[2]))

    def relay(self, lines: Iterable[str]) -> None:
        """Passes the console's messages on, and notes when it has derived what pages need."""
        for line in lines:
            sys.stderr.write(line)
            if line.startswith("console     ready"):
                self.ready.set()

    def get(self, page: Page) -> str:
        """Returns a page. If it fails or reports an error, notes that in `errors`."""
        data = urllib.parse.urlencode(page.form).encode() if page.form else None
        try:
            with self.browser.open(self.url + page.path, data) as response:
                text: str = response.read().decode(errors="replace")
        except urllib.error.HTTPError as refusal:
            text, self.errors[page.path] = refusal.read().decode(), str(refusal)
        if error := re.search(r'role="alert">([^<]*)', text):
            self.errors[page.path] = error[1]
        return text

    def time(self, page: Page) -> tuple[Timing, str]:
        """Requests a page."""
        started, cpu_ms = time.monotonic(), self.cpu_ms()
        text = self.get(page)
        return Timing((time.monotonic() - started) * 1_000, self.cpu_ms() - cpu_ms), text

    def cpu_ms(self) -> float:
        """Returns the CPU time so far."""
        fields = Path(f"/proc/{self.process.pid}/stat").read_text().rpartition(")")[2].split()
        return (int(fields[11]) + int(fields[12])) * 1_000 / os.sysconf("SC_CLK_TCK")

    def peak_mib(self) -> int:
        """Returns the highest resident memory so far."""
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        return int(status.partition("VmHWM:")[2].split()[0]) // 1_024


def links(text: str) -> list[str]:
    """Returns the paths of the console's pages that some HTML links to."""
    paths = (html.unescape(path) for path in re.findall(r'href="(/[^"#]*)', text))
    return [path for path in paths if not NOT_A_PAGE.search(path)]


def kind_of(path: str) -> tuple[str, ...]:
    """Returns what pages have in common if they differ only in the values of their parameters."""
    route, _, query = path.partition("?")
    return route, *sorted(urllib.parse.parse_qs(query))


def first_requests(console: Console) -> list[tuple[Page, Timing]]:
    """Finds the pages, and requests each once."""
    navigation = "".join(re.findall(r"(?s)<nav.*?</nav>", console.get(Page("/"))))
    paths = list(dict.fromkeys(links(navigation))) or sys.exit("found no navigation")
    kinds, linked, timed, token = set(map(kind_of, paths)), [], [], ""
    for path in paths:
        timing, text = console.time(Page(path))
        timed.append((Page(path), timing))
        token = token or "".join(re.findall(r'name="token" value="(\w+)"', text)[:1])
        for link in links(text):
            if kind_of(link) not in kinds:
                kinds.add(kind_of(link))
                linked.append(link)
    pages = [*map(Page, linked + SEARCHES)]
    pages += [Page(path, form | {"token": token}) for path, form in FORMS]
    return timed + [(page, console.time(page)[0]) for page in pages]


def add_records(candor: str, stop: threading.Event) -> int:
    """Adds new cases, and outcomes of old ones, until it is stopped. Returns their number."""
    rng, count = random.Random(), 0
    while not stop.is_set():
        started, version = time.monotonic(), str(year.VERSIONS)
        cases = (year.case(rng, uuid.uuid4().hex, version) for _ in range(ARRIVING_CASES_PER_S))
        records = [record for _, record in itertools.chain(*cases)]
        outcome = {"kind": "outcome", "action": "reported", "reference": uuid.uuid4().hex}
        records += [outcome | {"decision": f"loan-{rng.randrange(500_000)}"} for _ in range(5)]
        year.add(candor, records)
        count += len(records)
        stop.wait(started + 1 - time.monotonic())
    return count


def slowest(console: Console, page: Page) -> Timing:
    """Returns the slowest of several requests."""
    return max(console.time(page)[0] for _ in range(REPEATS))


def main(programs: Path, folder: str) -> bool:
    """Prints the measurements, and returns whether they are within the limits."""
    command = [str(programs / "candor-console"), "--folder", folder]
    count = "SELECT COUNT(kind) AS records FROM entries"
    subprocess.run([*command, "sql", count], check=True)
    started = time.monotonic()
    console = Console(command)
    print(f"first page {time.monotonic() - started:.1f} s after the start", flush=True)
    console.ready.wait()
    print(f"ready after {time.monotonic() - started:.1f} s, {console.cpu_ms() / 1_000:.1f} CPU s")
    print(f"peak memory until then {console.peak_mib()} MiB", flush=True)

    first = first_requests(console)
    again = [slowest(console, page) for page, _ in first]
    stop, started = threading.Event(), time.monotonic()
    with ThreadPoolExecutor() as pool:
        added = pool.submit(add_records, str(programs / "candor"), stop)
        try:
            time.sleep(3)
            busy = [slowest(console, page) for page, _ in first]
        finally:
            stop.set()
    rate = added.result() / (time.monotonic() - started)

    print("\nmilliseconds (the console's CPU time in parentheses)\n")
    print(f"| page | first | again | with {rate:.0f} new records/s |\n| --- | --- | --- | --- |")
    rounds = zip(first, again, busy, strict=True)
    rows = [(page, [one, *more]) for (page, one), *more in rounds]
    for page, row in rows:
        cells = " | ".join(f"{ms:.0f} ({cpu_ms:.0f})" for ms, cpu_ms in row)
        print(f"| {'POST ' if page.form else ''}{page.path[:90]} | {cells} |")
    slow = sum(max(row).ms > LIMIT_MS for _, row in rows)
    print(f"\n{slow} of {len(rows)} pages took over a second; peak memory {console.peak_mib()} MiB")
    print(f"slowest page at rest: {max(again).ms / 1_000:.3f} s")
    for path, error in console.errors.items():
        print(f"{path} failed: {error}")
    return slow == 0 and not console.errors and console.peak_mib() < LIMIT_MIB


if __name__ == "__main__":
    match sys.argv[1:]:
        case [programs, folder]:
            sys.exit(0 if main(Path(programs), folder) else 1)
        case _:
            sys.exit(__doc__)
