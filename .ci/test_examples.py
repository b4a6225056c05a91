"""Checks that the comparison of the manual's outputs can fail."""

import unittest

from examples import matches


class Comparison(unittest.TestCase):
    def test_another_status_count_or_figure_is_a_difference(self):
        for shown, printed in [
            ("HTTP/1.1 200 OK", "HTTP/1.1 503 OK"),
            ("200", "503"),
            ("imported 14428 records, 0 rejected", "imported 0 records, 14428 rejected"),
            ("1 of 1 events are included", "0 of 7 events are included"),
            ("outcome PROVED (exit status 0)", "outcome PROVED (exit status 4)"),
            ("has exactly 2 entries under person", "has exactly 3 entries under person"),
            ("entries 0 to 3 as of size 4", "entries 1 to 3 as of size 4"),
            ("cosigned by nodes 1, 3", "cosigned by nodes 1"),
            (
                "2 nodes and 2 outside witnesses cosigned",
                "2 nodes and 0 outside witnesses cosigned",
            ),
            ("rate 0.6666666666666666", "rate 0.3333333333333333"),
            ("prompt: 95 bytes", "prompt: 0 bytes"),
            ("sealed 2026-05-14T10:00:00Z", "sealed 0123456789abcdef"),
        ]:
            with self.subTest(shown):
                self.assertFalse(matches(shown, printed))

    def test_positions_times_and_cosigners_may_vary(self):
        line = "entry {}, in the checkpoint of size {} sealed {}; cosigned by nodes {}"
        shown = line.format(2, 4, "2026-05-14T10:00:00Z", "1, 3")
        self.assertTrue(matches(shown, line.format(11, 13, "2027-01-01T00:00:00.5Z", "1, 2, 3")))

    def test_a_page_can_name_what_else_varies(self):
        self.assertTrue(matches("loan-17,11,no", "loan-17,12,no", r"(?<=,)\d+"))
        self.assertFalse(matches("loan-17,11,no", "loan-18,11,no", r"(?<=,)\d+"))


if __name__ == "__main__":
    unittest.main()
