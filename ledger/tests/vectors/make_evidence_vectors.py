#!/usr/bin/env python3
"""Writes evidence.json: a whole evidence file across a key rotation, its verdict under several
policies, and a tlog-proof of one of its entries.

Everything is computed from FORMAT.md, with the keys and trees of the other generators.

    python3 make_evidence_vectors.py            # writes evidence.json beside this file
    python3 make_evidence_vectors.py --check    # compares instead
"""

import base64
import hashlib
import json
from typing import Any

import make_note_vectors as notes
from make_note_vectors import ORIGIN, b64
from make_outside_vectors import HEAD_KEY, A, Key, root, subproof
from vector_file import write

Json = dict[str, Any]

# 2025-05-14T10:01:00Z. Entry `seq` is dated that many seconds later.
START_S = 1_747_216_860
SUBJECT = "decision:loan-17"
NODES = {node: Key(f"{ORIGIN}/node/{node}", b"\x04") for node in (1, 2, 3)}
PARAMS = {
    "dedup_window": 262_144,
    "entries_per_file": 65_536,
    "entries_per_operation_max": 1_000,
    "max_silence_ms": 60_000,
    "max_skew_ms": 2_000,
    "thin_hour_after_ms": 604_800_000,
    "thin_minute_after_ms": 3_600_000,
    "ttl_ms_max": 315_576_000_000,
    "value_len_max": 8_388_608,
}


def canonical(value: Json) -> bytes:
    return json.dumps(value, sort_keys=True, separators=(",", ":"), ensure_ascii=False).encode()


def digest(data: bytes) -> str:
    return "sha3-256:" + hashlib.sha3_256(data).hexdigest()


class KeySet:
    def __init__(self, label: str) -> None:
        self.keys = [
            (b"\x01", notes.Ed25519(f"{label} ed25519")),
            (notes.ML_DSA_TYPE, notes.MlDsa(f"{label} ml-dsa")),
            (notes.SLH_DSA_TYPE, notes.SlhDsa(f"{label} slh-dsa")),
        ]
        self.id: bytes = notes.key_set_id([key.public for _, key in self.keys])
        self.body = {"keys": [b64(key.public) for _, key in self.keys], "suite": 1}
        vkeys = [notes.vkey(ORIGIN, kind, key.public) for kind, key in self.keys]
        self.line = f"keyset {ORIGIN} 1 {' '.join(vkeys)}"

    def sign(self, text: str) -> str:
        signed = [(kind, key.public, key.sign(text.encode())) for kind, key in self.keys]
        return "".join(notes.line(ORIGIN, *parts) for parts in signed)


class Ledger:
    def __init__(self) -> None:
        self.entries: list[Json] = []
        self.lines: list[bytes] = []

    def add(self, op: str, body: Json, actor: str = "log", subject: str = "ledger") -> int:
        seq = len(self.entries)
        earlier = [entry["seq"] for entry in self.entries if entry["subject"] == subject]
        is_own = subject == "ledger"
        entry = {
            "actor": actor,
            "body": body,
            "n": len(earlier) + 1,
            "nonce": base64.urlsafe_b64encode(notes.seed(f"nonce {seq}", 16)).decode()[:22],
            "op": op,
            "prev": digest(self.lines[-1]) if seq else "sha3-256:" + "0" * 64,
            "request_id": None if is_own else f"0196ce3b-b000-7000-8000-{seq:012}",
            "seq": seq,
            "subject": subject,
            "subject_prev": earlier[-1] if earlier else None,
            "tenant": "" if is_own else "acme",
            "time": f"2025-05-14T10:01:{seq:02}.000000Z",
            "v": 1,
        }
        self.entries.append(entry)
        self.lines.append(canonical(entry))
        return seq

    def record(self, subject: str, kind: str, fields: Json) -> int:
        args = {"kind": kind, "record": fields, "schema": f"candor.{kind}/1"}
        asked = {"actor": "alice", "op": "record.add", "subject": subject, "tenant": "acme"}
        request = digest(canonical(asked | {"args": args}))
        return self.add("record.add", args | {"request": request}, "alice", subject)

    def seal(self, keys: KeySet) -> int:
        seals = [entry["seq"] for entry in self.entries if entry["op"] == "ledger.seal"]
        body = {"keyset": "sha3-256:" + keys.id.hex(), "prev_seal": seals[-1] if seals else None}
        return self.add("ledger.seal", body)

    def head_text(self, size: int) -> str:
        return f"{ORIGIN}\n{size}\n{b64(root(self.lines[:size]))}\n"

    def checkpoint(self, size: int, keys: KeySet) -> str:
        chain = hashlib.sha3_256(self.lines[size - 1]).digest()
        text = self.head_text(size) + f"candor 1\nchain sha3-256 {b64(chain)}\n"
        text += f"keyset sha3-256 {b64(keys.id)}\nsealed {self.entries[size - 1]['time']}\n"
        cosigned = [NODES[node].cosign(text, START_S + size) for node in (1, 2)]
        return f"{text}\n{keys.sign(text)}{''.join(cosigned)}"

    def head(self, size: int) -> str:
        text = self.head_text(size)
        signed = HEAD_KEY.line(HEAD_KEY.secret.sign(text.encode()))
        return f"{text}\n{signed}{A.cosign(text, START_S + size)}"

    def inclusion(self, seq: int, size: int) -> list[str]:
        return [b64(step) for step in notes.path(seq, self.lines[:size])]

    def consistency(self, size: int) -> list[str]:
        return [b64(step) for step in subproof(size, self.lines, True)]

    def shown(self, seq: int, note: int, size: int) -> Json:
        line = self.lines[seq].decode()
        return {"index": seq, "line": line, "note": note, "path": self.inclusion(seq, size)}

    def outside(self, head: int, link: int) -> Json:
        linked = {"path": self.consistency(link), "root": b64(root(self.lines[:link]))}
        heads = [{"note": self.head(head), "path": self.consistency(head)}]
        return {"heads": heads, "links": [linked | {"size": link}], "timestamps": []}


