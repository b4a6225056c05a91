"""A ledger on which every form of the console has something to act on. All data is synthetic."""

import html
import json
import re

import candor
from one_machine import OneMachine
from support import wait_until


class Desk(OneMachine):
    def setUp(self):
        self.serve_options = ("--cache", "--backup", self.folder / "backup")
        super().setUp()
        self.client = self.enterContext(candor.open(self.ledger))
        self.admin = self.signed_in.request

    def html(self, path, user=None):
        return (user or self.admin).get(self.url + path).text()

    def form(self, page, action):
        """Returns the hidden fields of a page's first form with this action, or `None`."""
        found = re.search(rf'(?s)<form[^>]*action="{action}"[^>]*method="post".*?</form>', page)
        hidden = re.findall(
            r'type="hidden" name="([^"]+)" value="([^"]*)"', found[0] if found else ""
        )
        return {name: html.unescape(value) for name, value in hidden} or None

    def submit(self, path, action, /, user=None, **typed):
        """Sends a page's form, which must succeed, and returns the next page."""
        fields = wait_until(lambda: self.form(self.html(path, user), action))
        response = (user or self.admin).post(self.url + action, form=fields | typed)
        self.assertEqual(response.status, 200, re.findall(r'role="alert">(.*)', response.text()))
        return response.text()

    def draft(self, model, user=None, **terms):
        self.submit(f"/model?name={model}&version=1", "/model/draft", user, **terms)

    def approve(self, model, user=None, **terms):
        self.draft(model, user, **terms)
        return self.submit(
            f"/model?name={model}&version=1", "/model/approve", user, confirmed="yes"
        )

    def decide(self, case, model="loan", prediction="approved", **more):
        fields = {"model": model, "model_version": "1", "prediction": prediction}
        self.client.add(case, fields | more, contents={"prompt": f"The file of {case}"})

    def ask(self, words, person=None):
        """Calls the model through the gateway, and returns the response's headers."""
        body = {
            "model": "helper",
            "temperature": 0,
            "messages": [{"role": "user", "content": words}],
        }
        body |= {"user": person} if person else {}
        response = self.admin.post(f"http://{self.gateway}/v1/chat/completions", data=body)
        self.assertTrue(response.ok, response.text())
        return response.headers

    def cached_answer(self, words, person=None):
        """Returns the path of a new cached answer's page."""

        def listed():
            return set(re.findall(r"/cached-answers/\w{64}", self.html("/cache")))

        before = listed()
        self.ask(words, person)
        return wait_until(lambda: listed() - before).pop()

    def finding(self, case):
        """Returns the path of the page of a case's finding."""
        pattern = r"/finding\?id=\w+"
        return wait_until(lambda: re.search(pattern, self.html(f"/case?id={case}")))[0]

    def records(self, case, kind):
        found = self.client.find(decision=case, kind=kind)
        entries = sorted((one.entry for one in found), key=lambda entry: entry["seq"])
        return [entry["body"]["record"] for entry in entries]

    def api(self, token, path, body):
        """Posts to the JSON API, and returns the status."""
        headers = {"authorization": f"Bearer {token}", "content-type": "application/json"}
        url = f"http://{self.gateway}/candor/v1{path}"
        return self.admin.post(url, data=json.dumps(body), headers=headers).status

    def add_as(self, token, subject, kind, **fields):
        record = {"subject": subject, "kind": kind, "fields": fields}
        return self.api(token, "/records", {"records": [record], "wait": True})
