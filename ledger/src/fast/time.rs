//! Parses the times of consecutive entries.

use candor_verify::time::Micros;

const FRACTION_DIGITS: usize = 6;

/// Remembers the last second, which consecutive entries often share.
#[derive(Debug, Default)]
pub(super) struct TimeParser {
    /// The last timestamp's text up to the decimal point, and the start of that second.
    second: Option<([u8; SECOND_LEN], u64)>,
}

/// The length of a timestamp up to and including the decimal point.
const SECOND_LEN: usize = 20;

impl TimeParser {
    /// Same as [`Micros::parse`], without an error message.
    pub(super) fn read(&mut self, text: &[u8]) -> Option<Micros> {
        let (second, rest) = text.split_first_chunk()?;
        let fraction = match rest {
            [fraction @ .., b'Z'] if fraction.len() == FRACTION_DIGITS => fraction,
            _ => return None,
        };
        if !fraction.iter().all(u8::is_ascii_digit) {
            return None;
        }
        let fraction = fraction
            .iter()
            .fold(0, |number, digit| number * 10 + u64::from(digit - b'0'));

        if let Some((known, start)) = &self.second
            && known == second
        {
            return Some(Micros(start + fraction));
        }

        let time = Micros::parse(core::str::from_utf8(text).ok()?).ok()?;
        self.second = Some((*second, time.0 - fraction));
        Some(time)
    }
}
