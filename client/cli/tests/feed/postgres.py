"""Runs the PostgreSQL recipe of docs/guides/feed.md, as written, against a server of its own.

`$CANDOR` names the program. The server's programs are taken from `$PG_BIN`, from beside `initdb` on
the path, or from Debian's directory. It listens only on a socket in a temporary directory.
"""

from __future__ import annotations

import contextlib
import hashlib
import json
import os
import pwd
import shutil
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

import recipes
from recipes import TEXTS
from servers import Cluster, wait_for


class Postgres:
    """A server in `folder`. It refuses to run as root, so it then runs as `nobody`."""

    def __init__(self, folder: Path) -> None:
        debian = sorted(Path("/usr/lib/postgresql").glob("*/bin/initdb"))
        found = [*debian, *filter(None, [shutil.which("initdb")])]
        self.programs = Path(os.environ.get("PG_BIN") or Path(found[-1]).resolve().parent)
        self.folder = folder
        self.user = pwd.getpwnam("nobody").pw_uid if os.getuid() == 0 else os.getuid()
        folder.mkdir()
        os.chown(folder, self.user, -1)
        flags = ["--username=admin", "--auth=trust", "--encoding=UTF8", "--no-locale", "--no-sync"]
        assert self.spawn("initdb", *flags).wait() == 0, (folder / "log").read_text()
        self.start()

    def spawn(self, program: str, *arguments: str) -> subprocess.Popen[bytes]:
        command = [str(self.programs / program), "-D", "data", *arguments]
        with (self.folder / "log").open("a") as log:
            return subprocess.Popen(
                command, cwd=self.folder, user=self.user, stdout=log, stderr=log
            )

    def start(self) -> None:
        self.process = self.spawn("postgres", "-k", str(self.folder), "-h", "")
        ready = [str(self.programs / "pg_isready"), "--quiet", "--host", str(self.folder)]
        wait_for(lambda: self.process.poll() is not None or subprocess.call(ready) == 0)
        assert self.process.poll() is None, (self.folder / "log").read_text()

    def crash(self) -> None:
        """Stops without a checkpoint, so that the next start has to recover."""
        self.process.send_signal(signal.SIGQUIT)
        self.process.wait()


class Recipe(recipes.Recipe):
    def __init__(self, folder: Path, server: Postgres) -> None:
        variables = {
            "PGHOST": str(server.folder),
            "PGUSER": "admin",
            "PGDATABASE": "postgres",
            "PGCLIENTENCODING": "UTF8",
        }
        super().__init__(folder, "PostgreSQL", variables)
        [self.verify] = self.further

    def sql(self, statement: str, user: str = "admin", failure: str | None = None) -> str:
        return self.run(f"psql -AtXq -v ON_ERROR_STOP=1 -U {user}", statement, failure).strip()

    def assert_complete(self) -> None:
        """The rows are the ledger's lines, each once, and rebuild the signed root."""
        self.feed()
        rows = self.sql("SELECT line FROM candor.entries ORDER BY seq").split("\n")
        fed = self.run("candor ops feed --config feed.toml --once --no-checkpoints 2> /dev/null")
        assert rows == fed.split("\n")[: len(rows)]
        assert len(rows) == int(self.sql("SELECT max(size) FROM candor.checkpoints"))
        self.follow(self.verify)


def text_stays_text(recipe: Recipe, _: Postgres) -> None:
    recipe.record("texts", TEXTS)
    recipe.assert_complete()
    query = (
        "SELECT json_agg(entry #> '{body,record,tag}' ORDER BY entry ->> 'subject') "
        "FROM candor.entries WHERE entry #>> '{body,record,model}' = 'texts'"
    )
    stored = json.loads(recipe.sql(query))
    assert stored == TEXTS, stored

    # The CLI stores control characters as content, so this row bypasses the ledger.
    seq, text = int(recipe.sql("SELECT count(*) FROM candor.entries")), "nul \0, \\\0, \\u0000\n"
    line = json.dumps({"seq": seq, "text": text})
    stored = recipe.sql(
        f"BEGIN; INSERT INTO candor.feed VALUES ('{line}'); "
        f"SELECT entry -> 'text' FROM candor.entries WHERE seq = {seq}; ROLLBACK"
    )
    assert json.loads(stored) == text.replace("\0", "\ufffd"), stored


