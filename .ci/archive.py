"""Checks the archive tier at full size, with real processes, and prints its figures.

It writes a ledger of synthetic decisions and lookups, of which 90% are eight months old, and
compares a node that has archived those to MinIO with a copy that has not. It then kills a node at
each step of compressing and archiving entries, and of indexing, compacting and archiving contents.
The last release writes that ledger, because it can still leave files uncompressed and padded.
It needs `minio`, `faketime`, `strace` and the Python package `boto3`.
"""

import argparse
import contextlib
import gzip
import json
import os
import re
import shutil
import signal
import subprocess
import sysconfig
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import boto3  # type: ignore[import-untyped]

FILE_ENTRIES = 65_536
FILES = 2
BUCKET = "s3://archive/ledger"
PACKS = "contents/values/*/*.pack"
TIMEOUT_SECONDS = 900
EIGHT_MONTHS_AGO = {
    "LD_PRELOAD": f"/usr/lib/{sysconfig.get_config_var('MULTIARCH')}/faketime/libfaketimeMT.so.1",
    "FAKETIME": "-243d",
    "FAKETIME_DONT_FAKE_MONOTONIC": "1",
}
NODE = """\
[node]
id = {id}
folder = "{name}"
[listen]
client = "127.0.0.1:{port}"
peer = "127.0.0.1:{peer}"
http = "127.0.0.1:{http}"
[keys]
tokens = "tokens"
log = "log.key"
[access]
trail = false
[raft]
purge_bytes = 65536
"""
CLIENT = """\
endpoints = ["http://127.0.0.1:7401"]
tenant = "acme"
token_file = "service-a.token"
policy_file = "policy"
timeout_ms = 55000
"""


def candor(arguments: str, status: int = 0, env: dict[str, str] | None = None) -> str:
    """Runs a command, checks its exit status, and returns its output."""
    done = run(arguments, env)
    if done.returncode != status:
        raise SystemExit(f"candor {arguments}: exit {done.returncode}\n{done.stdout}{done.stderr}")
    return done.stdout if status == 0 else done.stdout + done.stderr


def run(arguments: str, env: dict[str, str] | None = None) -> subprocess.CompletedProcess[str]:
    command, env = ["candor", *arguments.split()], {**os.environ, **(env or {})}
    return subprocess.run(command, env=env, capture_output=True, text=True, check=False)


def check(holds: bool, claim: str) -> None:
    if not holds:
        raise SystemExit(f"FAILED: {claim}")
    print(f"ok: {claim}", flush=True)


def wait_for(condition: Callable[[], object], what: str) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            raise SystemExit(f"timed out waiting for {what}")
        time.sleep(0.5)


def status(port: int = 7401) -> dict[str, Any]:
    done = run(f"cluster status --output json --node 127.0.0.1:{port}")
    return dict(json.loads(done.stdout or "{}"))


def alarms() -> list[str]:
    """Returns the node's alarms, except that about the clock: the ledger is months old."""
    return [alarm for alarm in status()["trouble"] if "accept-clock" not in alarm]


def configure(name: str, archive: str = "", node_id: int = 1) -> list[str]:
    """Writes a node's configuration, and returns the command that starts it."""
    port = 7391 + 10 * node_id
    text = NODE.format(id=node_id, name=name, port=port, peer=port + 1, http=port + 2)
    if archive:
        text += f'[archive]\nlocation = "{archive}"\n'
    Path(f"{name}.toml").write_text(text)
    return ["candor", "ops", "node", "--config", f"{name}.toml"]


@contextlib.contextmanager
def running(
    name: str, command: list[str], env: dict[str, str] | None = None
) -> Iterator[subprocess.Popen[bytes]]:
    with Path(f"{name}.log").open("w") as log:
        env = {**os.environ, **(env or {})}
        process = subprocess.Popen(command, env=env, stdout=log, stderr=log)
    try:
        yield process
    finally:
        process.terminate()
        process.wait()


@contextlib.contextmanager
def node(name: str, archive: str = "", env: dict[str, str] | None = None) -> Iterator[None]:
    with running(name, configure(name, archive), env) as process:
        wait_for(lambda: process.poll() is not None or status().get("leader_id"), name)
        if process.poll() is not None:
            raise SystemExit(Path(f"{name}.log").read_text())
        yield


