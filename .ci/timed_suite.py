"""Runs a file of `unittest` tests, and adds the time of each to the list that `.ci/run` prints."""

import os
import runpy
import sys
import time
import unittest
from pathlib import Path

SUITE = Path(sys.argv[1])


class TimedResult(unittest.TextTestResult):
    started = 0.0

    def startTest(self, test: unittest.TestCase) -> None:
        self.started = time.monotonic()
        super().startTest(test)

    def stopTest(self, test: unittest.TestCase) -> None:
        super().stopTest(test)
        name = test.id().removeprefix("__main__.")
        with Path(os.environ["CANDOR_CI_TIMES"], "tests").open("a") as times:
            print(f"{time.monotonic() - self.started:.1f} {SUITE} {name}", file=times)


if __name__ == "__main__":
    unittest.TextTestRunner.resultclass = TimedResult  # type: ignore[assignment]
    sys.path[0] = str(SUITE.resolve().parent)
    sys.argv = [str(SUITE), "--verbose"]
    runpy.run_path(str(SUITE.resolve()), run_name="__main__")
