//! Command-line arguments and help texts.

use std::path::PathBuf;
use std::time::Duration;

use candor_ledger::anchoring::OutsideReport;
use candor_ledger::export::check::Bound;
use candor_ledger::internal::{ReportExt as _, quoted};
use candor_ledger::signature::Algorithm;
use candor_ledger::time::Micros;
use candor_ledger::verify::{Fault, Finding, Outcome, Report};
use candor_report::contents::ContentCounts;
use candor_runtime::duration;
use clap::ValueEnum;

use crate::index_args::IndexArgs;

pub(crate) mod misbehaviour;
#[cfg(feature = "watch")]
pub(crate) mod watch;

/// The format of a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
#[non_exhaustive]
pub enum Output {
    /// A single JSON object.
    Json,
    /// Human-readable text.
    Text,
}

/// The arguments of `verify`, with the trust policy chosen. [`crate::file::FileArgs`] describes them.
#[derive(Debug)]
pub(crate) struct VerifyArgs {
    pub(crate) evidence: PathBuf,
    pub(crate) trust: Trust,
    pub(crate) since: Vec<PathBuf>,
    pub(crate) tenant: Option<String>,
    pub(crate) subject: Option<String>,
    pub(crate) origin: Option<String>,
    pub(crate) approvers: Vec<String>,
    pub(crate) require: Vec<Requirement>,
    pub(crate) restore_page: Option<PathBuf>,
    pub(crate) checkpoint: Option<PathBuf>,
    pub(crate) archive: Option<PathBuf>,
    pub(crate) max_unwitnessed: Option<Duration>,
    pub(crate) verdict: VerdictArgs,
    pub(crate) index: Box<IndexArgs>,
}

impl VerifyArgs {
    pub(crate) fn requires(&self, requirement: Requirement) -> bool {
        self.require.contains(&requirement)
    }

    /// Whether no flag asks for more than the operator's word that a list is complete.
    pub(crate) fn allows_unchecked(&self) -> bool {
        !self.requires(Requirement::Complete) && self.index.replay.is_none()
    }

    /// Returns the requirements that the verdict on a ledger or a single claim does not know.
    pub(crate) fn demands(&self) -> Demands<'_> {
        Demands {
            origin: self.origin.as_deref(),
            is_dated: self.requires(Requirement::Dated),
        }
    }

    /// Applies `--require dated`.
    pub(crate) fn require_dated(&self, outside: &OutsideReport, report: &mut Report) {
        if self.requires(Requirement::Dated)
            && let Some(finding) = find_undated(outside)
        {
            report.add_unmet(finding);
        }
    }

    /// Applies `--require issued` to a file that is no report.
    pub(crate) fn require_report(&self, report: &mut Report) {
        if self.requires(Requirement::Issued) {
            report.add_unmet(candor_report::not_issued());
        }
    }

    /// Applies `--require contents`.
    pub(crate) fn require_contents(&self, counts: ContentCounts, report: &mut Report) {
        if self.requires(Requirement::Contents) {
            counts.require_in(report);
        }
    }
}

/// `--origin` and `--require dated`.
#[derive(Default)]
pub(crate) struct Demands<'a> {
    origin: Option<&'a str>,
    is_dated: bool,
}

impl Demands<'_> {
    /// Returns the findings for a file of the log `origin`.
    pub(crate) fn unmet(&self, origin: Option<&str>, outside: &OutsideReport) -> Vec<Finding> {
        let mut findings = Vec::new();
        if let Some(wanted) = self.origin.filter(|wanted| Some(*wanted) != origin) {
            let problem = "this is not the ledger that you requested";
            let finding = Finding::new(Fault::OtherQuestion, "other-origin", "origin", problem);
            findings.push(finding.diff(quoted(wanted), quoted(origin.unwrap_or_default())));
        }
        if self.is_dated {
            findings.extend(find_undated(outside));
        }
        findings
    }
}

/// Adds requirements that are not met. They override success, but not a more severe outcome.
pub(crate) fn add_unmet(
    unmet: impl IntoIterator<Item = Finding>,
    findings: &mut Vec<Finding>,
    outcome: &mut Outcome,
) {
    if *outcome == Outcome::Tampered {
        return;
    }
    for finding in unmet {
        findings.push(finding);
        if *outcome == Outcome::Proved {
            *outcome = Outcome::PolicyNotMet;
        }
    }
}

