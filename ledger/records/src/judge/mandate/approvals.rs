//! Finds the approval that was in force for a use of a model.

use std::collections::BTreeMap;

use candor_ledger::canonical::Value;
use candor_ledger::entry::{Entry, Model, Subject};
use candor_ledger::ids::Seq;
use candor_ledger::rules::roles::{Role, Roles};
use candor_ledger::time::Micros;

use super::documents::Document;
use super::judgement::{Answer, Finding, Question};
use super::reading::Reading;
use super::{Mandate, is_not_after, seconds};
use crate::record::privacy::ERASABLE_FIELDS_ROLE;
use crate::record::rules::Rule;
use crate::record::schema::{ModelEvent, RecordKind, field};
use crate::record::view::{Record, Revision};
use crate::value::json;

pub(super) mod duties;
mod evaluations;
mod meanings;

use duties::{Author, Standing, deciders};
use evaluations::Evaluations;
use meanings::Meanings;

impl ModelEvent {
    /// Returns whether the event ends an approval.
    pub fn is_withdrawal(self) -> bool {
        matches!(self, Self::Retired | Self::Rollback)
    }
}

/// The lifecycle events of one tenant's models, and its roles.
#[derive(Clone, Debug, Default)]
pub struct Approvals {
    /// The events by model name and version, in the order in which they occurred.
    models: BTreeMap<String, BTreeMap<String, Vec<Event>>>,
    meanings: Meanings,
    roles: Roles,
    /// The tenant's earlier lists of approvers, each under the entry that replaced it.
    former_approvers: BTreeMap<Seq, Vec<String>>,
    prefers_roles: bool,
    is_partial: bool,
    revision: Revision,
}

#[derive(Clone, Debug)]
pub(super) struct Event {
    pub(super) seq: Seq,
    pub(super) actor: String,
    pub(super) artifact: Option<String>,
    pub(super) mandate: Option<Result<Mandate, String>>,
    /// Whether it has no mandate, and so requires nothing.
    pub(super) is_plain: bool,
    /// The time of the entry.
    pub(super) recorded: Micros,
    /// The time at which it occurred, as stated.
    time: Micros,
    /// `None` for an event of a custom schema.
    pub(super) kind: Option<ModelEvent>,
    /// Each metric that states whether it passed.
    pub(super) evaluations: Vec<(String, bool)>,
    /// The kind of the document that it adds.
    document: Option<String>,
    /// The mandate as it was recorded, which a second approver must repeat.
    mandate_text: Option<String>,
    is_ingested: bool,
}

/// A reason why a use of a model was not approved, or is not known to be.
pub(super) struct Objection {
    pub(super) answer: Answer,
    pub(super) cites: Vec<Seq>,
    pub(super) reason: String,
    /// Whether the answer would be "yes" on the word of the decider or an ingester.
    pub(super) is_stated: bool,
}

impl Objection {
    pub(super) fn into_finding(self, record: Record<'_>) -> Finding {
        let question = Question::Approved;
        let mut finding = Finding::new(question, self.answer, record, &self.cites, self.reason);
        if self.is_stated {
            finding.set_as_stated();
        }
        finding
    }
}

impl Approvals {
    /// Starts a collection whose mandates are read as this revision reads them.
    pub fn under(revision: Revision) -> Self {
        Self {
            revision,
            ..Self::default()
        }
    }

    /// Adds an entry, in any order. Entries other than model events and roles are ignored.
    pub fn add(&mut self, entry: &Entry) {
        if self.revision >= Revision::V3 {
            self.roles.add(entry);
        }

        let event = Event::from_entry(entry, self.revision);
        let (Subject::Model(model), Some(event)) = (&entry.subject, event) else {
            return;
        };

        if self.revision.has(Rule::Vocabulary) {
            self.add_meanings(&model.name, entry);
        }

        let versions = self.models.entry(model.name.clone()).or_default();
        let events = versions.entry(model.version.clone()).or_default();
        // An entry that was added before is found, and so counts once.
        if let Err(position) = events.binary_search_by_key(&event.order(), Event::order) {
            events.insert(position, event);
        }
    }

