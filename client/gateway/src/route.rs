//! A route at run time: its upstream URL and its key.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::http::HeaderMap;
use percent_encoding::percent_decode_str;
use reqwest::Url;

use crate::config::RouteSettings;
use crate::identity::Identity;
use crate::semantic::Matcher;

/// Path segments with which both a base URL and a provider's client may name the API's root.
const ROOT_SEGMENTS: [&str; 5] = ["api", "openai", "v1alpha", "v1beta", "v1beta1"];

pub(crate) struct ActiveRoute {
    pub(crate) settings: RouteSettings,
    base: Url,
    /// The upstream credential from `key_file`.
    pub(crate) key: Option<String>,
    pub(crate) identity: Option<Identity>,
    /// True while the upstream reports other weights than `model_checksum`.
    has_other_weights: AtomicBool,
    pub(crate) matcher: Option<Arc<Matcher>>,
}

impl ActiveRoute {
    pub(crate) fn open(settings: RouteSettings) -> Result<Self, String> {
        let read = |path: Option<&Path>| match path {
            Some(path) => read_key(path)
                .map(Some)
                .map_err(|error| format!("`{}`: {error}", path.display())),
            None => Ok(None),
        };

        let matcher = settings.semantic.clone().map(|semantic| {
            let key = read(semantic.encoder_key_file.as_deref())?;
            Matcher::new(&settings.name, semantic, settings.ttl(), key).map(Arc::new)
        });
        let base = settings.upstream_url()?;
        let identity = settings.identity.map(|cloud| {
            Identity::open(cloud, region(&settings, &base))
                .map_err(|problem| format!("route `{}`: `identity`: {problem}", settings.name))
        });

        Ok(Self {
            identity: identity.transpose()?,
            base,
            key: read(settings.key_file.as_deref())?,
            matcher: matcher.transpose()?,
            has_other_weights: AtomicBool::new(false),
            settings,
        })
    }

    /// Keeps what the route has learnt before a reload, as far as it still holds.
    pub(crate) fn inherit_state(&mut self, previous: &Self) {
        if self.settings.model_checksum == previous.settings.model_checksum {
            self.has_other_weights = AtomicBool::new(previous.has_other_weights());
        }

        if let Some(matcher) = &mut self.matcher
            && let Some(running) = &previous.matcher
            && matcher.has_same_settings(running)
        {
            *matcher = Arc::clone(running);
        }
    }

    pub(crate) fn host(&self) -> Option<&str> {
        self.base.host_str()
    }

    /// Checks whether the route replaces its callers' credentials with its own.
    pub(crate) fn has_credential(&self) -> bool {
        self.key.is_some() || self.identity.is_some()
    }

    /// Returns the region in which a request to `path` is served, if it is known.
    pub(crate) fn region<'a>(&'a self, path: &'a str) -> Option<&'a str> {
        path.split_once("/locations/")
            .and_then(|(_, rest)| rest.split('/').next())
            .or_else(|| region(&self.settings, &self.base))
    }

    /// Builds the upstream URL of a request. Its host follows from the base URL, so no request can
    /// direct the route's key to another party.
    pub(crate) fn url(&self, path: &str, parameters: &[&str], headers: &HeaderMap) -> Url {
        let base = self.base.path().trim_end_matches('/');
        // `OpenAI`'s base URLs include the version. Those of Anthropic and Gemini do not.
        let provider_headers = ["anthropic-version", "x-goog-api-key"];
        let keeps_version = base.is_empty()
            && (path.contains(':')
                || path.contains("/interactions")
                || provider_headers
                    .iter()
                    .any(|name| headers.contains_key(*name)));
        let path = if keeps_version {
            path
        } else {
            without_segments(path, "/v1").unwrap_or(path)
        };

        let mut url = self
            .control_plane_url(path)
            .unwrap_or_else(|| self.base.clone());
        url.set_path(&format!("{base}{}", without_overlap(base, path)));

        // A request's parameter overrides the base URL's of the same name.
        let parameter_name = |pair: &str| pair.split('=').next().map(str::to_owned);
        let base_parameters = self
            .base
            .query()
            .into_iter()
            .flat_map(|query| query.split('&'))
            .filter(|pair| {
                !parameters
                    .iter()
                    .any(|other| parameter_name(other) == parameter_name(pair))
            });
        let query = base_parameters
            .chain(parameters.iter().copied())
            .collect::<Vec<_>>()
            .join("&");
        url.set_query(Some(query.as_str()).filter(|query| !query.is_empty()));
        url
    }

