//! The subjects of entries.

use core::fmt;

use crate::format::fingerprint::{Fingerprint, name_problem};
use crate::format::text::parse_hex;

/// The thing that an entry is about.
///
/// Text form: `fingerprint:sha3-256:<hex>`, `decision:<id>`, `model:<name>/<version>` or `ledger`.
/// Inside an id, name or version, `%` and `/` are written `%25` and `%2F`, so that two subjects
/// never share a text.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Subject {
    /// A decision, identified by the caller's own id.
    Decision(String),
    /// A computation.
    Fingerprint(Fingerprint),
    /// The log itself.
    Ledger,
    /// A model version.
    Model(Model),
}

/// A model at one version.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Model {
    /// 1 to 200 characters of printable ASCII without space.
    pub name: String,
    /// The same format as `name`.
    pub version: String,
}

/// An error from parsing a subject; holds the input.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid subject {0:?}: expected fingerprint:sha3-256:<hex>, decision:<id>, \
         model:<name>/<version> or ledger"
)]
pub struct SubjectError(pub String);

impl Subject {
    /// Parses the text form.
    ///
    /// # Errors
    /// [`SubjectError`] for any other text.
    pub fn parse(text: &str) -> Result<Self, SubjectError> {
        // Fast path: nearly all subjects are fingerprints, which need no unescaping.
        if let Some(digits) = text.strip_prefix("fingerprint:sha3-256:") {
            let bytes = parse_hex(digits).ok_or_else(|| SubjectError(text.to_owned()))?;
            return Ok(Self::Fingerprint(Fingerprint(bytes)));
        }

        let subject = match text.split_once(':') {
            None if text == "ledger" => Some(Self::Ledger),
            Some(("decision", id)) => parse_part(id).map(Self::Decision),
            Some(("model", pair)) => Model::parse(pair).map(Self::Model),
            _ => None,
        };
        subject.ok_or_else(|| SubjectError(text.to_owned()))
    }
}

impl Model {
    /// Parses and unescapes `<name>/<version>`.
    pub(crate) fn parse(pair: &str) -> Option<Self> {
        let (name, version) = pair.split_once('/')?;
        Some(Self {
            name: parse_part(name)?,
            version: parse_part(version)?,
        })
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Decision(id) => write!(f, "decision:{}", escape(id)),
            Self::Fingerprint(fingerprint) => fingerprint.fmt(f),
            Self::Ledger => f.write_str("ledger"),
            Self::Model(model) => write!(f, "model:{model}"),
        }
    }
}

impl fmt::Display for Model {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", escape(&self.name), escape(&self.version))
    }
}

/// Escapes an id, name or version for use in a subject.
pub fn escape(part: &str) -> String {
    if part.contains(['%', '/']) {
        part.replace('%', "%25").replace('/', "%2F")
    } else {
        part.to_owned()
    }
}

fn parse_part(text: &str) -> Option<String> {
    let part = if text.bytes().any(|byte| matches!(byte, b'%' | b'/')) {
        let part = text.replace("%2F", "/").replace("%25", "%");
        // Re-escaping catches escapes that are missing, unnecessary or in lower case.
        if escape(&part) != text {
            return None;
        }
        part
    } else {
        text.to_owned()
    };
    name_problem(&part).is_none().then_some(part)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;

    #[test]
    fn subjects_have_one_encoding_with_unambiguous_parts() {
        let model = |name: &str, version: &str| {
            Subject::Model(Model {
                name: name.to_owned(),
                version: version.to_owned(),
            })
        };
        let hex = "ab".repeat(32);
        for (subject, text) in [
            (Subject::Ledger, "ledger"),
            (model("org/llm", "1%2F"), "model:org%2Fllm/1%252F"),
            (Subject::Decision("a:b/c".to_owned()), "decision:a:b%2Fc"),
            (
                Subject::Fingerprint(Fingerprint([0xab; 32])),
                &format!("fingerprint:sha3-256:{hex}"),
            ),
        ] {
            assert_eq!(subject.to_string(), text);
            assert_eq!(Subject::parse(text).unwrap(), subject);
        }

        assert_ne!(model("a/b", "c").to_string(), model("a", "b/c").to_string());
        for text in [
            "",
            "ledger:",
            "Ledger",
            "model:a",
            "model:/b",
            "model:a/b/c",
            "model:a%2f/b",
            "model:a%41/b",
            "model:a b/c",
            "decision:",
            "decision:a/b",
            &hex,
            &format!("fingerprint:{hex}"),
            &format!("fingerprint:sha3-256:{}", hex.to_uppercase()),
            "person:x",
        ] {
            assert!(Subject::parse(text).is_err(), "{text}");
        }
    }
}
