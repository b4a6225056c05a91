//! The encryption of values, under a tenant's key or a record's. `client/PRIVACY.md` specifies it.

use aes_siv::KeyInit as _;
use aes_siv::siv::Aes256Siv;
use bytes::Bytes;
use hkdf::SimpleHkdf;
use sha3::Sha3_256;
use zeroize::Zeroizing;

use crate::entry::MEDIA_TYPE_LEN_MAX;

/// Prefix of the `info` of every derived key.
const DERIVATION: &str = "candor.tenant-key.v1/";

/// Associated data of every ciphertext.
const ASSOCIATED_DATA: &[u8] = b"candor.value.v1";

/// The key that encrypts values.
#[derive(Clone)]
pub struct ValueKey(Zeroizing<[u8; 64]>);

impl ValueKey {
    /// Derives the key from a secret.
    pub fn new(secret: &[u8; 32], tenant: &str) -> Self {
        Self(derive(secret, "value", tenant))
    }

    /// Encrypts a value with its media type. Returns `None` if that is too long.
    pub fn encrypt(&self, media_type: &str, value: &[u8]) -> Option<Vec<u8>> {
        if media_type.len() > MEDIA_TYPE_LEN_MAX {
            return None;
        }

        let len = u8::try_from(media_type.len()).ok()?;
        let framed = Zeroizing::new([&[len], media_type.as_bytes(), value].concat());
        self.cipher().encrypt([ASSOCIATED_DATA], &framed).ok()
    }

    /// Returns the media type and the value, unless the ciphertext is not one of this key.
    pub fn decrypt(&self, ciphertext: &[u8]) -> Option<(String, Bytes)> {
        let framed = Bytes::from(self.cipher().decrypt([ASSOCIATED_DATA], ciphertext).ok()?);
        let (len, rest) = framed.split_first()?;
        let (media_type, value) = rest.split_at_checked(usize::from(*len))?;
        let media_type = String::from_utf8(media_type.to_vec()).ok()?;
        Some((media_type, framed.slice_ref(value)))
    }

    fn cipher(&self) -> Aes256Siv {
        Aes256Siv::new_from_slice(self.0.as_slice()).expect("invariant: 64 bytes")
    }
}

/// Returns the ID by which media types name a key.
pub fn key_id(secret: &[u8; 32], tenant: &str) -> [u8; 4] {
    *derive(secret, "id", tenant)
}

/// Returns the key that computes pseudonyms.
pub fn digest_key(secret: &[u8; 32], tenant: &str) -> Zeroizing<[u8; 32]> {
    derive(secret, "digest", tenant)
}

/// Returns the value that commits to a key. AES-SIV alone does not: its writer could prepare one
/// ciphertext that two keys open.
pub fn commitment(secret: &[u8; 32], tenant: &str) -> [u8; 32] {
    *derive(secret, "commitment", tenant)
}

/// Returns the key that computes the salts of cached outputs.
pub fn salt_key(secret: &[u8; 32], tenant: &str) -> Zeroizing<[u8; 32]> {
    derive(secret, "output-salt", tenant)
}

/// Returns the secret of the cached output that has this salt.
pub fn output_secret(secret: &[u8; 32], tenant: &str, salt: &[u8; 32]) -> Zeroizing<[u8; 32]> {
    derive(secret, &format!("output/{}", hex::encode(salt)), tenant)
}

/// HKDF-Expand (RFC 5869) with SHA3-256. The secret is uniformly random, so there is no extract
/// step.
fn derive<const N: usize>(secret: &[u8; 32], purpose: &str, tenant: &str) -> Zeroizing<[u8; N]> {
    let info = [DERIVATION, purpose, "\n", tenant].concat();
    let mut key = Zeroizing::new([0; N]);
    SimpleHkdf::<Sha3_256>::from_prk(secret)
        .expect("invariant: the secret is as long as a hash")
        .expand(info.as_bytes(), key.as_mut_slice())
        .expect("invariant: no key has more than 64 bytes");
    key
}
