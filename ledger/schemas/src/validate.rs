//! Validates records against the JSON Schema files.

use std::collections::BTreeMap;
use std::sync::{LazyLock, OnceLock};

use jsonschema::json::JsonText;
use jsonschema::{Registry, ValidationError, Validator};
use serde_json::{Map, Value};

use crate::files::{COMMON, SCHEMAS, TENANT};
use crate::{Verdict, Violation, added};

/// The base URI of the schemas' ids. Nothing is ever fetched from it.
const BASE: &str = "https://candor.invalid/records/";

/// The validators of [`SCHEMAS`]. Each is compiled when it is first needed.
static VALIDATORS: [OnceLock<CompiledSchema>; SCHEMAS.len()] =
    [const { OnceLock::new() }; SCHEMAS.len()];
static TENANT_VALIDATOR: LazyLock<CompiledSchema> =
    LazyLock::new(|| CompiledSchema::new("tenant", TENANT.1));

/// The kinds that got a schema in 0.1.0 (rules 3).
const RULES_3_KINDS: [&str; 5] = [
    "api_call",
    "cluster_event",
    "semantic_block",
    "semantic_check",
    "semantic_prompt",
];

/// The fields of an inference that got a narrower type in that release.
const RULES_3_INFERENCE_FIELDS: [&str; 16] = [
    "category",
    "credential_pseudonym",
    "expected_checksum",
    "provider_request_id",
    "request_id",
    "requested_tool_count",
    "requested_tools",
    "semantic_encoder",
    "semantic_guards",
    "semantic_margin",
    "semantic_match",
    "semantic_result",
    "semantic_role",
    "semantic_threshold",
    "similarity",
    "user_pseudonym",
];

/// Compiles the validators of all kinds now, instead of when each is first needed.
pub fn compile_schemas() {
    for (kind, _) in SCHEMAS {
        find_validator(kind, &crate::schema_of(kind));
    }
}

/// Like [`check_text`], but also accepts what the SDK of 0.1.0 (rules 2) did. Kinds and fields that
/// the schemas gained later were then the caller's own.
pub fn check_as_first_released(kind: &str, schema: &str, record: &str) -> Verdict {
    let verdict = check_text(kind, schema, record);
    if !matches!(verdict, Verdict::Differs(_)) {
        return verdict;
    }
    if RULES_3_KINDS.contains(&kind) && schema == crate::schema_of(kind) {
        return Verdict::NotChecked;
    }
    let Ok(Value::Object(mut fields)) = serde_json::from_str(record) else {
        return verdict;
    };

    rename_as_custom(&mut fields, ["gateway_caller"]);
    if kind == "inference" {
        rename_as_custom(&mut fields, RULES_3_INFERENCE_FIELDS);
    }

    // If the record fails even so, the first verdict is returned: it has the real field names.
    match check(kind, schema, &Value::Object(fields)) {
        Verdict::Differs(_) => verdict,
        accepted => accepted,
    }
}

/// Validates a record against the schema that it names.
///
/// A program's own use of a kind or field that the schemas gained in 0.2.0 is no violation.
pub fn check(kind: &str, schema: &str, record: &Value) -> Verdict {
    check_text(kind, schema, &record.to_string())
}

/// Like [`check`], but takes the record as JSON text.
pub fn check_text(kind: &str, schema: &str, record: &str) -> Verdict {
    let verdict = check_against_file(kind, schema, record);
    if !matches!(verdict, Verdict::Differs(_)) {
        return verdict;
    }
    let Ok(Value::Object(mut fields)) = serde_json::from_str(record) else {
        return verdict;
    };

    // Readers act on documents and retractions, and no program of 0.1.0 wrote either.
    let needs_full_check = match kind {
        "model" => fields.get("event").and_then(Value::as_str) == Some("document_added"),
        "import_retraction" => fields.contains_key("retracted_entries"),
        _ => false,
    };
    if needs_full_check {
        return verdict;
    }
    if added::KINDS
        .iter()
        .any(|added_kind| schema == crate::schema_of(added_kind))
    {
        return Verdict::NotChecked;
    }

    rename_as_custom(&mut fields, added::fields(kind));
    // If the record fails even so, the first verdict is returned: it has the real field names.
    match check_against_file(kind, schema, &Value::Object(fields).to_string()) {
        Verdict::Differs(_) => verdict,
        accepted => accepted,
    }
}

