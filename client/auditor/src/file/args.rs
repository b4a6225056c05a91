//! The arguments of `verify`.

use std::path::{Path, PathBuf};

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

    /// For a ledger directory with archived entries: the archive.
    #[arg(long, value_name = "DIR|BUCKET")]
    archive: Option<PathBuf>,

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
    /// Fails if a flag is set that this kind of file cannot honour. The sender chooses the kind, so
    /// ignoring the flag would let any genuine file pass for the one that was requested.
    pub(super) fn require_applicable(&self, kind: Kind) -> Result<(), ReadError> {
        let is_about_subject = matches!(
            kind,
            Kind::CompleteAnswer
                | Kind::Evidence
                | Kind::Receipt
                | Kind::Report
                | Kind::Timeline
                | Kind::TlogProof
        );
        let is_about_tenant = is_about_subject || kind == Kind::Export;
        let since_max = match kind {
            Kind::Checkpoint | Kind::Ledger => 1,
            _ if is_about_tenant => usize::MAX,
            _ => 0,
        };
        let can_be_complete = is_about_tenant || kind == Kind::Feed;

        let flags = [
            ("--since", self.since.len() > since_max),
            ("--tenant", self.tenant.is_some() && !is_about_tenant),
            ("--origin", self.origin.is_some() && !is_about_tenant),
            ("--subject", self.subject.is_some() && !is_about_subject),
            (
                "--require",
                self.requires(Requirement::Complete) && !can_be_complete,
            ),
            (
                "--require",
                self.requires(Requirement::Contents) && !is_about_subject,
            ),
            (
                "--require",
                self.requires(Requirement::Issued) && !is_about_subject,
            ),
            (
                "--require",
                self.requires(Requirement::Dated) && !is_about_tenant,
            ),
            (
                "--restore-page",
                self.restore_page.is_some() && kind != Kind::Report,
            ),
            (
                "--request",
                self.index.request().is_some() && !is_about_subject,
            ),
            (
                "--approver",
                !self.approvers.is_empty() && kind != Kind::Report,
            ),
            (
                "--checkpoint",
                self.checkpoint.is_some() && kind != Kind::Timestamp,
            ),
            (
                "--max-age",
                self.verdict.max_age.is_some() && kind == Kind::Misbehaviour,
            ),
            ("--archive", self.archive.is_some() && kind != Kind::Ledger),
        ];
        if let Some((flag, _)) = flags.into_iter().find(|(_, is_misplaced)| *is_misplaced) {
            let problem = format!("this is {kind}, which cannot be checked against this {flag}");
            return Err(ReadError::new(&self.evidence, problem));
        }

        match kind {
            Kind::CompleteAnswer | Kind::Report => Ok(()),
            _ => self.index.require_unused(&self.evidence),
        }
    }
}
