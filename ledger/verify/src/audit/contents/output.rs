//! A cached output with a key of its own. `client/PRIVACY.md` specifies the format.
//!
//! ```text
//! salt, 32 bytes || commitment to the output's secret, 32 bytes || SIV || ciphertext
//! ```

use bytes::Bytes;

use super::cipher::{ValueKey, commitment};

/// The role under which a file carries the output of a `cache.write`.
pub const OUTPUT_ROLE: &str = "output";

/// Encrypts an output under its own secret. Returns `None` if the media type is too long.
pub fn encrypt(
    secret: &[u8; 32],
    tenant: &str,
    salt: &[u8; 32],
    media_type: &str,
    output: &[u8],
) -> Option<Vec<u8>> {
    let ciphertext = ValueKey::new(secret, tenant).encrypt(media_type, output)?;
    Some([salt, &commitment(secret, tenant), ciphertext.as_slice()].concat())
}

/// Returns the salt from which the tenant key derives a stored output's secret.
pub fn salt(stored: &[u8]) -> Option<&[u8; 32]> {
    stored.first_chunk()
}

/// Returns the media type and the output, unless the stored bytes commit to another secret.
pub fn decrypt(secret: &[u8; 32], tenant: &str, stored: &[u8]) -> Option<(String, Bytes)> {
    let (_salt, rest) = stored.split_first_chunk::<32>()?;
    let (committed, ciphertext) = rest.split_first_chunk::<32>()?;
    if *committed != commitment(secret, tenant) {
        return None;
    }
    ValueKey::new(secret, tenant).decrypt(ciphertext)
}
