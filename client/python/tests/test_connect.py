"""A client that is built in code, or from the environment alone."""

from __future__ import annotations

import copy
import os
import pickle
import re
import unittest
import uuid
from pathlib import Path
from unittest import mock

import candor

CONFIG = Path(os.environ["CANDOR_CONFIG"])
ADDRESS = "candor" + re.search(r'endpoints = \["http([^"]+)', CONFIG.read_text())[1]
FILES = {
    "token_file": CONFIG.with_name("service-a.token"),
    "policy_file": CONFIG.with_name("policy"),
    "tenant_key_file": CONFIG.with_name("tenant.key"),
}
VALUES = {name.removesuffix("_file"): path.read_text().strip() for name, path in FILES.items()}


def only(**settings):
    variables = {f"CANDOR_{name.upper()}": str(value) for name, value in settings.items()}
    return mock.patch.dict(os.environ, {"CANDOR_CONFIG": "", **variables})


class Connect(unittest.TestCase):
    def test_arguments_and_variables_give_the_client_that_the_file_gives(self):
        clients = []
        for settings in (FILES, VALUES):
            with only():
                clients.append(candor.Client(ADDRESS, **settings))
            with only(**settings):
                clients.append(candor.Client(ADDRESS))
            with only(address=ADDRESS, **settings):
                clients.append(candor.Client())

        person = uuid.uuid4().hex
        for client in clients:
            client.add(uuid.uuid4().hex, {"model": "m", "person": person, "diagnosis": "flu"})
        found = list(candor.Client().find(person=person))
        self.assertEqual(len(found), len(clients))
        self.assertFalse(any("diagnosis" in match.fields for match in found))

    def test_an_address_that_does_not_answer_is_not_replaced_by_the_configured_ledger(self):
        case = uuid.uuid4().hex
        with self.assertRaises(candor.Unavailable):
            candor.Client("candor://127.0.0.1:9", timeout=2).add(case, {"model": "m"})
        candor.Client(f"candor://127.0.0.1:9,{ADDRESS}").add(case, {"model": "m"})
        self.assertEqual(len(list(candor.Client().find(decision=case))), 1)

    def test_no_pickle_has_a_secret_and_one_of_the_last_release_still_loads(self):
        with_values = candor.Client(ADDRESS, **VALUES)
        with self.assertRaisesRegex(TypeError, "token_file"):
            pickle.dumps(with_values)

        released = candor.Client.__new__(candor.Client)
        released.__setstate__((None, CONFIG, None))
        with_files = pickle.loads(pickle.dumps(candor.Client(ADDRESS, **FILES)))
        for client in (copy.deepcopy(with_values), with_files, released):
            client.add(uuid.uuid4().hex, {"model": "m"})


if __name__ == "__main__":
    unittest.main()
