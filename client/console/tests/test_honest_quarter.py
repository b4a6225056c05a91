"""A quarter from an empty `candor serve` to a green report, with no terminal but the application's.

`support.py` describes the set-up. All data is synthetic.
"""

# Slow: it repeats in a browser what `honest_year` and the tests of the pages cover.

import itertools
import json
import re
import unittest
import urllib.error
import urllib.request

import candor
from one_machine import OneMachine
from openai import OpenAI
from shop import Model
from support import CANDOR, press, run, text, wait_until


class BusyModel(Model):
    """Refuses every other request."""

    is_busy = itertools.cycle([True, False])

    def do_POST(self):
        if not next(self.is_busy):
            super().do_POST()
            return

        self.rfile.read(int(self.headers["content-length"]))
        self.send_response(429)
        self.send_header("content-type", "application/json")
        self.end_headers()
        self.wfile.write(b'{"error": {"type": "rate_limit_exceeded"}}')


class HonestQuarter(OneMachine):
    provider = BusyModel

    def draft(self, page, name, version, terms):
        page.goto(f"{self.url}/models")
        page.get_by_text("Add a model version").click()
        page.get_by_label("Name, as its records").fill(name)
        page.get_by_label("Version", exact=True).fill(version)
        press(page, "Open its page")
        page.get_by_text(re.compile("Draft a (new )?mandate")).click()
        for label, value in terms.items():
            page.get_by_label(label).fill(value)

    def approve(self, page, name, version, terms):
        self.draft(page, name, version, terms)
        press(page, "Save the draft")
        page.get_by_label("I approve").check()
        press(page, "Approve the mandate")

    def invite_reviewer(self, page):
        page.goto(f"{self.url}/people")
        form = page.get_by_role("form", name="Invite a colleague")
        form.get_by_label("Name").fill("kim@example.com")
        form.get_by_label("Review decisions").check()
        press(form, "Create the invitation")
        link = re.search(r"http\S+", text(page))[0]
        self.assertIn("Has not accepted the invitation yet", text(page))
        self.assert_accessible(page, "people")

        kim = self.context().new_page()
        kim.goto(link)
        press(kim, "Accept and sign in")
        self.assert_accessible(kim, "invitation")
        self.assertEqual(self.context().request.get(link).status, 410)
        return kim

    def decide(self, client, case, prediction, **more):
        fields = {"model": "credit", "model_version": "1", "prediction": prediction}
        client.add(case, {**fields, "confidence": 0.9, **more})

    def chat(self):
        """Has a conversation, and then gets structured output at the second attempt."""
        with OpenAI(base_url=f"http://{self.gateway}/v1", api_key="invented") as client:
            tool = {"type": "function", "function": {"name": "issue_refund"}}
            for question, result, options in [
                ("Where is my order?", "Delivered.", {}),
                ("My money back!", "Validation Error", {"tools": [tool], "tool_choice": tool}),
            ]:
                messages = [{"role": "user", "content": question}]
                ask = client.chat.completions.create
                message = ask(model="helper", messages=messages, **options).choices[0].message
                call = message.tool_calls[0].id
                messages += [message, {"role": "tool", "tool_call_id": call, "content": result}]
                ask(model="helper", messages=messages, **options)

    def override(self, kim):
        """Overrides a decision, after which an older page cannot confirm it."""
        stale = kim.context.new_page()
        for page in (kim, stale):
            page.goto(f"{self.url}/case?id=doubtful")
        kim.locator("textarea").fill("The income is verified.")
        press(kim, "Change to “approved”")
        press(stale, "Confirm “declined”")
        self.assertIn("somebody has just reviewed", text(stale))

    def report(self, page):
        page.goto(f"{self.url}/reports")
        page.get_by_label("EU AI Act").check()
        page.get_by_label("GDPR").check()
        press(page, "Generate and check the report")
        self.assertIn("kept to the terms", text(page.locator(".notice.ok")))
        report = self.download(page, "Download the report", "report.html")
        policy = self.download(page, "Download the trust policy", "policy")
        run(CANDOR, "verify", str(report), "--trust", str(policy))
        page.goto(report.as_uri())

    def test_an_honest_company_gets_a_green_report_from_the_browser_alone(self):
        page = self.page()
        page.goto(self.url)
        self.assertIn("First steps", text(page))
        self.assert_accessible(page, "first-steps")

        limits = {"Allowed results": "approved, declined", "Lowest confidence": "0.7"}
        self.approve(page, "credit", "1", {**limits, "Below it": "48"})
        self.approve(page, "helper", "2026-01-15", {"Allowed tools": "get_order"})
        kim = self.invite_reviewer(page)

        client = candor.open(self.ledger)
        self.addCleanup(client.close)
        self.chat()
        for number in range(100):
            self.decide(client, f"loan-{number}", "approved" if number % 3 else "declined")
        self.decide(client, "doubtful", "declined", confidence=0.55)
        self.override(kim)
        client.add("doubtful", {"action": "approved"}, kind="outcome")

        wait_until(lambda: page.goto(self.url) and "103 kept to the rules" in page.content())
        self.assertIn("Governed? Yes", text(page))
        self.assertIn("No open findings", text(page))
        self.report(page)
        self.assertIn("All 103 cases kept to the terms", text(page.locator(".headline.yes")))
        self.assert_accessible(page, "green-report")

        page.goto(f"{self.url}/cases?model=helper")
        self.assertRegex(text(page), r"(?i)turns cost.* yes .* helper 2026-01-15 2 ")
        self.check_preview(page)
        self.check_ticks(page, kim, client)
        self.check_removal(page, kim)

    def check_preview(self, page):
        self.draft(page, "credit", "1", {"Allowed results": "approved"})
        page.get_by_label("owner").check()
        page.get_by_label("as the reference").check()
        self.assert_accessible(page, "mandate-form")
        press(page, "Save the draft")
        self.assertIn("66 would have kept to them and 34 would have broken them", text(page))
        self.assertNotIn("No reference", text(page.get_by_role("region", name="Draft")))
        self.assert_accessible(page, "draft")

    def check_ticks(self, page, kim, client):
        """Kim can do what is ticked, from the moment that it is, and the program loses nothing."""

        def tick(label):
            page.goto(f"{self.url}/people")
            page.get_by_text("Change kim@example.com").click()
            form = page.get_by_role("form", name="Roles of kim@example.com")
            form.get_by_label(label).check()
            press(form, "Save the roles")

        def lift():
            kim.goto(f"{self.url}/retention")
            form = kim.get_by_role("form", name="Legal hold")
            form.get_by_label("Case").fill("loan-1")
            press(form, "Lift hold")
            return text(kim)

        page.goto(f"{self.url}/people")
        page.get_by_label("Your name").fill("lee")
        press(page, "Use this name")
        self.assertIn("You now act as lee", text(page))

        client.set_hold("loan-1", approver="legal")
        tick("Erase personal data")
        kim.goto(f"{self.url}/retention")
        self.assertIn("Set hold", kim.content())
        self.assertNotIn("Lift hold", kim.content())
        tick("Lift legal holds")
        self.assertNotIn("requires the role", lift())
        lifted = next(client.find(decision="loan-1", kind="hold"))
        self.assertEqual(lifted.entry["actor"], "kim@example.com")

        client.set_hold("loan-2", approver="legal")
        client.lift_hold("loan-2", approver="legal")

    def check_removal(self, page, kim):
        page.goto(f"{self.url}/people")
        form = page.get_by_role("form", name="Add an application")
        form.get_by_label("Name").fill("shop")
        press(form, "Create its token")
        token = re.search(r"candor_\w+", text(page))[0]
        record = {"subject": "loan-1", "kind": "outcome", "fields": {"action": "repaid"}}
        body = json.dumps({"wait": True, "records": [record]}).encode()
        headers = {"authorization": f"Bearer {token}", "content-type": "application/json"}
        request = urllib.request.Request(f"http://{self.gateway}/candor/v1/records", body, headers)
        urllib.request.urlopen(request).close()

        page.get_by_text("Change kim@example.com").click()
        form = page.get_by_role("form", name="Remove kim@example.com")
        form.get_by_role("checkbox").check()
        press(form, "Remove access")
        kim.goto(self.url)
        self.assertIn("Your token", text(kim))
        page.goto(f"{self.url}/case?id=doubtful")
        self.assertIn("Governed? Yes", text(page))


if __name__ == "__main__":
    unittest.main()
