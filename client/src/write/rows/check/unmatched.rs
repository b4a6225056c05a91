//! Finds the outcomes whose IDs have no decision, as after a forgotten prefix.

use std::collections::BTreeSet;

use candor_ledger::entry::{Body, Entry, Subject};
use candor_ledger::escape::escaped;
use candor_macros::compiled_once;
use candor_records::record::schema::{RecordKind, field};
use candor_records::record::view::Record;
use candor_records::record::{names, retraction};

use super::case::Facet;
use super::{ImportCheck, is_follow_up};
use crate::client::Client;
use crate::error::Error;
use crate::record::search::{ANY_KIND, SEARCHES_MAX, search_for};
use crate::request::record::NewRecord;
use crate::response::recorded::Recorded;
use crate::scope::id::CaseSet;
use crate::scope::policy::Verb;
use crate::write::place::chats::ambiguity_warning;

/// The IDs that are remembered, to bound memory.
const TRACKED_MAX: usize = 100_000;

/// The IDs that the warning names.
const NAMED_MAX: usize = 5;

/// The IDs that have got an outcome, and have no decision in the ledger or in the same import.
#[derive(Debug, Default)]
pub(crate) struct UnmatchedOutcomes {
    subjects: BTreeSet<Subject>,
    has_more: bool,
}

impl UnmatchedOutcomes {
    /// Takes a record that `check` has accepted.
    pub(crate) fn observe(&mut self, check: &ImportCheck, record: &NewRecord) {
        if !is_follow_up(&record.kind) {
            self.subjects.remove(&record.subject);
        }
        if record.kind != RecordKind::Outcome || self.subjects.contains(&record.subject) {
            return;
        }

        let case = check.case(record);
        if case
            .candidates(&Facet::Substance)
            .any(|seen| !seen.is_retracted && !is_follow_up(&seen.kind))
        {
            return;
        }

        if self.subjects.len() < TRACKED_MAX {
            self.subjects.insert(record.subject.clone());
        } else {
            self.has_more = true;
        }
    }

    /// Returns the warning, if there is such an ID.
    pub(crate) fn warning(&self) -> Option<String> {
        if self.subjects.is_empty() {
            return None;
        }

        let named: Vec<_> = self
            .subjects
            .iter()
            .take(NAMED_MAX)
            .map(|subject| format!("`{}`", escaped(&names::display_subject(subject))))
            .collect();
        Some(format!(
            "outcomes were added for IDs that have no recorded decision: {} ({}{} in all); check \
             their spelling and prefix",
            named.join(", "),
            if self.has_more { "at least " } else { "" },
            self.subjects.len()
        ))
    }
}

impl Client {
    /// Returns a warning if outcomes among these new records have no decision, or if reviews or
    /// outcomes have an ID that leads to several chats.
    ///
    /// It checks only sealed ones, because a search may miss the decision of any other. The records
    /// are in the ledger, so a search that is denied or fails is no error.
    #[compiled_once]
    pub(crate) async fn check_outcomes(&self, added: &[Recorded]) -> Option<String> {
        let sealed = added.iter().filter(|recorded| recorded.sealed.is_some());
        let mut outcomes = BTreeSet::new();
        let mut remarks = BTreeSet::new();
        for record in sealed.filter_map(|recorded| Record::of(&recorded.entry)) {
            let subject = &record.entry.subject;
            let has_joined = record.has(field::CANDOR_TYPED_ID);
            if !matches!(subject, Subject::Decision(_)) || has_joined {
                continue;
            }

            if record.is_a(RecordKind::Outcome) {
                outcomes.insert(subject);
                remarks.insert(subject);
            } else if record.is_a(RecordKind::Review) {
                remarks.insert(subject);
            }
        }
        if remarks.is_empty() {
            return None;
        }

        if !self.may_search().await.ok()? {
            return None;
        }

        let mut unmatched = self.find_unmatched(Vec::from_iter(remarks)).await.ok()?;
        let mut warnings = self.explain_ambiguous(&mut unmatched).await.ok()?;
        unmatched
            .subjects
            .retain(|subject| outcomes.contains(subject));
        warnings.extend(unmatched.warning());
        (!warnings.is_empty()).then(|| warnings.join("; "))
    }

    /// Takes out the IDs that are not misspelt but ambiguous, and returns a warning for each.
    async fn explain_ambiguous(
        &self,
        unmatched: &mut UnmatchedOutcomes,
    ) -> Result<Vec<String>, Error> {
        let ids = unmatched
            .subjects
            .iter()
            .filter_map(|subject| match subject {
                Subject::Decision(id) => Some(names::display(id).into_owned()),
                _ => None,
            });

        let mut warnings = Vec::new();
        for (id, set) in CaseSet::resolve_all(self, ids.collect()).await? {
            let chats: Vec<_> = set.chats(Verb::Retention).map(|chat| &chat.id).collect();
            if chats.len() > 1 || set.ensure_one_party().is_err() {
                warnings.push(ambiguity_warning(&id, chats.into_iter()));
                unmatched
                    .subjects
                    .remove(&Subject::Decision(names::name(&id)));
            }
        }
        warnings.truncate(NAMED_MAX);
        Ok(warnings)
    }

    async fn find_unmatched(&self, subjects: Vec<&Subject>) -> Result<UnmatchedOutcomes, Error> {
        let mut unmatched = UnmatchedOutcomes::default();
        for subjects in subjects.chunks(SEARCHES_MAX) {
            let searches: Vec<_> = subjects
                .iter()
                .map(|subject| search_for(&((*subject).clone(), ANY_KIND.to_owned())))
                .collect();

            for (subject, first) in subjects.iter().zip(self.start_searches(&searches).await?) {
                // One page bounds the cost of each outcome. A longer case is hardly a misspelt ID.
                let page = self.find_more(&first).await?;
                if page.next.is_none() && !has_decision(&page.entries) {
                    unmatched.subjects.insert((*subject).clone());
                }
            }
        }
        Ok(unmatched)
    }
}

/// Takes the entries of a case, newest first.
fn has_decision(case: &[Recorded]) -> bool {
    let entries: Vec<_> = case.iter().rev().map(|recorded| &recorded.entry).collect();
    let retracted = retraction::retracted(&entries);
    entries
        .into_iter()
        .filter(|entry| !retracted.contains_key(&entry.seq))
        .filter_map(kind_of)
        .any(|kind| !is_follow_up(kind))
}

fn kind_of(entry: &Entry) -> Option<&str> {
    match &entry.body {
        Body::RecordAdd(add) => Some(&add.kind),
        _ => None,
    }
}
