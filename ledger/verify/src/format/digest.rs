//! The two hash functions, and the tagged text form that digests have in entries.

use core::fmt;

use sha2::Sha256;
use sha3::{Digest as _, Sha3_256};

use crate::format::text::parse_hex;

/// SHA3-256 (FIPS 202) of one byte string.
pub fn sha3_256(bytes: &[u8]) -> [u8; 32] {
    Sha3_256::digest(bytes).into()
}

/// [`sha3_256`] of each byte string.
pub fn sha3_256_each(messages: &[&[u8]]) -> Vec<[u8; 32]> {
    messages.iter().map(|message| sha3_256(message)).collect()
}

/// SHA3-256 of the concatenation of `parts`; the caller makes the parts unambiguous.
pub fn sha3_256_parts(parts: &[&[u8]]) -> [u8; 32] {
    let mut hasher = Sha3_256::new();
    for part in parts {
        hasher.update(part);
    }
    hasher.finalize().into()
}

/// SHA-256 (FIPS 180-4) of the concatenation of `parts`, for the tree and C2SP key ids.
pub fn sha256_parts(parts: &[&[u8]]) -> [u8; 32] {
    let mut hasher = Sha256::new();
    for part in parts {
        hasher.update(part);
    }
    hasher.finalize().into()
}

/// Head of the hash chain: SHA3-256 of the last entry's bytes, zero for an empty ledger.
///
/// Text form: `sha3-256:<64 lower-case hex>`.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ChainHash(pub [u8; 32]);

impl ChainHash {
    /// The head of an empty ledger, and `prev` of entry 0.
    pub const EMPTY: Self = Self([0; 32]);

    /// The head after an entry with these bytes.
    pub fn of(entry: &[u8]) -> Self {
        Self(sha3_256(entry))
    }

    /// Parses the text form.
    ///
    /// # Errors
    /// Fails for any other text, including another algorithm's tag and bare hex.
    pub fn parse(text: &str) -> Result<Self, DigestError> {
        match TaggedDigest::parse(text)? {
            TaggedDigest {
                algorithm: DigestAlgorithm::Sha3_256,
                bytes,
            } if text.starts_with("sha3-256:") => Ok(Self(bytes)),
            _ => Err(DigestError::new(text)),
        }
    }
}

impl fmt::Display for ChainHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&TaggedDigest::sha3(self.0), f)
    }
}

impl fmt::Debug for ChainHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The algorithm of a digest supplied by a client; part of its text form.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DigestAlgorithm {
    /// HMAC-SHA3-256 under a tenant key: equal inputs match, but outsiders cannot test guesses.
    HmacSha3_256,
    /// SHA-256, which model publishers use for checksums.
    Sha256,
    /// SHA3-256, Candor's own.
    Sha3_256,
}

impl DigestAlgorithm {
    /// The tag before the colon.
    pub fn tag(self) -> &'static str {
        match self {
            Self::HmacSha3_256 => "hmac-sha3-256",
            Self::Sha256 => "sha-256",
            Self::Sha3_256 => "sha3-256",
        }
    }
}

/// A digest with its algorithm: `<tag>:<64 lower-case hex>`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TaggedDigest {
    /// The hash function.
    pub algorithm: DigestAlgorithm,
    /// The 32 bytes.
    pub bytes: [u8; 32],
}

/// An error from parsing a digest.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{0}` is not a digest: expected sha3-256:, sha-256: or hmac-sha3-256: and 64 \
         lower-case hex digits"
)]
pub struct DigestError(
    /// The start of the input, truncated because callers may pass an entire output by mistake.
    pub String,
);

/// The longest digest has 78 characters; one more shows that it was too long.
const QUOTED_CHARS_MAX: usize = 79;

impl DigestError {
    fn new(text: &str) -> Self {
        let mut quoted: String = text.chars().take(QUOTED_CHARS_MAX).collect();
        if quoted.len() < text.len() {
            quoted.push_str("...");
        }
        Self(quoted)
    }
}

impl TaggedDigest {
    /// A SHA3-256 digest.
    pub fn sha3(bytes: [u8; 32]) -> Self {
        Self {
            algorithm: DigestAlgorithm::Sha3_256,
            bytes,
        }
    }

    /// Parses a tagged digest. 64 hex digits without a tag are treated as SHA3-256.
    ///
    /// # Errors
    /// Fails for any other text, including upper-case hex.
    pub fn parse(text: &str) -> Result<Self, DigestError> {
        let invalid = || DigestError::new(text);
        let (algorithm, digits) = match text.split_once(':') {
            None => (DigestAlgorithm::Sha3_256, text),
            Some((tag, digits)) => {
                use DigestAlgorithm::{HmacSha3_256, Sha3_256, Sha256};
                let known = [HmacSha3_256, Sha256, Sha3_256]
                    .into_iter()
                    .find(|algorithm| algorithm.tag() == tag);
                (known.ok_or_else(invalid)?, digits)
            }
        };

        let bytes = parse_hex(digits).ok_or_else(invalid)?;
        Ok(Self { algorithm, bytes })
    }
}

impl TaggedDigest {
    /// Parses the canonical form used in entries, which requires the tag.
    pub(crate) fn parse_tagged(text: &str) -> Option<Self> {
        // A missing tag is the only non-canonical form that `parse` accepts.
        if !text.contains(':') {
            return None;
        }
        Self::parse(text).ok()
    }
}

impl fmt::Display for TaggedDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_tagged(self.algorithm.tag(), &self.bytes, f)
    }
}

/// Writes `<tag>:<hex>` in a single call, so that the target string grows only once.
pub(super) fn write_tagged(tag: &str, bytes: &[u8; 32], f: &mut fmt::Formatter<'_>) -> fmt::Result {
    // The buffer starts as colons, and the tag and the digits overwrite all but the separator.
    let mut buffer = [b':'; 96];
    let (text, _) = buffer.split_at_mut(tag.len() + 1 + 2 * bytes.len());
    let (prefix, rest) = text.split_at_mut(tag.len());
    prefix.copy_from_slice(tag.as_bytes());
    let (_, digits) = rest.split_at_mut(1);
    hex::encode_to_slice(bytes, digits).map_err(|_| fmt::Error)?;

    f.write_str(core::str::from_utf8(text).map_err(|_| fmt::Error)?)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;

    #[test]
    fn digests_have_one_tagged_form_and_bare_hex_means_sha3() {
        let hex = "a7ffc6f8bf1ed76651c14756a061d662f580ff4de43b49fa82d80a4b80f8434a";
        assert_eq!(
            hex::encode(sha3_256(b"")),
            hex,
            "FIPS 202 SHA3-256 of the empty string"
        );

        let parsed = TaggedDigest::parse(hex).unwrap();
        assert_eq!(parsed, TaggedDigest::sha3(sha3_256(b"")));
        assert_eq!(parsed.to_string(), format!("sha3-256:{hex}"));
        for tag in ["sha-256", "hmac-sha3-256", "sha3-256"] {
            let text = format!("{tag}:{hex}");
            assert_eq!(TaggedDigest::parse(&text).unwrap().to_string(), text);
        }

        for text in [
            "",
            "md5:00",
            &hex.to_uppercase(),
            &hex[1..],
            &format!("sha3-256:{hex}0"),
        ] {
            assert!(TaggedDigest::parse(text).is_err(), "{text}");
        }

        let refused = TaggedDigest::parse(&"é".repeat(1_000_000)).unwrap_err();
        assert_eq!(refused.0, "é".repeat(79) + "...");
        assert!(
            ChainHash::parse(hex).is_err(),
            "a chain hash is always written with its tag"
        );
    }
}
