"""Helpers that run a gateway for a test and query the ledger.

Start `candor dev`, set `$CANDOR_CONFIG` to its `client.toml`, and set `$CANDOR` to the program.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
import tempfile
import time
import uuid
from collections.abc import Callable
from pathlib import Path
from typing import Any

import tomllib

PROGRAM = os.environ.get("CANDOR", "candor")

TIMEOUT_S = 600
"""Generous, because the machine may be running other builds and tests."""

NO_BACKLOG = {"without_outcome": [], "waiting_for_the_ledger": 0}


class Gateway:
    """A gateway process on a free port."""

    def __init__(self, config: str) -> None:
        """Starts a gateway. `config` is its `gateway.toml` without the `listen` key."""
        self.folder = Path(tempfile.mkdtemp())
        (self.folder / "gateway.toml").write_text(f'listen = "127.0.0.1:0"\n{config}')
        self.start()

    def start(self) -> None:
        """Starts the process and reads its URL from the log."""
        log = self.folder / "log"
        command = [PROGRAM, "gateway", "--config", str(self.folder / "gateway.toml")]
        with log.open("w") as stderr:
            # It inherits that Python ignores SIGXFSZ, so a limit on file sizes fails its writes.
            self.process = subprocess.Popen(command, stderr=stderr, restore_signals=False)
        # Require the trailing whitespace, because the line may be only partly written.
        url = re.compile(r"set `base_url` to (\S+);?\s")
        wait_for(lambda: url.search(log.read_text()) is not None, lambda: log.read_text())
        found = url.search(log.read_text())
        assert found
        self.url = found[1].rstrip(";")
        # Pin the port, so that callers still reach the gateway after a restart.
        config = (self.folder / "gateway.toml").read_text()
        address = self.url.partition("://")[2].removesuffix("/v1")
        (self.folder / "gateway.toml").write_text(config.replace("127.0.0.1:0", address))

    def kill(self) -> None:
        """Kills the process, as a power failure would."""
        self.process.kill()
        self.process.wait()

    def stop(self) -> None:
        """Shuts the process down gracefully."""
        self.process.terminate()
        self.process.wait()

    def status(self) -> dict[str, Any]:
        """Returns the backlog that `candor gateway status` reports."""
        output = run("gateway", "status", str(self.folder / "gateway"), "--output", "json")
        status = json.loads(output)
        return {key: status[key] for key in NO_BACKLOG}

    def wait_until_recorded(self) -> None:
        """Waits until the journal has no backlog."""
        wait_for(lambda: self.status() == NO_BACKLOG, self.status)


def route(name: str, upstream: str, **settings: Any) -> str:
    """Returns the TOML table of a route."""
    if "cache" in settings:
        # With the default, a busy machine would turn an expected hit into a bypass.
        settings.setdefault("cache_lookup_timeout_ms", TIMEOUT_S * 1000)
    lines = [f"{key} = {json.dumps(value)}" for key, value in settings.items()]
    return "\n".join(["[[routes]]", f'name = "{name}"', f'upstream = "{upstream}"', *lines, ""])


def run(*arguments: str) -> str:
    """Runs a `candor` command that must succeed, and returns its output."""
    result = subprocess.run([PROGRAM, *arguments], capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stderr
    return result.stdout


def new_token(actor: str, tenant: str | None = None, rights: str = "gateway", *limits: str) -> str:
    """Adds a token to the cluster's token file, by default for the tests' own tenant."""
    config, out = Path(os.environ["CANDOR_CONFIG"]), Path(tempfile.mkdtemp()) / "token"
    tenant = tenant or tomllib.loads(config.read_text())["tenant"]
    options = ["--tenant", tenant, "--actor", actor, "--rights", rights, "--out", str(out)]
    run("ops", "keys", "token", "--file", str(config.with_name("tokens")), *options, *limits)
    return out.read_text().strip()


def records(*search: str) -> list[Any]:
    """Returns the fields of the matching records, newest first."""
    # A read barrier: once this record is sealed, the search cannot see an older state.
    run("record", "add", uuid.uuid4().hex, "--field", "model=probe")
    found = json.loads(run("record", "find", *search, "--limit", "100000", "--output", "json"))
    return [entry["body"]["record"] for entry in found["entries"] if "record" in entry["body"]]


def wait_for(condition: Callable[[], bool], describe: Callable[[], object]) -> None:
    """Polls `condition`, and fails with the result of `describe` after the timeout."""
    deadline = time.monotonic() + TIMEOUT_S
    while not condition():
        assert time.monotonic() < deadline, describe()
        time.sleep(0.05)
