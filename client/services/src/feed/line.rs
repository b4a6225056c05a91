//! The lines of the feed. They are the same in a file and in the bodies of OTLP records.

use anyhow::Context as _;
use candor_client::VerifiedCheckpoint;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::internal::expiry::Stub;
use candor_ledger::time::Micros;
use candor_ledger::tree::{Frontier, NodeHash, leaf_hash};
use serde_json::{Value, json};

pub(super) struct FeedLine {
    /// One JSON object, without LF.
    pub(super) text: String,
    pub(super) time: Micros,
    pub(super) kind: Kind,
}

pub(super) enum Kind {
    /// An entry, exactly as the ledger stores it.
    Entry {
        seq: Seq,
        leaf: NodeHash,
        json: Value,
    },
    /// The leaf hash of an entry that the token may not read, or that has expired.
    Hidden { seq: Seq, leaf: NodeHash },
    /// A signed checkpoint, directly after the last entry that it covers.
    Checkpoint(TreeSize),
    /// Entries that are not sent, and the tree of this size that stands in for them.
    Gap(TreeSize),
}

impl FeedLine {
    /// Reads a verified entry as plain JSON, so that entries of a newer format pass too.
    pub(super) fn entry(seq: Seq, bytes: &[u8]) -> anyhow::Result<Self> {
        let read = || {
            let text = str::from_utf8(bytes).ok()?;
            let json: Value = serde_json::from_str(text).ok()?;
            let time = Micros::parse(json.get("time")?.as_str()?).ok()?;
            if json.get("seq")? != seq.0 || text.contains(['\n', '\r']) {
                return None;
            }
            let leaf = leaf_hash(bytes);
            Some(Self {
                text: text.to_owned(),
                time,
                kind: Kind::Entry { seq, leaf, json },
            })
        };
        read().with_context(|| {
            format!("entry {seq} is signed but malformed: run `candor audit ledger`")
        })
    }

    pub(super) fn hidden(seq: Seq, leaf: NodeHash, time: Micros) -> Self {
        Self {
            text: json!({ "leaf": tagged(&leaf), "seq": seq.0 }).to_string(),
            time,
            kind: Kind::Hidden { seq, leaf },
        }
    }

    /// A hidden entry with its stub, by which a restore can follow the chain.
    pub(super) fn expired(seq: Seq, stub: &Stub, time: Micros) -> Self {
        let leaf = stub.leaf;
        let stub = String::from_utf8_lossy(&stub.encode()).into_owned();
        Self {
            text: json!({ "leaf": tagged(&leaf), "seq": seq.0, "stub": stub }).to_string(),
            time,
            kind: Kind::Hidden { seq, leaf },
        }
    }

    pub(super) fn checkpoint(verified: &VerifiedCheckpoint) -> Self {
        let checkpoint = verified.checkpoint();
        let json = json!({
            "checkpoint": verified.note().encode(),
            "origin": checkpoint.origin,
            "size": checkpoint.size.0,
            "time": checkpoint.sealed.to_string(),
        });
        Self {
            text: json.to_string(),
            time: checkpoint.sealed,
            kind: Kind::Checkpoint(checkpoint.size),
        }
    }

    /// Reports that the entries from `first` to the end of `tree` are not sent.
    pub(super) fn gap(origin: &str, first: Seq, tree: &Frontier, time: Micros) -> Self {
        let json = json!({
            "frontier": tree.nodes().iter().map(tagged).collect::<Vec<_>>(),
            "origin": origin,
            "size": tree.size().0,
            "skipped_from": first.0,
        });
        Self {
            text: json.to_string(),
            time,
            kind: Kind::Gap(tree.size()),
        }
    }

    /// Returns the position of an entry, readable or not.
    pub(super) fn seq(&self) -> Option<Seq> {
        match self.kind {
            Kind::Entry { seq, .. } | Kind::Hidden { seq, .. } => Some(seq),
            Kind::Checkpoint(_) | Kind::Gap(_) => None,
        }
    }
}

fn tagged(hash: &NodeHash) -> String {
    format!("sha-256:{}", hex::encode(hash.0))
}
