//! What a backup tells the nodes about itself, and they tell their clients. Unstable.

use tonic::metadata::{MetadataMap, MetadataValue};

use super::{BACKED_UP, BACKUP_CONTINUOUS, SECOND_WRITER};

/// The longest text that is read from a header, in bytes.
const TEXT_LEN_MAX: usize = 1_024;

/// The state of a backup. It travels in headers, because released messages cannot get new fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupState {
    /// The number of entries that it holds, if that is known.
    pub entries: Option<u64>,
    /// Whether it copies new entries within seconds.
    pub is_continuous: bool,
    /// See [`SECOND_WRITER`].
    pub second_writer: Option<String>,
}

impl BackupState {
    /// Reads the headers. One that is invalid counts as absent.
    pub fn read(headers: &MetadataMap) -> Self {
        let entries = headers.get(BACKED_UP);
        Self {
            entries: entries.and_then(|value| value.to_str().ok()?.parse().ok()),
            is_continuous: headers.contains_key(BACKUP_CONTINUOUS),
            second_writer: read_text(headers, SECOND_WRITER),
        }
    }

    /// Adds the headers.
    pub fn write(&self, headers: &mut MetadataMap) {
        if let Some(entries) = self.entries {
            headers.insert(BACKED_UP, entries.into());
        }
        if self.is_continuous {
            headers.insert(BACKUP_CONTINUOUS, MetadataValue::from_static("1"));
        }
        if let Some(text) = &self.second_writer {
            headers.insert_bin(SECOND_WRITER, MetadataValue::from_bytes(text.as_bytes()));
        }
    }

    /// Takes over a newer report. A nightly run beside a continuous backup sets nothing back.
    pub fn update(&mut self, report: Self) {
        self.entries = self.entries.max(report.entries);
        self.is_continuous |= report.is_continuous;
        if report.second_writer.is_some() {
            self.second_writer = report.second_writer;
        }
    }

    /// Describes the other branch that continues the ledger, if one is known.
    pub fn rival(&self) -> Option<&str> {
        self.second_writer
            .as_deref()
            .filter(|text| !text.is_empty())
    }
}

/// Reads a binary header as one line of text.
pub fn read_text(headers: &MetadataMap, name: &'static str) -> Option<String> {
    let mut bytes = headers.get_bin(name)?.to_bytes().ok()?;
    bytes.truncate(TEXT_LEN_MAX);
    Some(String::from_utf8_lossy(&bytes).replace(char::is_control, " "))
}
