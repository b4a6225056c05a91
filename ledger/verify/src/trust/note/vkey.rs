//! Verifier keys: a name, a key id, a type and a public key in one line.

use core::fmt;

use super::cosignature::{COSIGNATURE_TIME_MAX, cosigned_message, cosigned_tree};
use super::{NoteSignature, is_key_name};
use crate::format::digest::sha256_parts;
use crate::format::text::{base64, parse_base64};
use crate::trust::signature::{Algorithm, InvalidSignature, KeyError, PublicKey};

/// The kind of message that a key signs: the note text itself, or a timestamped statement about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum KeyKind {
    /// Type 0x04, the text with Ed25519: nodes and witnesses.
    Cosignature,
    /// Type 0x01, or 0xff and an identifier of ours: the log.
    Log(Algorithm),
    /// Type 0x06, the tree with ML-DSA-44: witnesses.
    TreeCosignature,
}

impl KeyKind {
    const ALL: [Self; 5] = [
        Self::Cosignature,
        Self::Log(Algorithm::Ed25519),
        Self::Log(Algorithm::MlDsa65),
        Self::Log(Algorithm::SlhDsaSha2128f),
        Self::TreeCosignature,
    ];

    /// The C2SP signature type, which precedes the raw key.
    pub fn note_type(self) -> &'static [u8] {
        match self {
            Self::Cosignature => &[0x04],
            Self::Log(algorithm) => algorithm.note_type(),
            Self::TreeCosignature => &[0x06],
        }
    }

    /// The key's algorithm.
    pub fn algorithm(self) -> Algorithm {
        match self {
            Self::Cosignature => Algorithm::Ed25519,
            Self::Log(algorithm) => algorithm,
            Self::TreeCosignature => Algorithm::MlDsa44,
        }
    }
}

impl fmt::Display for KeyKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cosignature => f.write_str("cosignature/v1"),
            Self::Log(algorithm) => algorithm.fmt(f),
            Self::TreeCosignature => f.write_str("subtree/v1"),
        }
    }
}

/// A public key in the C2SP format: `<name>+<8 hex key id>+<base64(type || raw key)>`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifierKey {
    name: String,
    key_id: [u8; 4],
    kind: KeyKind,
    key: PublicKey,
}

/// An error from parsing a verifier key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VkeyError {
    /// The key bytes are unusable.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The id does not match the name, type and key.
    #[error("the key id is `{got}`, but the name and key hash to `{want}`")]
    KeyId {
        /// The computed id.
        want: String,
        /// The id in the text.
        got: String,
    },
    /// Not three parts, not canonical base64, upper-case hex, or a bad name.
    #[error("expected `<name>+<8 lower-case hex digits>+<canonical base64>`")]
    Form,
    /// A signature type that this version does not check.
    #[error(
        "unsupported key type 0x{0:02x}: expected 0x01, 0x04, 0x06, or 0xff with a Candor \
             identifier"
    )]
    UnknownType(u8),
}

/// SHA-256(name || 0x0A || signature type || raw key), first four bytes.
pub fn key_id(name: &str, signature_type: &[u8], key: &[u8]) -> [u8; 4] {
    let digest = sha256_parts(&[name.as_bytes(), b"\n", signature_type, key]);
    let [a, b, c, d, ..] = digest;
    [a, b, c, d]
}

impl VerifierKey {
    /// Parses a canonical verifier key and checks its id.
    ///
    /// # Errors
    /// [`VkeyError`] says which part is wrong.
    pub fn parse(text: &str) -> Result<Self, VkeyError> {
        let mut parts = text.splitn(3, '+');
        let mut part = || parts.next().ok_or(VkeyError::Form);
        let name = part()?;
        let id = part()?;
        let encoded = part()?;
        let bytes = parse_base64(encoded).ok_or(VkeyError::Form)?;
        if !is_key_name(name) {
            return Err(VkeyError::Form);
        }

        let (kind, raw) = split_type(&bytes)?;
        let key = Self::new(name, kind, PublicKey::from_bytes(kind.algorithm(), raw)?);
        let want = hex::encode(key.key_id);
        if id == want {
            Ok(key)
        } else {
            let got = id.to_owned();
            Err(VkeyError::KeyId { want, got })
        }
    }

