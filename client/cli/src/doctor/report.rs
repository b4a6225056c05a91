//! The findings of `candor doctor`, as text, as JSON and as an exit status.

use candor_ledger::escape::escaped;
use clap::ValueEnum;
use serde_json::{Value, json};

use crate::common::output::Lines;

/// A part of the installation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(super) enum Check {
    Nodes,
    Certificates,
    Clocks,
    Disk,
    Rules,
    Policy,
    KeyRing,
    Backup,
    Anchor,
    Witnesses,
    Services,
}

/// A result, from the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Status {
    Skipped,
    Ok,
    Warning,
    Unknown,
    Failed,
}

#[derive(Debug)]
pub(super) struct Finding {
    check: Check,
    pub(super) status: Status,
    message: String,
    /// What the operator should do. Only a good result has none.
    action: Option<String>,
}

impl Check {
    pub(super) fn ok(self, message: impl Into<String>) -> Finding {
        Finding {
            check: self,
            status: Status::Ok,
            message: message.into(),
            action: None,
        }
    }

    pub(super) fn skipped(self, message: impl Into<String>, action: &str) -> Finding {
        self.problem(Status::Skipped, message, action)
    }

    pub(super) fn warning(self, message: impl Into<String>, action: &str) -> Finding {
        self.problem(Status::Warning, message, action)
    }

    pub(super) fn unknown(self, message: impl Into<String>, action: &str) -> Finding {
        self.problem(Status::Unknown, message, action)
    }

    pub(super) fn failed(self, message: impl Into<String>, action: &str) -> Finding {
        self.problem(Status::Failed, message, action)
    }

    pub(super) fn problem(
        self,
        status: Status,
        message: impl Into<String>,
        action: &str,
    ) -> Finding {
        Finding {
            status,
            action: Some(action.to_owned()),
            ..self.ok(message)
        }
    }

    fn name(self) -> String {
        let value = self.to_possible_value();
        value.map(|it| it.get_name().to_owned()).unwrap_or_default()
    }
}

impl Status {
    fn name(self) -> &'static str {
        match self {
            Self::Skipped => "skipped",
            Self::Ok => "ok",
            Self::Warning => "warning",
            Self::Unknown => "unknown",
            Self::Failed => "failed",
        }
    }
}

/// All findings, the worst first.
pub(super) struct Report(Vec<Finding>);

impl Report {
    pub(super) fn new(mut findings: Vec<Finding>, skipped: &[Check]) -> Self {
        findings.retain(|finding| !skipped.contains(&finding.check));
        for check in Check::value_variants() {
            if skipped.contains(check) {
                let status = Status::Skipped;
                let finding = check.ok("left out by --skip");
                findings.push(Finding { status, ..finding });
            } else if *check != Check::Services && findings.iter().all(|it| it.check != *check) {
                findings.push(check.unknown("no node responded", "see the findings under `nodes`"));
            }
        }
        findings.sort_by_key(|finding| (std::cmp::Reverse(finding.status), finding.check));
        Self(findings)
    }

    fn status(&self) -> Status {
        self.0.first().map_or(Status::Unknown, |worst| worst.status)
    }

    pub(super) fn exit_code(&self) -> u8 {
        match self.status() {
            Status::Skipped | Status::Ok => 0,
            Status::Failed => 1,
            Status::Unknown => candor_audit::COULD_NOT_CHECK,
            Status::Warning => 4,
        }
    }

    pub(super) fn to_json(&self) -> Value {
        let findings = self.0.iter().map(|it| {
            json!({ "check": it.check.name(), "status": it.status.name(),
                    "message": it.message, "action": it.action })
        });
        json!({
            "status": self.status().name(),
            "exit_code": self.exit_code(),
            "findings": findings.collect::<Vec<_>>(),
        })
    }

    pub(super) fn to_text(&self) -> String {
        let groups = self.0.chunk_by(|a, b| a.status == b.status);
        let counts =
            groups.filter_map(|it| Some(format!("{} {}", it.len(), it.first()?.status.name())));
        let verdict = match self.status() {
            Status::Skipped => "Nothing was checked",
            Status::Ok => "Healthy",
            Status::Warning => "Needs attention",
            Status::Unknown => "Not fully checked",
            Status::Failed => "Not healthy",
        };
        let mut text = Lines::default();
        text.push(format_args!(
            "{verdict}: {}\n",
            counts.collect::<Vec<_>>().join(", ")
        ));
        for finding in &self.0 {
            let status = finding.status.name();
            let check = finding.check.name();
            text.push(format_args!(
                "{status:8} {check:13} {}",
                escaped(&finding.message)
            ));
            if let Some(action) = &finding.action {
                text.push(format_args!("{:22} -> {}", "", escaped(action)));
            }
        }
        text.into_text()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_check_without_a_result_is_unknown_and_the_worst_result_sets_the_exit_status() {
        let all_ok = || Check::value_variants().iter().map(|check| check.ok("fine"));
        let code = |more: Option<Finding>, skipped: &[Check]| {
            Report::new(all_ok().chain(more).collect(), skipped).exit_code()
        };
        assert_eq!(code(None, &[]), 0);
        assert_eq!(code(Some(Check::Disk.warning("", "")), &[]), 4);
        assert_eq!(code(Some(Check::Disk.failed("", "")), &[]), 1);
        assert_eq!(code(Some(Check::Disk.failed("", "")), &[Check::Disk]), 0);
        assert_eq!(Report::new(all_ok().skip(1).collect(), &[]).exit_code(), 3);

        let text = Report::new(vec![Check::Nodes.failed("a\nok \x1b[2K", "")], &[]).to_text();
        assert!(!text.contains("\nok") && !text.contains('\x1b'), "{text}");
    }
}
