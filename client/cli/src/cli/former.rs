//! The spellings of earlier releases. They work as before, and appear in no help.

use std::ffi::OsString;

use clap::Command;

/// Each former top-level command, and the words that stand for it today.
const RENAMED: [(&str, &str); 25] = [
    ("anchor", "ops anchor"),
    ("attest", "audit attest"),
    ("batch", "cache batch"),
    ("certs", "ops certs"),
    ("checkpoint", "prove checkpoint"),
    ("completions", "ops completions"),
    ("config", "ops config"),
    ("export", "prove range"),
    ("feed", "ops feed"),
    ("get", "cache get"),
    ("health", "ops health"),
    ("init", "ops init"),
    ("keys", "ops keys"),
    ("man-pages", "ops man-pages"),
    ("mandate", "model"),
    ("node", "ops node"),
    ("receipt", "prove receipt"),
    ("reinstate", "cache reinstate"),
    ("replay", "cache replay"),
    ("revoke", "cache revoke"),
    ("set", "cache set"),
    ("spool", "record spool"),
    ("supersede", "cache supersede"),
    ("supersede-model", "cache supersede-model"),
    ("tenant", "ops tenant"),
];

/// The commands whose job is done by `verify` and `token revoke`, with other flags.
const SUPERSEDED: [&[&str]; 4] = [
    &["audit", "export"],
    &["audit", "verify"],
    &["cluster", "revoke-token"],
    &["ops", "keys", "revoke"],
];

/// Replaces a former command in a command line.
pub(super) fn respell(mut argv: Vec<OsString>) -> Vec<OsString> {
    let mut position = 1;
    while let Some(word) = argv.get(position).and_then(|word| word.to_str()) {
        if word == "--output" {
            position += 2;
        } else if word == "help" || word.starts_with("--output=") {
            position += 1;
        } else {
            if let Some((_, today)) = RENAMED.iter().find(|(former, _)| *former == word) {
                argv.splice(position..=position, today.split(' ').map(OsString::from));
            }
            break;
        }
    }
    argv
}

pub(super) fn hide_superseded(root: Command) -> Command {
    SUPERSEDED.into_iter().fold(root, hide)
}

fn hide(mut command: Command, path: &[&str]) -> Command {
    let Some((name, rest)) = path.split_first() else {
        return command.hide(true);
    };
    // A build without the servers lacks some.
    if let Some(child) = command.find_subcommand_mut(name) {
        *child = hide(std::mem::take(child), rest);
    }
    command
}
