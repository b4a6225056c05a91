//! Evidence: one JSON file with everything needed to verify its claims.
//!
//! ```text
//! { "format": "candor.evidence.v1", "origin": .., "tenant": .., "subject": .., "size": S,
//!   "notes":   [ "<whole checkpoint note>", .. ],
//!   "entries": [ { "index": seq, "line": "<entry>", "note": <position in notes>, "path": ["<base64>", ..] }, .. ],
//!   "values":  [ { "base64": "..", "output_hash": "sha3-256:<hex>" }, .. ],
//!   "claims":  [ { "args": {..}, "type": ".." }, .. ] }
//! ```
//!
//! A file states claims, never verdicts: the verifier gives a verdict for each claim. No key in the
//! file is trusted. The file holds no tlog-proof text; that can be rebuilt from the index, path and
//! note.
//!
//! Parsing is strict ([`crate::format::canonical`]): exactly these keys, canonical base64, entries
//! in ascending index order, and no duplicate note, value or claim. Whitespace and key order are
//! free, so a file survives reformatting; [`Evidence::render`] writes the canonical form.

use crate::entry::Subject;
use crate::format::canonical::{JsonError, Object, Value};
use crate::format::digest::{TaggedDigest, sha3_256};
use crate::format::ids::{Seq, TreeSize};
use crate::format::text::base64;
use crate::tree::NodeHash;

pub(crate) mod disclosed;
pub(crate) mod end;
mod proofs;
pub(super) mod read;

pub use proofs::{
    EvidenceFile, HEADS_MAX, LINKS_MAX, Link, LinkedHead, LinkedTimestamp, OutsideProofs,
};

/// The value of `format` in version 1.
pub const FORMAT: &str = "candor.evidence.v1";

/// The value of `format` in a file that also has the key `outside`; see [`EvidenceFile`].
pub const FORMAT_V2: &str = "candor.evidence.v2";

/// The value of `format` in a file that has the keys `outside` and `contents`.
pub const FORMAT_V3: &str = "candor.evidence.v3";

/// The value of `format` in a file like that of version 3, whose contents are cached outputs.
pub const FORMAT_V4: &str = "candor.evidence.v4";

/// Maximum file size in bytes: room for 160,000 entries of 1.6 KiB each (600 bytes, 20 path hashes
/// of 46 characters, and the surrounding JSON).
pub const EVIDENCE_LEN_MAX: usize = 256 * 1024 * 1024;

/// Maximum number of commas and opening brackets in a file, including those inside strings.
///
/// One of these precedes every JSON value, so this bounds the parser's memory: at most 100 bytes
/// each, or 1.6 GiB, plus the strings. A 600-byte entry with its path has 55, so the largest file
/// of such entries has 9 million.
pub const SEPARATORS_MAX: usize = 16 * 1024 * 1024;

/// Maximum number of entries in a file.
pub const ENTRIES_MAX: usize = 1_000_000;

/// Maximum number of notes. Each may be 256 KiB and takes about a millisecond to verify.
pub const NOTES_MAX: usize = 10_000;

/// Maximum number of values. The file size limits their bytes.
pub const VALUES_MAX: usize = 10_000;

/// Maximum number of claims. Each may scan all entries, for at most 10^9 steps in total.
pub const CLAIMS_MAX: usize = 1_000;

/// Maximum length of an inclusion path: one hash per level, and sequence numbers are below 2^53.
pub const PATH_LEN_MAX: usize = 53;

/// The contents of an evidence file.
///
/// [`Evidence::parse`] and [`EvidenceBuilder`] produce only well-formed values. The verifier trusts
/// none of the fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Evidence {
    /// The log's name.
    pub origin: String,
    /// The tenant that owns the entries; `""` for the log's own entries.
    pub tenant: String,
    /// The subject, as written in the entries.
    pub subject: String,
    /// The size of the newest checkpoint in `notes`. All claims are as of this size.
    pub size: TreeSize,
    /// Complete checkpoint notes, without duplicates.
    pub notes: Vec<String>,
    /// Entries in ascending index order, without duplicates.
    pub entries: Vec<EvidenceEntry>,
    /// Values that the entries refer to by hash.
    pub values: Vec<EvidenceValue>,
    /// The claims; at least one.
    pub claims: Vec<Claim>,
}

/// An entry with its inclusion proof.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EvidenceEntry {
    /// The entry's bytes, without the LF that ends them in files.
    pub line: String,
    /// The entry's position in the tree, which must equal its `seq`.
    pub index: Seq,
    /// The RFC 6962 inclusion path, leaf sibling first.
    pub path: Vec<NodeHash>,
    /// Position in `notes` of the checkpoint that the path leads to.
    pub note: u64,
}

