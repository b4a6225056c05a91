//! Raises findings on the records that a report on a period may miss.
//!
//! A report selects records by exact names. So a report on the model `credit-score` misses a
//! decision that names `Credit_Score`. Such a record is a [stray](candor_report::strays). Strays
//! with the same *cause*, here that spelling, share one finding. Closing the finding tells every
//! report that they belong to no case of its scope.
//!
//! A review that is stored outside its chat is also called a stray: see [`super::chat_strays`].

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use candor_ledger::entry::Entry;
use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;
use candor_records::judge::findings::{Cause, Kind, Step};
use candor_report::strays::{LabelSum, Labels, Reason, StrayCause, stray_causes};
use candor_runtime::now;
use tokio::task::block_in_place;

use super::measures::quote;
use super::store::{Facts, FindingStore, StoredFinding};
use crate::counts::pluralize;
use crate::governance::Models;
use crate::replica::Snapshot;
use crate::replica::outline::Span;
use crate::replica::segment::Segment;

/// The most findings that are open at once. A program that misspells a name anew in each call
/// would otherwise raise them without end.
const OPEN_MAX: usize = if cfg!(test) { 3 } else { 1_000 };

/// Changes with the stored form of [`Labels`].
const LABELS_VERSION: u32 = 3;

/// The strays of a tenant.
pub(super) struct Strays {
    /// Each cause, the oldest first, and whether it needs attention even if no report cites it.
    pub(super) causes: Vec<(Facts, bool)>,
    writers: BTreeSet<String>,
}

impl Strays {
    pub(super) fn find(snapshot: &Snapshot) -> anyhow::Result<Self> {
        let models = Models::load(snapshot)?;
        let sums = block_in_place(|| sum_labels(snapshot))?;
        let mut causes = Vec::from_iter(stray_causes(&sums, &models.versions()));
        causes.sort_by_key(|(_, cause)| cause.sum.first.0);

        // Until a model is approved, nothing says which spelling is right. Late records need no
        // attention if all records are late, as in a tenant that has only imported its history.
        let has_approval = models.has_approval();
        let has_timely = sums.keys().any(Labels::is_timely_event);
        let causes = causes.into_iter().map(|(id, cause)| {
            let needs_attention = match cause.reason {
                Reason::Rejected | Reason::UnknownKind => true,
                Reason::Late => has_approval && has_timely,
                _ => has_approval,
            };
            (facts(id, cause), needs_attention)
        });
        Ok(Self {
            causes: causes.collect(),
            writers: sums.keys().flat_map(Labels::writers).collect(),
        })
    }

    /// Raises a finding for each cause that needs attention, up to [`OPEN_MAX`]. The others are
    /// stored unlisted: a report can cite them too, so they can be opened and closed by their ID.
    pub(super) fn raise(self, store: &mut FindingStore) {
        store.is_changed |= store.writers != self.writers;
        store.writers = self.writers;

        let earlier = std::mem::take(&mut store.unlisted);
        let mut open = 0;
        for (facts, needs_attention) in self.causes {
            let is_closed = store.lifecycle(&facts).closed_by.is_some();
            if is_closed || store.is_raised(&facts) || (needs_attention && open < OPEN_MAX) {
                open += usize::from(!is_closed);
                store.raise(facts, None);
                continue;
            }

            let id = facts.id.clone();
            let found = earlier.get(&id).map_or(now().0, |finding| finding.found);
            let mut finding = StoredFinding::new(facts, None, found);
            finding.found = found;
            store.unlisted.insert(id, finding);
        }
    }
}

fn facts(id: String, cause: StrayCause) -> Facts {
    let (first, subject) = &cause.sum.first;
    let summary = format!(
        "Reports may miss {} {}.",
        pluralize(cause.sum.count, "record"),
        cause.reason.in_words()
    );
    // Pages put the complete text in double quotation marks.
    let names = cause.names.replace('"', "'");
    let details = vec![
        format!("they have in common: {}", quote(&names)),
        format!("the oldest is entry {first}, about {}", quote(subject)),
        "correct their source, and record again what belongs in a report. Closing this finding \
         states that the rest belongs in none"
            .to_owned(),
    ];

    Facts {
        id,
        details,
        entry: Some((*first, cause.actor)),
        // A closed finding reopens when its basis changes, here when a newer stray is recorded.
        basis: Cause::basis(Seq(cause.sum.newest)),
        ..Facts::new(Kind::Gap, &[], summary)
    }
}

/// Counts the records by their [`Labels`]: their kind, model, version, category and so on.
pub(crate) fn sum_labels(snapshot: &Snapshot) -> anyhow::Result<BTreeMap<Labels, LabelSum>> {
    let mut all = BTreeMap::new();
    for part in snapshot.parts() {
        let sums: BTreeMap<Labels, LabelSum> = part.derive("labels", &LABELS_VERSION, || {
            let mut sums = BTreeMap::new();
            each_possible_event(part, &(Micros(0)..=Micros::MAX), |entry| {
                if let Some(labels) = Labels::of(entry) {
                    let sum = LabelSum::new(entry.seq.0, entry.subject.to_string());
                    add(&mut sums, labels, sum);
                }
            })?;
            Ok(sums)
        })?;

        for (labels, sum) in sums {
            add(&mut all, labels, sum);
        }
    }
    Ok(all)
}

fn add(sums: &mut BTreeMap<Labels, LabelSum>, labels: Labels, sum: LabelSum) {
    sums.entry(labels)
        .and_modify(|total| total.add(&sum))
        .or_insert(sum);
}

/// Calls `visit` with each of the tenant's records that could have [`Labels`], and that occurred or
/// was recorded in a period. That includes retracted ones, since a decider can retract its own.
pub(crate) fn each_possible_event(
    part: &Segment,
    period: &RangeInclusive<Micros>,
    mut visit: impl FnMut(&Entry),
) -> anyhow::Result<()> {
    let span = Span {
        first: period.start().0,
        last: period.end().0,
    };
    let outline = &part.outline;
    let mut times = outline.occurred.into_iter().chain(outline.recorded);
    if !times.any(|times| times.overlaps(span)) || !outline.may_have("kind", Labels::may_have_kind)
    {
        return Ok(());
    }

    let rows = part.read_with_retracted(&["kind", "occurred", "time"])?;
    let kinds = rows.texts("kind");
    let occurred = rows.occurred();
    let recorded = rows.times("time");
    let mut seqs = Vec::new();
    for (row, seq) in rows.seqs().iter().enumerate() {
        let mut times = occurred(row).into_iter().chain(recorded(row));
        if kinds.get(row).is_some_and(Labels::may_have_kind)
            && times.any(|time| period.contains(&time))
        {
            seqs.push(*seq);
        }
    }

    if !seqs.is_empty() {
        for line in part.lines_at(&seqs)?.texts("line").values() {
            visit(&Entry::parse(line.as_bytes())?);
        }
    }
    Ok(())
}

/// Returns the steps that can close the findings on strays.
pub(crate) fn steps(snapshot: &Snapshot) -> anyhow::Result<Vec<Step>> {
    let mut steps = super::steps::since(snapshot, 0)?;
    steps.retain(|step| step.kind == Kind::Gap);
    Ok(steps)
}
