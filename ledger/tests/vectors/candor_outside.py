"""Checks what ties a checkpoint to parties outside the operator: heads, links and key rotations.

Written from ../../FORMAT.md with none of Candor's code. Time stamps are ignored, as the format
allows. What does not hold raises `Refused` with the code that FORMAT.md gives it.
"""

import base64
from typing import Any

from candor_entries import parse_entry
from candor_formats import (
    SUITE_1,
    Checkpoint,
    Key,
    Policy,
    is_consistent,
    keyset_id,
    leaf_hash,
    root_of,
    sha3,
    sha256,
    unbase64,
    want,
)

NO_PROOFS: dict[str, list[Any]] = {"heads": [], "links": [], "timestamps": []}

# An entry's line, its index, its inclusion path, and the note that the path leads to.
Receipt = tuple[bytes, int, list[bytes], bytes]


def tree_of(note: bytes) -> tuple[str, int, bytes]:
    """Returns the origin, size and root that a head or checkpoint states."""
    origin, size, root = note.decode().split("\n")[:3]
    return origin, int(size), unbase64(root, 32)


class History:
    """The trees that a file proves consistent with its checkpoint, and who cosigned them."""

    def __init__(self, note: bytes, outside: dict[str, list[Any]], policy: Policy) -> None:
        want(sorted(outside) == sorted(NO_PROOFS), "not-readable", "the keys of `outside`")
        self.policy = policy
        self.origin, self.size, self.root = tree_of(note)
        self.roots = {self.size: self.root}
        self.covered = dict.fromkeys(self.cosigners_of(note), self.size)
        for link in outside["links"]:
            self.link(link["size"], unbase64(link["root"], 32), link["path"])
        for head in outside["heads"]:
            self.add_head(head["note"].encode(), head["path"])

    def cosigners_of(self, note: bytes) -> set[str]:
        text, lines = Checkpoint.parts_of(note)
        handles = [(name, blob[:4]) for name, blob in lines]
        want(len(set(handles)) == len(handles), "signature-repeated", "two lines by one key")
        known = [(name, self.policy.cosigners[name]) for name in self.policy.witnesses]
        known += [("", key) for key in self.policy.head_keys]
        names = set()
        for line_name, blob in lines:
            for name, key in known:
                if (key.name, key.id) == (line_name, blob[:4]):
                    want(key.signed(text.encode(), blob[4:]), "signature-bad", line_name)
                    names.add(name)
        return names - {""}

    def add_head(self, note: bytes, path: list[str]) -> None:
        names = self.cosigners_of(note)
        if not names:
            return
        origin, size, root = tree_of(note)
        want(origin == self.origin, "note-foreign", "the origin of a head")
        self.link(size, root, path)
        for name in names:
            self.covered[name] = max(self.covered.get(name, 0), min(size, self.size))

    def link(self, size: int, root: bytes, path: list[str]) -> None:
        smaller, larger = sorted([(size, root), (self.size, self.root)])
        steps = [unbase64(step, 32) for step in path]
        holds = size > 0 and is_consistent(*smaller, *larger, steps)
        want(holds, "not-consistent", f"the tree of size {size}")
        self.roots[size] = root

    def is_witnessed(self, size: int) -> bool:
        names = {name for name, covered in self.covered.items() if covered >= size}
        return self.policy.witnessed is None or self.policy.met(self.policy.witnessed, names)

    def judge(self, needed: int) -> None:
        """Applies the policy's pins and witnesses to the first `needed` entries."""
        for (origin, size), root in self.policy.pins.items():
            if origin == self.origin:
                want(size != 1 or size in self.roots, "genesis-not-shown", "the pinned genesis")
                want(self.roots.get(size, root) == root, "history-rewritten", f"size {size}")
        want(self.is_witnessed(needed), "not-witnessed", f"the first {needed} entries")

    def follow_rotations(self, receipts: list[Receipt]) -> None:
        """Adds to the policy the key sets that these receipts hand over to, in order."""
        entries = [parse_entry(line) for line, *_ in receipts]
        seals = {
            sha3(line): entry["body"]["prev_seal"]
            for (line, *_), entry in zip(receipts, entries, strict=True)
            if entry["op"] == "ledger.seal"
        }
        for (line, index, path, note), entry in zip(receipts, entries, strict=True):
            if entry["op"] != "ledger.keys" or entry["seq"] != index:
                continue
            last = Checkpoint(note, self.policy)
            is_included = root_of(leaf_hash(line), index, last.size, path) == last.root
            is_first = index + 2 == last.size or (seals.get(last.chain, last.size) or 0) < index
            is_seen = self.roots.get(last.size) == last.root and self.is_witnessed(last.size)
            if is_included and is_first and (is_seen or self.policy.witnessed is None):
                self.rotate(last, entry["body"]["keys"])

    def rotate(self, last: Checkpoint, raw_keys: list[str]) -> None:
        keys = [
            log_key(last.origin, kind, raw)
            for (kind, _), raw in zip(SUITE_1, raw_keys, strict=True)
        ]
        new, retired = keyset_id(last.origin, 1, keys), self.policy.last_sizes
        is_revived = retired.get(new, last.size + 1) <= last.size
        if last.keyset not in retired and new != last.keyset and not is_revived:
            retired[last.keyset] = last.size
            self.policy.keysets[last.origin, new] = keys


def log_key(origin: str, kind: bytes, raw: str) -> Key:
    data = kind + unbase64(raw)
    key_id = sha256(origin.encode() + b"\n" + data)[:4].hex()
    return Key(f"{origin}+{key_id}+{base64.b64encode(data).decode()}")
