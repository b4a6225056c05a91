"""Tests buffered mode, retries and the interpreter's exit under faults. It needs a cluster."""

from __future__ import annotations

import multiprocessing
import os
import stat
import subprocess
import sys
import time
import unittest
from pathlib import Path

import candor
from support import TIMEOUT_S, ClusterTest, fields_of


def add_to(buffer: candor.BufferedClient, name: str, number: int) -> None:
    """Runs in a worker process."""
    buffer.add(f"{name}-{number}", {"model": name})


class Buffered(ClusterTest):
    def setUp(self) -> None:
        super().setUp()
        self.spool = self.directory / "spool"

    def start(self, config: Path, *arguments: object) -> subprocess.Popen[str]:
        process = subprocess.Popen(
            [sys.executable, *map(str, arguments)],
            env={**os.environ, "CANDOR_CONFIG": str(config)},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        self.addCleanup(process.__exit__, None, None, None)
        self.addCleanup(process.kill)
        return process

    def drain(self) -> None:
        with candor.BufferedClient(self.spool) as buffer:
            buffer.flush(TIMEOUT_S)

    def numbers(self) -> list[list[int]]:
        """Returns the numbers of this test's records, for each source."""
        sources: dict[str, list[int]] = {}
        for fields in map(fields_of, self.find(model=self.name)):
            sources.setdefault(fields["source"], []).append(fields["source_seq"])
        return [sorted(numbers) for numbers in sources.values()]

    def test_each_decision_is_recorded_once_despite_a_kill_and_an_outage(self) -> None:
        proxy = self.proxy()
        service = (Path(__file__).with_name("service.py"), self.spool, self.name)
        # The ledger gets the first batch, but the service is killed before it learns that.
        proxy.lose_responses_to = self.name.encode()
        killed = self.start(proxy.config, *service, 300)
        returned = [killed.stdout.readline() for _ in range(300)]
        deadline = time.monotonic() + TIMEOUT_S
        while not self.find(model=self.name):
            self.assertLess(time.monotonic(), deadline)
            # The lost response may have been a refusal, so let the service try again.
            time.sleep(2)
            proxy.restore(lose_responses_to=self.name.encode())
        killed.kill()
        killed.wait()

        proxy.is_down = True
        restarted = self.start(proxy.config, *service, 20)
        returned += restarted.communicate(timeout=TIMEOUT_S)[0].splitlines()
        self.assertEqual((restarted.returncode, len(returned)), (0, 320))
        for path in [self.spool, *self.spool.rglob("*")]:
            self.assertEqual(stat.S_IMODE(path.stat().st_mode), 0o700 if path.is_dir() else 0o600)

        self.drain()
        recorded = [found.subject for found in self.find(model=self.name)]
        self.assertCountEqual(recorded, [f"decision:{line.split()[0]}" for line in returned])
        self.assertEqual(self.numbers(), [list(range(1, 321))])
        self.assertEqual([path.name[:7] for path in self.spool.iterdir()], ["source-"])

    def test_a_dead_parent_is_taken_over_while_its_forked_child_lives(self) -> None:
        proxy = self.proxy()
        proxy.is_down = True
        script = f"""if True:
            import os, sys, candor
            buffer = candor.BufferedClient({str(self.spool)!r}, exit_hooks=False)
            buffer.add("{self.name}", {{"model": "m"}})
            if os.fork() == 0:
                print(flush=True)
                sys.stdin.read()
            os._exit(0)
        """
        parent = self.start(proxy.config, "-c", script)
        parent.stdout.readline()
        parent.wait()
        self.drain()
        self.assertEqual(len(self.find(decision=self.name)), 1)

    def test_forked_and_spawned_workers_share_a_spool(self) -> None:
        with candor.BufferedClient(self.spool) as buffer:
            add_to(buffer, self.name, 0)
            forked = multiprocessing.get_context("fork").Process(
                target=add_to, args=(buffer, self.name, 1)
            )
            forked.start()
            forked.join()
            # Leaving the block terminates the workers.
            with multiprocessing.get_context("spawn").Pool(2) as pool:
                pool.starmap(add_to, [(buffer, self.name, number) for number in range(2, 10)])
            buffer.flush(TIMEOUT_S)
        recorded = [found.subject for found in self.find(model=self.name)]
        self.assertCountEqual(recorded, [f"decision:{self.name}-{number}" for number in range(10)])
        for numbers in self.numbers():
            self.assertEqual(numbers, list(range(1, len(numbers) + 1)))

    def test_a_full_spool_refuses_records_and_keeps_those_it_accepted(self) -> None:
        proxy = self.proxy()
        proxy.is_down = True
        client = candor.Client(config=proxy.config, timeout=0.2)
        accepted = 0
        buffer = candor.BufferedClient(self.spool, client=client, max_bytes=2000, close_timeout=0)
        with self.assertLogs("candor", "WARNING"), buffer:
            with self.assertRaisesRegex(candor.SpoolFull, "max_bytes"):
                while accepted < 100:
                    # Equal records are not duplicates of each other.
                    buffer.add(self.name, {"model": "m"})
                    accepted += 1
            while buffer.status().error is None:
                self.assertRaises(candor.Unavailable, buffer.flush, 0.05)
        self.assertRaisesRegex(candor.SpoolError, "closed", buffer.add, "d", {"model": "m"})

        other = self.directory / "other.toml"
        settings = proxy.config.read_text().replace("tenant_key_file", "# tenant_key_file")
        other.write_text(settings.replace(f'"{client.tenant}"', '"other"'))
        with self.assertRaisesRegex(candor.ConfigError, "different ledger or tenant"):
            candor.BufferedClient(self.spool, client=candor.Client(config=other))

        # A damaged line costs only its own record.
        segment = min(self.spool.glob("*/*"))
        segment.write_bytes(b"\0" + segment.read_bytes()[1:])
        with self.assertLogs("candor", "WARNING") as logs:
            self.drain()
        self.assertIn("damaged", logs.output[0])
        self.assertEqual(len(self.find(decision=self.name)), accepted - 1)

    def test_a_mistake_raises_and_a_later_rejection_becomes_a_dead_letter(self) -> None:
        good = candor.Record(self.name, {"model": "m"})
        with candor.BufferedClient(self.spool) as buffer:
            for bad, message in [
                (candor.Record(self.name, {"model": "m", "confidence": "high"}), "`confidence`"),
                (candor.Record(self.name, {}, kind="two words"), "kind"),
                (candor.Record(self.name, {"model": "m"}, contents={"key": ""}), "`key`"),
            ]:
                self.assertRaisesRegex(candor.FieldError, message, buffer.add_all, [good, bad])
            # Only a node knows how many contents a record may have.
            contents = {f"part-{number}": "text" for number in range(100)}
            with self.assertLogs("candor", "WARNING"):
                buffer.add(self.name, {"model": "m", "person": self.name}, contents=contents)
                buffer.add_all([good])
                buffer.flush(TIMEOUT_S)
            self.assertEqual(buffer.status(), candor.SpoolStatus(0, 1, None))
            self.assertEqual(list(self.spool.glob("*/*")), [])
        self.assertEqual(len(self.find(decision=self.name, kind="decision")), 1)
        (letter,) = self.find(person=self.name, kind="unfit")
        self.assertIn("part-99", self.client.read(letter.seq, "contents"))


class Retries(ClusterTest):
    def test_repeating_a_call_with_an_unknown_outcome_records_it_once(self) -> None:
        proxy = self.proxy()
        client = candor.Client(config=proxy.config, timeout=2)
        logger = candor.AIAuditLogger(self.name, "1", client=client)

        def log(latency_ms: int) -> candor.AuditEntry | None:
            try:
                return logger.log_decision("trace", {"a": 1}, "yes", 0.5, latency_ms)
            except candor.OutcomeUnknown:
                return None

        deadline = time.monotonic() + TIMEOUT_S
        while not (first := self.find(model=self.name)):
            proxy.restore(lose_responses_to=self.name.encode())
            self.assertIsNone(log(1))
            self.assertLess(time.monotonic(), deadline)
        proxy.is_down = True
        self.assertIsNone(log(2))
        proxy.restore()
        while (entry := log(3)) is None:
            self.assertLess(time.monotonic(), deadline)
        self.assertEqual([found.seq for found in self.find(model=self.name)], [first[0].seq])
        self.assertEqual((f"decision:{entry.decision_id}", entry.latency_ms), (first[0].subject, 1))

        # The retry is over, so the same arguments are now a new decision.
        logger.client = self.client
        self.assertNotEqual(log(1).decision_id, entry.decision_id)

    def test_deduplication_spans_clients_and_compares_contents(self) -> None:
        def record(text: str) -> candor.Record:
            return candor.Record(self.name, {"model": "m"}, contents={"prompt": text})

        (first,) = self.client.add_all([record("a")], deduplicate=True)
        results = candor.Client().add_all([record("a"), record("b"), record("b")], deduplicate=True)
        with candor.BufferedClient(self.directory) as buffer:
            buffer.add_all([record("b"), record("c"), record("c")], deduplicate=True)
            buffer.flush(TIMEOUT_S)
        self.assertEqual((results[0].seq, results[1].seq), (first.seq, results[2].seq))
        sources = [fields_of(found)["source_id"] for found in self.find(decision=self.name)]
        self.assertEqual((len(sources), len(set(sources))), (3, 3))


class Exit(ClusterTest):
    def test_no_other_thread_enters_the_interpreter_for_an_async_call(self) -> None:
        # Such a thread crashes the process if it does so during the shutdown, but only sometimes.
        script = """if True:
            import asyncio, threading, candor

            class Loop(asyncio.SelectorEventLoop):
                def call_soon_threadsafe(self, *args, **kwargs):
                    threads.add(threading.get_ident())
                    return super().call_soon_threadsafe(*args, **kwargs)

            async def main():
                client, record = candor.AsyncClient(), candor.Record("exit", {"model": "m"})
                await asyncio.gather(*(client.add_all([record], sealed=False) for _ in range(4)))
                asyncio.ensure_future(client.add_all([record]))
                await asyncio.sleep(0)

            threads = {threading.get_ident()}
            Loop().run_until_complete(main())
            print(len(threads))
        """
        result = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True)
        self.assertEqual((result.returncode, result.stdout), (0, "1\n"), result.stderr)


if __name__ == "__main__":
    unittest.main()