    /// Bedrock describes inference profiles on another host than it runs them, and clients that are
    /// given one endpoint send both requests to it.
    fn control_plane_url(&self, path: &str) -> Option<Url> {
        let rest = self.host()?.strip_prefix("bedrock-runtime")?;
        if !path.starts_with("/inference-profiles/") || !rest.ends_with(".amazonaws.com") {
            return None;
        }

        let mut url = self.base.clone();
        url.set_host(Some(&format!("bedrock{rest}"))).ok()?;
        Some(url)
    }

    /// Compares the checksum that a response reports with the route's, and returns it if it differs.
    pub(crate) fn check_weights(&self, system_fingerprint: Option<&str>) -> Option<String> {
        let expected = self.settings.model_checksum.as_deref()?;
        let reported = checksum_hex(system_fingerprint?)?;
        let differs = checksum_hex(expected).is_none_or(|hex| !hex.eq_ignore_ascii_case(reported));

        let differed_before = self.has_other_weights.swap(differs, Ordering::Relaxed);
        if differs && !differed_before {
            let route = &self.settings.name;
            tracing::warn!(
                route,
                expected,
                reported,
                "the upstream reports other weights; bypassing the cache"
            );
        }
        differs.then(|| format!("sha256:{reported}"))
    }

    pub(crate) fn has_other_weights(&self) -> bool {
        self.has_other_weights.load(Ordering::Relaxed)
    }
}

/// Returns the configured region, or that of a host such as `bedrock-runtime.REGION.amazonaws.com`.
fn region<'a>(settings: &'a RouteSettings, base: &'a Url) -> Option<&'a str> {
    let labels = base.host_str()?.split('.');
    let mut after_service = labels.skip_while(|label| !label.starts_with("bedrock-"));
    settings.region.as_deref().or_else(|| after_service.nth(1))
}

/// Checks whether a request is meant for one of the gateway's own endpoints, however its sender has
/// joined it to a base URL. Such a request holds prompts that are not for the provider.
pub(crate) fn is_own_path(path: &str) -> bool {
    let decoded = percent_decode_str(path).decode_utf8_lossy().to_lowercase();
    let segments: Vec<_> = decoded
        .split('/')
        .filter(|segment| !segment.is_empty())
        .collect();
    let is_signal = |name: &str| matches!(name, "logs" | "metrics" | "profiles" | "traces");
    match segments.as_slice() {
        [.., "v1" | "v1development", last] | [last] if is_signal(last) => true,
        [.., "ingest", "litellm" | "records"] | ["v1", "ingest", ..] | ["mcp", ..] => true,
        segments => segments
            .iter()
            .any(|segment| segment.starts_with("opentelemetry.")),
    }
}

/// Checks that no server can resolve `path` to something above the base path.
pub(crate) fn stays_below_base(path: &str) -> bool {
    let decoded = percent_decode_str(path).decode_utf8_lossy();
    // Some servers ignore what follows a `;` in a segment.
    let is_dots = |segment: &str| matches!(segment.split(';').next(), Some("." | ".."));
    path.is_empty()
        || (path.starts_with('/') && !decoded.contains('\\') && !decoded.split('/').any(is_dots))
}

/// Removes a prefix that consists of complete segments.
fn without_segments<'p>(path: &'p str, prefix: &str) -> Option<&'p str> {
    let rest = path.strip_prefix(prefix)?;
    (rest.is_empty() || rest.starts_with('/')).then_some(rest)
}

/// Removes the start of `path` if the base path ends with it, as `/v1beta` may.
fn without_overlap<'p>(base: &str, path: &'p str) -> &'p str {
    let suffixes = base
        .match_indices('/')
        .filter_map(|(start, _)| base.get(start..));
    let is_root = |suffix: &&str| {
        suffix
            .split('/')
            .nth(1)
            .is_some_and(|first| ROOT_SEGMENTS.contains(&first))
    };
    suffixes
        .filter(is_root)
        .find_map(|suffix| without_segments(path, suffix))
        .unwrap_or(path)
}

