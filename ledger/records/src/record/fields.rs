//! The fields that the schemas name, their types, and their aliases.

use std::collections::{BTreeMap, HashMap};
use std::sync::LazyLock;

use candor_ledger::entry::tenant::{KEY_FIELD, PERSONS_FIELD};
use serde_json::Value;

use crate::record::schema::RecordKind;
pub(crate) use crate::schemas::personal::PEOPLE;
use crate::schemas::{COMMON, SCHEMAS, added};

/// A field's type, as far as mapping and privacy need it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum FieldType {
    /// One of a fixed list of words.
    Choice(Vec<String>),
    Count,
    Decimal,
    Digest,
    Flag,
    /// Short text that may have spaces and any script, or a structure of such texts.
    Label,
    /// A list of objects or names. `true` if its texts are labels.
    List(bool),
    /// An identifier. Spaces and non-ASCII characters are percent-encoded.
    Name,
    Person,
    /// An identifier, a number, or a structure of them.
    Plain,
    /// A number from 0 to 1.
    Share,
    Time,
    Tokens,
}

/// Other names of a field, in lower case and without punctuation.
pub(crate) struct Aliases {
    pub(crate) field: &'static str,
    /// Names that can mean nothing else. They apply everywhere.
    pub(crate) exact: &'static [&'static str],
    /// Common words. They apply only to imports, and only if the column's values fit the field.
    pub(crate) loose: &'static [&'static str],
}

const fn aliases(
    field: &'static str,
    exact: &'static [&'static str],
    loose: &'static [&'static str],
) -> Aliases {
    Aliases {
        field,
        exact,
        loose,
    }
}

pub(crate) const ALIASES: [Aliases; 24] = [
    aliases("alternatives", &["alternativepredictions"], &[]),
    aliases("category", &["decisioncategory"], &[]),
    aliases("confidence", &[], &["probability"]),
    aliases("consequence", &["consequencelevel"], &[]),
    aliases("context_data", &[], &[]),
    aliases("decision", &["decisionid"], &["id", "requestid"]),
    aliases("evaluations", &["evaluationresults"], &[]),
    aliases("event", &["eventtype"], &[]),
    aliases("features", &["inputfeatures"], &[]),
    aliases(
        "latency_ms",
        &[],
        &["latency", "latencys", "latencysec", "latencyseconds"],
    ),
    aliases("model", &["modelid", "modelname"], &[]),
    aliases("model_version", &[], &["version"]),
    aliases(
        "occurred",
        &["timestamp"],
        &["datetime", "createdat", "time", "date"],
    ),
    aliases("override", &["humanoverride"], &[]),
    aliases("override_reason", &[], &[]),
    aliases(
        "person",
        &["affecteduserid", "userid", "customerid", "personid"],
        &[],
    ),
    aliases("policy", &["policyid"], &[]),
    aliases("prediction", &[], &["result", "answer"]),
    aliases("review_required", &["humanreviewrequired"], &[]),
    aliases("reviewed", &["humanreviewed"], &[]),
    aliases("reviewer", &["humanreviewerid"], &[]),
    aliases("risk", &["risktier"], &[]),
    aliases("tokens", &["tokenusage"], &[]),
    aliases("trace_id", &[], &["trace"]),
];

/// The field that a name stands for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Match {
    pub(crate) field: &'static str,
    /// Of several names for one field, the lowest rank wins.
    pub(crate) rank: usize,
    pub(crate) is_loose: bool,
}

type Types = BTreeMap<String, FieldType>;

static KINDS: LazyLock<BTreeMap<&str, Types>> = LazyLock::new(|| {
    SCHEMAS
        .iter()
        .map(|(kind, schema)| (*kind, parse_field_types(schema)))
        .collect()
});

/// The kinds that have each field, in the order of [`KINDS`]. Every field of every record is looked
/// up several times, and most names are in few kinds or none.
static FIELDS: LazyLock<HashMap<&str, Vec<(&str, &FieldType)>>> = LazyLock::new(|| {
    let mut fields: HashMap<_, Vec<_>> = HashMap::new();
    for (kind, types) in KINDS.iter() {
        for (field, field_type) in types {
            let kinds = fields.entry(field.as_str()).or_default();
            kinds.push((*kind, field_type));
        }
    }
    fields
});

