//! The `[log]` section.

use serde::Deserialize;
use tracing_subscriber::filter::LevelFilter;

use super::ConfigError;

/// `[log]`
#[derive(Clone, Debug, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields, default)]
pub struct LogSection {
    /// A filter such as `info` or `candor_node=debug,warn`.
    pub filter: String,
    /// `text` or `json`.
    pub format: LogFormat,
}

/// The crates that log in this program. The filter syntax accepts any other word too, as a target
/// that never logs anything.
const LOG_TARGETS: [&str; 15] = [
    "candor_client",
    "candor_node",
    "fjall",
    "h2",
    "hyper",
    "lsm_tree",
    "openraft",
    "sfa",
    "sled",
    "tokio",
    "tonic",
    "tower",
    "tracing",
    "axum",
    "log",
];

impl LogSection {
    /// Rejects a filter that would silence the log by mistake, such as the typo `inof`.
    pub(super) fn check(&self) -> Result<(), ConfigError> {
        for part in self.filter.split(',').map(str::trim) {
            // Span filters (`[span{field=value}]=level`) are not checked.
            let target = part.split(['=', '[']).next().unwrap_or_default();
            let is_level = !part.contains('=') && part.parse::<LevelFilter>().is_ok();
            let matches_target = |name: &&str| {
                // Filters match targets by prefix.
                let rest = target.strip_prefix(*name);
                name.starts_with(target) || rest.is_some_and(|rest| rest.starts_with(['_', ':']))
            };
            if !target.is_empty() && !is_level && !LOG_TARGETS.iter().any(matches_target) {
                let part = part.to_owned();
                return Err(ConfigError::Filter { part });
            }
        }
        Ok(())
    }
}

/// The format of the node's log output.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// One JSON object per line.
    Json,
    /// Human-readable text.
    #[default]
    Text,
}

impl Default for LogSection {
    fn default() -> Self {
        Self {
            filter: "info".to_owned(),
            format: LogFormat::Text,
        }
    }
}
