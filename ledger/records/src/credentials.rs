//! Finds the credentials that providers take in the body of a request, such as the token of a remote
//! MCP server. Unstable.
//!
//! It reads bytes, not a parsed value, so that everything else is stored as it was sent. That also
//! covers streams, lines of JSON, and a body that was cut off.

use std::borrow::Cow;
use std::ops::Range;

use candor_ledger::contents::Contents;
use candor_ledger::entry::Entry;
use candor_ledger::evidence::EvidenceFile;
use memchr::memchr3;

/// Takes the place of a credential.
pub const PLACEHOLDER: &str = "[credential removed]";

/// The members that lead to a credential, apart from lists. `*` is any member, and `$` the top.
/// Names compare without case and underscores, since several APIs accept both spellings.
const PATHS: &[&[&str]] = &[
    // Remote MCP servers and hosted shells.
    &["tools", "authorization"],
    &["tools", "headers", "*"],
    &["mcp_servers", "authorization_token"],
    &["mcp_servers", "headers", "*"],
    &["streamable_http_transport", "headers", "*"],
    &["domain_secrets", "value"],
    // Azure's data sources.
    &["authentication", "access_token"],
    &["authentication", "connection_string"],
    &["authentication", "encoded_api_key"],
    &["authentication", "key"],
    &["authentication", "password"],
    &["data_sources", "parameters", "connection_string"],
    &["data_sources", "parameters", "embedding_key"],
    &["data_sources", "parameters", "encoded_api_key"],
    &["data_sources", "parameters", "key"],
    // Google's grounding.
    &["api_key_config", "api_key_string"],
    &["oauth_config", "access_token"],
    &["oidc_config", "id_token"],
    &["tools", "*", "api_key"],
    // What LiteLLM passes on to a provider, and a real-time session's key.
    &["extra_headers", "*"],
    &["$", "api_key"],
    &["$", "aws_secret_access_key"],
    &["$", "aws_session_token"],
    &["$", "azure_ad_token"],
    &["$", "vertex_credentials"],
    &["$", "client_secret", "value"],
];

/// No path is this deep, and a body of nothing but braces must not fill the memory.
const DEPTH_MAX: usize = 256;

/// Returns the bytes with [`PLACEHOLDER`] in place of each credential.
pub fn mask(bytes: &[u8]) -> Cow<'_, [u8]> {
    let places = find(bytes);
    if places.is_empty() {
        return Cow::Borrowed(bytes);
    }

    let mut masked = Vec::with_capacity(bytes.len());
    let mut copied = 0;
    for place in places {
        masked.extend(bytes.get(copied..place.start).unwrap_or_default());
        masked.extend(PLACEHOLDER.as_bytes());
        copied = place.end;
    }
    masked.extend(bytes.get(copied..).unwrap_or_default());
    Cow::Owned(masked)
}

pub fn are_in(bytes: &[u8]) -> bool {
    !find(bytes).is_empty()
}

/// Returns the warning for whoever exports these contents, if one has a credential.
pub fn warning(contents: &Contents) -> Option<String> {
    let (seq, ..) = contents
        .iter()
        .find(|(.., content)| are_in(&content.to_bytes()))?;
    Some(format!(
        "the contents of entry {seq} have a credential, such as an MCP server's token, which whoever \
         gets this file can read: replace that credential before you send it"
    ))
}

/// Like [`warning`], for the contents that evidence carries.
pub fn warning_for_evidence(file: &EvidenceFile) -> Option<String> {
    let mut contents = Contents::default();
    for record in &file.contents {
        let entry = Entry::parse(file.evidence.entry(record.seq)?.line.as_bytes()).ok()?;
        for (role, stored) in &record.stored {
            contents.add(&entry, &record.key, role, stored).ok()?;
        }
    }
    warning(&contents)
}

/// Returns the places of the credentials, in order and without their quotation marks.
fn find(bytes: &[u8]) -> Vec<Range<usize>> {
    let mut places = Vec::new();
    // The member that is being read, for each open object.
    let mut path: Vec<&[u8]> = vec![b"$"];
    let mut at = 0;
    while let Some(offset) = bytes
        .get(at..)
        .and_then(|rest| memchr3(b'"', b'{', b'}', rest))
    {
        at += offset + 1;
        match bytes.get(at - 1) {
            Some(b'{') if path.len() < DEPTH_MAX => path.push(b""),
            Some(b'}') if path.len() > 1 => drop(path.pop()),
            Some(b'"') => {
                let place = at..end_of_string(bytes, at);
                at = place.end + 1;
                let text = bytes.get(place.clone()).unwrap_or_default();
                let is_name = bytes
                    .get(at..)
                    .unwrap_or_default()
                    .trim_ascii_start()
                    .starts_with(b":");

                if let (true, [_, .., name]) = (is_name, path.as_mut_slice()) {
                    *name = text;
                } else if !text.is_empty() && text != PLACEHOLDER.as_bytes() && is_credential(&path)
                {
                    places.push(place);
                }
            }
            _ => {}
        }
    }
    places
}

/// A string of JSON has no line break, so a stray quotation mark spoils only its own line.
fn end_of_string(bytes: &[u8], mut at: usize) -> usize {
    while let Some(offset) = bytes
        .get(at..)
        .and_then(|rest| memchr3(b'"', b'\\', b'\n', rest))
    {
        at += offset;
        if bytes.get(at) != Some(&b'\\') {
            return at;
        }
        at += 2;
    }
    bytes.len()
}

fn is_credential(path: &[&[u8]]) -> bool {
    PATHS.iter().any(|known| {
        let mut pairs = known.iter().rev().zip(path.iter().rev());
        known.len() <= path.len()
            && pairs.all(|(known, name)| *known == "*" || is_same_name(known, name))
    })
}

/// Compares the names of members in snake case or camel case.
pub(crate) fn is_same_name(known: &str, name: &[u8]) -> bool {
    fn letters(name: &[u8]) -> impl Iterator<Item = u8> {
        name.iter()
            .filter(|byte| **byte != b'_')
            .map(u8::to_ascii_lowercase)
    }
    known.as_bytes().first() == name.first() && letters(known.as_bytes()).eq(letters(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_credentials_are_replaced_and_every_other_byte_stays() {
        for body in [
            r#"{"tools": [{"type":"function"}, {"authorization" : "SECRET", "headers":{"X-Key":"SECRET"}}], "n":1.50}"#,
            r#"{"input":"a \"}{\\","mcp_servers":[{"name":"crm","authorization_token":"SECRET"}]}"#,
            r#"{"data_sources":[{"parameters":{"authentication":{"type":"api_key","key":"SECRET"}}}]}"#,
            r#"{"tools":[{"googleMaps":{"authConfig":{"apiKeyConfig":{"apiKeyString":"SECRET"}}}}]}"#,
            ": it\"s a comment\ndata: {\"response\":{\"tools\":[{\"authorization\":\"SECRET\"}]}}\n\n",
            r#"{"api_key":"SECRET","tools":[{"authorization":"SECRET"#,
            // A tool's schema, a model's arguments and a person's words are no credentials.
            r#"{"tools":[{"parameters":{"properties":{"authorization":{"type":"string"},"api_key":{"type":"string"}}}}]}"#,
            r#"{"messages":[{"content":"{\"api_key\":\"mine\"}"},{"input":{"key":"k","api_key":"x"}}]}"#,
        ] {
            let masked = mask(body.as_bytes());
            assert_eq!(
                String::from_utf8_lossy(&masked),
                body.replace("SECRET", PLACEHOLDER)
            );
            assert!(!are_in(&masked));
        }
    }
}