/// A value and its claimed hash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EvidenceValue {
    /// SHA3-256 of the bytes, as recorded in `cache.write`.
    pub output_hash: [u8; 32],
    /// The bytes as stored; ciphertext if the client encrypts.
    pub bytes: Vec<u8>,
}

/// A claim that evidence can make. Bounds are inclusive.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Claim {
    /// `entry {seq}`: this entry of the tenant's subject is in the ledger at `seq`.
    Entry {
        /// The entry's position.
        seq: Seq,
    },
    /// `range {from, to}`: the file contains every ledger entry from `from` to `to`, each chained
    /// to the next. Only evidence about the log itself may claim this, because the entries belong
    /// to all tenants.
    Range {
        /// The first position.
        from: Seq,
        /// The last position, inclusive.
        to: Seq,
    },
    /// `subject-absent {}`: the ledger has no entry about the tenant's subject.
    SubjectAbsent,
    /// `subject-complete {}`: the lifecycle in the file starts with the subject's first entry and
    /// ends with its newest.
    SubjectComplete,
    /// `subject-lifecycle {from_n, to_n}`: the file contains the subject's events `from_n` to
    /// `to_n`, each linked to the previous one.
    SubjectLifecycle {
        /// Ordinal of the first event, from 1.
        from_n: u64,
        /// Ordinal of the last event, inclusive.
        to_n: u64,
    },
    /// `value {seq}`: the value that the `cache.write` at `seq` stored is among `values`.
    Value {
        /// The position of the write.
        seq: Seq,
    },
}

/// An error from parsing an evidence file. None of the file's claims can be judged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EvidenceError {
    /// A field has the wrong type, encoding or range.
    #[error("{at}: {problem}")]
    Field {
        /// The field's path, such as `entries[3].path[0]`.
        at: String,
        /// A description of the error.
        problem: String,
    },
    /// The file has another format version, or is not evidence.
    #[error("unsupported format `{0}`: expected `{FORMAT}`")]
    Format(String),
    /// The file is not in the accepted subset of JSON.
    #[error("invalid JSON: {0}")]
    Json(#[from] JsonError),
    /// The file exceeds [`EVIDENCE_LEN_MAX`] or [`SEPARATORS_MAX`].
    #[error("the file is too large: {0}")]
    TooLarge(String),
    /// A claim of a type that this version does not know.
    #[error("claim {at} has the unknown type `{kind}`")]
    UnknownClaim {
        /// The claim's position, from 0.
        at: usize,
        /// The claim's `type`.
        kind: String,
    },
}

impl Evidence {
    /// Parses an evidence file of version 1. [`EvidenceFile::parse`] reads all versions.
    ///
    /// Checks only the structure; nothing is verified.
    ///
    /// # Errors
    /// [`EvidenceError`] identifies the invalid part.
    pub fn parse(bytes: &[u8]) -> Result<Self, EvidenceError> {
        let (_, file) = read::open(bytes, &[FORMAT])?;
        read::evidence(file)
    }

    /// Renders the file as canonical JSON followed by LF.
    pub fn render(&self) -> String {
        Value::Object(self.to_object(FORMAT)).to_text() + "\n"
    }

    fn to_object(&self, format: &str) -> Object {
        Object::from([
            ("format", format.into()),
            ("origin", self.origin.as_str().into()),
            ("tenant", self.tenant.as_str().into()),
            ("subject", self.subject.as_str().into()),
            ("size", Value::number(self.size.0)),
            ("notes", list(&self.notes, |note| note.as_str().into())),
            ("entries", list(&self.entries, EvidenceEntry::to_value)),
            ("values", list(&self.values, EvidenceValue::to_value)),
            ("claims", list(&self.claims, Claim::to_value)),
        ])
    }

    /// Returns whether the subject is a fingerprint.
    pub(crate) fn is_about_result(&self) -> bool {
        matches!(Subject::parse(&self.subject), Ok(Subject::Fingerprint(_)))
    }

    /// Returns the entry at a position, if the file contains it.
    pub fn entry(&self, seq: Seq) -> Option<&EvidenceEntry> {
        let at = self.entries.binary_search_by_key(&seq, |entry| entry.index);
        self.entries.get(at.ok()?)
    }

    /// Returns the value with this hash, if the file contains it.
    pub fn value(&self, output_hash: &[u8; 32]) -> Option<&EvidenceValue> {
        self.values
            .iter()
            .find(|value| value.output_hash == *output_hash)
    }
}

