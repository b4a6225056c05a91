"""Candor without a cluster: a local ledger, the pytest fixture, and the off switch."""

from __future__ import annotations

import asyncio
import multiprocessing
import os
import pickle
import shutil
import socket
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path
from unittest import mock
from urllib.parse import urlsplit

import candor

FIELDS = {"model": "credit-risk"}

PYTEST_MODULE = """
import candor, pytest

logger = candor.AIAuditLogger("limits", "1", spool="spool")
decide = logger.observe(prediction=True)(lambda label: label)

@pytest.mark.parametrize("label", ["keep", "raise"])
def test_decides(candor_client, label):
    decide(label)
    for client in (candor_client, candor.Client()):
        assert [found.fields["prediction"] for found in client.find(model="limits")] == [label]
"""


def add_and_close(client: candor.Client, decision_id: str) -> None:
    with client:
        client.add(decision_id, FIELDS)


def is_served(client: candor.Client) -> bool:
    port = urlsplit(client._connection.endpoints[0]).port
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


class LocalTest(unittest.TestCase):
    def setUp(self) -> None:
        directory = self.enterContext(tempfile.TemporaryDirectory())
        self.enterContext(mock.patch.dict(os.environ))
        os.environ["PATH"] = str(Path(os.environ["CANDOR"]).absolute().parent)
        self.cluster = os.path.abspath(os.environ.pop("CANDOR_CONFIG"))
        self.addCleanup(os.chdir, os.getcwd())
        os.chdir(directory)

    def test_processes_share_a_ledger_whose_server_ends_with_its_last_user(self) -> None:
        client = candor.open("ledger")
        for method in ("fork", "spawn"):
            context = multiprocessing.get_context(method)
            child = context.Process(target=add_and_close, args=(client, method))
            child.start()
            child.join()

        with candor.BufferedClient("spool", client=client) as buffer:
            client.close()
            buffer.add("buffered", FIELDS)
            buffer.flush()
            self.assertTrue(is_served(client))
        self.assertFalse(is_served(client))

        with client, candor.AsyncClient.open("ledger") as other:
            asyncio.run(other.add_all([candor.Record("async", FIELDS)], sealed=False))
            ids = [found.decision_id for found in client.find(model="credit-risk")]
            self.assertEqual(ids, ["async", "buffered", "spawn", "fork"])

        # Neither a copy nor a later call may start an empty ledger in its place.
        shutil.rmtree("ledger")
        self.assertRaises(candor.ConfigError, pickle.loads, pickle.dumps(client))
        self.assertRaises(candor.ConfigError, client.add, "late", FIELDS)
        self.assertEqual(os.listdir(), ["spool"])

    def test_a_relative_path_survives_a_change_of_directory(self) -> None:
        with candor.open("my ledger"), candor.Client(config="my ledger") as client:
            client.close()
            os.chdir("/")
            add_and_close(client, "reopened")
            add_and_close(pickle.loads(pickle.dumps(client)), "copied")
            self.assertEqual(len(list(client.find(model="credit-risk"))), 2)

    def test_the_fixture_takes_over_a_logger_that_was_configured_at_its_import(self) -> None:
        Path("test_limits.py").write_text(PYTEST_MODULE)
        os.environ.update(CANDOR_CONFIG=self.cluster, PYTEST_DISABLE_PLUGIN_AUTOLOAD="1")
        options = ["--quiet", "-p", "candor.pytest_plugin", "--basetemp", "scratch"]
        subprocess.run([sys.executable, "-m", "pytest", *options], check=True)

    def test_without_a_configuration_a_function_can_be_decorated_but_does_not_run(self) -> None:
        calls: list[int] = []
        with candor.AIAuditLogger("limits", "1", spool="spool") as logger:
            decide = logger.observe(calls.append)
            self.assertRaisesRegex(candor.ConfigError, "candor.open", decide, 1)

            os.environ["CANDOR_CONFIG"] = self.cluster
            decide(2)
        self.assertEqual(calls, [2])

    def test_the_off_switch_writes_nothing_and_vouches_for_nothing(self) -> None:
        os.environ["CANDOR_DISABLED"] = "no"
        self.assertRaises(candor.ConfigError, candor.open, "ledger")

        os.environ["CANDOR_DISABLED"] = "1"
        with self.assertLogs("candor", "WARNING"):
            client = candor.open("ledger")
        key = candor.request_fields({"model": "m", "prompt": "Hello"}, "1")
        with candor.AIAuditLogger("limits", "1", spool="spool") as logger:
            self.assertEqual(logger.observe(abs)(-2), 2)
            results = [
                logger.log_decision("trace", {}, "keep"),
                client.add("loan-17", FIELDS),
                asyncio.run(candor.AsyncClient().add("loan-17", FIELDS)),
                client.add_outcomes(["loan-17"], [1], occurred="2026-01-31"),
                client.set_attested(key, "Hi", ttl=60),
                client.get_verified(key),
            ]
        self.assertFalse(any(results))
        self.assertEqual(os.listdir(), [])

        for call in (
            lambda: list(client.find(person="anna")),
            lambda: client.auditlog("decision:loan-17"),
            lambda: client.evidence("decision:loan-17"),
            lambda: client.erase_person("anna", reason="gdpr-17", approver="dpo"),
            lambda: client.add("loan-17", {"action": "set", "approver": "legal"}, kind="hold"),
        ):
            self.assertRaisesRegex(candor.ConfigError, "CANDOR_DISABLED", call)


if __name__ == "__main__":
    unittest.main()
