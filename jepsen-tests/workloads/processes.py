"""Starts the programs of a benchmark, and measures them. It needs Linux."""

from __future__ import annotations

import contextlib
import os
import socket
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

Figures = dict[str, float]


class Finished(NamedTuple):
    """A command's result and cost."""

    status: int
    output: str
    seconds: float
    peak_mib: float


def measure(*command: object, check: bool = True) -> Finished:
    """Runs a command. Its progress goes to standard error."""
    arguments = [str(argument) for argument in command]
    started = time.monotonic()
    with subprocess.Popen(arguments, stdout=subprocess.PIPE, text=True) as process:
        output = "".join(process.stdout or [])
        _, status, usage = os.wait4(process.pid, 0)
        process.returncode = os.waitstatus_to_exitcode(status)
    if check and process.returncode:
        raise subprocess.CalledProcessError(process.returncode, arguments)
    return Finished(process.returncode, output, time.monotonic() - started, usage.ru_maxrss / 1_024)


def run(*command: object, check: bool = True) -> str:
    """Returns a command's output."""
    return measure(*command, check=check).output


@contextlib.contextmanager
def server(port: int, log: Path, *command: object) -> Iterator[int]:
    """Runs a server, and yields its process ID once it listens."""
    with log.open("w") as file:
        process = subprocess.Popen([str(part) for part in command], stdout=file, stderr=file)
    try:
        while not is_listening(port):
            if process.poll() is not None:
                raise RuntimeError(log.read_text())
            time.sleep(0.1)
        yield process.pid
    finally:
        process.terminate()
        process.wait()


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def processor_seconds(pid: int) -> float:
    """Returns the time of a process's own threads."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def disk_bytes(folder: Path, *excluded: str) -> int:
    flags = [f"--exclude={name}" for name in excluded]
    # A file can vanish while it is counted.
    return int(run("du", "--summarize", "--block-size=1", *flags, folder, check=False).split()[0])
