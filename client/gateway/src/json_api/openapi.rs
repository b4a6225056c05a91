//! Generates the `OpenAPI` 3.1 description from the table of operations.

use std::collections::BTreeMap;

use axum::http::Method;
use schemars::r#gen::{SchemaGenerator, SchemaSettings};
use serde_json::{Map, Value, json};

use super::call::MAX_BODY_BYTES;
use super::operation::ApiOperation;
use super::problem::{self, Code, Details};
use super::text::NAME_PATTERN;
use super::write::KEY_HEADER;

/// The problems that any operation can have.
const COMMON_PROBLEMS: [Code; 10] = [
    Code::Unauthenticated,
    Code::Forbidden,
    Code::TenantKey,
    Code::TooLarge,
    Code::InvalidField,
    Code::RateLimit,
    Code::HeadersTooLarge,
    Code::Internal,
    Code::Unproven,
    Code::Unavailable,
];

const BODY_PROBLEMS: [Code; 2] = [Code::InvalidJson, Code::OutcomeUnknown];

/// Returns the description as JSON.
pub(super) fn describe(prefix: &str, operations: &[ApiOperation]) -> String {
    let mut generator = generator(true);
    let mut paths: BTreeMap<String, Map<String, Value>> = BTreeMap::new();
    for operation in operations {
        let methods = paths.entry(format!("{prefix}{}", operation.declaration.path));
        let method = operation.declaration.method.as_str().to_lowercase();
        let description = describe_operation(operation, &mut generator);
        methods.or_default().insert(method, description);
    }

    let description = format!(
        "Records AI decisions in a tamper-evident ledger, and proves them. Every request acts with \
         the rights of its token. A request body has at most {MAX_BODY_BYTES} bytes. Errors are \
         RFC 9457 problems. Responses may gain members."
    );
    let document = json!({
        "openapi": "3.1.0",
        "info": { "title": "Candor", "version": "1", "description": description },
        "security": [{ "token": [] }],
        "paths": paths,
        "components": {
            "schemas": generator.definitions(),
            "securitySchemes": {
                "token": { "type": "http", "scheme": "bearer", "description": "A Candor token." },
            },
        },
    });
    format!("{document:#}\n")
}

/// An optional member of a body may be `null`, but a parameter may not.
fn generator(allows_null: bool) -> SchemaGenerator {
    let mut settings = SchemaSettings::draft2019_09();
    "#/components/schemas/".clone_into(&mut settings.definitions_path);
    settings.option_add_null_type = allows_null;
    settings.into_generator()
}

fn describe_operation(operation: &ApiOperation, generator: &mut SchemaGenerator) -> Value {
    let declaration = &operation.declaration;
    let mut parameters: Vec<_> = declaration
        .path
        .split('/')
        .filter_map(path_parameter)
        .collect();

    let mut body = None;
    if declaration.method == Method::GET {
        parameters.extend(query_parameters(operation));
    } else {
        let example: Value = serde_json::from_str(declaration.example).unwrap_or_default();
        let content = json!({ "schema": (operation.input)(generator), "example": example });
        body = Some(json!({ "required": true, "content": { "application/json": content } }));
    }

    if declaration.takes_key {
        parameters.push(json!({
            "name": KEY_HEADER, "in": "header",
            "description": "A unique text, such as a UUID. Repeating the request with it adds \
                nothing, and returns the same records.",
            "schema": { "type": "string", "pattern": NAME_PATTERN },
        }));
    }

    let mut description = json!({
        "operationId": declaration.id, "summary": declaration.summary,
        "description": declaration.description,
        "parameters": parameters, "responses": responses(operation, generator),
    });
    if let Some(body) = body
        && let Some(members) = description.as_object_mut()
    {
        members.insert("requestBody".to_owned(), body);
    }
    description
}

fn path_parameter(segment: &str) -> Option<Value> {
    let name = segment.strip_prefix('{')?.strip_suffix('}')?;
    let text = json!({ "type": "string", "minLength": 1 });
    let (description, schema, example) = match name {
        "entry" => (
            "The `entry` of a record.",
            json!({ "type": "integer", "format": "int64", "minimum": 0 }),
            json!(17),
        ),
        "role" => ("One of the record's `contents`.", text, json!("prompt")),
        // `subject`, the only other parameter.
        _ => (
            "A decision's ID, `decision:ID` or `model:NAME/VERSION`, percent-encoded.",
            text,
            json!("loan-17"),
        ),
    };

    Some(json!({
        "name": name, "in": "path", "required": true,
        "description": description, "schema": schema, "example": example,
    }))
}

fn query_parameters(operation: &ApiOperation) -> Vec<Value> {
    let query = (operation.input)(&mut generator(false)).into_object();
    query
        .object
        .into_iter()
        .flat_map(|object| object.properties)
        .map(|(name, schema)| {
            let mut schema = schema.into_object();
            let description = schema.metadata().description.take();
            json!({ "name": name, "in": "query", "description": description, "schema": schema })
        })
        .collect()
}

fn responses(operation: &ApiOperation, generator: &mut SchemaGenerator) -> Map<String, Value> {
    let declaration = &operation.declaration;
    let mut codes = [&COMMON_PROBLEMS, declaration.problems].concat();
    if declaration.method != Method::GET {
        codes.extend(BODY_PROBLEMS);
    }

    let mut problems: BTreeMap<u16, Vec<String>> = BTreeMap::new();
    for code in codes {
        let (status, title) = code.describe();
        let line = format!("`{}`: {title}.", code.name());
        problems.entry(status).or_default().push(line);
    }

    let output = json!({ "application/json": { "schema": (operation.output)(generator) } });
    let details =
        json!({ problem::MEDIA_TYPE: { "schema": generator.subschema_for::<Details>() } });
    let response = |status: u16, description: &str, content: &Value| {
        let response = json!({ "description": description, "content": content });
        (status.to_string(), response)
    };

    let successes = declaration
        .statuses
        .iter()
        .map(|(status, description)| response(*status, description, &output));
    let problems = problems
        .iter()
        .map(|(status, lines)| response(*status, &lines.join(" "), &details));
    successes.chain(problems).collect()
}
