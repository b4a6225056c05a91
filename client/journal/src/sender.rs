//! Adds a round of pending records to the ledger, without duplicates.

use std::collections::BTreeSet;
use std::slice;

use candor_client::{ChangeOptions, Client, Deduplicator, Error, NewRecord, WaitFor};

use crate::record::{PendingBatch, PendingRecord};

/// The maximum number of batches to send in one round.
pub(crate) const MAX_BATCHES: usize = 256;

/// The maximum number of stored bytes to read in one round.
pub(crate) const MAX_BYTES: usize = 16 << 20;

/// Error codes for which a retry would fail in the same way.
const PERMANENT_ERRORS: [&str; 3] = ["INVALID_FIELD", "TOO_LARGE", "OUT_OF_RANGE"];

/// This code may concern one record or the token as a whole. In the second case the dead letter is
/// denied too, and the record stays pending until the token is fixed.
const PERMISSION_DENIED: &str = "PERMISSION_DENIED";

const OPTIONS: ChangeOptions = ChangeOptions {
    wait_for: Some(WaitFor::Committed),
    timeout: None,
};

pub(crate) struct Sender {
    client: Client,
    duplicates: Deduplicator,
}

/// The result of one round.
#[derive(Default)]
pub(crate) struct Round {
    /// The numbers of the batches that are completely in the ledger.
    pub(crate) recorded: Vec<u64>,
    /// The reason for the rejection of each record that became a dead letter.
    pub(crate) dead_letters: Vec<String>,
    /// The reason why the other batches are still pending.
    pub(crate) error: Option<String>,
}

/// A record that is about to be sent.
struct Outgoing<'a> {
    /// The number of its batch.
    number: u64,
    record: NewRecord,
    pending: &'a PendingRecord,
}

/// A record that the ledger does not accept.
struct Rejected<'a> {
    number: u64,
    reason: String,
    pending: &'a PendingRecord,
}

impl Sender {
    pub(crate) fn new(client: Client) -> Self {
        Self {
            duplicates: Deduplicator::new(client.clone()),
            client,
        }
    }

    /// Makes the next check for duplicates see what other processes have added since the last one.
    pub(crate) fn clear_cache(&mut self) {
        self.duplicates.clear();
    }

    /// Sends the batches. `is_in_sync` means that none of them was sent before.
    pub(crate) async fn send(&mut self, batches: &[PendingBatch], is_in_sync: bool) -> Round {
        let (mut round, mut rejected) = (Round::default(), Vec::new());
        let new = match self.new_records(batches, is_in_sync, &mut rejected).await {
            Ok(new) => new,
            Err(error) => {
                round.error = Some(error.to_string());
                return round;
            }
        };
        let (origins, records): (Vec<_>, Vec<_>) = new
            .into_iter()
            .map(|item| ((item.number, item.pending), item.record))
            .unzip();
        let outcomes = self.client.add_records(records, OPTIONS).await;
        let mut failed = BTreeSet::new();
        for ((number, pending), outcome) in origins.into_iter().zip(outcomes) {
            let Err(error) = outcome else { continue };
            let reason = error.to_string();
            if is_permanent(&error) || error.code() == PERMISSION_DENIED {
                rejected.push(Rejected {
                    number,
                    reason,
                    pending,
                });
            } else {
                failed.insert(number);
                round.error = Some(reason);
            }
        }
        for Rejected {
            number,
            reason,
            pending,
        } in rejected
        {
            if round.error.is_none() {
                round.error = self
                    .add_dead_letter(pending)
                    .await
                    .err()
                    .map(|error| error.to_string());
            }
            if round.error.is_none() {
                tracing::warn!(problem = %reason, "a record was rejected; stored it as a dead letter");
                round.dead_letters.push(reason);
            } else {
                failed.insert(number);
            }
        }
        if round.error.is_some() {
            self.clear_cache();
        }
        let numbers = batches.iter().map(|batch| batch.number);
        round.recorded = numbers.filter(|number| !failed.contains(number)).collect();
        round
    }

    /// Returns, in order, the valid records that are not yet in the ledger.
    async fn new_records<'a>(
        &mut self,
        batches: &'a [PendingBatch],
        is_in_sync: bool,
        rejected: &mut Vec<Rejected<'a>>,
    ) -> Result<Vec<Outgoing<'a>>, Error> {
        let (mut valid, mut uncertain) = (Vec::new(), Vec::new());
        for batch in batches {
            let (number, is_new) = (batch.number, is_in_sync && !batch.may_be_duplicate);
            for pending in &batch.records {
                let schema = batch.schema.clone();
                let schema = schema.unwrap_or_else(|| candor_records::schema_of(&pending.kind));
                match pending.to_new_record(&schema) {
                    Ok(record) => {
                        if !is_new {
                            uncertain.push(record.clone());
                        }
                        valid.push((
                            is_new,
                            Outgoing {
                                number,
                                record,
                                pending,
                            },
                        ));
                    }
                    Err(error) => rejected.push(Rejected {
                        number,
                        reason: error.to_string(),
                        pending,
                    }),
                }
            }
        }
        if !uncertain.is_empty() {
            let mut duplicates = self
                .duplicates
                .find_duplicates(&uncertain)
                .await?
                .into_iter();
            valid.retain(|(is_new, _)| *is_new || duplicates.next() != Some(true));
        }
        Ok(valid.into_iter().map(|(_, item)| item).collect())
    }

    /// Adds the most complete dead letter that the ledger accepts.
    async fn add_dead_letter(&mut self, pending: &PendingRecord) -> Result<(), Error> {
        let mut result = Ok(());
        for record in pending.dead_letters() {
            result = self.add_once(record).await;
            if !result.as_ref().is_err_and(is_permanent) {
                break;
            }
            self.clear_cache();
        }
        result
    }

    async fn add_once(&mut self, record: NewRecord) -> Result<(), Error> {
        let duplicates = self
            .duplicates
            .find_duplicates(slice::from_ref(&record))
            .await?;
        if !duplicates.contains(&true) {
            self.client.add_record(record, OPTIONS).await?;
        }
        Ok(())
    }
}

fn is_permanent(error: &Error) -> bool {
    PERMANENT_ERRORS.contains(&error.code())
}
