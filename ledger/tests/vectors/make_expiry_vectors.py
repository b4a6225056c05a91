"""Writes expiry.json: a small ledger with one expiry, its stubs, and malformed forms of both.

Written from FORMAT.md with the standard library alone. The entries have their form, chain and
lifecycles, but there is no genesis and no request digest is correct.
"""

import base64
import hashlib
import json
from typing import Any

import vector_file

Json = dict[str, Any]
START_MS = 1_778_752_800_000


def canonical(value: Json) -> str:
    return json.dumps(value, sort_keys=True, separators=(",", ":"))


def sha3(data: bytes) -> bytes:
    return hashlib.sha3_256(data).digest()


def digest(text: str) -> str:
    return "sha3-256:" + sha3(text.encode()).hex()


def untagged(text: str) -> bytes:
    return bytes.fromhex(text.removeprefix("sha3-256:"))


def b64(data: bytes) -> str:
    return base64.b64encode(data).decode()


def leaf(line: str) -> bytes:
    return hashlib.sha256(b"\x00" + line.encode()).digest()


def runs(positions: list[int]) -> list[int]:
    numbers: list[int] = []
    end = 0
    for position in positions:
        if numbers and position == end:
            numbers[-1] += 1
        else:
            numbers += [position - end, 1]
        end = position + 1
    return numbers


class Ledger:
    def __init__(self) -> None:
        self.entries: list[Json] = []
        self.lines: list[str] = []

    def add(self, subject: str, op: str, body: Json, actor: str = "alice") -> int:
        seq = len(self.entries)
        earlier = [entry["seq"] for entry in self.entries if entry["subject"] == subject]
        millis = f"{START_MS + 1000 * seq:012x}"
        entry = {
            "actor": actor,
            "body": body,
            "n": len(earlier) + 1,
            "nonce": "A" * 22,
            "op": op,
            "prev": digest(self.lines[-1]) if seq else "sha3-256:" + "0" * 64,
            "request_id": f"{millis[:8]}-{millis[8:]}-7000-8000-000000000000",
            "seq": seq,
            "subject": subject,
            "subject_prev": earlier[-1] if earlier else None,
            "tenant": "acme",
            "time": f"2026-05-14T10:00:{seq:02}.000000Z",
            "v": 1,
        }
        self.entries.append(entry)
        self.lines.append(canonical(entry))
        return seq

    def record(self, decision: str, kind: str, fields: Json, actor: str = "alice") -> int:
        schema = f"{kind}/1" if "." in kind else f"candor.{kind}/1"
        body = {"kind": kind, "record": fields, "request": digest(""), "schema": schema}
        return self.add(f"decision:{decision}", "record.add", body, actor)

    def stub(self, seq: int, declaration: int) -> Json:
        entry, line = self.entries[seq], self.lines[seq]
        stub = {
            "chain": b64(sha3(line.encode())),
            "expiry": declaration,
            "leaf": b64(leaf(line)),
            "v": 2,
        }
        if entry["op"] == "value.erase":
            stub |= {"erased": b64(untagged(entry["body"]["digest"])), "tenant": entry["tenant"]}
        return stub

    def padded(self, seq: int, declaration: int) -> str:
        stub = self.stub(seq, declaration) | {"pad": ""}
        return canonical(stub | {"pad": " " * (len(self.lines[seq]) - len(canonical(stub)))})

    def expiry_digest(self, positions: list[int]) -> str:
        running = bytes(32)
        for seq in positions:
            entry, line = self.entries[seq], self.lines[seq]
            erased = untagged(entry["body"]["digest"]) if entry["op"] == "value.erase" else b""
            hashes = untagged(entry["prev"]) + sha3(line.encode()) + leaf(line) + erased
            running = sha3(b"candor.expiry.v1" + running + seq.to_bytes(8, "big") + hashes)
        return "sha3-256:" + running.hex()

    def floor_ms(self, positions: list[int]) -> int:
        entries = [self.entries[seq] for seq in positions]
        ids = [entry["request_id"] for entry in entries if "request" in entry["body"]]
        return max(int(text.replace("-", "")[:12], 16) for text in ids)


