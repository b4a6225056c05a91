//! Finds the other results that an erasure takes because they share a stored value. Equal outputs
//! do, unless each has a key of its own.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::entry::tenant::has_own_key;
use candor_ledger::entry::{Body, Entry, Subject, Write};
use candor_ledger::escape::escaped;
use candor_ledger::fingerprint::Pattern;
use candor_ledger::ids::Seq;
use candor_proto::{ErrorCode, cache_v1 as wire};

use crate::client::Client;
use crate::error::Error;
use crate::transport::endpoint::NodeChannel;
use crate::verify::tagged;

/// The outputs that one request may name.
const OUTPUTS_MAX: usize = 1_024;

/// The outputs of an erasure's target that other results may have too.
#[derive(Default)]
pub(super) struct SharedOutputs {
    /// The fingerprint of each, by digest.
    subjects: BTreeMap<[u8; 32], Subject>,
    own: BTreeSet<ResultId>,
}

/// A fingerprint, and the version if different inputs share that.
type ResultId = (Subject, Option<u64>);

fn result_id(entry: &Entry, write: &Write) -> ResultId {
    let is_shared = write.fields.pattern() == Pattern::ResultOnly;
    (entry.subject.clone(), is_shared.then_some(write.version))
}

impl SharedOutputs {
    /// Notes a result of the target.
    pub(super) fn add(&mut self, entry: &Entry, write: &Write) {
        if !has_own_key(&write.media_type) {
            self.subjects
                .insert(write.output_hash, entry.subject.clone());
            self.own.insert(result_id(entry, write));
        }
    }

    /// Returns the other results, each with a description.
    pub(super) async fn find(mut self, client: &Client) -> Result<Vec<(Subject, String)>, Error> {
        let digests: Vec<_> = self.subjects.keys().map(tagged).collect();
        let mut others = Vec::new();
        for digests in digests.chunks(OUTPUTS_MAX) {
            let writes = match client.find_writes(digests).await {
                Err(error) if error.error_code() == Some(ErrorCode::PermissionDenied) => {
                    return Ok(self.describe_unknown());
                }
                writes => writes?,
            };

            for entry in writes {
                if let Body::Write(write) = &entry.body
                    && self.own.insert(result_id(&entry, write))
                {
                    others.push((entry.subject.clone(), describe(entry.seq, write)));
                }
            }
        }
        Ok(others)
    }

    fn describe_unknown(self) -> Vec<(Subject, String)> {
        let description = "every equal output of another request, which these nodes cannot list";
        let subjects = self.subjects.into_values();
        subjects
            .map(|subject| (subject, description.to_owned()))
            .collect()
    }
}

fn describe(seq: Seq, write: &Write) -> String {
    let case = write.told.decision.as_deref();
    let case = case.map(|id| format!(" of case {}", escaped(id)));
    format!(
        "the equal output of entry {seq}, ANOTHER result{}, which is the same stored value",
        case.unwrap_or_default()
    )
}

impl Client {
    /// Returns the writes of these outputs. It is a warning, so nothing in it is verified.
    async fn find_writes(&self, digests: &[String]) -> Result<Vec<Entry>, Error> {
        let mut writes = Vec::new();
        let mut next = Some(0);
        while let Some(from_seq) = next {
            let send = |channel: NodeChannel, _| {
                let request = channel.request(wire::FindWritesRequest {
                    output_hashes: digests.to_vec(),
                    from_seq,
                });
                async move { channel.results().find_writes(request).await }
            };
            let accept = |_, _, page: wire::FindWritesResponse| async move { Ok(page) };
            let page = self.inner.read(None, send, accept).await?;

            writes.extend(page.lines.iter().filter_map(|line| Entry::parse(line).ok()));
            next = page.next_seq.filter(|next| *next > from_seq);
        }
        Ok(writes)
    }
}
