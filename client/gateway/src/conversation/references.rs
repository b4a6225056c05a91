//! Moves the records that a caller has put under a turn's ID to the case that it stands for.
//!
//! A program takes that ID from a response, and may send it with its next call, an MCP call, a span
//! or a record of its own.

use candor_client::internal::ClientExt as _;
use candor_client::{Client, Error};
use candor_journal::{JournaledRecord, Resolver, Unresolved};
use candor_records::record::schema::field;
use candor_runtime::now;
use futures::future::BoxFuture;
use serde::Deserialize as _;

use super::clues::{CaseSource, Clues, PENDING_FIELD};
use super::index::read;
use super::linker::is_semantic;

/// The longest wait for the turn's call. Beyond 16 seconds, it would hold up the journal.
const TIMEOUT_MS: u64 = 14_000;

pub(crate) struct ReferenceResolver {
    client: Client,
}

impl ReferenceResolver {
    pub(crate) fn new(client: Client) -> Self {
        Self { client }
    }

    async fn move_to_cases(&self, batches: &mut [Unresolved]) -> Result<(), Error> {
        let referring: Vec<_> = batches
            .iter_mut()
            .filter(|batch| batch.turns().next().is_some())
            .filter(|batch| !batch.records.iter().any(is_provisional))
            .collect();
        let turns = referring.iter().flat_map(|batch| batch.turns()).collect();
        let cases = self.client.turn_cases(&turns).await?;

        for batch in referring {
            let is_pending = batch.turns().any(|turn| !cases.contains_key(&turn));
            batch.must_wait = is_pending && now() < batch.since.plus_millis(TIMEOUT_MS);
            if !batch.must_wait {
                batch.move_to_cases(&cases);
            }
        }
        Ok(())
    }
}

impl Resolver for ReferenceResolver {
    fn resolve<'a>(
        &'a mut self,
        batches: &'a mut [Unresolved],
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(self.move_to_cases(batches))
    }
}

/// Whether the gateway itself has put a record under its subject, so that the linker moves it.
fn is_provisional(record: &JournaledRecord) -> bool {
    let fields = record.fields();
    if is_semantic(record) {
        return read::<String>(fields, field::TRACE_ID).as_ref() == Some(&record.subject);
    }

    // The clue of a tool has no caller.
    let clues = fields.get(PENDING_FIELD).map(Clues::deserialize);
    matches!(clues, Some(Ok(clues)) if !clues.caller.is_empty() && clues.source != CaseSource::Explicit)
}