/// Renames fields, so that they only have the constraints of a custom field.
fn rename_as_custom(
    fields: &mut Map<String, Value>,
    names: impl IntoIterator<Item = &'static str>,
) {
    for name in names {
        if let Some(value) = fields.remove(name) {
            fields.entry(format!("{name} (custom)")).or_insert(value);
        }
    }
}

/// Validates a record against its schema file, with no allowance for older programs.
fn check_against_file(kind: &str, schema: &str, record: &str) -> Verdict {
    let Some((schema_kind, compiled)) = find_validator(kind, schema) else {
        return Verdict::NotChecked;
    };
    if schema_kind != kind {
        let problem = format!("must be `{schema_kind}`, because the schema is `{schema}`");
        return Verdict::Differs(vec![Violation::new("kind", problem)]);
    }

    let document = match JsonText::parse(record.as_bytes()) {
        Ok(document) => document,
        Err(error) => return Verdict::Differs(vec![Violation::new("", error.to_string())]),
    };
    let record = document.root();

    // Fast path: checking validity is cheaper than collecting errors.
    if compiled.validator.is_valid(record) {
        return Verdict::Fits;
    }

    let mut violations = BTreeMap::new();
    for error in compiled.validator.iter_errors(record) {
        let (field, problem, applies_to_all_fields) = compiled.describe(&error);
        // Prefer a field's own constraint to the one that applies to all fields.
        if !applies_to_all_fields || !violations.contains_key(&field) {
            violations.insert(field, problem);
        }
    }

    if violations.is_empty() {
        return Verdict::Fits;
    }
    let violations = violations.into_iter();
    Verdict::Differs(
        violations
            .map(|(field, problem)| Violation::new(&field, problem))
            .collect(),
    )
}

/// Returns a built-in schema's validator, with the kind that it is for.
fn find_validator(kind: &str, schema: &str) -> Option<(&'static str, &'static CompiledSchema)> {
    let name = schema.strip_prefix("candor.")?.strip_suffix("/1")?;
    // The same name is the default schema of `tenant`, which callers may use as a kind of their own.
    if name == "tenant" && kind == TENANT.0 {
        return Some((TENANT.0, &TENANT_VALIDATOR));
    }

    let mut all = SCHEMAS.into_iter().zip(&VALIDATORS);
    let ((kind, text), compiled) = all.find(|((kind, _), _)| *kind == name)?;
    Some((
        kind,
        compiled.get_or_init(|| CompiledSchema::new(kind, text)),
    ))
}

struct CompiledSchema {
    validator: Validator<JsonText>,
    /// The parsed schemas by URI, for looking up the description of a failed subschema.
    documents: BTreeMap<String, Value>,
}

impl CompiledSchema {
    fn new(name: &str, text: &str) -> Self {
        let parse = |text| {
            serde_json::from_str::<Value>(text)
                .expect("invariant: the embedded schemas are valid JSON")
        };
        let common = parse(COMMON);
        let schema = parse(text);

        let registry = Registry::new().add(format!("{BASE}common-1.json"), common.clone());
        let registry = registry
            .and_then(jsonschema::RegistryBuilder::prepare)
            .expect("invariant: the shared definitions are a valid schema");
        let validator = jsonschema::options_for::<JsonText>()
            .with_registry(&registry)
            .offline()
            .build(&schema)
            .expect("invariant: the embedded schemas are valid");

        let documents = BTreeMap::from([
            (format!("{BASE}common-1.json"), common),
            (format!("{BASE}{name}-1.json"), schema),
        ]);
        Self {
            validator,
            documents,
        }
    }

