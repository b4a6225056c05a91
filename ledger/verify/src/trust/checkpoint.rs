//! Checkpoints: the log's statement about its state up to a seal, and the signatures over it.
//!
//! ```text
//! <origin>
//! <size>                        decimal; entry size-1 is a ledger.seal, so never 0
//! <base64 root>                 RFC 6962, SHA-256
//! candor 1
//! chain sha3-256 <base64>       of entry size-1
//! keyset sha3-256 <base64>      from the seal entry
//! sealed <time>                 of the seal entry
//! ```
//!
//! The text is a pure function of the ledger, so each size has exactly one. The enclosing note
//! holds three log signatures and, in id order, the cosignatures of nodes that computed the text
//! from their own files.
//!
//! Sources: c2sp.org/tlog-checkpoint v1.0.0, c2sp.org/tlog-cosignature v1.0.1 (type 0x04).

use std::collections::{BTreeMap, BTreeSet};

use crate::format::digest::ChainHash;
use crate::format::ids::{NodeId, TreeSize};
use crate::format::text::{base64, parse_base64_32, parse_decimal};
use crate::format::time::Micros;
use crate::tree::NodeHash;
use crate::trust::keyset::KeySet;
use crate::trust::note::{KeyKind, Note, NoteSignature, VerifierKey, key_id};
use crate::trust::signature::Algorithm;

/// The signed statement about the ledger up to and including a seal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    /// The log's name.
    pub origin: String,
    /// The number of entries covered; the last one is the seal.
    pub size: TreeSize,
    /// The Merkle root over them.
    pub root: NodeHash,
    /// The chain head: SHA3-256 of the seal entry.
    pub chain: ChainHash,
    /// The id of the key set that signs it, as the seal entry names it.
    pub keyset: [u8; 32],
    /// The time of the seal entry.
    pub sealed: Micros,
}

/// An error from parsing a checkpoint.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line} of the checkpoint: expected {want}")]
pub struct CheckpointError {
    /// The line number, from 1.
    pub line: usize,
    /// A description of the expected line.
    pub want: &'static str,
}

impl Checkpoint {
    /// The bytes that are signed; ends with LF.
    pub fn text(&self) -> String {
        format!(
            "{}\n{}\n{}\ncandor 1\nchain sha3-256 {}\nkeyset sha3-256 {}\nsealed {}\n",
            self.origin,
            self.size,
            base64(&self.root.0),
            base64(&self.chain.0),
            base64(&self.keyset),
            self.sealed
        )
    }

    /// Parses the canonical text form.
    ///
    /// # Errors
    /// [`CheckpointError`] names the first invalid line.
    pub fn parse(text: &str) -> Result<Self, CheckpointError> {
        let mut lines = Lines::new(text);
        let origin = lines.next("an origin", |line| {
            let is_name = !line.is_empty() && !line.contains(char::is_control);
            is_name.then(|| line.to_owned())
        })?;
        let size = lines.next("the size as a positive decimal number", |line| {
            parse_decimal(line).filter(|size| *size > 0).map(TreeSize)
        })?;
        let root = lines.next("a 32-byte root in base64", |line| {
            parse_base64_32(line).map(NodeHash)
        })?;
        lines.next("`candor 1`", |line| (line == "candor 1").then_some(()))?;

        let chain = lines.next("`chain sha3-256 <base64>`", |line| {
            parse_base64_32(line.strip_prefix("chain sha3-256 ")?).map(ChainHash)
        })?;
        let keyset = lines.next("`keyset sha3-256 <base64>`", |line| {
            parse_base64_32(line.strip_prefix("keyset sha3-256 ")?)
        })?;
        let sealed = lines.next("`sealed <time>`", |line| {
            Micros::parse(line.strip_prefix("sealed ")?).ok()
        })?;
        lines.end()?;

        Ok(Self {
            origin,
            size,
            root,
            chain,
            keyset,
            sealed,
        })
    }
}

/// A node's public cosigner key, as genesis or a `ledger.member` entry names it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CosignerPublic {
    /// The member's id.
    pub node: NodeId,
    /// The name on the node's signature lines; see [`cosigner_name`].
    pub name: String,
    /// Its raw Ed25519 key, which signs cosignatures and nothing else.
    pub key: [u8; 32],
}

impl CosignerPublic {
    /// The key of a member of the log with this origin.
    pub fn new(origin: &str, node: NodeId, key: [u8; 32]) -> Self {
        let name = cosigner_name(origin, node);
        Self { node, name, key }
    }

    /// Verifies this member's cosignature over a checkpoint text and returns its time in seconds
    /// since the Unix epoch.
    ///
    /// # Errors
    /// [`NoteError::BadSignature`], also for a line by another key.
    pub fn verify(&self, text: &str, line: &NoteSignature) -> Result<u64, NoteError> {
        let note = Note {
            text: text.to_owned(),
            signatures: vec![line.clone()],
        };
        if !self.names(line) {
            let name = line.name.clone();
            let kind = KeyKind::Cosignature;
            return Err(NoteError::BadSignature {
                line: 1,
                name,
                kind,
            });
        }

        check_cosignature(&note, 1, line, self)
    }

