//! The events of all models, and the tenant's roles.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::digest::sha256_parts;
use candor_ledger::entry::{Entry, Subject};
use candor_ledger::ids::Seq;
use candor_ledger::rules::roles;
use candor_ledger::time::Micros;
use candor_records::judge::mandate::{Approvals, Mandate, Vocabulary};
use candor_records::record::schema::{RecordKind, field};
use candor_records::record::view::Record;
use candor_records::value::json::from_canonical;
use tokio::task::block_in_place;

use crate::replica::Snapshot;
use crate::replica::segment::Segment;

pub(crate) struct Models {
    pub(crate) approvals: Approvals,
    /// In the ledger's order.
    pub(super) events: Vec<ModelEvent>,
}

pub(crate) struct ModelEvent {
    pub(crate) entry: Entry,
    pub(super) hash: [u8; 32],
    pub(super) model: String,
    pub(super) version: String,
    pub(super) occurred: Micros,
    pub(super) has_vocabulary: bool,
}

impl Models {
    pub(crate) fn load(snapshot: &Snapshot) -> anyhow::Result<Self> {
        let mut approvals = Approvals::default();
        approvals.prefer_roles();
        approvals.set_former_approvers(snapshot.settings.former_approvers());
        let mut events = Vec::new();
        if snapshot.first != Seq(0) {
            approvals.set_partial();
        }

        for part in snapshot.parts() {
            // A role applies only to later entries, so it outdates no stored verdict.
            if part.outline.may_have_kind(&[roles::KIND]) {
                for line in block_in_place(|| lines_of(part, "roles", roles::KIND))? {
                    approvals.add(&Entry::parse(line.as_bytes())?);
                }
            }
            if part.outline.may_have_kind(&[RecordKind::Model.name()]) {
                for line in block_in_place(|| lines_of(part, "models", RecordKind::Model.name()))? {
                    events.extend(ModelEvent::from_entry(
                        Entry::parse(line.as_bytes())?,
                        &line,
                    ));
                }
            }
        }

        for event in &events {
            approvals.add(&event.entry);
        }
        Ok(Self { approvals, events })
    }

    /// Returns whether any model was ever approved.
    pub(crate) fn has_approval(&self) -> bool {
        let approved = Some(candor_records::record::schema::ModelEvent::DeploymentApproved);
        let mut records = self
            .events
            .iter()
            .filter_map(|event| Record::of(&event.entry));
        records.any(|record| record.get(field::MODEL_EVENT) == approved)
    }

    /// Returns the name and version of each model that has an event.
    pub(crate) fn versions(&self) -> BTreeSet<(&str, &str)> {
        let events = self.events.iter();
        events
            .map(|event| (event.model.as_str(), event.version.as_str()))
            .collect()
    }

    /// Returns the entries of each model version.
    pub(crate) fn lifecycles(&self) -> BTreeMap<&Subject, Vec<Entry>> {
        let mut lifecycles = BTreeMap::<_, Vec<_>>::new();
        for ModelEvent { entry, .. } in &self.events {
            lifecycles
                .entry(&entry.subject)
                .or_default()
                .push(entry.clone());
        }
        lifecycles
    }

    /// Returns the entries of one model version.
    pub(crate) fn lifecycle(&self, subject: &Subject) -> Vec<Entry> {
        let entries = self.events.iter().map(|event| &event.entry);
        entries
            .filter(|entry| entry.subject == *subject)
            .cloned()
            .collect()
    }

    pub(crate) fn event(&self, seq: Seq) -> Option<&ModelEvent> {
        let index = self
            .events
            .binary_search_by_key(&seq, |event| event.entry.seq);
        self.events.get(index.ok()?)
    }
}

/// Returns a segment's records of one kind, which it keeps in the derived file `name`.
fn lines_of(part: &Segment, name: &'static str, kind: &'static str) -> anyhow::Result<Vec<String>> {
    part.derive(name, &(), || {
        let mut lines = Vec::new();
        part.each_line(&[kind], |line| {
            lines.push(line.to_owned());
            Ok(())
        })?;
        Ok(lines)
    })
}

impl ModelEvent {
    fn from_entry(entry: Entry, line: &str) -> Option<Self> {
        let record =
            Record::of(&entry).filter(|record| record.get(field::MODEL_EVENT.text()).is_some())?;
        let Subject::Model(model) = &entry.subject else {
            return None;
        };

        Some(Self {
            hash: sha256_parts(&[line.as_bytes()]),
            model: model.name.clone(),
            version: model.version.clone(),
            occurred: record.occurred(),
            has_vocabulary: Vocabulary::of(&entry).is_some(),
            entry,
        })
    }

    pub(crate) fn mandate(&self) -> Option<Mandate> {
        let record = Record::of(&self.entry).filter(|record| !Vocabulary::is_statement(*record))?;
        let terms = record.get(field::MANDATE)?.as_object()?;
        Mandate::parse(&from_canonical(terms).into()).ok()
    }
}
