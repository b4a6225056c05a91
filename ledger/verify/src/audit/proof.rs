//! An inclusion proof with its signed checkpoint, in the public C2SP format.
//!
//! ```text
//! c2sp.org/tlog-proof@v1
//! index <decimal>
//! <base64 hash>            one line for each step of the path, the leaf's sibling first
//!
//! <checkpoint note, verbatim>
//! ```
//!
//! The specification's optional `extra` line is rejected here, because nothing signs it. A file
//! that stands alone has evidence on that line: see [`super::witnessed_proof`].
//!
//! Source: c2sp.org/tlog-proof at commit 5ba5ee83.

use crate::format::ids::Seq;
use crate::format::text::{base64, parse_base64_32, parse_decimal};
use crate::tree::NodeHash;
use crate::trust::note::{NOTE_LEN_MAX, Note, NoteParseError};

/// Maximum number of hashes in a path: a tree of 2^64 - 1 entries has 64 levels.
pub const PROOF_PATH_MAX: usize = 64;

/// Maximum proof size in bytes: the first line (23), the index (27), 64 path lines of 45, the empty
/// line and the note.
pub const PROOF_LEN_MAX: usize = 23 + 27 + PROOF_PATH_MAX * 45 + 1 + NOTE_LEN_MAX;

pub(super) const FIRST_LINE: &str = "c2sp.org/tlog-proof@v1";

/// An unverified index, inclusion path and checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlogProof {
    /// The position of the entry.
    pub index: Seq,
    /// The hashes from the leaf's sibling up to the root's child (RFC 6962 section 2.1.1).
    pub path: Vec<NodeHash>,
    /// The checkpoint with its signatures.
    pub note: Note,
}

/// An error from parsing a proof.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProofParseError {
    /// A line is malformed.
    #[error("line {line} of the proof: expected {want}")]
    Line {
        /// The line number, from 1.
        line: usize,
        /// A description of the expected line.
        want: &'static str,
    },
    /// The part after the empty line is not a valid note.
    #[error("invalid checkpoint in the proof: {0}")]
    Note(#[from] NoteParseError),
    /// Longer than [`PROOF_LEN_MAX`].
    #[error("the proof has {len} bytes, the limit is {PROOF_LEN_MAX}")]
    TooLong {
        /// The actual length.
        len: usize,
    },
}

impl TlogProof {
    /// Parses a proof, which must be in canonical form.
    ///
    /// # Errors
    /// [`ProofParseError`] names the line.
    pub fn parse(bytes: &[u8]) -> Result<Self, ProofParseError> {
        let len = bytes.len();
        if len > PROOF_LEN_MAX {
            return Err(ProofParseError::TooLong { len });
        }

        let line_error = |line, want| ProofParseError::Line { line, want };
        let end = bytes.windows(2).position(|pair| pair == b"\n\n");
        let (head, rest) = end
            .and_then(|end| bytes.split_at_checked(end))
            .ok_or(line_error(
                1,
                "a proof with an empty line before its checkpoint",
            ))?;
        let head = core::str::from_utf8(head).map_err(|_| line_error(1, "valid UTF-8"))?;

        let mut lines = head.split('\n');
        if lines.next() != Some(FIRST_LINE) {
            return Err(line_error(1, "`c2sp.org/tlog-proof@v1`"));
        }

        let index = lines
            .next()
            .and_then(|line| parse_decimal(line.strip_prefix("index ")?))
            .ok_or(line_error(
                2,
                "`index <decimal>`; an `extra` line is not accepted",
            ))?;

        let mut path = Vec::new();
        for (line, content) in (3..).zip(lines) {
            let hash = match parse_base64_32(content) {
                Some(hash) if path.len() < PROOF_PATH_MAX => hash,
                _ => {
                    return Err(line_error(
                        line,
                        "a 32-byte hash in base64 (at most 64 hashes)",
                    ));
                }
            };
            path.push(NodeHash(hash));
        }

        let note = Note::parse(rest.get(2..).unwrap_or_default())?;
        Ok(Self {
            index: Seq(index),
            path,
            note,
        })
    }

    /// Encodes the proof.
    pub fn encode(&self) -> String {
        let path: String = self
            .path
            .iter()
            .map(|hash| base64(&hash.0) + "\n")
            .collect();
        let note = self.note.encode();
        format!("{FIRST_LINE}\nindex {}\n{path}\n{note}", self.index)
    }
}
