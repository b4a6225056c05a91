//! Asks for a stream's token counts, and leaves every other byte of the request as it is.

use std::collections::BTreeMap;

use serde_json::value::RawValue;

const OPTION: &str = r#""include_usage":true"#;

/// Adds `stream_options.include_usage` to a JSON object that has members, but not that option.
pub(super) fn add(body: &[u8]) -> Option<Vec<u8>> {
    let members: BTreeMap<String, &RawValue> = serde_json::from_slice(body).ok()?;
    let Some(options) = members.get("stream_options").map(|value| value.get()) else {
        let prefix = body.trim_ascii_end().strip_suffix(b"}")?;
        return Some(
            [
                prefix,
                format!(r#","stream_options":{{{OPTION}}}}}"#).as_bytes(),
            ]
            .concat(),
        );
    };

    let amended = match options.strip_prefix('{') {
        Some(rest) if rest.trim_start() != "}" => format!("{{{OPTION},{rest}"),
        None if options != "null" => return None,
        _ => format!("{{{OPTION}}}"),
    };

    // A raw value is a slice of the body.
    let start = options.as_ptr().addr() - body.as_ptr().addr();
    Some(
        [
            body.get(..start)?,
            amended.as_bytes(),
            body.get(start + options.len()..)?,
        ]
        .concat(),
    )
}
