//! Relays a server's protected resource metadata (RFC 9728), so that clients can log in to it.
//!
//! A client accepts only metadata for the URL that it calls, which is the gateway's. It then logs
//! in at the authorization server directly, and asks for a token for that URL.

use std::ops::Range;
use std::time::{Duration, Instant};

use axum::http::request::Parts;
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use reqwest::Url;
use serde_json::{Map, Value};
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::proxy::upstream::describe;

pub(super) const METADATA_PATH: &str = "/.well-known/oauth-protected-resource";

/// Anybody may ask for metadata, so a server is asked for it only once in this time.
const CACHE_TTL: Duration = Duration::from_secs(5);

const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
const METADATA_BYTES_MAX: usize = 64 << 10;

/// A server's metadata, or `None` if it has none.
type FetchResult = Result<Option<Map<String, Value>>, String>;

/// The latest metadata of one server. The lock makes concurrent requests share a fetch.
#[derive(Default)]
pub(super) struct ResourceMetadata(Mutex<Option<(Instant, FetchResult)>>);

impl ResourceMetadata {
    /// Returns the metadata of the server at `upstream`, for clients that reach it at `public`.
    pub(super) async fn get(
        &self,
        http: &reqwest::Client,
        upstream: &Url,
        public: &Url,
    ) -> Result<Option<Value>, String> {
        let mut cached = self.0.lock().await;
        let result = if let Some((time, result)) = &*cached
            && time.elapsed() < CACHE_TTL
        {
            result.clone()
        } else {
            let result = timeout(FETCH_TIMEOUT, fetch(http, upstream))
                .await
                .unwrap_or_else(|_| Err("the server did not respond in time".to_owned()));
            *cached = Some((Instant::now(), result.clone()));
            result
        };

        result?
            .map(|metadata| rename_resource(metadata, upstream, public))
            .transpose()
    }
}

/// Returns the URL at which the sender of a request reaches the server `name`.
pub(super) fn public_url(request: &Parts, has_tls: bool, name: &str) -> Option<Url> {
    let headers = &request.headers;
    let host = match request.uri.authority() {
        Some(authority) => authority.clone(),
        None => Authority::try_from(headers.get(header::HOST)?.as_bytes()).ok()?,
    };

    let is_behind_tls = headers
        .get("x-forwarded-proto")
        .is_some_and(|scheme| scheme == "https");
    let scheme = if has_tls || is_behind_tls {
        "https"
    } else {
        "http"
    };
    Url::parse(&format!("{scheme}://{host}/mcp/{name}")).ok()
}

/// Points a response's challenges at the gateway's copy of the metadata.
pub(super) fn redirect_challenges(headers: &mut HeaderMap, public: &Url) {
    for (name, value) in headers.iter_mut() {
        if name == header::WWW_AUTHENTICATE
            && let Ok(challenge) = value.to_str()
            && let Some(range) = find_metadata_url(challenge)
        {
            let mut challenge = challenge.to_owned();
            challenge.replace_range(range, well_known_url(public, public.path()).as_str());
            if let Ok(challenge) = HeaderValue::try_from(challenge) {
                *value = challenge;
            }
        }
    }
}

/// Locates the value of a challenge's `resource_metadata`, without its quotes.
fn find_metadata_url(challenge: &str) -> Option<Range<usize>> {
    let lower_case = challenge.to_ascii_lowercase();
    let (_, rest) = lower_case.split_once("resource_metadata=")?;
    let (rest, len) = match rest.strip_prefix('"') {
        Some(quoted) => (quoted, quoted.find('"')?),
        None => (rest, rest.find([',', ' ']).unwrap_or(rest.len())),
    };

    let start = challenge.len() - rest.len();
    Some(start..start + len)
}

fn well_known_url(origin: &Url, path: &str) -> Url {
    let mut url = origin.clone();
    url.set_path(format!("{METADATA_PATH}{path}").trim_end_matches('/'));
    url.set_query(None);
    url
}