def import_decisions(numbers: range, env: dict[str, str] | None = None) -> None:
    rows = (
        f"loan-{n},credit-risk,4.2.{n % 3},{('approved', 'declined')[n % 5 == 0]},"
        f"0.{n * 37 % 89 + 10},c-{n * 7919 % 50_021}\n"
        for n in numbers
    )
    header = "decision,model,model_version,prediction,confidence,person\n"
    Path("decisions.csv").write_text(header + "".join(rows))
    candor("record import decisions.csv", env=env)


def look_up(count: int, env: dict[str, str] | None = None) -> None:
    lookup = '{{"request": {{"model": "m", "prompt": "{}"}}, "model_version": "1"}}\n'
    Path("lookups.jsonl").write_text("".join(lookup.format(n % 20_011) for n in range(count)))
    candor("cache batch lookups.jsonl", 3, env)


def write_ledger(released: dict[str, str]) -> None:
    earlier = released | EIGHT_MONTHS_AGO
    candor("ops keys generate --origin ledger.example/archive --out log.key")
    token = "ops keys token --file tokens --tenant {0} --actor {1} --rights {2} --out {1}.token"
    candor(token.format("ops", "operator", "operate,audit-all,backup"))
    candor(token.format("acme", "service-a", "read,write,audit"))
    Path("client.toml").write_text(CLIENT)
    Path("backup.toml").write_text(CLIENT.replace("service-a", "operator").replace("acme", "ops"))
    Path("plain").mkdir()
    Path("plain/plain").touch()
    with running("plain", configure("plain"), earlier):
        wait_for(status, "the first start")
        candor("cluster init --policy-out policy", env=earlier)
        for number in range(FILES):
            import_decisions(range(number * 1_000, (number + 1) * 1_000), earlier)
            look_up(FILE_ENTRIES - 1_000, earlier)
    with node("plain", env=released):
        look_up(12_000)
        candor("cluster settle")


def entry_file(name: str, number: int) -> Path:
    return Path(f"{name}/ledger/entries/{number * FILE_ENTRIES:012}.jsonl")


def stored_lines(name: str, number: int) -> bytes:
    """Reads an entry file, which a running node may compress at any moment."""
    path = entry_file(name, number)
    try:
        return path.read_bytes()
    except FileNotFoundError:
        return gzip.decompress(Path(f"{path}.gz").read_bytes())


def size(path: str) -> int:
    return sum(file.stat().st_size for file in Path(path).rglob("*") if file.is_file())


def wait_until_archived() -> None:
    def archived() -> bool:
        return bool(status().get("storage", {}).get("archive", {}).get("objects") == FILES)

    wait_for(archived, "archiving")


def rebuild_state(name: str, archive: str = "") -> str:
    """Starts a node without its state, and returns the digest of the state that it rebuilds."""
    shutil.rmtree(f"{name}/state")
    with running(name, configure(name, archive)):
        log = Path(f"{name}.log")
        opened = re.compile(r"ledger opened.* state=(.*) origin=Rebuilt")
        wait_for(lambda: opened.search(log.read_text()), "the rebuild")
        wait_for(status, name)
        return str(opened.findall(log.read_text())[0])


def evidence(name: str) -> list[str]:
    """Returns the entries in verified evidence for an old decision."""
    started = time.monotonic()
    candor(f"record show loan-1500 --evidence {name}.json")
    print(f"evidence from `{name}` took {time.monotonic() - started:.2f} s")
    candor(f"verify {name}.json --trust policy")
    return [entry["line"] for entry in json.loads(Path(f"{name}.json").read_text())["entries"]]


