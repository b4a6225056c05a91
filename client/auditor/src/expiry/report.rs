//! What has expired, and on whose word.

use candor_ledger::internal::expiry::{Count, Expiry};
use serde_json::{Value, json};

/// Who saw that an expiry was due, from the weakest to the strongest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Basis {
    Operator,
    Checker,
    Audit,
}

impl Basis {
    fn of(expiry: &Expiry) -> Self {
        if expiry.is_checked {
            Self::Audit
        } else if expiry.is_vouched {
            Self::Checker
        } else {
            Self::Operator
        }
    }
}

/// Returns a phrase such as "12 that expired on a checker's word", unless nothing has expired.
pub(crate) fn describe(expiries: &[Expiry]) -> Option<String> {
    let basis = match expiries.iter().map(Basis::of).min()? {
        Basis::Operator => "on the operator's word",
        Basis::Checker => "on a checker's word",
        Basis::Audit => "and that this audit still saw",
    };
    let entries = expiries.iter().map(|expiry| expiry.declaration.entries);
    let entries: u64 = entries.sum();
    let totals = expiries.iter().map(|expiry| expiry.declaration.totals());
    Some(match totals.map(|totals| totals.violations).sum::<u64>() {
        0 => format!("{entries} that expired {basis}"),
        violations => {
            format!("{entries} that expired {basis} (cases with a violation: {violations})")
        }
    })
}

pub(crate) fn to_json(expiries: &[Expiry]) -> Value {
    expiries.iter().map(expiry_json).collect()
}

fn expiry_json(expiry: &Expiry) -> Value {
    let declaration = &expiry.declaration;
    let checked_by = match Basis::of(expiry) {
        Basis::Operator => "operator",
        Basis::Checker => "checker",
        Basis::Audit => "audit",
    };
    json!({
        "tenant": expiry.tenant,
        "declaration": expiry.declared.0,
        "removal": expiry.removed.0,
        "time": expiry.time.to_string(),
        "revision": declaration.revision,
        "rule": declaration.rule,
        "entries": declaration.entries,
        "counts": declaration.counts.iter().map(count_json).collect::<Vec<_>>(),
        "checked_by": checked_by,
    })
}

fn count_json(count: &Count) -> Value {
    json!({
        "model": count.model,
        "month": count.month,
        "verdict": count.verdict,
        "subjects": count.subjects,
    })
}
