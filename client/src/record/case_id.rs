//! Finds the case that an ID from a gateway's response, or a session's ID, stands for.

use std::borrow::BorrowMut;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use candor_ledger::entry::Subject;
use candor_ledger::fingerprint::name_problem;
use candor_ledger::rules::id_name;
use candor_macros::compiled_once;
use candor_proto::ErrorCode;
use candor_records::action::Link;
use candor_records::names;
use candor_records::schema::{CaptureMethod, HoldAction, RecordKind, field};
use candor_records::turn::TurnId;
use candor_records::view::Record;
use tokio::time::Instant;

use super::search::NextPage;
use crate::client::Client;
use crate::error::{Error, Fault};
use crate::request::record::{NewRecord, Search};
use crate::response::recorded::Recorded;
use crate::response::trail::AuditTrail;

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
    #[doc(hidden)]
    #[compiled_once]
    pub async fn turn_cases(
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
            Err(error) if error.fault() == Fault::World => return Err(error),
            // A token that may only append can still record.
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
    #[doc(hidden)]
    #[compiled_once]
    pub async fn wait_for_turn_cases(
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
    /// session's ID to the case of that session. [`Client::add_records`] does this itself,
    /// but a search for duplicates must come after it.
    ///
    /// # Errors
    /// See [`Client::turn_cases`].
    #[doc(hidden)]
    pub async fn move_to_cases(
        &self,
        records: &mut [impl BorrowMut<NewRecord>],
    ) -> Result<(), Error> {
        let turns = records
            .iter()
            .filter_map(|record| turn_of(&record.borrow().subject));
        let cases = self.wait_for_turn_cases(turns.collect()).await?;

        for record in records {
            let record = record.borrow_mut();
            if let Some(case) = turn_of(&record.subject).and_then(|turn| cases.get(&turn)) {
                record.subject = Subject::Decision(case.clone());
            } else if record.kind == RecordKind::Hold {
                match self.case_to_hold(record).await {
                    Ok(Some(case)) => record.subject = Subject::Decision(case),
                    Err(error) if error.fault() == Fault::World => return Err(error),
                    // A token that may only append can still set a hold, and gets a warning.
                    Ok(None) | Err(_) => {}
                }
            }
        }
        Ok(())
    }

    /// Returns the other case that a hold's ID leads to. An erasure follows such an ID, so a hold must.
    #[compiled_once]
    async fn case_to_hold(&self, hold: &NewRecord) -> Result<Option<String>, Error> {
        let Subject::Decision(id) = &hold.subject else {
            return Ok(None);
        };
        let Some(case) = self.case_behind(&names::display(id)).await? else {
            return Ok(None);
        };

        // A hold that was set under this ID before the session began must be lifted there.
        let is_lift = field::HOLD_ACTION.read(&hold.record) == Some(HoldAction::Lift);
        if is_lift && self.trail_or_empty(&hold.subject).await?.hold().is_some() {
            return Ok(None);
        }
        Ok(Some(case))
    }

    /// Returns the case that the ID of a session, a trace or a response leads to, unless a case has that ID itself.
    #[doc(hidden)]
    #[compiled_once]
    pub async fn case_behind(&self, id: &str) -> Result<Option<String>, Error> {
        let own = self.find_records(&by_decision(id.to_owned())).await?;
        let mut records = own
            .entries
            .iter()
            .filter_map(|item| Record::of(&item.entry));
        if own.next.is_some() || records.any(|record| !record.is_a(RecordKind::Hold)) {
            return Ok(None);
        }
        self.case_of_any(id).await
    }

    /// Makes a search by case also take the ID of a session or a response.
    #[doc(hidden)]
    pub async fn follow_case(&self, mut search: Search) -> Result<Search, Error> {
        if let Some(id) = &search.decision
            && let Some(case) = self.case_behind(id).await?
        {
            search.decision = Some(case);
        }
        Ok(search)
    }

    /// Like [`Client::case_of`], and also by an ID that the provider or the gateway gave one call. An
    /// erasure does not take that, because it might mean that call or all of them.
    pub(crate) async fn case_of_any(&self, id: &str) -> Result<Option<String>, Error> {
        let case = self.case_of(id).await?;
        if case.is_some() || name_problem(id).is_some() {
            return Ok(case);
        }

        // That index also has the IDs that callers choose, which may be those of future cases.
        let mut calls = self
            .find_rest(NextPage::new([by_trace(id_name(id))]))
            .await?;
        let has_id = |call: Record<'_>| {
            [
                call.get(field::RESPONSE_ID),
                call.get(field::PROVIDER_REQUEST_ID),
                call.get(field::SPAN_ID),
            ]
            .contains(&Some(id))
        };
        calls.retain(|item| Record::of(&item.entry).is_some_and(has_id));
        Ok(only_case(&calls))
    }

    /// Returns the other case that a text stands for, if it is a turn's ID.
    pub(crate) async fn case_of_turn(&self, text: &str) -> Result<Option<String>, Error> {
        let Some(turn) = TurnId::from_subject(text) else {
            return Ok(None);
        };
        let mut cases = self.turn_cases(&BTreeSet::from([turn])).await?;
        Ok(cases.remove(&turn).filter(|case| *case != turn.to_string()))
    }

    /// Returns the case of the proxied calls that have `id` as their trace or session, unless they
    /// are in several.
    pub(super) async fn case_of(&self, id: &str) -> Result<Option<String>, Error> {
        let mut searches = vec![by_trace(id_name(&self.session_key(id)))];
        if name_problem(id).is_none() {
            searches.push(by_trace(id.to_owned()));
        }
        Ok(only_case(&self.find_rest(NextPage::new(searches)).await?))
    }

    /// Returns the lifecycle of a subject or, if it has none, of the case that its ID leads to.
    ///
    /// # Errors
    /// See [`Client::auditlog`].
    #[doc(hidden)]
    #[compiled_once]
    pub async fn case_trail(&self, subject: &Subject) -> Result<AuditTrail, Error> {
        let trail = self.auditlog(&subject.to_string()).await;
        let is_unknown = match &trail {
            Ok(trail) => has_only_holds(trail),
            Err(error) => error.error_code() == Some(ErrorCode::UnknownFingerprint),
        };
        if is_unknown
            && let Subject::Decision(id) = subject
            && let Some(case) = Box::pin(self.case_of_any(id)).await?
        {
            return self.auditlog(&Subject::Decision(case).to_string()).await;
        }
        trail
    }
}

/// Whether a lifecycle is no case. Anyone can set a hold under an ID, such as that of a session.
pub(super) fn has_only_holds(trail: &AuditTrail) -> bool {
    trail
        .entries
        .iter()
        .all(|event| Record::of(&event.entry).is_some_and(|record| record.is_a(RecordKind::Hold)))
}

fn turn_of(subject: &Subject) -> Option<TurnId> {
    match subject {
        Subject::Decision(id) => TurnId::parse(id),
        _ => None,
    }
}

pub(super) fn by_decision(id: String) -> Search {
    Search {
        decision: Some(id),
        ..Search::default()
    }
}

pub(super) fn by_trace(name: String) -> Search {
    Search {
        trace_id: Some(name),
        ..Search::default()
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

/// A link has the trace of a call too, but is in the case of the call's copy.
fn is_proxied_call(record: Record<'_>) -> bool {
    record.get(field::CAPTURE) == Some(CaptureMethod::Gateway)
        && Link::from_fields(&record.body.record).is_none()
}
