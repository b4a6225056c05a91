//! The gateway's configuration file.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use candor_client::internal::{FileKind, parse_config};
use reqwest::Url;
use serde::Deserialize;

use crate::price::PriceRule;

pub(crate) mod mcp;
mod route;
mod semantic;
pub(crate) mod upgrade;

pub use mcp::McpSettings;
pub(crate) use route::CacheSessions;
pub use route::{CacheMode, CacheScope, Cloud, Recording, RouteSettings};
pub use semantic::{SemanticMode, SemanticSettings};

/// An example configuration that documents every key and its default.
pub const EXAMPLE: &str = include_str!("example.toml");

/// The configuration of a gateway. Unknown keys are rejected.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Settings {
    /// The version of the format. A file that has it relies on today's defaults.
    version: Option<u64>,
    /// Whether something shows that the settings are older than those defaults.
    #[serde(skip)]
    pub predates_defaults: bool,
    /// What an upgrade has left as it was, until the operator chooses.
    #[serde(skip)]
    kept: upgrade::Kept,
    /// The address and port to listen on. Any address but loopback needs `tls` and `auth`.
    #[serde(default = "listen")]
    pub listen: SocketAddr,
    /// The journal directory. Only one gateway at a time can use it.
    #[serde(default = "folder")]
    pub folder: PathBuf,
    /// The cluster's `client.toml`. Defaults to `$CANDOR_CONFIG`, then `.candor-dev/client.toml`.
    pub client: Option<PathBuf>,
    /// The maximum size of a request body, in bytes. Parsing one may take eight times this, and at
    /// least 256 MiB.
    #[serde(default = "max_body_bytes", alias = "body_bytes")]
    pub max_body_bytes: usize,
    /// The maximum total size of a request's headers, in bytes.
    #[serde(default = "max_header_bytes", alias = "header_bytes")]
    pub max_header_bytes: usize,
    /// The maximum number of concurrent calls. Further calls are rejected.
    #[serde(default = "max_in_flight", alias = "open_calls")]
    pub max_in_flight: usize,
    /// The maximum total size of the request bodies in memory. Further calls are rejected. Parsing
    /// them may take twice as much, and calls below 1 MiB have an eighth more of both.
    #[serde(default = "max_buffered_bytes")]
    pub max_buffered_bytes: usize,
    /// The maximum size of the journal. Once it is reached, calls are rejected.
    #[serde(default = "max_journal_bytes")]
    pub max_journal_bytes: u64,
    /// Whether to store ingested prompts and responses as encrypted contents.
    #[serde(alias = "keep_told")]
    pub store_ingested_content: Option<bool>,
    /// Whether a route that stores contents also stores the vectors of embeddings.
    #[serde(default)]
    pub(crate) store_embeddings: bool,
    /// Whether to reject requests whose `Host` is not loopback, unless callers are authenticated.
    #[serde(default = "route::enabled")]
    pub(crate) check_host: bool,
    /// Whether sessions share cached responses, on routes without a setting of their own.
    cache_sessions: Option<CacheSessions>,
    /// The server certificate. Without one, the gateway speaks plain HTTP.
    pub tls: Option<TlsSettings>,
    /// The actors that may use the gateway. Without this table, callers are not authenticated.
    pub auth: Option<AuthSettings>,
    /// Token prices. The first entry that matches a model name applies.
    #[serde(default)]
    pub(crate) prices: Vec<PriceRule>,
    /// The upstreams. Each is served at `/r/NAME/v1`, and the first also at `/v1`.
    #[serde(default)]
    pub routes: Vec<RouteSettings>,
    /// The MCP servers. Each is served at `/mcp/NAME`.
    #[serde(default)]
    pub mcp: Vec<McpSettings>,
}

/// The PEM files of the gateway's server certificate.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct TlsSettings {
    /// The certificate, followed by any intermediate certificates.
    pub certificate: PathBuf,
    /// The private key.
    pub key: PathBuf,
}

