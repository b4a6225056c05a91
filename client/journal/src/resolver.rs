//! The step between the journal and the ledger, in which a record gets its final case.

use std::collections::BTreeMap;
use std::pin::Pin;

use candor_client::Error;
use candor_ledger::entry::Subject;
use candor_ledger::time::Micros;
use candor_records::record::turn::TurnId;

use crate::journaled::{JournaledRecord, PendingBatch};

/// Completes records with what only the ledger knows.
pub trait Resolver: Send {
    /// Changes, adds or drops the records of each batch, or lets the batch wait. After an error,
    /// the batches are read from the journal again.
    fn resolve<'a>(
        &'a mut self,
        batches: &'a mut [Unresolved],
    ) -> Pin<Box<dyn Future<Output = Result<(), Error>> + Send + 'a>>;
}

/// The records of one call or delivery.
#[derive(Debug)]
#[non_exhaustive]
pub struct Unresolved {
    /// The records, in the order in which they are added.
    pub records: Vec<JournaledRecord>,
    /// The time at which they were journaled.
    pub since: Micros,
    /// True if an earlier attempt may have added some of them.
    pub may_be_recorded: bool,
    /// Set by a resolver, to be offered the batch again soon. Later batches pass it meanwhile.
    pub must_wait: bool,
}

impl Unresolved {
    /// Describes records that were never sent.
    pub fn new(records: Vec<JournaledRecord>, since: Micros) -> Self {
        Self {
            records,
            since,
            may_be_recorded: false,
            must_wait: false,
        }
    }

    /// Returns the turns' IDs under which its records are.
    pub fn turns(&self) -> impl Iterator<Item = TurnId> {
        let subjects = self.records.iter().map(|record| record.subject.as_str());
        subjects.filter_map(TurnId::from_subject)
    }

    /// Moves the records that are under these turns' IDs.
    pub fn move_to_cases(&mut self, cases: &BTreeMap<TurnId, String>) {
        for record in &mut self.records {
            let turn = TurnId::from_subject(&record.subject);
            if let Some(case) = turn.and_then(|turn| cases.get(&turn)) {
                record.subject = Subject::Decision(case.clone()).to_string();
            }
        }
    }
}

/// Runs the resolvers in order. Removes the batches that must wait, and returns them.
pub(crate) async fn resolve(
    resolvers: &mut [Box<dyn Resolver>],
    batches: &mut Vec<PendingBatch>,
    is_in_sync: bool,
) -> Result<Vec<PendingBatch>, Error> {
    let mut waiting = Vec::new();
    for resolver in resolvers {
        let offer = |batch: &mut PendingBatch| Unresolved {
            may_be_recorded: !is_in_sync,
            ..Unresolved::new(std::mem::take(&mut batch.records), batch.since)
        };
        let mut offers: Vec<_> = batches.iter_mut().map(offer).collect();
        resolver.resolve(&mut offers).await?;

        for (mut batch, offer) in std::mem::take(batches).into_iter().zip(offers) {
            batch.records = offer.records;
            if offer.must_wait {
                waiting.push(batch);
            } else {
                batches.push(batch);
            }
        }
    }
    Ok(waiting)
}
