//! Estimates the memory that parsing a request takes, without parsing it.
//!
//! The 8 bytes of `{"a":1},` become a map of 700 bytes, so a limit on bytes bounds nothing. The
//! estimate also counts inside strings, because arguments and attributes are parsed again.

use prost::encoding::decode_varint;

/// The first node of a map.
const OBJECT_BYTES: usize = 640;
/// The smallest capacity of a list.
const ARRAY_BYTES: usize = 128;
/// A value in a list that has just doubled, or a key with its value.
const VALUE_BYTES: usize = 64;

/// A span, a log record or a metric, with the reason for its rejection.
const ITEM_BYTES: usize = 640;
/// Any other message or text of protobuf.
const FIELD_BYTES: usize = 128;
/// Items are the fields of scopes, which are those of resources.
const ITEM_DEPTH: usize = 2;
/// The library decodes no deeper.
const DEPTH_MAX: usize = 100;

/// The copies of a record's fields that exist while it is checked and written.
const RECORD_COPIES: usize = 4;

/// Returns the cost of JSON, or of lines of it.
pub(crate) fn of_json(body: &[u8]) -> usize {
    let mut cost = 0;
    let mut rest = body;
    while let Some((byte, after)) = rest.split_first() {
        cost += match (byte, after) {
            (b'\\', [b'u', b'0', b'0', high, low, ..]) => {
                of_escape([*high, low.to_ascii_lowercase()])
            }
            _ => of_character(*byte),
        };
        rest = after;
    }
    cost
}

/// Returns the cost of shipped lines, each of which is parsed twice and then becomes a record.
pub(crate) fn of_lines(body: &[u8]) -> usize {
    of_json(body).saturating_mul(RECORD_COPIES)
}

/// Returns the cost of a request to the JSON API, whose fields become records. Strings count only
/// once, so that a large CSV file among the contents passes.
pub(crate) fn of_records(body: &[u8]) -> usize {
    let mut structure = 0;
    let mut is_in_string = false;
    let mut bytes = body.iter();
    while let Some(&byte) = bytes.next() {
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' => _ = bytes.next(),
            _ if is_in_string => {}
            _ => structure += of_character(byte),
        }
    }
    of_json(body) + structure * (RECORD_COPIES - 1)
}

/// Returns the cost of an OTLP export in protobuf.
pub(crate) fn of_otlp(body: &[u8]) -> usize {
    of_fields(body, 0) + of_json(body)
}

fn of_character(character: u8) -> usize {
    match character {
        b'{' => OBJECT_BYTES,
        b'[' => ARRAY_BYTES,
        // Each line of a log can have a reason for its rejection.
        b',' | b'\n' => VALUE_BYTES,
        _ => 0,
    }
}

/// An escaped backslash may start any escape of the text inside.
fn of_escape(digits: [u8; 2]) -> usize {
    match &digits {
        b"7b" | b"5c" => OBJECT_BYTES,
        b"5b" => ARRAY_BYTES,
        b"2c" => VALUE_BYTES,
        _ => 0,
    }
}

/// Counts the fields with a length, as far as the bytes read as a message. Text soon does not.
fn of_fields(mut message: &[u8], depth: usize) -> usize {
    let mut cost = 0;
    while let Ok(key) = decode_varint(&mut message) {
        let (len, is_nested) = match key & 7 {
            0 => (decode_varint(&mut message).map(|_| 0), false),
            1 => (Ok(8), false),
            2 => (decode_varint(&mut message), true),
            // The start and the end of a group, which the library skips.
            3 | 4 => (Ok(0), false),
            5 => (Ok(4), false),
            _ => break,
        };
        let len = len.ok().and_then(|len| usize::try_from(len).ok());
        let Some((field, rest)) = len.and_then(|len| message.split_at_checked(len)) else {
            break;
        };

        if is_nested && depth < DEPTH_MAX {
            cost += if depth <= ITEM_DEPTH {
                ITEM_BYTES
            } else {
                FIELD_BYTES
            };
            cost += of_fields(field, depth + 1);
        }
        message = rest;
    }
    cost
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn structure_costs_much_however_it_is_spelt_and_text_costs_little() {
        let objects = r#"{"a":1},"#.repeat(1_000);
        let escaped = r#"\u007B\"a\":1}\u002c"#.repeat(1_000);
        assert_eq!(of_json(objects.as_bytes()), 704_000);
        assert_eq!(of_json(escaped.as_bytes()), 704_000);

        let prose = r"Dear Ms M\u00fcller, your loan was declined. ".repeat(1_000);
        assert!(of_json(prose.as_bytes()) < 2 * prose.len());

        assert_eq!(of_records(objects.as_bytes()), 4 * 704_000);
        let quoted = serde_json::json!([objects]).to_string();
        assert_eq!(of_records(quoted.as_bytes()), 704_000 + 4 * ARRAY_BYTES);

        // One resource with one scope, which has a hundred empty spans. Its tag reads as a new line.
        let spans = [0x12, 0].repeat(100);
        let export = [&[0x0a, 0xcb, 0x01, 0x12, 0xc8, 0x01][..], &spans].concat();
        assert_eq!(of_otlp(&export), 102 * ITEM_BYTES + VALUE_BYTES);
    }
}
