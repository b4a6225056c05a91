//! Turns drift, fairness and the numbering of records into findings.

use std::path::Path;

use candor_ledger::escape::escaped;
use candor_ledger::ids::Seq;
use candor_records::findings::Kind;
use candor_records::mandate::Rating;
use tokio::task::block_in_place;

use super::board::Facts;
use crate::monitoring::saved::{Saved, Stored};
use crate::monitoring::{Selection, drift};
use crate::numbering::Numbering;
use crate::replica::Snapshot;

/// One test, whether it passed or not.
pub(super) struct Tested {
    pub(super) facts: Facts,
    /// `None` if the result is not evidenced. That neither raises a finding nor clears one.
    pub(super) passed: Option<bool>,
}

/// A test of a model version for drift or fairness, as a report states it.
pub(crate) struct Measured {
    pub(crate) kind: Kind,
    pub(crate) model: String,
    pub(crate) version: String,
    /// `None` for the whole period of a saved analysis.
    pub(crate) month: Option<String>,
    /// `None` if the result is not evidenced.
    pub(crate) passed: Option<bool>,
    pub(crate) text: String,
    /// The ID of its finding, if it failed.
    pub(crate) finding: String,
}

/// Measures drift, and adds the stored results of the saved analyses of fairness. Those cover whole
/// months. It reads no contents.
pub(crate) fn measured(
    snapshot: &Snapshot,
    folder: &Path,
    selection: &Selection,
) -> anyhow::Result<Vec<Measured>> {
    let mut all = drift(snapshot, selection)?;
    for saved in Saved::read_all(folder)? {
        let results = saved
            .stored(snapshot)
            .map(|stored| fairness(&saved, &stored));
        for one in results.unwrap_or_default() {
            let model = one.facts.model.as_deref().unwrap_or_default();
            if selection.covers(model, one.facts.month.as_deref())? {
                all.push(one);
            }
        }
    }

    let all = all.into_iter().map(|Tested { facts, passed }| Measured {
        text: format!(
            "{}: {}",
            facts.model_version().unwrap_or_default(),
            facts.summary
        ),
        kind: facts.kind,
        model: facts.model.unwrap_or_default(),
        version: facts.version.unwrap_or_default(),
        month: facts.month,
        passed,
        finding: facts.id,
    });
    Ok(all.collect())
}

/// Returns the ID of the finding that a row has if it drifted.
pub(crate) fn drift_id(row: &drift::Row) -> String {
    drift_facts(row).id
}

pub(super) fn drift(snapshot: &Snapshot, selection: &Selection) -> anyhow::Result<Vec<Tested>> {
    let rows = drift::compare(snapshot, selection)?;
    let tested = rows.iter().map(|row| Tested {
        facts: drift_facts(row),
        passed: matches!(row.drifted, Rating::Yes | Rating::No)
            .then_some(row.drifted == Rating::No),
    });
    Ok(tested.collect())
}

fn drift_facts(row: &drift::Row) -> Facts {
    let drift::Series {
        model,
        version,
        category,
        field,
        month,
        approval,
    } = &row.series;
    let field = field.as_deref().unwrap_or_default();
    let name = quoted(field);
    let psi = row.psi.unwrap_or_default();
    let summary = match (row.drifted, row.reason) {
        (Rating::Yes, _) => format!(
            "In {month}, {name} moved away from the evaluation data (PSI {psi:.2}, threshold {}).",
            drift::THRESHOLD
        ),
        (_, None) => {
            format!("In {month}, {name} stayed close to the evaluation data (PSI {psi:.2}).")
        }
        (_, Some(reason)) if field.is_empty() => {
            format!("In {month}, drift is not evidenced: {reason}.")
        }
        (_, Some(reason)) => format!("In {month}, drift of {name} is not evidenced: {reason}."),
    };
    let names = [model, version, field, month, &approval.to_string()];
    let scope = category
        .as_ref()
        .map(|category| format!(" of the category `{category}`"));
    let records = row.records;
    let scope = scope.unwrap_or_default();
    Facts {
        details: vec![format!("the comparison covers {records} records{scope}")],
        model: Some(model.clone()),
        version: Some(version.clone()),
        month: Some(month.clone()),
        ..Facts::new(Kind::Drift, &names, summary)
    }
}