/// The actors that may use each part of the gateway. A trailing `*` matches any suffix.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct AuthSettings {
    /// The actors that may call models, on routes without a list of their own.
    #[serde(default)]
    pub callers: Vec<String>,
    /// The actors that may use the ingestion endpoints.
    #[serde(default)]
    pub ingesters: Vec<String>,
    /// The actors that may use the JSON API, each with the rights of its own token.
    #[serde(default)]
    pub api_callers: Vec<String>,
    /// The actors that may read `/metrics`.
    #[serde(default)]
    pub monitors: Vec<String>,
    /// The seconds for which a token stays accepted while the cluster cannot confirm it.
    #[serde(default = "grace_s")]
    pub grace_s: u64,
}

/// A configuration file that is unreadable or invalid.
#[derive(Debug, thiserror::Error)]
#[error("`{}`: {problem}", path.display())]
pub struct ConfigError {
    /// The path of the file.
    pub path: PathBuf,
    /// The description of the error, with its location.
    pub problem: String,
}

impl Settings {
    /// Reads and validates a file. Relative paths in it are resolved against its directory.
    ///
    /// # Errors
    /// Returns a [`ConfigError`] that names the invalid key.
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        let parse = || -> Result<Self, Box<dyn std::error::Error>> {
            let text = candor_ledger::text::read(&std::fs::read(path)?)?;
            Ok(Self::parse(&text)?)
        };
        let mut settings = parse().map_err(|error| invalid_file(path)(error.to_string()))?;

        let resolve = resolver(path);
        resolve(&mut settings.folder);
        settings.client.iter_mut().for_each(&resolve);
        for route in &mut settings.routes {
            route.key_file.iter_mut().for_each(&resolve);
            if let Some(semantic) = &mut route.semantic {
                semantic.encoder_key_file.iter_mut().for_each(&resolve);
            }
        }
        for server in &mut settings.mcp {
            server.key_file.iter_mut().for_each(&resolve);
        }
        if let Some(tls) = &mut settings.tls {
            resolve(&mut tls.certificate);
            resolve(&mut tls.key);
        }

