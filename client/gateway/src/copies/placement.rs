//! The place that a record gets, and the link records that go with it.

use std::collections::BTreeSet;

use candor_ledger::digest::sha3_256_parts;
use candor_ledger::entry::Subject;
use candor_ledger::time::Micros;
use candor_records::record::action::{Link, Marks};
use candor_records::record::persons;
use candor_records::record::schema::{CaptureMethod, RecordKind, field};
use serde_json::{Value, json};

use super::sighting::Sighting;
use crate::journal::JournaledRecord;
use crate::json::{non_null_fields, record_fields};

/// The most calls to which a report that fits several is linked.
pub(super) const LINKS_MAX: usize = 16;

/// The fields that a second report of a call keeps. None of them counts in a total or a verdict.
const STEP_FIELDS: [&str; 22] = [
    field::AGENT.name(),
    field::CALL_ID.name(),
    field::CANDOR_ACTION.name(),
    field::CAPTURE.name(),
    field::CONTENTS.name(),
    field::CONVERSATION.name(),
    field::ENVIRONMENT.name(),
    field::ERROR_TYPE.name(),
    field::GATEWAY_CALLER.name(),
    field::INPUT_HASH.name(),
    field::LATENCY_MS.name(),
    field::OCCURRED.name(),
    field::OPERATION.name(),
    field::OUTPUT_HASH.name(),
    field::PARENT_SPAN_ID.name(),
    field::PERSON.name(),
    field::SOURCE.name(),
    field::SOURCE_ID.name(),
    field::SOURCE_SEQ.name(),
    field::SPAN_ID.name(),
    field::STATUS.name(),
    field::TRACE_ID.name(),
];

/// The changes to a record. The default leaves it as it is.
#[derive(Clone, Debug, Default)]
pub(super) struct Placement {
    pub(super) case: Option<String>,
    /// The persons whom it concerns besides its own.
    pub(super) persons: BTreeSet<String>,
    pub(super) call_id: Option<String>,
    pub(super) trace: Option<String>,
    pub(super) parent: Option<String>,
    /// The record that counts in its place. It then becomes a step.
    pub(super) same_call_as: Option<String>,
    pub(super) links: Vec<JournaledRecord>,
    /// Whether only its links are recorded.
    pub(super) is_omitted: bool,
}

impl Placement {
    /// Gives a report the persons of a call and, unless it has one, its case.
    pub(super) fn beside(call: &Sighting, report: &Sighting) -> Self {
        let mut placement = Self::default();
        if !report.has_case() {
            placement.case = Some(call.case.clone());
        }
        if !report.has_case() || report.case == call.case {
            placement.persons.clone_from(&call.persons);
        } else {
            placement
                .links
                .push(link(Link::PossiblySameCall, report, call));
        }
        placement
    }

    /// Changes a sighting as [`Self::rewrite`] changes its record.
    pub(super) fn apply(&self, sighting: &mut Sighting) {
        if let Some(case) = &self.case {
            sighting.case.clone_from(case);
        }
        sighting.persons.extend(self.persons.iter().cloned());

        for (value, new) in [
            (&mut sighting.call_id, &self.call_id),
            (&mut sighting.trace, &self.trace),
            (&mut sighting.parent, &self.parent),
            (&mut sighting.same_call_as, &self.same_call_as),
        ] {
            if new.is_some() {
                value.clone_from(new);
            }
        }
    }

    /// Gives a journaled record its place, and its keyed marks.
    pub(super) fn rewrite(&self, record: &mut JournaledRecord, marks: &Marks) {
        let mut fields = record.fields().clone();
        fields.remove(field::CANDOR_ACTION.name());
        if *marks != Marks::default() {
            field::CANDOR_ACTION.write(&mut fields, json!(marks));
        }
        if let Some(case) = &self.case {
            record.subject = subject(case);
        }

        let mut persons = fields
            .get(persons::FIELD)
            .and_then(persons::of)
            .unwrap_or_default();
        persons.extend(self.persons.iter().cloned());
        fields.extend(non_null_fields(record_fields! {
            CALL_ID: self.call_id,
            PARENT_SPAN_ID: self.parent,
            PERSON: persons::to_value(persons),
            TRACE_ID: self.trace,
        }));

        if let Some(counted) = &self.same_call_as {
            let name = fields
                .get(field::TOOL.name())
                .or(fields.get(field::MODEL.name()));
            let added = non_null_fields(record_fields! { SAME_CALL_AS: counted, STEP_NAME: name });
            fields.retain(|name, _| STEP_FIELDS.contains(&name.as_str()));
            fields.extend(added);
            record.kind = RecordKind::AgentStep.to_string();
        }
        record.set_fields(fields);
    }
}

/// Builds the record that links a report, in its own case, to a call in another.
pub(super) fn link(link: Link, report: &Sighting, call: &Sighting) -> JournaledRecord {
    let parts = [link.name(), &report.case, &report.id, &call.id].map(str::as_bytes);
    let fields = record_fields! {
        CAPTURE: CaptureMethod::Gateway.name(),
        OPERATION: link.name(),
        PARENT_SPAN_ID: report.id,
        SAME_CALL_AS: call.id,
        SPAN_ID: format!("{:.16}", hex::encode(sha3_256_parts(&parts))),
        TRACE_ID: call.trace,
    };
    new_record(&report.case, RecordKind::AgentStep.name(), fields)
}

/// Builds the record by which an erasure under a further name reaches a call's case.
pub(super) fn person_link(person: &str, call: &Sighting) -> JournaledRecord {
    let fields = record_fields! {
        CAPTURE: CaptureMethod::Gateway.name(),
        OCCURRED: Micros(call.start).to_string(),
        PARENT_SPAN_ID: call.id,
        PERSON: person,
    };
    new_record(&call.case, RecordKind::PersonLink.name(), fields)
}

fn new_record(case: &str, kind: &str, fields: Value) -> JournaledRecord {
    JournaledRecord::new(subject(case), kind.to_owned(), non_null_fields(fields))
}

fn subject(case: &str) -> String {
    Subject::Decision(case.to_owned()).to_string()
}
