"""The complaint on one machine with default settings, up to a recipient who reads proved words.

`support.py` describes the set-up, and `$PAGE` is the browser verifier. All data is synthetic.
"""

import base64
import contextlib
import json
import os
import re
import unittest
import zlib
from pathlib import Path

import candor
from cryptography.hazmat.primitives.ciphers.aead import AESSIV
from cryptography.hazmat.primitives.hashes import SHA3_256
from cryptography.hazmat.primitives.kdf.hkdf import HKDFExpand
from one_machine import OneMachine
from openai import OpenAI
from shop import INSTRUCTIONS
from support import CANDOR, press, run, text, wait_until

ANN = "ann@example.com"
SAID = [
    "Hello. " + "I have been your customer for years. " * 20,
    "Where is my order of the kettle?",
    "It <b>scalded</b> me.",
]
DELIVERED = "It was delivered on Monday"
# The console and the browser verifier must print all of these digits alike.
TEMPERATURE = 0.9615212724089995


def unpack(page):
    """Returns a report with all of it that can be decoded, decrypted or inflated."""
    parts = [page.encode()]
    for encoded in re.findall(r"[A-Za-z0-9+/]{16,}={0,2}", page):
        with contextlib.suppress(ValueError):
            parts.append(base64.b64decode(encoded))

    bundle = json.loads(re.search(r'id="candor.report.v1">(.*?)</script>', page)[1])
    for record in bundle["contents"]:
        derivation = HKDFExpand(SHA3_256(), 64, b"candor.tenant-key.v1/value\ndefault")
        cipher = AESSIV(derivation.derive(base64.b64decode(record["key"])))
        for stored in record["stored"].values():
            framed = cipher.decrypt(base64.b64decode(stored), [b"candor.value.v1"])
            parts.append(framed)
            with contextlib.suppress(zlib.error):
                parts.append(zlib.decompress(framed[1 + framed[0] :], wbits=-15))
    return b"\n".join(parts).decode(errors="replace")


class Recipient(OneMachine):
    def converse(self, customer, turns):
        headers = {"x-candor-person": customer, "x-session-id": f"chat-of-{customer}"}
        url = f"http://{self.gateway}/v1"
        client = self.enterContext(
            OpenAI(base_url=url, api_key="invented", default_headers=headers)
        )
        messages = [{"role": "system", "content": INSTRUCTIONS}]

        def send(message):
            messages.append(message)
            reply = client.chat.completions.create(
                model="helper", messages=messages, temperature=TEMPERATURE
            )
            messages.append(reply.choices[0].message)
            for call in messages[-1].tool_calls or []:
                send({"role": "tool", "tool_call_id": call.id, "content": DELIVERED})

        for turn in turns:
            send({"role": "user", "content": turn})

    def find(self, page, phrase):
        page.goto(f"{self.url}/search")
        page.get_by_label("Phrase").fill(phrase)
        press(page, "Search contents")
        page.locator("#hits").wait_for()
        return page.locator("#hits li a").count()

    def verify_in_browser(self, file, policy, outcome):
        """Returns the verifier's page, in a browser that has no session and no network."""
        context = self.context()
        context.set_offline(True)
        self.addCleanup(context.close)
        page = context.new_page()
        page.goto(Path(os.environ["PAGE"]).resolve().as_uri())
        page.check("#issued")
        page.set_input_files("#policy", policy)
        page.set_input_files("#evidence", file)
        self.assertEqual(page.locator("#verdict h2").inner_text(), outcome, text(page))
        return page

    def test_a_recipient_with_only_the_file_and_the_policy_reads_the_proved_words(self):
        self.converse("bob@example.com", ["My toaster works well."])
        self.converse(ANN, SAID)

        page = self.page()
        wait_until(lambda: self.find(page, "scalded"))
        with page.expect_navigation():
            page.locator("#hits li a").first.click()
        page.get_by_text("Report", exact=True).click()
        press(page, "Check it as the recipient")
        self.assertIn('gets the outcome "proved"', text(page))
        self.assert_accessible(page, "handover")
        report = self.download(page, "Download the report", "report.html")
        policy = self.download(page, "Download the trust policy", "policy")

        verifier = self.verify_in_browser(report, policy, "Proved")
        proved = verifier.locator(".said.good blockquote").all_text_contents()
        self.assertEqual([words for words in proved if words in SAID], SAID)
        self.assertIn(f"Noted: {SAID[-1].upper()}", proved)
        self.assertIn(
            "Result of the tool get_order",
            text(verifier.locator(".said", has_text=re.compile(DELIVERED))),
        )
        self.assertIn("the operator's word", text(verifier))
        self.assert_accessible(verifier, "proved-words")

        forged = self.folder / "forged.html"
        forged.write_text(report.read_text().replace("scalded", "pleased"))
        self.assertNotIn("What was said", text(self.verify_in_browser(forged, policy, "Tampered")))

        self.assertIn(INSTRUCTIONS, unpack(report.read_text()))
        self.check_access_report(page, policy)
        self.check_erasure(policy)
        run(CANDOR, "verify", str(self.ledger), "--trust", str(policy))

    def check_access_report(self, page, policy):
        page.goto(f"{self.url}/reports")
        page.get_by_label("Person (name").fill(ANN)
        page.get_by_label("Contents such as").check()
        press(page, "Generate and check the report")
        self.assertIn("some texts are shown without proof", text(page))
        report = self.download(page, "Download the report", "ann.html")

        everything = unpack(report.read_text())
        tenant_secret = (self.ledger / "tenant.key").read_text().split()[-1]
        for withheld in ["our margin", "toaster", tenant_secret]:
            self.assertNotIn(withheld, everything)

        verdict = candor.verify(report, policy, require="issued")
        self.assertIn("stated by the operator", verdict.answer)
        self.assertEqual([it.text for it in verdict.unproved_texts if it.label == "User"], SAID)
        answers = [it.text for it in verdict.texts if it.label.startswith("Assistant")]
        self.assertEqual(answers[-1], f"Noted: {SAID[-1].upper()}")
        with self.assertRaisesRegex(candor.Unproven, "contents-not-proved"):
            candor.verify(report, policy, require="contents")

        self.verify_in_browser(report, policy, "Proved")
        page.goto(report.as_uri())
        for message in page.locator(".transcript .message.user").all():
            self.assertIn("Stated by the operator", text(message))
        self.assert_accessible(page, "access-report")

    def check_erasure(self, policy):
        client = candor.open(self.ledger)
        self.addCleanup(client.close)
        erasure = client.erase_person(ANN, reason="gdpr-17", approver="dpo")
        self.assertEqual([it.reason for it in erasure.remaining].count("exported"), 2)

        verdict = candor.verify(
            client.evidence(f"chat-of-{ANN}", contents=True), policy, require="contents"
        )
        self.assertRegex(verdict.answer, r"Contents: \d+ erased$")
        self.assertEqual({it.label for it in verdict.texts}, {"Erased"})


if __name__ == "__main__":
    unittest.main()
