"""Counts the true and the false candidates of ten erasures in a shop, at several sizes.

    CANDOR=target/debug/candor python client/gateway/benches/candidates.py 50 200 400

Half of the customers are anonymous. A chat has two turns: each question is embedded, and sent with
two retrieved documents. The first turn calls two tools, for the order and for the return policy.
A third of the second questions are among five that everybody asks, and get a canned answer. Then
come a title and a summary. Only the chat's own calls name the customer.
"""

from __future__ import annotations

import json
import random
import sys
import tempfile
import uuid
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).parents[1] / "tests"))

from scripted import Scripted, completion
from test_crossing import Ledger

CHANCE = random.Random(1)
VOCABULARY = [
    "".join(CHANCE.choices("aeioubdgklmnprst", k=CHANCE.randint(3, 9))) for _ in range(999)
]


def text(words: int) -> str:
    return " ".join(CHANCE.choices(VOCABULARY, k=words)) + "."


SYSTEM = {"role": "system", "content": text(80)}
POLICY = text(60)
DOCUMENTS = [text(70) for _ in range(40)]
USUAL = {text(7): text(30) for _ in range(5)}


class Customer:
    def __init__(self, ledger: Ledger, person: str | None) -> None:
        self.ledger = ledger
        self.person = person
        self.headers = {"x-session-id": str(uuid.uuid4())}
        if person:
            self.headers["x-candor-person"] = person
        self.side_calls: set[str] = set()

    def side_call(self, path: str, reply: Any, **request: Any) -> None:
        response = self.ledger.call(path, reply, json={"model": "m", **request})
        self.side_calls.add("decision:" + response.headers["x-candor-decision"])

    def ask(self, history: list[Any], message: Any) -> None:
        reply = completion(id=uuid.uuid4().hex)
        reply["choices"][0]["message"] = message
        request = {"model": "m", "messages": history}
        self.ledger.call("chat/completions", reply, json=request, headers=self.headers)
        history.append(message)

    def use_tools(self, history: list[Any]) -> None:
        results = {"order": text(25), "policy": POLICY}
        calls: list[Any] = [
            {"id": f"call_{uuid.uuid4().hex}", "function": {"name": name, "arguments": "{}"}}
            for name in results
        ]
        self.ask(history, {"role": "assistant", "content": None, "tool_calls": calls})
        for call, result in zip(calls, results.values(), strict=True):
            history.append({"role": "tool", "tool_call_id": call["id"], "content": result})

    def chat(self) -> None:
        turns = [(text(14), text(30)), (text(12), text(30))]
        if CHANCE.random() < 1 / 3:
            turns[1] = CHANCE.choice(list(USUAL.items()))

        history = [SYSTEM]
        for number, (question, answer) in enumerate(turns):
            self.side_call("embeddings", {"data": [{"embedding": [0.5]}]}, input=question)
            context = "\n".join(CHANCE.sample(DOCUMENTS, 2))
            history.append(
                {"role": "user", "content": f"Context:\n{context}\nQuestion: {question}"}
            )
            if number == 0:
                self.use_tools(history)
            self.ask(history, {"role": "assistant", "content": answer})

        transcript = "\n".join(
            f"Customer: {question}\nShop: {answer}" for question, answer in turns
        )
        for task in [f"Give this chat a title: {turns[0][0]}", f"Summarise this:\n{transcript}"]:
            reply = completion(text(6), id=uuid.uuid4().hex)
            self.side_call("chat/completions", reply, messages=[{"role": "user", "content": task}])


def measure(count: int) -> str:
    with tempfile.TemporaryDirectory() as folder:
        ledger = Ledger(Path(folder), Scripted())
        try:
            names = [f"customer-{number}" if number % 2 else None for number in range(count)]
            customers = [Customer(ledger, name) for name in names]
            for customer in customers:
                customer.chat()

            true = false = 0
            erased = CHANCE.sample([customer for customer in customers if customer.person], 10)
            for customer in erased:
                order = ["--reason", "request", "--approver", "dpo", "--output", "json"]
                done = ledger.attempt("erase", "--person", str(customer.person), *order)
                listed = {item["subject"] for item in json.loads(done.stdout)["candidates"]}
                true += len(listed & customer.side_calls)
                false += len(listed - customer.side_calls)
        finally:
            ledger.stop()

    side_calls = sum(len(customer.side_calls) for customer in erased)
    return f"{count} customers: {true} true of {side_calls} side calls, {false} false"


if __name__ == "__main__":
    for argument in sys.argv[1:]:
        print(measure(int(argument)), flush=True)
