"""Tests a gateway with TLS whose callers authenticate with Candor tokens."""

from __future__ import annotations

import json
import os
import shutil
import ssl
import tempfile
import unittest
import uuid
from pathlib import Path

import anthropic
import httpx
import openai
from gateway import TIMEOUT_S, Gateway, new_token, records, route, run, wait_for
from scripted import Scripted

CLUSTER = Path(os.environ["CANDOR_CONFIG"]).parent
BODY = {"model": "m", "messages": [{"role": "user", "content": "hello"}]}


def new_certificate(folder):
    """Writes a certificate from a new CA into `folder`, and returns a context that trusts it."""
    certs = Path(tempfile.mkdtemp()) / "certs"
    run("ops", "certs", "init", "--folder", str(certs), "gateway=127.0.0.1")
    shutil.copytree(certs / "gateway", folder, dirs_exist_ok=True)
    return ssl.create_default_context(cafile=certs / "ca.crt")


class Shared(unittest.TestCase):
    """One gateway serves all tests."""

    @classmethod
    def setUpClass(cls):
        cls.tokens = {
            name: new_token(name)
            for name in ("team-a", "team-gone", "outsider", "collector", "prometheus")
        }
        # Before there was a right `gateway`, callers needed `read`.
        cls.tokens["team-b"] = new_token("team-b", rights="read")
        cls.tokens["foreign"] = new_token("team-a", tenant="other")
        cls.tokens["no-read"] = new_token("team-c", rights="append")
        cls.upstream, cls.files = Scripted(), Path(tempfile.mkdtemp())
        cls.trust = new_certificate(cls.files)
        (cls.files / "key").write_text("route-key\n")
        base = cls.upstream.url + "/v1"
        cls.gateway = Gateway(
            f'[tls]\ncertificate = "{cls.files}/node.crt"\nkey = "{cls.files}/node.key"\n'
            '[auth]\ncallers = ["team-*"]\ningesters = ["collector"]\nmonitors = ["prometheus"]\n'
            + route("main", base, cache="all", key_file=str(cls.files / "key"))
            + route("own-keys", base, callers=["team-b"])
        )
        cls.root = cls.gateway.url.removesuffix("/v1")
        # Each node loads the token file at its own time.
        wait_for(
            lambda: all(cls.status(name, "/metrics", None) in (200, 403) for name in cls.tokens),
            lambda: "the tokens were not loaded",
        )
        assert cls.status("no-read") == 403

    @classmethod
    def tearDownClass(cls):
        cls.gateway.stop()

    @classmethod
    def request(cls, who, path="/v1/chat/completions", body=BODY, headers=None):
        key = {"authorization": f"Bearer {cls.tokens.get(who, who)}"} if who else {}
        method, url = "POST" if body else "GET", cls.root + path
        options = {"verify": cls.trust, "timeout": TIMEOUT_S}
        return httpx.request(method, url, json=body, headers=key | (headers or {}), **options)

    @classmethod
    def status(cls, *arguments):
        return cls.request(*arguments).status_code

    def test_callers_are_recorded_as_themselves_and_their_tokens_go_no_further(self):
        decision = uuid.uuid4().hex
        options = {"base_url": self.gateway.url, "default_headers": {"x-candor-decision": decision}}
        options["http_client"] = openai.DefaultHttpxClient(verify=self.trust)
        for name in ("team-a", "team-a", "team-b"):
            openai.OpenAI(api_key=self.tokens[name], **options).chat.completions.create(**BODY)
        self.assertEqual(self.upstream.requests[-1].headers["authorization"], "Bearer route-key")
        options["http_client"] = anthropic.DefaultHttpxClient(verify=self.trust)
        client = anthropic.Anthropic(api_key=self.tokens["team-b"], **options)
        client.messages.with_raw_response.create(max_tokens=9, **BODY)
        own_key = {"x-candor-token": self.tokens["team-b"], "x-candor-decision": decision}
        self.request("my-key", "/r/own-keys/v1/chat/completions", headers=own_key)
        self.assertEqual(self.upstream.requests[-1].headers["authorization"], "Bearer my-key")
        self.assertEqual(self.status("team-b", "/r/own-keys/v1/chat/completions"), 200)
        line = {"id": decision, "model": "m", "gateway_caller": "team-a"}
        self.assertEqual(self.status("collector", "/v1/ingest/records", line), 200)
        self.gateway.wait_until_recorded()
        found = reversed(records("--decision", decision))
        self.assertEqual(
            [(record["gateway_caller"], "served_from" in record) for record in found],
            [("team-a", False), ("team-a", True), *[("team-b", False)] * 3, ("collector", False)],
        )
        sent = json.dumps([dict(request.headers) for request in self.upstream.requests])
        self.assertNotIn("candor_", sent)

    def test_every_endpoint_but_the_liveness_check_denies_by_default(self):
        before, line = len(self.upstream.requests), {"model": "m"}
        for expected, *request in (
            (401, None),
            (401, "sk-a-provider-key"),
            (401, "candor_" + "0" * 64),
            (401, None, "/r/unknown/v1/models", None),
            (403, "outsider"),
            (403, "foreign"),
            (403, "team-a", "/r/own-keys/v1/chat/completions"),
            (401, None, "/v1/ingest/records", line),
            (403, "team-a", "/v1/ingest/litellm", line),
            (403, "team-a", "/v1/traces", line),
            (401, None, "/metrics", None),
            (403, "team-a", "/metrics", None),
            (200, "prometheus", "/metrics", None),
            (200, None, "/livez", None),
        ):
            self.assertEqual(self.status(*request), expected, request)
        self.assertEqual(len(self.upstream.requests), before)

    def test_a_revoked_token_and_a_replaced_certificate_take_effect_without_a_restart(self):
        self.assertEqual(self.status("team-gone", "/v1/models", None), 200)
        lines = (CLUSTER / "tokens").read_text().splitlines(keepends=True)
        (CLUSTER / "tokens.new").write_text("".join(x for x in lines if " team-gone " not in x))
        (CLUSTER / "tokens.new").replace(CLUSTER / "tokens")
        wait_for(lambda: self.status("team-gone", "/v1/models", None) == 401, lambda: "accepted")
        Shared.trust = new_certificate(self.files)

        def is_trusted():
            try:
                return self.status(None, "/livez", None) == 200
            except httpx.ConnectError:
                return False

        wait_for(is_trusted, lambda: "the old certificate is still in use")


if __name__ == "__main__":
    unittest.main()
