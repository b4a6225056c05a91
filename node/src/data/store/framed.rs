//! Small checksummed files that are written atomically, and accepted either completely or not at
//! all.
//!
//! ```text
//! file   8 bytes magic | u32 format | u32 length of the body | body | SHA3-256 of all before
//! ```
//! Integers are little-endian.

use candor_ledger::codec::{Malformed, Reader, Writer};
use candor_ledger::digest::sha3_256;

/// An error decoding a framed file.
#[derive(Debug)]
pub(crate) enum FrameError {
    /// The file is damaged.
    Damaged(&'static str),
    /// The file has a different format version.
    Format(u32),
}

impl From<Malformed> for FrameError {
    fn from(_: Malformed) -> Self {
        Self::Damaged("its fields do not match its length")
    }
}

/// Encodes a file with the given body.
pub(crate) fn encode(magic: [u8; 8], format: u32, body: &[u8]) -> Vec<u8> {
    let mut file = Writer::default();
    file.raw(&magic).u32_le(format).bytes_le(body);
    let mut file = file.finish();
    let digest = sha3_256(&file);
    file.extend_from_slice(&digest);
    file
}

/// Verifies a file and returns a reader over its body.
pub(crate) fn decode(bytes: &[u8], magic: [u8; 8], format: u32) -> Result<Reader<'_>, FrameError> {
    let too_short = FrameError::Damaged("it is too short");
    let (checked, digest) = bytes.split_last_chunk::<32>().ok_or(too_short)?;
    if sha3_256(checked) != *digest {
        return Err(FrameError::Damaged("its checksum is wrong"));
    }

    let mut file = Reader::new("file", checked);
    if file.array()? != magic {
        return Err(FrameError::Damaged("its magic number is wrong"));
    }
    let actual = file.u32_le()?;
    if actual != format {
        return Err(FrameError::Format(actual));
    }

    let body = file.bytes_le()?;
    file.finish()?;
    Ok(Reader::new("body", body))
}
