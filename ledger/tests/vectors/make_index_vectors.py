"""Writes index.json: a small ledger with its names, leaves, runs and proofs.

Written from FORMAT.md with the standard library alone. The entries have their form and are
chained, but do not follow the rules, which the index does not read.
"""

import base64
import hashlib
import json
import re
from typing import Any

import vector_file

Json = dict[str, Any]
KEYED = "hmac-sha3-256:"


def sha256(data: bytes) -> bytes:
    return hashlib.sha256(data).digest()


def digest(text: str) -> str:
    return "sha3-256:" + hashlib.sha3_256(text.encode()).hexdigest()


def b64(data: bytes) -> str:
    return base64.b64encode(data).decode()


def escape(part: str) -> str:
    return part.replace("%", "%25").replace("/", "%2F")


def unescape(part: str) -> str:
    return part.replace("%2F", "/").replace("%25", "%")


def names_of(entry: Json) -> list[tuple[str, str]]:
    found: set[tuple[str, str]] = set()

    def model(name: str | None, version: str | None) -> None:
        if name:
            found.add(("model", escape(name)))
            if version:
                found.add(("model", f"{escape(name)}/{escape(version)}"))

    def shared(fields: Json) -> None:
        if person := fields.get("person"):
            found.add(
                ("keyed-person" if person.startswith(KEYED) else "person", person)
            )
        if trace := fields.get("trace_id"):
            found.add(("trace", trace))

    if entry["tenant"] in ("", "_anchor", "_cluster"):
        return []
    kind, _, rest = entry["subject"].partition(":")
    if kind == "decision":
        found.add(("decision", unescape(rest)))
    elif kind == "fingerprint":
        found.add(("fingerprint", rest[-64:]))
    elif kind == "model":
        name, version = rest.split("/")
        model(unescape(name), unescape(version))
    body = entry["body"]
    if entry["op"] == "record.add":
        fields = {
            key: value
            for key, value in body["record"].items()
            if isinstance(value, str) and re.fullmatch("[!-~]{1,200}", value)
        }
        shared(fields)
        pattern = "(?:(?:fingerprint:)?sha3-256:)?([0-9a-f]{64})"
        if match := re.fullmatch(pattern, fields.get("fingerprint", "")):
            found.add(("fingerprint", match[1]))
        model(fields.get("model"), fields.get("model_version"))
        model(fields.get("model"), fields.get("observed_model"))
        model(fields.get("observed_model"), None)
    elif entry["op"] == "cache.write":
        shared(body)
        model(body.get("model_name"), body["model_version"])
        if "decision" in body:
            found.add(("decision", body["decision"]))
    elif entry["op"] == "model.supersede":
        model(body["to"]["name"], body["to"]["version"])
    return sorted(found)


def hashed(label: str, *texts: str) -> bytes:
    parts = [len(text).to_bytes(4, "big") + text.encode() for text in texts]
    return sha256(label.encode() + b"".join(parts))


def group_of(tenant: str, by: str) -> bytes:
    return hashed("candor.index.group.v1", tenant, by)[:8]


def leaf_of(tenant: str, by: str, name: str, seq: int) -> bytes:
    key = hashed("candor.index.v1", tenant, by, name)
    return group_of(tenant, by) + key + seq.to_bytes(8, "big")


def leaves_of(entries: list[Json]) -> list[bytes]:
    leaves = {
        leaf_of(entry["tenant"], by, name, entry["seq"])
        for entry in entries
        for by, name in names_of(entry)
    }
    guards = {leaf[:8] + fill * 40 for leaf in leaves for fill in (b"\x00", b"\xff")}
    return sorted(leaves | guards)


def split(size: int) -> int:
    return 1 << ((size - 1).bit_length() - 1)


def root_of(leaves: list[bytes]) -> bytes:
    if len(leaves) < 2:
        return sha256(b"\x00" + leaves[0] if leaves else b"")
    k = split(len(leaves))
    return sha256(b"\x01" + root_of(leaves[:k]) + root_of(leaves[k:]))


def consistency(old: int, leaves: list[bytes], whole: bool) -> list[bytes]:
    """SUBPROOF of RFC 6962 section 2.1.2."""
    if old == len(leaves):
        return [] if whole else [root_of(leaves)]
    k = split(len(leaves))
    if old <= k:
        return [*consistency(old, leaves[:k], whole), root_of(leaves[k:])]
    return [*consistency(old - k, leaves[k:], False), root_of(leaves[:k])]


def slice_of(leaves: list[bytes], tenant: str, by: str, name: str, to: int) -> Json:
    low, high = leaf_of(tenant, by, name, 0), leaf_of(tenant, by, name, to)
    if name == "*":
        low, high = low[:8] + b"\x00" * 40, low[:8] + b"\xff" * 40
    start = max(sum(leaf < low for leaf in leaves) - 1, 0)
    end = min(sum(leaf <= high for leaf in leaves) + 1, len(leaves))
    frontier, at = [], 0
    for bit in reversed(range(start.bit_length())):
        if start >> bit & 1:
            frontier.append(root_of(leaves[at : at + (1 << bit)]))
            at += 1 << bit
    return {
        "tenant": tenant,
        "by": by,
        "name": name,
        "matches": [
            int.from_bytes(leaf[40:], "big") for leaf in leaves if low <= leaf <= high
        ],
        "start": start,
        "leaves": b64(b"".join(leaves[start:end])),
        "frontier": [b64(node) for node in frontier],
        "path": [b64(node) for node in consistency(end, leaves, True)],
    }


