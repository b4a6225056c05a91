"""The set-up of the tests that start from an empty `candor serve`, with default settings."""

import os
import re
import signal
import subprocess
import threading
from http.server import ThreadingHTTPServer
from pathlib import Path

from shop import Model
from support import CANDOR, TIMEOUT_S, BrowserTest, free_port, press, text, wait_until


class OneMachine(BrowserTest):
    provider = Model
    serve_options = ()

    def setUp(self):
        # The Python package looks for the program there.
        os.environ["PATH"] = f"{Path(CANDOR).absolute().parent}{os.pathsep}{os.environ['PATH']}"
        model = self.enterContext(ThreadingHTTPServer(("127.0.0.1", 0), self.provider))
        threading.Thread(target=model.serve_forever, daemon=True).start()
        self.addCleanup(model.shutdown)

        self.ledger = self.folder / "ledger"
        self.gateway = f"127.0.0.1:{free_port()}"
        log = self.folder / "serve.log"
        command = [CANDOR, "serve", self.ledger, "--listen", self.gateway, *self.serve_options]
        command += ["--upstream", f"http://127.0.0.1:{model.server_port}/v1"]
        with log.open("w") as output:
            server = self.enterContext(subprocess.Popen(command, stdout=output, stderr=output))
        self.addCleanup(server.send_signal, signal.SIGINT)

        ready = re.compile(r"(http://[^/]*)(/sign-in\S+)\s[\s\S]*ready")
        wait_until(lambda: server.poll() is not None or ready.search(log.read_text()))
        self.assertIsNone(server.poll(), log.read_text())
        self.url, link = ready.search(log.read_text()).groups()
        self.signed_in = self.context()
        self.signed_in.request.get(self.url + link, max_redirects=0)

    def download(self, page, link, name):
        with page.expect_download() as download:
            page.get_by_role("link", name=link).click()
        download.value.save_as(self.folder / name)
        return self.folder / name

    def invite(self, page, name, displayed, *ticks, scripts=True):
        """Returns a page of the new colleague, which shows their token."""
        page.goto(f"{self.url}/people")
        form = page.get_by_role("form", name="Invite a colleague")
        form.get_by_label("Name or e-mail").fill(name)
        form.get_by_label("Displayed as").fill(displayed)
        for tick in ticks:
            form.get_by_label(tick).check()
        press(form, "Create the invitation")

        context = self.browser.new_context(java_script_enabled=scripts)
        context.set_default_timeout(TIMEOUT_S * 1000)
        colleague = context.new_page()
        colleague.goto(re.search(r"http\S+", text(page))[0])
        press(colleague, "Accept and sign in")
        return colleague

    def inbox(self, page):
        page.goto(self.url)
        return text(page.locator(".inbox"))

    def follow(self, page, name):
        with page.expect_navigation():
            page.get_by_role("link", name=name).first.click()
