"""A customs broker withdraws a wrong answer and a model version, on one machine with a cache.

`support.py` describes the set-up. All data is synthetic.
"""

import hashlib
import json
import random
import unittest
from http.server import BaseHTTPRequestHandler

import candor
from one_machine import OneMachine
from openai import OpenAI
from support import CANDOR, run, stdout_of, text, wait_until


class Tariff(BaseHTTPRequestHandler):
    def do_POST(self):
        request = json.loads(self.rfile.read(int(self.headers["content-length"])))
        message = {"role": "assistant", "content": f"8711 for {request['messages'][0]['content']}"}
        response = {
            "id": f"chatcmpl-{random.random()}",
            "object": "chat.completion",
            "model": "tariff-2026-03-01",
            "choices": [{"index": 0, "message": message, "finish_reason": "stop"}],
            "usage": {"prompt_tokens": 4, "completion_tokens": 5},
        }
        body = json.dumps(response).encode()
        self.send_response_only(200)
        self.send_header("content-type", "application/json")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


class Answers(OneMachine):
    provider = Tariff
    serve_options = ("--cache",)

    def command(self, *words, code=0):
        return run(CANDOR, *words, "--config", str(self.ledger), code=code)

    def query(self, name):
        lines = stdout_of(CANDOR, "query", name, "--output=json", "--config", str(self.ledger))
        return [json.loads(line) for line in lines.splitlines()]

    def verify(self, file):
        return run(CANDOR, "verify", str(file), "--trust", str(self.ledger / "policy"))

    def report(self, *scope):
        """Returns the verdict on a report, and the text of its first pages."""
        file = self.folder / "report.html"
        file.unlink(missing_ok=True)
        self.command("report", *scope, "--out", str(file))
        page = self.page()
        page.goto(file.as_uri())
        return self.verify(file), text(page.locator(".front"))

    def ask(self, name, goods, key="web", **headers):
        """Returns whether the call was a hit."""
        headers |= {"x-candor-decision": name, "x-candor-person": f"{name}-id"}
        with OpenAI(base_url=f"http://{self.gateway}/v1", api_key=key) as client:
            response = client.chat.completions.with_raw_response.create(
                model="tariff",
                temperature=0,
                messages=[{"role": "user", "content": goods}],
                extra_headers=headers,
            )
        return response.headers["x-candor-cache"] == "hit"

    def classify(self, client, goods):
        """Seed 000's function, with a rival that answers between its lookup and its write."""
        digest = hashlib.sha3_256(goods.encode()).hexdigest()
        fields = {"model_name": "heading", "model_version": "7", "prompt_hash": digest}
        fields["hardware_class"] = "cpu"
        if client.get_verified(fields) is None:
            self.assertFalse(client.set_attested(fields, "the rival's", 3600).conflict)
            self.assertTrue(client.set_attested(fields, "our own", 3600).conflict)

    def check_revocation(self):
        wait_until(lambda: self.ask("early", "bikes"))
        self.assertTrue(self.ask("hit", "bikes"))
        self.ask("other-key", "bikes", key="mobile")
        self.ask("skipped", "bikes", **{"cache-control": "no-store"})
        self.ask("stranger", "lamps")
        self.command("cache", "revoke", "--case", "skipped", "--reason", "<incorrect>")
        self.assertFalse(self.ask("late", "bikes"))

        notice = 'was revoked .* with the reason "<incorrect>"'
        for case in ["hit", "other-key", "skipped", "late"]:
            evidence = self.folder / f"{case}.json"
            shown = self.command("record", "show", case, "--evidence", str(evidence))
            self.assertRegex(shown, notice)
            self.assertIn("its answer was revoked", self.verify(evidence))
        self.assertNotIn("revoked", self.command("record", "show", "stranger"))

        page = self.page()
        page.goto(f"{self.url}/case?id=hit")
        self.assertRegex(text(page), notice)
        for scope in ["--case=hit", "--person=hit-id", "--since=2020-01-01"]:
            verdict, front = self.report(scope)
            self.assertRegex(verdict, "answer +An answer in it was revoked")
            self.assertRegex(front, notice)
        self.assertIn("An answer given in 5 cases", front)

        self.command("cache", "reinstate", "--case", "skipped", "--reason", "it was right")
        self.assertNotIn("revoked", self.command("record", "show", "hit"))

    def check_calls_without_records(self):
        with candor.open(self.ledger) as client:
            for goods in ["kettles", "kettles", "kettles"]:
                self.classify(client, goods)
            # This one has a record, and so counts only once.
            fields = candor.request_fields({"model": "heading", "prompt": "pans"}, "7", "cpu")
            client.get_or_compute(fields, lambda: "7323", 3600, decision="pans", sealed=True)

        (unapproved,) = self.query("without-approval")
        self.assertEqual((unapproved["model"], unapproved["calls"]), ("heading", 5))
        by_model = {row["model"]: row for row in self.query("cache")}
        self.assertEqual(by_model["heading"]["calls"], 5)
        self.assertEqual(by_model["heading"]["from_the_cache"], 2)
        calls = sum(row["calls"] for row in by_model.values())
        self.assertEqual(sum(row["calls"] for row in self.query("calls-by-hour")), calls)

        page = self.page()
        page.goto(f"{self.url}/cache?model=heading")
        self.assertRegex(text(page), r"heading 5 2 40\.0%")
        verdict, front = self.report("--model=heading", "--since=2020-01-01")
        self.assertIn("4 calls outside any case used a model without an approval", verdict)
        self.assertIn("also answered 4 calls outside any case, with 2 cache hits", front)

    def check_retirement(self):
        retire = ["cache", "supersede-model", "--reason=biased"]
        self.assertIn("which no approval", self.command(*retire, "tarif/2026-03-01", code=2))
        wait_until(lambda: self.ask("before", "lamps"))
        self.command(*retire, "tariff/2026-03-01")
        self.assertFalse(self.ask("after", "lamps"))
        wait_until(lambda: len(self.query("without-approval")) == 2)
        events = [row["event"] for row in self.query("model-changes")]
        self.assertEqual(events, ["retired", "results_ended", "deployment_approved"])

        self.command("cache", "reinstate-model", "tariff/2026-03-01", "--reason=a rollback")
        wait_until(lambda: self.ask("again", "lamps"))
        self.add_event("retired")
        self.assertFalse(self.ask("last", "lamps"))

    def add_event(self, event):
        subject = "model:tariff/2026-03-01"
        self.command("record", "add", subject, "--kind=model", f"--field=event={event}")

    def test_every_reader_learns_what_the_cache_has_served_and_withdrawn(self):
        self.add_event("deployment_approved")
        self.check_revocation()
        self.check_calls_without_records()
        self.check_retirement()


if __name__ == "__main__":
    unittest.main()
