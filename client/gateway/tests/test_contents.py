"""Tests that a request is recorded exactly if it is compressed, oddly encoded or interrupted."""

from __future__ import annotations

import base64
import gzip
import json
import subprocess
import unittest
import uuid
import zlib
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import httpx
from gateway import PROGRAM, TIMEOUT_S, Gateway, records, route, run, wait_for
from scripted import Exchange, Scripted

BODY = b'{"model":"m","user":"ann","messages":[{"role":"user","content":"Hello, hello, hello"}]}'

COMPRESSED = {
    "br": base64.b64decode(
        "G1YAYBwHdiyzxuZwMJ3XIm5bezMMra11WLr6OuVEoKIsDJufDw45wLi3HTActFhGL5Solp0yaSiwcYj1l/gO"
    ),
    "deflate": zlib.compress(BODY),
    "GZIP": gzip.compress(BODY[:9]) + gzip.compress(BODY[9:]),
    "zstd": base64.b64decode(
        "KLUv/SBXLQIAYoQOFaA1LQY1eLJcyqLt1vYWkE50jAyA4YlIA4JSxBO2T95JLS77"
        "UM1osPcOsnvlOpNsm9vAddnGM7SMAgIAVAwzGVQZ"
    ),
}


class Contents(unittest.TestCase):
    """Each test has its own case."""

    upstream: Scripted
    gateway: Gateway

    @classmethod
    def setUpClass(cls) -> None:
        cls.upstream = Scripted()
        cls.gateway = Gateway(
            "max_body_bytes = 100_000\n"
            + route("strict", cls.upstream.url, store_content=True)
            + route("lax", cls.upstream.url, store_content=True, recording="best_effort")
        )
        cls.addClassCleanup(cls.gateway.stop)

    def setUp(self) -> None:
        self.case = f"case-{uuid.uuid4().hex}"
        self.upstream.requests.clear()

    def send(self, body: bytes, encoding: str = "identity", name: str = "strict") -> httpx.Response:
        url = self.gateway.url.removesuffix("/v1") + f"/r/{name}/v1/chat/completions"
        headers = {"x-candor-decision": self.case, "content-encoding": encoding}
        return httpx.post(url, content=body, headers=headers, timeout=TIMEOUT_S)

    def recorded(self) -> list[Any]:
        self.gateway.wait_until_recorded()
        return records("--decision", self.case)

    def stored_requests(self) -> list[bytes]:
        found = json.loads(run("record", "find", "--decision", self.case, "--output", "json"))
        return [
            subprocess.check_output([PROGRAM, "record", "read", str(entry["seq"]), "request"])
            for entry in reversed(found["entries"])
            if "request" in entry["body"].get("content", {})
        ]

    def test_a_compressed_request_is_forwarded_as_it_is_and_recorded_like_a_plain_one(self) -> None:
        for encoding, body in {"identity": BODY, **COMPRESSED}.items():
            self.send(body, encoding).raise_for_status()
            forwarded = self.upstream.requests[-1]
            self.assertEqual(forwarded.headers["content-encoding"], encoding)
            self.assertEqual(forwarded.body, body)

        facts = {(call["model"], call["person"], call["input_hash"]) for call in self.recorded()}
        self.assertEqual(len(facts), 1)
        self.assertEqual(self.stored_requests(), [BODY] * 5)

    def test_a_compressed_stream_still_gets_its_token_counts(self) -> None:
        self.send(gzip.compress(b'{"stream":true,' + BODY[1:]), "gzip")
        (forwarded,) = self.upstream.requests
        self.assertNotIn("content-encoding", forwarded.headers)
        self.assertIn("stream_options", json.loads(forwarded.body))

    def test_half_an_emoji_or_a_byte_order_mark_loses_nothing(self) -> None:
        bodies = [BODY.replace(b"Hello", rb"\ud83d"), b"\xef\xbb\xbf" + BODY]
        for body in bodies:
            self.send(body).raise_for_status()

        facts = [(call["model"], call["status"], "person" in call) for call in self.recorded()]
        self.assertEqual(facts, [("m", "ok", True)] * 2)
        self.assertEqual(self.stored_requests(), bodies)

    def test_an_unreadable_call_is_refused_or_else_recorded_as_incomplete(self) -> None:
        unreadable = [
            (BODY[:-1], "identity", 400),
            *((body[:-6], encoding, 400) for encoding, body in COMPRESSED.items()),
            (gzip.compress(BODY + b" " * 100_000), "gzip", 413),
            (gzip.compress(gzip.compress(BODY)), "gzip, gzip", 415),
        ]
        for body, encoding, status in unreadable:
            self.assertEqual(self.send(body, encoding).status_code, status, encoding)
        self.assertEqual(self.upstream.requests, [])

        for body, encoding, _ in unreadable:
            self.send(body, encoding, "lax").raise_for_status()
        facts = {(call["model"], call["status"], call["error_type"]) for call in self.recorded()}
        self.assertEqual(facts, {("unknown", "incomplete", "unreadable_request")})
        self.assertEqual(self.stored_requests(), [])

    def test_a_call_keeps_its_request_if_the_gateway_is_killed(self) -> None:
        self.upstream.scripts.put(Exchange.stall)
        with ThreadPoolExecutor() as pool:
            pool.submit(self.send, BODY)
            wait_for(self.upstream.scripts.empty, self.gateway.status)
            # This one's segment is deleted while the first is still open.
            self.send(BODY).raise_for_status()
            wait_for(lambda: len(records("--decision", self.case)) == 1, self.gateway.status)
            self.gateway.kill()
        self.gateway.start()

        interrupted, complete = self.recorded()
        self.assertEqual(interrupted["error_type"], "gateway-stopped")
        self.assertEqual(interrupted["input_hash"], complete["input_hash"])
        self.assertNotIn("input_tokens", interrupted)
        self.assertEqual(self.stored_requests(), [BODY] * 2)
        self.assertEqual(list(self.gateway.folder.glob("gateway/request-*")), [])


if __name__ == "__main__":
    unittest.main()