        settings.validate().map_err(invalid_file(path))?;
        Ok(settings)
    }

    /// Parses the text of a file, without validating it.
    ///
    /// # Errors
    /// The parser's error names the line.
    pub fn parse(text: &str) -> Result<Self, toml::de::Error> {
        let parsed = parse_config(FileKind::Gateway, text)?;
        Ok(Self {
            predates_defaults: parsed.has_retired_keys,
            ..parsed.settings
        })
    }

    /// Creates a default configuration with a single route.
    pub fn for_upstream(upstream: &str, cache: CacheMode) -> Self {
        let route = serde_json::json!({ "name": "default", "upstream": upstream });
        let mut settings: Self = serde_json::from_value(serde_json::json!({ "routes": [route] }))
            .expect("invariant: every other key has a default");
        for route in &mut settings.routes {
            route.cache = cache;
        }
        settings
    }

    /// States that sessions share a route's cached responses, unless a setting says otherwise. An
    /// upgrade then has nothing to keep there.
    pub fn share_sessions(&mut self, route: &str) {
        let sessions = self.cache_sessions.unwrap_or_default();
        for route in self.routes.iter_mut().filter(|other| other.name == route) {
            route.cache_sessions.get_or_insert(sessions);
        }
    }

    /// Applies `--store-content`. It turns every source off, but only the routes on.
    pub fn override_contents(&mut self, are_stored: bool) {
        for route in &mut self.routes {
            route.store_content = Some(are_stored);
        }
        if !are_stored {
            self.store_ingested_content = Some(false);
            for server in &mut self.mcp {
                server.store_content = Some(false);
            }
        }
    }

    pub(crate) fn cache_sessions(&self, route: &RouteSettings) -> CacheSessions {
        match route.cache_sessions.or(self.cache_sessions) {
            Some(stated) => stated,
            None if self.kept.separates_sessions(&route.name) => CacheSessions::Separate,
            None => CacheSessions::default(),
        }
    }

    /// Returns whether the prompts and responses of telemetry are stored.
    pub fn stores_ingested_content(&self) -> bool {
        self.store_ingested_content
            .unwrap_or(!self.kept.withholds_telemetry())
    }

    /// Describes every setting in force, apart from those that say where the gateway runs, whom it
    /// serves and what it calls. The first route stands for all.
    pub fn behaviour(&self) -> String {
        let mut route = self.routes.first().cloned();
        if let Some(route) = &mut route {
            route.store_content = Some(route.stores_content());
            route.cache_sessions = Some(self.cache_sessions(route));
            route.name.clear();
            route.upstream.clear();
            route.key_file = None;
        }

        let settings = Self {
            version: None,
            predates_defaults: false,
            kept: upgrade::Kept::default(),
            listen: listen(),
            folder: folder(),
            client: None,
            tls: None,
            auth: None,
            store_ingested_content: Some(self.stores_ingested_content()),
            cache_sessions: Some(self.cache_sessions.unwrap_or_default()),
            routes: Vec::from_iter(route),
            mcp: Vec::new(),
            ..self.clone()
        };
        format!("{settings:?}")
    }

    /// Checks the listening address, the limits and the routes.
    ///
    /// # Errors
    /// Returns a message that names the invalid value and says what is expected.
    pub fn validate(&self) -> Result<(), String> {
        if !self.listen.ip().is_loopback() && (self.tls.is_none() || self.auth.is_none()) {
            return Err(format!(
                "invalid `listen` address `{}`: to listen beyond loopback, the gateway needs a \
                 certificate in `[tls]` and the permitted callers in `[auth]`",
                self.listen
            ));
        }
        if self.max_in_flight > MAX_IN_FLIGHT_LIMIT {
            return Err(format!(
                "invalid `max_in_flight` {}: expected at most {MAX_IN_FLIGHT_LIMIT}",
                self.max_in_flight
            ));
        }

        mcp::validate(&self.mcp, self.auth.is_some())?;
        for (index, route) in self.routes.iter().enumerate() {
            route.validate()?;
            let name = &route.name;
            if self
                .routes
                .iter()
                .take(index)
                .any(|other| other.name == *name)
            {
                return Err(format!("duplicate route name `{name}`"));
            }

            if let Some(semantic) = &route.semantic
                && let Some(judge) = &semantic.judge_route
                && self.routes.iter().all(|other| other.name != *judge)
            {
                return Err(format!(
                    "route `{name}`: `judge_route` `{judge}` is not one of the `routes`"
                ));
            }

            if route.callers.is_some() && self.auth.is_none() {
                return Err(format!(
                    "route `{name}` lists `callers`, but they are not authenticated: add an \
                     `[auth]` table"
                ));
            }
        }
        Ok(())
    }
}

/// The most permits that a semaphore can hold.
const MAX_IN_FLIGHT_LIMIT: usize = tokio::sync::Semaphore::MAX_PERMITS;

/// Parses a URL whose scheme is `http` or `https`.
fn parse_http_url(text: &str) -> Option<Url> {
    Url::parse(text)
        .ok()
        .filter(|url| matches!(url.scheme(), "http" | "https"))
}

/// Returns a function that turns a problem into an error about this file.
fn invalid_file(path: &Path) -> impl FnOnce(String) -> ConfigError {
    let path = path.to_owned();
    |problem| ConfigError { path, problem }
}

/// Returns a function that resolves a path against the directory of `file`.
fn resolver(file: &Path) -> impl Fn(&mut PathBuf) {
    let directory = file.parent().unwrap_or(Path::new(""));
    |path| *path = directory.join(&path)
}

fn listen() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 7480))
}

fn folder() -> PathBuf {
    PathBuf::from("gateway")
}

fn max_body_bytes() -> usize {
    32 << 20
}

fn max_header_bytes() -> usize {
    64 << 10
}

fn max_in_flight() -> usize {
    1_024
}

fn max_buffered_bytes() -> usize {
    128 << 20
}

fn max_journal_bytes() -> u64 {
    candor_journal::JournalOptions::DEFAULT_MAX_BYTES
}

pub(crate) fn grace_s() -> u64 {
    900
}

