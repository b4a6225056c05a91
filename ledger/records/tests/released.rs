//! Released schemas keep their fields and checks, and released programs keep working.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]

use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_records::record::privacy::{Fields, PrivacyPolicy, Storage};
use candor_records::value::json::to_canonical;
use candor_records::{Verdict, check, schema_of};
use candor_schemas::{COMMON, SCHEMAS, TENANT, added};
use serde_json::{Map, Value, json};

/// The start of each released schema's digest, without its wording. Never update one: a field that
/// a schema names is permanent, so a new field or a stricter check needs a new schema version.
const FROZEN: [(&str, &str); 24] = [
    ("access", "674951d00587c897"),
    ("agent", "e6f6596c05472ec1"),
    ("agent_step", "728bbe9c2518923e"),
    ("api_call", "f5c0f22bc9a121e8"),
    ("cluster_event", "7cc575dfd044541e"),
    ("common", "ed7efa621b2f889a"),
    ("decision", "30f2ee63c9c84dfa"),
    ("guardrail", "7cc1ccebbe4a0a84"),
    ("hold", "fd12778a463e406f"),
    ("import_retraction", "f7c10c1d25722e2e"),
    ("inference", "815edccc2bc79de8"),
    ("model", "ffc407a9c43568ac"),
    ("outcome", "c3ae30725237cd36"),
    ("prompt_template", "ce45d4155e3f60cf"),
    ("removal", "25d3a5835e6cf83c"),
    ("retrieval", "cf66e73e7d1c5d78"),
    ("review", "1c72a4ab8a790ff4"),
    ("semantic_block", "8f3de70c5e74a58a"),
    ("semantic_check", "fb8b1ff728d146fb"),
    ("semantic_prompt", "78ee07bd47c4e510"),
    ("candor.tenant", "fbe4cea5a7156114"),
    ("tool", "212766a998c18188"),
    ("tool_permission", "f63434db56f6d9c3"),
    ("user_prompt", "60de4c57bdfdee3c"),
];

fn remove_wording(schema: &mut Value) {
    if let Value::Object(members) = schema {
        // A field that is itself called `title` has an object here.
        members.retain(|name, value| {
            !(value.is_string() && matches!(name.as_str(), "title" | "description"))
        });
        members.values_mut().for_each(remove_wording);
    }
}

#[test]
fn released_schemas_keep_their_permanent_fields_and_checks() {
    let files = SCHEMAS.into_iter().chain([("common", COMMON), TENANT]);
    for (kind, text) in files {
        let mut schema: Value = serde_json::from_str(text).unwrap();
        remove_wording(&mut schema);
        let canonical = to_canonical(schema.as_object().unwrap()).to_text();
        let digest = TaggedDigest::sha3(sha3_256(canonical.as_bytes())).to_string();

        let start = &digest.strip_prefix("sha3-256:").unwrap()[..16];
        assert!(
            FROZEN.contains(&(kind, start)),
            "`{kind}` is changed or new ({start}), and released programs may use its names"
        );
    }
}

fn is_accepted(kind: &str, record: &Value) -> bool {
    !matches!(check(kind, &schema_of(kind), record), Verdict::Differs(_))
}

#[test]
fn a_programs_own_kinds_and_values_are_accepted() {
    let own = json!({"status": true, "latency_ms": {"total": 3}, "step": "last"});
    for kind in added::KINDS {
        assert!(is_accepted(kind, &own), "{kind}");
    }

    for (kind, mut record) in [
        ("agent", json!({"agent": "a"})),
        ("inference", json!({"model": "m"})),
        ("model", json!({"event": "deployed"})),
        ("tool", json!({"tool": "t"})),
    ] {
        for field in added::fields(kind) {
            record[field] = json!({"own": [true]});
        }
        assert!(is_accepted(kind, &record), "{kind}");

        record["step"] = json!("last");
        assert!(!is_accepted(kind, &record), "{kind}");
    }

    let document = json!({"event": "document_added", "document_digest": "none"});
    assert!(!is_accepted("model", &document));

    let storage = PrivacyPolicy::strict(&[]).storage("tool", "round", &json!("final"));
    assert_eq!(storage, Storage::Erasable);
}

fn warning_count(policy: &PrivacyPolicy, kind: &str, record: &Value) -> usize {
    let mut fields = Fields::new(record.as_object().unwrap().clone(), Map::new());
    PrivacyPolicy::default().apply(kind, &mut fields);
    policy
        .warnings(kind, &to_canonical(&fields.permanent))
        .len()
}

#[test]
fn a_field_that_was_erasable_is_permanent_only_with_a_warning_or_by_choice() {
    let mut cases = vec![
        ("meeting", "score"),
        ("guardrail", "operation"),
        ("user_prompt", "prompt_length"),
    ];
    for (kind, _) in SCHEMAS {
        cases.extend(added::fields(kind).map(|field| (kind, field)));
    }

    for (kind, field) in cases {
        let record = json!({field: 7});
        let names = [field.to_owned()];
        let strict = PrivacyPolicy::strict(&[]);
        assert_eq!(warning_count(&strict, kind, &record), 1, "{kind} {field}");
        assert_eq!(
            warning_count(&PrivacyPolicy::strict(&names), kind, &record),
            0
        );

        let erasable = strict.with_erasable(&names);
        assert_eq!(warning_count(&erasable, kind, &record), 0);
        assert_eq!(erasable.storage(kind, field, &json!(7)), Storage::Erasable);
    }
}
