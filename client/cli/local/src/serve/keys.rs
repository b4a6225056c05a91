//! A directory's recovery key, and the files that its backup holds under that key.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::{Context as _, ensure};
use candor_ledger::policy::Policy;
use candor_services::backup::keys::{Files, RecoveryKey, is_inside};
use candor_services::files::read_text;
use candor_services::secrets::write_secret;
use candor_storage::file;

use super::layout;

const CONFIGS: [&str; 4] = [
    layout::CLIENT_CONFIG,
    layout::NODE_CONFIG,
    layout::GATEWAY_CONFIG,
    layout::ANCHOR_CONFIG,
];

/// The files that no configuration has to name.
const OTHERS: [&str; 8] = [
    layout::ADMINISTRATOR_TOKEN,
    layout::ANCHOR_TOKEN,
    layout::CA_KEY,
    layout::CLIENT_TOKEN,
    layout::GATEWAY_TOKEN,
    layout::OPERATOR_TOKEN,
    layout::POLICY,
    layout::RECIPIENT,
];

/// Each start writes these anew.
const DERIVED: [&str; 7] = [
    candor_admin::service_list::FILE,
    layout::ADMINISTRATOR_CLIENT,
    layout::ANCHOR_CLIENT,
    layout::CA,
    layout::CERTIFICATE,
    layout::GATEWAY_CLIENT,
    layout::OPERATOR_CLIENT,
];

/// Creates a directory's recovery key, and returns its file. Its next server stores the keys.
pub fn create_recovery_key(directory: &Path) -> anyhow::Result<PathBuf> {
    let policy = read_text(&directory.join(layout::POLICY))
        .with_context(|| format!("`{}` is not a ledger's directory", directory.display()))?;
    let policy = Policy::parse(&policy)?;
    let origin = policy
        .keysets()
        .first()
        .context("the policy has no keys")?
        .origin();
    let recipient = directory.join(layout::RECIPIENT);
    ensure!(
        !recipient.exists(),
        "the ledger has a recovery key. Only if that is lost or stolen, delete `{}` first",
        recipient.display()
    );

    // In this order, nothing is ever encrypted to a key that does not exist.
    let key = RecoveryKey::generate();
    let path = directory.join(layout::RECOVERY_KEY);
    write_secret(&path, &key.to_secret_text(origin))?;
    write_secret(&recipient, &key.recipient())?;
    file::replace(&directory.join(layout::UNFINISHED), "")?;
    Ok(path)
}

/// Returns whether a directory's backup gets its keys.
pub fn has_recovery_key(directory: &Path) -> bool {
    directory.join(layout::RECIPIENT).exists()
}

/// Returns the working directory's recipient and files, if it has a recovery key.
pub(super) fn read_for_backup() -> anyhow::Result<Option<(String, Files)>> {
    let recipient = Path::new(layout::RECIPIENT);
    if !recipient.try_exists()? {
        return Ok(None);
    }
    Ok(Some((read_text(recipient)?, read_files()?)))
}

/// Reads the configurations, the files in the directory that they name, and the other secrets.
/// Anything else that lies there may be an export, which no erasure would reach in the backup.
pub(super) fn read_files() -> anyhow::Result<Files> {
    let mut names: BTreeSet<_> = CONFIGS
        .iter()
        .chain(&OTHERS)
        .map(ToString::to_string)
        .collect();
    for config in CONFIGS {
        // A file that is being edited must not stop the backup, or drop a key from it.
        let text = read_text(Path::new(config))?;
        names.extend(
            text.split(['"', '\''])
                .filter(|text| is_inside(text) && !DERIVED.contains(text))
                .map(str::to_owned),
        );
    }

    // An application's token and configuration, which no other file names.
    let is_for_application = |name: &String| {
        let name = name.trim_start_matches("./");
        has_ending(name, &[".token", ".toml"]) && !DERIVED.contains(&name)
    };
    names.extend(list(Path::new("."))?.into_iter().filter(is_for_application));

    // The log keys of a rotation, and the console's own settings and secrets.
    let node_keys = list(&Path::new(layout::NODE_DATA).join("keys"))?;
    names.extend(node_keys.into_iter().filter(|name| name.contains("/log-")));
    names.extend(console_settings(Path::new(""))?);

    let mut files = Files::new();
    for name in names.into_iter().filter(|name| Path::new(name).is_file()) {
        let bytes = fs::read(&name).with_context(|| format!("cannot read `{name}`"))?;
        files.insert(name.trim_start_matches("./").to_owned(), bytes);
    }
    Ok(files)
}

/// Lists the console's files that the ledger cannot replace.
pub(super) fn console_settings(directory: &Path) -> io::Result<Vec<String>> {
    let console = directory.join(layout::CONSOLE_DATA);
    let mut names = [list(&console)?, list(&console.join("secrets"))?].concat();
    names.retain(|name| has_ending(name, &[".toml", ".url", ".secret"]));
    Ok(names)
}

fn has_ending(name: &str, endings: &[&str]) -> bool {
    endings.iter().any(|ending| name.ends_with(ending))
}

fn list(directory: &Path) -> io::Result<Vec<String>> {
    if !directory.is_dir() {
        return Ok(Vec::new());
    }
    fs::read_dir(directory)?
        .map(|entry| Ok(entry?.path().display().to_string()))
        .collect()
}
