"""Verifies a feed from `ledger/FORMAT.md` alone, with none of Candor's code."""

from __future__ import annotations

import base64
import hashlib
import json

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey


def node(left: bytes, right: bytes) -> bytes:
    return hashlib.sha256(b"\x01" + left + right).digest()


def root(subtrees: list[tuple[int, bytes]]) -> bytes:
    """Returns the RFC 6962 root over consecutive complete subtrees, each a size and a hash."""
    if len(subtrees) == 1:
        return subtrees[0][1]
    total = sum(size for size, _ in subtrees)
    left, count = 1 << ((total - 1).bit_length() - 1), 0
    while left:
        left -= subtrees[count][0]
        count += 1
    return node(root(subtrees[:count]), root(subtrees[count:]))


def digest(tagged: str) -> bytes:
    return bytes.fromhex(tagged.removeprefix("sha-256:"))


def signed_tree(note: str, policy: str) -> tuple[int, bytes]:
    """Checks a checkpoint's Ed25519 signature against a trust policy. Returns size and root."""
    text, _, signatures = note.partition("\n\n")
    origin, size, signed_root = text.split("\n")[:3]
    # A verifier key is `name+id+base64(type || key)`, and type 1 is Ed25519.
    fields = [word.split("+", 2) for word in policy.split() if word.startswith(f"{origin}+")]
    keys = {bytes.fromhex(key_id): base64.b64decode(key) for _, key_id, key in fields}
    signature = base64.b64decode(signatures.split("\n")[0].split(" ")[2])
    key = keys[signature[:4]]
    assert key[0] == 1
    Ed25519PublicKey.from_public_bytes(key[1:]).verify(signature[4:], f"{text}\n".encode())
    return int(size), base64.b64decode(signed_root)


def verify(lines: list[str], policy: str) -> int:
    """Rebuilds the root of every checkpoint in a feed, and returns the last one's size.

    Every entry after the last reported gap must be there. Repeats must be identical.
    """
    leaves: dict[int, bytes] = {}
    start, frontier, size = 0, [], None
    for line in lines:
        item = json.loads(line)
        if "frontier" in item:
            start = item["size"]
            sizes = [1 << bit for bit in reversed(range(64)) if start >> bit & 1]
            frontier = list(zip(sizes, map(digest, item["frontier"]), strict=True))
        elif "checkpoint" in item:
            size, signed = signed_tree(item["checkpoint"], policy)
            assert root(frontier + [(1, leaves[seq]) for seq in range(start, size)]) == signed
        else:
            entry = hashlib.sha256(b"\x00" + line.encode()).digest()
            leaf = digest(item["leaf"]) if "leaf" in item else entry
            assert leaves.setdefault(item["seq"], leaf) == leaf
    assert size is not None, "the feed has no checkpoint"
    return size
