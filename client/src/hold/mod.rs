//! Sets and lifts legal holds, and finds the erasures that a hold has blocked.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use candor_ledger::entry::{Body, Entry, Subject, tenant};
use candor_ledger::escape::escaped;
use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;
use candor_macros::compiled_once;
use candor_proto::ErrorCode;
use candor_records::record::names;
use candor_records::record::schema::{HoldAction, RecordFields, RecordKind, field};
use candor_records::record::view::Record;

use self::standing::StandingHolds;
use crate::client::Client;
use crate::erase::request::{ErasureRequest, decision_targets, person_targets};
use crate::error::Error;
use crate::request::options::ChangeOptions;
use crate::request::record::NewRecord;
use crate::response::recorded::{Recorded, occurred};
use crate::scope::policy::Verb;
use crate::scope::start::Start;

pub(crate) mod blocked;
mod derived;
pub(crate) mod held_person;
mod person;
pub(crate) mod standing;

/// A legal hold that was set or lifted.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct HoldChange {
    /// The `hold` record.
    pub recorded: Recorded,
    /// The other cases for which it was repeated: those that its ID stands for, their uploads, the
    /// other branches of their conversations, and those that computed their cached answers.
    pub cases: Vec<Subject>,
    /// What the caller should check, such as an ID that has no records.
    pub warnings: Vec<String>,
    /// After a lift, the erasures that the hold has blocked, oldest first.
    pub waiting: Vec<WaitingErasure>,
}

/// An erasure that was requested during a legal hold. It takes effect only if it is repeated.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct WaitingErasure {
    /// The entry of the request.
    pub seq: Seq,
    /// The time of the request.
    pub time: Micros,
    /// The person's pseudonym, or `None` if the request named the held subject itself.
    pub person: Option<String>,
    /// The roles of the contents to erase. It is empty for all of them.
    pub roles: Vec<String>,
    /// The request's reason.
    pub reason: String,
    /// The request's approver.
    pub approver: String,
}

impl HoldChange {
    fn new(recorded: Recorded) -> Self {
        Self {
            recorded,
            cases: Vec::new(),
            warnings: Vec::new(),
            waiting: Vec::new(),
        }
    }
}

impl WaitingErasure {
    /// One erasure leaves a request for each key, spelling and case.
    fn is_like(&self, other: &Self) -> bool {
        (&self.person, &self.roles, &self.reason, &self.approver)
            == (&other.person, &other.roles, &other.reason, &other.approver)
    }
}

impl fmt::Display for WaitingErasure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scope = match (&self.person, self.roles.as_slice()) {
            (Some(_), _) => "a person in this case".to_owned(),
            (None, []) => "this case".to_owned(),
            (None, roles) => format!("`{}` in this case", escaped(&roles.join(", "))),
        };
        let reason = escaped(&self.reason);
        let approver = escaped(&self.approver);
        write!(
            f,
            "the erasure of {scope}, requested {} (entry {}) for `{reason}` and approved by \
             `{approver}`, waited for the hold: erase again to carry it out",
            self.time, self.seq
        )
    }
}

impl Client {
    /// Puts a decision or a model under a legal hold, and waits until that is sealed. The other
    /// [cases](HoldChange::cases) of its ID are held too. A warning names those that only quote it, and
    /// the other cases of its person.
    ///
    /// # Errors
    /// See [`Client::add_record`].
    #[compiled_once]
    pub async fn set_hold(
        &self,
        subject: &Subject,
        approver: &str,
        reason_code: Option<&str>,
    ) -> Result<HoldChange, Error> {
        self.add_hold(subject, HoldAction::Set, approver, reason_code)
            .await
    }

    /// Lifts a legal hold, and names the erasures that waited for it. It erases nothing.
    ///
    /// # Errors
    /// See [`Client::add_record`].
    #[compiled_once]
    pub async fn lift_hold(
        &self,
        subject: &Subject,
        approver: &str,
        reason_code: Option<&str>,
    ) -> Result<HoldChange, Error> {
        self.add_hold(subject, HoldAction::Lift, approver, reason_code)
            .await
    }

