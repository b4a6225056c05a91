//! The client's methods for reading and searching records. The module `write` adds them.

use candor_ledger::entry::{Body, Content, Entry};

use crate::proof::unproven::Unproven;
use crate::verify::unexpected_operation;

pub(crate) mod batch_read;
mod by_id;
pub(crate) mod conceal;
pub(crate) mod content;
mod expiry;
pub(crate) mod flush;
mod newer;
pub(crate) mod packed;
pub(crate) mod person;
mod personal_id;
pub(crate) mod readers;
mod register;
pub(crate) mod repeats;
mod reserved;
mod roles;
pub(crate) mod search;
mod settings;
mod transcript;
pub(crate) mod turn;

/// The media type of a record's content key.
pub(crate) const KEY_MEDIA_TYPE: &str = "application/vnd.candor.record-key";

pub(crate) fn find_content<'e>(entry: &'e Entry, role: &str) -> Result<&'e Content, Unproven> {
    let Body::RecordAdd(record) = &entry.body else {
        return Err(unexpected_operation("record.add", entry));
    };
    record
        .content
        .get(role)
        .ok_or(Unproven::Missing("the content in its record"))
}
