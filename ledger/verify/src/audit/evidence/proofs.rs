//! Proofs that tie a file's checkpoint to trees that are known outside the operator, and the
//! versions of the evidence file that carry them.
//!
//! ```text
//! { "heads":      [ { "note": "<cosigned head>", "path": ["<base64>", ..] }, .. ],
//!   "links":      [ { "path": [..], "root": "<base64>", "size": S }, .. ],
//!   "timestamps": [ { "note": "<whole checkpoint note>", "path": [..], "token": "<base64>" }, .. ] }
//! ```
//!
//! Each `path` is the consistency path between that tree and the checkpoint, from the smaller to
//! the larger.

use super::disclosed::DisclosedRecord;
use super::read::{self, ObjectReader};
use super::{ENTRIES_MAX, Evidence, EvidenceError, FORMAT, FORMAT_V2, FORMAT_V3, FORMAT_V4, list};
use crate::format::canonical::{Object, Value};
use crate::format::ids::TreeSize;
use crate::format::text::base64;
use crate::tree::NodeHash;

/// Maximum number of heads in a file, and of time stamps.
pub const HEADS_MAX: usize = 64;

/// Maximum number of links in a file.
pub const LINKS_MAX: usize = 4_096;

/// Maximum number of hashes in a consistency path.
const PATH_MAX: usize = 64;

/// An evidence file of any version.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct EvidenceFile {
    /// The part that all versions have.
    pub evidence: Evidence,
    /// Proofs about the evidence's newest checkpoint; empty in version 1.
    pub outside: OutsideProofs,
    /// The contents of the subject's records or its cached outputs, oldest first; from version 3 on.
    pub contents: Vec<DisclosedRecord>,
}

/// Unverified proofs about one checkpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct OutsideProofs {
    /// Heads that witnesses cosigned.
    pub heads: Vec<LinkedHead>,
    /// Other trees of the same history, such as that of a checkpoint which the auditor saved.
    pub links: Vec<Link>,
    /// RFC 3161 time stamps of checkpoints.
    pub timestamps: Vec<LinkedTimestamp>,
}

/// A cosigned head with its consistency path.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LinkedHead {
    /// The head as a signed note.
    pub note: String,
    /// The path between the head and the checkpoint.
    pub path: Vec<NodeHash>,
}

/// A tree with its consistency path.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Link {
    /// The tree's size.
    pub size: TreeSize,
    /// The tree's root.
    pub root: NodeHash,
    /// The path between the tree and the checkpoint.
    pub path: Vec<NodeHash>,
}

/// A time-stamped checkpoint with its consistency path.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LinkedTimestamp {
    /// The whole note that the token covers.
    pub note: String,
    /// The DER `TimeStampToken`. This crate does not interpret it.
    pub token: Vec<u8>,
    /// The path between the time-stamped checkpoint and the file's.
    pub path: Vec<NodeHash>,
}

impl EvidenceFile {
    /// Combines evidence with proofs about its newest checkpoint.
    pub fn new(evidence: Evidence, outside: OutsideProofs) -> Self {
        Self {
            evidence,
            outside,
            contents: Vec::new(),
        }
    }

    /// Parses an evidence file of any version. Nothing is verified.
    ///
    /// # Errors
    /// [`EvidenceError`] identifies the invalid part.
    pub fn parse(bytes: &[u8]) -> Result<Self, EvidenceError> {
        let (format, mut file) = read::open(bytes, &[FORMAT, FORMAT_V2, FORMAT_V3, FORMAT_V4])?;
        let outside = match format {
            FORMAT => OutsideProofs::default(),
            _ => OutsideProofs::from_value(file.take("outside")?)?,
        };

        let mut contents = Vec::new();
        if format == FORMAT_V3 || format == FORMAT_V4 {
            contents = file.list("contents", ENTRIES_MAX, DisclosedRecord::from_value)?;
            if contents.is_empty() {
                return Err(read::field_error(
                    "contents",
                    "expected at least one record",
                ));
            }
        }

        let evidence = read::evidence(file)?;
        if !contents.is_empty() && format != format_with_contents(&evidence) {
            let problem = "expected version 4 for a cached result, and version 3 otherwise";
            return Err(read::field_error("format", problem));
        }

        Ok(Self {
            evidence,
            outside,
            contents,
        })
    }

    /// Renders the file as canonical JSON followed by LF, in the earliest version that can hold it.
    pub fn render(&self) -> String {
        if self.outside.is_empty() && self.contents.is_empty() {
            return self.evidence.render();
        }

        let object = if self.contents.is_empty() {
            self.evidence.to_object(FORMAT_V2)
        } else {
            let contents = list(&self.contents, DisclosedRecord::to_value);
            self.evidence
                .to_object(format_with_contents(&self.evidence))
                .with("contents", Some(contents))
        };
        Value::Object(object.with("outside", Some(self.outside.to_value()))).to_text() + "\n"
    }
}