    /// Assumes that an accepted approver had approved these terms before any other entry.
    pub(super) fn assuming(
        model: &Model,
        mandate: Mandate,
        artifact: Option<String>,
        approver: &str,
    ) -> Self {
        let approval = Event {
            seq: Seq(0),
            actor: approver.to_owned(),
            artifact,
            mandate: Some(Ok(mandate)),
            is_plain: false,
            recorded: Micros(0),
            time: Micros(0),
            kind: Some(ModelEvent::DeploymentApproved),
            evaluations: Vec::new(),
            document: None,
            mandate_text: None,
            is_ingested: false,
        };

        let mut approvals = Self::default();
        let versions = approvals.models.entry(model.name.clone()).or_default();
        versions.insert(model.version.clone(), vec![approval]);
        approvals
    }

    /// Declares that early entries are missing, so that the lack of an approval proves nothing.
    pub fn set_partial(&mut self) {
        self.is_partial = true;
    }

    /// Makes the verifier's list of approvers apply only to the approvals from before the first grant
    /// of the role `approve`. Otherwise an approver needs both the role and a place in the list.
    pub fn prefer_roles(&mut self) {
        self.prefers_roles = true;
    }

    /// Keeps each earlier list of approvers in force for the approvals before the entry that
    /// replaced it, so that editing the list does not change the past.
    pub fn set_former_approvers(&mut self, lists: BTreeMap<Seq, Vec<String>>) {
        if self.revision >= Revision::V4 {
            self.former_approvers = lists;
        }
    }

    /// Returns the tenant's roles.
    pub fn roles(&self) -> &Roles {
        &self.roles
    }

    /// Returns whether any approval has a mandate.
    pub fn has_mandate(&self) -> bool {
        self.models
            .values()
            .flat_map(BTreeMap::values)
            .flatten()
            .any(|event| event.mandate.is_some())
    }

    /// Returns the mandates of each model version's latest approvals, one for each category, with
    /// the model's name. A withdrawal ends them.
    pub fn latest_mandates(&self) -> Vec<(&str, &Mandate)> {
        let mut all = Vec::new();
        for (model, versions) in &self.models {
            for lifecycle in versions.values() {
                let mut latest = BTreeMap::new();
                for event in lifecycle {
                    if self.withdraws(event) {
                        latest.clear();
                    } else if event.is_approval()
                        && let Some(mandate) = event.terms()
                    {
                        latest.insert(&mandate.category, mandate);
                    }
                }
                all.extend(
                    latest
                        .into_values()
                        .map(|mandate| (model.as_str(), mandate)),
                );
            }
        }
        all
    }

    /// Returns whether further uses of a model version fall under a mandate by an accepted approver.
    pub fn has_mandate_for(&self, model: &Model, approvers: &[String]) -> bool {
        let lifecycle = self.lifecycle(&model.name, &model.version);
        let latest = lifecycle.iter().rfind(|event| {
            self.withdraws(event) || (event.is_approval() && !self.is_void_in(lifecycle, event))
        });
        latest.is_some_and(|event| {
            let signatures = self.signatures(model, event.seq, approvers);
            event.is_approval()
                && signatures.actors.len() >= signatures.required
                && event.terms().is_some()
                && self.accepts(&event.actor, event.seq, approvers)
        })
    }

    /// Returns the latest mandate that preceded a decision, with the entry of its approval.
    pub fn mandate_of(&self, record: Record<'_>) -> Option<(Seq, &Mandate)> {
        let approval = self
            .latest(record, record.get(field::CATEGORY), Reading::Timely)
            .ok()?;
        Some((approval.seq, approval.terms()?))
    }

