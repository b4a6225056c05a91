//! Parses checkpoints and receipts without the product's parser.

use base64::prelude::{BASE64_STANDARD, Engine as _};

use super::merkle::Hash;

/// The contents of a checkpoint note. `signatures` checks its signatures.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ParsedCheckpoint {
    /// The signed text.
    pub(super) text: String,
    pub(super) origin: String,
    pub(super) size: u64,
    pub(super) root: Hash,
    /// SHA3-256 of the last entry.
    pub(super) chain: Hash,
    pub(super) keyset: Hash,
    pub(super) sealed: String,
}

/// An entry with its proof.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ParsedReceipt {
    pub(super) entry: String,
    pub(super) index: u64,
    pub(super) path: Vec<Hash>,
    pub(super) note: String,
}

impl ParsedCheckpoint {
    pub(super) fn read(note: &str) -> Option<Self> {
        let (text, _) = note.split_once("\n\n").unwrap_or((note.trim_end(), ""));
        let mut lines = text.lines();
        let origin = lines.next()?;
        let size = lines.next()?;
        let root = lines.next()?;

        let mut next_line_after = |prefix: &str| lines.next()?.strip_prefix(prefix);
        next_line_after("candor 1")?;
        let chain = next_line_after("chain sha3-256 ")?;
        let keyset = next_line_after("keyset sha3-256 ")?;
        let sealed = next_line_after("sealed ")?.to_owned();
        if lines.next().is_some() {
            return None;
        }

        Some(Self {
            text: text.to_owned(),
            origin: origin.to_owned(),
            size: size.parse().ok()?,
            root: hash(root)?,
            chain: hash(chain)?,
            keyset: hash(keyset)?,
            sealed,
        })
    }
}

impl ParsedReceipt {
    pub(super) fn read(receipt: &str) -> Option<Self> {
        let (entry, rest) = receipt.split_once('\n')?;
        let rest = rest.strip_prefix("c2sp.org/tlog-proof@v1\nindex ")?;
        let (proof, note) = rest.split_once("\n\n")?;
        let mut lines = proof.lines();
        Some(Self {
            entry: entry.to_owned(),
            index: lines.next()?.parse().ok()?,
            path: lines.map(hash).collect::<Option<_>>()?,
            note: note.to_owned(),
        })
    }
}

fn hash(text: &str) -> Option<Hash> {
    BASE64_STANDARD.decode(text).ok()?.try_into().ok()
}