class Ledger:
    def __init__(self) -> None:
        self.entries: list[Json] = []
        self.lines: list[str] = []

    def add(self, tenant: str, subject: str, op: str, body: Json) -> None:
        seq = len(self.entries)
        entry = {
            "actor": "alice" if tenant else "log",
            "body": body,
            "n": 1,
            "nonce": "A" * 22,
            "op": op,
            "prev": digest(self.lines[-1]) if seq else "sha3-256:" + "0" * 64,
            "request_id": "017f22e2-79b0-7cc3-98c4-dc0c0c07398f" if tenant else None,
            "seq": seq,
            "subject": subject,
            "subject_prev": None,
            "tenant": tenant,
            "time": f"2026-05-14T10:00:{seq:02}.000000Z",
            "v": 1,
        }
        self.entries.append(entry)
        self.lines.append(json.dumps(entry, sort_keys=True, separators=(",", ":")))

    def record(self, tenant: str, subject: str, kind: str, fields: Json) -> None:
        schema = f"{kind}/1" if "." in kind else f"candor.{kind}/1"
        body = {"kind": kind, "record": fields, "request": digest(""), "schema": schema}
        self.add(tenant, subject, "record.add", body)

    def seal(self) -> None:
        self.add(
            "", "ledger", "ledger.seal", {"keyset": digest("keys"), "prev_seal": None}
        )

    def run(self, first: int) -> Json:
        """Seals, and records the run from `first` to that seal."""
        self.seal()
        leaves, last = leaves_of(self.entries[first:]), self.entries[-1]
        run = {
            "from": first,
            "leaves": len(leaves),
            "root": b64(root_of(leaves)),
            "to": last["seq"],
            "until": last["time"],
        }
        self.record("_anchor", "decision:index", "candor.index", run)
        return run


def main() -> None:
    ann, keyed, result = digest("ann"), "hmac-" + digest("key ann"), digest("result")
    request = {"request": digest("")}
    write = request | {
        "hardware_class": "cpu",
        "media_type": "text/plain",
        "model_version": "2",
        "output_hash": digest("output"),
        "output_len": 6,
        "parameters": "{}",
        "ttl_ms": 1000,
        "version": 1,
    }
    exact = {
        "model_name": "org/llm",
        "pattern": "exact",
        "prompt_hash": digest("prompt"),
    }
    exact |= {"system_prompt_hash": "", "temperature": "0", "top_p": ""}
    exact |= {"decision": "a/b", "person": ann, "trace_id": "t1"}
    ledger = Ledger()
    runs = [ledger.run(0)]
    fields = {"model": "risk", "model_version": "4%", "person": ann, "trace_id": "t1"}
    ledger.record("acme", "decision:a%2Fb", "decision", fields)
    ledger.record("other", "decision:a%2Fb", "decision", fields | {"person": keyed})
    ledger.record("acme", "decision:odd", "decision", {"model": "a b", "person": 7})
    ledger.record("acme", "model:org%2Fllm/2", "model", {"model": "org/llm"})
    ledger.record("_cluster", "decision:trail", "cluster_event", {"event": "ledger_read"})
    runs.append(ledger.run(1))
    fields = {
        "fingerprint": result,
        "model": "gpt",
        "observed_model": "gpt-2026",
        "person": ann,
    }
    ledger.record("acme", "decision:call", "inference", fields)
    ledger.add("acme", f"fingerprint:{result}", "cache.write", write | exact)
    other = {"computation_type": "sum", "pattern": "result-only"}
    ledger.add("acme", f"fingerprint:{digest('sum')}", "cache.write", write | other)
    ledger.add("acme", f"fingerprint:{result}", "cache.read_miss", {"reason": "absent"})
    models = {
        "from": {"name": "org/llm", "version": "2"},
        "to": {"name": "llm", "version": "3"},
    }
    ledger.add(
        "acme",
        "model:org%2Fllm/2",
        "model.supersede",
        request | models | {"reason": "new"},
    )
    ledger.record(
        "acme", "decision:index", "candor.index", {"root": "not of the anchor"}
    )
    runs.append(ledger.run(0))

    last = runs[-1]["to"]
    leaves = leaves_of(ledger.entries[: last + 1])
    queries = [
        ("acme", "person", ann),
        ("acme", "person", digest("nobody")),
        ("acme", "keyed-person", "*"),
        ("acme", "decision", "a/b"),
        ("acme", "fingerprint", result[-64:]),
        ("acme", "model", "gpt/gpt-2026"),
        ("other", "keyed-person", keyed),
        ("absent", "trace", "t1"),
    ]
    vectors = {
        "entries": [
            {"line": line, "names": [" ".join(name) for name in names_of(entry)]}
            for entry, line in zip(ledger.entries, ledger.lines, strict=True)
        ],
        "runs": runs,
        "leaves_of_the_last_run": [leaf.hex() for leaf in leaves],
        "slices_of_the_last_run": [slice_of(leaves, *query, last) for query in queries],
    }
    vector_file.write("index.json", json.dumps(vectors, indent=1) + "\n")


if __name__ == "__main__":
    main()