    /// Returns the latest approval for the category that preceded a use of a model, both in time
    /// and in the ledger, unless the reading asks for only one of the two.
    pub(super) fn latest(
        &self,
        record: Record<'_>,
        category: Option<&str>,
        reading: Reading,
    ) -> Result<&Event, Objection> {
        let events = self.events(record);
        let approvals = || events.iter().copied().filter(|event| event.is_approval());
        let applicable = || approvals().filter(|event| event.covers(category));
        if reading == Reading::Recorded {
            let earlier = applicable().filter(|event| event.seq < record.entry.seq);
            if let Some(approval) = earlier.max_by_key(|event| event.seq) {
                return Ok(approval);
            }
        }

        let is_earlier = |event: &&Event| event.precedes(record);
        let mut earlier = applicable().filter(is_earlier);
        if let Some(approval) = earlier.rfind(|event| event.seq < record.entry.seq) {
            return Ok(approval);
        }

        if let Some(backdated) = applicable().rfind(is_earlier) {
            let reason = "the approval states an earlier time, but was recorded afterwards";
            let answer = match reading {
                _ if reading.believes(record) => return Ok(backdated),
                Reading::V1 => Answer::NotEvidenced,
                _ => self.answer_if_absent(),
            };
            return Err(backdated.objection(answer, reason.to_owned()));
        }

        let answer = self.answer_if_absent();
        let model = describe_model(record, self.revision);
        if let Some(later) = applicable().next() {
            let reason = format!("{model} was approved afterwards, {}", seconds(later.time));
            return Err(later.objection(answer, reason));
        }

        let other = approvals().rfind(|event| event.can_count_for(record, reading));
        Err(match (other, category) {
            (Some(other), Some(category)) => {
                let reason = format!("{model} is not approved for the category `{category}`");
                other.objection(answer, reason)
            }
            (Some(other), None) => {
                let reason = format!("{model} is approved by category, and the record names none");
                other.objection(Answer::NotEvidenced, reason)
            }
            (None, _) => self.no_approval_objection(record, reading),
        })
    }

    /// Returns the reasons why an earlier approval was not in force: its end, a withdrawal, a
    /// failed evaluation, or a missing document.
    pub(super) fn objections(
        &self,
        record: Record<'_>,
        approval: &Event,
        reading: Reading,
    ) -> Vec<Objection> {
        let mut objections = Vec::new();
        let mut evaluations = Evaluations::default();
        let deciders = deciders(record);

        let by_ledger = reading == Reading::Recorded;
        let time = if by_ledger {
            record.entry.time
        } else {
            record.occurred()
        };
        let until = approval.terms().and_then(|mandate| mandate.until);
        if let Some(until) = until.filter(|until| *until < time) {
            let reason = format!("the approval had ended, {}", seconds(until));
            objections.push(approval.objection(Answer::No, reason));
        }

        let mut events = self.events(record);
        if by_ledger {
            events.retain(|event| event.seq < record.entry.seq);
            events.sort_by_key(|event| event.seq);
        } else {
            events.retain(|event| event.precedes(record));
        }

        let mut is_after_approval = false;
        for event in events {
            is_after_approval |= event.seq == approval.seq;
            if is_after_approval
                && let Some(kind) = event.kind
                && self.withdraws(event)
            {
                let time = seconds(event.time);
                let reason = format!("the approval was withdrawn by `{kind}`, {time}");
                objections.push(event.objection(Answer::No, reason));
            }

            let standing = self.standing(event.author(), Role::Evaluate, &deciders);
            if !self.is_unticked(event, Role::Evaluate) {
                evaluations.add(event, standing, event.can_count_for(record, reading));
            }
        }
        objections.extend(evaluations.objections());

        if let Some(mandate) = approval.terms() {
            for kind in mandate.required_documents() {
                objections.extend(self.missing_document_objection(record, approval, kind, reading));
            }
        }
        objections
    }

    /// Objects unless the model version had a document of this kind before the use.
    fn missing_document_objection(
        &self,
        record: Record<'_>,
        approval: &Event,
        kind: &str,
        reading: Reading,
    ) -> Option<Objection> {
        let mut documents = self
            .events(record)
            .into_iter()
            .filter(|event| event.document.as_deref() == Some(kind));
        let is_in_time = |event: &Event| match reading {
            _ if reading.believes(record) => event.precedes(record),
            Reading::Recorded => event.seq < record.entry.seq,
            _ => event.is_recorded_before(record),
        };
        let deciders = deciders(record);
        let best = documents
            .clone()
            .filter(|event| is_in_time(event))
            .map(|event| (event, self.document_standing(event, &deciders)))
            .min_by_key(|(_, standing)| *standing);
        if let Some((document, standing)) = best {
            let what = format!("the required document `{kind}`");
            let reason = standing.explain(&what, &document.actor);
            return match standing {
                Standing::Independent => None,
                Standing::Unentitled => Some(document.objection(Answer::No, reason)),
                _ => Some(document.statement(reason)),
            };
        }

        let later = documents.next();
        let state = if later.is_some() {
            "it was recorded afterwards"
        } else {
            "none is recorded"
        };
        let reason = format!("the mandate requires the document `{kind}`, and {state}");
        let mut objection = approval.objection(self.answer_if_absent(), reason);
        objection.cites.extend(later.map(|event| event.seq));
        Some(objection)
    }

