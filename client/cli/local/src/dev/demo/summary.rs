//! Says what the demo did not prove, and which commands to try next.

use super::cache::DemoSubject;
use super::context::Demo;
use super::loan::Loan;
use super::proof::Proof;
use super::tenant::{APPROVER, CONFIG_FILE};

const LIMITS: &str = "
not proved  that a model was right, or that a caller told the truth
            independence: here the nodes and the watcher share one machine";

impl Demo<'_> {
    /// The suggested commands run verbatim from the directory in which `candor dev` was started:
    /// against the nodes while it serves, or offline after `--exit`.
    pub(super) fn summarize(
        &self,
        loan: &Loan,
        proof: &Proof,
        result: &DemoSubject,
    ) -> anyhow::Result<()> {
        let path = |name: &str| self.folder.path(name).display().to_string();
        let command = |arguments: &[&str]| self.auditor.candor_command_line(arguments);

        let mut commands = vec![command(&[
            "verify",
            &path(proof.file),
            "--trust",
            &path(proof.policy),
        ])];
        if self.options.serve {
            let prefix: String = result.fingerprint.to_hex().chars().take(12).collect();
            commands.extend([
                command(&[
                    "record",
                    "show",
                    &loan.id,
                    "--approver",
                    APPROVER,
                    "--config",
                    &path(CONFIG_FILE),
                ]),
                command(&["auditlog", &prefix, "--config", &path("client.toml")]),
            ]);
        } else {
            commands.push(command(&[
                "audit",
                "ledger",
                &path("node-1"),
                "--trust",
                &path("policy"),
            ]));
        }

        self.reporter
            .result(&format!("{LIMITS}\ntry:\n  {}", commands.join("\n  ")))
    }
}