    /// Returns an error's field, its message, and whether the constraint applies to all fields.
    fn describe(&self, error: &ValidationError<'_>) -> (String, String, bool) {
        let path = error.instance_path().to_string();
        let mut field = path.trim_start_matches('/').replace('/', ".");
        if let jsonschema::error::ValidationErrorKind::Required { property } = error.kind() {
            let name = property.as_str().unwrap_or_default();
            let dot = if field.is_empty() { "" } else { "." };
            field = format!("{field}{dot}{name}");
            return (field, Violation::MISSING.to_owned(), false);
        }

        // The subschema around the failed keyword has a `description` of what it expects.
        let keyword = error
            .absolute_keyword_location()
            .map(ToString::to_string)
            .unwrap_or_default();
        let (uri, pointer) = keyword.split_once('#').unwrap_or((&keyword, ""));
        let subschema = pointer
            .rsplit_once('/')
            .map_or("", |(subschema, _)| subschema);
        let description = self
            .documents
            .get(uri)
            .and_then(|schema| schema.pointer(subschema));
        let description = description.and_then(|subschema| subschema.get("description")?.as_str());

        let problem = match description {
            Some(description) => format!("expected {description}"),
            None => error.masked().to_string(),
        };
        (field, problem, subschema.ends_with("/plain"))
    }
}

impl Violation {
    /// Creates a violation. An empty `field` stands for the record itself.
    fn new(field: &str, problem: String) -> Self {
        let field = if field.is_empty() { "record" } else { field };
        Self {
            field: field.to_owned(),
            problem,
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::indexing_slicing, reason = "test")]
    use serde_json::json;

    use super::*;
    use crate::schema_of;

    /// A loan decision from a published schema, in the form that the ledger stores.
    fn loan() -> Value {
        json!({
            "model": "credit-risk", "model_version": "4.2.0", "risk": "high", "confidence": "0.91",
            "prediction": "declined", "category": "scoring", "consequence": "significant",
            "alternatives": [{ "prediction": "approved", "confidence": "0.09" }],
            "input_hash": "ab".repeat(32), "latency_ms": 12, "environment": "production",
            "occurred": "2026-03-31T14:05:00.000000Z", "tokens": { "input": 512, "output": 9 },
            "review_required": true, "trace_id": "4bf92f3577b34da6a3ce929d0e0e4736", "branch": "berlin-3"
        })
    }

    fn violations(kind: &str, record: &Value) -> Vec<String> {
        match check(kind, &schema_of(kind), record) {
            Verdict::Differs(violations) => violations.iter().map(ToString::to_string).collect(),
            other => vec![format!("{other:?}")],
        }
    }

    #[test]
    fn violations_name_the_field_and_the_expected_value() {
        assert_eq!(
            check("decision", "candor.decision/1", &loan()),
            Verdict::Fits
        );
        for (field, value, expected) in [
            (
                "confidence",
                json!("high"),
                "`confidence`: expected a number from 0 to 1",
            ),
            (
                "confidence",
                json!("1.2"),
                "`confidence`: expected a number from 0 to 1",
            ),
            (
                "confidence",
                json!(7),
                "`confidence`: expected a number from 0 to 1",
            ),
            (
                "risk",
                json!("High"),
                "`risk`: expected one of `low`, `medium`, `high` or `critical`",
            ),
            (
                "review_required",
                json!("yes"),
                "`review_required`: expected `true` or `false`",
            ),
            (
                "tokens",
                json!({ "input": "7" }),
                "`tokens.input`: expected a non-negative integer",
            ),
            (
                "note",
                json!("called on Monday\nno answer"),
                "`note`: expected any JSON of short texts and integers (a text is one line",
            ),
            (
                "person",
                json!("anna"),
                "`person`: expected a pseudonym (the digest of a name",
            ),
            (
                "candor_persons",
                json!(["anna"]),
                "`candor_persons.0`: expected a pseudonym",
            ),
            (
                "candor_key",
                json!("the old one"),
                "`candor_key`: expected a key id",
            ),
            (
                "occurred",
                json!("yesterday"),
                "`occurred`: expected a time in UTC",
            ),
            (
                "alternatives",
                json!([{ "confidence": 1 }]),
                "`alternatives.0.prediction`: is missing",
            ),
        ] {
            let mut record = loan();
            record[field] = value;
            let messages = violations("decision", &record);
            assert_eq!(messages.len(), 1, "{messages:?}");
            assert!(messages[0].starts_with(expected), "{messages:?}");
        }

        assert_eq!(violations("decision", &json!({})), ["`model`: is missing"]);
        assert_eq!(
            violations("review", &json!({ "action": "stop" })),
            ["`reviewer`: is missing"]
        );
    }

