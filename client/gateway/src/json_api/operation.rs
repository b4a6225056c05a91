//! Ties a handler to its description. Both come from the handler's types, so they cannot differ.

use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use candor_ledger::internal::without_bom;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use schemars::JsonSchema;
use schemars::r#gen::SchemaGenerator;
use schemars::schema::Schema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};

use super::call::ApiCall;
use super::problem::{Code, Problem};

type SchemaFn = fn(&mut SchemaGenerator) -> Schema;
type Handle = dyn Fn(ApiCall) -> BoxFuture<'static, Result<Response, Problem>> + Send + Sync;

/// One method on one path.
pub(super) struct ApiOperation {
    pub(super) declaration: Declaration,
    /// The schema of the query of a `GET`, or else of the body.
    pub(super) input: SchemaFn,
    pub(super) output: SchemaFn,
    pub(super) handle: Box<Handle>,
}

/// The parts of an operation's description that its types do not give.
pub(super) struct Declaration {
    pub(super) id: &'static str,
    pub(super) method: Method,
    /// The path after the API's prefix.
    pub(super) path: &'static str,
    pub(super) summary: &'static str,
    pub(super) description: &'static str,
    /// A body, or the empty string.
    pub(super) example: &'static str,
    pub(super) takes_key: bool,
    pub(super) statuses: &'static [(u16, &'static str)],
    /// The problems besides those that any operation can have.
    pub(super) problems: &'static [Code],
}

/// The body of a successful response.
pub(super) trait ResponseBody: JsonSchema + Serialize + Sized {
    fn status(&self) -> StatusCode {
        StatusCode::OK
    }

    /// Returns the further headers, for a body that has no room for a remark.
    fn headers(&self) -> HeaderMap {
        HeaderMap::new()
    }

    fn into_json(self) -> String {
        serde_json::to_string(&self).expect("invariant: responses have only text as keys")
    }
}

/// The query of an operation without parameters.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct NoParameters {}

impl Declaration {
    pub(super) fn handled_by<I, O, F>(self, handler: fn(ApiCall, I) -> F) -> ApiOperation
    where
        I: DeserializeOwned + JsonSchema + Send + 'static,
        O: ResponseBody + 'static,
        F: Future<Output = Result<O, Problem>> + Send + 'static,
    {
        let has_body = self.method != Method::GET;
        let handle = move |call: ApiCall| {
            let response = async move {
                let input = if has_body {
                    parse_query::<NoParameters>(&call)?;
                    let len = Some(call.body.len());
                    call.gateway
                        .workers
                        .run(len, || parse_body(&call.body))
                        .await?
                } else {
                    parse_query(&call)?
                };

                let output = handler(call, input).await?;
                let headers = [
                    (header::CONTENT_TYPE, "application/json"),
                    (header::CACHE_CONTROL, "no-store"),
                ];
                Ok((
                    output.status(),
                    headers,
                    output.headers(),
                    output.into_json(),
                )
                    .into_response())
            };
            response.boxed()
        };

        ApiOperation {
            declaration: self,
            input: if has_body {
                SchemaGenerator::subschema_for::<I>
            } else {
                I::json_schema
            },
            output: SchemaGenerator::subschema_for::<O>,
            handle: Box::new(handle),
        }
    }
}

fn parse_query<T: DeserializeOwned>(call: &ApiCall) -> Result<T, Problem> {
    let pairs = form_urlencoded::parse(call.parts.uri.query().unwrap_or_default().as_bytes());
    deserialize(serde_urlencoded::Deserializer::new(pairs))
}

fn parse_body<T: DeserializeOwned>(body: &[u8]) -> Result<T, Problem> {
    let invalid = |error: String| Problem::new(Code::InvalidJson, format!("invalid JSON: {error}"));
    let text = str::from_utf8(without_bom(body)).map_err(|error| invalid(error.to_string()))?;

    // This parser rejects a repeated key, of which serde would drop a value in silence.
    if !candor_records::value::json::parse(text)
        .map_err(invalid)?
        .is_object()
    {
        return Err(Problem::field("body", "expected a JSON object"));
    }
    deserialize(&mut serde_json::Deserializer::from_str(text))
}

fn deserialize<'de, T: Deserialize<'de>>(source: impl Deserializer<'de>) -> Result<T, Problem> {
    serde_path_to_error::deserialize(source).map_err(|error| {
        let path = error.path().to_string();
        let message = error.inner().to_string();
        let message = message
            .rsplit_once(" at line ")
            .map_or(&*message, |(message, _position)| message);

        // The path of these errors ends at the object.
        let prefixes = ["missing field `", "duplicate field `"];
        let member = prefixes
            .iter()
            .find_map(|prefix| message.strip_prefix(prefix));
        match member.map(|rest| rest.trim_end_matches('`')) {
            Some(member) if path == "." => Problem::field(member, message),
            Some(member) => Problem::field(format!("{path}.{member}"), message),
            None => Problem::field(path, message),
        }
    })
}
