//! The arguments of `verify`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use candor_runtime::duration;

use super::kind::Kind;
use crate::args::{Family, Requirement, Trust, VerdictArgs, VerifyArgs};
use crate::index_args::IndexArgs;
use crate::read::ReadError;

/// The file to verify, the keys to trust, and what the file must be about.
#[derive(Clone, Debug, clap::Args)]
pub struct FileArgs {
    /// The file or directory, or `-` for standard input.
    file: PathBuf,

    /// Your trust policy file. Do not use one that arrived with FILE. Default: the policy of your
    /// client configuration, or else that of the ledger directory in FILE.
    #[arg(long, value_name = "POLICY")]
    trust: Option<PathBuf>,

    /// Treat a signature algorithm as broken (repeatable).
    #[arg(long, value_name = "FAMILY", value_enum)]
    distrust: Vec<Family>,

    /// A checkpoint file that you saved earlier. FILE must prove that it is consistent with it.
    #[arg(long, value_name = "OLD_CHECKPOINT")]
    since: Vec<PathBuf>,

    /// Reject a file about any other tenant.
    #[arg(long)]
    tenant: Option<String>,

    /// Reject a file about any other subject: the ID of a case, the ID of a session that the file
    /// proves, a fingerprint, `decision:<id>`, `model:<name>/<version>` or `ledger`. A report also
    /// takes `person:<pseudonym>`, `model:<name>`, `category:<name>` and `period:<from>..<to>`,
    /// separated by spaces.
    #[arg(long)]
    subject: Option<String>,

    /// Reject a file from a log with any other origin.
    #[arg(long)]
    origin: Option<String>,

    /// Require a property in addition to the file's own claims (repeatable).
    #[arg(long, value_enum, value_delimiter = ',')]
    require: Vec<Requirement>,

    /// For a report that a browser has saved again: write the page that its data gives to a new file.
    #[arg(long, value_name = "FILE")]
    restore_page: Option<PathBuf>,

    /// For a report: reject it if it accepts the approvals of any other actor (repeatable).
    #[arg(long = "approver", value_name = "ACTOR")]
    approvers: Vec<String>,

    /// For a time-stamp token: the checkpoint that it stamps. Default: the daily anchor beside it.
    #[arg(long, value_name = "FILE")]
    checkpoint: Option<PathBuf>,

    /// For a ledger directory or a backup with archived entries: the archive.
    #[arg(long, value_name = "DIR|BUCKET")]
    archive: Option<PathBuf>,

    /// For a ledger directory or a backup, with a `witnessed` policy: accept entries that are not
    /// witnessed yet, if they span at most this much ledger time. Default: `5m`.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    max_unwitnessed: Option<Duration>,

    #[command(flatten)]
    verdict: VerdictArgs,

    #[command(flatten)]
    index: Box<IndexArgs>,
}

impl FileArgs {
    /// Chooses the policy. Only without `--trust` is the client configuration read.
    pub(super) fn resolve(self) -> Result<VerifyArgs, ReadError> {
        let (policy, configured) = match self.trust {
            Some(path) => (path, None),
            None => configured_policy(&self.file).map(|(path, text)| (path, Some(text)))?,
        };

        Ok(VerifyArgs {
            evidence: self.file,
            trust: Trust {
                policy,
                families: self.distrust,
                configured,
            },
            since: self.since,
            tenant: self.tenant,
            subject: self.subject,
            origin: self.origin,
            approvers: self.approvers,
            require: self.require,
            restore_page: self.restore_page,
            verdict: self.verdict,
            index: self.index,
            checkpoint: self.checkpoint,
            archive: self.archive,
            max_unwitnessed: self.max_unwitnessed,
        })
    }
}

