//! The line that takes the place of an expired entry.
//!
//! A stub only states its hashes. It proves nothing until its expiry accounts for it, so receipts
//! and evidence never accept one, and an export counts it as hidden.

use crate::entry::{Body, ENTRY_LEN_MAX, Entry};
use crate::format::canonical::{self, Object, Value};
use crate::format::digest::{ChainHash, sha3_256_parts};
use crate::format::fingerprint::name_problem;
use crate::format::ids::Seq;
use crate::format::text::{base64, parse_base64_32};
use crate::tree::{NodeHash, leaf_hash};

/// The start of every stub, and of no entry.
const START: &[u8] = b"{\"chain\":\"";

/// The value of `v`. Verifiers that know only entries say that they could not check it.
const VERSION: u32 = 2;

/// The bytes that an empty `pad` adds.
const PAD_LEN_MIN: usize = "\"pad\":\"\",".len();

/// What remains of an expired entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stub {
    /// The entry's leaf hash.
    pub leaf: NodeHash,
    /// The head of the chain after the entry.
    pub chain: ChainHash,
    /// The position of the declaration.
    pub expiry: Seq,
    /// The tenant and the digest, if the entry was a `value.erase`.
    pub erased: Option<(String, [u8; 32])>,
}

impl Stub {
    /// Makes the stub of an entry, whose bytes are `line`.
    pub fn of(entry: &Entry, line: &[u8], expiry: Seq) -> Self {
        let erased = match &entry.body {
            Body::Erase(erase) => Some((entry.tenant.clone(), erase.digest)),
            _ => None,
        };
        Self {
            leaf: leaf_hash(line),
            chain: ChainHash::of(line),
            expiry,
            erased,
        }
    }

    /// Parses a stub, padded or not. Returns `None` for any other line, and at once for an entry.
    pub fn parse(line: &[u8]) -> Option<Self> {
        if !line.starts_with(START) || line.len() > ENTRY_LEN_MAX {
            return None;
        }
        let Ok(Value::Object(mut object)) = canonical::parse_canonical(line) else {
            return None;
        };
        if let Some(pad) = object.remove("pad")
            && pad.as_str()?.bytes().any(|byte| byte != b' ')
        {
            return None;
        }

        let hash = |key| parse_base64_32(object.get(key)?.as_str()?);
        let tenant = object.get("tenant").and_then(Value::as_str);
        let tenant = tenant.filter(|name| name_problem(name).is_none());
        let stub = Self {
            leaf: NodeHash(hash("leaf")?),
            chain: ChainHash(hash("chain")?),
            expiry: Seq(object.get("expiry")?.as_u64()?),
            erased: tenant.map(str::to_owned).zip(hash("erased")),
        };

        // The round trip exposes every other key or value.
        (stub.to_object() == object).then_some(stub)
    }

    /// Returns the canonical bytes, without a line feed.
    pub fn encode(&self) -> Vec<u8> {
        self.to_object().to_text().into_bytes()
    }

    /// Returns canonical bytes of exactly this length, to overwrite a line in place. Every entry is
    /// long enough for its own stub.
    pub fn encode_padded(&self, len: usize) -> Option<Vec<u8>> {
        let spaces = len.checked_sub(self.encode().len() + PAD_LEN_MIN)?;
        let pad = Value::from(" ".repeat(spaces));
        let padded = self.to_object().with("pad", Some(pad));
        Some(padded.to_text().into_bytes())
    }

    /// Returns an expiry's digest after this stub. The digest starts as 32 zero bytes, and `prev` is
    /// the head of the chain before the position `seq`.
    pub fn extend_digest(&self, digest: &[u8; 32], seq: Seq, prev: ChainHash) -> [u8; 32] {
        let erased = self.erased.as_ref().map(|(_, erased)| erased.as_slice());
        sha3_256_parts(&[
            b"candor.expiry.v1",
            digest,
            &seq.0.to_be_bytes(),
            &prev.0,
            &self.chain.0,
            &self.leaf.0,
            erased.unwrap_or_default(),
        ])
    }

    fn to_object(&self) -> Object {
        let erased = self.erased.as_ref();
        Object::from([
            ("chain", base64(&self.chain.0).into()),
            ("expiry", Value::number(self.expiry.0)),
            ("leaf", base64(&self.leaf.0).into()),
            ("v", VERSION.into()),
        ])
        .with("erased", erased.map(|(_, digest)| base64(digest).into()))
        .with("tenant", erased.map(|(tenant, _)| tenant.as_str().into()))
    }
}

/// Returns the leaf hash and the chain hash at the position of a stored line, entry or stub.
pub fn hashes_of(line: &[u8]) -> (NodeHash, ChainHash) {
    match Stub::parse(line) {
        Some(stub) => (stub.leaf, stub.chain),
        None => (leaf_hash(line), ChainHash::of(line)),
    }
}

/// Like [`hashes_of`], for the leaf hash alone.
pub fn leaf_of(line: &[u8]) -> NodeHash {
    Stub::parse(line).map_or_else(|| leaf_hash(line), |stub| stub.leaf)
}
