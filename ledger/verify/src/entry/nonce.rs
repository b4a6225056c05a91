//! The nonce of an entry, and its text.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};

/// What makes the leaf of an entry unguessable: 128 bits from the command's secret seed.
///
/// Text form: 22 characters of base64url.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Nonce(pub [u8; 16]);

impl Nonce {
    /// Writes the text form.
    pub fn to_text(self) -> String {
        BASE64_URL_SAFE_NO_PAD.encode(self.0)
    }

    /// Reads the text form.
    pub fn read(text: &[u8]) -> Option<Self> {
        let mut bytes = [0; 16];
        let len = BASE64_URL_SAFE_NO_PAD.decode_slice(text, &mut bytes).ok()?;
        (len == bytes.len()).then_some(Self(bytes))
    }
}
