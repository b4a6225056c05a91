"""A quarter of short calls: finding one, the console's pages, the report, and the drill."""

from __future__ import annotations

import html
import json
import re
import statistics
import sys
import time
import urllib.parse
import urllib.request
from datetime import datetime, timedelta
from pathlib import Path

from .chat_call import TURNS, words
from .processes import Figures, measure, run, server

START = datetime(2026, 1, 1)
DAYS = 90
PHRASE = "my teapot arrived cracked"
REPEATS = 3


class Quarter:
    """The measurements of one build, in an empty directory."""

    def __init__(self, programs: Path, folder: Path, port: int, calls: int) -> None:
        self.programs = programs
        self.folder = folder
        self.ledger = folder / "ledger"
        self.log = folder / "server.log"
        self.port = port
        self.calls = calls
        # Both are on 10 January.
        self.old_case = calls // 10 // TURNS + 1
        self.phrase_call = calls // 10 + 2 * TURNS

    def candor(self, *arguments: object) -> list[object]:
        return [self.programs / "candor", *arguments, "--config", self.ledger]

    def figures(self) -> Figures:
        serve = [self.programs / "candor", "serve", self.ledger, f"--listen=127.0.0.1:{self.port}"]
        self.fill()
        with server(self.port, self.log, *serve):
            return self.pages() | self.finding() | self.report() | self.drill()

    def fill(self) -> None:
        file = self.folder / "calls.jsonl"
        with file.open("w") as lines:
            for number in range(self.calls):
                case = number // TURNS
                occurred = START + timedelta(days=DAYS * number / self.calls)
                call = {
                    "kind": "inference",
                    "decision": f"chat-{case}",
                    "person": f"customer-{case}",
                    "conversation": f"session-{case}",
                    "response_id": f"chatcmpl-{number}",
                    "model": "helper",
                    "model_version": "1",
                    "status": "ok",
                    "occurred": occurred.isoformat() + "Z",
                    "prompt": PHRASE if number == self.phrase_call else " ".join(words(12)),
                    "output": " ".join(words(20)),
                }
                lines.write(json.dumps(call) + "\n")

        serve = [self.programs / "candor", "serve", self.ledger, f"--listen=127.0.0.1:{self.port}"]
        with server(self.port, self.log, *serve):
            for event in ["evaluation_completed", "deployment_approved"]:
                fields = [f"--field=event={event}", "--field=occurred=2025-12-01T00:00:00Z"]
                run(*self.candor("record", "add", "model:helper/1", "--kind=model", *fields))
            run(*self.candor("record", "import", file))
        file.unlink()

    def finding(self) -> Figures:
        searches = {
            "a person": [f"--person=customer-{self.old_case}"],
            "an ID": [f"session-{self.old_case}", f"--max-records={self.calls}"],
            "a day": ["--from=2026-01-10", "--to=2026-01-10"],
        }
        figures = {}
        for name, flags in searches.items():
            found = measure(*self.candor("record", "find", "--output=json", *flags))
            if not json.loads(found.output)["entries"]:
                raise RuntimeError(f"the search for {name} found nothing")
            figures[f"finding {name} by command, in seconds"] = found.seconds
        return figures

    def pages(self) -> Figures:
        while "console     ready" not in (log := self.log.read_text()):
            time.sleep(1)
        url, sign_in = re.findall(r"(http://[^/]*)(/sign-in\?code=\w+)", log)[0]
        browser = urllib.request.build_opener(
            urllib.request.HTTPCookieProcessor(), urllib.request.ProxyHandler({})
        )

        def seconds(path: str, form: bytes | None = None) -> float:
            times = []
            for _ in range(REPEATS):
                started = time.monotonic()
                browser.open(url + path, form).read()
                times.append(time.monotonic() - started)
            print(f"{path} {form!r}: {[round(each, 2) for each in times]}", file=sys.stderr)
            return statistics.median(times)

        browser.open(url + sign_in).read()
        navigation = "".join(re.findall(r"(?s)<nav.*?</nav>", browser.open(url).read().decode()))
        paths = {html.unescape(path) for path in re.findall(r'href="(/[^"#]*)', navigation)}
        paths.add("/model?name=helper")
        texts = [f"customer-{self.old_case}", f"session-{self.old_case}", "2026-01-10"]
        forms = [urllib.parse.urlencode({"q": text}).encode() for text in texts]
        return {
            "the slowest default page, in seconds": max(map(seconds, sorted(paths))),
            "the search box and its result's page, in seconds": max(
                seconds("/search", form) for form in forms
            ),
        }

    def report(self) -> Figures:
        page = self.folder / "quarter.html"
        console = [self.programs / "candor-console", "--config", self.ledger]
        # The server's replica, which `candor report` uses too. Older builds lack that command.
        console += ["--folder", self.ledger / "data/console"]
        period = ["--since=2026-01-01", "--until=2026-03-31"]
        written = measure(*console, "report", "--model=helper", *period, "--out", page)
        verify = [self.programs / "candor", "verify", page, "--trust", self.ledger / "policy"]
        verified = measure(*verify, check=False)
        print(verified.output, file=sys.stderr)
        if verified.status:
            return {}

        files = self.folder.glob("quarter.*")
        return {
            "a quarter's report with all cases, in seconds": written.seconds,
            "its peak memory, in MiB": written.peak_mib,
            "its files, in MB": sum(file.stat().st_size for file in files) / 1e6,
            "verifying it, in seconds": verified.seconds,
            "the verifier's peak memory, in MiB": verified.peak_mib,
        }

    def drill(self) -> Figures:
        """Finds a call by a phrase within a week, reads it, exports it, and verifies its words."""
        week = ["--from=2026-01-05", "--to=2026-01-11", f"--max-records={self.calls}", "--limit=1"]
        found = measure(*self.candor("record", "find", "--output=json", "--phrase", PHRASE, *week))
        case = json.loads(found.output)["hits"][0]["subject"]

        file = self.folder / "evidence.json"
        verify = [self.programs / "candor", "verify", file, "--trust", self.ledger / "policy"]
        steps = [
            measure(*self.candor("record", "show", case, "--contents")),
            measure(*self.candor("evidence", case, "--contents", "--out", file)),
            measure(*verify, "--require=contents"),
        ]
        if PHRASE not in steps[0].output:
            raise RuntimeError("the case does not show the phrase")
        return {
            "finding a phrase within an old week, in seconds": found.seconds,
            "reading, exporting and verifying it, in seconds": sum(step.seconds for step in steps),
        }
