"""The fixture `candor_client`. pytest loads this module by itself once the package is installed."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing

import pytest

from candor._base import BaseClient
from candor._client import Client
from candor._destination import Destination
from candor._disabled import DISABLED_VARIABLE
from candor._redirection import Redirection


@pytest.fixture
def candor_client(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Client]:
    """Returns the client of a new, real ledger.

    During the test, that ledger also gets the records of a new `Client()`, of child processes, and
    of every client and logger from before the test. A ledger that the test opens is left alone.
    """
    directory = tmp_path_factory.mktemp("candor")
    with pytest.MonkeyPatch.context() as patch:
        patch.delenv(DISABLED_VARIABLE, raising=False)
        patch.setenv("CANDOR_CONFIG", str(directory))

        redirection = Redirection(directory, tmp_path_factory.getbasetemp())
        patch.setattr(BaseClient, "_running_test", redirection)
        with Client.open(directory) as client, closing(redirection):
            patch.setattr(Destination, "_test_client", client)
            yield client