/// Every field name and alias, in the form that [`fold_name`] gives.
pub(crate) static NAMES: LazyLock<BTreeMap<String, Match>> = LazyLock::new(|| {
    // No column or alias may stand for a field that only the SDK sets.
    let fields = KINDS
        .values()
        .flat_map(Types::keys)
        .map(String::as_str)
        .filter(|field| ![KEY_FIELD, PERSONS_FIELD].contains(field))
        .chain(ALIASES.iter().map(|aliases| aliases.field))
        .chain(["kind"]);

    let mut names = BTreeMap::new();
    let mut add = |name: String, field, rank, is_loose| {
        names.insert(
            name,
            Match {
                field,
                rank,
                is_loose,
            },
        )
    };

    // These rank after every listed alias of `person`, which replace them below.
    for (rank, word) in (10..).zip(PEOPLE) {
        add(format!("{word}id"), "person", rank, false);
    }

    for field in fields {
        add(fold_name(field), field, 0, false);
    }
    for Aliases {
        field,
        exact,
        loose,
    } in &ALIASES
    {
        for (rank, name) in (1..).zip(exact.iter().chain(*loose)) {
            add((*name).to_owned(), field, rank, rank > exact.len());
        }
    }

    for (name, field) in [
        ("prompt", "tokens.input"),
        ("input", "tokens.input"),
        ("completion", "tokens.output"),
        ("output", "tokens.output"),
    ] {
        add(format!("{name}tokens"), field, 1, true);
    }

    add("trainingdataref".to_owned(), "training_data", 1, false);
    // A column called `decision` often holds the verdict, so `decision_id` takes precedence.
    add("decision".to_owned(), "decision", 2, false);
    add("id".to_owned(), "decision", 3, true);
    add("requestid".to_owned(), "decision", 4, true);
    names
});

/// Whether a column of this name identifies a decision or a model event.
pub fn is_subject_column(name: &str) -> bool {
    lookup(name).is_some_and(|found| matches!(found.field, "decision" | "event"))
}

/// Returns the field that an import takes a column for, or else the column's own name.
pub fn column_field(name: &str) -> &str {
    lookup(name).map_or(name, |found| found.field)
}

/// Whether a column of this name holds the time of the event.
pub fn is_time_column(name: &str) -> bool {
    lookup(name).is_some_and(|found| found.field == "occurred")
}

/// Looks up a name in any spelling: `Decision ID`, `decisionId` and `decision_id` are the same.
pub(crate) fn lookup(name: &str) -> Option<&'static Match> {
    NAMES.get(&fold_name(name))
}

/// Returns the field of which a name is an unambiguous alias, or else the name.
pub(crate) fn field_of(name: &str) -> &str {
    let found = lookup(name).filter(|found| !found.is_loose);
    found.map_or(name, |found| found.field)
}

/// Returns the type of a field of this kind. A kind without a schema has the fields of a decision.
pub(crate) fn type_of(kind: &str, field: &str) -> Option<&'static FieldType> {
    let kinds = FIELDS.get(field)?;
    let type_in = |kind: &str| {
        let found = kinds.iter().find(|(other, _)| *other == kind);
        found.map(|(_, field_type)| *field_type)
    };

    // Searches index these two in records of every kind.
    let is_indexed = matches!(field, "model" | "model_version");
    match type_in(kind) {
        None if is_indexed || !is_known_kind(kind) => type_in("decision"),
        field_type => field_type,
    }
}

/// Like [`type_of`], under the schemas of release 0.1.0 (rules 3).
pub(crate) fn former_type(kind: &str, field: &str) -> Option<&'static FieldType> {
    let had_schema = is_known_kind(kind) && !added::KINDS.contains(&kind);
    let kind = if had_schema { kind } else { "decision" };
    if added::fields(kind).any(|name| name == field) {
        return None;
    }
    type_of(kind, field)
}

/// Whether release 0.2.0 added this field to the kind, or gave it another type.
pub(crate) fn is_added(kind: &str, field: &str) -> bool {
    let field_type = type_of(kind, field);
    field_type.is_some() && field_type != former_type(kind, field)
}

/// Returns a field's type in whichever schema has it.
pub(crate) fn type_in_any_kind(field: &str) -> Option<&'static FieldType> {
    let (_, first) = FIELDS.get(field)?.first()?;
    type_of("decision", field).or(Some(first))
}

