//! Bars the words of a revoked response, whatever ID or time a new one has.
//!
//! The rules bar an output by its digest, and a provider never sends the same bytes twice. So a write
//! has a keyed digest of its request and words as its trace ID. The next write with that digest finds
//! the earlier ones, and the leader refuses it if one of those is revoked.

use candor_ledger::digest::sha3_256;
use candor_ledger::entry::{Body, Write};
use candor_ledger::fingerprint::{Fingerprint, Pattern};
use candor_macros::compiled_once;
use candor_records::transcript::response_words;

use crate::client::Client;
use crate::error::Error;
use crate::record::search::by_trace;
use crate::request::item::SetItem;

const PREFIX: &str = "words-";

/// No write of the same words follows a revoked one, so that is among the newest.
const EARLIER_MAX: u32 = 4;

/// Returns the keyed digests of the words of an answer within a scope, under the newest key first.
pub fn words_ids(client: &Client, scope: Fingerprint, words: &str) -> Vec<String> {
    let digest = hex::encode(sha3_256(words.as_bytes()));
    let keys = client.typed_id_keys(&format!("{scope} {digest}"));
    keys.iter().map(|key| format!("{PREFIX}{key}")).collect()
}

/// Returns the trace of the call that made a write, if the write names one.
pub(super) fn trace_of(write: &Write) -> Option<&str> {
    let trace = write.told.trace_id.as_deref();
    trace.filter(|id| !id.starts_with(PREFIX))
}

impl Client {
    /// Gives each provider's response the digest of its words, and the earlier outputs that had them.
    #[compiled_once]
    pub(super) async fn note_words(&self, items: &mut [SetItem]) -> Result<(), Error> {
        let mut wanted = Vec::new();
        for (position, item) in items.iter_mut().enumerate() {
            // A gateway has the stricter rule of its guards.
            if !item.guards.is_empty() || item.fields.pattern() == Pattern::ResultOnly {
                continue;
            }
            let Some(words) = response_words::of(&item.output) else {
                continue;
            };

            let ids = words_ids(self, item.fields.fingerprint(), &words);
            let trace = &mut item.options.told.trace_id;
            *trace = trace.take().or(ids.first().cloned());
            wanted.extend(ids.into_iter().map(|id| (position, by_trace(id))));
        }
        if wanted.is_empty() || !self.may_search().await? {
            return Ok(());
        }

        let (positions, searches): (Vec<_>, _) = wanted.into_iter().unzip();
        let pages = self.find_newest(searches, EARLIER_MAX).await?;
        for (position, page) in positions.into_iter().zip(pages) {
            for found in page {
                if let Body::Write(write) = &found.entry.body
                    && let Some(item) = items.get_mut(position)
                {
                    item.same_words
                        .insert((write.fields.fingerprint(), write.output_hash));
                }
            }
        }
        Ok(())
    }
}
