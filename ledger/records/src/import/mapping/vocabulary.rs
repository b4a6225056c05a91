//! The column names that each way in recognises.

use crate::record::fields::{self, FieldType, Match, fold_name};

/// One of these before one of [`TIME_ENDINGS`], as in `decision_date`, names a decision's time.
const TIME_BEGINNINGS: [&str; 8] = [
    "decided",
    "decision",
    "inference",
    "occurred",
    "predicted",
    "prediction",
    "scored",
    "scoring",
];

const TIME_ENDINGS: [&str; 7] = ["at", "date", "datetime", "on", "time", "timestamp", "ts"];

/// The rules by which a column's name stands for a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Vocabulary {
    /// For files. It leaves ambiguous names unmapped, because the user is there to settle them.
    Import,
    /// For the log lines that programs write for Candor.
    Logs,
    /// That of release 0.1.0, by which its imports are recognised.
    Former,
}

impl Vocabulary {
    pub(crate) fn lookup(self, name: &str) -> Option<Match> {
        let folded = fold_name(name);
        let (field, rank, is_loose) = match (self, folded.as_str()) {
            (Self::Former, "score") => ("confidence", 1, true),
            (Self::Former, "probability") => ("confidence", 2, true),
            (Self::Import, name) if is_time_of_decision(name) => ("occurred", 1, false),
            (_, name) => return fields::NAMES.get(name).cloned(),
        };
        Some(Match {
            field,
            rank,
            is_loose,
        })
    }

    pub(crate) fn type_of(self, kind: &str, field: &str) -> Option<&'static FieldType> {
        match self {
            Self::Former => fields::former_type(kind, field),
            Self::Import | Self::Logs => fields::type_of(kind, field),
        }
    }
}

pub(super) fn is_time_of_decision(name: &str) -> bool {
    TIME_BEGINNINGS
        .iter()
        .filter_map(|beginning| name.strip_prefix(beginning))
        .any(|ending| TIME_ENDINGS.contains(&ending))
}

/// Returns the field for which release 0.2.0 took a data frame's column out of the content `input`.
/// A row's `source_id` and `input_hash` depend on that, so it must not change.
pub(super) fn released_frame_field<'c>(kind: &str, column: &'c str) -> Option<&'c str> {
    let field = fields::field_of(column);
    let is_taken = match field {
        "model" | "model_version" | "occurred" | "person" | "trace_id" => true,
        "confidence" | "latency_ms" | "review_required" => kind == "decision",
        "prediction" => matches!(kind, "decision" | "review"),
        "action" => matches!(kind, "outcome" | "review"),
        "reviewer" => kind == "review",
        _ => false,
    };
    is_taken.then_some(field)
}
