//! Finds credentials in JSON, for the SDK, for exports and for the gateway. Unstable.
//!
//! It reads bytes, not a parsed value, so that everything else is stored as it was sent. That also
//! covers streams, lines of JSON, and a body that was cut off.

use std::borrow::Cow;
use std::ops::Range;

use candor_ledger::contents::Contents;
use candor_ledger::entry::Entry;
use candor_ledger::evidence::EvidenceFile;
use candor_ledger::internal::ContentsExt as _;
use memchr::{memchr3, memmem};

/// Takes the place of a credential.
pub const PLACEHOLDER: &str = "[credential removed]";

/// The warning that a record has got the placeholder.
pub const REPLACED: &str = "a field or the input has a credential, which is replaced with a \
    placeholder: leave it out, or give the field another name if it is none";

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

/// The endings of the names of members that hold a credential, in snake case.
const NAMES: [&str; 17] = [
    "access_key",
    "access_token",
    "api_key",
    "api_token",
    "apikey",
    "auth_token",
    "bearer_token",
    "passphrase",
    "passwd",
    "password",
    "private_key",
    "pwd",
    "refresh_token",
    "secret",
    "secret_key",
    "session_token",
    "subscription_key",
];

/// Those of members that may hold one if it is long enough, but also other things.
const VAGUE_NAMES: [&str; 7] = [
    "auth",
    "authorization",
    "cookie",
    "credential",
    "credentials",
    "jwt",
    "token",
];

/// An insurer's approval of a treatment, which is an input of decisions.
const INSURERS_NAMES: [&str; 3] = ["pre_authorization", "prior_auth", "prior_authorization"];

const FLAGS: [&str; 8] = ["0", "1", "false", "n", "no", "true", "y", "yes"];

const TOKEN_LEN_MIN: usize = 12;

/// How sure it is that a value is a credential.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Certainty {
    /// An export warns of it, and a logger does not store it.
    Possible,
    /// Its name or its form says so. No record's fields have it.
    Likely,
    /// A provider takes it for one. A gateway does not store it.
    Certain,
}

/// No path is this deep, and a body of nothing but braces must not fill the memory.
const DEPTH_MAX: usize = 256;

/// Returns the bytes with [`PLACEHOLDER`] in place of each certain credential.
pub fn mask(bytes: &[u8]) -> Cow<'_, [u8]> {
    mask_from(bytes, Certainty::Certain)
}

/// The same for each that is at least this sure.
pub fn mask_from(bytes: &[u8], least: Certainty) -> Cow<'_, [u8]> {
    let places = find(bytes, least);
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

/// Like [`mask`], for a program's own data, in which only a member's name or its form tells.
pub fn mask_in_data(bytes: &[u8]) -> Cow<'_, [u8]> {
    mask_from(bytes, Certainty::Likely)
}

/// Returns whether [`mask_in_data`] replaces a member with this name and value.
pub fn is_likely(name: &str, value: &str) -> bool {
    in_member(name.as_bytes(), value.as_bytes()) >= Some(Certainty::Likely)
}

#[cfg(test)]
pub(crate) fn are_in(bytes: &[u8]) -> bool {
    are_in_from(bytes, Certainty::Certain)
}

pub fn are_in_from(bytes: &[u8], least: Certainty) -> bool {
    !find(bytes, least).is_empty()
}

/// Returns the warning for whoever exports these contents, if one has a credential.
pub fn warning(contents: &Contents) -> Option<String> {
    let (seq, ..) = contents
        .iter()
        .find(|(.., content)| are_in_from(&content.to_bytes(), Certainty::Possible))?;
    Some(format!(
        "the contents of entry {seq} have a credential, such as a password or an MCP server's token, which \
         whoever gets this file can read: replace that credential before you send it"
    ))
}

/// The same for a person's report, which has no certain ones.
pub fn warning_for_person(contents: &Contents) -> Option<String> {
    let (seq, ..) = contents
        .iter()
        .find(|(.., content)| are_in_from(&mask(&content.to_bytes()), Certainty::Possible))?;
    Some(format!(
        "the contents of entry {seq} seem to have a credential. Passwords and keys are left out of a \
         decision's input and output, but not out of a conversation: read that entry before you send the report"
    ))
}

/// Returns how sure it is that a member has a credential.
pub fn in_member(name: &[u8], value: &[u8]) -> Option<Certainty> {
    let is_placeholder = value.iter().all(|byte| *byte == b'*')
        || value == PLACEHOLDER.as_bytes()
        || (value.starts_with(b"<") && value.ends_with(b">"));
    // As in `changed_password`. The cells of a table are all texts.
    let is_flag = FLAGS
        .iter()
        .any(|flag| flag.as_bytes().eq_ignore_ascii_case(value));
    if is_placeholder || is_flag {
        return None;
    }

    let ends_in = |endings: &[&str]| endings.iter().any(|known| ends_with_words(name, known));
    if ends_in(&NAMES) || has_form_of_credential(value) {
        return Some(Certainty::Likely);
    }

    let is_possible = value.len() >= TOKEN_LEN_MIN
        && ends_in(&VAGUE_NAMES)
        && !ends_in(&INSURERS_NAMES)
        && !is_phrase(value);
    is_possible.then_some(Certainty::Possible)
}

