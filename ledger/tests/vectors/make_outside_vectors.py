#!/usr/bin/env python3
"""Writes outside.json: heads, cosignatures and consistency paths for the checkpoint in note.json,
the verdict for each under a policy of version 2, and an Ed25519 signature that must be refused.

Everything is computed from FORMAT.md with hashlib and `cryptography`, from fixed seeds.

    python3 make_outside_vectors.py            # writes outside.json beside this file
    python3 make_outside_vectors.py --check    # compares instead
"""

import base64
import hashlib
import json
import pathlib
from typing import Any

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from vector_file import write

NOTE = json.loads(pathlib.Path(__file__).with_name("note.json").read_text("utf-8"))
ORIGIN, SIZE = NOTE["origin"], NOTE["size"]
TIME = 1_747_217_000

# The lines of note.json's tree, and seven more.
LEDGER = [b'{"seq":%d,"v":1}' % seq for seq in range(20)]
LEDGER[12] = b'{"keyset":"sha3-256:%s","seq":12,"v":1}' % NOTE["keyset"].encode()
FORK = [*LEDGER[:4], b'{"seq":4,"v":"forged"}', *LEDGER[5:]]

Json = dict[str, Any]


def b64(data: bytes) -> str:
    return base64.b64encode(data).decode()


def split(count: int) -> int:
    return 1 << (count - 1).bit_length() - 1


def root(lines: list[bytes]) -> bytes:
    if len(lines) == 1:
        return hashlib.sha256(b"\x00" + lines[0]).digest()
    k = split(len(lines))
    return hashlib.sha256(b"\x01" + root(lines[:k]) + root(lines[k:])).digest()


def subproof(old: int, lines: list[bytes], is_whole: bool) -> list[bytes]:
    """RFC 6962 section 2.1.2."""
    if old == len(lines):
        return [] if is_whole else [root(lines)]
    k = split(len(lines))
    if old <= k:
        return [*subproof(old, lines[:k], is_whole), root(lines[k:])]
    return [*subproof(old - k, lines[k:], False), root(lines[:k])]


def path(size: int) -> list[str]:
    """The path between the tree of this size and the checkpoint, from the smaller to the larger."""
    return [b64(step) for step in subproof(min(size, SIZE), LEDGER[: max(size, SIZE)], True)]


class Key:
    def __init__(self, name: str, kind: bytes) -> None:
        self.name = name
        self.seed = hashlib.sha256(b"candor outside vectors: " + name.encode()).digest()
        self.secret = Ed25519PrivateKey.from_private_bytes(self.seed)
        typed = kind + self.secret.public_key().public_bytes_raw()
        self.id = hashlib.sha256(name.encode() + b"\n" + typed).digest()[:4]
        self.vkey = f"{name}+{self.id.hex()}+{b64(typed)}"

    def file(self, header: str) -> str:
        return f"{header}\nname {self.name}\nsecret ed25519 {b64(self.seed)}\n"

    def line(self, blob: bytes) -> str:
        return f"\u2014 {self.name} {b64(self.id + blob)}\n"

    def cosign(self, text: str, time: int) -> str:
        signature = self.secret.sign(f"cosignature/v1\ntime {time}\n{text}".encode())
        return self.line(time.to_bytes(8, "big") + signature)


HEAD_KEY = Key(ORIGIN, b"\x01")
A, B, C, STRANGER = (Key(f"{name}.example/witness", b"\x04") for name in "abcd")


def head(size: int, times: dict[Key, int], lines: list[bytes] = LEDGER) -> Json:
    text = f"{ORIGIN}\n{size}\n{b64(root(lines[:size]))}\n"
    note = text + "\n" + HEAD_KEY.line(HEAD_KEY.secret.sign(text.encode()))
    note += "".join(key.cosign(text, TIME + later) for key, later in times.items())
    return {"note": note, "path": path(size)}


def link(size: int, lines: list[bytes] = LEDGER) -> Json:
    return {"path": path(size), "root": b64(root(lines[:size])), "size": size}


def case(
    name: str, heads: list[Json], links: list[Json] | None = None, **verdict: int | str
) -> Json:
    """`finding` is the first finding's code. `by` is the time bound, in seconds since 1970."""
    outside = {"heads": heads, "links": [link(1)] if links is None else links, "timestamps": []}
    return {"name": name, "outside": outside, "needed": SIZE} | verdict


