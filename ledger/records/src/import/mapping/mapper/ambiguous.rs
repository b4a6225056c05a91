//! Decides whether a column that has a field's name also has its meaning.
//!
//! A loan's `purpose` is not the purpose of the processing. An ambiguous column becomes erasable
//! content, which loses nothing and makes nothing permanent.

use candor_ledger::escape::escaped;
use serde_json::Value;

use super::Mapper;
use crate::import::mapping::Columns;
use crate::record::fields::{self, Match, fold_name};

/// Names that say something about a person as often as about a model's decision.
const ALWAYS_AMBIGUOUS: [&str; 3] = ["probability", "purpose", "source"];

/// Names that any business has a meaning of its own for.
pub(super) const COMMON_WORDS: [&str; 25] = [
    "agent",
    "answer",
    "authority",
    "capture",
    "category",
    "consequence",
    "contents",
    "conversation",
    "cost",
    "engine",
    "environment",
    "harm",
    "kind",
    "policy",
    "policyid",
    "provider",
    "reference",
    "result",
    "risk",
    "role",
    "step",
    "system",
    "trace",
    "version",
    "workflow",
];

/// The kinds that come from business tables. Records of other kinds come from programs.
const BUSINESS_KINDS: [&str; 3] = ["decision", "outcome", "review"];

/// What a row shows about who wrote it.
pub(super) struct Origin {
    kind: String,
    /// The row uses the schema's names on purpose.
    is_native: bool,
    /// It has a `source_seq`, so its `source` is a gateway or a spool.
    is_numbered: bool,
    /// It names no model, so it is valid only under a kind of its own.
    needs_own_kind: bool,
}

impl Mapper {
    /// Infers who wrote a row. `candidates` are the fields that names suggest, each with the
    /// position of its column.
    pub(super) fn origin(&self, columns: &Columns, candidates: &[(Match, usize)]) -> Origin {
        let column_for = |field: &str| {
            let (_, position) = candidates.iter().find(|(found, _)| found.field == field)?;
            columns.get(*position)
        };

        let id = column_for("decision").map(|(name, _)| name.as_str());
        let stated_kind = column_for("kind").and_then(|(_, kind)| known_kind(kind));
        let has_id = id.is_some() || self.generates_ids() || self.is_mapped("decision");
        let is_event = !has_id && (column_for("event").is_some() || self.is_mapped("event"));
        let is_native = stated_kind.is_some()
            || (self.is_json && matches!(id, Some("decision" | "decisionId")));

        let kind = stated_kind.unwrap_or_else(|| self.default_kind(is_event).to_owned());
        let is_business = BUSINESS_KINDS.contains(&kind.as_str()) || !fields::is_known_kind(&kind);
        let has_model = column_for("model").is_some()
            || self.is_mapped("model")
            || self.mapping.default.contains_key("model");

        Origin {
            needs_own_kind: kind == "decision"
                && !has_model
                && self.may_be_written_for_0_1()
                && has_id,
            is_native: is_native || !is_business,
            is_numbered: column_for("source_seq").is_some(),
            kind,
        }
    }

    /// Returns a note if the column must not become the field that its name suggests.
    pub(super) fn ambiguity_note(
        &self,
        origin: &Origin,
        field: &str,
        column: &str,
        value: &Value,
    ) -> Option<String> {
        let name = fold_name(column);
        let is_ambiguous = match name.as_str() {
            "kind" if known_kind(value).is_some() || origin.needs_own_kind => false,
            "policy" if value.get("id").is_some() => false,
            "source" if origin.is_numbered => false,
            // A loan's status can be `refused` too, but its other values give it away.
            "status" => {
                !origin.is_native
                    && self
                        .profiles
                        .get(column)
                        .is_some_and(|profile| !profile.fits())
            }
            name if ALWAYS_AMBIGUOUS.contains(&name) => true,
            name => !origin.is_native && COMMON_WORDS.contains(&name),
        };

        let is_field = || field == "kind" || fields::type_of(&origin.kind, field).is_some();
        let is_listed = |listed: &String| fold_name(listed) == name && fold_name(field) == name;
        if !is_ambiguous || !is_field() || self.mapping.permanent.iter().any(is_listed) {
            return None;
        }

        Some(erasable_note(field, column))
    }

    pub(super) fn default_kind(&self, is_event: bool) -> &str {
        let stated = self.mapping.set.get("kind").or(self.mapping.kind.as_ref());
        if is_event {
            "model"
        } else {
            stated.map_or("decision", String::as_str)
        }
    }

    pub(super) fn is_mapped(&self, field: &str) -> bool {
        self.mapping.map.contains_key(field) || self.mapping.set.contains_key(field)
    }
}

pub(super) fn erasable_note(field: &str, column: &str) -> String {
    let mut options = format!("`{}`", map_option(field, column));
    if fold_name(column) == "probability" {
        options = format!("`{}` or {options}", map_option("score", column));
    }
    let effect = if field == "category" {
        ", which an approval by category needs"
    } else {
        ""
    };
    format!(
        "column `{}` is erasable content, because its name can mean other things; {options} \
         makes it permanent{effect}",
        escaped(column)
    )
}

/// Returns the note about a column that is permanent, and that one release kept erasable.
pub(super) fn permanent_note(field: &str, column: &str) -> String {
    format!(
        "column `{}` is stored permanently as `{field}`; `{}` confirms that, and `--without {field}` \
         keeps it erasable",
        escaped(column),
        map_option(field, column)
    )
}

pub(super) fn known_kind(value: &Value) -> Option<String> {
    let kind = value.as_str()?.trim().to_lowercase();
    fields::is_known_kind(&kind).then_some(kind)
}

/// Returns the option that maps a column, quoted for a shell if it needs that.
pub(super) fn map_option(field: &str, column: &str) -> String {
    let pair = format!("{field}={}", escaped(column));
    if pair
        .chars()
        .all(|char| char.is_alphanumeric() || "=_-.+".contains(char))
    {
        format!("--map {pair}")
    } else {
        format!("--map '{}'", pair.replace('\'', r"'\''"))
    }
}
