//! The places in a record, at any depth, for which its schema prescribes text.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use candor_ledger::rules::ID_FIELDS;
use serde_json::Value;

use crate::record::fields::{all_properties, definition};
use crate::schemas::{COMMON, SCHEMAS};

/// Nodes index these and [`ID_FIELDS`] in records of every schema, but only if they are text.
const INDEXED: [&str; 4] = ["model", "model_version", "observed_model", "trace_id"];

/// A sort of text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Text {
    Digest,
    Label,
    Name,
    Pseudonym,
}

/// The texts of a record by path, such as `policy.version`. A list's items have the list's path.
pub(crate) type Shape = BTreeMap<String, Text>;

static DEFAULT_SHAPE: LazyLock<Shape> = LazyLock::new(|| {
    INDEXED
        .into_iter()
        .chain(ID_FIELDS)
        .map(|name| (name.to_owned(), Text::Name))
        .chain([("person".to_owned(), Text::Pseudonym)])
        .collect()
});

static KINDS: LazyLock<BTreeMap<&str, Shape>> = LazyLock::new(|| {
    let parse = |text| serde_json::from_str::<Value>(text).expect("invariant: a schema is JSON");
    let common = parse(COMMON);
    let shape = |schema: &Value| {
        let mut shape = DEFAULT_SHAPE.clone();
        for (name, property) in all_properties(schema, &common) {
            add_text_paths(name, property, &common, &mut shape);
        }
        // The schema of models allows a structure here, but a number is somebody's staff number.
        if schema.pointer("/properties/approver").is_some() {
            shape.insert("approver".to_owned(), Text::Name);
        }
        shape
    };

    SCHEMAS
        .iter()
        .map(|(kind, schema)| (*kind, shape(&parse(schema))))
        .collect()
});

/// Returns the shape of the records of a kind that name this schema.
pub(crate) fn for_schema(kind: &str, schema: &str) -> &'static Shape {
    let named = schema.strip_prefix("candor.");
    let is_built_in = named.and_then(|rest| rest.strip_suffix("/1")) == Some(kind);
    match KINDS.get(kind) {
        Some(shape) if is_built_in => shape,
        _ => &DEFAULT_SHAPE,
    }
}

fn add_text_paths(path: &str, property: &Value, common: &Value, shape: &mut Shape) {
    let name = definition(property);
    let text = match name {
        Some("digest") => Some(Text::Digest),
        Some("label" | "policy") => Some(Text::Label),
        Some("name") => Some(Text::Name),
        Some("pseudonym") => Some(Text::Pseudonym),
        // These contain themselves.
        Some("labels" | "plain") => return,
        _ => None,
    };
    if let Some(text) = text {
        shape.insert(path.to_owned(), text);
    }

    let defined = name.and_then(|name| common.get("$defs")?.get(name));
    let property = defined.unwrap_or(property);
    if let Some(items) = property.get("items") {
        add_text_paths(path, items, common, shape);
    }

    let members = property.get("properties").and_then(Value::as_object);
    for (name, member) in members.into_iter().flatten() {
        add_text_paths(&format!("{path}.{name}"), member, common, shape);
    }
}
