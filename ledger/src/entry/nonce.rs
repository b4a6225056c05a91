//! The nonce of an entry, and its text.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};

/// What makes the leaf of an entry unguessable: 128 bits from the command's secret seed.
///
/// Text form: 22 characters of base64url.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Nonce(pub [u8; 16]);

impl Nonce {
    pub(super) const TEXT_LEN: usize = 22;

    pub(super) fn to_ascii(self) -> [u8; Self::TEXT_LEN] {
        let mut text = [0; Self::TEXT_LEN];
        let written = BASE64_URL_SAFE_NO_PAD.encode_slice(self.0, &mut text);
        written.expect("invariant: 22 characters hold 16 bytes");
        text
    }

    pub(super) fn read(text: &[u8]) -> Option<Self> {
        let mut bytes = [0; 16];
        let len = BASE64_URL_SAFE_NO_PAD.decode_slice(text, &mut bytes).ok()?;
        (len == bytes.len()).then_some(Self(bytes))
    }
}