def rows_are_stored_once_whatever_is_killed(recipe: Recipe, server: Postgres) -> None:
    copying = "SELECT count(*) FROM pg_stat_progress_copy WHERE tuples_processed > 0"
    for victim in ["feed", "script", "server"]:
        recipe.record(victim, ["a"] * 1_000)
        # Holding the last table back stops the run inside its transaction, after the entries.
        holder = recipe.start("psql -AtXq")
        assert holder.stdin and holder.stdout
        holder.stdin.write("BEGIN; LOCK candor.checkpoints; SELECT 1;\n")
        holder.stdin.flush()
        holder.stdout.readline()
        cursor = (recipe.folder / "postgres.cursor").read_bytes()
        # The feed's part is cut off in the middle of a line, as when it dies while writing.
        cut = 'candor() { command candor "$@" | head -c 100000; }; export -f candor; '
        run = recipe.start((cut if victim == "feed" else "") + recipe.load["code"])
        if victim != "feed":
            wait_for(lambda: recipe.sql(copying) == "1")
            recipe.feed(failure="another run has not finished")
        if victim == "script":
            os.killpg(run.pid, signal.SIGKILL)
        if victim == "server":
            server.crash()
            server.start()
        holder.communicate()
        run.communicate()
        assert run.returncode != 0
        assert (recipe.folder / "postgres.cursor").read_bytes() == cursor
        wait_for(lambda: recipe.sql(copying) == "0")
        recipe.assert_complete()
        count = f'SELECT count(*) FROM candor.entries WHERE line LIKE \'%"model":"{victim}"%\''
        assert recipe.sql(count) == "1000"
        # As after a crash between the commit and the rename.
        (recipe.folder / "postgres.cursor").write_bytes(cursor)
        recipe.feed()
    (recipe.folder / "postgres.cursor").unlink()
    recipe.assert_complete()


def an_expired_entry_is_compared_by_its_hash(recipe: Recipe, _: Postgres) -> None:
    query = "SELECT line FROM candor.entries WHERE line LIKE '%Zoë%'"
    line = recipe.sql(query)
    seq = json.loads(line)["seq"]
    leaf = "sha-256:" + hashlib.sha256(b"\0" + line.encode()).hexdigest()
    for item, failure in [
        ({"leaf": leaf, "seq": seq}, None),
        ({"leaf": leaf, "seq": seq, "stub": '{"v":2}'}, None),
        ({"leaf": leaf, "seq": seq - 1}, "differs"),
    ]:
        sent = json.dumps(item, separators=(",", ":"))
        recipe.sql(f"INSERT INTO candor.feed VALUES ('{sent}')", "candor_feed", failure)
    assert recipe.sql(query) == line


def nothing_changes_a_row_unnoticed(recipe: Recipe, _: Postgres) -> None:
    for table in ["candor.entries", "candor.checkpoints"]:
        for statement in [
            f"UPDATE {table} SET line = '1'",
            f"DELETE FROM {table}",
            f"TRUNCATE {table}",
        ]:
            recipe.sql(statement, "candor_feed", failure="permission denied")
            recipe.sql(statement, failure="is append-only")
            replica = f"SET session_replication_role = replica; {statement}"
            recipe.sql(replica, failure="is append-only")
    for line, failure in [
        ('{"seq":1}', "differs"),
        ('{"seq":999999}', "is missing"),
        ("{}", "is missing"),
    ]:
        recipe.sql(f"INSERT INTO candor.feed VALUES ('{line}')", "candor_feed", failure)

    recipe.sql(
        "DROP TRIGGER append_only ON candor.entries; "
        "DELETE FROM candor.entries WHERE seq = (SELECT max(seq) FROM candor.entries)"
    )
    recipe.record("later", ["a"])
    recipe.feed(failure="is missing")
    (recipe.folder / "postgres.cursor").unlink()
    recipe.assert_complete()
    recipe.sql(
        "UPDATE candor.entries SET line = replace(line, 'declined', 'approved') "
        "WHERE line LIKE '%declined%'"
    )
    recipe.run(recipe.verify["code"], failure="exit status 1")


def main() -> int:
    with tempfile.TemporaryDirectory() as name, contextlib.ExitStack() as stack:
        folder = Path(name)
        folder.chmod(0o711)
        server = Postgres(folder / "postgres")
        stack.callback(server.crash)
        cluster = Cluster(folder)
        stack.callback(cluster.stop)
        recipe = Recipe(cluster.dir, server)
        version = recipe.sql("SHOW server_version")
        checks = [
            text_stays_text,
            an_expired_entry_is_compared_by_its_hash,
            rows_are_stored_once_whatever_is_killed,
            nothing_changes_a_row_unnoticed,
        ]
        recipe.check(server, f"PostgreSQL {version}", checks)
    return 0


if __name__ == "__main__":
    sys.exit(main())
