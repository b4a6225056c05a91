//! Raises a finding on each chat whose verdict a stray would change, and on each orphan.

use std::collections::BTreeSet;
use std::sync::Arc;

use candor_ledger::entry::Entry;
use candor_records::case::Case;
use candor_records::case::review::ReviewAction;
use candor_records::judge::findings::{Cause, Kind};
use candor_records::judge::mandate::Rating;
use candor_records::record::schema::{RecordKind, field};
use candor_records::record::view::{Record, seconds};
use candor_records::value::label::Label;
use tokio::task::block_in_place;

use super::Monitor;
use super::cases::OPEN_MAX;
use super::store::{DETAILS_MAX, Facts};
use crate::chat_strays::Strays;
use crate::chat_strays::effect::Effect;
use crate::chat_strays::orphans::{self, Orphan};
use crate::governance::{Judge, WorseningStrays};
use crate::replica::Snapshot;

impl Monitor {
    /// Returns the strays that made a verdict worse at the last search.
    pub(crate) fn strays(&self) -> Arc<WorseningStrays> {
        Arc::clone(&self.strays.lock())
    }

    /// Raises or clears the findings that new entries may have changed. `known` is the list as of
    /// the last call; without it, all strays are judged.
    pub(super) async fn judge_strays(
        &self,
        known: &mut Option<Strays>,
        snapshot: &Snapshot,
        judge: &Judge,
    ) -> anyhow::Result<()> {
        // After a failure, the list is gone, and the next call starts over.
        let (strays, mut chats) = if let Some(mut strays) = known.take() {
            let changed = strays.update(snapshot, &self.client).await?;
            (strays, changed)
        } else {
            let strays = Strays::load(snapshot, &self.client).await?;
            let mut all: BTreeSet<_> = strays.by_chat().into_keys().map(str::to_owned).collect();
            all.append(&mut strays.orphan_ids());
            let store = self.store();
            let raised = store.all().map(|status| &status.finding.facts);
            all.extend(
                raised
                    .filter(|facts| facts.kind == Kind::Gap)
                    .filter_map(|facts| facts.case.clone()),
            );
            (strays, all)
        };

        let mut found = Vec::new();
        let mut worsening = WorseningStrays::clone(&self.strays());
        worsening.retain(|chat, _| !chats.contains(chat));
        let add = |effect: Effect| {
            found.extend(facts(&effect).map(|facts| (facts, effect.after)));
            worsening.extend(effect.worsening());
        };
        block_in_place(|| strays.judge(snapshot, judge, &chats, add))?;
        *self.strays.lock() = Arc::new(worsening);

        let ids = &strays.orphan_ids() & &chats;
        let orphans = block_in_place(|| orphans::read(snapshot, ids))?;
        let orphans = orphans.iter().filter_map(orphan_facts);
        found.extend(orphans.map(|facts| (facts, Rating::NotEvidenced)));

        let mut store = self.store();
        let mut open = store
            .all()
            .filter(|status| status.is_open() && status.finding.facts.case.is_some())
            .filter(|status| status.finding.facts.kind == Kind::Gap)
            .count();
        for (facts, verdict) in found {
            chats.remove(facts.case.as_deref().unwrap_or_default());
            let is_new = !store.is_raised(&facts);
            // Timely reviews can be many, and must not crowd out an ignored stop.
            if !is_new || open < OPEN_MAX || (verdict == Rating::No && open < 2 * OPEN_MAX) {
                open += usize::from(is_new);
                let position = facts.entry.as_ref().map(|(seq, _)| *seq);
                store.raise(facts, position);
            }
        }
        for chat in chats {
            store.clear(Kind::Gap, &chat, None);
        }

        *known = Some(strays);
        Ok(())
    }
}

/// Returns the findings on these chats.
pub(crate) fn stray_findings(
    strays: &Strays,
    snapshot: &Snapshot,
    judge: &Judge,
    chats: &BTreeSet<String>,
) -> anyhow::Result<Vec<Facts>> {
    let mut found = Vec::new();
    strays.judge(snapshot, judge, chats, |effect| {
        found.extend(facts(&effect));
    })?;
    Ok(found)
}

