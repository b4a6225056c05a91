//! The records that hold heads and time stamps.
//!
//! Each round of time stamps has its own subject, numbered from 1, so that the earliest one which
//! covers an entry is found by binary search.

use candor_ledger::canonical::{Object, Value};
use candor_ledger::entry::{Body, RECORD_LEN_MAX, RecordAdd, Subject, reserved};
use candor_ledger::head::Head;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::internal::{ValueExt as _, base64, parse_base64};
use candor_ledger::note::{Note, NoteSignature};
use candor_ledger::time::Micros;
use candor_macros::compiled_once;

use crate::client::Client;
use crate::error::Error;
use crate::proof::checkpoint::VerifiedCheckpoint;
use crate::request::record::NewContent;
use crate::response::recorded::Recorded;

/// The role of a token is this prefix and its authority's name.
const TOKEN_ROLE: &str = "token-";
/// The longest note whose base64 fits in a record beside the other fields.
const NOTE_LEN_MAX: usize = (RECORD_LEN_MAX - 64) / 4 * 3;

/// A head that `candor ops anchor` stored. Its signatures are not verified.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct StoredHead {
    /// The tree.
    pub head: Head,
    /// The head with the signatures of the head key and of witnesses.
    pub note: Note,
    /// The ledger time at which it was stored.
    pub time: Micros,
}

/// A round of time stamps that `candor ops anchor` stored.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct StoredTimestamp {
    /// The size of the stamped checkpoint.
    pub size: TreeSize,
    /// Whether every configured authority issued a token.
    pub is_complete: bool,
    /// The record.
    pub recorded: Recorded,
}

impl StoredHead {
    pub(super) fn read(recorded: &Recorded) -> Option<Self> {
        let record = &record_with_kind(recorded, reserved::HEAD)?.record;
        let note = Note::parse(&parse_base64(record.get("note")?.as_str()?)?).ok()?;
        let head = Head::parse(&note.text).ok()?;
        let time = recorded.entry.time;
        Some(Self { head, note, time })
    }
}

impl StoredTimestamp {
    /// Returns the names of the authorities whose tokens it holds.
    pub fn authorities(&self) -> impl Iterator<Item = &str> {
        let record = record_with_kind(&self.recorded, reserved::TIMESTAMP);
        let roles = record.into_iter().flat_map(|record| record.content.keys());
        roles.filter_map(|role| role.strip_prefix(TOKEN_ROLE))
    }
}

impl Client {
    /// Stores a signed head with its cosignatures. Needs the right `anchor`. Cosignatures that do
    /// not fit in one record, such as several of ML-DSA, are spread over several.
    ///
    /// # Errors
    /// See [`Error`].
    #[compiled_once]
    pub async fn store_head(
        &self,
        size: TreeSize,
        signed: &Note,
        cosignatures: Vec<NoteSignature>,
    ) -> Result<(), Error> {
        for note in spread_cosignatures(signed, cosignatures) {
            let record = Object::from([
                ("note", base64(note.encode().as_bytes()).into()),
                ("size", Value::number(size.0)),
            ]);
            self.add_reserved(head_subject(), reserved::HEAD, record, Vec::new())
                .await?;
        }
        Ok(())
    }

    /// Returns the newest stored heads, newest first: at most `limit`, and at most 1,000.
    ///
    /// # Errors
    /// See [`Error`].
    #[compiled_once]
    pub async fn stored_heads(&self, limit: usize) -> Result<Vec<StoredHead>, Error> {
        let records = self.reserved_records(&head_subject(), limit).await?;
        Ok(records.iter().filter_map(StoredHead::read).collect())
    }

    /// Stores a checkpoint with its tokens, each with its authority's name. Needs the right
    /// `anchor`. `round` is the number that [`Client::last_timestamp`] returns.
    ///
    /// # Errors
    /// See [`Error`].
    #[compiled_once]
    pub async fn store_timestamp(
        &self,
        round: u64,
        checkpoint: &VerifiedCheckpoint,
        tokens: Vec<(&str, Vec<u8>)>,
        is_complete: bool,
    ) -> Result<(), Error> {
        let note = NewContent {
            role: reserved::STAMPED_ROLE.to_owned(),
            media_type: "text/plain; charset=utf-8".to_owned(),
            value: checkpoint.note().encode().into(),
        };
        let tokens = tokens.into_iter().map(|(authority, token)| NewContent {
            role: format!("{TOKEN_ROLE}{authority}"),
            media_type: "application/pkcs7-mime".to_owned(),
            value: token.into(),
        });
        let record = Object::from([
            ("complete", Value::Bool(is_complete)),
            ("size", Value::number(checkpoint.size().0)),
        ]);

        let subject = timestamp_subject(round);
        let contents = tokens.chain([note]).collect();
        self.add_reserved(subject, reserved::TIMESTAMP, record, contents)
            .await
            .map(drop)
    }

