"""Runs the OpenSearch recipe of docs/guides/feed.md, as written, against a server of its own.

`$CANDOR` names the program, and `$OPENSEARCH_PREFIX` has conda-forge's `opensearch`.
"""

from __future__ import annotations

import contextlib
import json
import os
import pwd
import shutil
import socket
import subprocess
import sys
import tempfile
import urllib.request
from pathlib import Path
from typing import Any

from recipes import TEXTS, Recipe
from servers import Cluster, wait_for


class OpenSearch:
    """A server in `folder`. It refuses to run as root, so it then runs as `nobody`."""

    def __init__(self, folder: Path) -> None:
        prefix = Path(os.environ["OPENSEARCH_PREFIX"])
        # Copies, because that user may not reach the originals.
        shutil.copytree(prefix / "libexec/opensearch", folder, ignore=self.unused_modules)
        shutil.copytree(prefix / "lib/jvm", folder / "jdk", ignore_dangling_symlinks=True)
        (folder / "plugins").mkdir()
        user = pwd.getpwnam("nobody").pw_uid if os.getuid() == 0 else os.getuid()
        for path in [folder, *folder.rglob("*")]:
            os.chown(path, user, -1)

        with socket.create_server(("127.0.0.1", 0)) as free:
            port = free.getsockname()[1]
        self.url = f"http://127.0.0.1:{port}"
        settings = [
            "discovery.type=single-node",
            "network.host=127.0.0.1",
            f"http.port={port}",
            "transport.port=0",
            "cluster.routing.allocation.disk.threshold_enabled=false",
        ]
        command = ["bin/opensearch", *(f"-E{setting}" for setting in settings)]
        environment = {
            "PATH": os.defpath,
            "OPENSEARCH_JAVA_HOME": str(folder / "jdk"),
            "OPENSEARCH_JAVA_OPTS": "-Xms512m -Xmx512m -XX:TieredStopAtLevel=1",
            "OPENSEARCH_TMPDIR": str(folder),
        }
        log = folder / "server.log"
        with log.open("w") as out:
            self.process = subprocess.Popen(
                command, cwd=folder, env=environment, user=user, stdout=out, stderr=out
            )
        self.log = log

    @staticmethod
    def unused_modules(directory: str, names: list[str]) -> set[str]:
        """Each module costs time at the start."""
        return set(names) - {"transport-netty4"} if directory.endswith("/modules") else set()

    def wait(self) -> None:
        wait_for(lambda: "] started" in self.log.read_text() or self.process.poll() is not None)
        assert self.process.poll() is None, self.log.read_text()

    def call(self, method: str, path: str, body: object = None) -> Any:
        data = json.dumps(body).encode() if body else None
        headers = {"Content-Type": "application/json"}
        request = urllib.request.Request(self.url + path, data, headers, method=method)
        with urllib.request.urlopen(request) as response:
            return json.load(response)

    def documents(self) -> list[dict[str, Any]]:
        """Returns the documents in the order of the feed."""
        self.call("POST", "/candor/_refresh")
        hits = self.call("POST", "/candor/_search", {"size": 10_000})["hits"]["hits"]
        found = [hit["_source"] for hit in hits]
        return sorted(found, key=lambda it: (it["size"], 0) if it["size"] else (it["seq"], 1))

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()


def assert_complete(recipe: Recipe, server: OpenSearch) -> None:
    """The documents are the ledger's lines, each once, and rebuild the signed root."""
    recipe.feed()
    documents = server.documents()
    lines = [it["line"] for it in documents if not it["size"]]
    fed = recipe.run("candor ops feed --config feed.toml --once --no-checkpoints 2> /dev/null")
    assert lines == fed.split("\n")[: len(lines)]
    assert len(lines) == documents[-1]["size"]
    (recipe.folder / "stored.jsonl").write_text("".join(it["line"] + "\n" for it in documents))
    assert "PROVED (exit status 0)" in recipe.run("candor verify stored.jsonl --trust policy")


def any_field_is_stored_and_found(recipe: Recipe, server: OpenSearch) -> None:
    values = [*TEXTS, 7, True, {"a": {"b": 1}}, {"a.b": "c", "": "d"}, [1, "two"], []]
    recipe.record("texts", values)
    assert_complete(recipe, server)
    for text in TEXTS:
        found = server.call("POST", "/candor/_count", {"query": {"term": {"record.tag": text}}})
        assert found["count"] == 1, text


def lines_are_stored_once_whatever_fails(recipe: Recipe, server: OpenSearch) -> None:
    # More lines than one request takes.
    recipe.record("many", ["a"] * 600)
    cursor = recipe.folder / "opensearch.cursor"
    before = cursor.read_bytes()
    script = recipe.load["code"].splitlines()[0]

    # The feed dies in the middle of a line; the server is unreachable; it refuses each document.
    cut = 'candor() { command candor "$@" | head -c 100000; return 1; }; export -f candor; '
    recipe.run(cut + script, failure="")
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        url = f"http://127.0.0.1:{closed.getsockname()[1]}"
        recipe.run(f"OPENSEARCH={url} {script}", failure="curl: (7)")
    server.call("PUT", "/candor/_settings", {"index.blocks.write": True})
    recipe.feed(failure="cluster_block_exception")
    server.call("PUT", "/candor/_settings", {"index.blocks.write": False})
    assert cursor.read_bytes() == before
    assert_complete(recipe, server)

    cursor.unlink()
    assert_complete(recipe, server)


def a_lost_index_is_noticed(recipe: Recipe, server: OpenSearch) -> None:
    server.call("DELETE", "/candor-1")
    recipe.record("later", ["a"])
    recipe.feed(failure="index_not_found_exception")


def main() -> int:
    with tempfile.TemporaryDirectory() as name, contextlib.ExitStack() as stack:
        folder = Path(name)
        folder.chmod(0o711)
        server = OpenSearch(folder / "opensearch")
        stack.callback(server.stop)
        server.wait()
        cluster = Cluster(folder)
        stack.callback(cluster.stop)
        recipe = Recipe(cluster.dir, "OpenSearch", {"OPENSEARCH": server.url})
        version = server.call("GET", "/")["version"]["number"]
        checks = [
            any_field_is_stored_and_found,
            lines_are_stored_once_whatever_fails,
            a_lost_index_is_noticed,
        ]
        recipe.check(server, f"OpenSearch {version}", checks)
    return 0


if __name__ == "__main__":
    sys.exit(main())
