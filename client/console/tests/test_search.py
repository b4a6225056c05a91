"""An officer in Los Angeles finds an old complaint. `support.py` describes the set-up."""

from __future__ import annotations

import os
import socket
import subprocess
import unittest
import uuid
from pathlib import Path

from playwright.sync_api import Page
from support import (
    CANDOR,
    TIMEOUT_S,
    BrowserTest,
    free_port,
    press,
    run,
    text,
    wait_for,
    wait_until,
)

RUN = uuid.uuid4().hex[:8]


class Search(BrowserTest):
    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        for person, occurred in [("ann", "2025-04-29T01:30:00Z"), ("bob", "2025-04-29T07:00:00Z")]:
            prompt = cls.folder / "prompt.txt"
            prompt.write_text(f"I am <b>{person}</b>. My kettle was BILLED\ntwice, in one day.")
            fields = {
                "model": RUN,
                "person": f"{person}@{RUN}",
                "occurred": occurred,
                "conversation": f"thread-{RUN}-{person}",
            }
            options = [f"--field={name}={value}" for name, value in fields.items()]
            options += ["--kind=inference", f"--content=prompt={prompt}"]
            run(CANDOR, "record", "add", f"{RUN}-{person}", *options)
        cls.start_console(cls.folder / "replica", entries=4096)

    def officer(self) -> Page:
        """Signs in, and collects the URLs of all requests in `self.urls`."""
        page = self.browser.new_page(timezone_id="America/Los_Angeles")
        self.addCleanup(page.close)
        page.set_default_timeout(TIMEOUT_S * 1000)
        self.urls: list[str] = []
        page.on("request", lambda request: self.urls.append(request.url))

        page.goto(self.url + "/search")
        token = Path(os.environ["CANDOR_CONFIG"]).with_name("service-a.token")
        page.get_by_label("Your token").fill(token.read_text().strip())
        press(page, "Sign in")
        return page

    def search(self, page: Page, words: str) -> str:
        page.get_by_label("Search", exact=True).fill(words)
        with page.expect_navigation():
            page.keyboard.press("Enter")
        return text(page)

    def assert_no_copy(self, secret: str) -> None:
        self.assertEqual([url for url in self.urls if secret in url], [])
        for log in self.folder.glob("*.log"):
            self.assertNotIn(secret, log.read_text())

    def test_a_phrase_is_found_on_the_local_day_until_it_is_erased(self) -> None:
        page = self.officer()
        self.search(page, "kettle was billed twice")
        page.get_by_label("First day").fill("2025-04-28")
        page.get_by_label("Last day").fill("2025-04-28")
        press(page, "Search contents")

        hits = text(page.locator("#hits"))
        self.assertIn(f"{RUN}-ann 2025-04-28 18:30:00 PDT, prompt I am <b>ann</b>.", hits)
        self.assertEqual(page.locator("mark").all_inner_texts(), ["kettle was BILLED twice"])
        self.assert_accessible(page, "/search/contents")
        self.assertEqual(self.signed_in.request.get(page.url).status, 404)

        run(CANDOR, "erase", f"--person=ann@{RUN}", "--reason=request", "--approver=officer")
        page.reload()
        self.assertIn("Erased since the search, and not shown: 1 case.", text(page))
        self.assertNotIn("kettle", page.content())
        self.assert_no_copy("kettle")

    def test_days_and_times_follow_the_browser_until_another_zone_is_chosen(self) -> None:
        page = self.officer()
        day = self.search(page, "2025-04-28")
        self.assertIn("2025-04-28 18:30:00 PDT", day)
        self.assertNotIn(f"{RUN}-bob", day)
        self.assertIn("2025-04-29 00:00:00 PDT", self.search(page, f"thread-{RUN}-bob"))

        press(page, "Time zone: America/Los Angeles")
        page.get_by_label("New zone").fill("Asia/Kolkata")
        press(page, "Use this zone")
        self.assertIn("2025-04-29 12:30:00 IST", text(page))

    def test_a_key_lists_its_calls_also_those_that_had_a_token_beside_it(self) -> None:
        # This upstream refuses every call, which is recorded too.
        upstream = self.enterContext(socket.socket())
        upstream.bind(("127.0.0.1", 0))
        port = free_port()
        config = self.folder / "gateway.toml"
        config.write_text(
            f'listen = "127.0.0.1:{port}"\n[[routes]]\nname = "shop"\n'
            f'upstream = "http://127.0.0.1:{upstream.getsockname()[1]}/v1"\n'
        )
        with (self.folder / "gateway.log").open("w") as log:
            command = [CANDOR, "gateway", "--config", str(config)]
            gateway = subprocess.Popen(command, cwd=self.folder, stdout=log, stderr=log)
        self.addCleanup(gateway.wait)
        self.addCleanup(gateway.terminate)
        wait_for(port)

        key = f"invented-{RUN}"
        for case, headers in {
            "other": {"authorization": "Bearer another"},
            "alone": {"authorization": f"Bearer {key}"},
            "beside": {"x-api-key": key, "x-candor-token": "candor_invented"},
        }.items():
            self.signed_in.request.post(
                f"http://127.0.0.1:{port}/v1/chat/completions",
                headers=headers | {"x-candor-decision": f"{RUN}-{case}"},
                data={"model": RUN, "messages": []},
            )

        page = self.officer()

        def cases() -> list[str]:
            self.search(page, key)
            return page.locator("#rows a[href^='/case?']").all_inner_texts()

        # A key is searched in the replica, which gets a call later than the ledger does.
        wait_until(lambda: len(cases()) >= 2)
        self.assertCountEqual(cases(), [f"{RUN}-alone", f"{RUN}-beside"])
        self.assert_no_copy(key)


if __name__ == "__main__":
    unittest.main()