    /// Returns the number of the next round of time stamps, and the last round if there is one.
    ///
    /// # Errors
    /// See [`Error`].
    #[compiled_once]
    pub async fn last_timestamp(&self) -> Result<(u64, Option<StoredTimestamp>), Error> {
        let (next, _) = self.find_timestamp(Seq(u64::MAX), 1).await?;
        Ok((next, self.stored_timestamp(next - 1).await?))
    }

    /// Returns the first round from `first` on that covers an entry, or else the first unused
    /// number.
    pub(super) async fn find_timestamp(
        &self,
        seq: Seq,
        first: u64,
    ) -> Result<(u64, Option<StoredTimestamp>), Error> {
        let is_too_early = |candidate: &Option<StoredTimestamp>| {
            candidate
                .as_ref()
                .is_some_and(|stamp| !stamp.size.covers(seq))
        };

        // Double `high` until it is not too early, then bisect. Rounds below `low` are too early.
        let mut low = first;
        let mut high = first;
        let mut candidate = self.stored_timestamp(high).await?;
        while is_too_early(&candidate) && high <= u64::MAX / 4 {
            low = high + 1;
            high *= 2;
            candidate = self.stored_timestamp(high).await?;
        }

        while low < high {
            let middle = low.midpoint(high);
            let stamp = self.stored_timestamp(middle).await?;
            if is_too_early(&stamp) {
                low = middle + 1;
            } else {
                high = middle;
                candidate = stamp;
            }
        }
        Ok((high, candidate))
    }

    pub(super) async fn stored_timestamp(
        &self,
        round: u64,
    ) -> Result<Option<StoredTimestamp>, Error> {
        let mut records = self.reserved_records(&timestamp_subject(round), 1).await?;
        Ok(records.pop().and_then(|recorded| {
            let record = &record_with_kind(&recorded, reserved::TIMESTAMP)?.record;
            Some(StoredTimestamp {
                size: TreeSize(record.get("size")?.as_u64()?),
                is_complete: record.get("complete")?.as_bool()?,
                recorded,
            })
        }))
    }

    /// Reads the stamped note and one authority's token. Neither is verified.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn read_timestamp(
        &self,
        stamp: &StoredTimestamp,
        authority: &str,
    ) -> Result<(String, Vec<u8>), Error> {
        let record = &stamp.recorded;
        let role = format!("{TOKEN_ROLE}{authority}");
        let note = self
            .reserved_content(record, reserved::STAMPED_ROLE)
            .await?;
        let token = self.reserved_content(record, &role).await?;
        Ok((String::from_utf8_lossy(&note).into_owned(), token.into()))
    }
}

/// Adds the cosignatures to as few copies of the head as fit in one record each.
fn spread_cosignatures(signed: &Note, cosignatures: Vec<NoteSignature>) -> Vec<Note> {
    let mut notes: Vec<Note> = Vec::new();
    for line in cosignatures {
        let with_line = |note: &Note| {
            let mut note = note.clone();
            note.signatures.push(line.clone());
            note
        };
        match notes.last_mut() {
            Some(last) if with_line(last).encode().len() <= NOTE_LEN_MAX => *last = with_line(last),
            _ => notes.push(with_line(signed)),
        }
    }
    notes
}

fn record_with_kind<'a>(recorded: &'a Recorded, kind: &str) -> Option<&'a RecordAdd> {
    match &recorded.entry.body {
        Body::RecordAdd(record) if record.kind == kind => Some(record),
        _ => None,
    }
}

fn head_subject() -> Subject {
    Subject::Decision("head".to_owned())
}

fn timestamp_subject(round: u64) -> Subject {
    Subject::Decision(format!("timestamp-{round}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_cosignatures_are_spread_over_records() {
        let line = |len| NoteSignature {
            name: "witness.example/w".to_owned(),
            key_id: [0; 4],
            blob: vec![7; len],
        };
        let signed = Note {
            text: "log.example\n1\nroot\n".to_owned(),
            signatures: vec![line(64)],
        };

        // The lengths of Ed25519 and ML-DSA-44 cosignatures.
        let notes = spread_cosignatures(&signed, [72, 2_428, 72, 2_428, 2_428].map(line).into());
        let lines: Vec<_> = notes.iter().map(|note| note.signatures.len()).collect();
        assert_eq!(lines, [4, 2, 2]);
    }
}
