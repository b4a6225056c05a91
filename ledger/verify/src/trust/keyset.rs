//! The log's identity: an origin and three public keys, identified by one hash.

use core::fmt;

use crate::format::digest::sha3_256_parts;
use crate::trust::note::{KeyKind, VerifierKey, VkeyError};
use crate::trust::signature::{Algorithm, KeyError, PublicKey};

/// Suite 1: Ed25519, ML-DSA-65, SLH-DSA-SHA2-128f, all three over the note text.
pub const SUITE_1: u16 = 1;

/// Maximum origin length in bytes. `<origin>/node/<20 digits>` is 26 bytes longer and must fit the
/// 255 bytes that C2SP tlog-cosignature allows for a cosigner's name.
pub const ORIGIN_LEN_MAX: usize = 229;

const LABEL: &[u8] = b"candor.keyset.v1\n";

/// The public keys of one log under one suite. The log always signs with all of them.
///
/// The id is SHA3-256(`candor.keyset.v1` || 0x0A || u32 len || origin || u16 suite || for each key
/// in suite order: u32 len || raw key). Auditors pin it. Every checkpoint names it, so even a
/// single signature proves that it is one of three.
#[derive(Clone, PartialEq, Eq)]
pub struct KeySet {
    keys: [VerifierKey; 3],
    id: [u8; 32],
}

/// An error from building a key set.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeySetError {
    /// A key belongs to a node or witness.
    #[error(
        "key {position} is a node's or witness's cosignature key (`{kind}`): expected the \
             log's own `{want}` key"
    )]
    Cosigner {
        /// The key's position, from 1.
        position: usize,
        /// The algorithm that the suite requires at this position.
        want: Algorithm,
        /// The key's actual kind.
        kind: KeyKind,
    },
    /// A key is invalid.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The keys' algorithms or order do not match the suite.
    #[error("key {position} of a suite 1 key set must be `{want}`, not `{got}`")]
    Order {
        /// The key's position, from 1.
        position: usize,
        /// The algorithm that the suite requires at this position.
        want: Algorithm,
        /// The actual algorithm.
        got: String,
    },
    /// The origin is not a valid log name.
    #[error(
        "invalid origin `{0}`: expected 1 to {ORIGIN_LEN_MAX} printable ASCII characters \
             without space or `+`"
    )]
    Origin(String),
    /// A verifier key's name differs from the origin.
    #[error("key {position} is named `{got}`, not `{want}`")]
    OtherName {
        /// The key's position, from 1.
        position: usize,
        /// The origin.
        want: String,
        /// The key's name.
        got: String,
    },
    /// A suite that this version does not know; a newer one may.
    #[error("unknown suite `{0}`: this version supports only suite 1")]
    UnknownSuite(u16),
    /// A verifier key cannot be parsed.
    #[error("key {position}: {problem}")]
    Vkey {
        /// The key's position, from 1.
        position: usize,
        /// The parse error.
        problem: VkeyError,
    },
}

impl KeySet {
    /// Builds a key set from three decoded keys in suite order.
    ///
    /// # Errors
    /// [`KeySetError`] for an unknown suite, an invalid origin, or keys of the wrong algorithms.
    pub fn new(origin: &str, suite: u16, keys: [PublicKey; 3]) -> Result<Self, KeySetError> {
        check_suite(suite)?;
        check_origin(origin)?;
        for (position, (key, want)) in (1..).zip(keys.iter().zip(Algorithm::SUITE_1)) {
            if key.algorithm() != want {
                let got = key.algorithm().to_string();
                return Err(KeySetError::Order {
                    position,
                    want,
                    got,
                });
            }
        }

        let id = key_set_id(origin, suite, &keys);
        let keys = keys.map(|key| VerifierKey::for_log(origin, key));
        Ok(Self { keys, id })
    }

