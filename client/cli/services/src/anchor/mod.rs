//! The anchor: gives the ledger's state to parties outside the operator, builds the index, and backs
//! up continuously.
//!
//! It is configured by a file, whose keys [`EXAMPLE`] describes.

use std::path::Path;

use anyhow::Context as _;
use candor_ledger::note::VerifierKey;
use candor_ledger::policy::Policy;
use candor_ledger::signing::HeadKey;

use self::config::Config;
use crate::files::read_text;
use crate::secrets::{fill_random, write_secret};

mod authority;
mod backup;
mod config;
mod daily;
mod directory;
mod heads;
mod http;
mod indexing;
mod listener;
mod metrics;
mod service;
mod task;
mod timestamps;
mod witness;

pub use config::EXAMPLE;
#[doc(hidden)]
pub use directory::{Destination, DirectoryBackup};
pub use service::{run_directory, run_file, run_file_with_backup, run_file_with_default_backup};

/// Checks the text of a configuration, without opening the files that it names.
#[doc(hidden)]
pub fn check_config(text: &str) -> anyhow::Result<()> {
    Config::parse(text).map(drop)
}

/// Returns the location in a configuration file's `[backup]`, if it has one.
#[doc(hidden)]
pub fn backup_location(config: &Path) -> anyhow::Result<Option<String>> {
    Ok(Config::read(config)?
        .backup
        .map(|backup| backup.to)
        .filter(|to| !to.is_empty()))
}

/// The name of the group of all witnesses in a trust policy.
const GROUP: &str = "outside-witnesses";

/// Creates the key that signs the heads of `origin` in a new file, and returns its verifier key.
pub fn create_head_key(origin: &str, file: &Path) -> anyhow::Result<VerifierKey> {
    let key = HeadKey::generate(origin, &mut fill_random)?;
    write_secret(file, &key.to_secret_text())?;
    Ok(key.verifier_key().clone())
}

/// Returns the policy lines for a configuration file, or the policy in `trust` with them.
pub fn policy(config: &Path, trust: Option<&Path>) -> anyhow::Result<String> {
    let config = Config::read(config)?;
    let mut lines = Vec::new();
    if let Some(heads) = &config.heads {
        let key = heads::read_key(&heads.key)?;
        lines.push(format!("head {}", key.verifier_key()));
        for witness in &heads.witnesses {
            let keyword = if witness.checker {
                "checker"
            } else {
                "witness"
            };
            lines.push(format!("{keyword} {} {}", witness.name, witness.key));
        }

        let names: Vec<_> = heads
            .witnesses
            .iter()
            .map(|witness| witness.name.as_str())
            .collect();
        let quorum = heads.quorum();
        let names = names.join(" ");
        lines.push(format!("group {GROUP} {quorum} {names}\nwitnessed {GROUP}"));
    }

    if let Some(timestamps) = &config.timestamps {
        for authority in &timestamps.authorities {
            lines.push(authority::policy_line(authority)?);
        }
    }

    let lines: String = lines.into_iter().map(|line| line + "\n").collect();
    let Some(path) = trust else {
        return Ok(lines);
    };

    let name = path.display();
    let policy = Policy::parse(&read_text(path)?).with_context(|| format!("`{name}`"))?;
    let extended = policy.with_lines(&lines).with_context(|| {
        format!("cannot add the lines to `{name}`: start from a policy that has no witnesses yet")
    })?;
    Ok(extended.to_text())
}
