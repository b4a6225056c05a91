//! The layout of `candor --help`, which lists the commands by task.

use clap::Command;

/// The commands of each task, the most common first. A build without the servers lacks some.
pub(super) const GROUPS: [(&str, &[&str]); 4] = [
    (
        "Record",
        &["serve", "record", "model", "gateway", "mcp", "cache"],
    ),
    (
        "Review",
        &[
            "report",
            "findings",
            "sql",
            "query",
            "erase",
            "hold",
            "retention",
            "settings",
        ],
    ),
    (
        "Prove",
        &["evidence", "verify", "auditlog", "prove", "audit"],
    ),
    (
        "Operate",
        &[
            "doctor", "backup", "restore", "token", "role", "cluster", "ops", "dev",
        ],
    ),
];

/// Returns clap's help template, with the subcommands of `root` in groups.
///
/// clap has only one heading for subcommands. Hiding them to print a list of our own would also
/// drop them from completions and man pages, so only the template changes.
pub(super) fn template(root: &Command) -> String {
    let styles = root.get_styles();
    let heading = styles.get_header();
    let literal = styles.get_literal();
    let names = root.get_subcommands().map(Command::get_name);
    let width = names.map(str::len).max().unwrap_or_default();

    let row = |name: &&str| {
        let about = root.find_subcommand(name)?.get_about()?;
        Some(format!("  {literal}{name:width$}{literal:#}  {about}\n"))
    };
    let groups = GROUPS.map(|(task, names)| {
        let rows: String = names.iter().filter_map(row).collect();
        format!("{heading}{task}:{heading:#}\n{rows}\n")
    });

    format!(
        "{{about-with-newline}}{{usage-heading}} {{usage}}\n\n{}\
         Start with `candor serve`. Commands find ./ledger, or take `--config DIR` or $CANDOR_CONFIG.\n\
         Add `--help` to a command for its options, and `--output json` for JSON.",
        groups.concat()
    )
}