    /// Returns the first record of each hold that is in force, newest first.
    #[compiled_once]
    pub(crate) async fn holds(&self) -> Result<Vec<Recorded>, Error> {
        let standing = StandingHolds::read(self).await?.by_subject.into_values();
        let mut holds: Vec<_> = standing
            .filter_map(|holds| holds.into_iter().next())
            .collect();
        holds.sort_by_key(|record| std::cmp::Reverse(record.seq()));
        Ok(holds)
    }

    /// Returns the warnings and waiting erasures for a `hold` record that was just sealed.
    ///
    /// The record is in the ledger, so a look-up that fails is one more warning and no error.
    #[compiled_once]
    pub async fn describe_hold(&self, recorded: Recorded) -> HoldChange {
        let mut change = HoldChange::new(recorded);
        self.examine_hold(&mut change).await;
        change
    }

    /// Like [`Client::describe_hold`], and repeats the change for the other cases of its ID.
    #[compiled_once]
    pub(crate) async fn finish_hold(&self, recorded: Recorded) -> HoldChange {
        let mut change = HoldChange::new(recorded);
        match self.repeat_hold(&mut change).await {
            // The description warns of a token that may not read.
            Err(error) if error.error_code() != Some(ErrorCode::PermissionDenied) => {
                change.warnings.push(format!(
                    "the change of the hold is recorded, but not for the other cases that its ID \
                     may stand for, so repeat it: {error}"
                ));
            }
            _ => {}
        }
        self.examine_hold(&mut change).await;
        change
    }

    #[compiled_once]
    async fn repeat_hold(&self, change: &mut HoldChange) -> Result<(), Error> {
        if is_hold_set(&change.recorded.entry) == Some(false) {
            return derived::lift(self, change).await;
        }

        if matches!(change.recorded.entry.subject, Subject::Decision(_)) {
            for gap in self.flush_gateways().await? {
                change
                    .warnings
                    .push(format!("the hold may not cover {gap}"));
            }
        }
        let start = Start::id(self, Verb::Hold, &change.recorded.entry.subject).await?;
        derived::set(self, change, start).await
    }

    async fn add_hold(
        &self,
        subject: &Subject,
        action: HoldAction,
        approver: &str,
        reason_code: Option<&str>,
    ) -> Result<HoldChange, Error> {
        let fields = RecordFields::new(RecordKind::Hold)
            .with(field::HOLD_ACTION, action)
            .with(field::APPROVER, approver)
            .with_optional(field::REASON_CODE, reason_code);
        let record = NewRecord::typed(subject.clone(), fields)?;
        let recorded = self.add_record(record, ChangeOptions::default()).await?;
        Ok(self.finish_hold(recorded).await)
    }

    #[compiled_once]
    async fn examine_hold(&self, change: &mut HoldChange) {
        let examined = if is_hold_set(&change.recorded.entry) == Some(false) {
            self.examine_lift(change).await
        } else {
            self.examine_set(change).await
        };
        if let Err(error) = examined {
            change.warnings.push(format!(
                "the change of the hold is recorded, but its case could not be checked for records \
                 and waiting erasures: {error}. If this is the ID of a session, repeat it with a \
                 token that may read"
            ));
        }
    }

    async fn examine_set(&self, change: &mut HoldChange) -> Result<(), Error> {
        let subject = &change.recorded.entry.subject;
        let trail = self.trail_or_empty(subject).await?;
        let mut records = trail
            .entries
            .iter()
            .filter_map(|event| Record::of(&event.entry));
        if records.all(|record| record.is_a(RecordKind::Hold))
            && self.cases_of(subject).await?.members().is_empty()
        {
            change.warnings.push(format!(
                "`{}` has no records, so check the ID: the hold protects nothing yet. It is \
                 recorded, and protects what arrives later under that case ID or session ID",
                escaped(&subject.to_string())
            ));
        }
        Ok(())
    }

