//! The files that a program uploads to a provider, and the calls that refer to them by ID.
//!
//! An upload has the file's [`key`] in `call_id`. So has a step beside the first call of each case
//! and person that refers to the file. An erasure follows that step to the upload.

use std::collections::BTreeSet;

use candor_ledger::digest::sha3_256_parts;
use candor_ledger::fingerprint::Fingerprint;
use serde_json::Value;

use crate::record::schema::{RecordKind, field};
use crate::record::turn::{KEY_DIGITS, KEY_PREFIX};
use crate::record::view::Record;

/// The `operation` of that step.
pub const FILE: &str = "file";

/// The members in which the providers' requests name files.
const MEMBERS: [&str; 6] = [
    "file_id",
    "file_ids",
    "file_uri",
    "fileUri",
    "input_file_id",
    "uri",
];

/// Providers' IDs are random and longer. A shorter one may be a name that can be guessed.
const ID_LEN_MIN: usize = 10;

/// The most files that are noted of one request.
const FILES_MAX: usize = 64;

/// Returns the `call_id` for a file. It needs no tenant key, so it outlasts a rotation.
pub fn key(id: &str) -> String {
    let digest = sha3_256_parts(&[b"candor.file.v1\n", id.as_bytes()]);
    format!("{KEY_PREFIX}{:.KEY_DIGITS$}", Fingerprint(digest).to_hex())
}

/// Returns the key of the file that a record links its case to.
pub fn linked_by(record: Record<'_>) -> Option<&str> {
    let is_link = record.is_a(RecordKind::AgentStep) && record.get(field::OPERATION) == Some(FILE);
    if is_link {
        record.get(field::CALL_ID)
    } else {
        None
    }
}

/// Whether a body is, or has, a batch of requests or their results. Those are many people's.
pub fn is_batch(body: &[u8]) -> bool {
    let has = |text: &str| memchr::memmem::find(body, text.as_bytes()).is_some();
    // Gemini and Vertex AI have no `custom_id`.
    let has_google_requests = has(r#""request""#) && has(r#""contents""#);
    let has_google_results = has(r#""response""#) && has(r#""candidates""#);
    let has_purpose = has("name=\"purpose\"\r\n\r\nbatch\r\n");
    has(r#""custom_id""#) || has_google_requests || has_google_results || has_purpose
}

/// Returns the IDs of the files that a request's body refers to.
pub fn referenced(body: &Value) -> BTreeSet<String> {
    let mut ids = BTreeSet::new();
    let mut pending = vec![(false, body)];
    while let Some((is_file, value)) = pending.pop()
        && ids.len() < FILES_MAX
    {
        match value {
            Value::String(text) if is_file => ids.extend(id_in(text).map(str::to_owned)),
            Value::Array(items) => pending.extend(items.iter().map(|item| (is_file, item))),
            Value::Object(members) => {
                let members = members.iter();
                pending.extend(members.map(|(name, value)| (MEMBERS.contains(&&**name), value)));
            }
            _ => {}
        }
    }
    ids
}

/// Returns the ID of the file that the response to an upload describes.
pub fn created(response: &Value) -> Option<&str> {
    let places = ["/file/uri", "/file/id", "/id"];
    let text = places.iter().find_map(|place| response.pointer(place))?;
    id_in(text.as_str()?)
}

/// Takes an ID as it is, or out of a path such as `https://…/v1beta/files/ID`.
pub fn id_in(text: &str) -> Option<&str> {
    let id = match text.rsplit_once("files/") {
        Some((_, rest)) => rest.split(['/', ':', '?']).next()?,
        None => text,
    };
    let is_id_byte = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
    (id.len() >= ID_LEN_MIN && id.bytes().all(is_id_byte)).then_some(id)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use serde_json::json;

    use super::*;

    #[test]
    fn each_providers_reference_names_the_file_of_its_upload_and_no_other_address_does() {
        let address = "https://example.com/v1beta/files/k7q2m9x4ab12";
        for (upload, part) in [
            (
                json!({"id": "file-6F2ksmvXxt4Vdoqm", "object": "file"}),
                json!({"type": "file", "file": {"file_id": "file-6F2ksmvXxt4Vdoqm"}}),
            ),
            (
                json!({"id": "upload_9c1d0aa3b7", "file": {"id": "file-Xxt4Vdoqm6F2ksmv"}}),
                json!({"container": {"file_ids": ["file-Xxt4Vdoqm6F2ksmv"]}}),
            ),
            (
                json!({"file": {"name": "files/k7q2m9x4ab12", "uri": address}}),
                json!({"fileData": {"fileUri": address}}),
            ),
        ] {
            let body = json!({"messages": [{"content": [part]}], "uri": "gs://b/anna-scan.pdf"});
            assert_eq!(
                Vec::from_iter(referenced(&body)),
                [created(&upload).unwrap()]
            );
        }
    }
}
