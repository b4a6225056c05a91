//! The text format of secret key files: a versioned header, fields and secrets.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use zeroize::Zeroizing;

use super::Signer;
use candor_verify::signature::Algorithm;
use candor_verify::signature::KeySetError;

/// An error from parsing a key file. It gives the location, but never the contents.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyFileError {
    /// The public keys are invalid.
    #[error("invalid key file: {0}")]
    Keys(#[from] KeySetError),
    /// A line is malformed.
    #[error("line {line} of the key file: expected {want}")]
    Line {
        /// The line number, from 1.
        line: usize,
        /// A description of the expected line.
        want: String,
    },
    /// The lines can be parsed, but are not in canonical form.
    #[error(
        "the key file is not in canonical form: expected single spaces, LF line endings and \
         canonical base64"
    )]
    NotCanonical,
    /// The bytes are not a secret key of this algorithm, or its parts do not match.
    #[error("line {line} of the key file is not a valid `{algorithm}` secret key")]
    Secret {
        /// The line number, from 1.
        line: usize,
        /// The key's algorithm.
        algorithm: Algorithm,
    },
}

/// Writes a key file into memory that is wiped.
pub(super) fn render(
    header: &str,
    fields: &[(&str, &str)],
    secrets: &[(Algorithm, Zeroizing<Vec<u8>>)],
) -> Zeroizing<String> {
    let fields_len: usize = fields
        .iter()
        .map(|(name, value)| name.len() + value.len() + " \n".len())
        .sum();

    // Allocate once: reallocating would leave copies of the secrets in memory.
    let capacity = header.len() + 1 + fields_len + secrets.len() * SECRET_LINE_LEN_MAX;
    let mut text = Zeroizing::new(String::with_capacity(capacity));

    text.push_str(header);
    text.push('\n');
    for (name, value) in fields {
        for part in [*name, " ", *value, "\n"] {
            text.push_str(part);
        }
    }

    for (algorithm, secret) in secrets {
        for part in ["secret ", algorithm.name(), " "] {
            text.push_str(part);
        }
        BASE64_STANDARD.encode_string(secret.as_slice(), &mut text);
        text.push('\n');
    }
    text
}

/// `secret `, a name of up to 17, a space, 88 characters of base64, LF.
const SECRET_LINE_LEN_MAX: usize = 7 + 17 + 1 + 88 + 1;

/// A key file parser.
pub(super) struct SecretFile<'a> {
    text: &'a str,
    lines: core::str::Lines<'a>,
    line: usize,
}

impl<'a> SecretFile<'a> {
    pub(super) fn open(text: &'a str, header: &str) -> Result<Self, KeyFileError> {
        let mut file = Self {
            text,
            lines: text.lines(),
            line: 0,
        };
        if file.next() == Some(header) {
            Ok(file)
        } else {
            Err(file.line_error(&format!("`{header}`")))
        }
    }

    /// The value of the next line, `<name> <value>`.
    pub(super) fn field(&mut self, name: &str) -> Result<&'a str, KeyFileError> {
        let value = self
            .next()
            .and_then(|line| line.strip_prefix(name)?.strip_prefix(' '));
        value.ok_or_else(|| self.line_error(&format!("`{name} <value>`")))
    }

    /// The key in the next line, `secret <algorithm> <base64>`.
    pub(super) fn secret(
        &mut self,
        algorithm: Algorithm,
        decode: impl FnOnce(&[u8]) -> Option<Box<dyn Signer>>,
    ) -> Result<Box<dyn Signer>, KeyFileError> {
        let value = self.field("secret")?;
        let encoded = value
            .strip_prefix(algorithm.name())
            .and_then(|rest| rest.strip_prefix(' '))
            .ok_or_else(|| self.line_error(&format!("`secret {algorithm} <base64>`")))?;

        let line = self.line;
        let invalid = || KeyFileError::Secret { line, algorithm };
        let bytes = Zeroizing::new(BASE64_STANDARD.decode(encoded).map_err(|_| invalid())?);
        decode(&bytes).ok_or_else(invalid)
    }

    /// Checks that the file equals the canonical rendering of its keys.
    pub(super) fn close(self, rendered: &str) -> Result<(), KeyFileError> {
        if self.text == rendered {
            Ok(())
        } else {
            Err(KeyFileError::NotCanonical)
        }
    }

    pub(super) fn line_error(&self, want: &str) -> KeyFileError {
        KeyFileError::Line {
            line: self.line,
            want: want.to_owned(),
        }
    }

    fn next(&mut self) -> Option<&'a str> {
        self.line += 1;
        self.lines.next()
    }
}
