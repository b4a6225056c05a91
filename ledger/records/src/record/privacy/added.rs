//! The policy for the fields that the schemas gained in 0.2.0.
//!
//! Programs of 0.2.0 rely on them being permanent, and programs of 0.1.0 on their own fields of the
//! same names being erasable. A record does not show which program wrote it, so such a field is
//! permanent with a warning until the user chooses.

use candor_ledger::canonical::{self, Object};
use serde_json::Value;

use super::{AGENT_FIELD, PrivacyPolicy, Storage, is_identifier, is_number};
use crate::record::fields::{self, FieldType, snake_case};
use crate::record::lifecycle::DOCUMENT_EVENT;
use crate::record::retraction;
use crate::record::warnings::Warning;
use crate::schemas::SCHEMAS;
use crate::value::json;

const SHIPPED_SCORE_WARNING: &str = "a `score` from 0 to 1 is permanent, and is also stored as \
    `confidence` unless the line has its own: list `score` in `permanent_fields` of the client \
    configuration to accept that";

const AGENT_WARNING: &str = "`agent` is stored permanently, and no erasure removes it, even if it \
    names a person. To choose, list it in `permanent_fields` or `erasable_fields` of the client \
    configuration";

impl PrivacyPolicy {
    /// Keeps fields erasable that became part of a schema in 0.2.0, such as `score`, and `agent`.
    /// It has no effect on other fields.
    #[must_use]
    pub fn with_erasable(mut self, fields: &[String]) -> Self {
        self.erasable
            .extend(fields.iter().map(|field| snake_case(field)));
        self
    }

    /// Stops the SDK from logging [`warnings`](Self::warnings), for a caller that shows them itself.
    #[must_use]
    pub fn quiet(mut self) -> Self {
        self.is_quiet = true;
        self
    }

    /// Whether [`quiet`](Self::quiet) was called.
    pub fn is_quiet(&self) -> bool {
        self.is_quiet
    }

    /// Warns of each field that this policy stores permanently, and that a release kept erasable.
    /// The texts contain no values.
    pub fn warnings(&self, kind: &str, record: &Object) -> Vec<Warning> {
        let mut warnings = Vec::from_iter(self.agent_warning(kind, record));

        let awaits_user_choice = |name: &str| {
            fields::is_added(kind, name)
                && !self.is_listed(name)
                && !is_set_by_candor(kind, name, record)
        };
        if !record.iter().any(|(name, _)| awaits_user_choice(name)) {
            return warnings;
        }

        let is_shipped = text(record, "capture") == Some("shipped");
        let is_imported = text(record, "source_id").is_some_and(|id| id.starts_with("sha3-256:"));
        let is_mapped = is_shipped || is_imported;

        for (name, value) in &json::from_canonical(record) {
            if !awaits_user_choice(name) || self.storage(kind, name, value) == Storage::Erasable {
                continue;
            }

            if is_mapped && name == "score" && record.get("confidence") == record.get(name) {
                // 0.1.0 stored this value permanently too. An import has its own note about it.
                if is_shipped {
                    warnings.push(Warning::new(SHIPPED_SCORE_WARNING));
                }
            } else if self.was_erasable(kind, name, value, is_mapped) {
                let text = format!(
                    "`{name}` is stored permanently, and no erasure removes it. To choose, list it in \
                     `permanent_fields` or `erasable_fields` of the client configuration"
                );
                warnings.push(Warning::about_permanent(name, text));
            }
        }
        warnings
    }

    /// Warns of an agent's name that 0.2.0 kept erasable for its spaces: it may be a human agent's.
    fn agent_warning(&self, kind: &str, record: &Object) -> Option<Warning> {
        let name = text(record, AGENT_FIELD)?;
        let awaits_user_choice = kind != "agent"
            && !is_identifier(name)
            && !self.is_listed(AGENT_FIELD)
            && !is_set_by_candor(kind, AGENT_FIELD, record)
            && self.storage(kind, AGENT_FIELD, &name.into()) != Storage::Erasable;
        awaits_user_choice.then(|| Warning::about_permanent(AGENT_FIELD, AGENT_WARNING))
    }

    /// Whether the user has chosen to keep a field of the schema erasable.
    pub(crate) fn keeps_erasable(&self, kind: &str, name: &str) -> bool {
        self.erasable.contains(name)
            && (fields::is_added(kind, name) || (name == AGENT_FIELD && kind != "agent"))
    }

    /// Whether 0.1.0 kept an unlisted field erasable. `is_mapped` is for imports and ingestion.
    fn was_erasable(&self, kind: &str, name: &str, value: &Value, is_mapped: bool) -> bool {
        let former_type = fields::former_type(kind, name);
        if is_mapped && former_type.is_none() {
            return true;
        }

        // A name is percent-encoded by now, which hides the spaces that made it erasable.
        let value = match value.as_str() {
            Some(text) => text.replace('%', " ").into(),
            None => value.clone(),
        };
        self.storage_by_type(kind, name, former_type, &value) == Storage::Erasable
    }
}

/// Whether [`PrivacyPolicy::with_erasable`] has an effect on a field of this name.
pub fn is_added_to_any_kind(name: &str) -> bool {
    let name = snake_case(name);
    name == AGENT_FIELD
        || SCHEMAS
            .iter()
            .any(|(kind, _)| fields::is_added(kind, &name))
}

/// Returns a field's type, or `None` for a custom field. An added field whose value has another
/// type is the program's own, and is treated as in 0.1.0.
pub(super) fn type_for_value(kind: &str, name: &str, value: &Value) -> Option<&'static FieldType> {
    let field_type = fields::type_of(kind, name)?;
    let fits = match field_type {
        FieldType::Plain if name == "score" => is_number(value),
        FieldType::Choice(words) => words.iter().any(|word| value == word),
        FieldType::Count => value.is_u64(),
        FieldType::Digest | FieldType::Label | FieldType::Name => {
            value.is_string() || value.is_number()
        }
        _ => true,
    };
    if fits {
        Some(field_type)
    } else {
        fields::former_type(kind, name)
    }
}

/// Whether an added field comes from one of Candor's own programs, and so has the schema's meaning.
fn is_set_by_candor(kind: &str, name: &str, record: &Object) -> bool {
    match (kind, text(record, "capture")) {
        _ if name == "score" => false,
        ("model", _) if text(record, "event") == Some(DOCUMENT_EVENT) => true,
        (retraction::KIND, _) => record.get(retraction::ENTRIES_FIELD).is_some(),
        (_, Some("callback" | "gateway" | "server" | "telemetry")) => true,
        // A spool moves the caller's `capture`, `source` and `source_seq`, which were permanent.
        (_, Some("sdk")) => matches!(
            name,
            "stated_capture" | "stated_source" | "stated_source_seq"
        ),
        _ => false,
    }
}

fn text<'r>(record: &'r Object, name: &str) -> Option<&'r str> {
    record.get(name).and_then(canonical::Value::as_str)
}