/// Options that apply to the verdict on any file.
#[derive(Clone, Copy, Debug, Default, clap::Args)]
pub(crate) struct VerdictArgs {
    /// Reject a file that is older than this, such as `1h` or `7d`, or is dated in the future.
    ///
    /// The age is that of the newest entry that the file accounts for, so a renewal does not change
    /// it. Unless witnesses of your policy signed the file, that time is the operator's word.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    pub(crate) max_age: Option<Duration>,

    /// `--until`, for the kinds of files that do not apply it themselves.
    #[arg(skip)]
    pub(crate) until: Option<Micros>,

    /// Print every check, key, finding, limit and text, instead of a few lines.
    #[arg(long, short = 'v')]
    pub(crate) verbose: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Requirement {
    /// No event of the subject (including the latest) or of the range is missing.
    Complete,
    /// Every content of the records, such as a prompt, is proved or was erased.
    Contents,
    /// It is a report that the ledger has recorded. This refuses those of 0.4.0 and earlier.
    Issued,
    /// A witness or a time-stamp authority of your policy has dated all of its entries. The verdict
    /// says how long after their events that was.
    Dated,
}

/// Returns the finding of `--require dated`, unless an outsider's time covers the whole verdict.
pub(crate) fn find_undated(outside: &OutsideReport) -> Option<Finding> {
    let is_dated = outside
        .no_later_than
        .as_ref()
        .is_some_and(|time| time.size >= outside.needed);
    let problem = "you require an outsider's proof of its time, but no witness or time-stamp \
         authority of your policy covers all of its entries";
    (!is_dated).then(|| Finding::new(Fault::PolicyNotMet, "not-dated", "the file", problem))
}

/// Verify a range of the ledger that was written by `candor prove range`.
///
/// This command verifies the three log signatures and the policy's quorum on the checkpoint; that
/// the exported entries are exactly those that the checkpoint commits to for the range, in order
/// and without gaps; each entry's format, position, fingerprint and tenant; and the hash chain,
/// timestamps and lifecycles wherever adjacent entries are disclosed. It does not use the network.
///
/// Entries that the exporter may not disclose are replaced by their hashes, in which case
/// completeness is not proved. Pass --from, --to, --tenant and --origin to reject an export that is
/// authentic but not the one you requested.
///
/// The last event of each subject in the range is held in memory.
#[derive(Debug, clap::Args)]
#[command(after_long_help = EXIT_STATUS)]
pub struct ExportArgs {
    /// The export directory.
    pub(crate) dir: PathBuf,

    #[command(flatten)]
    pub(crate) trust: Trust,

    /// A checkpoint file that you saved earlier (repeatable). The export must prove that it is
    /// consistent with it, so pass the same file to the command that makes it.
    #[arg(long, value_name = "OLD_CHECKPOINT")]
    pub(crate) since: Vec<PathBuf>,

    /// Reject an export that starts after this sequence number or UTC time, such as 2026-05-14 or
    /// 2026-05-14T10:00:00Z.
    #[arg(long, value_name = "SEQ|TIME", value_parser = parse_start)]
    pub(crate) from: Option<Bound>,

    /// Reject an export that ends before this sequence number or UTC time. A date includes the
    /// whole day.
    #[arg(long, value_name = "SEQ|TIME", value_parser = parse_end)]
    pub(crate) to: Option<Bound>,

    /// Reject an export that was made for any other tenant. `""` requires the entries of all
    /// tenants.
    #[arg(long)]
    pub(crate) tenant: Option<String>,

    /// Reject an export from a log with any other origin.
    #[arg(long)]
    pub(crate) origin: Option<String>,

    /// Require a property in addition to what the export states.
    #[arg(long, value_enum)]
    pub(crate) require: Vec<Requirement>,

