//! Finds irregularities in the lifecycle of a model.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::entry::{Body, Entry};
use candor_ledger::ids::Seq;

use crate::record::lifecycle::check_model_event_under;
use crate::record::schema::{ModelEvent, RecordKind, field};
use crate::record::view::Revision;

/// Checks each model's events in the order in which they occurred. Entries are in ledger order.
pub fn irregular_model_events<'e>(entries: impl Iterator<Item = &'e Entry>) -> Vec<(Seq, String)> {
    irregular_under(Revision::default(), entries)
}

pub(super) fn irregular_under<'e>(
    revision: Revision,
    entries: impl Iterator<Item = &'e Entry>,
) -> Vec<(Seq, String)> {
    let mut models: BTreeMap<_, Vec<_>> = BTreeMap::new();
    let mut irregular = Vec::new();
    let mut mandates = BTreeSet::new();
    for entry in entries {
        let Body::RecordAdd(record) = &entry.body else {
            continue;
        };

        if record.kind != RecordKind::Model {
            continue;
        }
        let Some(event) = field::MODEL_EVENT.text().read(&record.record) else {
            continue;
        };
        let time = field::OCCURRED.read(&record.record).unwrap_or(entry.time);
        if revision >= Revision::V4
            && event == ModelEvent::DeploymentApproved
            && field::MANDATE.read(&record.record).is_some()
        {
            mandates.insert(entry.seq);
        }

        let events = models.entry(&entry.subject).or_default();
        let position = events.partition_point(|(other, _, _)| *other <= time);
        if let Some((_, _, later)) = events.get(position) {
            irregular.push((
                entry.seq,
                format!("`{event}` was recorded after `{later}`, but occurred before it"),
            ));
        }
        events.insert(position, (time, entry.seq, event));
    }

    for events in models.values() {
        let mut earlier: Vec<&str> = Vec::new();
        for (_, seq, event) in events {
            // A mandate says itself what must precede a use, and can be renewed while in use.
            if !mandates.contains(seq)
                && let Err(error) =
                    check_model_event_under(revision, earlier.iter().copied(), event)
            {
                irregular.push((*seq, error));
            }

            // Keeping each event once bounds the list, which every check reads in full.
            earlier.retain(|other| other != event);
            earlier.push(event);
        }
    }
    irregular
}
