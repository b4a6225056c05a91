//! The messages that cosigners sign, as specified by c2sp.org/tlog-cosignature v1.0.1.

use crate::format::text::{parse_base64_32, parse_decimal};

/// Latest time of a cosignature: C2SP bounds it to 63 bits.
pub(super) const COSIGNATURE_TIME_MAX: u64 = u64::MAX >> 1;

/// Returns the Ed25519 message: the statement version, the time and the note text.
pub fn cosigned_message(text: &str, time_unix_s: u64) -> String {
    format!("cosignature/v1\ntime {time_unix_s}\n{text}")
}

/// Returns the ML-DSA-44 message: the cosigner's name, the time, and the tree in the text's first
/// three lines. Time 0 makes no claim that the tree was the newest.
///
/// Returns `None` if the text does not describe a tree, or a name does not fit the format.
pub(super) fn cosigned_tree(name: &str, text: &str, time_unix_s: u64) -> Option<Vec<u8>> {
    let mut lines = text.split('\n');
    let origin = lines.next()?;
    let size = lines.next()?;
    let root = lines.next()?;

    let mut message = b"subtree/v1\n\0".to_vec();
    push_name(&mut message, name)?;
    message.extend(time_unix_s.to_be_bytes());
    push_name(&mut message, origin)?;

    // A checkpoint's tree starts at its first leaf.
    message.extend(0_u64.to_be_bytes());
    message.extend(parse_decimal(size)?.to_be_bytes());
    message.extend(parse_base64_32(root)?);
    Some(message)
}

fn push_name(message: &mut Vec<u8>, name: &str) -> Option<()> {
    let len = u8::try_from(name.len()).ok().filter(|len| *len > 0)?;
    message.push(len);
    message.extend(name.as_bytes());
    Some(())
}