    /// Creates the verifier key for one of the log's keys.
    pub(crate) fn for_log(origin: &str, key: PublicKey) -> Self {
        Self::new(origin, KeyKind::Log(key.algorithm()), key)
    }

    /// A cosigner's key, which must be Ed25519.
    ///
    /// # Errors
    /// [`KeyError`] if the bytes are not a valid Ed25519 key.
    pub fn for_cosigner(name: &str, key: &[u8; 32]) -> Result<Self, KeyError> {
        let key = PublicKey::from_bytes(Algorithm::Ed25519, key)?;
        Ok(Self::new(name, KeyKind::Cosignature, key))
    }

    /// A log's head key, which must be Ed25519.
    ///
    /// # Errors
    /// [`KeyError`] if the bytes are not a valid Ed25519 key.
    pub fn for_heads(origin: &str, key: &[u8; 32]) -> Result<Self, KeyError> {
        let key = PublicKey::from_bytes(Algorithm::Ed25519, key)?;
        Ok(Self::for_log(origin, key))
    }

    fn new(name: &str, kind: KeyKind, key: PublicKey) -> Self {
        Self {
            name: name.to_owned(),
            key_id: key_id(name, kind.note_type(), key.as_bytes()),
            kind,
            key,
        }
    }

    /// The name on the key's signature lines.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The id in the key's signature lines.
    pub fn key_id(&self) -> [u8; 4] {
        self.key_id
    }

    /// The kind of message that the key signs.
    pub fn kind(&self) -> KeyKind {
        self.kind
    }

    /// The key itself.
    pub fn public_key(&self) -> &PublicKey {
        &self.key
    }

    /// Whether a line claims to be by this key.
    pub fn names(&self, line: &NoteSignature) -> bool {
        self.name == line.name && self.key_id == line.key_id
    }

    /// Verifies a signature over a note text. `blob` holds the line's bytes after the key id.
    ///
    /// Returns the time of a cosignature in seconds since the Unix epoch, `None` for a log
    /// signature.
    ///
    /// # Errors
    /// [`InvalidSignature`], whatever the reason.
    pub fn verify(&self, text: &str, blob: &[u8]) -> Result<Option<u64>, InvalidSignature> {
        match self.kind {
            KeyKind::Log(_) => {
                self.key.verify(text.as_bytes(), blob)?;
                Ok(None)
            }
            KeyKind::Cosignature => {
                let (time, signature) = split_time(blob)?;
                let message = cosigned_message(text, time);
                self.key.verify(message.as_bytes(), signature)?;
                Ok(Some(time))
            }
            KeyKind::TreeCosignature => {
                let (time, signature) = split_time(blob)?;
                let message = cosigned_tree(&self.name, text, time).ok_or(InvalidSignature)?;
                self.key.verify(&message, signature)?;
                Ok(Some(time))
            }
        }
    }
}

impl fmt::Display for VerifierKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let typed = [self.kind.note_type(), self.key.as_bytes()].concat();
        let name = &self.name;
        let id = hex::encode(self.key_id);
        write!(f, "{name}+{id}+{}", base64(&typed))
    }
}

fn split_time(blob: &[u8]) -> Result<(u64, &[u8]), InvalidSignature> {
    let (time, signature) = blob.split_first_chunk().ok_or(InvalidSignature)?;
    let time = u64::from_be_bytes(*time);
    if time > COSIGNATURE_TIME_MAX {
        return Err(InvalidSignature);
    }
    Ok((time, signature))
}

fn split_type(bytes: &[u8]) -> Result<(KeyKind, &[u8]), VkeyError> {
    let typed = |kind: KeyKind| Some((kind, bytes.strip_prefix(kind.note_type())?));
    let found = KeyKind::ALL.into_iter().find_map(typed);
    let first = bytes.first().copied().ok_or(VkeyError::Form)?;
    found.ok_or(VkeyError::UnknownType(first))
}