impl From<Evidence> for EvidenceFile {
    fn from(evidence: Evidence) -> Self {
        Self::new(evidence, OutsideProofs::default())
    }
}

impl OutsideProofs {
    /// Whether there is no proof.
    pub fn is_empty(&self) -> bool {
        self.heads.is_empty() && self.links.is_empty() && self.timestamps.is_empty()
    }

    /// Parses the proofs as a file of their own.
    ///
    /// # Errors
    /// [`EvidenceError`] identifies the invalid part.
    pub fn parse(bytes: &[u8]) -> Result<Self, EvidenceError> {
        Self::from_value(read::json(bytes)?)
    }

    /// Renders the proofs as a file of their own: canonical JSON followed by LF.
    pub fn render(&self) -> String {
        self.to_value().to_text() + "\n"
    }

    /// Reads the proofs from a member of a larger file.
    ///
    /// # Errors
    /// [`EvidenceError`] identifies the invalid part.
    pub fn from_value(value: Value) -> Result<Self, EvidenceError> {
        let mut reader = ObjectReader::object(value, "outside")?;
        let proofs = Self {
            heads: reader.list("heads", HEADS_MAX, LinkedHead::from_value)?,
            links: reader.list("links", LINKS_MAX, Link::from_value)?,
            timestamps: reader.list("timestamps", HEADS_MAX, LinkedTimestamp::from_value)?,
        };
        reader.end()?;
        Ok(proofs)
    }

    /// Returns the proofs as a member of a larger file.
    pub fn to_value(&self) -> Value {
        Value::Object(Object::from([
            ("heads", list(&self.heads, LinkedHead::to_value)),
            ("links", list(&self.links, Link::to_value)),
            (
                "timestamps",
                list(&self.timestamps, LinkedTimestamp::to_value),
            ),
        ]))
    }
}

impl LinkedHead {
    /// Combines a head with its path.
    pub fn new(note: String, path: Vec<NodeHash>) -> Self {
        Self { note, path }
    }

    fn from_value(at: &str, item: Value) -> Result<Self, EvidenceError> {
        let mut reader = ObjectReader::object(item, at)?;
        let head = Self::new(reader.text("note")?, read_path(&mut reader)?);
        reader.end()?;
        Ok(head)
    }

    fn to_value(&self) -> Value {
        Value::Object(Object::from([
            ("note", self.note.as_str().into()),
            ("path", path_value(&self.path)),
        ]))
    }
}

impl Link {
    /// Combines a tree with its path.
    pub fn new(size: TreeSize, root: NodeHash, path: Vec<NodeHash>) -> Self {
        Self { size, root, path }
    }

    fn from_value(at: &str, item: Value) -> Result<Self, EvidenceError> {
        let mut reader = ObjectReader::object(item, at)?;
        let size = TreeSize(reader.number("size")?);
        let root = read::hash(&format!("{at}.root"), reader.take("root")?)?;
        let link = Self::new(size, root, read_path(&mut reader)?);
        reader.end()?;
        Ok(link)
    }

    fn to_value(&self) -> Value {
        Value::Object(Object::from([
            ("path", path_value(&self.path)),
            ("root", self.root.to_string().into()),
            ("size", Value::number(self.size.0)),
        ]))
    }
}

impl LinkedTimestamp {
    /// Combines a note and its token with the path.
    pub fn new(note: String, token: Vec<u8>, path: Vec<NodeHash>) -> Self {
        Self { note, token, path }
    }

    fn from_value(at: &str, item: Value) -> Result<Self, EvidenceError> {
        let mut reader = ObjectReader::object(item, at)?;
        let token = read::bytes(&format!("{at}.token"), reader.take("token")?)?;
        let timestamp = Self::new(reader.text("note")?, token, read_path(&mut reader)?);
        reader.end()?;
        Ok(timestamp)
    }

    fn to_value(&self) -> Value {
        Value::Object(Object::from([
            ("note", self.note.as_str().into()),
            ("path", path_value(&self.path)),
            ("token", base64(&self.token).into()),
        ]))
    }
}

fn format_with_contents(evidence: &Evidence) -> &'static str {
    if evidence.is_about_result() {
        FORMAT_V4
    } else {
        FORMAT_V3
    }
}

fn read_path(reader: &mut ObjectReader) -> Result<Vec<NodeHash>, EvidenceError> {
    reader.list("path", PATH_MAX, read::hash)
}

fn path_value(path: &[NodeHash]) -> Value {
    list(path, |hash| hash.to_string().into())
}