def refused_stubs(stub: Json) -> dict[str, str]:
    return {
        "spaces after it": canonical(stub) + " ",
        "text in the padding": canonical(stub | {"pad": "loan-17"}),
        "another key": canonical(stub | {"subject": "decision:loan-17"}),
        "another version": canonical(stub | {"v": 3}),
        "a short hash": canonical(stub | {"leaf": b64(bytes(31))}),
        "a negative position": canonical(stub | {"expiry": -1}),
        "a digest without a tenant": canonical(stub | {"erased": b64(bytes(32))}),
        "a tenant without a digest": canonical(stub | {"tenant": "acme"}),
    }


def refused_records(declaration: Json, removal: Json) -> dict[str, Json]:
    first, second = declaration["counts"]
    records = {
        "no position": ("list", {"positions": []}),
        "a gap without a length": ("list", {"positions": [1, 1, 1]}),
        "an empty run": ("list", {"positions": [1, 1, 1, 0]}),
        "runs that touch": ("list", {"positions": [1, 1, 0, 1]}),
        "counts out of order": ("declaration", declaration | {"counts": [second, first]}),
        "a count twice": ("declaration", declaration | {"counts": [first, first]}),
        "no subject": ("declaration", declaration | {"counts": []}),
        "an unknown verdict": (
            "declaration",
            declaration | {"counts": [["m", "2026-05", "ok", 1]]},
        ),
        "no month": ("declaration", declaration | {"counts": [["m", "2026-13", "no", 1]]}),
        "too many subjects": (
            "declaration",
            declaration | {"counts": [first, ["risk", "2026-05", "yes", 2000]], "entries": 9999},
        ),
        "a null rule": ("declaration", declaration | {"rule": None}),
        "another field": ("removal", removal | {"person": "ann"}),
        "a floor beyond 48 bits": ("removal", removal | {"floor_ms": 1 << 48}),
    }
    return {
        name: {"kind": f"candor.expiry.{kind}", "record": canonical(record)}
        for name, (kind, record) in records.items()
    }


def main() -> None:
    ledger = Ledger()
    ledger.record("loan-16", "decision", {"model": "risk"})
    value = {"expire": True, "grace_days": 0, "rule": [{"days": 0, "name": "loans"}]}
    ledger.record(
        "candor.settings", "candor.setting", {"revision": 1, "section": "retention", "value": value}
    )
    confirmation = ledger.record(
        "candor.expiry.confirmations", "candor.expiry.confirmation", {"revision": 1}, "bob"
    )

    positions = [
        ledger.record("loan-17", "decision", {"model": "risk"}),
        ledger.record("loan-17", "review", {}),
    ]
    ledger.record("loan-18", "decision", {"model": "risk"})
    erasure = {
        "approver": "dpo",
        "digest": digest("prompt"),
        "reason": "retention:loans",
        "request": digest(""),
    }
    positions.append(ledger.add("decision:loan-17", "value.erase", erasure))
    for _ in range(2):
        ledger.record("loan-18", "review", {})
        positions.append(
            ledger.add(f"fingerprint:{digest('result')}", "cache.read_miss", {"reason": "absent"})
        )

    lists = [
        ledger.record("candor.expiry.lists", "candor.expiry.list", {"positions": runs(part)})
        for part in (positions[:3], positions[3:])
    ]
    declaration = {
        "counts": [["", "2026-05", "cached", 1], ["risk", "2026-05", "no", 1]],
        "digest": ledger.expiry_digest(positions),
        "entries": len(positions),
        "floor_ms": ledger.floor_ms(positions),
        "lists": runs(lists),
        "revision": 1,
        "rule": "loans",
    }
    declared = ledger.record("candor.expiry", "candor.expiry.declaration", declaration)
    removal = {"cases": 1, "entries": len(positions), "results": 1, "violations": 1}
    removal |= {"declaration": declared, "floor_ms": ledger.floor_ms(positions)}
    removed = ledger.record("candor.expiry", "candor.expiry.removal", removal)

    vectors = {
        "lines": ledger.lines,
        "confirmation": confirmation,
        "declaration": declared,
        "removal": removed,
        "stubs": [
            {
                "seq": seq,
                "stub": canonical(ledger.stub(seq, declared)),
                "padded": ledger.padded(seq, declared),
            }
            for seq in positions
        ],
        "refused_stubs": refused_stubs(ledger.stub(positions[0], declared)),
        "refused_records": refused_records(declaration, removal),
    }
    vector_file.write("expiry.json", json.dumps(vectors, indent=1) + "\n")


if __name__ == "__main__":
    main()
