//! The C2SP signed note: text, a blank line, signature lines.
//!
//! ```text
//! <text, ends with LF>
//! LF
//! — <key name> <base64(key id, 4 bytes || signature)> LF        one line for each signature
//! ```
//!
//! Parsing is strict: UTF-8, no control bytes except LF, canonical base64 and single spaces.
//! [`Note::encode`] reproduces the input of [`Note::parse`] byte for byte. Parsing does not verify
//! signatures; see [`crate::trust::checkpoint::verify_note`] and [`crate::trust::policy::Policy`].
//!
//! Source: c2sp.org/signed-note v1.0.0.

use core::fmt;

use crate::format::text::{base64, parse_base64};

pub(crate) mod cosignature;
mod vkey;

pub use vkey::{KeyKind, VerifierKey, VkeyError, key_id};

/// Maximum note size in bytes.
///
/// Three log lines are 27 KiB; 61 further lines of the largest standardised witness signature
/// (ML-DSA-44, 3,244 characters) under names of 255 bytes are 209 KiB: 236 KiB beside the text.
pub const NOTE_LEN_MAX: usize = 256 * 1024;

/// Maximum number of signature lines: three for the log and 61 for cosigners. C2SP requires at
/// least 16.
pub const NOTE_SIGNATURES_MAX: usize = 64;

/// The prefix of every signature line: an em dash (U+2014) and a space.
const LINE_START: &str = "\u{2014} ";

/// A text and its unverified signatures.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Note {
    /// The signed bytes: everything up to and including the LF before the blank line.
    pub text: String,
    /// The signature lines in the note's order.
    pub signatures: Vec<NoteSignature>,
}

/// One signature line.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct NoteSignature {
    /// The key's name: not empty, no Unicode space, no `+`.
    pub name: String,
    /// The first four bytes of a hash of the name, type and key. It identifies the key but does not
    /// commit to it.
    pub key_id: [u8; 4],
    /// The bytes after the key id. Their meaning depends on the key's type.
    pub blob: Vec<u8>,
}

/// An error from parsing a signed note.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoteParseError {
    /// A control byte other than LF; CRLF line ends are the usual cause.
    #[error(
        "control byte 0x{byte:02x} in line {line} of the note: only LF is allowed; an \
             editor or a file transfer changed the signed bytes, so use the original file"
    )]
    Control {
        /// The line number, from 1.
        line: usize,
        /// The byte.
        byte: u8,
    },
    /// A signature line is malformed.
    #[error("line {line} of the note is not a valid signature line: {problem}")]
    Line {
        /// The line number in the note, from 1.
        line: usize,
        /// A description of the error.
        problem: &'static str,
    },
    /// A byte-order mark before the text, as some editors write.
    #[error(
        "the note begins with a byte-order mark: an editor changed it, so use the original file"
    )]
    Marked,
    /// No blank line, no text before it, or no signature line after it.
    #[error("malformed note: expected text, a blank line, signature lines and a final LF")]
    NoSignatures,
    /// Bytes that are not UTF-8.
    #[error("the note is not UTF-8 after byte {valid_len}")]
    NotUtf8 {
        /// Length of the valid prefix.
        valid_len: usize,
    },
    /// Longer than [`NOTE_LEN_MAX`].
    #[error("the note has {len} bytes, the limit is {NOTE_LEN_MAX}")]
    TooLong {
        /// The actual length.
        len: usize,
    },
    /// More lines than [`NOTE_SIGNATURES_MAX`].
    #[error("the note has {count} signature lines, the limit is {NOTE_SIGNATURES_MAX}")]
    TooManySignatures {
        /// The actual number of lines.
        count: usize,
    },
}

