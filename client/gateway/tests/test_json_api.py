"""Tests the JSON API: rights, idempotency, validation, cursors, and what ingestion reports."""

from __future__ import annotations

import json
import os
import subprocess
import tempfile
import unittest
import uuid
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import httpx
import tomllib
from gateway import PROGRAM, TIMEOUT_S, Gateway, new_token, route, run, wait_for
from scripted import Scripted

POLICY = Path(os.environ["CANDOR_CONFIG"]).with_name("policy")
RIGHTS = {"api-all": "read,write", "api-append": "append", "api-read": "read", "unlisted": "read"}
ORDER = {"reason": "gdpr-17", "approver": "dpo"}


def new_id():
    return f"api-{uuid.uuid4().hex[:12]}"


def decision(subject, **fields):
    return {"subject": subject, "kind": "decision", "fields": {"model": "m", **fields}}


class JsonApi(unittest.TestCase):
    """One gateway serves all tests. Its own token may do everything."""

    @classmethod
    def setUpClass(cls):
        limited = new_token("api-limited", None, "read,write", "--rate", "2")
        cls.tokens = {actor: new_token(actor, rights=rights) for actor, rights in RIGHTS.items()}
        cls.tokens["api-limited"] = limited
        cls.upstream, cls.http = Scripted(), httpx.Client(timeout=TIMEOUT_S)
        auth = '[auth]\napi_callers = ["api-*"]\ncallers = ["*"]\ningesters = ["*"]\n'
        # A client takes a node's word that a token is unknown, and each node loads it in its time.
        endpoints = tomllib.loads(Path(os.environ["CANDOR_CONFIG"]).read_text())["endpoints"]
        for node in range(len(endpoints)):
            wait_for(lambda node=node: cls.node_knows_tokens(node), lambda: "no token was loaded")
        cls.gateway = Gateway(auth + route("main", cls.upstream.url + "/v1"))
        cls.root = cls.gateway.url.removesuffix("/v1")

    @classmethod
    def tearDownClass(cls):
        cls.gateway.stop()

    @classmethod
    def node_knows_tokens(cls, node):
        folder = Path(tempfile.mkdtemp())
        own = tomllib.loads(Path(os.environ["CANDOR_CONFIG"]).read_text())
        settings = {"endpoints": [own["endpoints"][node]], "tenant": own["tenant"]}
        settings |= {"token_file": "token", "policy_file": str(POLICY.resolve())}
        lines = (f"{key} = {json.dumps(value)}\n" for key, value in settings.items())
        (folder / "client.toml").write_text("".join(lines))
        (folder / "token").write_text(cls.tokens["unlisted"])
        command = [PROGRAM, "token", "whoami", "--config", str(folder / "client.toml")]
        return subprocess.run(command, capture_output=True, check=False).returncode == 0

    def call(self, path, body=None, *, status=200, actor="api-all", key=None, **query):
        headers = {"authorization": f"Bearer {self.tokens[actor]}"} if actor else {}
        headers |= {"idempotency-key": key} if key else {}
        content = body if isinstance(body, str | None) else json.dumps(body)
        url = self.root + (path if path.startswith("/") else f"/candor/v1/{path}")
        method = "GET" if body is None else "POST"
        response = self.http.request(method, url, content=content, headers=headers, params=query)
        self.assertEqual(response.status_code, status, response.text)
        if status >= 400:
            self.assertEqual(response.headers["content-type"], "application/problem+json")
        return response.json()

    def add(self, *records, status=201, **options):
        body = {"records": records, "wait": status != 202}
        return self.call("records", body, status=status, **options)

    def test_a_case_has_the_summary_and_the_verdict_that_the_cli_prints(self):
        case, model = new_id(), f"Tuned {new_id()}"
        mandate = Path(tempfile.mkdtemp()) / "mandate.json"
        bound = {"field": "prediction", "one_of": [1], "review_within_hours": 2}
        mandate.write_text(json.dumps({"bounds": [bound]}))
        run("model", "approve", f"{model}/1", str(mandate))
        self.add(decision(case, model=model, model_version="1", prediction=0, human_decision=1))

        shown = self.call(f"cases/{case}", approvers="risk")
        summary = shown["summary"]
        self.assertEqual(summary["decision"]["model"], model)
        self.assertEqual(summary["ending"], "0, then overridden to 1 (as the decision states)")
        self.assertEqual([due["kind"] for due in summary["due"]], ["review"])
        self.assertEqual(shown["judgement"]["governed"], "no")

        printed = json.loads(run("record", "show", case, "--approver", "risk", "--output", "json"))
        self.assertEqual(printed["summary"], summary)
        self.assertEqual(printed["judgement"], shown["judgement"])

    def test_a_caller_has_its_own_rights_and_never_the_gateways(self):
        case = new_id()
        body = {"records": [decision(case), decision(case, note="private")], "evidence": True}
        added = self.call("records", body, status=201, actor="api-append")["records"][1]
        self.assertEqual(added["record"]["actor"], "api-append")
        evidence = Path(tempfile.mkdtemp()) / "evidence.json"
        evidence.write_text(added["evidence"])
        run("verify", str(evidence), "--trust", str(POLICY), "--subject", f"decision:{case}")
        self.assertEqual(len(json.loads(added["evidence"])["entries"]), 1)

        content = f"records/{added['record']['entry']}/contents"
        hold = {"action": "set", "approver": "legal"}
        self.call(f"cases/{case}/holds", hold, actor="api-append")
        lift = {"subject": case, "kind": "hold", "fields": hold | {"action": "lift"}}
        for actor, path, body in [
            ("api-append", "records", {"records": [lift]}),
            ("api-append", f"cases/{case}/holds", lift["fields"]),
            ("api-append", f"cases/{case}", None),
            ("api-append", f"cases/{case}/evidence", None),
            ("api-append", f"{content}/texts", None),
            ("api-append", "records", None),
            ("api-read", "records", {"records": [decision(case)]}),
            ("api-read", f"cases/{case}/erasures", ORDER),
            ("api-read", "persons/erasures", {"person": "anybody", **ORDER}),
            ("unlisted", "records", None),
        ]:
            with self.subTest(actor=actor, path=path):
                self.call(path, body, status=403, actor=actor)
        self.call("records", status=401, actor=None)
        self.call(f"{content}/key", status=404)
        self.assertIn("private", self.call(f"{content}/texts", actor="api-read")["text"])

        blocked = self.call(f"cases/{case}/erasures", ORDER, status=409)
        self.assertEqual(blocked["code"], "legal_hold")
        self.assertEqual(blocked["erasure"]["remaining"][0]["reason"], "legal_hold")
        self.assertTrue(self.call(f"cases/{case}")["on_hold"])
        lifted = self.call(f"cases/{case}/holds", lift["fields"])
        self.assertEqual(len(lifted["waiting_erasures"]), 1)
        self.call(f"cases/{case}/erasures", {"roles": [], **ORDER}, status=422)
        self.call(f"cases/{case}/erasures", {"roles": ["texts", "txt"], **ORDER}, status=422)
        self.call(f"{content}/texts")
        self.assertEqual(self.call(f"cases/{case}/erasures", ORDER)["status"], "complete")
        self.call(f"{content}/texts", status=410)
        erased = [{"entry": added["record"]["entry"], "role": "texts"}]
        self.assertEqual(self.call(f"cases/{case}")["erased"], erased)

    def test_a_key_records_once_in_parallel_and_across_a_restart(self):
        waited, journaled, unkeyed = (decision(new_id(), person="Ann") for _ in range(3))

        def send(_):
            self.add(journaled, status=202, key=journaled["subject"])
            self.add(unkeyed, status=202)
            added = self.add(waited, waited, key=waited["subject"])["records"]
            return tuple(item["record"]["entry"] for item in added)

        entries = set(ThreadPoolExecutor().map(send, range(3)))
        other = self.add(decision(new_id()), key=waited["subject"], status=409)
        self.assertEqual(other["code"], "idempotency_key_reused")
        self.gateway.kill()
        self.gateway.start()
        self.assertEqual(len(entries | {send(3)}), 1)
        self.gateway.wait_until_recorded()
        self.add(decision(new_id()))
        cases = [self.call(f"cases/{it['subject']}") for it in (waited, journaled, unkeyed)]
        self.assertEqual([len(case["records"]) for case in cases], [2, 1, 4])
        fields = cases[1]["records"][0]["fields"]
        self.assertEqual(fields["gateway_caller"], "api-all")
        # Without a capture, they would count as imports, which can be retracted.
        self.assertEqual({case["records"][0]["fields"]["capture"] for case in cases}, {"sdk"})
        self.assertEqual(fields["person"], cases[0]["records"][0]["fields"]["person"])
        self.assertNotIn("Ann", json.dumps(cases))

    def test_a_repeated_request_leaves_no_gap_in_the_numbers(self):
        before, repeated, after = (decision(new_id(), source="branch-7") for _ in range(3))
        self.add(before, status=202)
        for _ in range(2):
            self.add(repeated, status=202, key=repeated["subject"])
        self.gateway.wait_until_recorded()
        self.gateway.kill()
        self.gateway.start()
        self.add(repeated, status=202, key=repeated["subject"])
        self.add(after, status=202)
        self.gateway.wait_until_recorded()
        self.add(decision(new_id()))

        def fields(subject):
            return [record["fields"] for record in self.call(f"cases/{subject}")["records"]]

        [first], [second], [fourth] = (fields(it["subject"]) for it in (before, repeated, after))
        third = fields(first["source"] + "-repeated-requests")[-1]
        numbers = [it["source_seq"] - first["source_seq"] for it in (second, third, fourth)]
        self.assertEqual(numbers, [1, 2, 3])
        self.assertEqual({it["source"] for it in (second, third, fourth)}, {first["source"]})
        self.assertEqual(second["stated_source"], "branch-7")

    def test_a_request_over_the_rate_limit_gets_429_and_is_not_recorded(self):
        case = new_id()

        def post(_):
            headers = {"authorization": f"Bearer {self.tokens['api-limited']}"}
            body = {"records": [decision(case)]}
            url = f"{self.root}/candor/v1/records"
            return self.http.post(url, json=body, headers=headers).status_code

        with ThreadPoolExecutor(20) as pool:
            statuses = list(pool.map(post, range(20)))
        self.assertEqual(set(statuses), {201, 429})
        self.assertEqual(len(self.call("records", decision=case)["records"]), statuses.count(201))

    def test_a_body_that_is_costly_to_parse_is_refused_on_every_route(self):
        body = '{"model":"m","messages":[' + '{"a":1},' * 500_000 + "{}]}"
        headers = {"authorization": f"Bearer {self.tokens['api-all']}"}
        headers["content-type"] = "application/json"
        for path in ["v1/chat/completions", "v1/ingest/records", "v1/traces", "candor/v1/records"]:
            response = self.http.post(f"{self.root}/{path}", content=body, headers=headers)
            self.assertEqual(response.status_code, 413, path)
            self.assertIn("too many values", response.text)

    def test_a_required_field_that_looks_personal_is_not_called_missing(self):
        record = {"subject": new_id(), "kind": "outcome", "fields": {"action": "ann@example.com"}}
        self.assertIn("looks like personal data", self.add(record, status=422)["detail"])

    def test_an_outcome_without_a_decision_warns_a_caller_who_may_read(self):
        known, unknown = new_id(), new_id()
        outcomes = [
            {"subject": case, "kind": "outcome", "fields": {"truth": 1}}
            for case in (known, unknown)
        ]
        (warning,) = self.add(decision(known), *outcomes)["warnings"]
        self.assertIn(f"`decision:{unknown}` (1 in all)", warning)

        blind = self.call(
            "records", {"records": outcomes, "wait": True}, status=201, actor="api-append"
        )
        self.assertEqual(blind["warnings"], [])

    def test_an_invalid_record_is_named_and_stops_its_whole_request(self):
        case = new_id()
        valid = decision(case)
        for field, record in [
            ("fields.confidence", decision(case, confidence=91)),
            ("fields.model", valid | {"fields": {}}),
            ("fields.person", decision(case, person=True)),
            ("fields.capture", decision(case, capture="gateway")),
            ("fields.gateway_caller", decision(case, gateway_caller="somebody")),
            ("fields", decision(case, prediction=list(range(5000)))),
            ("subject", decision("two words")),
            ("kind", {"subject": case, "fields": {}}),
            ("feilds", valid | {"feilds": {}}),
            ("contents.key", valid | {"contents": {"key": {"text": ""}}}),
            ("contents.scan.base64", valid | {"contents": {"scan": {"base64": "?"}}}),
        ]:
            with self.subTest(field):
                problem = self.call("records", {"records": [valid, record]}, status=422)
                self.assertEqual(problem["errors"][0]["field"], f"records[1].{field}")
        self.add(*[valid] * 101, status=422)
        self.call("records", '{"records": [], "records": []}', status=400)
        self.call("records", " " * (8 << 20) + "{}", status=413)
        self.assertEqual(self.call("records", status=422, persn="x")["errors"][0]["field"], "persn")
        order = ORDER | {"person": "anna", "reason": "asked-by-Anna"}
        self.assertEqual(self.call("persons/erasures", order, status=403)["code"], "personal_data")
        self.assertEqual(self.gateway.status()["waiting_for_the_ledger"], 0)
        self.call(f"cases/{case}", status=404)

    def test_a_cursor_gives_each_match_once_while_records_arrive(self):
        person = new_id()
        days = [f"2026-03-{day:02}T00:00:00Z" for day in range(1, 13)]
        self.add(*(decision(new_id(), person=person, occurred=day) for day in days))
        query, found = {"person": person, "limit": 3, "from": days[2], "to": days[9]}, []
        page = self.call("records", **query)
        self.add(decision(new_id(), person=person, occurred=days[5]))
        found += page["records"]
        while "next_cursor" in page:
            page = self.call("records", cursor=page["next_cursor"], **query)
            found += page["records"]
        occurred = [record["fields"]["occurred"][:10] for record in found]
        self.assertEqual(occurred, [day[:10] for day in days[9:1:-1]])

    def test_an_id_finds_model_calls_page_by_page(self):
        response = new_id()
        for _ in range(2):
            self.add(decision(new_id(), response_id=response) | {"kind": "inference"})
        first = self.call("records", id=response, limit=1)
        second = self.call("records", id=response, limit=1, cursor=first["next_cursor"])
        self.assertNotEqual(first["records"][0]["subject"], second["records"][0]["subject"])
        self.assertNotIn("next_cursor", second)

    def test_no_path_of_the_api_is_forwarded(self):
        for path in [
            "/v1/candor/v1/records",
            "/r/main/v1/candor/v1/records",
            "/candor/v1/records/",
        ]:
            self.call(path, status=404)
            self.call(path, {}, status=404)
        self.call("persons/erasures", status=405)
        self.assertEqual(self.upstream.requests, [])

    def test_ingestion_says_what_becomes_of_a_score(self):
        for score, expected in [(0.9, "also stored as `confidence`"), (587, "stored permanently")]:
            line = {"decision": new_id(), "model": "m", "score": score}
            (warning,) = self.call("/v1/ingest/records", [line])["warnings"]
            self.assertIn(expected, warning)

    def test_ingestion_names_the_records_that_become_dead_letters(self):
        ids = [new_id() for _ in range(3)]
        extra = [{"model": "m"}, {"model": "m", "timestamp": "once"}, {"prediction": "no"}]
        lines = [{"decision": name, **fields} for name, fields in zip(ids, extra, strict=True)]
        unconverted, invalid = self.call("/v1/ingest/records", lines)["refused"]
        self.assertRegex(unconverted, f"record 2 .*{ids[1]}.*once")
        self.assertRegex(invalid, f"record 3 .*{ids[2]}.*`model`")
        self.gateway.wait_until_recorded()
        letters = run(
            "gateway", "dead-letters", "list", "--folder", f"{self.gateway.folder}/gateway"
        )
        self.assertEqual([name in letters for name in ids], [False, True, True])


if __name__ == "__main__":
    unittest.main()
