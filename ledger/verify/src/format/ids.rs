//! Distinct types for identifiers and sizes that must not be confused.

use core::fmt;

use crate::format::text::parse_hex;

/// Position of an entry in the ledger, from 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Seq(pub u64);

/// Number of entries in a ledger, or in the prefix of one that a checkpoint covers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TreeSize(pub u64);

/// A node's id. It is never reused within an origin; a machine that rejoins gets a new one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub u64);

impl Seq {
    /// The size of the smallest ledger that holds this entry.
    ///
    /// `None` at the last representable position.
    pub fn size_including(self) -> Option<TreeSize> {
        self.0.checked_add(1).map(TreeSize)
    }
}

impl TreeSize {
    /// The last entry of a ledger of this size, `None` when empty.
    pub fn last(self) -> Option<Seq> {
        self.0.checked_sub(1).map(Seq)
    }

    /// Returns whether a ledger of this size includes the entry.
    pub fn covers(self, seq: Seq) -> bool {
        seq.0 < self.0
    }
}

impl fmt::Display for Seq {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Display for TreeSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A client's request id: a `UUIDv7` (RFC 9562), so ids are ordered by the client's clock.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId([u8; 16]);

/// A text or number that is not a `UUIDv7` in its canonical lower-case form.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a version 7 UUID in lower-case hyphenated form")]
pub struct RequestIdError(pub String);

impl RequestId {
    /// Creates an id from 16 bytes in network order.
    ///
    /// # Errors
    /// When version or variant bits are not those of a `UUIDv7`.
    pub fn from_bytes(bytes: [u8; 16]) -> Result<Self, RequestIdError> {
        let id = Self(bytes);
        let [_, _, _, _, _, _, version, _, variant, ..] = bytes;
        if version >> 4 == 7 && variant >> 6 == 0b10 {
            Ok(id)
        } else {
            Err(RequestIdError(id.to_string()))
        }
    }

    /// Parses `xxxxxxxx-xxxx-7xxx-[89ab]xxx-xxxxxxxxxxxx` in lower case.
    ///
    /// # Errors
    /// Fails for any other text.
    pub fn parse(text: &str) -> Result<Self, RequestIdError> {
        let id = text.as_bytes().try_into().ok().and_then(Self::read);
        id.ok_or_else(|| RequestIdError(text.to_owned()))
    }

    /// Like [`RequestId::parse`], but without an error value.
    pub(crate) fn read(text: &[u8; 36]) -> Option<Self> {
        let mut digits = [0; 32];
        let mut unfilled = digits.as_mut_slice();
        let mut rest = text.as_slice();
        for len in GROUPS {
            let (group, after) = rest.split_at_checked(len)?;
            let (target, remaining) = unfilled.split_at_mut_checked(len)?;
            target.copy_from_slice(group);
            unfilled = remaining;

            rest = match after {
                [b'-', after @ ..] => after,
                [] => break,
                _ => return None,
            };
        }

        Self::from_bytes(parse_hex(digits)?).ok()
    }

    /// The text form.
    pub(crate) fn to_ascii(self) -> [u8; 36] {
        let mut buffer = hex::Buffer::<16>::new();
        let mut digits = buffer.format(&self.0).as_bytes();
        let mut text = [b'-'; 36];
        let mut rest = text.as_mut_slice();
        for len in GROUPS {
            let (target, after) = rest.split_at_mut(len);
            let (group, remaining) = digits.split_at(len);
            target.copy_from_slice(group);
            digits = remaining;

            // Skip the hyphen, which is already there.
            rest = after.get_mut(1..).unwrap_or_default();
        }
        text
    }

    /// Returns the 16 bytes in network order, which sort in the same order as the ids.
    pub fn to_bytes(self) -> [u8; 16] {
        self.0
    }

    /// Returns the id's 48-bit timestamp in milliseconds since the Unix epoch.
    pub fn unix_millis(self) -> u64 {
        let head = self.0.iter().take(6);
        head.fold(0, |millis, byte| millis << 8 | u64::from(*byte))
    }
}

/// The number of digits in each hyphen-separated group.
const GROUPS: [usize; 5] = [8, 4, 4, 4, 12];

impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = self.to_ascii();
        f.write_str(core::str::from_utf8(&text).map_err(|_| fmt::Error)?)
    }
}

impl fmt::Debug for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;

    #[test]
    fn request_ids_have_one_text_form_and_carry_their_time() {
        // The example of RFC 9562 appendix A.6: 2022-02-22T19:22:22Z.
        let text = "017f22e2-79b0-7cc3-98c4-dc0c0c07398f";
        let id = RequestId::parse(text).unwrap();
        assert_eq!(id.to_string(), text);
        assert_eq!(id.unix_millis(), 1_645_557_742_000);
        for other in [
            "017F22E2-79b0-7cc3-98c4-dc0c0c07398f",
            "017f22e279b07cc398c4dc0c0c07398f",
            "017f22e2-79b0-4cc3-98c4-dc0c0c07398f",
            "017f22e2-79b0-7cc3-18c4-dc0c0c07398f",
            "017f22e2-79b0-7cc3-98c4-dc0c0c07398",
            "",
        ] {
            assert!(RequestId::parse(other).is_err(), "{other}");
        }
    }
}
