//! The configuration types of earlier releases. Programs build them with struct literals, so they
//! cannot get new fields.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use serde::Deserialize;

use super::route::{cache_lookup_timeout_ms, enabled, timeout_s, ttl_s};
use super::{
    CacheMode, CacheScope, ConfigError, Recording, RouteSettings, Settings, folder, invalid_file,
    listen, max_body_bytes, max_buffered_bytes, max_header_bytes, max_in_flight, max_journal_bytes,
    parse, resolver,
};
use crate::price::ModelPrice;

/// A subset of [`Settings`], which converts into it. Files with other keys are rejected.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// The loopback address and port to listen on.
    #[serde(default = "listen")]
    pub listen: SocketAddr,
    /// The journal directory. Only one gateway at a time can use it.
    #[serde(default = "folder")]
    pub folder: PathBuf,
    /// The cluster's `client.toml`. Defaults to `$CANDOR_CONFIG`, then `.candor-dev/client.toml`.
    pub client: Option<PathBuf>,
    /// The maximum size of a request body, in bytes.
    #[serde(
        default = "max_body_bytes",
        rename = "max_body_bytes",
        alias = "body_bytes"
    )]
    pub body_bytes: usize,
    /// The maximum total size of a request's headers, in bytes.
    #[serde(
        default = "max_header_bytes",
        rename = "max_header_bytes",
        alias = "header_bytes"
    )]
    pub header_bytes: usize,
    /// The maximum number of concurrent calls. Further calls are rejected.
    #[serde(
        default = "max_in_flight",
        rename = "max_in_flight",
        alias = "open_calls"
    )]
    pub open_calls: usize,
    /// Whether to store ingested prompts and responses as encrypted contents.
    #[serde(default, rename = "store_ingested_content", alias = "keep_told")]
    pub keep_told: bool,
    /// Token prices. The first entry that matches a model name applies.
    #[serde(default)]
    pub prices: Vec<ModelPrice>,
    /// The upstreams. Each is served at `/r/NAME/v1`, and the first also at `/v1`.
    pub routes: Vec<Route>,
}

/// A subset of [`RouteSettings`], which converts into it.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Route {
    /// The name used in paths and records.
    pub name: String,
    /// The provider's base URL, such as `https://api.openai.com/v1`.
    pub upstream: String,
    /// A file with the API key to send upstream instead of the caller's own.
    pub key_file: Option<PathBuf>,
    /// The calls that may be served from the cache.
    #[serde(default)]
    pub cache: CacheMode,
    /// The time to live of a cached response, in seconds.
    #[serde(default = "ttl_s")]
    pub ttl_s: u64,
    /// The exact model version, for model names that do not pin one.
    pub model_version: Option<String>,
    /// The policy for calls that cannot be recorded immediately.
    #[serde(default)]
    pub recording: Recording,
    /// Whether to store requests and responses as encrypted contents.
    #[serde(default, rename = "store_content", alias = "keep_contents")]
    pub keep_contents: bool,
    /// Whether to request token counts for streams that have no `include_usage`. The caller does
    /// not receive the extra event. Some older servers reject the option.
    #[serde(
        default = "enabled",
        rename = "request_stream_usage",
        alias = "count_streams"
    )]
    pub count_streams: bool,
}

impl Config {
    /// Reads and validates a file. Relative paths in it are resolved against its directory.
    ///
    /// # Errors
    /// Returns a [`ConfigError`] that names the invalid key.
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        let mut config: Self = parse(path)?;

        let resolve = resolver(path);
        resolve(&mut config.folder);
        config.client.iter_mut().for_each(&resolve);
        for route in &mut config.routes {
            route.key_file.iter_mut().for_each(&resolve);
        }

        config.validate().map_err(invalid_file(path))?;
        Ok(config)
    }

    /// Creates a default configuration with a single route.
    pub fn for_upstream(upstream: String, cache: CacheMode) -> Self {
        Self {
            listen: listen(),
            folder: folder(),
            client: None,
            body_bytes: max_body_bytes(),
            header_bytes: max_header_bytes(),
            open_calls: max_in_flight(),
            keep_told: false,
            prices: Vec::new(),
            routes: vec![Route {
                name: "default".to_owned(),
                upstream,
                key_file: None,
                cache,
                ttl_s: ttl_s(),
                model_version: None,
                recording: Recording::default(),
                keep_contents: false,
                count_streams: true,
            }],
        }
    }

    /// Runs [`Settings::validate`].
    ///
    /// # Errors
    /// Returns a message that names the invalid value and says what is expected.
    pub fn validate(&self) -> Result<(), String> {
        Settings::from(self.clone()).validate()
    }
}

impl From<Config> for Settings {
    fn from(config: Config) -> Self {
        Self {
            listen: config.listen,
            folder: config.folder,
            client: config.client,
            max_body_bytes: config.body_bytes,
            max_header_bytes: config.header_bytes,
            max_in_flight: config.open_calls,
            max_buffered_bytes: max_buffered_bytes(),
            max_journal_bytes: max_journal_bytes(),
            store_ingested_content: config.keep_told,
            store_embeddings: true,
            record_parameters: false,
            ingest_lines_as_calls: false,
            cache_classifiers: false,
            number_records: false,
            check_host: false,
            cache_sessions: None,
            tls: None,
            auth: None,
            prices: config.prices.into_iter().map(Into::into).collect(),
            routes: config.routes.into_iter().map(Into::into).collect(),
            mcp: Vec::new(),
        }
    }
}

impl From<Route> for RouteSettings {
    fn from(route: Route) -> Self {
        Self {
            name: route.name,
            upstream: route.upstream,
            key_file: route.key_file,
            identity: None,
            region: None,
            price_list: None,
            callers: None,
            cache: route.cache,
            cache_scope: CacheScope::default(),
            cache_sessions: None,
            cache_ignore_headers: Vec::new(),
            cache_lookup_timeout_ms: cache_lookup_timeout_ms(),
            ttl_s: route.ttl_s,
            model_version: route.model_version,
            model_checksum: None,
            hardware_class: None,
            category: None,
            policy: None,
            purpose: None,
            environment: None,
            recording: route.recording,
            store_content: route.keep_contents,
            request_stream_usage: route.count_streams,
            timeout_s: timeout_s(),
            keep_alive_s: 0,
            cancel_on_disconnect: true,
            semantic: None,
        }
    }
}