impl Claim {
    /// Returns the claim's `type`.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Entry { .. } => "entry",
            Self::Range { .. } => "range",
            Self::SubjectAbsent => "subject-absent",
            Self::SubjectComplete => "subject-complete",
            Self::SubjectLifecycle { .. } => "subject-lifecycle",
            Self::Value { .. } => "value",
        }
    }

    fn to_value(&self) -> Value {
        let args = match self {
            Self::Entry { seq } | Self::Value { seq } => {
                Object::from([("seq", Value::number(seq.0))])
            }
            Self::Range { from, to } => {
                Object::from([("from", Value::number(from.0)), ("to", Value::number(to.0))])
            }
            Self::SubjectAbsent | Self::SubjectComplete => Object::new(),
            Self::SubjectLifecycle { from_n, to_n } => Object::from([
                ("from_n", Value::number(*from_n)),
                ("to_n", Value::number(*to_n)),
            ]),
        };

        Value::Object(Object::from([
            ("type", self.kind().into()),
            ("args", Value::Object(args)),
        ]))
    }
}

impl EvidenceEntry {
    fn to_value(&self) -> Value {
        Value::Object(Object::from([
            ("line", self.line.as_str().into()),
            ("index", Value::number(self.index.0)),
            ("path", list(&self.path, |hash| hash.to_string().into())),
            ("note", Value::number(self.note)),
        ]))
    }
}

impl EvidenceValue {
    fn to_value(&self) -> Value {
        let hash = TaggedDigest::sha3(self.output_hash).to_string();
        Value::Object(Object::from([
            ("output_hash", hash.into()),
            ("base64", base64(&self.bytes).into()),
        ]))
    }
}

/// A builder for evidence. Entries and notes may be added in any order and more than once.
#[derive(Clone, Debug)]
pub struct EvidenceBuilder(Evidence);

impl EvidenceBuilder {
    /// Starts empty evidence about one subject of one tenant.
    pub fn new(origin: &str, tenant: &str, subject: &str) -> Self {
        Self(Evidence {
            origin: origin.to_owned(),
            tenant: tenant.to_owned(),
            subject: subject.to_owned(),
            size: TreeSize(0),
            notes: Vec::new(),
            entries: Vec::new(),
            values: Vec::new(),
            claims: Vec::new(),
        })
    }

    /// Adds a checkpoint note that covers `size` entries.
    #[must_use]
    pub fn note(mut self, note: &str, size: TreeSize) -> Self {
        self.0.size = self.0.size.max(size);
        self.note_position(note);
        self
    }

    /// Adds an entry with its inclusion path, and the note and size of the checkpoint that the path
    /// leads to.
    #[must_use]
    pub fn entry(
        mut self,
        line: &str,
        index: Seq,
        path: &[NodeHash],
        (note, size): (&str, TreeSize),
    ) -> Self {
        self.0.size = self.0.size.max(size);
        let entry = EvidenceEntry {
            line: line.to_owned(),
            index,
            path: path.to_vec(),
            note: self.note_position(note),
        };

        let entries = &mut self.0.entries;
        if let Err(at) = entries.binary_search_by_key(&index, |entry| entry.index) {
            entries.insert(at, entry);
        }
        self
    }

    /// Adds a value and computes its hash.
    #[must_use]
    pub fn value(mut self, bytes: &[u8]) -> Self {
        let output_hash = sha3_256(bytes);
        if self.0.value(&output_hash).is_none() {
            self.0.values.push(EvidenceValue {
                output_hash,
                bytes: bytes.to_vec(),
            });
        }
        self
    }

    /// Adds a claim.
    #[must_use]
    pub fn claim(mut self, claim: Claim) -> Self {
        if !self.0.claims.contains(&claim) {
            self.0.claims.push(claim);
        }
        self
    }

    /// Returns the finished evidence.
    ///
    /// # Errors
    /// Fails if [`Evidence::parse`] would reject the result: no claim, no note, or too large.
    pub fn finish(self) -> Result<Evidence, EvidenceError> {
        read::check_form(&self.0)?;
        Ok(self.0)
    }

    /// Returns the position of a note, which is added if it is new.
    fn note_position(&mut self, note: &str) -> u64 {
        let notes = &mut self.0.notes;
        let existing = notes.iter().position(|existing| existing == note);
        let at = existing.unwrap_or_else(|| {
            notes.push(note.to_owned());
            notes.len() - 1
        });
        u64::try_from(at).expect("invariant: a list is shorter than 2^64")
    }
}

fn list<T>(items: &[T], to_value: impl Fn(&T) -> Value) -> Value {
    Value::Array(items.iter().map(to_value).collect())
}

#[cfg(test)]
mod tests;