    /// Whether a line claims to be by this key.
    fn names(&self, line: &NoteSignature) -> bool {
        let kind = KeyKind::Cosignature.note_type();
        self.name == line.name && key_id(&self.name, kind, &self.key) == line.key_id
    }
}

/// `<origin>/node/<id>`: the name on a node's cosignature lines.
pub fn cosigner_name(origin: &str, node: NodeId) -> String {
    format!("{origin}/node/{node}")
}

/// The inverse of [`cosigner_name`].
pub fn parse_cosigner_name(name: &str) -> Option<(&str, NodeId)> {
    let (origin, id) = name.rsplit_once("/node/")?;
    Some((origin, NodeId(parse_decimal(id)?)))
}

/// The smallest number of members that is more than half of them.
pub fn majority(members: usize) -> usize {
    members / 2 + 1
}

/// Assembles a note in the log's order: log signatures in suite order, then cosignatures by node
/// id.
pub fn assemble_note(
    text: &str,
    log_lines: &[NoteSignature; 3],
    node_lines: &BTreeMap<NodeId, NoteSignature>,
) -> Note {
    Note {
        text: text.to_owned(),
        signatures: log_lines
            .iter()
            .chain(node_lines.values())
            .cloned()
            .collect(),
    }
}

/// A note that [`verify_note`] accepted under one key set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifiedNote {
    /// The signed checkpoint.
    pub checkpoint: Checkpoint,
    /// The members whose cosignatures verified, in ascending order without duplicates.
    pub vouched: Vec<NodeId>,
    /// The cosignatures' timestamps, in seconds since the Unix epoch by each node's own clock.
    pub cosign_times: Vec<(NodeId, u64)>,
    /// The name and key id of each signature by an unknown key. These are not verified.
    pub unknown: Vec<(String, [u8; 4])>,
}

/// The reason that a note was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoteError {
    /// A signature by a known key is invalid.
    #[error("line {line} of the note, by `{name}` ({kind}), does not verify")]
    BadSignature {
        /// The line number in the note, from 1.
        line: usize,
        /// The key's name.
        name: String,
        /// The claimed kind of signature.
        kind: KeyKind,
    },
    /// The text is not a valid checkpoint.
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    /// The text names a different key set than the verifier's.
    #[error("the checkpoint uses key set `{got}`, not `{want}`")]
    KeySet {
        /// The verifier's key set id, in hex.
        want: String,
        /// The checkpoint's key set id, in hex.
        got: String,
    },
    /// One of the three log signatures is missing. Two of three is never enough.
    #[error("the note has no `{algorithm}` signature by `{origin}`: all three are required")]
    Missing {
        /// The algorithm of the missing signature.
        algorithm: Algorithm,
        /// The expected signer.
        origin: String,
    },
    /// The checkpoint belongs to a different log.
    #[error("the checkpoint belongs to `{got}`, not to `{want}`")]
    Origin {
        /// The verifier's origin.
        want: String,
        /// The checkpoint's origin.
        got: String,
    },
    /// One key has two signature lines, whether or not they are equal.
    #[error("line {line} of the note is a second signature by `{name}` with the same key id")]
    Repeated {
        /// The line number in the note, from 1.
        line: usize,
        /// The key's name.
        name: String,
    },
}

/// Verifies a note, given the log's keys and members.
///
/// All three log signatures must be present and verify under this key set, which the text must
/// name. An invalid signature by a known key, or a second line by any key, rejects the note. Lines
/// by unknown keys are reported. Each member and each key counts at most once.
///
/// The caller must check that enough members cosigned; compare with [`majority`].
///
/// Cost: 0.55 ms, and 0.04 ms for each known cosigner.
///
/// # Errors
/// [`NoteError`] names the line.
pub fn verify_note(
    note: &Note,
    keys: &KeySet,
    cosigners: &[CosignerPublic],
) -> Result<VerifiedNote, NoteError> {
    let checkpoint = check_subject(note, keys)?;
    refuse_repeated_lines(note)?;
    check_log_lines(note, keys)?;
    check_cosigners(note, checkpoint, keys, cosigners)
}

/// Runs the part of [`verify_note`] that depends on the members. The note's log signatures must
/// already be verified.
pub(crate) fn check_cosigners(
    note: &Note,
    checkpoint: Checkpoint,
    keys: &KeySet,
    cosigners: &[CosignerPublic],
) -> Result<VerifiedNote, NoteError> {
    let mut verified = VerifiedNote {
        checkpoint,
        vouched: Vec::new(),
        cosign_times: Vec::new(),
        unknown: Vec::new(),
    };

    let mut nodes = BTreeMap::new();
    let mut counted_keys = BTreeSet::new();
    for (line, signature) in note.lines() {
        if keys.keys().iter().any(|key| key.names(signature)) {
            continue;
        }

        if let Some(cosigner) = cosigners.iter().find(|cosigner| cosigner.names(signature)) {
            let time = check_cosignature(note, line, signature, cosigner)?;
            if counted_keys.insert(cosigner.key) {
                nodes.entry(cosigner.node).or_insert(time);
            }
        } else {
            let name = signature.name.clone();
            verified.unknown.push((name, signature.key_id));
        }
    }

    verified.vouched = nodes.keys().copied().collect();
    verified.cosign_times = nodes.into_iter().collect();
    Ok(verified)
}