#[cfg(test)]
pub(crate) mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;

    /// The former and the current name of each renamed key.
    pub(crate) const RENAMED_KEYS: [(&str, &str); 6] = [
        ("body_bytes", "max_body_bytes"),
        ("header_bytes", "max_header_bytes"),
        ("open_calls", "max_in_flight"),
        ("keep_told", "store_ingested_content"),
        ("keep_contents", "store_content"),
        ("count_streams", "request_stream_usage"),
    ];

    const MINIMAL: &str =
        "[[routes]]\nname = \"openai\"\nupstream = \"https://api.openai.com/v1\"\n";

    fn describe(text: &str) -> String {
        Settings::parse(text).unwrap().behaviour()
    }

    #[test]
    fn the_example_shows_every_key_with_its_default() {
        let defaults = EXAMPLE.lines().map(|line| {
            let default = line.strip_prefix('#');
            default
                .filter(|rest| !rest.starts_with(' '))
                .unwrap_or(line)
        });
        let example = describe(&defaults.collect::<Vec<_>>().join("\n"));
        assert_eq!(example, describe(MINIMAL));

        let words = example.split([' ', '{']);
        let keys = words.filter_map(|word| word.strip_suffix(':'));
        let of_upgrade = ["predates_defaults", "kept", "sources", "is_withheld"];
        for key in keys.filter(|key| !of_upgrade.contains(key)) {
            let forms = [format!("{key} = "), format!("{key}]")];
            assert!(forms.iter().any(|form| EXAMPLE.contains(form)), "{key}");
        }
    }

    #[test]
    fn renamed_and_retired_keys_give_the_same_settings_and_an_error_keeps_its_line() {
        let old = "body_bytes = 1\nheader_bytes = 2\nopen_calls = 3\nkeep_told = true\n\
                   [[routes]]\nname = \"a\"\nupstream = \"http://127.0.0.1:1\"\n\
                   keep_contents = true\ncount_streams = false\n\
                   [[prices]]\nmodel = \"m\"\ninput = 1\noutput = 2";
        let mut new = old.to_owned();
        for (old_key, new_key) in RENAMED_KEYS {
            assert!(old.contains(old_key), "{old_key}");
            new = new.replace(old_key, new_key);
        }

        assert_eq!(describe(old), describe(&new));

        let retired = "number_records = false\ncache_classifiers = true\n";
        assert_eq!(describe(&format!("{retired}{new}")), describe(&new));
        for (line, expected) in [("numbr = 1", "line 3"), ("version = 3", "only version 2")] {
            let error = Settings::parse(&format!("{retired}{line}")).unwrap_err();
            assert!(error.to_string().contains(expected), "{error}");
        }
    }

    #[test]
    fn the_cache_lookup_timeout_is_two_seconds_unless_set_and_is_never_zero() {
        let timeout_ms = |line: &str| -> Result<u128, String> {
            let settings: Settings = toml::from_str(&format!("{MINIMAL}{line}")).unwrap();
            settings.validate()?;
            let route = settings.routes.first().unwrap();
            Ok(route.cache_lookup_timeout().as_millis())
        };

        assert_eq!(timeout_ms(""), Ok(2_000));
        assert_eq!(timeout_ms("cache_lookup_timeout_ms = 1"), Ok(1));
        assert_eq!(
            timeout_ms("cache_lookup_timeout_ms = 0").unwrap_err(),
            "route `openai`: `cache_lookup_timeout_ms` `0` must be at least 1"
        );
    }

    #[test]
    fn only_a_gateway_with_tls_and_authentication_listens_on_the_network() {
        let validate = |tables: &str| {
            let text = format!("listen = \"0.0.0.0:7480\"\n{MINIMAL}{tables}");
            toml::from_str::<Settings>(&text).unwrap().validate()
        };
        let tls = "[tls]\ncertificate = \"c\"\nkey = \"k\"\n";
        let auth = "[auth]\n";
        for tables in ["", tls, auth] {
            assert!(validate(tables).unwrap_err().contains("beyond loopback"));
        }
        assert_eq!(validate(&[tls, auth].concat()), Ok(()));
    }
}
