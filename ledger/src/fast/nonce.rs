//! Validation of a nonce's text without decoding it, since no rule reads its bits.

use candor_verify::entry::Nonce;

/// The length of a nonce's text.
pub(super) const TEXT_LEN: usize = 22;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct NonceText([u8; TEXT_LEN]);

impl NonceText {
    pub(super) fn read(text: &[u8]) -> Option<Self> {
        let text: [u8; TEXT_LEN] = text.try_into().ok()?;
        let is_digit = |char: u8| char.is_ascii_alphanumeric() | matches!(char, b'-' | b'_');
        // Branch-free, so that the compiler can vectorize it.
        let are_digits = text.iter().fold(true, |all, char| all & is_digit(*char));
        // The last digit has two bits of the nonce and four zeros.
        let has_zero_padding = matches!(text, [.., b'A' | b'Q' | b'g' | b'w']);
        (are_digits && has_zero_padding).then_some(Self(text))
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
        for at in 0..TEXT_LEN {
            for byte in 0..=u8::MAX {
                let mut text = Nonce([9; 16]).to_text().into_bytes();
                text[at] = byte;
                assert_eq!(
                    NonceText::read(&text).map(NonceText::decode),
                    Nonce::read(&text)
                );
            }
        }
    }
}