def cases() -> list[Json]:
    both = {A: 0, B: 30}
    changed = head(SIZE, both)
    changed["note"] = changed["note"].replace("\n13\n", "\n14\n")
    twice = head(SIZE, {A: 0})
    twice["note"] += A.cosign(twice["note"].split("\n\n")[0] + "\n", TIME + 1)
    other_genesis = link(1) | {"root": b64(root([b"another genesis"]))}
    return [
        case("the checkpoint's own head", [head(SIZE, both)], witnessed=SIZE, by=TIME + 31),
        case("a newer head", [head(20, both)], witnessed=SIZE, by=TIME + 31),
        case("an older head that is enough", [head(7, both)], needed=7, witnessed=7, by=TIME + 31),
        case("an older head", [head(7, both)], needed=8, finding="not-witnessed"),
        case(
            "two witnesses on different heads",
            [head(20, {A: 5}), head(9, {C: 0})],
            needed=9,
            witnessed=9,
            by=TIME + 6,
        ),
        case(
            "one witness with an early clock",
            [head(SIZE, {A: -9_000_000, B: 30, C: 60})],
            witnessed=SIZE,
            by=TIME + 31,
        ),
        case("no head", [], finding="not-witnessed"),
        case("one witness twice", [head(SIZE, {A: 0}), head(20, {A: 9})], finding="not-witnessed"),
        case("a stranger", [head(SIZE, {A: 0, STRANGER: 0})], finding="not-witnessed"),
        case("two lines of one key", [twice], finding="signature-repeated"),
        case("a changed head", [changed], finding="signature-bad"),
        case("the head of a fork", [head(20, both, FORK)], finding="not-consistent"),
        case("no link to the genesis", [head(SIZE, both)], [], finding="genesis-not-shown"),
        case("a false link", [head(SIZE, both)], [other_genesis], finding="not-consistent"),
    ]


def policy() -> str:
    lines = ["candor-policy v2", f"keyset {ORIGIN} 1 {' '.join(NOTE['vkeys'])} until {SIZE}"]
    lines += [f"head {HEAD_KEY.vkey}"]
    lines += [f"node n{node['node']} {node['vkey']}" for node in NOTE["nodes"]]
    lines += [f"witness a {A.vkey} https://a.example", f"witness b {B.vkey}", f"checker c {C.vkey}"]
    lines += ["group nodes 2 n1 n2 n3", "group outside 2 a b c", "quorum nodes"]
    lines += ["witnessed outside", f"tsa example {b64(b'the bytes of a certificate')}"]
    lines += [f"pin {ORIGIN} 1 {b64(root(LEDGER[:1]))}"]
    return "\n".join(lines) + "\n"


# Enough of RFC 8032 section 5.1 to make a signature that no library would.
PRIME, ORDER = 2**255 - 19, 2**252 + 27742317777372353535851937790883648493
D = -121665 * pow(121666, -1, PRIME)
BASE = (
    15112221349535400772501151409588531511454012693041857206046113283949847762202,
    4 * pow(5, -1, PRIME) % PRIME,
)
Point = tuple[int, int]


def add(first: Point, second: Point) -> Point:
    (x1, y1), (x2, y2) = first, second
    t = D * x1 * x2 * y1 * y2
    x, y = (x1 * y2 + x2 * y1) * pow(1 + t, -1, PRIME), (y1 * y2 + x1 * x2) * pow(1 - t, -1, PRIME)
    return x % PRIME, y % PRIME


def multiple(count: int, point: Point) -> Point:
    result = (0, 1)
    for bit in bin(count)[2:]:
        result = add(result, result)
        if bit == "1":
            result = add(result, point)
    return result


def cofactor() -> Json:
    """Two signatures that differ only by a point of order 2 in R. The equation with the cofactor
    accepts both."""
    message, key = b"candor", A.secret.public_key()
    public = key.public_bytes_raw()
    scalar = int.from_bytes(hashlib.sha512(A.seed).digest()[:32], "little") & 2**254 - 8 | 2**254
    nonce = int.from_bytes(hashlib.sha512(message).digest(), "little") % ORDER

    def sign(torsion: Point) -> bytes:
        x, y = r = add(multiple(nonce, BASE), torsion)
        encoded = (y | (x & 1) << 255).to_bytes(32, "little")
        k = int.from_bytes(hashlib.sha512(encoded + public + message).digest(), "little") % ORDER
        s = (nonce + k * scalar) % ORDER
        assert multiple(8 * s, BASE) == multiple(8, add(r, multiple(k * scalar, BASE)))
        return encoded + s.to_bytes(32, "little")

    valid, refused = sign((0, 1)), sign((0, PRIME - 1))
    key.verify(valid, message)
    try:
        key.verify(refused, message)
    except InvalidSignature:
        parts = {"public_key": public, "message": message, "valid": valid, "refused": refused}
        return {name: part.hex() for name, part in parts.items()}
    raise AssertionError("OpenSSL accepted a signature with a torsion part")


def main() -> None:
    assert root(LEDGER[:SIZE]).hex() == NOTE["root"]
    vectors = {
        "head_key": HEAD_KEY.file("candor-head-key v1"),
        "witness_key": A.file("candor-witness-key v1"),
        "cosigned_at": TIME,
        "head": head(SIZE, {A: 0})["note"],
        "policy": policy(),
        "cases": cases(),
        "cofactor": cofactor(),
    }
    write("outside.json", json.dumps(vectors, indent=1, ensure_ascii=False) + "\n")


if __name__ == "__main__":
    main()
