//! The command line, and the help that goes with it.

use std::path::PathBuf;
use std::time::Duration;

use candor_ledger::export::check::Bound;
use candor_ledger::signature::Algorithm;
use clap::{Subcommand, ValueEnum};

/// The format of a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
#[non_exhaustive]
pub enum Output {
    /// One JSON object, for programs.
    Json,
    /// Lines for people.
    Text,
}

// The auditor's commands, to embed in a command line and pass to `run`. A doc comment here would
// replace the help text of the program that embeds them.
#[derive(Debug, Subcommand)]
#[non_exhaustive]
pub enum Command {
    Export(ExportArgs),
    Ledger(LedgerArgs),
    Policy(PolicyArgs),
    Verify(VerifyArgs),
}

/// Check an evidence file: every claim in it gets a verdict of its own.
///
/// The file carries entries, their paths to a signed checkpoint, and the claims it makes. Checked
/// are: the three log signatures and the policy's quorum on each checkpoint used; that each entry
/// is in the tree under it, in canonical form, at its place; that fingerprints, hashes, ordinals
/// and links between the entries hold. Keys inside the file count for nothing.
///
/// Say what you asked for with --tenant, --subject and --origin: genuine evidence about something
/// else is then refused.
#[derive(Debug, clap::Args)]
#[command(after_long_help = EXIT_STATUS)]
pub struct VerifyArgs {
    /// The evidence file, or `-` for standard input.
    pub(crate) evidence: PathBuf,

    #[command(flatten)]
    pub(crate) trust: Trust,

    /// Refuse evidence about another tenant.
    #[arg(long)]
    pub(crate) tenant: Option<String>,

    /// Refuse evidence about another subject: `fingerprint:sha3-256:<hex>`, `decision:<id>`,
    /// `model:<name>/<version>` or `ledger`; a bare digest means a fingerprint.
    #[arg(long)]
    pub(crate) subject: Option<String>,

    /// Refuse evidence from another log.
    #[arg(long)]
    pub(crate) origin: Option<String>,

    /// What must be proved beyond the claims of the file.
    #[arg(long, value_enum)]
    pub(crate) require: Option<Requirement>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Requirement {
    /// That no event is missing: of the subject, the newest included; or of the range.
    Complete,
}

/// Check an export: a range of the ledger in a folder, as `candor export` writes it.
///
/// Checked are: the three log signatures and the policy's quorum on the checkpoint; that the lines of
/// the folder, in their order and without a gap, are what that checkpoint commits to from the first
/// position to the last; each entry's form, place, fingerprint and owner; and chain, time and
/// lifecycles, as far as neighbours are shown. Nothing is asked over a network.
///
/// An entry that the sender may not show is replaced by its hash; then completeness is not proved.
/// Say what you asked for with --from, --to, --tenant and --origin: a genuine export of something
/// else is then refused.
///
/// Memory holds the last event of each subject in the range.
#[derive(Debug, clap::Args)]
#[command(after_long_help = EXIT_STATUS)]
pub struct ExportArgs {
    /// The folder.
    pub(crate) dir: PathBuf,

    #[command(flatten)]
    pub(crate) trust: Trust,

    /// Refuse an export that starts later: at an entry's number, or a time in UTC such as 2026-05-14 or
    /// 2026-05-14T10:00:00Z.
    #[arg(long, value_name = "SEQ|TIME", value_parser = parse_start)]
    pub(crate) from: Option<Bound>,

    /// Refuse an export that ends before this entry or time; a day is meant whole.
    #[arg(long, value_name = "SEQ|TIME", value_parser = parse_end)]
    pub(crate) to: Option<Bound>,

    /// Refuse an export that shows another tenant's entries; `""` means that all must be shown.
    #[arg(long)]
    pub(crate) tenant: Option<String>,

    /// Refuse an export from another log.
    #[arg(long)]
    pub(crate) origin: Option<String>,

    /// What must be proved beyond what the export states.
    #[arg(long, value_enum)]
    pub(crate) require: Option<Requirement>,
}

/// Replay a whole ledger from a node's folder, or from a node.
///
/// DIR is a node's `ledger` folder or a node's folder that has one; or, in a build with the feature
/// `online`, a running node: `grpcs://host:port` is its client port, `https://host:port` its HTTP port,
/// read as C2SP tlog-tiles. Every entry is read, in order, and nothing is written. Checked are: the hash chain; the Merkle tree; every kept checkpoint
/// with its signatures and the majority of members that vouched for it; each subject's lifecycle;
/// and the rules of the ledger, replayed entry by entry, so that a disclosure of a revoked result
/// is found even in a ledger that is correctly chained and signed. The stored tree and offsets are
/// recomputed and compared, or over HTTP the tiles of hashes; over gRPC neither is shown.
///
/// A ledger whose end was cut off together with its checkpoints looks like a younger ledger. A
/// checkpoint that you kept (--since) or a `pin` in the policy shows the difference. --max-age also
/// finds a node that shows an old state of a living log.
///
/// Memory holds the state that the rules need: it grows with the subjects, not with the entries.
#[derive(Debug, clap::Args)]
#[command(after_long_help = EXIT_STATUS)]
pub struct LedgerArgs {
    /// A node's `ledger` folder, a node's folder, or the URL of a node's client or HTTP port.
    #[arg(value_name = "DIR|URL")]
    pub(crate) dir: PathBuf,

