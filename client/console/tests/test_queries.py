"""Tests that no typed query takes the console away from the others, without a browser."""

import contextlib
import json
import socket
import tempfile
import unittest
import urllib.parse
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import httpx
from support import CONSOLE, TIMEOUT_S, add, run, serve, wait_until

PAIRS = "decisions a JOIN decisions b ON a.model = b.model"
DOUBLING = "t{1} AS (SELECT * FROM t{0} UNION SELECT * FROM t{0})"
DOUBLINGS = ", ".join(DOUBLING.format(n, n + 1) for n in range(40))
LIKE_BOTH = "c.line LIKE '%' || a.person || '%' AND c.line LIKE '%' || b.person || '%'"
COUNTING = "WITH RECURSIVE t AS (SELECT 1 n UNION ALL SELECT n + 1 FROM t)"
ENDLESS = "SELECT count(*) FROM range(100000000000000) WHERE value % 7 = 3"
RUNAWAYS = {
    ENDLESS: "timed out",
    f"SELECT count(*) FROM {PAIRS} JOIN decisions c ON {LIKE_BOTH}": "timed out",
    f"{COUNTING} SELECT max(n) FROM t": "timed out",
    "SELECT levenshtein(repeat('a', 900000), repeat('b', 900000))": "timed out",
    f"WITH t0 AS (SELECT 1 AS n), {DOUBLINGS} SELECT n FROM t40": "timed out|memory",
    f"SELECT a.model, string_agg(b.line, ',') FROM {PAIRS} GROUP BY a.model": "timed out|memory",
    f"SELECT count(DISTINCT a.line || b.line || value) FROM {PAIRS}, range(99)": "timed out|memory",
    "SELECT max(length(repeat(line, 2000))) FROM decisions": "timed out|memory|overflow",
    "SELECT length(lpad('', 2000000000, 'x') || rpad('', 2000000000, 'y'))": "timed out|memory",
    "SELECT repeat(line, 1000) FROM decisions LIMIT 50": "exceeds 8 MiB",
}


class Queries(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.folder = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        add([{"decision": f"q-{n}", "model": "m", "person": f"c-{n}"} for n in range(2000)])
        cls.console, cls.url, link = serve(cls.folder / "replica", entries=1024)
        cls.addClassCleanup(cls.console.wait)
        cls.addClassCleanup(cls.console.terminate)
        cls.http = cls.enterClassContext(httpx.Client(base_url=cls.url, timeout=TIMEOUT_S))
        cls.http.get(link)

    def ask(self, sql, **params):
        return self.http.get("/sql", params={"sql": sql, **params}).raise_for_status()

    def workers(self):
        found = []
        for task in Path(f"/proc/{self.console.pid}/task").iterdir():
            with contextlib.suppress(OSError):
                found += (task / "children").read_text().split()
        return set(found)

    def test_pages_answer_while_runaway_queries_run_and_each_ends_with_its_cause(self):
        with ThreadPoolExecutor(len(RUNAWAYS)) as pool:
            asked = {pool.submit(self.ask, sql): cause for sql, cause in RUNAWAYS.items()}
            wait_until(lambda: len(self.workers()) >= 4)
            for page in ["/livez", "/cases", "/"]:
                self.http.get(page).raise_for_status()
            self.assertIn("n-2000", self.ask("SELECT 'n-' || count(*) FROM decisions").text)
            self.assertFalse(all(answer.done() for answer in asked), "the pages had to wait")

        for answer, cause in asked.items():
            self.assertRegex(answer.result().text, f'role="alert">[^<]*({cause})')
        wait_until(lambda: len(self.workers()) <= 2)

    def test_a_caller_who_leaves_ends_their_query(self):
        self.ask("SELECT 1")
        before = self.workers()
        address = urllib.parse.urlsplit(self.url)
        cookies = "; ".join(f"{name}={value}" for name, value in self.http.cookies.items())
        request = f"GET /sql?sql={urllib.parse.quote(ENDLESS)} HTTP/1.1\r\n"
        request += f"host: {address.netloc}\r\ncookie: {cookies}\r\n\r\n"

        def is_running(worker):
            return "State:\tR" in "".join(
                (task / "status").read_text() for task in Path(f"/proc/{worker}/task").iterdir()
            )

        with socket.create_connection((address.hostname, address.port)) as connection:
            connection.sendall(request.encode())
            wait_until(lambda: any(map(is_running, before)))

            # Only the sending half is closed, so a timeout's page would still arrive.
            connection.shutdown(socket.SHUT_WR)
            self.assertEqual(connection.recv(1), b"")
        wait_until(lambda: not before <= self.workers())

    def test_a_typed_query_downloads_whole_in_the_order_of_its_page(self):
        sql = "SELECT seq, '=' || decision AS name, array_agg(model) FROM decisions GROUP BY 1, 2"
        self.assertIn("format=excel", self.ask(sql).text)
        lines = self.ask(sql, format="excel", **{"rows-sort": "-1"}).text.splitlines()
        self.assertEqual(len(lines), 2001)
        self.assertRegex(lines[1], r"^\d+,'=q-1999,\[m\]$")

    def test_the_command_has_the_same_limits(self):
        command = ["--folder", str(self.folder / "replica"), "--entries", "1024", "sql"]
        self.assertIn("timed out", run(CONSOLE, *command, ENDLESS, "--timeout", "1", code=1))
        limits = ["--memory", "64", "--timeout", str(TIMEOUT_S)]
        large = "SELECT octet_length(repeat(repeat('x', 1000000), 2000))"
        self.assertIn("more memory", run(CONSOLE, *command, large, *limits, code=1))

        listed = run(CONSOLE, *command, "SELECT array_agg(7) AS n", "--output", "json")
        self.assertEqual(json.loads(listed.splitlines()[0]), {"n": [7]})


if __name__ == "__main__":
    unittest.main()