    #[test]
    fn unknown_schemas_are_not_checked() {
        for schema in [
            "candor.decision/2",
            "candor.meeting/1",
            "acme.loan/1",
            "decision",
            "",
        ] {
            assert_eq!(
                check("decision", schema, &json!({})),
                Verdict::NotChecked,
                "{schema}"
            );
        }

        assert!(matches!(
            check("loan", "candor.decision/1", &loan()),
            Verdict::Differs(_)
        ));
    }

    #[test]
    fn every_schema_compiles_and_rejects_a_record_without_its_required_fields() {
        for (kind, schema) in SCHEMAS {
            // The steps of a run require nothing, because programs may have used their names before.
            if schema.contains(r#""required": []"#) {
                assert_eq!(check(kind, &schema_of(kind), &json!({})), Verdict::Fits);
            } else {
                // This field makes a record of the kind `import_retraction` a retraction.
                let record = json!({ "retracted_entries": [] });
                assert!(violations(kind, &record)[0].ends_with("is missing"));
            }
        }
    }

    #[test]
    fn the_schema_of_the_register_applies_only_to_its_reserved_kind() {
        let fits = |record| check(TENANT.0, "candor.tenant/1", &record) == Verdict::Fits;
        let proof = format!("hmac-sha3-256:{}", "0f".repeat(32));
        assert!(fits(json!({ "key": "0a1b2c3d", "check": proof })));
        assert!(fits(json!({ "retire": "0a1b2c3d", "strict": true })));
        for wrong in [json!({}), json!({ "key": "0a1b2c3d" }), json!({ "a": 1 })] {
            assert!(!fits(wrong));
        }
        assert_eq!(violations("tenant", &json!({})), ["NotChecked"]);
    }

    #[test]
    fn kinds_and_fields_that_were_once_custom_are_checked_as_they_were_then() {
        let is_accepted = |kind, record: Value| {
            let schema = schema_of(kind);
            let text = record.to_string();
            assert!(matches!(
                check_text(kind, &schema, &text),
                Verdict::Differs(_)
            ));
            !matches!(
                check_as_first_released(kind, &schema, &text),
                Verdict::Differs(_)
            )
        };
        assert!(is_accepted("api_call", json!({ "path": "/v1/files" })));
        assert!(is_accepted(
            "inference",
            json!({ "model": "m", "request_id": 7 })
        ));
        assert!(!is_accepted(
            "inference",
            json!({ "model": "m", "request_id": "a\nb" })
        ));
        assert!(!is_accepted("inference", json!({ "request_id": 7 })));
        assert!(!is_accepted(
            "decision",
            json!({ "model": "m", "category": 7 })
        ));
    }

    #[test]
    fn every_schema_accepts_a_valid_record() {
        for (kind, record) in [
            ("access", json!({ "reader": "regulator", "what": "file-7" })),
            ("agent", json!({ "agent": "clerk", "latency_ms": 12 })),
            (
                "hold",
                json!({ "action": "set", "approver": "legal", "reason_code": "claim-7" }),
            ),
            (
                "inference",
                json!({ "model": "gpt-4o", "params": { "temperature": "0.2", "stop": ["###"] } }),
            ),
            (
                "model",
                json!({ "event": "deployed", "evaluations": [{ "metric": "auc", "value": "0.93", "passed": true }] }),
            ),
            (
                "outcome",
                json!({ "action": "paid-out", "system": "core-banking" }),
            ),
            (
                "removal",
                json!({ "approver": "dpo", "entries": 65536, "days": 3653 }),
            ),
            (
                "review",
                json!({ "action": "override", "reviewer": "u-17", "reason_code": "income-proved" }),
            ),
            (
                "tool",
                json!({ "tool": "search", "args_hash": format!("sha3-256:{}", "0f".repeat(32)) }),
            ),
        ] {
            assert_eq!(
                check(kind, &schema_of(kind), &record),
                Verdict::Fits,
                "{kind}"
            );
        }
    }
}