    #[command(flatten)]
    pub(crate) verdict: VerdictArgs,
}

/// Verify an entire ledger by replaying it from a directory or a running node.
///
/// DIR is a node's data directory or the `ledger` directory inside it. Builds with the `online`
/// feature also accept a URL: `grpcs://host:port` for a node's client port, or `https://host:port`
/// for its HTTP port, which is read as C2SP tlog-tiles. Every entry is read in order, and nothing
/// is written.
///
/// This command verifies the hash chain; the Merkle tree; every retained checkpoint, with its
/// signatures and the cosignatures of a majority of members; each subject's lifecycle; and the
/// ledger's rules. Replaying the rules detects, for example, a revoked result being served, even in
/// a ledger that is correctly chained and signed. The stored tree and offset files (over HTTP, the
/// hash tiles) are recomputed and compared. They are not available over gRPC.
///
/// A ledger that was truncated together with its checkpoints looks like an earlier, valid ledger.
/// To detect this, pass a checkpoint that you saved (--since) or add a `pin` to the policy.
/// --max-age also detects a node that serves a stale copy of an active log.
///
/// Memory use grows with the number of subjects, not with the number of entries.
#[derive(Debug, clap::Args)]
#[command(after_long_help = EXIT_STATUS)]
#[allow(clippy::struct_excessive_bools, reason = "they are independent flags")]
pub struct LedgerArgs {
    /// A node's data directory, its `ledger` directory, or the URL of its client or HTTP port.
    #[arg(value_name = "DIR|URL")]
    pub(crate) dir: PathBuf,

    #[command(flatten)]
    pub(crate) trust: Trust,

    /// For a directory whose node has archived entries: the archive, as a directory or as
    /// `s3://bucket/prefix`. Without it, such a directory cannot be checked.
    #[arg(long, value_name = "DIR|BUCKET")]
    pub(crate) archive: Option<PathBuf>,

    /// A checkpoint file that you saved earlier (repeatable). The ledger must be consistent with it.
    #[arg(long, value_name = "OLD_CHECKPOINT")]
    pub(crate) since: Vec<PathBuf>,

    /// A head that witnesses cosigned, or a directory of `*.head` files (repeatable). The ledger
    /// must be consistent with each. The heads that the ledger stores count too, but only one that
    /// you fetched from a witness shows that no newer entries were cut off.
    #[arg(long, value_name = "FILE|DIR")]
    pub(crate) heads: Vec<PathBuf>,

    /// With a `witnessed` policy: accept entries that are not witnessed yet, if they span at most
    /// this much ledger time. A ledger that is in use always has some. Default: `5m`.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    pub(crate) max_unwitnessed: Option<Duration>,

    /// With a `checker` in your policy: take the operator's word for expiries that no checker saw,
    /// if they took effect before this entry. The verdict says so.
    #[arg(long, value_name = "SEQ")]
    pub(crate) accept_expiries_before: Option<u64>,

    /// Reject a ledger whose latest checkpoint is older than this by the local clock, such as `10m`
    /// or `2h`. An active log signs at least one checkpoint per minute.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    pub(crate) max_age: Option<Duration>,

    /// Print every check, key, finding and limit, instead of a few lines.
    #[arg(long, short = 'v')]
    pub(crate) verbose: bool,

    /// Use only the reference parser and rules, without fast paths or compact tables.
    ///
    /// The verdict is the same. The audit is slower and needs more memory, but relies on less code.
    #[arg(long)]
    pub(crate) no_fast_path: bool,

    /// Do not recompute the index behind proofs of completeness. That check takes time, and for a
    /// large ledger up to 100 bytes of temporary files for each name of each entry.
    #[arg(long)]
    pub(crate) skip_index: bool,

    /// The CA certificate for an `https://` or `grpcs://` URL. Default: `$CANDOR_CA_FILE`.
    #[cfg(feature = "online")]
    #[arg(long, value_name = "FILE")]
    pub(crate) ca: Option<PathBuf>,

    /// For a URL: a file containing a token with the `audit-all` right. The token is sent as is, so
    /// use TLS or a trusted network.
    #[cfg(feature = "online")]
    #[arg(long, value_name = "FILE")]
    pub(crate) token_file: Option<PathBuf>,

    /// For an HTTP URL: rebuild the root from the public leaf hashes without reading any entry. The
    /// best possible result is exit status 3: the hashes are valid, but the entries were not
    /// checked.
    #[cfg(feature = "online")]
    #[arg(long, conflicts_with = "token_file")]
    pub(crate) hashes_only: bool,