impl Note {
    /// Parses a note, which must be in canonical form.
    ///
    /// # Errors
    /// [`NoteParseError`] names the line; nothing is repaired or skipped.
    pub fn parse(bytes: &[u8]) -> Result<Self, NoteParseError> {
        let input = as_text(bytes)?;

        // Signature lines are long, and searching for one character is much faster than for two.
        let mut breaks = input.rmatch_indices('\n').map(|(at, _)| at);
        let is_blank_line = |end: &usize| input[..*end].ends_with('\n');
        let end = breaks
            .find(is_blank_line)
            .ok_or(NoteParseError::NoSignatures)?;
        let (text, rest) = input.split_at(end);

        let lines = rest
            .strip_prefix('\n')
            .and_then(|rest| rest.strip_suffix('\n'))
            .ok_or(NoteParseError::NoSignatures)?;
        let count = lines.split('\n').count();
        if count > NOTE_SIGNATURES_MAX {
            return Err(NoteParseError::TooManySignatures { count });
        }

        let first = first_signature_line(text);
        let signatures = (first..)
            .zip(lines.split('\n'))
            .map(|(line, content)| {
                NoteSignature::parse(content)
                    .map_err(|problem| NoteParseError::Line { line, problem })
            })
            .collect::<Result<_, _>>()?;
        let text = text.to_owned();
        Ok(Self { text, signatures })
    }

    /// Encodes the note.
    pub fn encode(&self) -> String {
        let mut note = format!("{}\n", self.text);
        for signature in &self.signatures {
            note.push_str(&signature.to_string());
            note.push('\n');
        }
        note
    }

    /// The signature lines with their line numbers in the note, from 1.
    pub fn lines(&self) -> impl Iterator<Item = (usize, &NoteSignature)> {
        (first_signature_line(&self.text)..).zip(&self.signatures)
    }
}

impl NoteSignature {
    /// Parses a canonical `— <name> <base64>` line, without its LF.
    ///
    /// # Errors
    /// A description of the error.
    pub fn parse(line: &str) -> Result<Self, &'static str> {
        let rest = line
            .strip_prefix(LINE_START)
            .ok_or("it does not start with an em dash and a space")?;
        let (name, encoded) = rest
            .split_once(' ')
            .ok_or("it has no signature after the name")?;
        if encoded.ends_with(' ') {
            return Err("it ends with a space, which an editor may have added");
        }
        if !is_key_name(name) {
            return Err("the key name is empty or contains a space or `+`");
        }

        let bytes = parse_base64(encoded).ok_or("the signature is not canonical base64")?;
        match bytes.split_first_chunk::<4>() {
            Some((key_id, blob)) if !blob.is_empty() => Ok(Self {
                name: name.to_owned(),
                key_id: *key_id,
                blob: blob.to_vec(),
            }),
            _ => Err("the signature is shorter than 5 bytes"),
        }
    }
}

/// The line without its LF.
impl fmt::Display for NoteSignature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bytes = [&self.key_id, self.blob.as_slice()].concat();
        write!(f, "{LINE_START}{} {}", self.name, base64(&bytes))
    }
}

impl fmt::Debug for NoteSignature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let id = hex::encode(self.key_id);
        let len = self.blob.len();
        write!(f, "NoteSignature({}+{id}, {len} bytes)", self.name)
    }
}

/// Whether C2SP allows the text as a key name.
pub(crate) fn is_key_name(name: &str) -> bool {
    let forbidden = |c: char| c.is_whitespace() || c.is_control() || c == '+';
    !name.is_empty() && !name.contains(forbidden)
}

/// Returns the number of the first signature line, which follows the text and the blank line.
fn first_signature_line(text: &str) -> usize {
    text.matches('\n').count() + 2
}

fn as_text(bytes: &[u8]) -> Result<&str, NoteParseError> {
    let len = bytes.len();
    if len > NOTE_LEN_MAX {
        return Err(NoteParseError::TooLong { len });
    }

    let byte_order_marks = [&b"\xef\xbb\xbf"[..], b"\xff\xfe", b"\xfe\xff"];
    if byte_order_marks.iter().any(|mark| bytes.starts_with(mark)) {
        return Err(NoteParseError::Marked);
    }

    let line_at = |at: usize| bytes.iter().take(at).filter(|byte| **byte == b'\n').count() + 1;
    let is_control = |byte: &u8| *byte < 0x20 && *byte != b'\n';
    if let Some((at, byte)) = bytes.iter().enumerate().find(|(_, byte)| is_control(byte)) {
        let line = line_at(at);
        return Err(NoteParseError::Control { line, byte: *byte });
    }

    core::str::from_utf8(bytes).map_err(|error| NoteParseError::NotUtf8 {
        valid_len: error.valid_up_to(),
    })
}

#[cfg(test)]
mod tests;
