//! Every approval under which a report's cases were decided, from layout 5 on.

use std::collections::BTreeMap;

use candor_ledger::entry::Subject;
use candor_ledger::ids::Seq;
use candor_records::judge::mandate::{Approvals, Mandate};

use super::front::describe_approval;
use super::gaps::REASON_CHARS_MAX;
use super::html::{Html, cell};
use super::words::{ITEMS_MAX, NAME_CHARS_MAX, number, truncate};
use crate::cases::Selection;
use crate::figures::{Figures, MandateUse};

/// The first entry of a ledger is no approval, so its position can stand for none.
const NO_APPROVAL: u64 = 0;

impl Figures {
    /// A case counts once for each approval that one of its decisions or calls fell under.
    pub(super) fn add_mandates(&mut self, selection: &Selection<'_>, approvals: &Approvals) {
        for case in selection.real_cases() {
            let used: BTreeMap<_, _> = case
                .effective_records()
                .filter(|record| record.is_model_use() && !record.is_unanswered())
                .map(|record| match approvals.mandate_of(record) {
                    Some((seq, mandate)) => (seq.0, Some(mandate)),
                    None => (NO_APPROVAL, None),
                })
                .collect();

            for (seq, mandate) in used {
                let first_use = || MandateUse {
                    cases: 0,
                    limits: mandate.map(limits_in_words).unwrap_or_default(),
                };
                self.mandates.entry(seq).or_insert_with(first_use).cases += 1;
            }
        }
    }
}

fn limits_in_words(mandate: &Mandate) -> Vec<String> {
    let mut limits = mandate.limits_in_words();
    limits.extend(mandate.tools_in_words());
    limits
}

pub(super) fn write(page: &mut Html, selection: &Selection<'_>) {
    let all = &selection.figures.mandates;
    let mandates = all
        .range(NO_APPROVAL + 1..)
        .chain(all.get_key_value(&NO_APPROVAL));
    let rows = mandates.map(|(seq, used)| row(selection, Seq(*seq), used));
    page.table("Terms", &["Model", "Cases", "Approved", "Limits"], rows);
}

fn row(selection: &Selection<'_>, seq: Seq, used: &MandateUse) -> Vec<String> {
    let cases = number(used.cases);
    let approval = selection.entries.by_seq.get(&seq);
    let Some((entry, Subject::Model(model))) = approval.map(|entry| (entry, &entry.subject)) else {
        return [
            "Without approved terms",
            &cases,
            "None was in force",
            "None.",
        ]
        .map(cell)
        .into();
    };

    let shown = |name| truncate(&selection.bundle.display_name(name), NAME_CHARS_MAX);
    let mut limits: Vec<_> = used
        .limits
        .iter()
        .take(ITEMS_MAX)
        .map(|limit| truncate(limit, REASON_CHARS_MAX))
        .collect();
    if limits.is_empty() {
        limits.push("No limit on results or tools.".to_owned());
    } else if used.limits.len() > ITEMS_MAX {
        limits.push("The annex has the others.".to_owned());
    }

    vec![
        cell(&format!(
            "{}, version {}",
            shown(&model.name),
            shown(&model.version)
        )),
        cases,
        cell(&describe_approval(selection, &[entry])),
        cell(&limits.join(" ")),
    ]
}
