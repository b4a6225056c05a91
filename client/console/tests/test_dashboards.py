"""Tests the console's charts, tables, search and time range against figures computed here.

The records are synthetic, and occurred in 2019, which no other test uses.
"""

from __future__ import annotations

import collections
import datetime
import json
import random
import re
import statistics
import time
import unittest
import uuid

from playwright.sync_api import Page
from support import CANDOR, TIMEOUT_S, BrowserTest, add, run

RUN = uuid.uuid4().hex[:8]
MODEL, TRACE, PERSON = f"chat-{RUN}", uuid.uuid4().hex, f"Zoë O'Neill {RUN}"
MARCH = "2019-03-01..2019-03-10"


def calls() -> list[dict]:
    """Returns calls from 28 February to 11 March. There are none on 4 March."""
    draw, records = random.Random(7), []
    for at in range(132):
        day = datetime.date(2019, 2, 28) + datetime.timedelta(at % 12)
        clock = draw.choice(["00:00:00", "12:30:00", "23:59:59.999"])
        origin = draw.choice(["fresh", "fresh", "exact", "semantic"])
        record = {"kind": "inference", "decision": f"{RUN}-{at}", "model": MODEL}
        record |= {"occurred": f"{day}T{clock}Z", "latency_ms": draw.randrange(50, 9000)}
        record |= {"served_from": origin, "status": draw.choice(["ok"] * 4 + ["timeout", None])}
        record["cost" if origin == "fresh" else "cost_saved"] = draw.randrange(1, 400) / 4
        if day != datetime.date(2019, 3, 4):
            records.append(record)
    return records


CALLS = calls()


def figures(records: list[dict]) -> dict[str, str]:
    """Returns what the pages must show for some calls. A dash is a gap."""
    stated = [one["status"] for one in records if one["status"]]
    failed = sum(status != "ok" for status in stated)
    hits = sum(one["served_from"] != "fresh" for one in records)
    costs = [one["cost"] for one in records if "cost" in one]
    latencies = [one["latency_ms"] for one in records]
    cuts = statistics.quantiles(latencies, n=20, method="inclusive") if records else None
    gap = "\N{EN DASH}"
    return {
        "Model calls": str(len(records)),
        "Error rate": f"{100 * failed / len(stated):.1f}%" if stated else gap,
        "Cache hit rate": f"{100 * hits / len(records):.1f}%" if records else gap,
        "Cost": f"{sum(costs):,.2f}" if costs else gap,
        "p50": cuts[9] if cuts else gap,
        "Latency p95": cuts[18] if cuts else gap,
    }


def rows(page: Page, selector: str) -> list[list[str]]:
    """Returns the cells of a table."""
    cells = "rows => rows.map(row => [...row.cells].map(cell => cell.textContent))"
    return page.locator(f"{selector} tbody tr").evaluate_all(cells)


def chart(page: Page, title: str) -> dict[str, list[str]]:
    """Returns a chart's data by period."""
    return {row[0]: row[1:] for row in rows(page, f"[aria-label^='Data: {title} per']")}