def compare_with_and_without() -> None:
    shutil.copytree("plain", "cold")
    with node("cold", BUCKET):
        wait_until_archived()
        print(candor("cluster status"))
        candor("cluster settle")
        storage = status()["storage"]
    archive, local = storage["archive"], storage["local_entries"]
    check(archive["entries"] >= 9 * local, "90% of the entries are archived")
    check(archive["locked"], "the bucket is locked")
    count, total = archive["entries"], archive["entries"] + local
    files = [entry_file("plain", number) for number in range(FILES)]
    print(f"bytes per entry: entry files {sum(it.stat().st_size for it in files) / count + 8:.0f},")
    print(f"  tree {storage['tree_bytes'] / total:.0f}, state {size('cold/state') / total:.0f},")
    print(f"  index {archive['index_bytes'] / count:.2f}, archive {archive['bytes'] / count:.0f}")

    # The same directory at the same size, with the original files in place of the archive.
    shutil.copytree("cold", "warm", ignore=shutil.ignore_patterns("archived"))
    for file in [*files, *(it.with_suffix(".offsets") for it in files)]:
        shutil.copy(file, "warm/ledger/entries")
    audit = "audit ledger {} --trust policy --output json"
    report = candor(audit.format("cold") + f" --archive {BUCKET}")
    check(report == candor(audit.format("warm")), "the audit's report is the same")
    check("--archive" in candor(audit.format("cold"), 3), "an audit without the archive says so")
    check(rebuild_state("cold", BUCKET) == rebuild_state("warm"), "the rebuilt state is the same")
    with node("warm"):
        expected = evidence("warm")
    with node("cold", BUCKET):
        check(evidence("cold") == expected, "the evidence has the same entries")
        print("its first entry was written at", json.loads(expected[0])["time"])
        for url in ["grpc://127.0.0.1:7401", "http://127.0.0.1:7403"]:
            candor(f"audit ledger {url} --trust policy --token-file operator.token")
        candor("backup create backup --config backup.toml")
        print("ok: audits over gRPC and HTTP, and a backup, are proved")


def change_an_object(s3: Any, key: str) -> None:
    intact = s3.get_object(Bucket="archive", Key=key)["Body"].read()
    forged = gzip.decompress(intact).replace(b'"declined"', b'"approved"', 1)
    put = {"Bucket": "archive", "Key": key, "ChecksumAlgorithm": "SHA256"}
    s3.put_object(Body=gzip.compress(forged, 1), **put)
    report = candor(f"audit ledger cold --verbose --trust policy --archive {BUCKET}", 1)
    check(key in report, "the audit names a changed object")
    with node("cold", BUCKET):
        error = candor("record show loan-1500 --timeout 10s", 3)
        check(key in error and key in alarms()[0], f"so does the node: {error}")
        s3.put_object(Body=intact, **put)
        wait_for(lambda: not alarms(), "the alarm to clear")
        print("ok: the alarm clears once the object is restored")


def add_a_node() -> None:
    with node("cold", BUCKET), running("new", configure("new", node_id=2)):
        wait_for(lambda: status(7411), "the new node")
        candor("cluster add 127.0.0.1:7411 --timeout 15m")
    for number in range(FILES):
        same = stored_lines("new", number) == stored_lines("plain", number)
        check(same, f"a new node has the same entry file {number}")


def kill_at(name: str, calls: str, path: str | Path) -> bool:
    """Starts a configured node, and returns whether it was killed at such a call on that path."""
    start = ["candor", "ops", "node", "--config", str(Path(f"{name}.toml").resolve())]
    # With `-o`, strace ignores SIGTERM by default, so a step that is never reached would hang.
    trace = ["strace", "-f", "-I", "1", "-o", "strace.log", "-P", str(path)]
    trace += ["-e", f"trace={calls}", "-e", f"inject={calls}:signal=KILL"]
    with running(name, [*trace, *start]) as process:
        return process.wait(TIMEOUT_SECONDS) in (-signal.SIGKILL, 128 + signal.SIGKILL)


def kill_while_compressing() -> None:
    """Upgrades a copy of the ledger, and kills it one step further in compressing each time."""
    shutil.copytree("plain", "small")
    configure("small")
    lines = entry_file("small", 0).resolve()
    steps: list[tuple[str, str | Path]] = [
        ("pwrite64", f"{lines}.gz.tmp"),
        ("rename,renameat,renameat2", f"{lines}.gz.tmp"),
        ("unlink,unlinkat", lines.with_suffix(".offsets")),
        ("unlink,unlinkat", lines),
    ]
    for calls, path in steps:
        is_safe = kill_at("small", calls, path)
        is_safe &= stored_lines("small", 0) == stored_lines("plain", 0)
        check(is_safe, f"nothing is lost by kill -9 at {calls} of {Path(path).name}")
    with node("small"):
        wait_for(lambda: not entry_file("small", FILES - 1).exists(), "compression")
        evidence("small")
        check(not alarms(), "the node finishes the compression")
    candor("audit ledger small --trust policy")
    print("ok: its ledger is proved")


