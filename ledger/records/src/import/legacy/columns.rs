//! Maps the column names of other systems to record fields.

/// Each known field, with its aliases in order of preference and its type. Aliases are in the form
/// that [`normalize`] produces.
pub(crate) const COLUMNS: [(&str, &[&str], ValueType); 29] = [
    ("alternatives", &["alternativepredictions"], ValueType::Text),
    ("category", &["decisioncategory"], ValueType::Keyword),
    ("confidence", &["score", "probability"], ValueType::Decimal),
    ("consequence", &["consequencelevel"], ValueType::Keyword),
    (
        "decision",
        &["decisionid", "id", "requestid"],
        ValueType::Text,
    ),
    ("environment", &[], ValueType::Keyword),
    ("evaluations", &["evaluationresults"], ValueType::Text),
    ("event", &["eventtype"], ValueType::Keyword),
    ("explanation", &["explanationref"], ValueType::Text),
    ("features", &["inputfeatures"], ValueType::Text),
    ("input_hash", &[], ValueType::Text),
    ("kind", &[], ValueType::Text),
    ("latency_ms", &["latency"], ValueType::Decimal),
    ("model", &["modelid", "modelname"], ValueType::Text),
    ("model_checksum", &[], ValueType::Text),
    ("model_version", &["version"], ValueType::Text),
    (
        "occurred",
        &["timestamp", "time", "date", "datetime", "createdat"],
        ValueType::Time,
    ),
    ("output_hash", &[], ValueType::Text),
    ("override", &["humanoverride"], ValueType::Boolean),
    (
        "person",
        &["affecteduserid", "userid", "customerid", "personid"],
        ValueType::Text,
    ),
    ("policy", &["policyid"], ValueType::Text),
    ("prediction", &["result", "answer"], ValueType::Text),
    (
        "review_required",
        &["humanreviewrequired"],
        ValueType::Boolean,
    ),
    ("reviewed", &["humanreviewed"], ValueType::Boolean),
    ("reviewer", &["humanreviewerid"], ValueType::Text),
    ("risk", &["risktier"], ValueType::Keyword),
    ("tokens", &["tokenusage"], ValueType::Text),
    ("trace_id", &["trace"], ValueType::Text),
    ("training_data", &["trainingdataref"], ValueType::Text),
];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ValueType {
    Decimal,
    Text,
    Time,
    Boolean,
    /// A keyword, converted to lower case.
    Keyword,
}

/// Ranks a column name: 0 for a field's own name, then its aliases in order. Unknown names come
/// last.
pub(crate) fn rank(name: &str) -> usize {
    let normalized = normalize(name);
    let ranks = COLUMNS.iter().filter_map(|(field, aliases, _)| {
        if is_own_name(field, &normalized) {
            return Some(0);
        }
        aliases
            .iter()
            .position(|alias| *alias == normalized)
            .map(|index| index + 1)
    });
    ranks.min().unwrap_or(usize::MAX)
}

/// Whether a field's name, without underscores, equals a normalized column name.
fn is_own_name(field: &str, normalized: &str) -> bool {
    field
        .bytes()
        .filter(|byte| *byte != b'_')
        .eq(normalized.bytes())
}

/// Finds the field that a column name or alias maps to.
pub(crate) fn find_field(name: &str) -> Option<(&'static str, ValueType)> {
    let normalized = normalize(name);
    let column = COLUMNS.iter().find(|(field, aliases, _)| {
        is_own_name(field, &normalized) || aliases.contains(&normalized.as_str())
    });
    column.map(|(field, _, value_type)| (*field, *value_type))
}

/// Converts the name of an unknown column: `Sales Region` and `salesRegion` become `sales_region`.
pub(crate) fn to_snake_case(name: &str) -> String {
    let mut snake = String::new();
    let mut after_lowercase = false;
    for char in name.trim().chars() {
        let starts_word = !char.is_alphanumeric() || (char.is_uppercase() && after_lowercase);
        if starts_word && !snake.is_empty() && !snake.ends_with('_') {
            snake.push('_');
        }
        if char.is_alphanumeric() {
            snake.extend(char.to_lowercase());
        }
        after_lowercase = char.is_lowercase() || char.is_numeric();
    }
    snake.trim_end_matches('_').to_owned()
}

/// Converts a name to lower case and removes everything but letters and digits.
fn normalize(name: &str) -> String {
    let letters = name.chars().filter(|char| char.is_alphanumeric());
    letters.flat_map(char::to_lowercase).collect()
}