    #[command(flatten)]
    pub(crate) anchors: crate::anchors::AnchorArgs,
}

/// Options that select the trusted keys.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Trust {
    /// Your trust policy file. Do not use a policy that arrived with the data you are verifying.
    #[arg(long = "trust", value_name = "POLICY")]
    pub(crate) policy: PathBuf,

    /// Treat a signature algorithm as broken (repeatable). Its signatures must still be valid, but
    /// the verdict relies only on the other algorithms.
    #[arg(long = "distrust", value_name = "FAMILY", value_enum)]
    pub(crate) families: Vec<Family>,

    /// The policy's text, if `policy` is a client configuration that refers to it.
    #[arg(skip)]
    pub(crate) configured: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Family {
    #[value(name = "ed25519")]
    Ed25519,
    #[value(name = "ml-dsa-65")]
    MlDsa65,
    #[value(name = "slh-dsa-sha2-128f")]
    SlhDsaSha2128f,
}

impl Trust {
    /// Returns the signature algorithms to treat as broken.
    pub(crate) fn distrusted(&self) -> Vec<Algorithm> {
        let algorithm = |family: &Family| match family {
            Family::Ed25519 => Algorithm::Ed25519,
            Family::MlDsa65 => Algorithm::MlDsa65,
            Family::SlhDsaSha2128f => Algorithm::SlhDsaSha2128f,
        };
        self.families.iter().map(algorithm).collect()
    }
}

/// Verify an export, then judge each case in it against the approvals of its models.
///
/// For every decision and model call, this command asks whether it was approved, authorised,
/// reconstructable, within bounds and usual. Export the ledger from its first entry: otherwise
/// approvals may be missing. All records of the export are held in memory.
///
/// If the export is not proved, the exit status is that of `export` and nothing is judged.
/// Otherwise it is 0 if every case is governed, 4 if one violates its approval, and 3 if the
/// records do not settle it or it is governed only as stated afterwards.
#[derive(Debug, clap::Args)]
pub struct MandatesArgs {
    #[command(flatten)]
    pub(crate) export: ExportArgs,

    /// An actor whose approvals you accept (repeatable).
    #[arg(long = "approver", value_name = "ACTOR")]
    pub(crate) approvers: Vec<String>,
}

/// Inspect or export a trust policy.
#[derive(Debug, clap::Args)]
#[command(after_long_help = EXIT_STATUS)]
#[group(required = true, multiple = false)]
pub struct PolicyArgs {
    /// Validate the policy and print the keys, pins and quorum that it specifies.
    #[arg(long, value_name = "POLICY")]
    pub(crate) check: Option<PathBuf>,

    /// Print the policy in the C2SP tlog-policy format, for third-party witnesses and verifiers.
    /// That format is weaker: it accepts any one of the three log signatures.
    #[arg(long, value_name = "POLICY")]
    pub(crate) export_c2sp: Option<PathBuf>,

    /// Print the C2SP tlog-policy under which third-party verifiers check the files of
    /// `candor prove receipt --tlog-proof`: the head key as the log, and the required witnesses.
    #[arg(long, value_name = "POLICY")]
    pub(crate) export_c2sp_heads: Option<PathBuf>,
}

fn parse_start(text: &str) -> Result<Bound, String> {
    Bound::parse_start(text).map_err(|_| INVALID_BOUND.to_owned())
}

fn parse_end(text: &str) -> Result<Bound, String> {
    Bound::parse_end(text).map_err(|_| INVALID_BOUND.to_owned())
}

const INVALID_BOUND: &str =
    "expected a sequence number, or a UTC time such as 2026-05-14 or 2026-05-14T10:00:00Z";

/// The exit status section of the help text.
pub const EXIT_STATUS: &str = "\
Exit status:
  0  proved: the printed question is fully answered under your trust policy
  1  tampered: the data contradicts what was signed; the report gives the location
  2  usage error
  3  could not check: the input is unreadable, unsupported or insufficient
  4  policy not met: no tampering was found, but the keys, the quorum, the witnesses, --since,
     --tenant, --subject, --origin, --require or --max-age do not match, or outside evidence
     contradicts the ledger's clock

Each verdict is `proved`, `refuted` or `not proved`. Anything that could not be checked is
never reported as `proved`.";
