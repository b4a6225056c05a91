//! Validates records against the JSON Schema files.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use jsonschema::json::JsonText;
use jsonschema::{Registry, ValidationError, Validator};
use serde_json::Value;

use crate::{Problem, Verdict};

/// Where the schemas say that they lie; nothing is ever read from there.
const BASE: &str = "https://candor.invalid/records/";

/// The part that the others refer to.
const COMMON: &str = include_str!("../schemas/common-1.json");

/// The schemas, by the kind of record that each is for.
const SCHEMAS: [(&str, &str); 11] = [
    ("access", include_str!("../schemas/access-1.json")),
    ("agent", include_str!("../schemas/agent-1.json")),
    (
        "cluster_event",
        include_str!("../schemas/cluster_event-1.json"),
    ),
    ("decision", include_str!("../schemas/decision-1.json")),
    ("hold", include_str!("../schemas/hold-1.json")),
    ("inference", include_str!("../schemas/inference-1.json")),
    ("model", include_str!("../schemas/model-1.json")),
    ("outcome", include_str!("../schemas/outcome-1.json")),
    ("removal", include_str!("../schemas/removal-1.json")),
    ("review", include_str!("../schemas/review-1.json")),
    ("tool", include_str!("../schemas/tool-1.json")),
];

static CHECKS: LazyLock<Checks> = LazyLock::new(Checks::read);

/// Holds a record against the schema that it names.
pub fn check(kind: &str, schema: &str, record: &Value) -> Verdict {
    check_text(kind, schema, &record.to_string())
}

/// As [`check`], of a record's JSON text.
pub fn check_text(kind: &str, schema: &str, record: &str) -> Verdict {
    let named = schema.strip_prefix("candor.");
    let named = named.and_then(|schema| schema.strip_suffix("/1"));
    let Some((named, check)) = named.and_then(|kind| CHECKS.by_kind.get_key_value(kind)) else {
        return Verdict::NotChecked;
    };
    if *named != kind {
        let problem = format!("must be `{named}`, for its schema is `{schema}`");
        return Verdict::Differs(vec![Problem::new("kind", problem)]);
    }
    let document = match JsonText::parse(record.as_bytes()) {
        Ok(document) => document,
        Err(error) => return Verdict::Differs(vec![Problem::new("", error.to_string())]),
    };
    let record = document.root();
    // To find nothing is quicker than to list what was found.
    if check.is_valid(record) {
        return Verdict::Fits;
    }
    let mut problems: BTreeMap<String, (bool, String)> = BTreeMap::new();
    for error in check.iter_errors(record) {
        let (field, problem, is_general) = CHECKS.tell(&error);
        // What a member must be says more than what every member must be.
        if !is_general || !problems.contains_key(&field) {
            problems.insert(field, (is_general, problem));
        }
    }
    if problems.is_empty() {
        return Verdict::Fits;
    }
    let problems = problems.into_iter();
    Verdict::Differs(
        problems
            .map(|(field, (_, text))| Problem::new(&field, text))
            .collect(),
    )
}

struct Checks {
    by_kind: BTreeMap<&'static str, Validator<JsonText>>,
    /// By address, to find what a failed part says about itself.
    texts: BTreeMap<String, Value>,
}

impl Checks {
    fn read() -> Self {
        let parse =
            |text| serde_json::from_str::<Value>(text).expect("invariant: a schema is JSON");
        let common = parse(COMMON);
        let registry = Registry::new().add(format!("{BASE}common-1.json"), common.clone());
        let registry = registry.and_then(jsonschema::RegistryBuilder::prepare);
        let registry = registry.expect("invariant: the common part is a schema");
        let mut texts = BTreeMap::from([(format!("{BASE}common-1.json"), common)]);
        let mut by_kind = BTreeMap::new();
        for (kind, text) in SCHEMAS {
            let schema = parse(text);
            let options = jsonschema::options_for::<JsonText>()
                .with_registry(&registry)
                .offline();
            let check = options
                .build(&schema)
                .expect("invariant: each schema is one");
            by_kind.insert(kind, check);
            texts.insert(format!("{BASE}{kind}-1.json"), schema);
        }
        Self { by_kind, texts }
    }

    /// The member, what is wrong with it, and whether every member must be so.
    fn tell(&self, error: &ValidationError<'_>) -> (String, String, bool) {
        let path = error.instance_path().to_string();
        let mut field = path.trim_start_matches('/').replace('/', ".");
        if let jsonschema::error::ValidationErrorKind::Required { property } = error.kind() {
            let name = property.as_str().unwrap_or_default();
            let dot = if field.is_empty() { "" } else { "." };
            field = format!("{field}{dot}{name}");
            return (field, "is missing".to_owned(), false);
        }
        let keyword = error.absolute_keyword_location().map(ToString::to_string);
        let keyword = keyword.unwrap_or_default();
        let (address, pointer) = keyword.split_once('#').unwrap_or((&keyword, ""));
        let part = pointer.rsplit_once('/').map_or("", |(part, _)| part);
        let wanted = self
            .texts
            .get(address)
            .and_then(|schema| schema.pointer(part));
        let wanted = wanted.and_then(|part| part.get("description")?.as_str());
        let problem = match wanted {
            Some(wanted) => format!("want {wanted}"),
            None => error.masked().to_string(),
        };
        (field, problem, part.ends_with("/plain"))
    }
}

impl Problem {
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

    /// The loan decision of a published schema, as the ledger holds it.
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

    fn problems(kind: &str, record: &Value) -> Vec<String> {
        match check(kind, &schema_of(kind), record) {
            Verdict::Differs(problems) => problems.iter().map(ToString::to_string).collect(),
            other => vec![format!("{other:?}")],
        }
    }

    #[test]
    fn a_record_that_differs_from_its_schema_is_told_by_its_members() {
        assert_eq!(
            check("decision", "candor.decision/1", &loan()),
            Verdict::Fits
        );
        for (member, value, expected) in [
            (
                "confidence",
                json!("high"),
                "`confidence`: want a number from 0 to 1",
            ),
            (
                "confidence",
                json!("1.2"),
                "`confidence`: want a number from 0 to 1",
            ),
            (
                "confidence",
                json!(7),
                "`confidence`: want a number from 0 to 1",
            ),
            (
                "risk",
                json!("High"),
                "`risk`: want the risk: `low`, `medium`, `high` or `critical`",
            ),
            (
                "review_required",
                json!("yes"),
                "`review_required`: want `true` or `false`",
            ),
            (
                "tokens",
                json!({ "input": "7" }),
                "`tokens.input`: want a whole number from 0",
            ),
            (
                "note",
                json!("called on Monday"),
                "`note`: want words of at most 200 characters and whole numbers",
            ),
            (
                "person",
                json!("anna"),
                "`person`: want the digest of a name",
            ),
            (
                "occurred",
                json!("yesterday"),
                "`occurred`: want a time in UTC",
            ),
            (
                "alternatives",
                json!([{ "confidence": 1 }]),
                "`alternatives.0.prediction`: is missing",
            ),
        ] {
            let mut record = loan();
            record[member] = value;
            let found = problems("decision", &record);
            assert_eq!(found.len(), 1, "{found:?}");
            assert!(found[0].starts_with(expected), "{found:?}");
        }
        assert_eq!(problems("decision", &json!({})), ["`model`: is missing"]);
        assert_eq!(
            problems("review", &json!({ "action": "stop" })),
            ["`reviewer`: is missing"]
        );
    }

    #[test]
    fn what_is_not_known_is_not_checked() {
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
    fn every_schema_takes_what_it_asks_for() {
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
