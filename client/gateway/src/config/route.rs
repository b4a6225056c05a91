//! The settings of one route.

use std::path::PathBuf;
use std::time::Duration;

use axum::http::HeaderName;
use candor_ledger::internal::name_problem;
use candor_records::record::privacy::{PrivacyPolicy, Storage};
use reqwest::Url;
use serde::Deserialize;

use super::semantic::SemanticSettings;
use crate::price::is_provider;

/// One upstream, with its caching and recording policy.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct RouteSettings {
    /// The name used in paths and records.
    pub name: String,
    /// The provider's base URL, such as `https://api.openai.com/v1`.
    pub upstream: String,
    /// A file with the API key to send upstream instead of the caller's own.
    pub key_file: Option<PathBuf>,
    /// The cloud whose credentials in the gateway's environment replace the caller's own.
    pub identity: Option<Cloud>,
    /// The upstream's region, if its host or the request's path does not name it.
    pub region: Option<String>,
    /// The provider whose shipped prices apply where no configured one does, or `none`.
    pub price_list: Option<String>,
    /// The actors that may use this route, in place of `auth.callers`.
    pub callers: Option<Vec<String>>,
    /// The calls that may be served from the cache.
    #[serde(default)]
    pub cache: CacheMode,
    /// The callers that share cached responses.
    #[serde(default)]
    pub cache_scope: CacheScope,
    /// Whether sessions share cached responses, in place of the gateway's setting.
    pub(crate) cache_sessions: Option<CacheSessions>,
    /// More request headers that cannot change a response, and so stay out of the cache key.
    #[serde(default)]
    pub cache_ignore_headers: Vec<String>,
    /// The milliseconds that a cache lookup may take. After them, the call bypasses the cache.
    #[serde(default = "cache_lookup_timeout_ms")]
    pub(crate) cache_lookup_timeout_ms: u32,
    /// The time to live of a cached response, in seconds.
    #[serde(default = "ttl_s")]
    pub ttl_s: u64,
    /// The exact model version, for model names that do not pin one.
    pub model_version: Option<String>,
    /// The checksum of the weights that the upstream serves.
    pub model_checksum: Option<String>,
    /// The hardware that the upstream runs on.
    pub hardware_class: Option<String>,
    /// The class of decisions that this route's calls belong to.
    pub category: Option<String>,
    /// The policy that this route's calls are made under.
    pub policy: Option<String>,
    /// The purpose of this route's calls.
    pub purpose: Option<String>,
    /// The environment of this route's calls, such as `production` or `shadow`.
    pub environment: Option<String>,
    /// The policy for calls that cannot be recorded immediately.
    #[serde(default)]
    pub recording: Recording,
    /// Whether to store requests and responses as encrypted contents.
    #[serde(alias = "keep_contents")]
    pub store_content: Option<bool>,
    /// Whether it stored no contents before an upgrade.
    #[serde(skip)]
    pub(super) is_withheld: bool,
    /// Whether to request token counts for streams that have no `include_usage`.
    #[serde(default = "enabled", alias = "count_streams")]
    pub request_stream_usage: bool,
    /// The seconds that the provider may send nothing, unless the caller announces a longer time.
    #[serde(default = "timeout_s")]
    pub timeout_s: u32,
    /// The seconds between comments on an idle event stream. Zero sends none.
    #[serde(default)]
    pub keep_alive_s: u32,
    /// Whether to cancel the upstream request when the caller disconnects.
    #[serde(default = "enabled")]
    pub cancel_on_disconnect: bool,
    /// The rules for serving the response to a similar prompt. Without them, matching is exact.
    pub semantic: Option<SemanticSettings>,
}

/// A cloud in which the gateway can have a role of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Cloud {
    /// Requests are signed for Amazon Bedrock.
    Aws,
    /// Requests carry a token for Vertex AI.
    Google,
}

/// The calls that may be served from the cache.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CacheMode {
    /// No calls.
    #[default]
    Off,
    /// Embeddings, and calls with temperature 0 or a seed.
    Deterministic,
    /// All calls whose response depends only on the request.
    All,
}

/// The callers of a route that share cached responses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum CacheScope {
    /// Callers with the same credential.
    #[default]
    Credential,
    /// All callers.
    Route,
}