def kill_while_compacting(released: dict[str, str]) -> None:
    """Upgrades a node with padded contents, and kills it while it moves them to a new pack."""
    shutil.copytree("plain", "padded")
    rows = ({"decision": f"p-{n}", "model": "m", "explanation": f"reason {n}"} for n in range(200))
    Path("padded.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
    with node("padded", env=released):
        candor("record import padded.jsonl")
    before = size("padded/values")
    packs = Path("padded/values/acme").resolve()
    for calls, number in [("pwrite64", 1), ("fdatasync", 1), ("unlink,unlinkat", 0)]:
        check(kill_at("padded", calls, packs / f"{number:08}.pack"), f"killed at {calls} of a pack")
    with node("padded"):
        wait_for(lambda: not (packs / "00000000.pack").exists(), "compaction")
        shown = [f"reason {n}" in candor(f"record show p-{n} --contents") for n in (0, 99, 199)]
        check(all(shown) and not alarms(), "the contents are served")
    check(size("padded/values") < before / 2, "they take less than half of the space")


def kill_at_each_step(objects: list[str]) -> None:
    """Restarts one node repeatedly, and kills it one step further each time."""
    shutil.copytree("small", "killed")
    shelf, ledger = Path("shelf").resolve(), Path("killed/ledger").resolve()
    shelf.mkdir()
    index = [ledger / "archived" / name.replace("jsonl.gz", "index.tmp") for name in objects]
    entries = [ledger / "entries" / entry_file("killed", n).name for n in range(FILES)]
    steps: list[tuple[str, str | Path]] = [
        ("fsync,fdatasync", f"{shelf / objects[0]}#1"),
        ("link,linkat", shelf / objects[0]),
        ("fsync,fdatasync", shelf),
        ("fsync,fdatasync", shelf / objects[0]),
        ("mkdir,mkdirat", ledger / "archived"),
        ("openat", index[0]),
        ("fsync,fdatasync", index[0]),
        ("rename,renameat,renameat2", index[0]),
        ("fsync,fdatasync", ledger / "archived"),
        ("unlink,unlinkat", f"{entries[0]}.gz"),
        # The index exists now, so the next start does the rest.
        ("rename,renameat,renameat2", f"{entries[0]}.tmp"),
        ("unlink,unlinkat", f"{entries[1]}.gz"),
    ]
    configure("killed", str(shelf))
    for calls, path in steps:
        was_killed = kill_at("killed", calls, path)
        for number, name in enumerate(objects):
            is_archived = index[number].with_suffix("").exists()
            file = shelf / name if is_archived else Path(f"{entries[number]}.gz")
            stored = gzip.decompress(file.read_bytes())
            was_killed &= stored == entry_file("plain", number).read_bytes()
        check(was_killed, f"nothing is lost by kill -9 at {calls} of {Path(path).name}")
    with node("killed", str(shelf)):
        wait_until_archived()
        check(not Path(f"{entries[1]}.gz").exists() and not alarms(), "the node finishes the work")
    candor(f"audit ledger killed --trust policy --archive {shelf}")
    print("ok: its ledger is proved")


def thread_of(process: subprocess.Popen[bytes], name: str) -> str | None:
    for thread in Path(f"/proc/{process.pid}/task").iterdir():
        with contextlib.suppress(OSError):
            if (thread / "comm").read_text().strip() == name:
                return thread.name
    return None


def add_contents(cases: list[str], process: subprocess.Popen[bytes]) -> None:
    """Records decisions with a content until the node dies, and lists the acknowledged ones."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while process.poll() is None and time.monotonic() < deadline:
        case = f"case-{time.monotonic_ns()}"
        Path("reason.txt").write_text(f"the reason for {case}")
        add = f"record add {case} --field model=m --content explanation=reason.txt --timeout 2s"
        if run(add).returncode == 0:
            cases.append(case)
        time.sleep(0.2)


def kill_thread_at(start: list[str], thread: str, calls: str, number: int, cases: list[str]) -> str:
    """Kills a node under load when a thread makes its n-th such call, and returns that call."""
    with running("contents", start) as process:
        wait_for(lambda: thread_of(process, thread), f"the {thread} thread")
        trace = ["strace", "-y", "-s", "0", "-p", str(thread_of(process, thread))]
        trace += ["-e", f"trace={calls}", "-e", f"inject={calls}:signal=KILL:when={number}"]
        with running("strace", trace) as tracer:
            add_contents(cases, process)
            tracer.wait(TIMEOUT_SECONDS)
    return str(re.findall(r"^\w+\(.*", Path("strace.log").read_text(), re.MULTILINE)[-1])


def kill_while_contents_move() -> None:
    """Kills a node at the calls that change the index of contents, and that archive them."""
    shutil.copytree("plain", "contents")
    Path("contents-shelf").mkdir()
    start = configure("contents", "contents-shelf")
    with Path("contents.toml").open("a") as config:
        config.write("after_s = 999999999\nvalues_after_s = 1\n[values]\nindex_pending_max = 2\n")
    rename, unlink = "rename,renameat,renameat2", "unlink,unlinkat"
    # A thread also makes these calls for other files, so each step is tried at several counts.
    steps = [
        ("marker", "pwrite64", r"\.index\.tmp"),
        ("marker", rename, r"\.index\.tmp"),
        ("marker", unlink, r"\.index\b"),
        ("archiver", rename, r"values-ages"),
        ("archiver", "fdatasync", r"values-keys/acme/.*\.tmp"),
        ("archiver", rename, r"values-keys/acme/.*\.tmp"),
        ("archiver", "fsync", r"values-keys/acme>"),
        ("archiver", unlink, r"\.pack"),
    ]
    cases: list[str] = []
    for thread, calls, path in steps:
        kills = (kill_thread_at(start, thread, calls, n, cases) for n in range(1, 30))
        check(any(re.search(path, call) for call in kills), f"killed at {calls} of {path}")
    with running("contents", start):
        wait_for(lambda: status().get("leader_id"), "the last start")
        wait_for(lambda: not any(it.stat().st_size for it in Path().glob(PACKS)), "archiving")
        shown = [f"for {case}" in candor(f"record show {case} --contents") for case in cases]
        check(len(shown) > 8 and all(shown), f"all {len(cases)} acknowledged contents are served")
        check(not alarms(), "the node reports no damage")


def locked_bucket() -> Any:
    s3 = boto3.client("s3")
    s3.create_bucket(Bucket="archive", ObjectLockEnabledForBucket=True)
    rule = {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}
    lock = {"ObjectLockEnabled": "Enabled", "Rule": rule}
    s3.put_object_lock_configuration(Bucket="archive", ObjectLockConfiguration=lock)
    return s3


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("programs", type=Path, help="the directory with `candor`")
    parser.add_argument("released", type=Path, help="the same of the last release")
    arguments = parser.parse_args()
    programs = arguments.programs.resolve()
    released = {"PATH": f"{arguments.released.resolve()}:{os.environ['PATH']}"}
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        del os.environ[name]
    os.environ.update(
        PATH=f"{programs}:{os.environ['PATH']}",
        CANDOR_CONFIG="client.toml",
        AWS_ACCESS_KEY_ID="test",
        AWS_SECRET_ACCESS_KEY="test-secret",
        AWS_DEFAULT_REGION="us-east-1",
        AWS_ENDPOINT_URL="http://127.0.0.1:7409",
        AWS_ALLOW_HTTP="true",
        AWS_MAX_ATTEMPTS="10",
        NO_PROXY="127.0.0.1",
        MINIO_ROOT_USER="test",
        MINIO_ROOT_PASSWORD="test-secret",
        MINIO_BROWSER="off",
        MINIO_UPDATE="off",
    )
    minio = ["minio", "server", "minio", "--certs-dir", "certs", "--address", "127.0.0.1:7409"]
    with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder), running("minio", minio):
        write_ledger(released)
        s3 = locked_bucket()
        compare_with_and_without()
        keys = [it["Key"] for it in s3.list_objects_v2(Bucket="archive")["Contents"]]
        change_an_object(s3, keys[1])
        add_a_node()
        kill_while_compressing()
        kill_at_each_step([Path(key).name for key in keys])
        kill_while_contents_move()
        kill_while_compacting(released)


if __name__ == "__main__":
    main()
