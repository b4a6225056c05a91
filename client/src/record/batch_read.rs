//! Reads many contents under one entry, and verifies them.

use std::collections::BTreeMap;

use candor_ledger::digest::sha3_256;
use candor_ledger::entry::{Body, Entry, Subject};
use candor_ledger::ids::{RequestId, Seq};
use candor_ledger::internal::batch_read::{self, RECORDS_MAX};
use candor_proto::record_v1 as wire;

use super::find_content;
use crate::client::Client;
use crate::error::{Error, VerificationError};
use crate::proof::unproven::{Unproven, check_equal};
use crate::response::recorded::RecordContent;
use crate::transport::endpoint::NodeChannel;
use crate::verify::entry::verify_sealed_entry;
use crate::verify::own_entry::verify_own_entry;
use crate::verify::tagged;

/// How a read is recorded.
#[derive(Clone, Copy)]
pub enum Access<'s> {
    /// Somebody sees the contents of this case. The entry is in its lifecycle.
    View(&'s Subject),
    /// A program goes through many cases. The entry lists their records.
    Search,
}

/// The contents to read of one record.
pub struct Wanted<'e> {
    /// The record.
    pub seq: Seq,
    /// Its verified entry, which saves the node a proof.
    pub entry: Option<&'e Entry>,
    /// The contents' roles, without the key.
    pub roles: Vec<String>,
}

/// The result of one call.
#[derive(Default)]
pub(super) struct Batch {
    /// The number of records that need not be requested again.
    pub(super) answered: usize,
    pub(super) entry: Option<Seq>,
    /// The stored contents with their subjects, or `None` for an erased one.
    pub(super) contents: BTreeMap<(Seq, String), Option<(Subject, RecordContent)>>,
}

impl<'e> Wanted<'e> {
    /// Names contents of a verified record.
    pub fn of(entry: &'e Entry, roles: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self {
            seq: entry.seq,
            entry: Some(entry),
            roles: roles.into_iter().map(Into::into).collect(),
        }
    }

    /// Names a content by its record's position.
    pub fn at(seq: Seq, role: &str) -> Self {
        Self {
            seq,
            entry: None,
            roles: vec![role.to_owned()],
        }
    }
}

impl Access<'_> {
    fn request_id(self, id: RequestId) -> RequestId {
        match self {
            Self::View(_) => batch_read::view_request_id(id),
            Self::Search => id,
        }
    }

    fn subject(self) -> Subject {
        match self {
            Self::View(subject) => subject.clone(),
            Self::Search => batch_read::subject(),
        }
    }
}

impl Client {
    /// Reads the first of these records. The batch is empty if only single reads can tell more.
    pub(super) async fn read_batch(
        &self,
        access: Access<'_>,
        wanted: &[Wanted<'_>],
    ) -> Result<Batch, Error> {
        let mut count = wanted.len().min(RECORDS_MAX);
        loop {
            let (first, _) = wanted.split_at(count);
            match Box::pin(self.request_batch(access, first)).await {
                Err(error) if error.is_erased() => {
                    return Ok(Batch {
                        answered: count,
                        ..Batch::default()
                    });
                }
                // An archive may be too slow for so many.
                Err(error) if error.is_transient() && count > 1 => count = count.div_ceil(10),
                result => return result,
            }
        }
    }

    async fn request_batch(
        &self,
        access: Access<'_>,
        wanted: &[Wanted<'_>],
    ) -> Result<Batch, Error> {
        let inner = &*self.inner;
        let send = |channel: NodeChannel, id: RequestId| {
            let items = wanted.iter().map(|record| wire::ReadItem {
                seq: record.seq.0,
                roles: record.roles.clone(),
                is_known: record.entry.is_some(),
            });
            let request = channel.request(wire::BatchReadRequest {
                request_id: access.request_id(id).to_string(),
                items: items.collect(),
                known_size: channel.known_size(),
            });
            async move { channel.reads().batch_read(request).await }
        };

        let verify = |channel: NodeChannel, id: RequestId, response: wire::BatchReadResponse| async move {
            inner.observe_time(response.recorded.as_ref());
            let checkpoint = inner
                .verify_checkpoint(&channel, response.checkpoint.as_ref())
                .await?;

            let mut proved = Vec::new();
            for proof in &response.records {
                let checkpoint = checkpoint
                    .as_ref()
                    .ok_or(Unproven::Missing("the records' checkpoint"))?;
                proved.push(verify_sealed_entry("a record", Some(proof), checkpoint)?);
            }

            let mut read = None;
            if response.recorded.is_some() {
                let subject = access.subject();
                let context = inner.request_context(&subject, access.request_id(id));
                read = Some(
                    verify_own_entry(&context, response.recorded.as_ref(), checkpoint.as_ref())?
                        .entry,
                );
            }
            verify_contents(response, wanted, &proved, read.as_ref())
        };
        inner.read(None, send, verify).await
    }
}

/// Checks that each content is its record's, and that the entry of the read covers it.
fn verify_contents(
    response: wire::BatchReadResponse,
    wanted: &[Wanted<'_>],
    proved: &[Entry],
    read: Option<&Entry>,
) -> Result<Batch, VerificationError> {
    let known = wanted.iter().filter_map(|record| record.entry);
    let records: BTreeMap<_, _> = known
        .chain(proved)
        .map(|entry| (entry.seq, entry))
        .collect();
    let listed = read.map(batch_read::positions).unwrap_or_default();
    let is_covered = |record: &Entry| match read.map(|read| (&read.subject, &read.body)) {
        Some((subject, Body::RecordRead(view))) => {
            record.subject == *subject && record.seq <= view.seq
        }
        _ => listed.binary_search(&record.seq).is_ok(),
    };

    let mut contents = BTreeMap::new();
    for wire::ReadValue { seq, role, value } in response.values {
        let mut stored = None;
        if let Some(value) = value {
            let record = records
                .get(&Seq(seq))
                .ok_or(Unproven::Missing("a content's record"))?;
            if !is_covered(record) {
                return Err(Unproven::Missing("the entry of a content's read").into());
            }
            let content = find_content(record, &role)?;
            check_equal(
                "the content",
                tagged(&content.digest),
                tagged(&sha3_256(&value)),
            )?;
            let media_type = content.media_type.clone();
            stored = Some((record.subject.clone(), RecordContent { media_type, value }));
        }
        contents.insert((Seq(seq), role), stored);
    }

    Ok(Batch {
        answered: usize::try_from(response.answered)
            .unwrap_or(1)
            .min(wanted.len())
            .max(1),
        entry: read.map(|read| read.seq),
        contents,
    })
}
