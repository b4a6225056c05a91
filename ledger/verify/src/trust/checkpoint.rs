//! The checkpoint: what the log states about itself up to a seal, and who signed it.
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
//! The text is a pure function of the ledger: there is one text for a size. The note
//! around it holds three log signatures and, in id order, the cosignatures of nodes that computed
//! the text from their own files.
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

/// The signed statement about the ledger up to and with a seal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    /// Which log.
    pub origin: String,
    /// How many entries it covers; the last of them is the seal.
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

/// A text that is no checkpoint in its one spelling.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line} of the checkpoint: expected {want}")]
pub struct CheckpointError {
    /// From 1.
    pub line: usize,
    /// What belongs there.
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

    /// Reads the text form and nothing else.
    ///
    /// # Errors
    /// [`CheckpointError`] names the first line that differs from the form.
    pub fn parse(text: &str) -> Result<Self, CheckpointError> {
        let mut lines = Lines {
            rest: text,
            line: 0,
        };
        let origin = lines.next("an origin", |line| {
            let name = !line.is_empty() && !line.contains(char::is_control);
            name.then(|| line.to_owned())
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
    /// Which member.
    pub node: NodeId,
    /// The name on its lines, [`cosigner_name`].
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

    /// Checks one cosignature line of this member under a checkpoint text and returns its time in
    /// seconds since the Unix epoch.
    ///
    /// # Errors
    /// [`NoteError::BadSignature`], also for a line by another key.
    pub fn verify(&self, text: &str, line: &NoteSignature) -> Result<u64, NoteError> {
        let note = Note {
            text: text.to_owned(),
            signatures: vec![line.clone()],
        };
        if !self.names(line) {
            let (name, kind) = (line.name.clone(), KeyKind::Cosignature);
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

/// Puts a note together as the log writes it: log lines in suite order, node lines in id order.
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

/// A note that [`verify_note`] found good under one key set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifiedNote {
    /// What was signed.
    pub checkpoint: Checkpoint,
    /// The members whose cosignature verified, each once, ascending.
    pub vouched: Vec<NodeId>,
    /// When they say they signed: seconds since the Unix epoch by their own clocks.
    pub cosign_times: Vec<(NodeId, u64)>,
    /// Name and key id of lines by keys that the verifier was not given; nothing is known of them.
    pub unknown: Vec<(String, [u8; 4])>,
}

/// A note that must not be believed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoteError {
    /// A line by a key that the verifier knows does not verify.
    #[error("line {line} of the note, by `{name}` ({kind}), does not verify")]
    BadSignature {
        /// From 1, counted from the start of the note.
        line: usize,
        /// The key's name.
        name: String,
        /// What kind of signature it claims to be.
        kind: KeyKind,
    },
    /// The text is no checkpoint.
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    /// The text names another key set than the verifier's.
    #[error("the checkpoint uses key set `{got}`, not `{want}`")]
    KeySet {
        /// The verifier's, hex.
        want: String,
        /// The checkpoint's, hex.
        got: String,
    },
    /// One of the three log signatures is not there. There is no "two of three".
    #[error("the note has no `{algorithm}` signature by `{origin}`: all three are required")]
    Missing {
        /// The family that did not sign.
        algorithm: Algorithm,
        /// Who should have.
        origin: String,
    },
    /// The checkpoint is of another log.
    #[error("the checkpoint belongs to `{got}`, not to `{want}`")]
    Origin {
        /// The verifier's.
        want: String,
        /// The checkpoint's.
        got: String,
    },
    /// One key has two lines, equal or not.
    #[error("line {line} of the note is a second signature by `{name}` with the same key id")]
    Repeated {
        /// From 1, counted from the start of the note.
        line: usize,
        /// The key's name.
        name: String,
    },
}

/// Checks a note as a node or an auditor does who knows the log's keys and members.
///
/// All three log signatures must be there and verify under this one key set, which the text must
/// name. A line by a known key that fails, and a second line by any key, reject the note. Lines by
/// unknown keys are reported. Cosignatures count by member and by key, never by line.
///
/// Whether enough members vouched is the caller's question: compare with [`majority`].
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

/// The part of [`verify_note`] that depends on the members, for a note that these keys have signed.
#[doc(hidden)]
pub fn check_cosigners(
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
    let (mut nodes, mut counted_keys) = (BTreeMap::new(), BTreeSet::new());
    for (line, signature) in note.lines() {
        if keys.keys().iter().any(|key| key.names(signature)) {
            continue;
        }
        if let Some(cosigner) = cosigners.iter().find(|c| c.names(signature)) {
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
    /// The cosignatures made, by the cosigner's clock, more than `bound_ms` before the seal: such
    /// a clock was wrong, or such a seal was dated ahead. A sound bound is the log's `max_skew`
    /// and one second, cosignatures having no finer time.
    pub fn early(&self, bound_ms: u64) -> impl Iterator<Item = (NodeId, u64)> {
        let times = self.cosign_times.iter().copied();
        times.filter(move |(_, time)| is_early(*time, self.checkpoint.sealed, bound_ms))
    }
}

/// Whether a cosigner's time lies before the seal by more than the bound.
pub(crate) fn is_early(time_unix_s: u64, sealed: Micros, bound_ms: u64) -> bool {
    Micros::from_millis(time_unix_s.saturating_mul(1_000)).plus_millis(bound_ms) < sealed
}

/// Parses the text and checks whose it claims to be.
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

/// One line for each key: with two, verifiers that look at different ones would disagree.
fn refuse_repeated_lines(note: &Note) -> Result<(), NoteError> {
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
    // Missing ones first: the cheaper question, and the clearer answer.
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

/// Checks the line of a known key; `Some` is a cosignature's time.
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
    // A member whose bytes are no key can have signed nothing.
    let refused = || NoteError::BadSignature {
        line,
        name: cosigner.name.clone(),
        kind: KeyKind::Cosignature,
    };
    let key = VerifierKey::for_cosigner(&cosigner.name, &cosigner.key).map_err(|_| refused())?;
    check_line(note, line, signature, &key)?.ok_or_else(refused)
}

/// Reads a text line by line, each ended by LF.
struct Lines<'a> {
    rest: &'a str,
    line: usize,
}

impl<'a> Lines<'a> {
    fn next<T>(
        &mut self,
        want: &'static str,
        read: impl FnOnce(&'a str) -> Option<T>,
    ) -> Result<T, CheckpointError> {
        self.line += 1;
        let line = self.line;
        let wrong = || CheckpointError { line, want };
        let (content, rest) = self.rest.split_once('\n').ok_or_else(wrong)?;
        self.rest = rest;
        read(content).ok_or_else(wrong)
    }

    fn end(&self) -> Result<(), CheckpointError> {
        if self.rest.is_empty() {
            Ok(())
        } else {
            let line = self.line + 1;
            let want = "the end of the text";
            Err(CheckpointError { line, want })
        }
    }
}
