//! The defaults in which one machine differs from a cluster.

use std::path::Path;

use candor_ledger::entry::Params;
use candor_node::process::Settings;
use candor_services::files::read_text;

use super::layout::NODE_CONFIG;

/// A directory is silent whenever it is closed, so a seal each minute would prove little.
const SILENCE_MS: u64 = 15 * 60_000;

/// The parameters of a new ledger.
pub(super) const PARAMS: Params = Params {
    max_silence_ms: SILENCE_MS,
    // A checkpoint takes 28 kB. An audit or an export must end before its own is dropped.
    thin_minute_after_ms: 10 * 60_000,
    thin_hour_after_ms: 3_600_000,
    ..Params::RECOMMENDED
};

/// Reads the node's settings. The defaults are not in its file, so older directories get them too.
pub(super) fn node_settings() -> anyhow::Result<Settings> {
    let path = Path::new(NODE_CONFIG);
    let mut settings = Settings::read(path)?;
    let file: toml::Table = toml::from_str(&read_text(path)?)?;

    let config = &mut settings.config;
    for (table, key, value, default) in [
        (
            "limits",
            "disk_reserve_bytes",
            &mut config.limits.disk_reserve_bytes,
            64 << 20,
        ),
        ("raft", "purge_bytes", &mut config.raft.purge_bytes, 8 << 20),
        (
            "sealing",
            "max_silence_ms",
            &mut config.sealing.max_silence_ms,
            SILENCE_MS,
        ),
    ] {
        let is_in_file = file
            .get(table)
            .is_some_and(|table| table.get(key).is_some());
        let variable = format!("CANDOR_{table}_{key}").to_uppercase();
        if !is_in_file && std::env::var_os(variable).is_none() {
            *value = default;
        }
    }
    Ok(settings)
}
