//! What drift needs from a segment's lines, which take long to parse.
//!
//! It has only permanent fields, and never a protected attribute.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::entry::{Entry, Subject};
use candor_ledger::ids::Seq;
use candor_records::record::schema::{Field, RecordKind, Text, field};
use candor_records::record::view::{Record, value_text};
use serde::{Deserialize, Serialize};

use crate::governance::Models;
use crate::replica::rows::as_text;
use crate::replica::segment::Segment;

/// The numbers of equal observations, by series.
pub(super) type Observations = Vec<(SeriesKey, Vec<(Observation, u32)>)>;

#[derive(Clone, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub(super) struct SeriesKey {
    pub(super) model: String,
    pub(super) version: String,
    /// The entry of the approval, and the position of the field among the bins of its reference.
    /// `None` for the decisions without a reference.
    pub(super) reference: Option<(u64, usize)>,
}

/// A decision or a call in a series.
#[derive(Clone, Copy, Default, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub(super) struct Observation {
    pub(super) occurred: u64,
    pub(super) is_call: bool,
    /// Whether it occurred before the reference was recorded.
    pub(super) is_as_stated: bool,
    pub(super) has_value: bool,
    pub(super) bin: Option<usize>,
}

/// Returns what a segment's observations depend on, besides its entries.
fn basis(segment: &Segment, first: Seq) -> impl Serialize {
    // A record's mandate is an earlier entry, so only pruning changes it.
    (first.0, segment.copies.as_slice())
}

/// Returns the series in which a segment has a value, each with whether a call has it or a
/// decision. Unlike [`uses`], this does not grow with the segment's records.
pub(super) fn kinds(
    segment: &Segment,
    models: &Models,
    first: Seq,
) -> anyhow::Result<BTreeSet<(SeriesKey, bool)>> {
    segment.derive("use-kinds", &basis(segment, first), || {
        let mut kinds = BTreeSet::new();
        for (series, counts) in uses(segment, models, first)? {
            for (observation, _) in counts {
                if observation.has_value {
                    kinds.insert((series.clone(), observation.is_call));
                }
            }
        }
        Ok(kinds)
    })
}

/// Returns a segment's decisions and calls. `first` is the replica's first entry.
pub(super) fn uses(segment: &Segment, models: &Models, first: Seq) -> anyhow::Result<Observations> {
    segment.derive("uses", &basis(segment, first), || {
        let mut uses: BTreeMap<SeriesKey, BTreeMap<Observation, u32>> = BTreeMap::new();
        let kinds: &[_] = if models.approvals.has_mandate() {
            &[RecordKind::Decision.name(), RecordKind::Inference.name()]
        } else {
            &[RecordKind::Decision.name()]
        };

        segment.each_line(kinds, |line| {
            let entry = Entry::parse(line.as_bytes())?;
            let Some(record) = Record::of(&entry) else {
                return Ok(());
            };
            if segment.is_copy(entry.seq.0) || record.is_trial() {
                return Ok(());
            }

            for (series, observation) in observations(record, models) {
                *uses
                    .entry(series)
                    .or_default()
                    .entry(observation)
                    .or_default() += 1;
            }
            Ok(())
        })?;

        let lists = uses
            .into_iter()
            .map(|(key, counts)| (key, Vec::from_iter(counts)));
        Ok(lists.collect())
    })
}

/// Returns one observation for each field of the reference in a record's mandate. A decision
/// without a reference has a single one, without a value.
fn observations(record: Record<'_>, models: &Models) -> Vec<(SeriesKey, Observation)> {
    let text = |name: Field<Text>| record.get(name.raw()).and_then(as_text).unwrap_or_default();
    let series = |reference| SeriesKey {
        model: text(field::MODEL),
        version: text(field::MODEL_VERSION),
        reference,
    };
    let without_value = Observation {
        occurred: record.occurred().0,
        is_call: record.is_a(RecordKind::Inference),
        ..Observation::default()
    };

    let mut uses = Vec::new();
    if let Some((approval, mandate)) = models.approvals.mandate_of(record) {
        let recorded = models.event(approval).map(|event| event.entry.time);
        let second = record.occurred().as_seconds();
        let references = mandate
            .reference
            .iter()
            .flat_map(|reference| &reference.bins);
        for (index, reference) in references.enumerate() {
            let value = record.field(reference.field());
            let observation = Observation {
                is_as_stated: recorded.is_none_or(|time| time.as_seconds() > second),
                has_value: value.is_some(),
                bin: value.and_then(|value| reference.bin_of(&value_text(value))),
                ..without_value
            };
            uses.push((series(Some((approval.0, index))), observation));
        }
    }

    let is_case = matches!(record.entry.subject, Subject::Decision(_));
    if uses.is_empty() && is_case && !without_value.is_call {
        uses.push((series(None), without_value));
    }
    uses
}