/// Returns whether a finding is one that a saved analysis can raise.
pub(crate) fn is_finding_of(saved: &Saved, stored: &Stored, id: &str) -> bool {
    fairness(saved, stored).iter().any(|one| one.facts.id == id)
}

/// Lists the verdict on each model version, by month and for the whole period.
pub(super) fn fairness(saved: &Saved, stored: &Stored) -> Vec<Tested> {
    let verdicts = stored
        .rows
        .iter()
        .filter_map(|row| Some((row, row.parity?)));
    let tested = verdicts.map(|(row, parity)| {
        let slice = &row.slice;
        let attribute = quoted(&saved.attribute);
        let month = slice.month.as_deref().unwrap_or_default();
        let when = match (month, stored.since.as_str()) {
            ("", "") => "Over all time".to_owned(),
            ("", since) => format!("Since {since}"),
            (month, _) => format!("In {month}"),
        };

        // Round down, so that a ratio that fails never shows as 0.80.
        let ratio = (parity.ratio.unwrap_or_default() * 100.0 + 1e-9).floor() / 100.0;
        let summary = match parity.is_met {
            Ok(is_met) => format!(
                "{when}, the groups by {attribute} {} the four-fifths rule (selection ratio {ratio:.2}).",
                if is_met { "met" } else { "failed" }
            ),
            Err(reason) => format!("{when}, fairness by {attribute} is not evidenced: {}.", reason.text()),
        };
        let names = [&saved.name, &slice.model, &slice.version, month];
        let facts = Facts {
            details: vec![format!("the saved analysis `{}` counted {} decisions", saved.name, row.counts.decisions)],
            model: Some(slice.model.clone()),
            version: Some(slice.version.clone()),
            month: slice.month.clone(),
            ..Facts::new(Kind::Fairness, &names, summary)
        };
        Tested { facts, passed: parity.is_met.ok() }
    });
    tested.collect()
}

/// Drops a failure over a whole period if one of its months has failed, since that says the same.
pub(super) fn without_repetition(mut all: Vec<Tested>) -> Vec<Tested> {
    let version = |one: &Tested| (one.facts.model.clone(), one.facts.version.clone());
    let months = all
        .iter()
        .filter(|one| one.facts.month.is_some() && one.passed == Some(false));
    let failed: Vec<_> = months.map(version).collect();
    all.retain(|one| {
        one.facts.month.is_some() || one.passed != Some(false) || !failed.contains(&version(one))
    });
    all
}

/// Tests each gateway and buffered SDK for missing records.
pub(super) fn gaps(snapshot: &Snapshot) -> anyhow::Result<Vec<Tested>> {
    let sources = block_in_place(|| Numbering::by_source(snapshot))?;
    let tested = sources.into_iter().map(|(source, sums)| {
        let missing = sums.numbered - sums.recorded;
        let unknown = sums.without_outcome;
        let summary = format!(
            "A gateway or buffered SDK numbered records that the ledger lacks: {missing} missing, \
             and {unknown} without a known outcome."
        );
        let facts = Facts {
            // A source is often named after a machine, and that after a person.
            details: vec![format!("the source is `{source}`")],
            basis: format!("g{missing}-{unknown}"),
            ..Facts::new(Kind::Gap, &[&source], summary)
        };
        let is_proved = snapshot.first == Seq(0) && sums.other_actors == 0;
        let passed = if missing + unknown > 0 {
            Some(false)
        } else {
            is_proved.then_some(true)
        };
        Tested { facts, passed }
    });
    Ok(tested.collect())
}

/// Quotes a name so that it cannot end its own quotation.
pub(super) fn quoted(name: &str) -> String {
    let name: String = name.chars().take(200).collect();
    format!("`{}`", escaped(&name.replace('`', "'")))
}
