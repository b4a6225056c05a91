//! The gateway's configuration file.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Deserialize;

use crate::price::ModelPrice;

/// An example configuration that documents every key and its default.
pub const EXAMPLE: &str = include_str!("example.toml");

/// The configuration of a gateway. Unknown keys are rejected.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// The loopback address and port to listen on. Remote callers need an authenticating proxy.
    #[serde(default = "listen")]
    pub listen: SocketAddr,
    /// The journal directory. Only one gateway at a time can use it.
    #[serde(default = "folder")]
    pub folder: PathBuf,
    /// The cluster's `client.toml`. Defaults to `$CANDOR_CONFIG`, then `.candor-dev/client.toml`.
    pub client: Option<PathBuf>,
    /// The maximum size of a request body, in bytes.
    #[serde(
        default = "body_bytes",
        rename = "max_body_bytes",
        alias = "body_bytes"
    )]
    pub body_bytes: usize,
    /// The maximum total size of a request's headers, in bytes.
    #[serde(
        default = "header_bytes",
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

/// One upstream, with its caching and recording policy.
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
    /// Whether to request token counts for streams that have no `stream_options`. The caller does
    /// not receive the extra event. Some older servers reject the option.
    #[serde(
        default = "enabled",
        rename = "request_stream_usage",
        alias = "count_streams"
    )]
    pub count_streams: bool,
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

/// A configuration file that is unreadable or invalid.
#[derive(Debug, thiserror::Error)]
#[error("`{}`: {problem}", path.display())]
pub struct ConfigError {
    /// The path of the file.
    pub path: PathBuf,
    /// The description of the error, with its location.
    pub problem: String,
}

impl Config {
    /// Reads and validates a file. Relative paths in it are resolved against its directory.
    ///
    /// # Errors
    /// Returns a [`ConfigError`] that names the invalid key.
    pub fn read(path: &Path) -> Result<Self, ConfigError> {
        let invalid = |problem: String| ConfigError {
            path: path.to_owned(),
            problem,
        };
        let mut config = parse(path).map_err(|error| invalid(error.to_string()))?;
        let folder = path.parent().unwrap_or(Path::new(""));
        config.folder = folder.join(&config.folder);
        config.client = config.client.map(|name| folder.join(name));
        for route in &mut config.routes {
            route.key_file = route.key_file.take().map(|name| folder.join(name));
        }
        config.validate().map_err(invalid)?;
        Ok(config)
    }

    /// Creates a default configuration with a single route.
    pub fn for_upstream(upstream: String, cache: CacheMode) -> Self {
        Self {
            listen: listen(),
            folder: folder(),
            client: None,
            body_bytes: body_bytes(),
            header_bytes: header_bytes(),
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

    /// Checks the listening address and the routes.
    ///
    /// # Errors
    /// Returns a message that names the invalid value and says what is expected.
    pub fn validate(&self) -> Result<(), String> {
        if !self.listen.ip().is_loopback() {
            return Err(format!(
                "invalid `listen` address `{}`: the gateway does not authenticate callers, \
                     so it listens only on loopback, such as 127.0.0.1; put an authenticating \
                     proxy in front of it for remote callers",
                self.listen
            ));
        }
        if self.routes.is_empty() {
            return Err(
                "`routes` is empty: add at least one route with a `name` and an `upstream`"
                    .to_owned(),
            );
        }
        for (index, route) in self.routes.iter().enumerate() {
            let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
            let name = &route.name;
            if name.is_empty() || name.len() > 64 || !name.bytes().all(is_allowed) {
                return Err(format!(
                    "invalid route name `{name}`: expected 1 to 64 letters, digits, `-` or `_`"
                ));
            }
            if self
                .routes
                .iter()
                .take(index)
                .any(|other| other.name == *name)
            {
                return Err(format!("duplicate route name `{name}`"));
            }
            let url = reqwest::Url::parse(&route.upstream);
            if !url.is_ok_and(|url| ["http", "https"].contains(&url.scheme())) {
                let example = "https://api.openai.com/v1";
                return Err(format!(
                    "route `{name}` has an invalid `upstream`: expected an HTTP or HTTPS \
                         URL, such as `{example}`"
                ));
            }
        }
        Ok(())
    }
}

impl Route {
    pub(crate) fn ttl(&self) -> Duration {
        Duration::from_secs(self.ttl_s)
    }
}

fn parse(path: &Path) -> Result<Config, Box<dyn std::error::Error>> {
    let text = candor_ledger::text::read(&std::fs::read(path)?)?;
    Ok(toml::from_str(&text)?)
}

fn listen() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 7480))
}

fn folder() -> PathBuf {
    PathBuf::from("gateway")
}

fn body_bytes() -> usize {
    32 << 20
}

fn header_bytes() -> usize {
    64 << 10
}

fn max_in_flight() -> usize {
    1_024
}

fn enabled() -> bool {
    true
}

fn ttl_s() -> u64 {
    86_400
}

#[cfg(test)]
pub(crate) mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;

    /// The former name of each renamed key, which is also the name of its field, and the new name.
    pub(crate) const RENAMED_KEYS: [(&str, &str); 6] = [
        ("body_bytes", "max_body_bytes"),
        ("header_bytes", "max_header_bytes"),
        ("open_calls", "max_in_flight"),
        ("keep_told", "store_ingested_content"),
        ("keep_contents", "store_content"),
        ("count_streams", "request_stream_usage"),
    ];

    fn describe(text: &str) -> String {
        format!("{:?}", toml::from_str::<Config>(text).unwrap())
    }

    #[test]
    fn the_example_shows_every_key_with_its_default() {
        let minimal = "[[routes]]\nname = \"openai\"\nupstream = \"https://api.openai.com/v1\"";
        let example = describe(EXAMPLE);
        assert_eq!(example, describe(minimal));
        let fields = example
            .split([' ', '{'])
            .filter_map(|word| word.strip_suffix(':'));
        for field in fields.filter(|field| !["routes", "prices"].contains(field)) {
            let renamed = RENAMED_KEYS.iter().find(|(old, _)| *old == field);
            let key = renamed.map_or(field, |(_, new)| new);
            assert!(EXAMPLE.contains(&format!("{key} = ")), "{key}");
        }
    }

    #[test]
    fn the_old_keys_give_the_same_configuration() {
        let old = "body_bytes = 1\nheader_bytes = 2\nopen_calls = 3\nkeep_told = true\n\
                   [[routes]]\nname = \"a\"\nupstream = \"http://127.0.0.1:1\"\n\
                   keep_contents = true\ncount_streams = false";
        let mut new = old.to_owned();
        for (old_key, new_key) in RENAMED_KEYS {
            assert!(old.contains(old_key), "{old_key}");
            new = new.replace(old_key, new_key);
        }
        assert_eq!(describe(old), describe(&new));
    }
}
