"""The set-up that the console's tests share.

Start `candor dev` and set `$CANDOR_CONFIG` to its `client.toml`. `$CANDOR` and `$CANDOR_CONSOLE`
are the programs, `$AXE` is `axe.min.js` from `axe-core`, and `$CHROMIUM` is the browser. If
`$SHOTS` names a directory, each page that is checked for accessibility leaves screenshots there.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import shutil
import signal
import socket
import subprocess
import tempfile
import time
import unittest
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest import mock

from playwright.sync_api import BrowserContext, Locator, Page, sync_playwright

CANDOR = os.environ.get("CANDOR", "candor")
CONSOLE = os.environ.get("CANDOR_CONSOLE", "candor-console")
TIMEOUT_S = int(os.environ.get("CANDOR_TEST_TIMEOUT_S", "600"))
"""Generous: the machine may build and test other things at the same time."""
AS_GIVEN = ("--merge", "--on-change=add", "--permanent=purpose")
"""The options under which an import adds every record as it is."""


def run(program: str, *arguments: str, code: int = 0) -> str:
    """Runs a command, checks its exit status, and returns its output."""
    done = subprocess.run([program, *arguments], capture_output=True, text=True, check=False)
    assert done.returncode == code, (arguments, done.returncode, done.stdout, done.stderr)
    return done.stdout + done.stderr


def stdout_of(*command: str, code: int = 0) -> str:
    """Like `run`, without the progress and warnings on standard error."""
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == code, (command, done.returncode, done.stdout, done.stderr)
    return done.stdout


def add(records: list[dict[str, Any]]) -> None:
    """Imports the records and waits until they are sealed."""
    with tempfile.NamedTemporaryFile("w", suffix=".jsonl") as file:
        file.writelines(json.dumps(record) + "\n" for record in records)
        file.flush()
        run(CANDOR, "record", "import", file.name, *AS_GIVEN)


def serve(
    folder: Path,
    *options: str,
    entries: int = 64,
    port: int = 0,
    serve_options: tuple[str, ...] = (),
) -> tuple[subprocess.Popen[bytes], str, str]:
    """Starts a console, and returns the process, its URL and its sign-in path."""
    log = folder.with_suffix(".log")
    command = [CONSOLE, "--folder", str(folder), "--entries", str(entries), *options]
    with log.open("w") as stderr:
        served = [*command, "serve", "--listen", f"127.0.0.1:{port}", "--link", *serve_options]
        console = subprocess.Popen(served, stderr=stderr)
    until = time.monotonic() + TIMEOUT_S
    while not (found := re.search(r"(http://[^/]*)(/sign-in\?code=\w+)\n", log.read_text())):
        assert time.monotonic() < until and console.poll() is None, log.read_text()
        time.sleep(0.1)
    return console, *found.groups()


def free_port() -> int:
    """Returns an unused port."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        return free.getsockname()[1]


def wait_for(port: int) -> None:
    """Waits until the port accepts connections."""
    until = time.monotonic() + TIMEOUT_S
    while time.monotonic() < until:
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port), 1):
            return
        time.sleep(0.1)
    raise TimeoutError(port)


def wait_until(condition: Callable[[], Any]) -> Any:
    """Polls a condition, and returns its first true value."""
    until = time.monotonic() + TIMEOUT_S
    while not (value := condition()):
        assert time.monotonic() < until, "the condition never held"
        time.sleep(0.2)
    return value


def text(page: Page | Locator) -> str:
    """Returns the visible text of a page or of one element."""
    element = page.locator("main") if isinstance(page, Page) else page
    return " ".join(element.inner_text().split())


def press(within: Page | Locator, button: str) -> None:
    """Submits a form, and waits for the next page."""
    page = within if isinstance(within, Page) else within.page
    with page.expect_navigation():
        within.get_by_role("button", name=button, exact=True).click()


class BrowserTest(unittest.TestCase):
    """Tests that share a directory, a browser and, after `start_console`, a signed-in session."""

    @classmethod
    def setUpClass(cls) -> None:
        cls.folder = Path(tempfile.mkdtemp())
        cls.addClassCleanup(shutil.rmtree, cls.folder)
        playwright = sync_playwright().start()
        cls.addClassCleanup(playwright.stop)
        browser = os.environ.get("CHROMIUM", "/usr/bin/chromium")
        cls.browser = playwright.chromium.launch(executable_path=browser, args=["--no-sandbox"])
        cls.addClassCleanup(cls.browser.close)

    @classmethod
    def start_console(cls, replica: Path, *options: str, entries: int = 64) -> None:
        """Serves a replica at `cls.url`, and signs in."""
        console, cls.url, link = serve(replica, *options, entries=entries)
        cls.addClassCleanup(console.wait)
        cls.addClassCleanup(console.send_signal, signal.SIGINT)
        cls.signed_in = cls.context()
        cls.signed_in.request.get(cls.url + link, max_redirects=0)

    @classmethod
    def context(cls) -> BrowserContext:
        """Returns an isolated browser context with a generous timeout."""
        context = cls.browser.new_context()
        context.set_default_timeout(TIMEOUT_S * 1000)
        return context

    def page(self) -> Page:
        """Returns a new page in the signed-in session."""
        page = self.signed_in.new_page()
        self.addCleanup(page.close)
        return page

    def screenshot(self, page: Page, name: str) -> None:
        """Saves what is in view, if `$SHOTS` is set."""
        if shots := os.environ.get("SHOTS"):
            page.screenshot(path=f"{shots}/{name}.png")

    def assert_accessible(self, page: Page, name: str) -> None:
        """Checks the open page with axe, and that it fits paper, a phone and a wide screen."""
        # The pages block scripts, so inject axe through the debugger.
        page.evaluate(Path(os.environ["AXE"]).read_text() + "; 0")
        forms = [("print", "light"), ("phone", "light"), ("wide", "dark"), ("wide", "light")]
        for form, scheme in forms:
            with self.subTest(page=name, form=form, scheme=scheme):
                page.set_viewport_size({"width": 390 if form == "phone" else 1440, "height": 900})
                media = "print" if form == "print" else "screen"
                page.emulate_media(media=media, color_scheme=scheme)
                if shots := os.environ.get("SHOTS"):
                    file = re.sub(r"\W+", "-", name.split("?")[0]) + f"-{form}-{scheme}.png"
                    page.screenshot(path=f"{shots}/{file}", full_page=True)
                overflow = "document.documentElement.scrollWidth - innerWidth"
                self.assertLessEqual(page.evaluate(overflow), 0)
                if form == "print":
                    continue
                # Only colours differ in dark mode. Details of passes take long.
                options = {"resultTypes": ["violations"]}
                if scheme == "dark":
                    options["runOnly"] = ["color-contrast", "link-in-text-block"]
                found = page.evaluate("async o => (await axe.run(o)).violations", options)
                found = [(one["id"], [node["html"] for node in one["nodes"]]) for one in found]
                self.assertEqual(found, [])


def use_directories(test):
    """Lets `candor.open` find its program, and hides the suite's own cluster."""
    path = os.path.dirname(CANDOR) + os.pathsep + os.environ["PATH"]
    test.enterContext(mock.patch.dict(os.environ, PATH=path))
    os.environ.pop("CANDOR_CONFIG", None)
