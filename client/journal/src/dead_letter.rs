//! Records that the ledger will never accept as they are, stored for the operator.
//!
//! ```text
//! dead-letters/<id>.json          one for each record
//! dead-letters/retry/<id>.json    those that the gateway is to send again
//! ```

use std::path::{Path, PathBuf};
use std::{fs, io};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use candor_ledger::digest::sha3_256_parts;
use candor_ledger::escape::escaped;
use candor_ledger::internal::without_bom;
use candor_ledger::time::Micros;
use candor_records::record::privacy::{PrivacyPolicy, Storage};
use candor_storage::file::{AtomicWrite, create_private_directory, sync_parent};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::disk::has_room;
use crate::file::byte_count;
use crate::record::PendingRecord;

const DIRECTORY: &str = "dead-letters";
const RETRY_DIRECTORY: &str = "retry";
const ID_BYTES: usize = 8;

/// The reason of a dead letter after an erasure.
const ERASED: &str = "rejected by the ledger, and its contents have been erased since";

/// The longest reason that is stored. An error may quote the value that it is about.
const REASON_CHARS_MAX: usize = 500;

/// A record that the ledger rejected, or the contents of a record that were too large. Its fields
/// are the stored format, which an operator may edit before a retry.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct DeadLetter {
    /// The reason for the rejection.
    pub reason: String,
    /// The time at which the record arrived, in RFC 3339.
    pub received: String,
    /// A decision ID or a full subject.
    pub subject: String,
    /// The record's kind.
    pub kind: String,
    /// The record's fields: an object, or their JSON text if parsing it would change it.
    pub fields: Value,
    /// The record's contents.
    pub contents: Vec<DeadLetterContent>,
}

/// A content of a [`DeadLetter`], as text if it is UTF-8.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct DeadLetterContent {
    /// The content's role.
    pub role: String,
    /// The content's media type.
    pub media_type: String,
    /// The content, if it is text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
    /// The content in base64, if it is not text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub base64: Option<String>,
}

impl DeadLetter {
    pub(crate) fn new(record: &PendingRecord, mut reason: String, received: Micros) -> Self {
        let content = |(role, media_type, encoded): &(String, String, String)| {
            let bytes = crate::content::decode(encoded);
            let text = bytes.and_then(|bytes| String::from_utf8(bytes).ok());
            DeadLetterContent {
                role: role.clone(),
                media_type: media_type.clone(),
                base64: match text {
                    Some(_) => None,
                    None => Some(crate::content::to_plain(encoded)),
                },
                text,
            }
        };

        let is_exact = |fields: &Value| {
            fields.is_object()
                && serde_json::to_string(fields).is_ok_and(|text| text == record.record)
        };
        let fields = serde_json::from_str(&record.record).ok().filter(is_exact);

        if let Some((end, _)) = reason.char_indices().nth(REASON_CHARS_MAX) {
            reason.truncate(end);
        }

        Self {
            reason,
            received: received.to_string(),
            subject: record.subject.clone(),
            kind: record.kind.clone(),
            fields: fields.unwrap_or_else(|| record.record.as_str().into()),
            contents: record.contents.iter().map(content).collect(),
        }
    }

    pub(crate) fn to_record(&self) -> PendingRecord {
        let content = |content: &DeadLetterContent| {
            let encoded = match &content.text {
                Some(text) => STANDARD.encode(text),
                None => content.base64.clone().unwrap_or_default(),
            };
            (content.role.clone(), content.media_type.clone(), encoded)
        };

        PendingRecord {
            subject: self.subject.clone(),
            kind: self.kind.clone(),
            record: self.fields_text(),
            contents: self.contents.iter().map(content).collect(),
        }
    }

    /// Returns the time from which erasures cover the record. If it is unreadable, all do.
    pub(crate) fn since(&self) -> Micros {
        Micros::parse(&self.received).unwrap_or(Micros(0))
    }

    /// Applies an erasure of the contents with these roles. With no roles, only the fields remain that
    /// the ledger would keep in clear.
    pub(crate) fn without(mut self, roles: &[String]) -> Self {
        self.contents
            .retain(|content| !roles.is_empty() && !roles.contains(&content.role));
        if !roles.is_empty() {
            return self;
        }

        let mut fields: Map<_, _> = serde_json::from_str(&self.fields_text()).unwrap_or_default();
        candor_records::apply_aliases(&self.kind, &mut fields);
        let policy = PrivacyPolicy::default();
        fields.retain(|name, value| policy.storage(&self.kind, name, value) == Storage::Permanent);
        self.fields = fields.into();
        // A reason may quote the value that it is about.
        ERASED.clone_into(&mut self.reason);
        self
    }

