//! The parts of a cache key that are not in the request body.

use axum::http::HeaderName;
use axum::http::request::Parts;

use crate::config::{CacheScope, CacheSessions};
use crate::credentials::{parameter_credential, parameters};
use crate::providers::{CREDENTIAL_HEADERS, is_label_header};
use crate::route::ActiveRoute;
use crate::trace::CallerKey;

/// Headers that concern transport, tracing or the client's software. Every other header is part of
/// the key, because a list of those that change a response would miss the next one.
const IGNORED_HEADERS: [&str; 36] = [
    "accept",
    "accept-encoding",
    "amz-sdk-invocation-id",
    "amz-sdk-request",
    "b3",
    "baggage",
    "cache-control",
    "connection",
    "content-length",
    "content-type",
    "expect",
    "forwarded",
    "host",
    "http2-settings",
    "idempotency-key",
    "keep-alive",
    "pragma",
    "request-id",
    "sentry-trace",
    "te",
    "traceparent",
    "tracestate",
    "transfer-encoding",
    "upgrade",
    "user-agent",
    "via",
    "x-amz-content-sha256",
    "x-amz-date",
    "x-amz-security-token",
    "x-amzn-trace-id",
    "x-client-request-id",
    "x-cloud-trace-context",
    "x-correlation-id",
    "x-goog-api-client",
    "x-ms-client-request-id",
    "x-request-id",
];

/// Prefixes of more such headers.
const IGNORED_PREFIXES: [&str; 6] = [
    "sec-fetch-",
    "x-b3-",
    "x-candor-",
    "x-datadog-",
    "x-envoy-",
    "x-stainless-",
];

/// Headers by which a load balancer describes the connection. Unlike `x-forwarded-user` and the
/// like, they identify nobody to the provider.
const PROXY_HEADERS: [&str; 5] = [
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-port",
    "x-forwarded-proto",
    "x-real-ip",
];

/// The methods by which Google's APIs stream, each with its plain form.
const STREAMING_METHODS: [(&str, &str); 2] = [
    (":streamGenerateContent", ":generateContent"),
    (":streamRawPredict", ":rawPredict"),
];

/// The path and the query of a request, without credentials.
#[derive(PartialEq)]
pub(crate) struct Target<'r> {
    pub(crate) path: String,
    query: Vec<&'r str>,
}

impl<'r> Target<'r> {
    pub(crate) fn new(path: &str, request: &'r Parts) -> Self {
        let mut query: Vec<_> = parameters(&request.uri).collect();
        query.retain(|pair| parameter_credential(pair).is_none());
        // The sort is stable, because the order of one name's values can matter.
        query.sort_by_key(|pair| pair.split('=').next());

        let path = path.to_owned();
        Self { path, query }
    }

    /// Returns the target of the same request without a stream. The keys of both then differ only
    /// in their form, so that a revocation finds the other.
    pub(crate) fn without_stream(&self) -> Self {
        let mut path = self.path.clone();
        for (streaming, plain) in STREAMING_METHODS {
            if let Some(model) = self.path.strip_suffix(streaming) {
                path = format!("{model}{plain}");
            }
        }

        let mut query = self.query.clone();
        if path.ends_with(":generateContent") {
            query.retain(|pair| *pair != "alt=sse");
        }
        Self { path, query }
    }
}

/// Encodes the route, the caller, the path, the query and the headers. Calls share a cached
/// response only if these bytes are equal. They include secrets: use only their digest.
pub(crate) fn scope(
    route: &ActiveRoute,
    caller: &CallerKey,
    target: &Target<'_>,
    request: &Parts,
    sessions: CacheSessions,
) -> Vec<u8> {
    let path = target.path.as_str();
    let settings = &route.settings;
    let mut bytes = Vec::with_capacity(256);
    // Length prefixes keep different sequences of parts from encoding to the same bytes.
    let mut add = |label: &str, value: &[u8]| {
        for part in [label.as_bytes(), value] {
            let len = u64::try_from(part.len()).unwrap_or(u64::MAX);
            bytes.extend_from_slice(&len.to_be_bytes());
            bytes.extend_from_slice(part);
        }
    };

    add(":route", settings.name.as_bytes());
    add(":upstream", settings.upstream.as_bytes());
    add(":key", route.key.as_deref().unwrap_or_default().as_bytes());
    add(":path", path.strip_prefix("/v1").unwrap_or(path).as_bytes());
    if settings.cache_scope == CacheScope::Credential {
        add(":caller", caller);
    }

    for pair in &target.query {
        add(":query", pair.as_bytes());
    }

    let mut headers: Vec<_> = request.headers.iter().collect();
    headers.retain(|(name, _)| !is_ignored(name, &settings.cache_ignore_headers));
    if sessions == CacheSessions::Shared {
        headers.retain(|(name, _)| !is_label_header(name.as_str()));
    }
    headers.sort_by_key(|(name, _)| name.as_str());
    for (name, value) in headers {
        add(name.as_str(), value.as_bytes());
    }
    bytes
}

fn is_ignored(name: &HeaderName, configured: &[String]) -> bool {
    let name = name.as_str();
    IGNORED_HEADERS.contains(&name)
        || PROXY_HEADERS.contains(&name)
        || CREDENTIAL_HEADERS.contains(&name)
        || IGNORED_PREFIXES
            .iter()
            .any(|prefix| name.starts_with(prefix))
        || configured
            .iter()
            .any(|other| other.eq_ignore_ascii_case(name))
}