/// Returns the hex digits of a SHA-256 checksum, or `None` for any other text.
fn checksum_hex(text: &str) -> Option<&str> {
    const SHA256_HEX_LEN: usize = 64;

    let hex = text.strip_prefix("sha256:").unwrap_or(text);
    let is_sha256 = hex.len() == SHA256_HEX_LEN && hex.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_sha256.then_some(hex)
}

pub(crate) fn read_key(path: &Path) -> io::Result<String> {
    let text = candor_ledger::text::read(&std::fs::read(path)?).map_err(io::Error::other)?;
    let key = text.trim();

    if key.is_empty()
        || !key
            .bytes()
            .all(|byte| byte == b' ' || byte.is_ascii_graphic())
    {
        return Err(io::Error::other(
            "expected one line with the API key, in ASCII",
        ));
    }
    Ok(key.to_owned())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;
    use crate::config::{CacheMode, Settings};

    #[test]
    fn the_gateways_own_paths_are_recognised_under_any_base_url() {
        for path in [
            "/v1/logs/",
            "/v1/v1/traces",
            "/otlp/V1/%6Cogs",
            "/metrics",
            "/v1/ingest/other",
            "/opentelemetry.proto.collector.logs.v1.LogsService/Export",
        ] {
            assert!(is_own_path(path), "{path}");
        }
        assert!(!is_own_path("/v1/traces/ingest") && !is_own_path("/v1/files/logs"));
    }

    #[test]
    fn only_an_inference_profile_is_read_from_bedrocks_control_plane() {
        let runtime = "bedrock-runtime.eu-west-1.amazonaws.com";
        for (host, path, expected) in [
            (
                runtime,
                "/inference-profiles/p",
                "bedrock.eu-west-1.amazonaws.com",
            ),
            (runtime, "/model/p/converse", runtime),
            (
                "bedrock-runtime.example",
                "/inference-profiles/p",
                "bedrock-runtime.example",
            ),
        ] {
            let mut settings = Settings::for_upstream(&format!("https://{host}"), CacheMode::Off);
            let route = ActiveRoute::open(settings.routes.remove(0)).unwrap();
            assert_eq!(
                route.url(path, &[], &HeaderMap::new()).host_str(),
                Some(expected)
            );
        }
    }

    #[test]
    fn a_path_is_joined_below_the_upstream_and_never_changes_its_host() {
        for (upstream, path, expected) in [
            ("https://a.example/v1/", "/v1/models", "/v1/models?q=1"),
            ("https://a.example/v1", "/models", "/v1/models?q=1"),
            ("https://a.example", "/v1/models", "/models?q=1"),
            (
                "https://a.example",
                "/v1/interactions",
                "/v1/interactions?q=1",
            ),
            ("https://a.example", "/v1beta/models", "/v1beta/models?q=1"),
            (
                "https://a.example",
                "/v1.b.example/x",
                "/v1.b.example/x?q=1",
            ),
            (
                "https://a.example",
                "/v1@b.example/x",
                "/v1@b.example/x?q=1",
            ),
            ("https://a.example", "//b.example/x", "//b.example/x?q=1"),
            (
                "https://a.example",
                "/v1/models/m:predict",
                "/v1/models/m:predict?q=1",
            ),
            (
                "https://a.example/v1beta",
                "/v1beta/models",
                "/v1beta/models?q=1",
            ),
            (
                "https://a.example/openai/v1",
                "/openai/v1/x",
                "/openai/v1/x?q=1",
            ),
            (
                "https://a.example/d/chat?v=2&q=0",
                "/v1/chat/x",
                "/d/chat/chat/x?v=2&q=1",
            ),
        ] {
            let mut settings = Settings::for_upstream(upstream, CacheMode::Off);
            let route = ActiveRoute::open(settings.routes.remove(0)).unwrap();
            let url = route.url(path, &["q=1"], &HeaderMap::new());
            assert_eq!(url.as_str(), format!("https://a.example{expected}"));
        }

        for path in [
            "/v1/../admin",
            "/v1/%2e%2E/admin",
            "/v1/..%2fadmin",
            "/v1/..;/a",
            "/v1\\a",
            "*",
        ] {
            assert!(!stays_below_base(path), "{path}");
        }
        assert!(stays_below_base("/v1/models/meta%2Fllama-3.1..x"));
    }
}
