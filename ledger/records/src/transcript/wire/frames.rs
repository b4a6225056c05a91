//! The binary messages of Amazon's event streams.
//!
//! ```text
//! total length, headers' length, CRC-32 of those | headers | payload | CRC-32 of all before it
//! ```

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::fields::Fields as _;

const PRELUDE_BYTES: usize = 12;
const CRC_BYTES: usize = 4;

// The types of a header's value.
const TRUE: u8 = 0;
const FALSE: u8 = 1;
const BYTE: u8 = 2;
const SHORT: u8 = 3;
const INTEGER: u8 = 4;
const LONG: u8 = 5;
const BYTE_ARRAY: u8 = 6;
const STRING: u8 = 7;
const TIMESTAMP: u8 = 8;
const UUID: u8 = 9;

/// A message whose checksums are right.
pub struct EventMessage<'a> {
    headers: &'a [u8],
    pub payload: &'a [u8],
}

impl<'a> EventMessage<'a> {
    pub fn parse(bytes: &'a [u8]) -> Option<Self> {
        let (message, message_crc) = bytes.split_last_chunk()?;
        let (lengths, rest) = message.split_first_chunk::<8>()?;
        let (prelude_crc, rest) = rest.split_first_chunk()?;
        let headers_len = u32::from_be_bytes(*lengths.last_chunk()?);
        let (headers, payload) = rest.split_at_checked(headers_len.try_into().ok()?)?;

        let is_intact = crc(message) == *message_crc && crc(lengths) == *prelude_crc;
        is_intact.then_some(Self { headers, payload })
    }

    /// Returns an event of Converse as `{NAME: PAYLOAD}`, or a model's own chunk.
    pub fn event(&self) -> Option<Value> {
        let payload: Value = serde_json::from_slice(self.payload).ok()?;
        match self.header(":event-type")? {
            "chunk" => serde_json::from_slice(&STANDARD.decode(payload.text("bytes")?).ok()?).ok(),
            name => Some(json!({ name: payload })),
        }
    }

    /// Returns a header that is a string.
    pub fn header(&self, wanted: &str) -> Option<&'a str> {
        let mut rest = self.headers;
        loop {
            let name_len = usize::from(*rest.split_off_first()?);
            let name = rest.split_off(..name_len)?;
            let kind = *rest.split_off_first()?;
            let len = match kind {
                TRUE | FALSE => 0,
                BYTE => 1,
                SHORT => 2,
                INTEGER => 4,
                LONG | TIMESTAMP => 8,
                UUID => 16,
                BYTE_ARRAY | STRING => {
                    u16::from_be_bytes(rest.split_off(..2)?.try_into().ok()?).into()
                }
                _ => return None,
            };

            let value = rest.split_off(..len)?;
            if name == wanted.as_bytes() && kind == STRING {
                return std::str::from_utf8(value).ok();
            }
        }
    }
}

/// Encodes a message with short headers and a short payload.
pub fn encode(headers: &[(&str, &str)], payload: &[u8]) -> Vec<u8> {
    let mut encoded = Vec::new();
    for (name, value) in headers {
        encoded.push(name.len().try_into().unwrap_or(u8::MAX));
        encoded.extend(name.bytes().chain([STRING]));
        let len = u16::try_from(value.len()).unwrap_or(u16::MAX);
        encoded.extend(len.to_be_bytes().into_iter().chain(value.bytes()));
    }

    let encode_len = |len: usize| u32::try_from(len).unwrap_or(u32::MAX).to_be_bytes();
    let total_len = PRELUDE_BYTES + encoded.len() + payload.len() + CRC_BYTES;
    let lengths = [encode_len(total_len), encode_len(encoded.len())].concat();

    let mut message = [lengths.as_slice(), &crc(&lengths), &encoded, payload].concat();
    message.extend(crc(&message));
    message
}

fn crc(bytes: &[u8]) -> [u8; 4] {
    let mut crc = flate2::Crc::new();
    crc.update(bytes);
    crc.sum().to_be_bytes()
}
