//! Checks stored contents against their entries, decrypts them, and rebuilds the packed ones.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;

use super::{Fault, Finding, quoted};
use crate::audit::contents::cipher::{ValueKey, commitment, key_id};
use crate::audit::contents::output::{self, OUTPUT_ROLE};
use crate::audit::contents::packing::{Form, KEY_ROLE};
use crate::audit::contents::piece::Piece;
use crate::audit::evidence::disclosed::DisclosedRecord;
use crate::audit::verify::caveat::Caveat;
use crate::entry::tenant::{COMMITMENT_FIELD, ENCRYPTED_MEDIA_TYPE, has_own_key};
use crate::entry::{Body, Entry, Subject, Write};
use crate::format::digest::sha3_256;
use crate::format::ids::Seq;
use crate::format::text::parse_hex;

/// The most bytes that a file's pieces have once they are inflated. All stay in memory.
const INFLATED_LEN_MAX: u64 = 512 << 20;

/// The most bytes that a file's contents have once they are rebuilt, which happens one at a time.
const REBUILT_LEN_MAX: u64 = 4 << 30;

/// A plaintext starts with its media type. These have at least 16 fixed bytes, which make a second
/// key costlier for the writer of a record without a commitment: see `docs/concepts/threat-model.md`.
const BINDING_MEDIA_TYPES: [&str; 7] = [
    "application/json",
    "application/octet-stream",
    "application/vnd.amazon.eventstream",
    "application/x-ndjson",
    "multipart/form-data",
    "text/event-stream",
    "text/plain; charset=utf-8",
];

/// The caveat for contents of any other media type.
pub const UNBOUND_CAVEAT: &str = Caveat::UnboundKey.text();

/// Contents that match their entries.
#[derive(Clone, Debug, Default)]
pub struct Contents {
    by_record: BTreeMap<Seq, BTreeMap<String, Content>>,
    inflated_len: u64,
    rebuilt_len: u64,
}

/// One content of a record.
#[derive(Clone)]
pub struct Content {
    subject: Subject,
    media_type: String,
    piece: Arc<Piece>,
    commits_to_key: bool,
}

impl Contents {
    /// Returns the content that a record has under a role, such as `request` or `answer`. A
    /// `cache.write` has the role `output`.
    pub fn get(&self, record: Seq, role: &str) -> Option<&Content> {
        self.by_record.get(&record)?.get(role)
    }

    /// Lists the contents with their records and roles, oldest first.
    pub fn iter(&self) -> impl Iterator<Item = (Seq, &str, &Content)> {
        self.by_record.iter().flat_map(|(&seq, contents)| {
            contents
                .iter()
                .map(move |(role, content)| (seq, role.as_str(), content))
        })
    }