/// Whether a value is plain words, as in `"credential": "Registered Nurse"`.
fn is_phrase(value: &[u8]) -> bool {
    let is_word = |word: &[u8]| word.iter().skip(1).all(u8::is_ascii_lowercase);
    value.contains(&b' ') && value.split(|byte| *byte == b' ').all(is_word)
}

/// Whether a name ends in these words, in any of the usual spellings: `db_password`, `X-Api-Key`.
fn ends_with_words(name: &[u8], words: &str) -> bool {
    let is_separator = |byte: &u8| matches!(byte, b'_' | b'-' | b' ');
    let mut rest = name;
    for letter in words.bytes().rev() {
        match rest {
            [before @ .., last] if last.eq_ignore_ascii_case(&letter) => rest = before,
            [before @ .., last] if letter == b'_' && is_separator(last) => rest = before,
            _ if letter == b'_' => {}
            _ => return false,
        }
    }

    let is_capital = name.get(rest.len()).is_some_and(u8::is_ascii_uppercase);
    rest.last()
        .is_none_or(|last| is_separator(last) || (is_capital && last.is_ascii_lowercase()))
}

fn has_form_of_credential(value: &[u8]) -> bool {
    let is_token = |prefix: &[u8], len_min| {
        let token = value.strip_prefix(prefix).unwrap_or_default();
        token.len() >= len_min && !token.iter().any(u8::is_ascii_whitespace)
    };
    let is_private_key =
        value.starts_with(b"-----BEGIN ") && memmem::find(value, b"PRIVATE KEY").is_some();
    // A key has a long random part, which `sk-learn-random-forest` and `sk-SK-ViktoriaNeural` lack.
    let is_random =
        |part: &[u8]| part.len() >= 16 || (part.len() >= 8 && part.iter().any(u8::is_ascii_digit));
    is_token(b"Bearer ", 8)
        || (is_token(b"sk-", TOKEN_LEN_MIN) && value.split(|byte| *byte == b'-').any(is_random))
        || is_private_key
        || is_address_with_password(value)
}

fn is_address_with_password(value: &[u8]) -> bool {
    let is_in_scheme = |byte: &&u8| byte.is_ascii_alphanumeric() || b"+_".contains(byte);
    let (scheme, rest) = value.split_at(value.iter().take_while(is_in_scheme).count());
    let rest = rest.strip_prefix(b"://").unwrap_or_default();
    let end = rest.iter().position(|byte| b"/@ ".contains(byte));
    let (user, server) = rest.split_at(end.unwrap_or_default());
    !scheme.is_empty() && server.starts_with(b"@") && user.contains(&b':') && !user.ends_with(b":")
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
fn find(bytes: &[u8], least: Certainty) -> Vec<Range<usize>> {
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
                } else if is_credential(&path, text, least) {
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

fn is_credential(path: &[&[u8]], text: &[u8], least: Certainty) -> bool {
    if text.is_empty() || text == PLACEHOLDER.as_bytes() {
        return false;
    }
    if is_providers_path(path) {
        return true;
    }

    // A model's own tokens are listed with their probabilities.
    let is_listed_token = || path.iter().any(|name| name.starts_with(b"logprobs"));
    least < Certainty::Certain
        && matches!(path, [_, .., name] if in_member(name, text) >= Some(least))
        && !is_listed_token()
}

fn is_providers_path(path: &[&[u8]]) -> bool {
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

    #[test]
    fn a_program_s_own_credentials_are_told_from_its_data() {
        let body = r#"{"dbPassword":"SECRET","a":{"X-Api-Key":"SECRET","ACCESS_TOKEN":"SECRET"},"secretary":"Ann",
            "password":"***","max_token":"7","url":"https://example.org/a:b@c","prior_authorization":"PA-2026-000113"}"#;
        let masked = mask_from(body.as_bytes(), Certainty::Likely);
        assert_eq!(
            String::from_utf8_lossy(&masked),
            body.replace("SECRET", PLACEHOLDER)
        );
        assert!(!are_in_from(&masked, Certainty::Possible));
        assert!(in_member(b"credential", b"Registered Nurse").is_none());
        assert!(in_member(b"authorization", b"Basic dXNlcjpwYXNz") == Some(Certainty::Possible));
        assert!(!are_in(body.as_bytes()));

        assert!(are_in_from(
            br#"{"dsn":"postgres://app:hunter2@db/x"}"#,
            Certainty::Likely
        ));
        assert!(!are_in_from(
            br#"{"logprobs":{"content":[{"token":"internationally"}]}}"#,
            Certainty::Possible
        ));
    }
}