class Dashboards(BrowserTest):
    """Tests that share one console."""

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        case = {"decision": f"{RUN}-agent", "occurred": "2019-06-01T10:00:00Z"}
        step = {**case, "trace_id": TRACE, "latency_ms": 100}
        root, child, leaf, other = (f"{RUN}0000000{at}" for at in range(4))
        spans = [
            {"kind": "tool", "tool": "<i>leaf", "span_id": leaf, "parent_span_id": child},
            {"kind": "agent", "agent": "planner", "span_id": root},
            {"kind": "agent", "agent": "worker", "span_id": child, "parent_span_id": root},
            {"kind": "tool", "tool": "other", "span_id": other, "parent_span_id": root},
            {"kind": "tool_permission", "tool": "sh", "tool_permission": "allowed"},
        ]
        decision = {"model": MODEL, "prediction": "no", "occurred": "2019-03-02T10:00:00Z"}
        review = {"kind": "review", "reviewer": "r", "occurred": "2019-03-03T10:00:00Z"}
        add(
            [
                *CALLS,
                *({**step, **span} for span in spans),
                {**decision, **case, "person": PERSON, "prediction": "100%_sure"},
                {**decision, "decision": f"{RUN}-a", "override": True},
                {**decision, "decision": f"{RUN}-b", "override": True},
                {**review, "decision": f"{RUN}-b", "action": "override", "prediction": "yes"},
                {**review, "decision": f"{RUN}-a", "action": "confirm"},
            ]
        )
        cls.start_console(cls.folder / "replica", entries=256)

    def open(self, path: str) -> Page:
        """Opens a page, which must not fail."""
        page = self.page()
        self.assertEqual(page.goto(self.url + path).status, 200, page.locator("main").inner_text())
        return page

    def assert_figure(self, shown: str, expected: str | float) -> None:
        """Compares a text, or a latency that the page has rounded."""
        if isinstance(expected, str):
            self.assertEqual(shown, expected)
        else:
            self.assertAlmostEqual(int(re.sub(r"\D", "", shown)), expected, delta=0.51)

    def test_tiles_and_charts_match_an_independent_computation(self) -> None:
        page = self.open(f"/dashboards/calls?range={MARCH}")
        days = {f"2019-03-{day:02}": [] for day in range(1, 11)}
        for one in CALLS:
            days.get(one["occurred"][:10], []).append(one)
        expected = figures([one for day in days.values() for one in day])
        labels = page.locator(".tile .label").all_inner_texts()
        tiles = dict(zip(labels, page.locator(".tile .value").all_inner_texts(), strict=True))
        for label, shown in tiles.items():
            self.assert_figure(shown, expected[label])
        for title, column, figure in [
            ("Volume", 1, "Model calls"),
            ("Error rate", 0, "Error rate"),
            ("Cache hit rate", 0, "Cache hit rate"),
            ("Cost", 0, "Cost"),
            ("Latency", 0, "p50"),
            ("Latency", 1, "Latency p95"),
        ]:
            data = chart(page, title)
            self.assertEqual(list(data), list(days))
            for day, records in days.items():
                with self.subTest(figure=figure, day=day):
                    self.assert_figure(data[day][column], figures(records)[figure])
        # Ten days have nine neighbours, of which two are beside the day without calls.
        p95 = page.locator("[aria-label^='Latency per'] .series.s2 line")
        self.assertEqual(p95.count(), 7)
        reviews = chart(self.open(f"/dashboards/reviews?range={MARCH}"), "Reviews and overrides")
        self.assertEqual([reviews["2019-03-02"], reviews["2019-03-03"]], [["1", "0"], ["1", "1"]])
        self.assertEqual(len(rows(self.open(f"/queries/overrides?range={MARCH}"), "#rows")), 2)

        # A filter takes its figures from the records, and not from the stored totals.
        filtered = self.open(f"/dashboards/calls?range={MARCH}&model={MODEL}")
        for title in ("Error rate", "Cost", "Latency"):
            self.assertEqual(chart(filtered, title), chart(page, title))
        with filtered.expect_navigation():
            filtered.locator("[aria-label^='Error rate per'] a").first.click()
        failed = (one for day in days.values() for one in day if one["status"] == "timeout")
        failed = [(one["occurred"][:10], one["decision"]) for one in failed]
        expected = [case for day, case in failed if day == failed[0][0]]
        self.assertCountEqual([row[0] for row in rows(filtered, "#rows")], expected)

    def test_weeks_start_on_monday_and_months_on_the_first(self) -> None:
        dates = [datetime.date.fromisoformat(one["occurred"][:10]) for one in CALLS]
        for bounds, periods in {
            "2019-01-01..2019-12-31": (str(d - datetime.timedelta(d.weekday())) for d in dates),
            "2017-05-20..2019-12-31": (f"{date:%Y-%m}" for date in dates),
        }.items():
            data = chart(self.open(f"/dashboards/calls?range={bounds}"), "Model calls")
            counts = {period: sum(map(int, values)) for period, values in data.items()}
            self.assertEqual(+collections.Counter(counts), collections.Counter(periods))

    def test_the_range_follows_links_and_hides_no_violation(self) -> None:
        page = self.open("/")
        page.locator(".range summary").click()
        page.get_by_label("First day").fill("2019-03-04")
        page.get_by_label("Last day").fill("2019-03-04")
        page.get_by_role("button", name="Apply range").click()
        page.locator(".range summary", has_text="2019-03-04").wait_for()
        page.locator(".status summary").click()
        page.get_by_text("Outside this time range, ").wait_for()
        self.assertEqual(page.locator(".verdicts a[href='/findings?answer=no']").count(), 1)
        for name in ("Explore", "Findings"):
            page.get_by_role("navigation").get_by_role("link", name=name).click()
            page.locator("nav [aria-current=page]", has_text=name).wait_for()
        self.assertIn("2019-03-04 to 2019-03-04", page.locator(".range summary").inner_text())
        self.assertEqual(rows(page, "#rows"), [])
        self.assertIn("violation outside this time range", page.locator(".notice.bad").inner_text())
        page = self.open("/findings?range=2019-06-01..2019-06-01&question=approved")
        self.assertEqual({row[0] for row in rows(page, "#rows")}, {f"{RUN}-agent"})

    def test_a_table_sorts_filters_and_pages_over_all_rows(self) -> None:
        page = self.open(f"/cases?model={MODEL}&range=2019-02-01..2019-12-31")
        expected = sorted([one["decision"] for one in CALLS] + [f"{RUN}-{x}" for x in "ab"])
        expected = sorted([*expected, f"{RUN}-agent"])

        def every_row(heading: str) -> list[str]:
            with page.expect_navigation():
                page.get_by_role("link", name=heading, exact=True).click()
            found = [row[0] for row in rows(page, "#rows")]
            while (link := page.get_by_role("link", name="Next")).count():
                with page.expect_navigation():
                    link.click()
                found += [row[0] for row in rows(page, "#rows")]
            return found

        self.assertEqual(every_row("case"), expected)
        self.assertIn(f"Rows 101 to {len(expected)} of {len(expected)}", page.inner_text(".pager"))
        self.assertEqual(every_row("case"), expected[::-1])
        for text, count in (("%_SURE", 1), ("' OR ''='", 0)):
            page.get_by_label("Filter rows").fill(text)
            with page.expect_navigation():
                page.keyboard.press("Enter")
            self.assertEqual(len(rows(page, "#rows")), count, text)
            self.assertEqual(page.get_by_label("Filter rows").input_value(), text)

    def test_one_box_finds_anything_and_keeps_names_out_of_urls(self) -> None:
        request = self.folder / "request.json"
        request.write_text(json.dumps({"model": MODEL, "max_tokens": 1, "messages": []}))
        key = ["--request", str(request), "--model-version", "1", "--hardware-class", "cpu"]
        stored = run(CANDOR, "cache", "set", str(request), *key)
        fingerprint = re.search(r"sha3-256:([0-9a-f]{12})", stored)[1]
        page, urls = self.open("/queries"), []
        page.on("request", lambda request: urls.append(request.url))

        def search(text: str) -> str:
            page.get_by_label("Search", exact=True).fill(text)
            with page.expect_navigation():
                page.keyboard.press("Enter")
            return page.locator("main").inner_text()

        self.assertIn(f"Case {RUN}-a\n", search(f" {RUN}-a "))
        self.assertIn("100%_sure", search(PERSON))
        page.get_by_label("Person's name").fill(PERSON)
        with page.expect_navigation():
            page.keyboard.press("Enter")
        self.assertEqual(len(rows(page, "#rows")), 1)
        self.assertEqual([url for url in urls if "Neill" in url], [])
        self.assertIn("Nothing matches", search("<b>' OR 1=1 --"))
        self.assertIn(f"{RUN}-agent", search(f"{RUN}-AG"))
        self.assert_accessible(page, "/search")
        self.assertIn(f"Trace {TRACE}", search(TRACE.upper()))
        depths = """links => links.map(link => [link.textContent,
            [...document.querySelectorAll('.tree li')].filter(li => li.contains(link)).length])"""
        tree = page.locator(".tree a").evaluate_all(depths)
        steps = [["planner", 1], ["worker", 2], ["<i>leaf", 3], ["other", 2], ["sh", 1]]
        self.assertCountEqual(tree, steps)
        self.assertIn("sh not a human review", page.locator(".tree").inner_text())
        self.assert_accessible(page, "/trace")
        seq = page.get_by_role("link", name="worker").get_attribute("href").split("=")[1]
        self.assertIn('"agent": "worker"', search(f"#{seq}"))
        until = time.monotonic() + TIMEOUT_S
        while f"Cached answer {fingerprint}" not in search(fingerprint):
            self.assertLess(time.monotonic(), until)
            time.sleep(0.2)

    def test_the_menu_opens_on_a_phone(self) -> None:
        page = self.open("/queries")
        page.set_viewport_size({"width": 390, "height": 700})
        self.assertIn("acme", page.get_by_role("banner").inner_text())
        menu = page.get_by_role("navigation", name="Pages", exact=True)
        self.assertFalse(menu.is_visible())
        page.get_by_role("button", name="Menu").click()
        menu.get_by_role("link", name="Reports").click()
        page.get_by_role("heading", name="Reports", exact=True).wait_for()


if __name__ == "__main__":
    unittest.main()