    /// Opens the contents of a file. They are proved only as far as the entries are that
    /// `find_entry` returns.
    ///
    /// # Errors
    /// The first content that does not match its entry, or cannot be rebuilt.
    pub(crate) fn open<'e>(
        records: &[DisclosedRecord],
        find_entry: impl Fn(Seq) -> Option<&'e Entry>,
    ) -> Result<Self, Box<Finding>> {
        let mut contents = Self::default();
        for record in records {
            let previous = contents.by_record.last_key_value().map(|(seq, _)| *seq);
            if previous >= Some(record.seq) || record.stored.is_empty() {
                let problem = "its contents are listed out of order, twice, or as none";
                return Err(unreadable(record.seq, problem));
            }

            let Some(entry) = find_entry(record.seq) else {
                let problem = "the file has contents for it, but does not show it";
                return Err(changed(record.seq, problem));
            };
            for (role, stored) in &record.stored {
                contents.add(entry, &record.key, role, stored)?;
            }
        }
        Ok(contents)
    }

    /// Opens one content, whose base must have been added before.
    ///
    /// # Errors
    /// See [`Self::open`].
    pub(crate) fn add(
        &mut self,
        entry: &Entry,
        key: &[u8; 32],
        role: &str,
        stored: &[u8],
    ) -> Result<(), Box<Finding>> {
        if let Body::Write(write) = &entry.body
            && role == OUTPUT_ROLE
        {
            return self.add_output(entry, write, key, stored);
        }

        let seq = entry.seq;
        let name = quoted(role);
        let recorded = match &entry.body {
            Body::RecordAdd(record) if role != KEY_ROLE => record.content.get(role),
            _ => None,
        };
        let Some(recorded) = recorded.filter(|recorded| recorded.digest == sha3_256(stored)) else {
            return Err(changed(
                seq,
                format!("its content {name} is not the one that was recorded"),
            ));
        };

        let wrong_key = || {
            changed(
                seq,
                format!("the key in the file is not that of its content {name}"),
            )
        };
        let (ciphertext_type, form) = Form::parse(&recorded.media_type);
        let id = hex::encode(key_id(key, &entry.tenant));
        if ciphertext_type.strip_prefix(ENCRYPTED_MEDIA_TYPE) != Some(&id) {
            return Err(wrong_key());
        }
        if commitment_in(entry).is_some_and(|recorded| recorded != commitment(key, &entry.tenant)) {
            return Err(wrong_key());
        }
        let (media_type, plaintext) = ValueKey::new(key, &entry.tenant)
            .decrypt(stored)
            .ok_or_else(wrong_key)?;

        let malformed = || unreadable(seq, format!("its content {name} cannot be unpacked"));
        let piece = match form {
            Form::Plain => Piece::plain(plaintext),
            Form::Packed(base) => {
                let base = base
                    .map(|base| self.base_of(entry, role, base))
                    .transpose()?;
                Piece::decode(&plaintext, base).ok_or_else(malformed)?
            }
        };
        self.count(seq, &piece)?;
        piece.whole().ok_or_else(malformed)?;

        self.insert(entry, role, media_type, piece);
        Ok(())
    }

    fn add_output(
        &mut self,
        entry: &Entry,
        write: &Write,
        key: &[u8; 32],
        stored: &[u8],
    ) -> Result<(), Box<Finding>> {
        let seq = entry.seq;
        if write.output_hash != sha3_256(stored) {
            return Err(changed(seq, "its output is not the one that was recorded"));
        }

        let opened = if has_own_key(&write.media_type) {
            output::decrypt(key, &entry.tenant, stored)
        } else if write.media_type.starts_with(ENCRYPTED_MEDIA_TYPE) {
            return Err(unreadable(seq, "its output has no key of its own"));
        } else {
            let plain = (write.media_type.clone(), Bytes::copy_from_slice(stored));
            (*key == [0; 32]).then_some(plain)
        };
        let wrong_key = || changed(seq, "the key in the file is not that of its output");
        let (media_type, plaintext) = opened.ok_or_else(wrong_key)?;

        let piece = Piece::plain(plaintext);
        self.count(seq, &piece)?;
        self.insert(entry, OUTPUT_ROLE, media_type, piece);
        Ok(())
    }

    fn insert(&mut self, entry: &Entry, role: &str, media_type: String, piece: Piece) {
        let content = Content {
            subject: entry.subject.clone(),
            media_type,
            piece: Arc::new(piece),
            // An output has its commitment in its stored bytes.
            commits_to_key: matches!(entry.body, Body::Write(_)) || commitment_in(entry).is_some(),
        };
        let contents = self.by_record.entry(entry.seq).or_default();
        contents.insert(role.to_owned(), content);
    }

    /// Returns [`UNBOUND_CAVEAT`], if it applies.
    pub(crate) fn caveat(&self) -> Option<String> {
        let is_bound = |content: &Content| {
            content.commits_to_key
                || BINDING_MEDIA_TYPES
                    .iter()
                    .any(|known| content.media_type.starts_with(known))
        };
        let are_bound = self.iter().all(|(_, _, content)| is_bound(content));
        (!are_bound).then(|| UNBOUND_CAVEAT.to_owned())
    }

    fn base_of(&self, entry: &Entry, role: &str, base: Seq) -> Result<Arc<Piece>, Box<Finding>> {
        match self.get(base, role) {
            Some(content) if content.subject == entry.subject => Ok(Arc::clone(&content.piece)),
            _ => {
                let name = quoted(role);
                let problem = format!(
                    "its content {name} repeats that of entry {base}, which the file lacks"
                );
                Err(unreadable(entry.seq, problem))
            }
        }
    }

    /// Counts a piece towards the limits. A few bytes of a file can stand for 32 MiB.
    fn count(&mut self, seq: Seq, piece: &Piece) -> Result<(), Box<Finding>> {
        let widen = |len| u64::try_from(len).expect("invariant: a length has at most 64 bits");
        self.inflated_len += widen(piece.own_bytes);
        self.rebuilt_len += widen(piece.size);
        if self.inflated_len > INFLATED_LEN_MAX || self.rebuilt_len > REBUILT_LEN_MAX {
            let problem = format!(
                "the contents up to it exceed {} MiB, or {} GiB with their repetitions",
                INFLATED_LEN_MAX >> 20,
                REBUILT_LEN_MAX >> 30
            );
            return Err(unreadable(seq, problem));
        }
        Ok(())
    }
}

impl Content {
    /// The media type that its writer stated.
    pub fn media_type(&self) -> &str {
        &self.media_type
    }

    /// Rebuilds the bytes that were recorded. They are untrusted: escape them for display.
    pub fn to_bytes(&self) -> Vec<u8> {
        self.piece.slice(0..self.piece.size)
    }
}

impl fmt::Debug for Content {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Content")
            .field("media_type", &self.media_type)
            .field("size", &self.piece.size)
            .finish_non_exhaustive()
    }
}

fn commitment_in(entry: &Entry) -> Option<[u8; 32]> {
    let Body::RecordAdd(add) = &entry.body else {
        return None;
    };
    parse_hex(add.record.get(COMMITMENT_FIELD)?.as_str()?)
}

fn changed(seq: Seq, problem: impl Into<String>) -> Box<Finding> {
    Box::new(Finding::tampered("content-changed", seq, problem))
}

fn unreadable(seq: Seq, problem: impl Into<String>) -> Box<Finding> {
    Box::new(Finding::at(
        Fault::NotUnderstood,
        "content-not-readable",
        seq,
        problem,
    ))
}