    fn no_approval_objection(&self, record: Record<'_>, reading: Reading) -> Objection {
        let is_known = |name| {
            self.models
                .get(name)
                .into_iter()
                .flat_map(BTreeMap::values)
                .flatten()
                .any(|event| event.can_count_for(record, reading))
        };

        let is_model_known = record.get(field::MODEL).map(is_known);
        let version = record
            .model_under(self.revision)
            .and_then(|model| model.version);
        let (answer, reason) = match (is_model_known, version) {
            (None, _) => (Answer::NotEvidenced, "the record names no model".to_owned()),
            (Some(true), None) => (
                Answer::NotEvidenced,
                format!(
                    "the record names no version of {}",
                    describe_model(record, self.revision)
                ),
            ),
            _ => (
                self.answer_if_absent(),
                format!(
                    "no approval of {} is recorded",
                    describe_model(record, self.revision)
                ),
            ),
        };
        Objection {
            answer,
            cites: Vec::new(),
            reason,
            is_stated: false,
        }
    }

    /// Returns the answer for an event that is not found: "no" only if no entries are missing.
    pub(super) fn answer_if_absent(&self) -> Answer {
        if self.is_partial {
            Answer::NotEvidenced
        } else {
            Answer::No
        }
    }

    /// Returns the events of the model version that answered, in the order in which they occurred.
    /// The first of its spellings that was approved in time has the mandate. A withdrawal or an
    /// evaluation counts under any.
    fn events(&self, record: Record<'_>) -> Vec<&Event> {
        let mut events = Vec::new();
        let mut is_approved = false;
        for (name, version) in record.model_spellings(self.revision) {
            let Some(version) = version else {
                continue;
            };

            let lifecycle = self.lifecycle(name, version);
            events.extend(
                lifecycle
                    .iter()
                    .filter(|event| !is_approved || !event.is_approval())
                    .filter(|event| !self.is_void_in(lifecycle, event)),
            );
            is_approved |= lifecycle
                .iter()
                .any(|event| event.is_approval() && event.is_recorded_before(record));
        }

        events.sort_by_key(|event| event.order());
        events
    }

    /// For a use whose version is unknown, returns every earlier approval of its model.
    pub(super) fn of_any_version(&self, record: Record<'_>) -> Vec<&Event> {
        let Some(model) = record.model().filter(|model| model.version.is_none()) else {
            return Vec::new();
        };

        let versions = self
            .models
            .get(model.name)
            .into_iter()
            .flat_map(BTreeMap::values);
        versions
            .flatten()
            .filter(|event| event.is_approval() && event.is_recorded_before(record))
            .collect()
    }

    /// Returns the events under one spelling of a model version, in the order in which they occurred.
    pub(super) fn lifecycle(&self, name: &str, version: &str) -> &[Event] {
        self.models
            .get(name)
            .and_then(|versions| versions.get(version))
            .map(Vec::as_slice)
            .unwrap_or_default()
    }

    /// Returns the lifecycle in which the approval of a use is recorded.
    pub(super) fn lifecycle_with(&self, record: Record<'_>, approval: &Event) -> &[Event] {
        record
            .model_spellings(self.revision)
            .into_iter()
            .filter_map(|(name, version)| Some(self.lifecycle(name, version?)))
            .find(|lifecycle| lifecycle.iter().any(|event| event.seq == approval.seq))
            .unwrap_or_default()
    }

    pub(super) fn is_partial(&self) -> bool {
        self.is_partial
    }

    pub(super) fn prefers_roles(&self) -> bool {
        self.prefers_roles
    }

