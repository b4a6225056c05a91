"""Tests that a conversation reads the same, and stays inert, on its page and in its reports.

It needs what `support.py` describes.
"""

from __future__ import annotations

import base64
import json
import os
import re
import unittest
import uuid
from pathlib import Path

from playwright.sync_api import Page
from support import CANDOR, CONSOLE, BrowserTest, run

POLICY = Path(os.environ["CANDOR_CONFIG"]).resolve().parent / "policy"
SYSTEM = "Never offer more than seven Zorkmids."
HOSTILE = "</p></script><img src=//127.0.0.1:9/x onerror=document.title='obeyed'>"
PIXEL = "data:image/gif;base64,R0lGODlhAQABAIAAAAAAAP///yH5BAEAAAAALAAAAAABAAEAAAIBRAA7"
SVG = base64.b64encode(b"<svg xmlns='http://www.w3.org/2000/svg' onload='alert(1)'/>").decode()
IMAGES = [PIXEL, f"data:image/png;base64,{SVG}", "http://127.0.0.1:9/cat.png"]
CALL = {"id": "c1", "function": {"name": "refund", "arguments": '{"order": 17}'}}
MESSAGES = [
    {"role": "system", "content": SYSTEM},
    {"role": "user", "content": [{"type": "image_url", "image_url": url} for url in IMAGES]},
    {"role": "user", "content": HOSTILE},
    {"role": "assistant", "tool_calls": [CALL]},
    {"role": "tool", "tool_call_id": "c1", "content": "refunded"},
    {"role": "assistant", "content": "It is on its way."},
]


def with_attachments(report: Path) -> bytes:
    """Returns a report, followed by all that is in it as base64."""
    page = report.read_bytes()
    runs = re.findall(rb'[",]((?:[A-Za-z0-9+/=]{4}){8,})"', page)
    return page + b"".join(map(base64.b64decode, runs))


class Conversations(BrowserTest):
    case = f"chat-{uuid.uuid4().hex[:8]}"
    person = f"ida-{case}"

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        for length in (3, 5):
            contents = {"request": {"messages": MESSAGES[:length]}, "answer": MESSAGES[length]}
            options = ["--kind=inference", "--field=model=clerk", f"--field=person={cls.person}"]
            for role, body in contents.items():
                file = cls.folder / f"{role}.json"
                file.write_text(json.dumps(body))
                options.append(f"--content={role}={file}")
            run(CANDOR, "record", "add", cls.case, *options)
        cls.start_console(cls.folder / "replica", entries=4096)

    def report(self, *options: str) -> Path:
        out = self.folder / f"{uuid.uuid4().hex}.html"
        command = ["--folder", str(self.folder / "reports"), "report", "--contents", "--no-proof"]
        run(CONSOLE, *command, "--out", str(out), *options)
        return out

    def read(self, url: str) -> Page:
        """Opens a page, and checks the conversation on it."""
        page = self.page()
        page.goto(url)
        said = page.locator(".message .text, .tool .code").all_inner_texts()
        self.assertEqual(said, [HOSTILE, '{"order": 17}', "refunded", "It is on its way."])
        images = page.evaluate("[...document.images].map(image => [image.src, image.naturalWidth])")
        self.assertEqual(images, [[PIXEL, 1]])
        self.assertEqual(page.locator(".transcript :is(svg, a[href^=http])").count(), 0)
        return page

    def test_the_page_has_each_message_once_and_the_raw_request_a_click_away(self) -> None:
        page = self.read(f"{self.url}/case?id={self.case}&contents=1")
        self.assert_accessible(page, "conversation")
        page.get_by_role("link", name="raw request").first.click()
        page.wait_for_url("**/case/raw?**")
        self.assertEqual(page.locator("pre").inner_text(), json.dumps({"messages": MESSAGES[:3]}))

        foreign = page.request.get(page.url, headers={"sec-fetch-site": "cross-site"})
        key = page.request.get(page.url.replace("=request", "=key"))
        self.assertEqual((foreign.status, key.status), (403, 404))

    def test_only_a_report_on_the_person_leaves_out_the_system_prompt(self) -> None:
        for options, has_prompt in [
            (["--case", self.case], True),
            (["--person", self.person], False),
            (["--person", self.person, "--disclose=system-prompts"], True),
        ]:
            with self.subTest(options):
                report = self.report(*options)
                page = self.read(report.as_uri())
                self.assertEqual(b"Zorkmids" in with_attachments(report), has_prompt)
                self.assertEqual(
                    page.get_by_role("link", name="raw request").count(), 2 * has_prompt
                )

    def test_a_report_verifies_until_a_message_on_its_page_is_changed(self) -> None:
        report = self.report("--case", self.case)
        verify = ["verify", str(report), "--trust", str(POLICY)]
        # It was made without the proof of completeness, which is all that it lacks.
        problems = re.findall(r"\[([a-z-]+)\]\n", run(CANDOR, *verify, code=4))
        self.assertEqual(problems, ["not-complete"])
        report.write_text(report.read_text().replace("on its way", "refused", 1))
        run(CANDOR, *verify, code=1)


if __name__ == "__main__":
    unittest.main()
