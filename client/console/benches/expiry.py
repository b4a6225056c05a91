"""Times the expiry of many cases on a `candor dev` cluster, and measures the space regained.

    python client/console/benches/expiry.py target/release [CASES]

The default is 100,000 cases, each with a decision that has one content. It needs the Python SDK.
"""

from __future__ import annotations

import json
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

from candor import Client, Record

BASE_PORT = 27600
BATCH = 1_000
TIMEOUT_S = 3_600
SETTINGS = """
[retention]
expire = true
grace_days = 0
rule = [{ name = "trials", days = 0, category = "trial" }]
"""


def record(config: Path, cases: int) -> None:
    client = Client(config=str(config), timeout=TIMEOUT_S)
    for start in range(0, cases, BATCH):
        records = [
            Record(
                f"loan-{number}",
                {"model": "credit", "category": "trial", "person": f"customer-{number}"},
                "decision",
                contents={"prompt": f"Assess application {number}."},
            )
            for number in range(start, min(start + BATCH, cases))
        ]
        client.add_all(records)


def megabytes(folder: Path) -> float:
    """Returns the space that a directory takes, in which files may come and go."""
    usage = subprocess.run(["du", "-sk", folder], capture_output=True, text=True, check=False)
    return int(usage.stdout.split()[0]) * 1024 / 1e6


def measure(programs: Path, folder: Path, cases: int) -> None:
    dev = folder / "dev"

    def console(actor: str, *arguments: str | Path) -> bytes:
        options = ["--folder", str(folder / "console"), "--config", str(dev / f"{actor}.toml")]
        return subprocess.check_output([programs / "candor-console", *options, *arguments])

    def expire(*options: str) -> Any:
        return json.loads(console("dpo", "retention", "run", "--output", "json", *options))

    for actor in ("root", "dpo"):
        grant = ["--tenant=acme", f"--actor={actor}", "--rights=read,write,audit,admin"]
        files = [f"--file={dev}/tokens", f"--out={dev}/{actor}.token"]
        subprocess.check_output([programs / "candor", "ops", "keys", "token", *grant, *files])
        config = (dev / "client.toml").read_text().replace("service-a.token", f"{actor}.token")
        (dev / f"{actor}.toml").write_text(config.replace('"policy"', '"witnessed.policy"'))

    record(dev / "client.toml", cases)
    # Nodes load a new token within seconds.
    time.sleep(3)
    (folder / "settings.toml").write_text(SETTINGS)
    console("root", "settings", "set", folder / "settings.toml")
    console("dpo", "settings", "confirm")
    console("dpo", "follow", "--once")

    places = [dev / "node-1", folder / "console"]
    before = [megabytes(place) for place in places]
    started = time.monotonic()
    result = expire("--approver", "dpo")
    while result["expired"]["cases"] < cases or result["unreached"]:
        assert time.monotonic() - started < TIMEOUT_S, result
        time.sleep(5)
        result = expire("--approver", "dpo")

    seconds = time.monotonic() - started
    print(f"{cases} cases with {result['expired']['entries']} entries expired in {seconds:.0f} s")
    for place, size in zip(places, before, strict=True):
        print(f"{place.name}: {size:.1f} MB before, {megabytes(place):.1f} MB after")


def main(programs: str, cases: str = "100000") -> None:
    with tempfile.TemporaryDirectory() as directory:
        folder = Path(directory)
        log = folder / "dev.log"
        options = ["--no-demo", f"--dir={folder}/dev", f"--base-port={BASE_PORT}"]
        command = [str(Path(programs, "candor").resolve()), "dev", *options]
        with log.open("w") as file, subprocess.Popen(command, stdout=file, stderr=file) as dev:
            try:
                while "serving;" not in log.read_text():
                    assert dev.poll() is None, log.read_text()
                    time.sleep(0.5)
                measure(Path(programs).resolve(), folder, int(cases))
            finally:
                dev.terminate()


if __name__ == "__main__":
    main(*sys.argv[1:])