    async fn examine_lift(&self, change: &mut HoldChange) -> Result<(), Error> {
        let lift = &change.recorded.entry;
        for subject in std::iter::once(&lift.subject).chain(&change.cases) {
            let trail = self.trail_or_empty(subject).await?;
            let mut entries: Vec<_> = trail.entries.iter().map(|event| &event.entry).collect();
            entries.retain(|entry| entry.seq < lift.seq);
            entries.push(lift);

            let periods = held_periods(&entries, Seq(u64::MAX));
            if change.cases.is_empty() && periods.last().is_none_or(|last| last.end != lift.seq) {
                let name = subject.to_string();
                let warning = format!("`{}` was not under a hold, so check the ID", escaped(&name));
                change.warnings.push(warning);
            }

            for erasure in self
                .blocked_erasures(subject, &entries, &periods, lift.seq)
                .await?
            {
                if !change.waiting.iter().any(|known| known.is_like(&erasure)) {
                    change.waiting.push(erasure);
                }
            }
        }
        change.waiting.sort_by_key(|erasure| erasure.seq);
        Ok(())
    }

    /// Lists the requests from the held periods that no request outside them has made up for.
    async fn blocked_erasures(
        &self,
        subject: &Subject,
        entries: &[&Entry],
        periods: &[Range<Seq>],
        end: Seq,
    ) -> Result<Vec<WaitingErasure>, Error> {
        let Some(first) = periods.first() else {
            return Ok(Vec::new());
        };

        let targets = self.erasure_targets(subject, entries);
        let applies = |request: &ErasureRequest| {
            let target = targets.get(&request.target);
            target.is_some_and(|target| target.since <= request.time)
        };

        let mut waiting: Vec<WaitingErasure> = Vec::new();
        for request in ErasureRequest::find(self, first.start..end, applies).await? {
            let seq = request.seq;
            let person = targets
                .get(&request.target)
                .and_then(|target| target.person.clone());
            let is_same =
                |other: &WaitingErasure| other.person == person && other.roles == request.roles;

            // A request outside the holds was carried out, so those that it covers no longer wait.
            if !periods.iter().any(|period| period.contains(&seq)) {
                let is_total = person.is_none() && request.roles.is_empty();
                waiting.retain(|other| !is_total && !is_same(other));
                continue;
            }

            let erasure = WaitingErasure {
                seq,
                time: request.time,
                person,
                reason: names::display(&request.reason).into_owned(),
                approver: names::display(&request.approver).into_owned(),
                roles: request.roles,
            };
            if !waiting.iter().any(|known| known.is_like(&erasure)) {
                waiting.push(erasure);
            }
        }
        Ok(waiting)
    }

    fn erasure_targets(&self, subject: &Subject, entries: &[&Entry]) -> Targets {
        let mut targets = Targets::new();
        for name in decision_targets(subject, self) {
            targets.insert(
                name,
                RequestTarget {
                    person: None,
                    since: Micros(0),
                },
            );
        }

        let state = self.inner.register.known();
        for entry in entries {
            let Body::RecordAdd(add) = &entry.body else {
                continue;
            };

            // A record that waited in a journal existed before its entry.
            let since = occurred(entry);
            for person in tenant::persons_of(&add.record) {
                for name in person_targets(self.pseudonyms_under(&state.register, person)) {
                    let target = targets.entry(name).or_insert_with(|| RequestTarget {
                        person: Some(person.to_owned()),
                        since,
                    });
                    target.since = target.since.min(since);
                }
            }
        }
        targets
    }
}

/// The names by which a request can reach a subject.
type Targets = BTreeMap<String, RequestTarget>;

struct RequestTarget {
    /// The person whom the name stands for, or `None` if it names the subject itself.
    person: Option<String>,
    /// The time from which the subject has had data about them.
    since: Micros,
}

/// Returns whether an entry sets a hold or lifts one, or `None` if it does neither.
fn is_hold_set(entry: &Entry) -> Option<bool> {
    match &entry.body {
        Body::RecordAdd(add) if add.kind == RecordKind::Hold => {
            Some(field::HOLD_ACTION.read(&add.record) != Some(HoldAction::Lift))
        }
        _ => None,
    }
}

/// Returns the holds that have ended, each from its first entry to the one that lifted it.
fn held_periods(entries: &[&Entry], end: Seq) -> Vec<Range<Seq>> {
    let mut periods = Vec::new();
    let mut start = None;
    for entry in entries {
        match is_hold_set(entry) {
            Some(true) => start = start.or(Some(entry.seq)),
            Some(false) => {
                if let Some(start) = start.take() {
                    periods.push(start..entry.seq);
                }
            }
            None => {}
        }
    }
    periods.extend(start.map(|start| start..end));
    periods
}
