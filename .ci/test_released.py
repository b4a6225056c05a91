"""Checks that the comparison with the last release fails on a break, and only then."""

import json
import unittest

from released.api import breaks
from released.compare import differences, unexcused
from released.excuses import Excuse

API_REPORT = """
--- failure inherent_method_missing: pub method removed or renamed ---

Description:
A publicly-visible method or associated fn is no longer available under its prior name.

Failed in:
  Client::get, previously in file client/src/cache.rs:40
  Client::set, previously in file client/src/cache.rs:90

--- failure struct_marked_non_exhaustive: struct marked #[non_exhaustive] ---

Failed in:
  struct Config in client/src/config.rs:102
"""


def page(printed=None, **record):
    body = {"kind": "decision", "record": record}
    entry = {"op": "record.add", "subject": "decision:loan-1", "actor": "a", "body": body}
    output = f"some words\n{json.dumps(printed, indent=2)}\n"
    return {"fixed_dates": ["2024-05-14"], "outputs": {"page.md:3": output}, "entries": [entry]}


def compare(expected, actual):
    return list(differences("page.md", expected, actual))


class Comparison(unittest.TestCase):
    def test_a_stored_field_that_is_lost_gained_or_changed_is_a_break(self):
        for then, now in [
            (page(model="m", confidence="0.9"), page(model="m")),
            (page(model="m"), page(model="m", score=587)),
            (page(model="m"), page(model="m", candor_commitment="c")),
            (page(task="webhook_delivery"), {**page(), "entries": []}),
            (page(prediction="1"), page(prediction=1)),
            (page(note="a  b"), page(note="a b")),
            (page(occurred="2024-05-14T10:00:00Z"), page(occurred="2024-05-14T12:00:00Z")),
            (page(), {"error": "line 3: exit status 1"}),
        ]:
            self.assertTrue(compare(then, now), now)

    def test_printed_json_can_gain_keys_and_change_messages_but_keeps_its_values(self):
        then = page({"added": 2, "message": "done"})
        self.assertFalse(compare(then, page({"added": 2, "message": "finished", "skipped": 0})))
        self.assertTrue(compare(then, page({"added": 1, "message": "done"})))
        self.assertTrue(compare(then, page({"added": 2})))

    def test_an_excuse_covers_only_what_it_names_and_must_be_needed(self):
        excuses = [Excuse("page.md now stores * $.record.score = *", "a test")]
        lines = compare(page(model="m"), page(model="m", score=1, income=2))
        (failure,) = unexcused(lines, excuses)
        self.assertIn("income", failure)
        self.assertTrue(unexcused([], excuses))

    def test_each_item_of_a_broken_api_needs_its_own_excuse(self):
        excuses = [Excuse("client inherent_method_missing Client::get", "a test")]
        self.assertEqual(
            unexcused(list(breaks("client", API_REPORT)), excuses),
            [
                "client inherent_method_missing Client::set",
                "client struct_marked_non_exhaustive struct Config",
            ],
        )


if __name__ == "__main__":
    unittest.main()