    /// Builds a key set from three raw keys in suite order, as stored in the genesis entry.
    ///
    /// # Errors
    /// The same as [`KeySet::new`], and for invalid key bytes.
    pub fn from_raw(origin: &str, suite: u16, raw: [&[u8]; 3]) -> Result<Self, KeySetError> {
        check_suite(suite)?;
        let [first, second, third] = Algorithm::SUITE_1;
        let [a, b, c] = raw;
        let keys = [
            PublicKey::from_bytes(first, a)?,
            PublicKey::from_bytes(second, b)?,
            PublicKey::from_bytes(third, c)?,
        ];
        Self::new(origin, suite, keys)
    }

    /// Builds a key set from three verifier keys in suite order, as written in a policy.
    ///
    /// # Errors
    /// The same as [`KeySet::new`], and for text that is not a verifier key of this origin.
    pub fn from_vkeys(origin: &str, suite: u16, vkeys: [&str; 3]) -> Result<Self, KeySetError> {
        check_suite(suite)?;
        let [first, second, third] = Algorithm::SUITE_1;
        let [a, b, c] = vkeys;
        let keys = [
            log_key(origin, 1, first, a)?,
            log_key(origin, 2, second, b)?,
            log_key(origin, 3, third, c)?,
        ];
        Self::new(origin, suite, keys)
    }

    /// The log's name, which is the first line of every checkpoint.
    pub fn origin(&self) -> &str {
        let [key, ..] = &self.keys;
        key.name()
    }

    /// The suite's number.
    pub fn suite(&self) -> u16 {
        SUITE_1
    }

    /// The key-set id.
    pub fn id(&self) -> [u8; 32] {
        self.id
    }

    /// The keys in suite order, with their C2SP names and key ids.
    pub fn keys(&self) -> &[VerifierKey; 3] {
        &self.keys
    }

    /// The keys in suite order as C2SP verifier keys.
    pub fn vkeys(&self) -> [String; 3] {
        self.keys.each_ref().map(ToString::to_string)
    }
}

impl fmt::Debug for KeySet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "KeySet({} {})", self.origin(), hex::encode(self.id))
    }
}

/// Returns whether the text is a valid log name.
pub(crate) fn is_origin(origin: &str) -> bool {
    let printable = origin
        .bytes()
        .all(|byte| byte.is_ascii_graphic() && byte != b'+');
    printable && (1..=ORIGIN_LEN_MAX).contains(&origin.len())
}

/// Fails unless the text may be a log's origin.
pub fn check_origin(origin: &str) -> Result<(), KeySetError> {
    if is_origin(origin) {
        Ok(())
    } else {
        Err(KeySetError::Origin(origin.to_owned()))
    }
}

fn check_suite(suite: u16) -> Result<(), KeySetError> {
    if suite == SUITE_1 {
        Ok(())
    } else {
        Err(KeySetError::UnknownSuite(suite))
    }
}

fn log_key(
    origin: &str,
    position: usize,
    want: Algorithm,
    vkey: &str,
) -> Result<PublicKey, KeySetError> {
    let key =
        VerifierKey::parse(vkey).map_err(|problem| KeySetError::Vkey { position, problem })?;
    match key.kind() {
        KeyKind::Log(got) if got == want => {}
        KeyKind::Log(got) => {
            let got = got.to_string();
            return Err(KeySetError::Order {
                position,
                want,
                got,
            });
        }
        kind @ (KeyKind::Cosignature | KeyKind::TreeCosignature) => {
            return Err(KeySetError::Cosigner {
                position,
                want,
                kind,
            });
        }
    }

    if key.name() != origin {
        return Err(KeySetError::OtherName {
            position,
            want: origin.to_owned(),
            got: key.name().to_owned(),
        });
    }
    Ok(key.public_key().clone())
}

fn key_set_id(origin: &str, suite: u16, keys: &[PublicKey; 3]) -> [u8; 32] {
    let length = |bytes: &[u8]| {
        let length = u32::try_from(bytes.len()).expect("invariant: origins and keys are short");
        length.to_be_bytes()
    };

    let [a, b, c] = keys.each_ref().map(PublicKey::as_bytes);
    sha3_256_parts(&[
        LABEL,
        &length(origin.as_bytes()),
        origin.as_bytes(),
        &suite.to_be_bytes(),
        &length(a),
        a,
        &length(b),
        b,
        &length(c),
        c,
    ])
}
