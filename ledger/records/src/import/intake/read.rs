//! Reads the typed fields of a call with the converters of an import.
//!
//! A value that releases stored in the entry keeps its spelling, because duplicates are recognised
//! by it.

use candor_ledger::escape::escaped;
use serde_json::{Map, Value};

use crate::import::mapping::convert::{Converted, convert_single};
use crate::record::fields::{self, FieldType, field_of};
use crate::record::privacy::{AGENT_FIELD, is_identifier};
use crate::record::schema::{RecordKind, Status, field};
use crate::record::{persons, typed};
use crate::schema_of;
use crate::schemas::added;
use crate::value::list::{self, Spelled};
use crate::value::number::{self, DecimalMark, is_digits};
use crate::value::time::is_utc_time;

const TIME_FIELD: &str = field::OCCURRED.name();

/// The kind and the schema of a record, which decide what its fields mean.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reader<'r> {
    pub(super) kind: &'r str,
    pub(super) schema: &'r str,
}

impl Reader<'_> {
    /// Gives each field its type and its one spelling. Doing it twice changes nothing more.
    pub(super) fn read_all(self, fields: &mut Map<String, Value>) {
        // The order decides between aliases, and `preserve_order` of `serde_json` would change it.
        fields.sort_keys();
        typed::normalise(self.kind, self.schema, fields);

        let read: Vec<_> = fields
            .iter()
            .filter_map(|(name, value)| Some((name.clone(), self.read(name, value)?.value)))
            .collect();
        for (name, value) in &read {
            let field = self.target(name);
            if field == name || !fields.contains_key(field) {
                fields.remove(name);
                fields.insert(field.to_owned(), value.clone());
            }
        }
        if !read.is_empty() {
            // A list that was text until now has names of its own.
            typed::normalise(self.kind, self.schema, fields);
        }

        if self.kind == RecordKind::Outcome
            && self.is_built_in()
            && fields.contains_key(field::TRUTH.name())
        {
            fields
                .entry(field::OUTCOME_ACTION.name())
                .or_insert_with(|| crate::record::trials::OBSERVED.into());
        }
    }

    /// Returns a field's value in the schema's form, unless it has that form or cannot be read.
    pub(super) fn read(self, name: &str, value: &Value) -> Option<Converted> {
        let field = self.target(name);
        let field_type = self.type_of(field)?;
        let text = value.as_str().unwrap_or_default();
        let certain = |value| Converted {
            value,
            is_assumed: false,
        };

        if field == AGENT_FIELD || typed::is_label_field(self.kind, self.schema, field) {
            return (text.trim() != text).then(|| certain(text.trim().into()));
        }
        if field != name {
            // An alias with an offset has been applied already.
            return convert_single(field_type, value, None)
                .ok()
                .filter(|time| time.is_assumed);
        }
        if has_form(field_type, value) || (!self.is_validated(field) && is_identifier(text)) {
            return None;
        }

        match field_type {
            FieldType::Choice(words) if field == field::STATUS.name() => {
                let status = Status::read(value)?.name();
                let is_allowed = words.iter().any(|word| word == status);
                is_allowed.then(|| certain(status.into()))
            }
            // Text in this field is what the model was given.
            FieldType::List(_) if field == field::CONTEXT.name() => None,
            FieldType::List(_) => match list::parse(list_text(value)?) {
                Spelled::List(items) => Some(certain(items.into())),
                Spelled::Text if !text.is_empty() => convert_single(field_type, value, None).ok(),
                Spelled::Text | Spelled::Broken => None,
            },
            // Only durations have units.
            FieldType::Decimal
                if !field.ends_with("_ms") && !number::split_unit(text).1.is_empty() =>
            {
                None
            }
            _ => {
                // Programs write a decimal point, but `1,234` can mean two numbers.
                let mark = (!text.contains(',')).then_some(DecimalMark::Point);
                let mut converted = convert_single(field_type, value, mark).ok()?;
                converted.is_assumed &= *field_type == FieldType::Time;
                Some(converted)
            }
        }
    }

    /// Refuses the lists that [`read_all`](Self::read_all) could not read.
    pub(super) fn check_lists(self, fields: &Map<String, Value>) -> Result<(), String> {
        for (name, value) in fields {
            if name != field::CONTEXT.name()
                && matches!(self.type_of(name), Some(FieldType::List(_)))
                && list_text(value).map(list::parse) == Some(Spelled::Broken)
            {
                return Err(format!(
                    "has a value in `{}` that {}",
                    escaped(name),
                    list::BROKEN
                ));
            }
        }
        Ok(())
    }

    /// Returns a field's type. Under a schema of the caller's, readers use only the time and the
    /// person.
    pub(super) fn type_of(self, field: &str) -> Option<&'static FieldType> {
        let field_type = fields::type_of(self.kind, field)?;
        (matches!(field, TIME_FIELD | persons::FIELD) || self.is_built_in()).then_some(field_type)
    }

    /// Returns the field that [`read`](Self::read) fills from a name.
    pub(super) fn target(self, name: &str) -> &str {
        let is_alias = fields::type_of(self.kind, name).is_none() && field_of(name) == TIME_FIELD;
        if is_alias && self.is_built_in() {
            TIME_FIELD
        } else {
            name
        }
    }

    fn is_built_in(self) -> bool {
        fields::is_known_kind(self.kind) && self.schema == schema_of(self.kind)
    }

    /// Whether every release refused a word of the wrong form in this field.
    fn is_validated(self, field: &str) -> bool {
        self.is_built_in()
            && !added::KINDS.contains(&self.kind)
            && !fields::is_added(self.kind, field)
    }
}

/// Returns the text that may spell out a list. The mapper wraps one without spaces in a list.
fn list_text(value: &Value) -> Option<&str> {
    match value.as_array().map(Vec::as_slice) {
        Some([only]) => only.as_str().filter(|text| text.contains(['\'', '"', ','])),
        _ => value.as_str(),
    }
}

/// Whether a value is written as its type's schema demands. Texts have no form.
pub(super) fn has_form(field_type: &FieldType, value: &Value) -> bool {
    let text = value.as_str().unwrap_or_default();
    match field_type {
        FieldType::Choice(words) => words.iter().any(|word| word == text),
        FieldType::Count => value.is_u64(),
        FieldType::Decimal | FieldType::Share => {
            value.is_number() || is_decimal(text.strip_prefix('-').unwrap_or(text))
        }
        FieldType::Flag => value.is_boolean(),
        FieldType::List(_) => value.is_array() && list_text(value).is_none(),
        FieldType::Time => is_utc_time(text),
        FieldType::Tokens => value.is_object(),
        FieldType::Digest
        | FieldType::Label
        | FieldType::Name
        | FieldType::Person
        | FieldType::Plain => true,
    }
}

fn is_decimal(text: &str) -> bool {
    text.splitn(2, '.').all(is_digits)
}
