"""Asks one question from ten threads, of a model whose wording varies. Prints what each got."""

import json
import os
import sys
import time
import uuid
from concurrent.futures import ThreadPoolExecutor

import candor

client = candor.Client(timeout=600)
fields = candor.request_fields(sys.argv[1], "1", "a100")
calls = []


def model():
    calls.append(1)
    print("computing", flush=True)
    # Both processes compute before either stores.
    sys.stdin.readline()
    time.sleep(0.1)
    return f"Declined, for reason {uuid.uuid4().hex}."


def ask(thread):
    return client.get_or_compute(fields, model, 3600, person=f"{os.getpid()}-{thread}")


with ThreadPoolExecutor(10) as pool:
    print(json.dumps({"answers": list(pool.map(ask, range(10))), "calls": len(calls)}))