    pub(crate) fn revision(&self) -> Revision {
        self.revision
    }
}

impl Event {
    fn from_entry(entry: &Entry, revision: Revision) -> Option<Self> {
        let record = Record::of(entry).filter(|record| record.is_a(RecordKind::Model))?;
        let evaluations = record
            .evaluations()
            .map(|(metric, passed)| (metric.to_owned(), passed));
        let mandate = record.get(field::MANDATE).and_then(Value::as_object);

        // A mandate with prose is among the erasable fields, where no verdict can read it.
        let may_have_terms =
            record.has(field::MANDATE) || record.body.content.contains_key(ERASABLE_FIELDS_ROLE);

        Some(Self {
            seq: entry.seq,
            actor: entry.actor.clone(),
            artifact: record.get(field::ARTIFACT).map(str::to_owned),
            mandate: mandate
                .map(|terms| Mandate::parse_under(revision, &json::from_canonical(terms).into())),
            is_plain: revision >= Revision::V4 && !may_have_terms,
            recorded: entry.time,
            time: record.occurred(),
            kind: ModelEvent::parse(record.get(field::MODEL_EVENT.text())?),
            evaluations: evaluations.collect(),
            document: Document::of(entry).map(|document| document.kind.to_owned()),
            mandate_text: record.get(field::MANDATE).map(Value::to_text),
            is_ingested: Author::of(record).is_ingested,
        })
    }

    /// Returns the mandate, if there is a valid one.
    pub(super) fn terms(&self) -> Option<&Mandate> {
        self.mandate.as_ref()?.as_ref().ok()
    }

    pub(super) fn has_known_terms(&self) -> bool {
        self.is_plain || self.terms().is_some()
    }

    pub(super) fn author(&self) -> Author<'_> {
        Author {
            actor: &self.actor,
            seq: self.seq,
            is_ingested: self.is_ingested,
        }
    }

    pub(super) fn required_approvers(&self) -> usize {
        self.terms().map_or(1, Mandate::required_approvers)
    }

    pub(super) fn has_terms_of(&self, other: &Self) -> bool {
        self.mandate_text == other.mandate_text && self.artifact == other.artifact
    }

    pub(super) fn is_approval(&self) -> bool {
        self.kind == Some(ModelEvent::DeploymentApproved)
    }

    fn order(&self) -> (Micros, Seq) {
        (self.time, self.seq)
    }

    fn covers(&self, category: Option<&str>) -> bool {
        let approved_category = self.terms().and_then(|mandate| mandate.category.as_deref());
        approved_category.is_none() || approved_category == category
    }

    /// Returns whether the ledger had the event before the use occurred.
    pub(super) fn is_recorded_before(&self, record: Record<'_>) -> bool {
        self.seq < record.entry.seq && is_not_after(self.recorded, record.occurred())
    }

    /// An event that was recorded after a use can count against it, but as a rule not for it.
    fn can_count_for(&self, record: Record<'_>, reading: Reading) -> bool {
        self.seq < record.entry.seq || reading == Reading::V1 || reading.believes(record)
    }

    /// Compares the stated times. Where they are the same, the ledger's order decides.
    fn precedes(&self, record: Record<'_>) -> bool {
        let time = record.occurred();
        self.time < time || (is_not_after(self.time, time) && self.seq < record.entry.seq)
    }

    pub(super) fn objection(&self, answer: Answer, reason: String) -> Objection {
        Objection {
            answer,
            cites: vec![self.seq],
            reason,
            is_stated: false,
        }
    }

    /// Objects that this event would give a "yes", but is only a statement.
    pub(super) fn statement(&self, reason: String) -> Objection {
        Objection {
            is_stated: true,
            ..self.objection(Answer::NotEvidenced, reason)
        }
    }
}

/// Names a record's model and version.
pub(super) fn describe_model(record: Record<'_>, revision: Revision) -> String {
    let name = revision.display(record.get(field::MODEL).unwrap_or_default());
    match record.model_under(revision).and_then(|model| model.version) {
        Some(version) => format!("`{name}` version `{}`", revision.display(version)),
        None => format!("`{name}`"),
    }
}
