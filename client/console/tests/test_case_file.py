"""A report whose cases are in a file beside it, from the ledger to its recipient.

`support.py` describes the set-up. All data is synthetic.
"""

import json
import os
import tempfile
import unittest
from pathlib import Path

import candor
from support import CANDOR, run, stdout_of


class CaseFile(unittest.TestCase):
    def test_cases_that_span_parts_count_once_and_a_missing_part_is_caught(self):
        folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        os.environ["PATH"] = f"{Path(CANDOR).absolute().parent}{os.pathsep}{os.environ['PATH']}"
        ledger = folder / "ledger"
        self.enterContext(candor.open(ledger))

        # All have one time, so no shorter period could divide them.
        rows = [
            {
                "decision": f"loan-{number % 7}",
                "model": "fraud" if number % 5 == 0 else "risk",
                "prediction": f"band {number}",
                "occurred": "2026-02-01",
            }
            for number in range(30)
        ]
        (folder / "rows.json").write_text(json.dumps(rows))
        run(CANDOR, "record", "import", str(folder / "rows.json"), "--merge", f"--config={ledger}")

        page = folder / "quarter.html"
        console = [os.environ["CANDOR_CONSOLE"], f"--config={ledger}", f"--folder={folder}/replica"]
        scope = ["--model=risk", "--since=2026-01-01", "--until=2026-03-31"]
        run(*console, "report", *scope, "--part-entries=8", f"--out={page}")

        verify = [CANDOR, "verify", str(page), f"--trust={ledger}/policy"]
        verdict = json.loads(stdout_of(*verify, "--output=json"))
        self.assertEqual((verdict["case_count"], verdict["events"]["here"]), (7, 30))

        cases = folder / "quarter.cases"
        cases.write_text("".join(cases.read_text().splitlines(keepends=True)[1:]))
        self.assertIn("cases are missing", run(*verify, code=1))
        cases.unlink()
        self.assertIn("case-file-missing", run(*verify, code=4))


if __name__ == "__main__":
    unittest.main()
