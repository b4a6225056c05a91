//! Puts the configured head key, witnesses and authorities into a trust policy.

use std::path::Path;

use anyhow::Context as _;
use candor_ledger::policy::Policy;

use super::config::Config;
use super::{authority, heads};
use crate::files::read_text;

/// The name of the group of all witnesses in a trust policy.
const GROUP: &str = "outside-witnesses";

/// Returns the policy lines for a configuration file, or the policy in `trust` with them.
pub fn policy(config: &Path, trust: Option<&Path>) -> anyhow::Result<String> {
    let config = Config::read(config)?;
    let Some(path) = trust else {
        return Ok(to_text(&lines(&config)?));
    };

    let name = path.display();
    let policy = Policy::parse(&read_text(path)?).with_context(|| format!("`{name}`"))?;
    let extended = extend(&policy, &config).with_context(|| {
        format!("cannot add the lines to `{name}`: start from a policy that has no witnesses yet")
    })?;
    Ok(extended.to_text())
}

/// Returns a policy with the parties of a configuration file.
pub fn with_configured_parties(policy: &Policy, config: &Path) -> anyhow::Result<Policy> {
    extend(policy, &Config::read(config)?)
}

/// Adds the lines that a policy lacks. The group of all witnesses is written anew.
pub(super) fn extend(policy: &Policy, config: &Config) -> anyhow::Result<Policy> {
    let is_replaced = |line: &str| config.heads.is_some() && line.split(' ').nth(1) == Some(GROUP);
    let mut own: Vec<_> = policy.to_text().lines().map(str::to_owned).collect();
    own.retain(|line| !is_replaced(line));

    let mut added = lines(config)?;
    added.retain(|line| !own.contains(line));
    Ok(Policy::parse(&to_text(&own))?.with_lines(&to_text(&added))?)
}

fn lines(config: &Config) -> anyhow::Result<Vec<String>> {
    let mut lines = Vec::new();
    if let Some(heads) = &config.heads {
        let key = heads::read_key(&heads.key)?;
        lines.push(format!("head {}", key.verifier_key()));

        let mut names = Vec::new();
        for witness in &heads.witnesses {
            let keyword = if witness.checker {
                "checker"
            } else {
                "witness"
            };
            lines.push(format!("{keyword} {} {}", witness.name, witness.key));
            names.push(witness.name.as_str());
        }
        lines.push(format!(
            "group {GROUP} {} {}",
            heads.quorum(),
            names.join(" ")
        ));
        lines.push(format!("witnessed {GROUP}"));
    }

    for authority in config
        .timestamps
        .iter()
        .flat_map(|timestamps| &timestamps.authorities)
    {
        lines.push(authority::policy_line(authority)?);
    }
    Ok(lines)
}

fn to_text(lines: &[String]) -> String {
    lines.iter().flat_map(|line| [line, "\n"]).collect()
}
