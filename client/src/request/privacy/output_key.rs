//! Gives a cached output a key of its own, so that it can be disclosed and erased alone.

use bytes::Bytes;
use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::tenant::{ENCRYPTED_MEDIA_TYPE, OWN_KEY_PARAMETER};
use candor_ledger::fingerprint::{FieldError, Fingerprint};
use candor_ledger::internal::{cipher, output};
use zeroize::Zeroizing;

use super::{OpenError, TenantKey, mac, too_long};

impl TenantKey {
    /// Computes the salt that makes the same output of the same request the same stored value.
    /// `digest` is that of the plaintext, and `number` counts the times that retention has erased it.
    pub(crate) fn output_salt(
        &self,
        fingerprint: Fingerprint,
        digest: [u8; 32],
        media_type: &str,
        number: u32,
    ) -> Result<[u8; 32], FieldError> {
        let key = cipher::salt_key(&self.writing_secrets()?.root, &self.tenant);
        let fingerprint = fingerprint.to_string();
        let digest = TaggedDigest::sha3(digest).to_string();
        let suffix = match number {
            0 => String::new(),
            _ => format!("\n{number}"),
        };
        Ok(mac(
            &key,
            &[&fingerprint, "\n", &digest, "\n", media_type, &suffix],
        ))
    }

    /// Like [`Self::seal`], under the key that follows from `salt`.
    pub(crate) fn seal_with_own_key(
        &self,
        salt: &[u8; 32],
        media_type: &str,
        plaintext: &[u8],
    ) -> Result<(String, Bytes), FieldError> {
        let secret = cipher::output_secret(&self.writing_secrets()?.root, &self.tenant, salt);
        let stored = output::encrypt(&secret, &self.tenant, salt, media_type, plaintext);
        let stored = stored.ok_or_else(|| too_long(media_type))?;

        let id = self.id();
        let media_type = format!("{ENCRYPTED_MEDIA_TYPE}{id}{OWN_KEY_PARAMETER}");
        Ok((media_type, stored.into()))
    }

    /// Returns the secret of an output that has a key of its own. It opens nothing else.
    pub(crate) fn output_secret(
        &self,
        media_type: &str,
        stored: &[u8],
    ) -> Result<Zeroizing<[u8; 32]>, OpenError> {
        let root = &self.reading_secrets(media_type)?.root;
        let salt = output::salt(stored).ok_or(OpenError::Forged)?;
        Ok(cipher::output_secret(root, &self.tenant, salt))
    }
}
