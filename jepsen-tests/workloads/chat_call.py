"""The chat call: a request of 20 kB, a streamed answer of 300 events, four turns to a conversation.

The caller and the mock model share one process, and so one clock.
"""

from __future__ import annotations

import asyncio
import itertools
import json
import random
import re
import time
import uuid

EVENTS = 300
TURNS = 4

_rng = random.Random(1)
_LETTERS = "eeeetttaaooiinnsshhrrdlcumwfgypb"
WORDS = ["".join(_rng.choices(_LETTERS, k=_rng.randint(2, 8))) for _ in range(5_000)]
# As in a language, a word's frequency falls with its rank.
_WEIGHTS = list(itertools.accumulate(1 / rank for rank in range(1, len(WORDS) + 1)))


def words(count: int) -> list[str]:
    return _rng.choices(WORDS, cum_weights=_WEIGHTS, k=count)


SYSTEM_PROMPT = " ".join(words(4_000))[:16_500]


def events(answer: list[str]) -> list[bytes]:
    """Returns an answer as OpenAI streams it, in the chunks of HTTP."""
    head = (
        f'{{"id":"chatcmpl-{uuid.uuid4().hex}","object":"chat.completion.chunk",'
        '"created":1790000000,"model":"helper-2026-08-06","service_tier":"default",'
        '"system_fingerprint":"fp_0a1b2c3d4e","choices":'
    )
    data = [
        f'{head}[{{"index":0,"delta":{{"content":" {word}"}},"logprobs":null,'
        f'"finish_reason":null}}],"usage":null,"obfuscation":"{_rng.getrandbits(32):x}"}}'
        for word in answer
    ]
    data.append(head + '[{"index":0,"delta":{},"finish_reason":"stop"}]}')
    data.append(head + '[],"usage":{"prompt_tokens":5000,"completion_tokens":300}}')
    frames = [f"data: {text}\n\n".encode() for text in [*data, "[DONE]"]]
    return [b"%x\r\n%s\r\n" % (len(frame), frame) for frame in [*frames, b""]]


class Load:
    """Conversations through a proxy whose upstream is the mock model."""

    def __init__(self, proxy_port: int, model_port: int, event_seconds: float) -> None:
        self.proxy_port = proxy_port
        self.model_port = model_port
        self.event_seconds = event_seconds
        self.answers: dict[bytes, list[bytes]] = {}
        self.first_token_seconds: list[float] = []

    def run(self, calls: int, per_second: float) -> None:
        """Makes so many calls. At an infinite rate, eight conversations run at once."""
        asyncio.run(self._run(calls // TURNS, TURNS / per_second))

    async def _run(self, conversations: int, interval: float) -> None:
        slots = asyncio.Semaphore(conversations if interval else 8)

        async def converse(number: int) -> None:
            await asyncio.sleep(number * interval)
            async with slots:
                await self._converse(f"customer-{uuid.uuid4().hex}")

        model = await asyncio.start_server(self._answer, "127.0.0.1", self.model_port)
        try:
            await asyncio.gather(*map(converse, range(conversations)))
        finally:
            model.close()

    async def _answer(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            while True:
                head = await reader.readuntil(b"\r\n\r\n")
                length = re.findall(rb"(?i)content-length: (\d+)", head)[0]
                body = await reader.readexactly(int(length))
                chunks = self.answers.pop(re.findall(rb"ticket-\w+", body)[-1])
                writer.write(
                    b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n"
                    b"Transfer-Encoding: chunked\r\n\r\n" + chunks[0]
                )
                paced = EVENTS if self.event_seconds else 1
                for chunk in chunks[1:paced]:
                    await asyncio.sleep(self.event_seconds)
                    writer.write(chunk)
                writer.write(b"".join(chunks[paced:]))
        except (asyncio.IncompleteReadError, asyncio.CancelledError, ConnectionError):
            writer.close()

    async def _converse(self, person: str) -> None:
        reader, writer = await asyncio.open_connection("127.0.0.1", self.proxy_port, limit=1 << 20)
        messages = [{"role": "system", "content": SYSTEM_PROMPT}]
        for _ in range(TURNS):
            ticket = f"ticket-{uuid.uuid4().hex}"
            answer = words(EVENTS)
            self.answers[ticket.encode()] = events(answer)
            messages.append({"role": "user", "content": " ".join([ticket, *words(40)])})
            request = {"model": "helper", "stream": True, "user": person, "messages": messages}
            body = json.dumps(request).encode()

            started = time.monotonic()
            writer.write(
                b"POST /v1/chat/completions HTTP/1.1\r\nHost: 127.0.0.1:%d\r\n"
                b"Authorization: Bearer invented\r\nContent-Type: application/json\r\n"
                b"Content-Length: %d\r\n\r\n%s" % (self.proxy_port, len(body), body)
            )
            if b" 200 " not in (status := await reader.readline()):
                raise RuntimeError(f"a call failed: {status!r}")
            await reader.readuntil(b"data: ")
            self.first_token_seconds.append(time.monotonic() - started)
            await reader.readuntil(b"\r\n0\r\n\r\n")
            messages.append({"role": "assistant", "content": " " + " ".join(answer)})
        writer.close()