/// Whether Candor has a schema for this kind of record.
pub fn is_known_kind(kind: &str) -> bool {
    SCHEMAS.iter().any(|(known, _)| *known == kind)
}

/// Returns the warning for a kind without a schema, which may be a typing error.
pub fn unknown_kind_warning(kind: &str) -> String {
    if RecordKind::parse(kind).is_some() {
        return format!(
            "kind `{kind}` is for Candor's own records and has no schema, so its records are not validated"
        );
    }

    let known: Vec<&str> = KINDS
        .keys()
        .copied()
        .filter(|kind| !["cluster_event", "removal"].contains(kind))
        .collect();

    format!(
        "kind `{}` has no schema, so its records are not validated and reports do not judge them; known kinds: {}",
        candor_ledger::escape::escaped(kind),
        known.join(", ")
    )
}

fn parse_field_types(schema: &str) -> Types {
    let parse = |text| serde_json::from_str::<Value>(text).expect("invariant: a schema is JSON");
    let schema = parse(schema);
    let common = parse(COMMON);
    all_properties(&schema, &common)
        .map(|(name, property)| (name.clone(), field_type(property)))
        .collect()
}

/// Returns a schema's properties, with those that it includes from the shared definitions.
pub(crate) fn all_properties<'a>(
    schema: &'a Value,
    common: &'a Value,
) -> impl Iterator<Item = (&'a String, &'a Value)> {
    schema
        .get("allOf")
        .and_then(Value::as_array)
        .into_iter()
        .flatten()
        .filter_map(|part| common.get("$defs")?.get(definition(part)?))
        .chain([schema])
        .filter_map(|part| part.get("properties")?.as_object())
        .flatten()
}

/// Returns the name of the shared definition that a property refers to.
pub(crate) fn definition(property: &Value) -> Option<&str> {
    property.get("$ref")?.as_str()?.rsplit('/').next()
}

fn field_type(property: &Value) -> FieldType {
    if let Some(words) = property.get("enum").and_then(Value::as_array) {
        return FieldType::Choice(
            words
                .iter()
                .filter_map(Value::as_str)
                .map(str::to_owned)
                .collect(),
        );
    }

    match definition(property) {
        Some("count") => FieldType::Count,
        Some("decimal") => FieldType::Decimal,
        Some("digest") => FieldType::Digest,
        Some("label" | "labels" | "policy") => FieldType::Label,
        Some("name") => FieldType::Name,
        Some("pseudonym") => FieldType::Person,
        Some("share") => FieldType::Share,
        Some("time") => FieldType::Time,
        Some("tokens") => FieldType::Tokens,
        Some("truth") => FieldType::Flag,
        None if property.get("items").is_some() => {
            FieldType::List(property.to_string().contains("/label"))
        }
        _ => FieldType::Plain,
    }
}

/// Converts `Sales Region` or `salesRegion` to `sales_region`.
pub(crate) fn snake_case(name: &str) -> String {
    let mut snake = String::new();
    let mut after_lower = false;

    for char in name.trim().chars() {
        let begins_word = !char.is_alphanumeric() || (char.is_uppercase() && after_lower);
        if begins_word && !snake.is_empty() && !snake.ends_with('_') {
            snake.push('_');
        }
        if char.is_alphanumeric() {
            snake.extend(char.to_lowercase());
        }
        after_lower = char.is_lowercase() || char.is_numeric();
    }
    snake.trim_end_matches('_').to_owned()
}

/// Removes case and punctuation.
pub(crate) fn fold_name(name: &str) -> String {
    // Nearly all names are ASCII, which needs none of Unicode's tables.
    if name.is_ascii() {
        let mut folded = name.to_ascii_lowercase();
        folded.retain(|char| char.is_ascii_alphanumeric());
        return folded;
    }

    let letters = name.chars().filter(|char| char.is_alphanumeric());
    letters.flat_map(char::to_lowercase).collect()
}

#[cfg(test)]
mod tests {
    use super::unknown_kind_warning;

    #[test]
    fn only_a_kind_that_candor_does_not_read_is_said_to_be_left_out_of_reports() {
        assert!(unknown_kind_warning("meeting").contains("reports do not judge"));
        assert!(!unknown_kind_warning("finding_step").contains("reports"));
    }
}