/// Returns the path of the client configuration, and the text of its policy.
#[cfg(feature = "online")]
fn configured_policy(file: &Path) -> Result<(PathBuf, String), ReadError> {
    let missing = "pass your trust policy: there is no client configuration to take it from";
    let path = match candor_client::find_config(None) {
        Ok(path) => path,
        Err(_) if crate::directory::is_served(file) => file.join("client.toml"),
        Err(_) => candor_client::internal::owner::find_config(None)
            .map_err(|_| ReadError::new("--trust".as_ref(), missing))?,
    };
    let config =
        candor_client::Config::read(&path).map_err(|error| ReadError::new(&path, error))?;

    // The default is found in the working directory, which may be one that the sender packed.
    eprintln!(
        "note: trusting the policy of the client configuration `{}`; if that arrived with the \
         file, pass your own with --trust",
        candor_ledger::escape::escaped(&path.display().to_string())
    );
    Ok((path, config.policy))
}

#[cfg(not(feature = "online"))]
fn configured_policy(_: &Path) -> Result<(PathBuf, String), ReadError> {
    Err(ReadError::new("--trust".as_ref(), "pass your trust policy"))
}

impl VerifyArgs {
    /// Restates the flags for this kind of file. One that only permits something is ignored where it
    /// is not needed. One that requires something is never ignored: the sender chooses the kind, so
    /// any genuine file would pass for the one that was requested.
    pub(super) fn adapt_to(&mut self, kind: Kind) -> Result<(), ReadError> {
        let mut unmet = None;
        if !matches!(kind, Kind::CompleteAnswer | Kind::Report) {
            let mut subjects = self.index.take_subjects();
            subjects.extend(self.subject.take());
            if subjects.len() > 1 {
                let problem =
                    format!("this is {kind}, which has one subject: name it with one flag");
                return Err(ReadError::new(&self.evidence, problem));
            }
            self.subject = subjects.pop();
            self.verdict.until = self.index.until;
            unmet = self.index.flag_for_complete_answers();
        }

        match unmet.or_else(|| self.flag_beyond(kind)) {
            Some(flag) => {
                let problem = format!("this is {kind}, which cannot be checked against {flag}");
                Err(ReadError::new(&self.evidence, problem))
            }
            None => Ok(()),
        }
    }

    /// Returns the first requirement that no file of this kind can meet.
    fn flag_beyond(&self, kind: Kind) -> Option<&'static str> {
        let has_subject = matches!(
            kind,
            Kind::CompleteAnswer
                | Kind::Evidence
                | Kind::Receipt
                | Kind::Report
                | Kind::Timeline
                | Kind::TlogProof
        );
        let has_tenant = has_subject || kind == Kind::Export;
        let has_history = has_tenant || matches!(kind, Kind::Backup | Kind::Ledger);
        let has_origin = has_history || matches!(kind, Kind::Checkpoint | Kind::Feed);

        let requires = |requirement| self.requires(requirement);
        let has_age_flag = self.verdict.max_age.is_some() || self.verdict.until.is_some();
        let flags = [
            (
                "--since",
                !self.since.is_empty(),
                has_history || kind == Kind::Checkpoint,
            ),
            ("--origin", self.origin.is_some(), has_origin),
            ("--tenant", self.tenant.is_some(), has_tenant),
            ("--subject", self.subject.is_some(), has_subject),
            ("--request", self.index.request().is_some(), has_subject),
            (
                "--approver",
                !self.approvers.is_empty(),
                kind == Kind::Report,
            ),
            (
                "--require complete",
                requires(Requirement::Complete),
                has_history || kind == Kind::Feed,
            ),
            (
                "--require contents",
                requires(Requirement::Contents),
                has_subject,
            ),
            (
                "--require issued",
                requires(Requirement::Issued),
                has_subject,
            ),
            ("--require dated", requires(Requirement::Dated), has_history),
            (
                "--max-age or --until",
                has_age_flag,
                kind != Kind::Misbehaviour,
            ),
        ];
        let mut flags = flags.into_iter();
        let (flag, ..) = flags.find(|(_, is_set, can_meet)| *is_set && !can_meet)?;
        Some(flag)
    }
}