impl VerifiedNote {
    /// Returns the cosignatures dated more than `bound_ms` before the seal, which means that the
    /// cosigner's clock was wrong or the seal was postdated. A suitable bound is the log's
    /// `max_skew` plus one second, the resolution of cosignature timestamps.
    pub fn early(&self, bound_ms: u64) -> impl Iterator<Item = (NodeId, u64)> {
        let times = self.cosign_times.iter().copied();
        times.filter(move |(_, time)| is_early(*time, self.checkpoint.sealed, bound_ms))
    }
}

/// Returns whether a cosignature's time precedes the seal by more than the bound.
pub(crate) fn is_early(time_unix_s: u64, sealed: Micros, bound_ms: u64) -> bool {
    Micros::from_millis(time_unix_s.saturating_mul(1_000)).plus_millis(bound_ms) < sealed
}

/// Parses the text and checks its origin and key set.
fn check_subject(note: &Note, keys: &KeySet) -> Result<Checkpoint, NoteError> {
    let checkpoint = Checkpoint::parse(&note.text)?;
    if checkpoint.origin != keys.origin() {
        return Err(NoteError::Origin {
            want: keys.origin().to_owned(),
            got: checkpoint.origin,
        });
    }
    if checkpoint.keyset != keys.id() {
        return Err(NoteError::KeySet {
            want: hex::encode(keys.id()),
            got: hex::encode(checkpoint.keyset),
        });
    }
    Ok(checkpoint)
}

/// Allows one line per key. With two, verifiers that pick different lines could disagree.
pub(super) fn refuse_repeated_lines(note: &Note) -> Result<(), NoteError> {
    let mut seen = BTreeSet::new();
    for (line, signature) in note.lines() {
        if !seen.insert((&signature.name, signature.key_id)) {
            let name = signature.name.clone();
            return Err(NoteError::Repeated { line, name });
        }
    }
    Ok(())
}

fn check_log_lines(note: &Note, keys: &KeySet) -> Result<(), NoteError> {
    // Look for missing signatures first: that is cheaper and gives a clearer error.
    for key in keys.keys() {
        if !note.signatures.iter().any(|line| key.names(line)) {
            return Err(NoteError::Missing {
                algorithm: key.kind().algorithm(),
                origin: keys.origin().to_owned(),
            });
        }
    }

    for (line, signature) in note.lines() {
        if let Some(key) = keys.keys().iter().find(|key| key.names(signature)) {
            check_line(note, line, signature, key)?;
        }
    }
    Ok(())
}

/// Verifies a known key's signature line, and returns the timestamp if it is a cosignature.
pub(crate) fn check_line(
    note: &Note,
    line: usize,
    signature: &NoteSignature,
    key: &VerifierKey,
) -> Result<Option<u64>, NoteError> {
    let verified = key.verify(&note.text, &signature.blob);
    verified.map_err(|_| NoteError::BadSignature {
        line,
        name: key.name().to_owned(),
        kind: key.kind(),
    })
}

fn check_cosignature(
    note: &Note,
    line: usize,
    signature: &NoteSignature,
    cosigner: &CosignerPublic,
) -> Result<u64, NoteError> {
    // A member with an invalid key cannot have signed anything.
    let bad_signature = || NoteError::BadSignature {
        line,
        name: cosigner.name.clone(),
        kind: KeyKind::Cosignature,
    };
    let key =
        VerifierKey::for_cosigner(&cosigner.name, &cosigner.key).map_err(|_| bad_signature())?;
    check_line(note, line, signature, &key)?.ok_or_else(bad_signature)
}

/// A reader of LF-terminated lines.
pub(super) struct Lines<'a> {
    rest: &'a str,
    line: usize,
}

impl<'a> Lines<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        Self {
            rest: text,
            line: 0,
        }
    }

    pub(super) fn next<T>(
        &mut self,
        want: &'static str,
        read: impl FnOnce(&'a str) -> Option<T>,
    ) -> Result<T, CheckpointError> {
        self.line += 1;
        let line = self.line;
        let invalid = || CheckpointError { line, want };
        let (content, rest) = self.rest.split_once('\n').ok_or_else(invalid)?;
        self.rest = rest;
        read(content).ok_or_else(invalid)
    }

    pub(super) fn end(&self) -> Result<(), CheckpointError> {
        if self.rest.is_empty() {
            Ok(())
        } else {
            let line = self.line + 1;
            let want = "the end of the text";
            Err(CheckpointError { line, want })
        }
    }
}