    /// Whether an erasure has left nothing but permanent fields.
    pub(crate) fn is_erased(&self) -> bool {
        self.reason == ERASED && self.contents.is_empty()
    }

    /// Returns a name that is the same whenever this record is rejected.
    pub(crate) fn id(&self) -> String {
        let fields = self.fields_text();
        let parts = [&self.subject, "\n", &self.kind, "\n", &fields];
        let digest = sha3_256_parts(&parts.map(str::as_bytes));
        hex::encode(&digest[..ID_BYTES])
    }

    /// Returns the contents of its file.
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = serde_json::to_vec_pretty(self).expect("invariant: JSON values serialize");
        bytes.push(b'\n');
        bytes
    }

    fn fields_text(&self) -> String {
        match &self.fields {
            Value::String(text) => text.clone(),
            fields => fields.to_string(),
        }
    }
}

/// The dead letters of a gateway. They can be read and changed whether or not it is running.
#[derive(Clone, Debug)]
pub struct DeadLetters {
    path: PathBuf,
}

impl DeadLetters {
    /// Returns the dead letters of the journal in `folder`.
    pub fn of(folder: &Path) -> Self {
        Self {
            path: folder.join(DIRECTORY),
        }
    }

    /// Returns those that are queued for a retry. They are not among the others.
    #[must_use]
    pub fn queued(&self) -> Self {
        Self {
            path: self.path.join(RETRY_DIRECTORY),
        }
    }

    /// Lists the IDs, in no particular order.
    pub fn ids(&self) -> io::Result<Vec<String>> {
        let entries = match fs::read_dir(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };

        let mut ids = Vec::new();
        for entry in entries {
            let name = entry?.file_name();
            if let Some(id) = name.to_str().and_then(|name| name.strip_suffix(".json"))
                && is_id(id)
            {
                ids.push(id.to_owned());
            }
        }
        Ok(ids)
    }

    /// Returns the path of a dead letter's file.
    ///
    /// # Errors
    /// Returns `InvalidInput` unless `id` has the form of an ID.
    pub fn file(&self, id: &str) -> io::Result<PathBuf> {
        if !is_id(id) {
            let error = format!("invalid ID `{}`: expected 16 hex digits", escaped(id));
            return Err(io::Error::new(io::ErrorKind::InvalidInput, error));
        }
        Ok(self.path.join(format!("{id}.json")))
    }

    /// Reads a dead letter.
    pub fn read(&self, id: &str) -> io::Result<DeadLetter> {
        let bytes = fs::read(self.file(id)?)?;
        Ok(serde_json::from_slice(without_bom(&bytes))?)
    }

    /// Queues a dead letter, so that the gateway sends it again. If the ledger rejects it again,
    /// it returns with the new reason.
    ///
    /// # Errors
    /// Returns any I/O error, and `InvalidData` if the file is no longer a dead letter.
    pub fn retry(&self, id: &str) -> io::Result<()> {
        self.read(id)?;
        self.move_to(&self.queued(), id)
    }

    /// Deletes a dead letter.
    pub fn remove(&self, id: &str) -> io::Result<()> {
        let path = self.file(id)?;
        fs::remove_file(&path)?;
        sync_parent(&path)
    }

    pub(crate) fn move_to(&self, other: &Self, id: &str) -> io::Result<()> {
        let destination = other.file(id)?;
        fs::rename(self.file(id)?, &destination)?;
        sync_parent(&destination)
    }

    /// Durably stores a dead letter, and returns the size of its file.
    pub(crate) fn write(&self, id: &str, letter: &DeadLetter) -> io::Result<u64> {
        // The gateway creates both, so that they belong to it even if root runs `retry`.
        create_private_directory(&self.queued().path)?;
        sync_parent(&self.path)?;

        let path = self.file(id)?;
        let temporary = self.temporary_file();
        let bytes = letter.to_bytes();
        if !has_room(&self.path, byte_count(&bytes)) {
            return Err(io::ErrorKind::StorageFull.into());
        }

        AtomicWrite::new(&path)
            .temporary(&temporary)
            .private()
            .write(&bytes)?;
        Ok(byte_count(&bytes))
    }

    /// Returns the file that a crash during `write` may leave behind.
    pub(crate) fn temporary_file(&self) -> PathBuf {
        self.path.join("new.tmp")
    }
}

fn is_id(text: &str) -> bool {
    text.len() == 2 * ID_BYTES && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}
