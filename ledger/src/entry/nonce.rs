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

/// The text of a nonce, checked but not decoded: no rule reads its bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct NonceText([u8; Nonce::TEXT_LEN]);

impl NonceText {
    pub(super) fn read(text: &[u8]) -> Option<Self> {
        let text: [u8; Nonce::TEXT_LEN] = text.try_into().ok()?;
        let is_digit = |char: u8| char.is_ascii_alphanumeric() | matches!(char, b'-' | b'_');
        // Without a branch, so that the compiler checks many characters at once.
        let are_digits = text.iter().fold(true, |all, char| all & is_digit(*char));
        // The last digit has two bits of the nonce and four zeros.
        let ends_well = matches!(text, [.., b'A' | b'Q' | b'g' | b'w']);
        (are_digits && ends_well).then_some(Self(text))
    }

    pub(super) fn decode(self) -> Nonce {
        Nonce::read(&self.0).expect("invariant: the text was checked")
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::indexing_slicing, reason = "test")]
    use super::*;

    #[test]
    fn a_text_passes_the_check_exactly_if_it_decodes() {
        for at in 0..Nonce::TEXT_LEN {
            for byte in 0..=u8::MAX {
                let mut text = Nonce([9; 16]).to_ascii();
                text[at] = byte;
                assert_eq!(
                    NonceText::read(&text).map(NonceText::decode),
                    Nonce::read(&text)
                );
            }
        }
    }
}
