"""Runs the recipes of docs/guides/feed.md as they are written."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
from collections.abc import Callable, Iterable
from pathlib import Path

from servers import PROGRAM

PAGE = Path(__file__).resolve().parents[4] / "docs/guides/feed.md"
BLOCK = re.compile(
    r"^<!-- (?P<key>file|not run): (?P<value>[^\n]*) -->\n```\w+\n(?P<code>.*?)^```\n"
    r"(?:\n```text\n(?P<output>.*?)^```\n)?",
    re.MULTILINE | re.DOTALL,
)
TEXTS = [
    r"not a nul \u0000 \\u0000",
    "ends with \\",
    r"\. \N",
    "'); DROP TABLE candor.entries; -- \"$$ :name",
    "Zoë 日本 \U0001f600 \u2028",
]


class Recipe:
    """The blocks of the manual's section, in the directory of a development cluster."""

    def __init__(self, folder: Path, destination: str, variables: dict[str, str]) -> None:
        section = PAGE.read_text().split(f"## Keep it in {destination}\n")[1].split("\n## ")[0]
        blocks = list(BLOCK.finditer(section))
        for block in blocks:
            if block["key"] == "file":
                (folder / block["value"]).write_text(block["code"])
        self.create, self.load, *self.further = (it for it in blocks if it["key"] == "not run")
        client = (folder / "client.toml").read_text()
        shared = re.findall(r"^(?:endpoints|policy_file) = .*\n", client, re.MULTILINE)
        own = 'tenant = "outside"\ntoken_file = "operator.token"\n'
        (folder / "feed.toml").write_text("".join(shared) + own)
        self.folder = folder
        self.environment = {
            "PATH": f"{Path(shutil.which(PROGRAM) or PROGRAM).parent}:{os.environ['PATH']}",
            "HOME": str(folder),
            "CANDOR_CONFIG": "client.toml",
            **variables,
        }

    def start(self, script: str) -> subprocess.Popen[str]:
        return subprocess.Popen(
            ["bash", "-e", "-o", "pipefail", "-c", script],
            cwd=self.folder,
            env=self.environment,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            encoding="utf-8",
            start_new_session=True,
        )

    def run(self, script: str, stdin: str = "", failure: str | None = None) -> str:
        process = self.start(script)
        output, _ = process.communicate(stdin)
        assert (process.returncode == 0) == (failure is None), f"{script}\n{output}"
        assert (failure or "") in output, f"{script}\n{output}"
        return output

    def follow(self, block: re.Match[str]) -> None:
        """Runs a block, and compares the end of its output with the page."""
        output = re.sub(r"\d+", "N", self.run(block["code"])).split()
        shown = re.sub(r"\d+", "N", block["output"] or "").split()
        assert output[len(output) - len(shown) :] == shown, output

    def check(self, server: object, product: str, checks: Iterable[Callable[..., None]]) -> None:
        """Follows the page, and then calls each check with this recipe and the server."""
        self.follow(self.create)
        self.run("candor record add loan-17 --field model=credit-risk --field prediction=declined")
        self.follow(self.load)
        print("ok the recipe, with", product, flush=True)
        for check in checks:
            check(self, server)
            print("ok", check.__name__.replace("_", " "), flush=True)

    def feed(self, failure: str | None = None) -> None:
        self.run(self.load["code"].splitlines()[0], failure=failure)

    def record(self, prefix: str, labels: Iterable[object]) -> None:
        rows = (
            {"id": f"{prefix}-{n}", "model": prefix, "prediction": "approved", "tag": text}
            for n, text in enumerate(labels)
        )
        (self.folder / f"{prefix}.jsonl").write_text("".join(json.dumps(it) + "\n" for it in rows))
        self.run(f"candor record import {prefix}.jsonl --permanent tag")
