//! Signature algorithms and public keys: the three of suite 1, and those that witnesses may use.
//!
//! Ed25519 (RFC 8032) relies on an elliptic curve, ML-DSA-65 (FIPS 204) on a lattice, and
//! SLH-DSA-SHA2-128f (FIPS 205) on a hash function alone, so breaking one leaves the other two
//! intact. All sign the note text in pure mode with an empty context, so OpenSSL, Node and Python
//! can verify them without this crate.
//!
//! Neither of the underlying post-quantum implementations has been audited by a third party.

use core::fmt;
use std::sync::Arc;

use ::ml_dsa::{MlDsa44, MlDsa65};

mod ed25519;
mod ml_dsa;
pub(crate) mod slh_dsa;

/// A signature algorithm with its parameter set. Each relies on one hardness assumption.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Algorithm {
    /// Ed25519, RFC 8032, checked strictly: an elliptic curve.
    Ed25519,
    /// ML-DSA-44, FIPS 204: a structured lattice. Witnesses sign with it, never the log.
    MlDsa44,
    /// ML-DSA-65, FIPS 204: a structured lattice.
    MlDsa65,
    /// SLH-DSA-SHA2-128f, FIPS 205: SHA-256 alone.
    SlhDsaSha2128f,
}

impl Algorithm {
    /// The algorithms of suite 1, in the order of keys and signature lines.
    pub const SUITE_1: [Self; 3] = [Self::Ed25519, Self::MlDsa65, Self::SlhDsaSha2128f];

    /// The name in key files, errors and verdicts.
    pub fn name(self) -> &'static str {
        match self {
            Self::Ed25519 => "ed25519",
            Self::MlDsa44 => "ml-dsa-44",
            Self::MlDsa65 => "ml-dsa-65",
            Self::SlhDsaSha2128f => "slh-dsa-sha2-128f",
        }
    }

    /// The display name, as written in the algorithm's standard.
    pub fn title(self) -> &'static str {
        match self {
            Self::Ed25519 => "Ed25519",
            Self::MlDsa44 => "ML-DSA-44",
            Self::MlDsa65 => "ML-DSA-65",
            Self::SlhDsaSha2128f => "SLH-DSA-SHA2-128f",
        }
    }

    /// The algorithm of suite 1 with this name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::SUITE_1
            .into_iter()
            .find(|algorithm| algorithm.name() == name)
    }

    /// The length of a raw public key in bytes.
    pub fn public_key_len(self) -> usize {
        match self {
            Self::Ed25519 | Self::SlhDsaSha2128f => 32,
            Self::MlDsa44 => 1_312,
            Self::MlDsa65 => 1_952,
        }
    }

    /// The exact length of a signature in bytes.
    pub fn signature_len(self) -> usize {
        match self {
            Self::Ed25519 => 64,
            Self::MlDsa44 => 2_420,
            Self::MlDsa65 => 3_309,
            Self::SlhDsaSha2128f => 17_088,
        }
    }

    /// The C2SP signature type, which precedes the raw key in a vkey and in a key id's preimage.
    /// Ed25519 cosignature keys have a different type.
    pub fn note_type(self) -> &'static [u8] {
        match self {
            Self::Ed25519 => &[0x01],
            Self::MlDsa44 => &[0x06],
            Self::MlDsa65 => b"\xffcandor.ml-dsa-65.v1",
            Self::SlhDsaSha2128f => b"\xffcandor.slh-dsa-sha2-128f.v1",
        }
    }
}

impl fmt::Display for Algorithm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A public key, decoded once on construction.
///
/// Cost: decoding takes about 0.1 ms for ML-DSA-65 and is negligible for the others. Clones share
/// the decoded form (about 30 KiB for ML-DSA-65).
#[derive(Clone)]
pub struct PublicKey {
    algorithm: Algorithm,
    bytes: Arc<[u8]>,
    verifier: Arc<dyn Verifier>,
}

/// An error from decoding a public key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// The key has the wrong length.
    #[error("an `{algorithm}` public key must have {want} bytes, not {got}")]
    Length {
        /// The requested algorithm.
        algorithm: Algorithm,
        /// The standard's length.
        want: usize,
        /// The actual length.
        got: usize,
    },
    /// The bytes cannot be decoded, or encode a weak key for which anyone could sign.
    #[error("invalid or weak `{algorithm}` public key")]
    Unusable {
        /// The requested algorithm.
        algorithm: Algorithm,
    },
}

/// A signature that does not verify: wrong length, not decodable, or not made by the key over these
/// bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the signature does not verify")]
pub struct InvalidSignature;

impl PublicKey {
    /// Decodes a raw key in its standard encoding.
    ///
    /// # Errors
    /// [`KeyError`] if the key has the wrong length, is weak or cannot be decoded.
    pub fn from_bytes(algorithm: Algorithm, bytes: &[u8]) -> Result<Self, KeyError> {
        let want = algorithm.public_key_len();
        if bytes.len() != want {
            let got = bytes.len();
            return Err(KeyError::Length {
                algorithm,
                want,
                got,
            });
        }

        let verifier = match algorithm {
            Algorithm::Ed25519 => ed25519::decode(bytes),
            Algorithm::MlDsa44 => ml_dsa::decode::<MlDsa44>(bytes),
            Algorithm::MlDsa65 => ml_dsa::decode::<MlDsa65>(bytes),
            Algorithm::SlhDsaSha2128f => slh_dsa::decode(bytes),
        };
        Ok(Self {
            algorithm,
            bytes: bytes.into(),
            verifier: verifier.ok_or(KeyError::Unusable { algorithm })?,
        })
    }

    /// The key's algorithm.
    pub fn algorithm(&self) -> Algorithm {
        self.algorithm
    }

    /// The raw key in its standard encoding.
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Checks a signature over exactly these bytes, pure mode, empty context.
    ///
    /// Cost: 0.03 ms for Ed25519, 0.07 ms for ML-DSA-65, 0.44 ms for SLH-DSA-SHA2-128f.
    ///
    /// # Errors
    /// [`InvalidSignature`], whatever the reason.
    pub fn verify(&self, message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        self.verify_with_context(message, &[], signature)
    }

    /// Verifies a signature with a context string. Candor never signs with one, but published test
    /// vectors do. Pure Ed25519 has no context and rejects a non-empty one.
    pub(crate) fn verify_with_context(
        &self,
        message: &[u8],
        context: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        if signature.len() == self.algorithm.signature_len()
            && self.verifier.verifies(message, context, signature)
        {
            Ok(())
        } else {
            Err(InvalidSignature)
        }
    }
}

impl PartialEq for PublicKey {
    fn eq(&self, other: &Self) -> bool {
        self.algorithm == other.algorithm && self.bytes == other.bytes
    }
}

impl Eq for PublicKey {}

impl fmt::Debug for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let head = hex::encode(self.bytes.iter().take(8).copied().collect::<Vec<_>>());
        write!(f, "{}:{head}..", self.algorithm)
    }
}

/// A decoded public key of any algorithm.
trait Verifier: Send + Sync {
    /// Returns whether the signature is valid for this key, message and context.
    fn verifies(&self, message: &[u8], context: &[u8], signature: &[u8]) -> bool;
}

#[cfg(test)]
mod tests;