    #[command(flatten)]
    pub(crate) trust: Trust,

    /// A checkpoint file that you kept: the ledger must be its continuation.
    #[arg(long, value_name = "OLD_CHECKPOINT")]
    pub(crate) since: Option<PathBuf>,

    /// Refuse a ledger whose newest checkpoint is older than this by your clock, such as `10m` or
    /// `2h`. A living log makes one a minute at least.
    #[arg(long, value_name = "SPAN", value_parser = parse_span)]
    pub(crate) max_age: Option<Duration>,

    /// Check every entry with the plain parser and rules, without fast paths or compact tables.
    ///
    /// The verdict is the same. The audit is slower and needs more memory, and you trust less code.
    #[arg(long)]
    pub(crate) no_fast_path: bool,

    /// With `https://` or `grpcs://`: certificate of the authority that signed the node's. Default:
    /// `$CANDOR_CA_FILE`.
    #[cfg(feature = "online")]
    #[arg(long, value_name = "FILE")]
    pub(crate) ca: Option<PathBuf>,

    /// With a URL: a file with the token of an auditor of the whole cluster, who may read entries. It
    /// goes to the node as it is: without TLS, use it over networks that you trust.
    #[cfg(feature = "online")]
    #[arg(long, value_name = "FILE")]
    pub(crate) token_file: Option<PathBuf>,

    /// With http://: rebuild the root from the tree's leaf hashes, which anyone may read, and look at no
    /// entry. Exit status 3 then means that all that was looked at is good.
    #[cfg(feature = "online")]
    #[arg(long, conflicts_with = "token_file")]
    pub(crate) hashes_only: bool,
}

/// Whom to believe.
#[derive(Debug, clap::Args)]
pub(crate) struct Trust {
    /// Your trust policy. One that came with what you check is not yours.
    #[arg(long = "trust", value_name = "POLICY")]
    pub(crate) policy: PathBuf,

    /// A signature family that you consider broken; repeatable. It must still verify, and the
    /// verdict says that it rests on the others.
    #[arg(long = "distrust", value_name = "FAMILY", value_enum)]
    families: Vec<Family>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Family {
    #[value(name = "ed25519")]
    Ed25519,
    #[value(name = "ml-dsa-65")]
    MlDsa65,
    #[value(name = "slh-dsa-sha2-128f")]
    SlhDsaSha2128f,
}

impl Trust {
    /// The signature families that count as broken.
    pub(crate) fn distrusted(&self) -> Vec<Algorithm> {
        let algorithm = |family: &Family| match family {
            Family::Ed25519 => Algorithm::Ed25519,
            Family::MlDsa65 => Algorithm::MlDsa65,
            Family::SlhDsaSha2128f => Algorithm::SlhDsaSha2128f,
        };
        self.families.iter().map(algorithm).collect()
    }
}

/// Look at a trust policy, or export it.
#[derive(Debug, clap::Args)]
#[command(after_long_help = EXIT_STATUS)]
#[group(required = true, multiple = false)]
pub struct PolicyArgs {
    /// Say what the policy trusts, and what it would let pass.
    #[arg(long, value_name = "POLICY")]
    pub(crate) check: Option<PathBuf>,

    /// Write the policy as C2SP tlog-policy, for witnesses and verifiers that know no Candor. That
    /// form is weaker: it accepts any one of the three log signatures.
    #[arg(long, value_name = "POLICY")]
    pub(crate) export_c2sp: Option<PathBuf>,
}

fn parse_start(text: &str) -> Result<Bound, String> {
    Bound::parse_start(text).map_err(|_| WANT_BOUND.to_owned())
}

fn parse_end(text: &str) -> Result<Bound, String> {
    Bound::parse_end(text).map_err(|_| WANT_BOUND.to_owned())
}

const WANT_BOUND: &str =
    "want an entry's number, or a time in UTC such as 2026-05-14 or 2026-05-14T10:00:00Z";

/// A whole number and its unit.
fn parse_span(text: &str) -> Result<Duration, String> {
    let unit_at = text
        .find(|c: char| !c.is_ascii_digit())
        .unwrap_or(text.len());
    let (number, unit) = text.split_at(unit_at);
    let unit_s = match unit {
        "d" => 86_400,
        "h" => 3_600,
        "m" => 60,
        "s" => 1,
        _ => return Err(WANT_SPAN.to_owned()),
    };
    let seconds = number
        .parse()
        .ok()
        .and_then(|number: u64| number.checked_mul(unit_s));
    seconds
        .map(Duration::from_secs)
        .ok_or_else(|| WANT_SPAN.to_owned())
}

const WANT_SPAN: &str = "want a number with its unit `d`, `h`, `m` or `s`";

/// The exit statuses, for a help text.
pub const EXIT_STATUS: &str = "\
Exit status:
  0  every stated claim is proved, under your policy
  1  tampered: something contradicts what was signed or committed; the place is named
  2  wrong usage
  3  could not check: not readable, not understood, or not enough to decide
  4  nothing contradicts, but your conditions are not met: keys, quorum, --tenant, --subject,
     --origin, --require

Verdicts are `proved`, `refuted` or `not proved`; what could not be checked is never `proved`.";
