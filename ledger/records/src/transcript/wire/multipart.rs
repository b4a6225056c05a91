//! Reads the fields of a `multipart/form-data` body without copying its files.

use memchr::memmem;
use serde_json::{Map, Value};

/// The fields that records need.
const FIELDS: [&str; 3] = ["model", "safety_identifier", "user"];

/// The maximum size of a field's value.
const MAX_VALUE_BYTES: usize = 4096;

/// The blank line between a part's headers and its value.
const HEADERS_END: &[u8] = b"\r\n\r\n";

/// A text or a file in a form.
pub(crate) struct FormField<'b> {
    pub(crate) name: &'b str,
    pub(crate) file_name: Option<&'b str>,
    pub(crate) value: &'b [u8],
}

/// Returns the fields that records need as a JSON object, or `None` if `content_type` is not that
/// of a form.
pub fn text_fields(content_type: &str, body: &[u8]) -> Option<Value> {
    let mut texts = Map::new();
    for field in fields(content_type, body)? {
        if field.file_name.is_none()
            && FIELDS.contains(&field.name)
            && field.value.len() <= MAX_VALUE_BYTES
            && let Ok(text) = std::str::from_utf8(field.value)
        {
            texts.insert(field.name.to_owned(), text.into());
        }
    }
    Some(Value::Object(texts))
}

/// Returns all fields, or `None` if `content_type` is not that of a form.
pub(crate) fn fields<'b>(content_type: &str, body: &'b [u8]) -> Option<Vec<FormField<'b>>> {
    let (media_type, _) = content_type.split_once(';')?;
    if !media_type
        .trim()
        .eq_ignore_ascii_case("multipart/form-data")
    {
        return None;
    }

    let delimiter = format!("\r\n--{}", parameter(content_type, "boundary")?);
    let mut fields = Vec::new();
    let mut part_start = None;

    // A delimiter at the start of the body has no line break before it.
    let opening = delimiter.trim_ascii_start();
    let first = body
        .starts_with(opening.as_bytes())
        .then_some(0..opening.len());
    let others =
        memmem::find_iter(body, delimiter.as_bytes()).map(|start| start..start + delimiter.len());

    // Text in a file, or before or after the form, is no field to the provider either.
    for boundary in first.into_iter().chain(others) {
        let rest = body.get(boundary.end..)?;
        let is_last = rest.starts_with(b"--");
        let mut unpadded = rest.iter().skip_while(|byte| matches!(byte, b' ' | b'\t'));
        if !is_last && unpadded.next().is_some_and(|byte| *byte != b'\r') {
            continue;
        }

        if let Some(start) = part_start
            && let Some(part) = body.get(start..boundary.start)
        {
            fields.extend(read_field(part));
        }
        if is_last {
            break;
        }
        part_start = Some(boundary.end);
    }
    Some(fields)
}

fn read_field(part: &[u8]) -> Option<FormField<'_>> {
    let (headers, rest) = part.split_at_checked(memmem::find(part, HEADERS_END)?)?;
    let value = rest.get(HEADERS_END.len()..)?;

    let disposition = std::str::from_utf8(headers)
        .ok()?
        .lines()
        .find_map(|line| {
            let (name, value) = line.split_once(':')?;
            name.eq_ignore_ascii_case("content-disposition")
                .then_some(value)
        })?;
    Some(FormField {
        name: parameter(disposition, "name")?,
        file_name: parameter(disposition, "filename"),
        value,
    })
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
