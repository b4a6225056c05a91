//! Decides in which case a new record is stored if it has the ID from a gateway's response.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use candor_ledger::entry::Subject;
use candor_macros::compiled_once;
use candor_records::record::schema::RecordKind;
use candor_records::record::turn::TurnId;
use candor_records::record::view::Record;
use tokio::time::Instant;

use crate::client::Client;
use crate::error::{Error, Fault};
use crate::record::search::{by_decision, by_trace};
use crate::request::record::NewRecord;
use crate::response::recorded::Recorded;
use crate::scope::id::is_proxied_call;

/// The time for which a record waits for its turn's call. A call that takes longer is streaming, or
/// waits for an earlier turn. The gateway then finds the record, and puts the call beside it.
const CALL_TIMEOUT: Duration = Duration::from_millis(2_500);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Client {
    /// Returns the case that each turn's ID stands for, which may be that ID itself. A turn is left
    /// out if its call may still be on its way to the ledger.
    ///
    /// # Errors
    /// Fails only while the ledger is unavailable.
    #[compiled_once]
    pub(crate) async fn turn_cases(
        &self,
        turns: &BTreeSet<TurnId>,
    ) -> Result<BTreeMap<TurnId, String>, Error> {
        if turns.is_empty() {
            return Ok(BTreeMap::new());
        }

        let searches: Vec<_> = turns
            .iter()
            .flat_map(|turn| [by_decision(turn.to_string()), by_trace(turn.to_string())])
            .collect();
        let found = match self.find_each(&searches).await {
            Ok(found) => found,
            Err(error) if error.fault() == Fault::World && !error.is_archive_outage() => {
                return Err(error);
            }
            // A token that may only append can still record, and so can anybody without the archive.
            Err(_) => return Ok(turns.iter().map(|turn| (*turn, turn.to_string())).collect()),
        };

        let now = self.inner.env.now();
        let mut cases = BTreeMap::new();
        for (turn, [of_decision, of_trace]) in turns.iter().zip(found.as_chunks::<2>().0) {
            // The search by decision also finds the call's cached answer.
            let subject = Subject::Decision(turn.to_string());
            let has_records = of_decision.iter().any(|item| item.entry.subject == subject);

            match only_case(of_trace) {
                Some(case) if !has_records => cases.insert(*turn, case),
                None if !has_records && turn.is_recent(now) => None,
                _ => cases.insert(*turn, turn.to_string()),
            };
        }
        Ok(cases)
    }

    /// Like [`Client::turn_cases`], but waits briefly for the calls that are on their way.
    ///
    /// # Errors
    /// See [`Client::turn_cases`].
    #[compiled_once]
    pub(crate) async fn wait_for_turn_cases(
        &self,
        mut turns: BTreeSet<TurnId>,
    ) -> Result<BTreeMap<TurnId, String>, Error> {
        let deadline = Instant::now() + CALL_TIMEOUT;
        let mut cases = BTreeMap::new();
        loop {
            cases.extend(self.turn_cases(&turns).await?);
            turns.retain(|turn| !cases.contains_key(turn));
            if turns.is_empty() || Instant::now() >= deadline {
                return Ok(cases);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Moves each record that has a turn's ID to the case of that turn, and each hold that has a
    /// session's ID to the case of that session.
    pub(super) async fn move_by_ids(&self, records: &mut [&mut NewRecord]) -> Result<(), Error> {
        let turns = records.iter().filter_map(|record| turn_of(&record.subject));
        let cases = self.wait_for_turn_cases(turns.collect()).await?;

        for record in records {
            if let Some(case) = turn_of(&record.subject).and_then(|turn| cases.get(&turn)) {
                record.subject = Subject::Decision(case.clone());
            } else if record.kind == RecordKind::Hold {
                match self.place_hold(record).await {
                    Err(error) if error.fault() == Fault::World => return Err(error),
                    // A token that may only append can still set a hold, and gets a warning.
                    Ok(()) | Err(_) => {}
                }
            }
        }
        Ok(())
    }

    /// Returns the other case that a text stands for, if it is a turn's ID.
    pub(crate) async fn case_of_turn(&self, text: &str) -> Result<Option<String>, Error> {
        let Some(turn) = TurnId::from_subject(text) else {
            return Ok(None);
        };
        let mut cases = self.turn_cases(&BTreeSet::from([turn])).await?;
        Ok(cases.remove(&turn).filter(|case| *case != turn.to_string()))
    }
}

fn turn_of(subject: &Subject) -> Option<TurnId> {
    match subject {
        Subject::Decision(id) => TurnId::parse(id),
        _ => None,
    }
}

/// Returns the case of the proxied calls among these entries, unless they are in several.
fn only_case(newest_first: &[Recorded]) -> Option<String> {
    let mut calls = newest_first
        .iter()
        .rev()
        .filter_map(|item| Record::of(&item.entry))
        .filter(|record| is_proxied_call(*record))
        .map(|record| record.entry);

    // Any writer can repeat an ID that it has read, so the first one to record it counts.
    let first = calls.next()?;
    let is_split = calls.any(|call| call.actor == first.actor && call.subject != first.subject);
    match &first.subject {
        Subject::Decision(case) if !is_split => Some(case.clone()),
        _ => None,
    }
}