/// Looks for the metadata in the order that the protocol prescribes for clients.
async fn fetch(http: &reqwest::Client, upstream: &Url) -> FetchResult {
    let ping = http
        .post(upstream.clone())
        .header(header::ACCEPT, "application/json, text/event-stream")
        .header(header::CONTENT_TYPE, "application/json")
        .body(r#"{"jsonrpc":"2.0","id":0,"method":"ping"}"#);
    let announced = announced_url(ping.send().await.map_err(describe)?.headers(), upstream);
    let standard = [upstream.path(), ""].map(|path| well_known_url(upstream, path));

    for url in announced.into_iter().chain(standard) {
        let response = http.get(url).send().await.map_err(describe)?;
        let status = response.status();
        if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS {
            return Err(format!("the server responded with status {status}"));
        }

        if status.is_success()
            && let Some(metadata) = read_object(response).await?
        {
            return Ok(Some(metadata));
        }
    }
    Ok(None)
}

/// Returns the location that a challenge names, but always on the server's own host: a server must
/// not direct the gateway elsewhere, and one that knows its public URL names the gateway itself.
fn announced_url(headers: &HeaderMap, upstream: &Url) -> Option<Url> {
    let announced = headers
        .get_all(header::WWW_AUTHENTICATE)
        .iter()
        .find_map(|value| {
            let challenge = value.to_str().ok()?;
            upstream
                .join(challenge.get(find_metadata_url(challenge)?)?)
                .ok()
        })?;

    let mut url = upstream.clone();
    url.set_path(announced.path());
    url.set_query(announced.query());
    Some(url)
}

async fn read_object(mut response: reqwest::Response) -> FetchResult {
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(describe)? {
        body.extend_from_slice(&chunk);
        if body.len() > METADATA_BYTES_MAX {
            return Ok(None);
        }
    }
    Ok(serde_json::from_slice(&body).ok())
}

/// Names the gateway as the resource, after the check that a client would have made.
fn rename_resource(
    mut metadata: Map<String, Value>,
    upstream: &Url,
    public: &Url,
) -> Result<Value, String> {
    let stated = metadata
        .get("resource")
        .and_then(Value::as_str)
        .unwrap_or_default();
    let is_own = Url::parse(stated)
        .is_ok_and(|resource| covers(&resource, upstream) || covers(&resource, public));
    if !is_own {
        return Err(format!(
            "its `resource` is `{stated}`: expected the server's `upstream`, or `{public}`"
        ));
    }

    metadata.insert("resource".to_owned(), public.as_str().into());
    // The signed copy would override the new value.
    metadata.remove("signed_metadata");
    Ok(Value::Object(metadata))
}

/// Checks whether `url` is this resource, or lies below it.
fn covers(resource: &Url, url: &Url) -> bool {
    let rest = url
        .path()
        .strip_prefix(resource.path().trim_end_matches('/'));
    resource.origin() == url.origin()
        && rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]
    use serde_json::json;

    use super::*;
    use crate::json::non_null_fields;

    #[test]
    fn only_a_servers_own_metadata_is_fetched_and_renamed() {
        let upstream = Url::parse("https://crm.example/mcp?key=1").unwrap();
        let public = Url::parse("https://gateway.example/mcp/crm").unwrap();
        for quote in ["\"", ""] {
            let challenge =
                |url: &str| format!("Bearer resource_metadata={quote}{url}{quote}, scope=\"a\"");
            let value = challenge("https://other.example/Meta").parse().unwrap();
            let mut headers = HeaderMap::from_iter([(header::WWW_AUTHENTICATE, value)]);
            assert_eq!(
                announced_url(&headers, &upstream).unwrap().as_str(),
                "https://crm.example/Meta"
            );

            redirect_challenges(&mut headers, &public);
            let expected = challenge(&format!("https://gateway.example{METADATA_PATH}/mcp/crm"));
            assert_eq!(headers[header::WWW_AUTHENTICATE], expected);
        }

        for (resource, is_own) in [
            ("https://crm.example", true),
            ("https://crm.example/mcp/", true),
            (public.as_str(), true),
            ("https://crm.example/m", false),
            ("https://gateway.example/mcp/bank", false),
            ("https://other.example/mcp", false),
        ] {
            let metadata = non_null_fields(json!({"resource": resource, "signed_metadata": "x"}));
            let expected = is_own.then(|| json!({"resource": public.as_str()}));
            assert_eq!(
                rename_resource(metadata, &upstream, &public).ok(),
                expected,
                "{resource}"
            );
        }
    }
}