/// Whether calls that differ only in their session or trace ID share cached responses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum CacheSessions {
    /// The IDs are part of the cache key, as an upstream that remembers sessions needs.
    Separate,
    /// The IDs only label a call. One that may be cached does not forward its session's.
    #[default]
    Shared,
}

/// The policy for calls that cannot be recorded immediately.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Recording {
    /// Reject the call without forwarding it.
    #[default]
    Required,
    /// Serve the call, and record it when the ledger is available again.
    BestEffort,
}

impl RouteSettings {
    /// Returns whether requests and responses are stored.
    pub fn stores_content(&self) -> bool {
        self.store_content.unwrap_or(!self.is_withheld)
    }

    pub(crate) fn ttl(&self) -> Duration {
        // The ledger refuses a longer time, and the route would then cache nothing.
        let longest = Duration::from_millis(candor_ledger::entry::Params::RECOMMENDED.ttl_ms_max);
        Duration::from_secs(self.ttl_s).min(longest)
    }

    pub(crate) fn cache_lookup_timeout(&self) -> Duration {
        Duration::from_millis(self.cache_lookup_timeout_ms.into())
    }

    /// Parses the upstream URL. The error does not repeat it, because it may contain a key.
    pub(crate) fn upstream_url(&self) -> Result<Url, String> {
        super::parse_http_url(&self.upstream).ok_or_else(|| {
            format!(
                "route `{}` has an invalid `upstream`: expected an HTTP or HTTPS URL, such as \
                 `https://api.openai.com/v1`",
                self.name
            )
        })
    }

    pub(super) fn validate(&self) -> Result<(), String> {
        let name = &self.name;
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        if name.is_empty() || name.len() > 64 || !name.bytes().all(is_allowed) {
            return Err(format!(
                "invalid route name `{name}`: expected 1 to 64 letters, digits, `-` or `_`"
            ));
        }

        self.upstream_url()?;

        let invalid = |key: &str, value: &str, problem: &str| {
            let value = value.escape_debug();
            Err(format!("route `{name}`: `{key}` `{value}` {problem}"))
        };
        for (key, value) in [
            ("model_checksum", &self.model_checksum),
            ("hardware_class", &self.hardware_class),
            ("category", &self.category),
            ("region", &self.region),
        ] {
            if let Some(value) = value
                && let Some(problem) = name_problem(value)
            {
                return invalid(key, value, &problem);
            }
        }

        for (key, value) in [
            ("policy", &self.policy),
            ("purpose", &self.purpose),
            ("environment", &self.environment),
        ] {
            let Some(text) = value.as_deref() else {
                continue;
            };
            let storage = PrivacyPolicy::default().storage("inference", key, &text.into());
            if text.trim().is_empty() || storage == Storage::Erasable {
                return invalid(key, text, "must be one to six words, without personal data");
            }
        }

        for header in &self.cache_ignore_headers {
            if HeaderName::try_from(header).is_err() {
                return invalid("cache_ignore_headers", header, "is not a header name");
            }
        }

        if self.identity.is_some() && self.key_file.is_some() {
            return Err(format!(
                "route `{name}` has both `identity` and `key_file`: keep one"
            ));
        }
        if let Some(list) = self.price_list.as_deref()
            && list != "none"
            && !is_provider(list)
        {
            return invalid(
                "price_list",
                list,
                "is neither `none` nor a provider of the list",
            );
        }

        if self.timeout_s == 0 {
            return invalid("timeout_s", "0", "must be at least 1");
        }
        if self.cache_lookup_timeout_ms == 0 {
            return invalid("cache_lookup_timeout_ms", "0", "must be at least 1");
        }

        let Some(semantic) = &self.semantic else {
            return Ok(());
        };
        if self.cache == CacheMode::Off {
            return invalid(
                "cache",
                "off",
                "leaves `[routes.semantic]` nothing to serve",
            );
        }

        semantic
            .validate()
            .map_err(|problem| format!("route `{name}`: {problem}"))
    }
}

pub(super) fn enabled() -> bool {
    true
}

fn cache_lookup_timeout_ms() -> u32 {
    2_000
}

fn ttl_s() -> u64 {
    86_400
}

fn timeout_s() -> u32 {
    600
}
