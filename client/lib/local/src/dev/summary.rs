//! Describes what the demo proved, what it did not, and which commands to try next.

use super::auditor::Auditor;
use super::demo::DemoSubject;
use super::directory::DevDirectory;

/// The heading of the suggested commands. A test searches for it.
const TRY: &str = "try:";

/// Returns the summary. The suggested commands run verbatim from the directory in which `candor dev`
/// was started: against the nodes while it serves, or offline after `--exit`.
pub(crate) fn text(
    folder: &DevDirectory,
    auditor: &Auditor,
    subject: &DemoSubject,
    serves: bool,
) -> String {
    let commands = if serves {
        online_commands(folder, auditor, subject)
    } else {
        offline_commands(folder, auditor)
    };

    format!(
        "\nproved      every request acknowledged in step 2 is in the ledger, although the leader was killed\n\
         \x20           anyone with the public keys can detect a changed byte and identify its entry\n\
         \x20           each hit was verified before use: three signatures, a majority of nodes, an inclusion proof\n\
         \x20           a watcher detects a history that the operator rewrote, and can prove that to anyone\n\
         not proved  that an output is correct, or that a caller reported its model or identity truthfully\n\
         \x20           that a subject has no newer events: that takes a proof of completeness, or a full audit\n\
         \x20           independence: here the nodes and the watcher share one machine\n\
         {TRY}\n  {}",
        commands.join("\n  ")
    )
}

fn online_commands(folder: &DevDirectory, auditor: &Auditor, subject: &DemoSubject) -> [String; 3] {
    let prefix: String = subject.fingerprint.to_hex().chars().take(12).collect();
    let file = folder.path("mine.json").display().to_string();
    let policy = folder.path("policy").display().to_string();

    let mut auditlog = vec!["auditlog", &prefix];
    let mut evidence = vec!["evidence", &prefix, "--out", &file];
    let config = folder.path("client.toml").display().to_string();
    if !folder.is_default() {
        for arguments in [&mut auditlog, &mut evidence] {
            arguments.extend(["--config", &config]);
        }
    }

    [
        auditor.candor_command_line(&auditlog),
        auditor.candor_command_line(&evidence),
        auditor.audit_command_line(&["verify", &file, "--trust", &policy]),
    ]
}

fn offline_commands(folder: &DevDirectory, auditor: &Auditor) -> [String; 3] {
    let path = |name: &str| folder.path(name).display().to_string();
    let policy = path("policy");
    [
        auditor.audit_command_line(&["verify", &path("evidence.json"), "--trust", &policy]),
        auditor.audit_command_line(&["ledger", &path("node-1"), "--trust", &policy]),
        auditor.audit_command_line(&["policy", "--check", &policy]),
    ]
}
