//! Reads the short text fields of a `multipart/form-data` body without copying its files.

use memchr::memmem;
use serde_json::{Map, Value};

/// The fields that records need.
const FIELDS: [&str; 3] = ["model", "safety_identifier", "user"];

/// The maximum size of a field's value.
const MAX_VALUE_BYTES: usize = 4096;

/// Returns the form's fields as a JSON object, or `None` if `content_type` is not that of a form.
pub(super) fn text_fields(content_type: &str, body: &[u8]) -> Option<Value> {
    let (media_type, _) = content_type.split_once(';')?;
    if !media_type
        .trim()
        .eq_ignore_ascii_case("multipart/form-data")
    {
        return None;
    }
    let delimiter = format!("\r\n--{}", parameter(content_type, "boundary")?);
    let mut fields = Map::new();
    let mut start = 0;
    // The first delimiter has no line break before it, so it counts as a line of the first headers.
    for end in memmem::find_iter(body, delimiter.as_bytes()) {
        fields.extend(body.get(start..end).and_then(text_field));
        start = end + delimiter.len();
    }
    Some(Value::Object(fields))
}

fn text_field(part: &[u8]) -> Option<(String, Value)> {
    let (headers, rest) = part.split_at_checked(memmem::find(part, b"\r\n\r\n")?)?;
    let value = rest
        .get(4..)
        .filter(|value| value.len() <= MAX_VALUE_BYTES)?;
    let disposition = std::str::from_utf8(headers)
        .ok()?
        .lines()
        .find_map(|line| {
            let (name, value) = line.split_once(':')?;
            name.eq_ignore_ascii_case("content-disposition")
                .then_some(value)
        })?;
    let is_file = parameter(disposition, "filename").is_some();
    let name = parameter(disposition, "name").filter(|name| FIELDS.contains(name) && !is_file)?;
    Some((name.to_owned(), std::str::from_utf8(value).ok()?.into()))
}

/// Returns a parameter of a header value, without its quotes.
fn parameter<'h>(header: &'h str, name: &str) -> Option<&'h str> {
    header.split(';').find_map(|pair| {
        let (key, value) = pair.split_once('=')?;
        key.trim()
            .eq_ignore_ascii_case(name)
            .then(|| value.trim().trim_matches('"'))
    })
}