/// Returns a sentence for each stop or harm outside these chats that no finding names, with its chat.
pub(crate) fn stray_incidents(
    strays: &Strays,
    snapshot: &Snapshot,
    judge: &Judge,
    chats: &BTreeSet<String>,
) -> anyhow::Result<Vec<(String, &'static str)>> {
    let mut incidents = Vec::new();
    strays.judge(snapshot, judge, chats, |effect| {
        let records = || effect.unfiled.iter().filter_map(Record::of);
        if !effect.matters() && records().any(is_stop) {
            let text = "A reviewer's stop is recorded outside its chat.";
            incidents.push((effect.chat.clone(), text));
        }

        let mut harms = records().filter_map(|record| record.get(field::HARM));
        if harms.any(|harm| harm != Label::new("false")) {
            let text = "Harm is recorded outside its chat, so no figure counts it.";
            incidents.push((effect.chat.clone(), text));
        }
    })?;
    Ok(incidents)
}

fn is_stop(record: Record<'_>) -> bool {
    ReviewAction::from_record(record) == Some(ReviewAction::Stop)
}

fn facts(effect: &Effect) -> Option<Facts> {
    if !effect.matters() {
        return None;
    }

    let strays = if effect.unfiled.is_empty() {
        &effect.filed
    } else {
        &effect.unfiled
    };
    let records: Vec<_> = strays.iter().filter_map(Record::of).collect();
    let what = if records.iter().copied().any(is_stop) {
        "A reviewer's stop"
    } else if records.iter().any(|record| record.is_a(RecordKind::Review)) {
        "A review"
    } else {
        "An outcome"
    };
    let Effect { before, after, .. } = effect;
    let summary = if effect.unfiled.is_empty() {
        format!(
            "{what} was filed in a chat too late to count there. In its own place, it makes the verdict “{after}”."
        )
    } else if before == after {
        format!(
            "{what} is recorded outside its chat, and shows a violation that the verdict lacks."
        )
    } else if after > before {
        format!(
            "{what} is recorded outside its chat, and changes the verdict from “{before}” to “{after}”."
        )
    } else {
        format!(
            "{what} is recorded outside its chat, and would change the verdict from “{before}” to “{after}”."
        )
    };

    // The finding may outlast the stray, so it does not quote that ID.
    let mut details = effect.violations.clone();
    details.extend(strays.iter().map(describe));
    details.truncate(DETAILS_MAX);

    let case = Case::new(&effect.entries);
    let first = effect.entries.first()?;
    let model = case.records().find_map(Record::model);
    let newest = strays.iter().map(|entry| entry.seq).max()?;
    Some(Facts {
        details,
        case: Some(effect.chat.clone()),
        model: model.map(|model| model.name.to_owned()),
        version: model.and_then(|model| model.version).map(str::to_owned),
        deciders: case.deciders().into_iter().map(str::to_owned).collect(),
        entry: Some((first.seq.0, first.actor.clone())),
        basis: Cause::basis(newest),
        ..Facts::new(Kind::Gap, &["stray", &first.seq.to_string()], summary)
    })
}

/// Describes the finding on an ID whose reviews count nowhere.
pub(crate) fn orphan_facts(orphan: &Orphan) -> Option<Facts> {
    let mut records = orphan.reviews.iter().filter_map(Record::of);
    let what = if records.any(is_stop) {
        "A reviewer's stop"
    } else {
        "A review"
    };
    let summary =
        format!("{what} is recorded under an ID that names no case, so no verdict counts it.");

    let mut details: Vec<_> = orphan.reviews.iter().map(describe).collect();
    details.truncate(DETAILS_MAX);
    Some(Facts {
        details,
        case: Some(orphan.id.clone()),
        basis: Cause::basis(orphan.reviews.last()?.seq),
        ..Facts::new(Kind::Gap, &["orphan", &orphan.first.to_string()], summary)
    })
}

fn describe(stray: &Entry) -> String {
    let record = Record::of(stray);
    let kind = record.map_or("record", |record| &record.body.kind);
    let action = record
        .and_then(|record| record.text(field::REVIEW_ACTION.name()))
        .unwrap_or_default();
    format!(
        "`{}` recorded the {kind} `{action}` in entry {}, at {}",
        stray.actor,
        stray.seq,
        seconds(stray.time)
    )
}
