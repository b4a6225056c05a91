#!/usr/bin/env python3
"""Writes contents.json: evidence with plain, packed and erased contents, and forgeries of it.

Everything is computed from FORMAT.md and client/PRIVACY.md.

    python3 make_contents_vectors.py            # writes contents.json beside this file
    python3 make_contents_vectors.py --check    # compares instead
"""

import json
import struct
import zlib

from cryptography.hazmat.primitives.ciphers.aead import AESSIV
from cryptography.hazmat.primitives.hashes import SHA3_256
from cryptography.hazmat.primitives.kdf.hkdf import HKDFExpand
from make_evidence_vectors import NODES, PARAMS, Json, KeySet, Ledger, canonical, digest, policy
from make_note_vectors import ORIGIN, b64, seed
from vector_file import write

SUBJECT = "decision:chat-17"
TEXT = "text/plain; charset=utf-8"
FIRST = b"Why was my loan declined? " * 10
SECOND = b"Can a person look at it?"


def derive(secret: bytes, purpose: str, length: int) -> bytes:
    info = f"candor.tenant-key.v1/{purpose}\nacme".encode()
    return HKDFExpand(SHA3_256(), length, info).derive(secret)


def encrypt(secret: bytes, value: bytes, media_type: str = TEXT) -> bytes:
    framed = bytes([len(media_type)]) + media_type.encode() + value
    return AESSIV(derive(secret, "value", 64)).encrypt(framed, [b"candor.value.v1"])


def reference(secret: bytes, stored: bytes, form: str = "") -> Json:
    media_type = f"application/vnd.candor.aes-siv; key={derive(secret, 'id', 4).hex()}{form}"
    return {"digest": digest(stored), "len": len(stored), "media_type": media_type}


def piece(base: bytes, own: bytes) -> bytes:
    """Repeats the whole base. A stored block of DEFLATE does not depend on a compressor."""
    plain = struct.pack(">5I", zlib.crc32(base + own), 1, 0, 0, len(base)) + own
    return struct.pack("<BHH", 1, len(plain), len(plain) ^ 0xFFFF) + plain


def add(ledger: Ledger, op: str, args: Json) -> int:
    asked = {"actor": "alice", "args": args, "op": op, "subject": SUBJECT, "tenant": "acme"}
    return ledger.add(op, args | {"request": digest(canonical(asked))}, "alice", SUBJECT)


def add_call(ledger: Ledger, request: bytes, answer: bytes, form: str = "") -> Json:
    """Returns the record as a file discloses it."""
    secret = seed(f"record key {len(ledger.entries)}", 32)
    tenant_secret = seed("tenant key", 32)
    key_file = f"candor-tenant-key v1\ntenant acme\nsecret {b64(secret)}\n".encode()
    wrapped = encrypt(tenant_secret, key_file, "application/vnd.candor.record-key")

    stored = {"answer": encrypt(secret, answer), "request": encrypt(secret, request)}
    content = {
        "answer": reference(secret, stored["answer"]),
        "key": reference(tenant_secret, wrapped),
        "request": reference(secret, stored["request"], form),
    }
    args = {"kind": "inference", "record": {"model": "m"}, "schema": "candor.inference/1"}
    seq = add(ledger, "record.add", args | {"content": content})
    return {"key": b64(secret), "seq": seq, "stored": {role: b64(stored[role]) for role in stored}}


def add_export(ledger: Ledger, record: int) -> int:
    key = ledger.entries[record]["body"]["content"]["key"]["digest"]
    seq = ledger.add("record.read", {"digest": key, "role": "key", "seq": record}, "alice", SUBJECT)
    entry = ledger.entries[seq]
    entry["request_id"] = entry["request_id"][:-8] + "e4904700"
    ledger.lines[seq] = canonical(entry)
    return seq


def forgery(name: str, finding: str, contents: list[Json], without: tuple[int, ...] = ()) -> Json:
    """`contents` replaces the file's, and `without` lists entries to take out of it."""
    return {"name": name, "finding": finding, "contents": contents, "without": without}


def main() -> None:
    keys = KeySet("old")
    ledger = Ledger()
    members = [
        {"cosigner": b64(key.secret.public_key().public_bytes_raw()), "node": node}
        for node, key in NODES.items()
    ]
    genesis = {"cluster_id": "0" * 32, "members": members, "origin": ORIGIN, "params": PARAMS}
    ledger.add("ledger.genesis", genesis | keys.body | {"rules": 5})

    first = add_call(ledger, FIRST, b"Your income is too low.")
    second = add_call(ledger, piece(FIRST, SECOND), b"No.", "; packed=1; base=1")
    erased = ledger.entries[2]["body"]["content"]["answer"]["digest"]
    add(ledger, "value.erase", {"approver": "dpo", "digest": erased, "reason": "gdpr-17"})
    del second["stored"]["answer"]
    export = add_export(ledger, 1)
    size = ledger.seal(keys) + 1

    evidence = {
        "claims": [{"args": {"seq": 1}, "type": "entry"}],
        "contents": [first, second],
        "entries": [ledger.shown(seq, 0, size) for seq in range(export + 1)],
        "format": "candor.evidence.v3",
        "notes": [ledger.checkpoint(size, keys)],
        "origin": ORIGIN,
        "outside": {"heads": [], "links": [], "timestamps": []},
        "size": size,
        "subject": SUBJECT,
        "tenant": "acme",
        "values": [],
    }
    proved = [
        [1, "answer", TEXT, "Your income is too low."],
        [1, "request", TEXT, FIRST.decode()],
        [2, "request", TEXT, (FIRST + SECOND).decode()],
    ]
    reworded = first["stored"] | {"answer": b64(encrypt(seed("record key 1", 32), b"Approved."))}
    forgeries = [
        forgery("other words", "content-changed", [first | {"stored": reworded}, second]),
        forgery("another key", "content-changed", [first | {"key": second["key"]}, second]),
        forgery("a record that is not shown", "content-changed", [first, second], (2,)),
        forgery("no base", "content-not-readable", [second]),
        forgery("a record twice", "content-not-readable", [first, first, second]),
        forgery("a turn without its contents", "contents-missing", [first]),
        forgery("a turn cut out", "entries-missing", [first], (2,)),
        forgery("the end cut off", "entries-missing", [first], (2, 3, 4)),
    ]
    vectors = {
        "evidence": evidence,
        "policy": policy(ledger, [keys.line]),
        "proved": proved,
        "forgeries": forgeries,
    }
    write("contents.json", json.dumps(vectors, indent=1, ensure_ascii=False) + "\n")


if __name__ == "__main__":
    main()
