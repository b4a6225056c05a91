//! The layout of `candor --help`, which lists the commands by task.

use clap::Command;

/// The commands of each task, the most common first. A build without the servers lacks some.
pub(super) const GROUPS: [(&str, &[&str]); 4] = [
    (
        "Record",
        &["record", "gateway", "mcp", "mandate", "model", "erase"],
    ),
    (
        "Cache",
        &[
            "get",
            "set",
            "batch",
            "revoke",
            "reinstate",
            "supersede",
            "supersede-model",
            "replay",
        ],
    ),
    (
        "Prove",
        &[
            "verify",
            "receipt",
            "evidence",
            "export",
            "checkpoint",
            "auditlog",
            "audit",
            "attest",
            "anchor",
        ],
    ),
    (
        "Operate",
        &[
            "serve",
            "restore",
            "dev",
            "init",
            "node",
            "cluster",
            "doctor",
            "health",
            "tenant",
            "token",
            "role",
            "config",
            "keys",
            "certs",
            "backup",
            "feed",
            "spool",
            "completions",
            "man-pages",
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
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{}\
         Run `candor help COMMAND` for the options of a command.\n\n\
         {heading}Options:{heading:#}\n{{options}}{{after-help}}",
        groups.concat()
    )
}