def policy(ledger: Ledger, keysets: list[str], *, witnessed: bool = False) -> str:
    lines = ["candor-policy v2", *keysets, f"head {HEAD_KEY.vkey}"]
    lines += [f"node n{node} {key.vkey}" for node, key in NODES.items()]
    lines += [f"witness a {A.vkey}", "group nodes 2 n1 n2 n3", "quorum nodes"]
    lines += ["witnessed a"] if witnessed else []
    lines += [f"pin {ORIGIN} 1 {b64(root(ledger.lines[:1]))}"]
    return "\n".join(lines) + "\n"


def case(name: str, trusted: str, finding: str | None = None, **changes: object) -> Json:
    """`finding` is the first finding's code. `outside` replaces the file's, and `without` lists
    entries to take out of it."""
    return {"name": name, "policy": trusted, "finding": finding} | changes


def main() -> None:
    old, new, ledger = KeySet("old"), KeySet("new"), Ledger()
    members = [
        {"cosigner": b64(key.secret.public_key().public_bytes_raw()), "node": node}
        for node, key in NODES.items()
    ]
    genesis = {"cluster_id": "0" * 32, "members": members, "origin": ORIGIN, "params": PARAMS}
    ledger.add("ledger.genesis", genesis | old.body | {"rules": 3})
    decision = ledger.record(SUBJECT, "decision", {"model": "risk", "prediction": "declined"})
    before = ledger.seal(old) + 1
    rotation = ledger.add("ledger.keys", new.body | {"reason": "routine"}, "operator")
    # With an entry in between, the file needs the seal to show that its checkpoint is the handover.
    ledger.record("decision:loan-18", "decision", {"model": "risk", "prediction": "approved"})
    handover = ledger.seal(old) + 1
    ledger.seal(new)
    second = ledger.record(SUBJECT, "decision", {"model": "risk", "prediction": "approved"})
    size = ledger.seal(new) + 1

    entries = [ledger.shown(seq, 0, size) for seq in (0, decision, second)]
    entries += [ledger.shown(seq, 1, handover) for seq in (rotation, handover - 1)]
    evidence = {
        "claims": [{"args": {"from_n": 1, "to_n": 2}, "type": "subject-lifecycle"}],
        "entries": sorted(entries, key=lambda entry: entry["index"]),
        "format": "candor.evidence.v2",
        "notes": [ledger.checkpoint(size, new), ledger.checkpoint(handover, old)],
        "origin": ORIGIN,
        "outside": ledger.outside(size, handover),
        "size": size,
        "subject": SUBJECT,
        "tenant": "acme",
        "values": [],
    }
    policies = {
        "first": policy(ledger, [old.line]),
        "witnessed": policy(ledger, [old.line], witnessed=True),
        "current": policy(ledger, [f"{old.line} until {handover}", new.line], witnessed=True),
        "new keys": policy(ledger, [new.line]),
        "retired earlier": policy(ledger, [f"{old.line} until {before}"]),
    }
    unknown = "keyset-not-named"
    early, unlinked = ledger.outside(before, handover), ledger.outside(size, before)
    cases = [
        case("the rotation is followed", "first"),
        case("the rotation is under a witnessed head", "witnessed"),
        case("the policy knows the rotation", "current"),
        case("a note that only proves changes is older than the policy", "new keys"),
        case("the handover lacks its seal", "first", unknown, without=[handover - 1]),
        case("the head is from before the rotation", "witnessed", unknown, outside=early),
        case("no link joins the handover to the head", "witnessed", unknown, outside=unlinked),
        case("retired keys sign the rotation", "retired earlier", unknown),
    ]
    extra = evidence | {
        "claims": [{"args": {"seq": decision}, "type": "entry"}],
        "entries": [ledger.shown(decision, 0, size)],
        "notes": [ledger.checkpoint(size, new)],
        "outside": ledger.outside(handover, 1),
    }
    encoded = b64(canonical(extra) + b"\n")
    proof = ["c2sp.org/tlog-proof@v1", f"extra {encoded}", f"index {decision}"]
    proof += [*ledger.inclusion(decision, handover), "", ledger.head(handover)]
    heads = [f"log {HEAD_KEY.vkey}", f"witness a {A.vkey}", "quorum a"]
    vectors = {
        "ledger": [line.decode() for line in ledger.lines],
        "evidence": evidence,
        "policies": policies,
        "cases": cases,
        "tlog_proof": {"file": "\n".join(proof), "policy": "current", "c2sp_policy": heads},
    }
    write("evidence.json", json.dumps(vectors, indent=1, ensure_ascii=False) + "\n")


if __name__ == "__main__":
    main()
