//! Sorts the files of a directory by [`layout::PATHS`].

use std::collections::BTreeSet;
use std::path::Path;
use std::{fs, io};

use candor_services::backup::keys::is_inside;
use candor_services::files::read_text;

use super::layout::{self, Kind};

const CONFIGS: [&str; 4] = [
    layout::CLIENT_CONFIG,
    layout::NODE_CONFIG,
    layout::GATEWAY_CONFIG,
    layout::ANCHOR_CONFIG,
];

/// Returns the files that the backup stores: those declared so, and those that a configuration names,
/// such as a certificate or a provider's key.
pub(super) fn stored(directory: &Path) -> anyhow::Result<BTreeSet<String>> {
    let mut names = named_by_configs(directory)?;
    let declared = walk(directory, "")?.into_iter();
    names.extend(declared.filter(|name| kind_of(name) == Some(Kind::Stored)));
    names.retain(|name| directory.join(name).is_file());
    Ok(names)
}

/// Returns the paths in a ledger's directory that a restore does not bring back, although Candor may
/// not have made them.
pub fn undeclared_paths(directory: &Path) -> anyhow::Result<Vec<String>> {
    let configured = named_by_configs(directory)?;
    let mut names = walk(directory, "")?;
    names.retain(|name| kind_of(name).is_none() && !configured.contains(name));
    names.sort();
    Ok(names)
}

/// Deletes what the working directory has derived, which may be damaged or of a longer ledger.
pub(super) fn remove_derived() -> io::Result<()> {
    for name in walk(Path::new("."), "")? {
        match kind_of(&name) {
            Some(Kind::Derived) if Path::new(&name).is_dir() => fs::remove_dir_all(name)?,
            Some(Kind::Derived) => fs::remove_file(name)?,
            _ => {}
        }
    }
    Ok(())
}

fn named_by_configs(directory: &Path) -> anyhow::Result<BTreeSet<String>> {
    let mut names = BTreeSet::new();
    for config in CONFIGS {
        // A file that is being edited must not stop the backup, or drop a key from it.
        let text = read_text(&directory.join(config))?;
        let texts = text.split(['"', '\'']).filter(|text| is_inside(text));
        names.extend(texts.map(|text| text.trim_start_matches("./").to_owned()));
    }
    names.retain(|name| kind_of(name) != Some(Kind::Derived));
    Ok(names)
}

/// Lists the paths below a folder. It does not enter one whose contents are all derived or working.
fn walk(directory: &Path, folder: &str) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(directory.join(folder))? {
        let entry = entry?;
        let name = format!("{folder}{}", entry.file_name().to_string_lossy());
        let inside = format!("{name}/");
        let has_declared_parts = patterns().any(|(_, pattern)| pattern.starts_with(&inside));
        if entry.path().is_dir() && (has_declared_parts || kind_of(&name) == Some(Kind::Stored)) {
            names.extend(walk(directory, &inside)?);
        } else {
            names.push(name);
        }
    }
    Ok(names)
}

fn patterns() -> impl Iterator<Item = (Kind, &'static str)> {
    let groups = layout::PATHS.iter();
    groups.flat_map(|(kind, patterns)| patterns.iter().map(|pattern| (*kind, *pattern)))
}

fn kind_of(name: &str) -> Option<Kind> {
    let found = patterns().find(|(_, pattern)| matches(pattern, name));
    found.map(|(kind, _)| kind)
}

fn matches(pattern: &str, name: &str) -> bool {
    let Some((start, end)) = pattern.split_once('*') else {
        return Path::new(name).starts_with(pattern);
    };
    let part = name
        .strip_prefix(start)
        .and_then(|rest| rest.strip_suffix(end));
    part.is_some_and(|part| !part.contains('/'))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;

    #[test]
    fn a_path_is_stored_or_named_unless_it_is_derived_or_working() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        let kept = [
            "app.token",
            "data/console/secrets/on-call.url",
            "data/node/keys/log-2",
            "tls.pem",
        ];
        let others = ["data/console/groups", "exports", "report.html"];
        let own = [
            "operator.toml",
            "recovery.key",
            "data/backup.toml",
            "data/node/raft/vote",
        ];
        for name in [&CONFIGS[..], &kept, &others, &own].concat() {
            fs::create_dir_all(root.join(name).parent().unwrap()).unwrap();
            fs::write(
                root.join(name),
                "key = './tls.pem'\nclient = 'operator.toml'",
            )
            .unwrap();
        }

        let expected = CONFIGS.into_iter().chain(kept).map(str::to_owned).collect();
        assert_eq!(stored(root).unwrap(), expected);
        assert_eq!(undeclared_paths(root).unwrap(), others);
    }
}
