//! An entry's nonce and its text form.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};

/// 128 bits derived from the command's secret seed, which make an entry's leaf hash unguessable.
///
/// Text form: 22 characters of base64url.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Nonce(pub [u8; 16]);

impl Nonce {
    /// Returns the text form.
    pub fn to_text(self) -> String {
        BASE64_URL_SAFE_NO_PAD.encode(self.0)
    }

    /// Parses the text form.
    pub fn read(text: &[u8]) -> Option<Self> {
        let mut bytes = [0; 16];
        let len = BASE64_URL_SAFE_NO_PAD.decode_slice(text, &mut bytes).ok()?;
        (len == bytes.len()).then_some(Self(bytes))
    }
}
