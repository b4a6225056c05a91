//! `candor prove range`: writes a range of the ledger to a directory that anyone can verify offline.
//!
//! The export is written to a temporary directory, verified as its recipient would verify it, and
//! then renamed. An interrupted export starts over, because fetching is cheap.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, BufWriter, Write as _};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context as _, bail};
use candor_client::internal::{ClientExt as _, RangeReaderExt as _};
use candor_client::{AnchorOptions, Client, RangeItem, VerifiedCheckpoint};
use candor_ledger::anchoring::OutsideProofs;
use candor_ledger::digest::sha3_256;
use candor_ledger::escape::escaped;
use candor_ledger::export::check::{Bound, ExpectedExport, ExportCheck, ExportReport};
use candor_ledger::export::{
    CHECKPOINT_FILE, DIGESTED_FILES, ENTRIES_FILE, EXPORT_FILE, Export, GENESIS_FILE, MEMBERS_FILE,
    OUTSIDE_FILE, POLICY_FILE, README_FILE, hidden_line, parse_hidden,
};
use candor_ledger::head::Head;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::internal::ExportCheckExt as _;
use candor_ledger::internal::expiry::leaf_of;
use candor_ledger::policy::Policy;
use candor_ledger::receipt::Receipt;
use candor_ledger::time::Micros;
use candor_ledger::tree::Frontier;
use candor_storage::file;
use clap::Args;
use serde_json::json;

use crate::common::anchors::AnchorArgs;
use crate::common::error::Usage;
use crate::common::later_changes::ShownEntries;
use crate::common::output::{self, Output};
use crate::common::session::{self, Connection};

/// Export a range of the ledger for offline verification.
///
/// The directory contains the entries in the range, the latest checkpoint with its three
/// signatures, the proof that links the entries to the checkpoint, the genesis entry, and a README
/// for the recipient. With the `audit-all` right, all entries are included. With `audit`, your
/// tenant's entries and the log's own are included; every other entry appears only as its hash, so
/// that no position is skipped. The right `entries` exports the same as `audit`. A token that is
/// limited to a period exports that period.
///
/// A time range includes one extra entry at each end, which proves that nothing in between is
/// missing. Each page is verified on arrival and the complete export is verified at the end. Until
/// then the directory is named DIR.partial.
///
/// Witnessed heads and time stamps from `candor ops anchor` are included. If your trust policy requires
/// witnesses, or with --wait-for-witness, the range ends by default at the last witnessed entry.
#[derive(Args)]
#[command(after_help = "\
Examples:
  candor prove range --from 2026-01-01 --to 2026-03-31 --out q1
  candor verify q1 --trust policy")]
pub(crate) struct Arguments {
    /// First entry to export: a sequence number, or a UTC time such as 2026-05-14 or
    /// 2026-05-14T10:00:00Z. Default: the genesis entry.
    #[arg(long, value_name = "SEQ|TIME", value_parser = parse_start)]
    from: Option<Bound>,
    /// Last entry to export, inclusive: a sequence number or a time. A date includes the whole day.
    /// Default: the latest sealed entry.
    #[arg(long, value_name = "SEQ|TIME", value_parser = parse_end)]
    to: Option<Bound>,
    /// Directory to create. It must not exist.
    #[arg(long, short = 'o', value_name = "DIR")]
    out: PathBuf,
    #[command(flatten)]
    anchors: AnchorArgs,
    #[command(flatten)]
    connection: Connection,
}

/// Runs `candor prove range`.
pub(crate) fn run(args: &Arguments, output: Output) -> anyhow::Result<ExitCode> {
    let mut draft = Draft::create(&args.out)?;
    let (report, digest) = session::block_on(async {
        let client = args.connection.client()?;
        // Fetch the checkpoint first: the log may prune it later.
        let checkpoint = client.checkpoint(None).await?;
        let mut bounds = Bounds {
            from: args.from,
            to: args.to,
        };
        if let Some(period) = client.whoami().await?.period {
            bounds = restrict_to_period(bounds, &period, checkpoint.sealed())?;
        }
        let filled = fill_draft(&client, checkpoint, bounds, &args.anchors, &mut draft).await?;
        if bounds.to.is_some() {
            ShownEntries::from_export(&draft.folder)?
                .warn_of_later_changes(&client)
                .await;
        }
        Ok(filled)
    })?;
    draft.finish()?;

    // Evidence that the log misbehaved is kept, but the command still fails.
    let is_clean = report.findings.is_empty();
    output.print(report_json(&report, &args.out, &digest), || {
        report_text(&report, &args.out, &digest)
    })?;
    Ok(if is_clean {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

/// Fails unless an export can be created at this path.
pub(crate) fn check_destination(out: &Path) -> anyhow::Result<()> {
    Draft::create(out).map(drop)
}

/// Exports all entries that the client may read, and returns the export's digest.
pub(crate) async fn write_complete(
    client: &Client,
    checkpoint: Arc<VerifiedCheckpoint>,
    out: &Path,
    anchors: &AnchorArgs,
) -> anyhow::Result<String> {
    let mut draft = Draft::create(out)?;
    let (report, digest) =
        fill_draft(client, checkpoint, Bounds::default(), anchors, &mut draft).await?;
    draft.finish()?;
    if let Some(finding) = report.findings.first() {
        bail!("the export in `{}` has a finding: {finding}", out.display());
    }
    Ok(format!("sha3-256:{digest}"))
}

/// The first and the last entry that were asked for.
#[derive(Clone, Copy, Default)]
struct Bounds {
    from: Option<Bound>,
    to: Option<Bound>,
}

/// Downloads a range with its proofs, and verifies it. Returns the report and the export's digest.
async fn fill_draft(
    client: &Client,
    checkpoint: Arc<VerifiedCheckpoint>,
    bounds: Bounds,
    anchors: &AnchorArgs,
    draft: &mut Draft,
) -> anyhow::Result<(ExportReport, String)> {
    let signed = CheckpointProofs::fetch(client, checkpoint).await?;
    let (from, to) = resolve_range(client, &signed.checkpoint, bounds).await?;
    let is_open_ended = bounds.to.is_none();
    let (to, outside) =
        fetch_outside_proofs(client, &signed, from, to, is_open_ended, anchors).await?;
    let export = download_entries(client, &signed.checkpoint, from, to, draft).await?;
    draft.complete(export, &signed, &outside, &client.current_policy())
}

/// Keeps an export within a token's period. Beyond it, the tenant's entries would pass for those of
/// other tenants, and the export would look complete without them.
fn restrict_to_period(
    Bounds { from, to }: Bounds,
    period: &RangeInclusive<Micros>,
    sealed: Micros,
) -> anyhow::Result<Bounds> {
    let start = *period.start();
    let end = *period.end();
    let is_within = |bound: Bound| matches!(bound, Bound::Time(time) if period.contains(&time));
    if !from.into_iter().chain(to).all(is_within) {
        let error = format!(
            "this token is limited to the records from {start} to {end}: give --from and --to as \
             times within that period, or omit them"
        );
        return Err(Usage(error).into());
    }

    // A period that is not over yet ends at the checkpoint.
    let default_to = if end < sealed {
        Some(Bound::Time(end))
    } else {
        None
    };
    Ok(Bounds {
        from: from.or(Some(Bound::Time(start))),
        to: to.or(default_to),
    })
}

/// A checkpoint with the receipts that tie it to an auditor's policy.
struct CheckpointProofs {
    checkpoint: Arc<VerifiedCheckpoint>,
    genesis: Receipt,
    /// The receipts of the membership changes.
    changes: Vec<Receipt>,
}

impl CheckpointProofs {
    async fn fetch(client: &Client, checkpoint: Arc<VerifiedCheckpoint>) -> anyhow::Result<Self> {
        let genesis = client.receipt_under(Seq(0), &checkpoint).await?.receipt();
        Ok(Self {
            genesis: genesis.context("the genesis entry is not sealed")?,
            changes: client.membership_changes(&checkpoint).await?,
            checkpoint,
        })
    }
}

/// The renewal of an export: the same lines, under the latest checkpoint. It reads no entry from the
/// ledger, so it discloses exactly what the old export did.
pub(super) struct Renewal {
    draft: Draft,
    /// The entries file, or the first error in writing it.
    entries: io::Result<BufWriter<File>>,
}

impl Renewal {
    pub(super) fn create(out: &Path) -> anyhow::Result<Self> {
        let draft = Draft::create(out)?;
        let entries = File::create_new(draft.folder.join(ENTRIES_FILE)).map(BufWriter::new);
        Ok(Self { draft, entries })
    }

    /// Adds the next line of the old export.
    pub(super) fn push(&mut self, line: &[u8]) {
        if let Ok(file) = &mut self.entries
            && let Err(error) = file.write_all(line).and_then(|()| file.write_all(b"\n"))
        {
            self.entries = Err(error);
        }
    }

    /// Proves the lines under the latest checkpoint, and gives the directory its final name.
    pub(super) async fn finish(
        self,
        client: &Client,
        old: &Export,
        old_outside: &OutsideProofs,
        options: Option<&AnchorOptions>,
    ) -> anyhow::Result<()> {
        let mut draft = self.draft;
        let mut export = old.clone();
        let path = draft.folder.join(ENTRIES_FILE);
        self.entries
            .and_then(|file| file.into_inner()?.sync_all())
            .with_context(|| format!("cannot write `{}`", path.display()))?;

        let mut frontier = Frontier::from_nodes(TreeSize(old.from.0), old.frontier.clone())?;
        for line in BufReader::new(File::open(&path)?).split(b'\n') {
            let line = line?;
            frontier.push(parse_hidden(&line).unwrap_or_else(|| leaf_of(&line)));
        }

        let range = Head::new(&old.origin, frontier.size(), frontier.root());
        let signed = CheckpointProofs::fetch(client, client.checkpoint(None).await?).await?;
        let tree = Head::of(signed.checkpoint.checkpoint());
        export.size = tree.size;
        export.path = client.renew_path(&range, &tree).await?;

        let mut outside = OutsideProofs::default();
        if let Some(options) = options {
            let anchors = client.anchors_across(&tree, old.from..=old.to, &signed.changes, options);
            outside = anchors.await?.proofs;
            client.carry_over(old_outside, &tree, &mut outside).await?;
        }

        draft.complete(export, &signed, &outside, &client.current_policy())?;
        draft.finish()
    }
}

/// An export under its temporary name. Dropping an unfinished draft deletes the directory.
struct Draft {
    folder: PathBuf,
    out: PathBuf,
    digests: BTreeMap<String, [u8; 32]>,
    is_finished: bool,
}

impl Draft {
    fn create(out: &Path) -> anyhow::Result<Self> {
        if fs::symlink_metadata(out).is_ok() {
            bail!(
                "`{}` already exists: choose another directory",
                out.display()
            );
        }

        let name = out
            .file_name()
            .with_context(|| Usage(format!("invalid `--out` directory `{}`", out.display())))?;
        let mut partial = name.to_owned();
        partial.push(".partial");
        let folder = out.with_file_name(partial);

        fs::create_dir(&folder).with_context(|| {
            let folder = folder.display();
            format!("cannot create `{folder}` (if an interrupted export left it behind, delete it)")
        })?;
        Ok(Self {
            folder,
            out: out.to_owned(),
            digests: BTreeMap::new(),
            is_finished: false,
        })
    }

    /// Writes a file, and keeps its digest for the list in `export.json`.
    fn write(&mut self, name: &str, bytes: &[u8]) -> anyhow::Result<()> {
        self.digests.insert(name.to_owned(), sha3_256(bytes));
        self.write_undigested(name, bytes)
    }

    fn write_undigested(&self, name: &str, bytes: &[u8]) -> anyhow::Result<()> {
        let path = self.folder.join(name);
        file::replace(&path, bytes).with_context(|| format!("cannot write `{}`", path.display()))
    }

    /// Writes all files but the entries, and verifies the result. Returns the report and the digest
    /// of `export.json`.
    fn complete(
        &mut self,
        mut export: Export,
        signed: &CheckpointProofs,
        outside: &OutsideProofs,
        policy: &Policy,
    ) -> anyhow::Result<(ExportReport, String)> {
        let checkpoint = &signed.checkpoint;
        self.write(CHECKPOINT_FILE, checkpoint.note().encode().as_bytes())?;
        self.write(GENESIS_FILE, &signed.genesis.encode())?;
        self.write(POLICY_FILE, policy.to_text().as_bytes())?;
        self.write(README_FILE, readme(&export, checkpoint).as_bytes())?;

        export.files = std::mem::take(&mut self.digests);
        let description = export.render();
        self.write_undigested(EXPORT_FILE, description.as_bytes())?;

        if !outside.is_empty() {
            self.write_undigested(OUTSIDE_FILE, outside.render().as_bytes())?;
        }
        if !signed.changes.is_empty() {
            let texts: Vec<String> = signed
                .changes
                .iter()
                .map(|change| String::from_utf8(change.encode()))
                .collect::<Result<_, _>>()?;
            self.write_undigested(MEMBERS_FILE, &serde_json::to_vec(&texts)?)?;
        }

        // Missing witnesses were warned of; the recipient's policy decides whether they matter.
        let policy = policy.without_witnessed().without_retired_algorithms();
        let report = verify(&self.folder, export, &policy)?;
        Ok((report, hex::encode(sha3_256(description.as_bytes()))))
    }

    /// Syncs the directory to disk, then renames it to its final name.
    fn finish(mut self) -> anyhow::Result<()> {
        let rename = || {
            file::sync_directory(&self.folder)?;
            fs::rename(&self.folder, &self.out)?;
            file::sync_parent(&self.out)
        };
        rename().with_context(|| format!("cannot finish `{}`", self.out.display()))?;
        self.is_finished = true;
        Ok(())
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        if !self.is_finished {
            drop(fs::remove_dir_all(&self.folder));
        }
    }
}

/// Resolves `--from` and `--to` to sequence numbers.
async fn resolve_range(
    client: &Client,
    checkpoint: &Arc<VerifiedCheckpoint>,
    Bounds { from, to }: Bounds,
) -> anyhow::Result<(Seq, Seq)> {
    let size = checkpoint.size();
    let sealed = checkpoint.sealed();
    let last = size.last().context("the ledger is empty")?;

    let from = match from {
        None => Seq(0),
        Some(Bound::Seq(seq)) => seq,
        Some(Bound::Time(time)) => {
            let located = client
                .locate(checkpoint, |entry_time| entry_time >= time)
                .await?;
            if located.from.is_none() {
                return Err(Usage(format!(
                    "--from {time} is later than the latest checkpoint, sealed at {sealed}"
                ))
                .into());
            }
            // The entry before the range proves that none is missing at its start.
            located.before.unwrap_or(Seq(0))
        }
    };

    let to = match to {
        None => last,
        Some(Bound::Seq(seq)) => seq,
        Some(Bound::Time(time)) => {
            let located = client
                .locate(checkpoint, |entry_time| entry_time > time)
                .await?;
            located.from.ok_or_else(|| {
                Usage(format!(
                    "--to {time} is not sealed yet: the latest checkpoint was sealed at \
                         {sealed}; omit --to to export up to that checkpoint"
                ))
            })?
        }
    };

    if from > to {
        return Err(Usage(format!(
            "the range is empty: --from (entry {from}) is after --to (entry {to})"
        ))
        .into());
    }
    if to > last {
        let error = format!("--to (entry {to}) is not sealed yet: the last sealed entry is {last}");
        return Err(Usage(error).into());
    }
    Ok((from, to))
}

/// Fetches the proofs from outside the operator, and returns them with the range's last entry.
///
/// A ledger's newest entries are never witnessed, if only because a head is stored in an entry. An
/// open range that needs witnesses therefore ends where they do.
async fn fetch_outside_proofs(
    client: &Client,
    signed: &CheckpointProofs,
    from: Seq,
    mut to: Seq,
    is_open_ended: bool,
    anchors: &AnchorArgs,
) -> anyhow::Result<(Seq, OutsideProofs)> {
    if anchors.no_anchors {
        return Ok((to, OutsideProofs::default()));
    }

    let checkpoint = &signed.checkpoint;
    let tree = Head::of(checkpoint.checkpoint());
    let options = anchors.options()?;
    let needs_witnesses = options.wait.is_some() || client.policy().witnessed().is_some();

    if needs_witnesses && is_open_ended {
        let last = client
            .last_activity(from, checkpoint)
            .await?
            .unwrap_or(from);
        let silent = client.request_outside_proofs(last).await?;
        let witnessed = client
            .witnessed_heads(&tree, last, &options)
            .await?
            .witnessed;
        if let Some(end) = witnessed.last()
            && end >= from
        {
            to = end;
        }
        if to < last {
            if let Some(warning) = silent {
                eprintln!("warning: {warning}");
            }
            eprintln!(
                "warning: the entries after {to} are not witnessed yet and were left out: pass \
                 `--wait-for-witness` to include them"
            );
        }
    }

    let anchors = client
        .anchors_across(&tree, from..=to, &signed.changes, &options)
        .await?;
    if needs_witnesses && !anchors.witnessed.covers(to) {
        eprintln!(
            "warning: entry {to} is not witnessed yet, so an audit will refuse this export: pass \
             `--wait-for-witness`"
        );
    }
    Ok((to, anchors.proofs))
}

/// Downloads the range into the entries file.
async fn download_entries(
    client: &Client,
    checkpoint: &Arc<VerifiedCheckpoint>,
    from: Seq,
    to: Seq,
    draft: &Draft,
) -> anyhow::Result<Export> {
    let path = draft.folder.join(ENTRIES_FILE);
    let write_error = || format!("cannot write `{}`", path.display());
    let mut file = BufWriter::new(File::create_new(&path).with_context(write_error)?);
    let mut range = client.range(from, to, Arc::clone(checkpoint))?;

    let progress = output::progress_bar(to.0 - from.0 + 1, "entries");
    let mut has_hidden = false;
    let mut positions = (from.0..).map(Seq);
    while let Some(page) = range.page().await? {
        progress.inc(u64::try_from(page.len()).unwrap_or(0));
        for (item, seq) in page.into_iter().zip(&mut positions) {
            let written = match (item, range.stub(seq)) {
                (RangeItem::Entry(line), _) => file.write_all(&line),
                (RangeItem::Hidden(_), Some(stub)) => file.write_all(&stub.encode()),
                (RangeItem::Hidden(leaf), None) => {
                    has_hidden = true;
                    file.write_all(hidden_line(leaf).as_bytes())
                }
            };
            written
                .and_then(|()| file.write_all(b"\n"))
                .with_context(write_error)?;
        }
    }

    progress.finish_and_clear();
    file.flush()
        .and_then(|()| file.get_ref().sync_all())
        .with_context(write_error)?;

    // Only an export that hides other tenants' entries names its tenant.
    let tenant = if has_hidden { client.tenant() } else { "" };
    Ok(Export {
        origin: client.origin().to_owned(),
        tenant: tenant.to_owned(),
        from,
        to,
        size: checkpoint.size(),
        frontier: range.frontier().to_vec(),
        path: range.path().to_vec(),
        files: BTreeMap::new(),
    })
}

/// Verifies the directory as its recipient will.
fn verify(folder: &Path, export: Export, policy: &Policy) -> anyhow::Result<ExportReport> {
    let mut check = ExportCheck::new(export, policy);
    for name in DIGESTED_FILES {
        check.push_file(name, &fs::read(folder.join(name))?);
    }

    let mut lines = BufReader::new(File::open(folder.join(ENTRIES_FILE))?);
    let mut line = Vec::new();
    loop {
        line.clear();
        lines.read_until(b'\n', &mut line)?;
        if line.pop().is_none() || !check.push_line(&line) {
            break;
        }
    }

    if check.has_met_removal() {
        bail!(
            "entries expired while they were being read: try again, and if this error stays, run \
             `candor audit ledger`"
        );
    }
    Ok(check.finish(&ExpectedExport::default()))
}

fn report_json(report: &ExportReport, out: &Path, digest: &str) -> serde_json::Value {
    let findings = report.findings.iter().map(ToString::to_string);
    json!({
        "folder": out.display().to_string(),
        "export": format!("sha3-256:{digest}"),
        "origin": report.origin,
        "tenant": report.tenant,
        "from": report.from.0,
        "to": report.to.0,
        "size": report.size.0,
        "first_time": report.first.map(|time| time.to_string()),
        "last_time": report.last.map(|time| time.to_string()),
        "shown": report.shown,
        "hidden": report.hidden,
        "complete": report.tests.complete.verdict.as_str(),
        "findings": findings.collect::<Vec<_>>(),
    })
}

fn report_text(report: &ExportReport, out: &Path, digest: &str) -> String {
    let mut text = output::Lines::default();
    let from = report.from;
    let to = report.to;
    let folder = out.display();
    text.push(format_args!(
        "wrote      {folder}: entries {from} to {to} as of size {}",
        report.size
    ));

    let hidden = match report.hidden {
        0 => "none hidden".to_owned(),
        hidden if report.tenant.is_empty() => format!("{hidden} expired ones as hashes only"),
        hidden => format!("{hidden} expired or of other tenants as hashes only"),
    };
    text.push(format_args!(
        "included   {} entries, {hidden}",
        report.shown
    ));
    if report.hidden > 0 && !report.tenant.is_empty() {
        text.push("note       the ledger has tenants of its own; to include all tenants, use the right `audit-all`, as in `--config ledger/operator.toml`");
    }
    text.push(format_args!(
        "digest     sha3-256:{digest} (of export.json; identifies the complete export)"
    ));
    text.push(format_args!(
        "verify     candor verify {folder} --trust POLICY"
    ));
    for finding in &report.findings {
        text.push(format_args!("finding    {}", escaped(&finding.to_string())));
    }
    text.into_text()
}

/// Renders the README for the recipient of the export.
fn readme(export: &Export, checkpoint: &VerifiedCheckpoint) -> String {
    let from = export.from;
    let to = export.to;
    let size = export.size;
    let origin = escaped(&export.origin);
    let sealed = checkpoint.sealed();
    let scope = if export.tenant.is_empty() {
        "All entries in the range are included. Of an expired one, only hashes remain.".to_owned()
    } else {
        format!(
            "The entries of tenant {} and the log's own entries are included. Every other entry is\n\
             replaced by its hash, so that no position is skipped. So is an expired entry.",
            escaped(&export.tenant)
        )
    };
    format!(
        "EXPORT FROM A CANDOR LEDGER\n\
         \n\
         Log:      {origin}\n\
         Entries:  {from} to {to}\n\
         As of:    the checkpoint of {size} entries, sealed {sealed}\n\
         \n\
         {scope}\n\
         \n\
         To verify this export offline, on any machine:\n\
         \n\
         \x20   candor-audit export DIRECTORY --trust POLICY\n\
         \n\
         POLICY is a text file with the log's public keys. Obtain it from the log's operator through\n\
         an independent channel. Do not rely on the {POLICY_FILE} in this directory: it only shows which\n\
         keys the operator trusted, and anyone who forges a ledger can include matching keys.\n\
         \n\
         If you requested a specific range, pass it with --from and --to. The tool then rejects an\n\
         export that does not cover it. A time range starts with the last entry before it and ends\n\
         with the first entry after it.\n\
         \n\
         {ENTRIES_FILE}    the entries, one per line, in canonical JSON\n\
         {CHECKPOINT_FILE}       the log's three signatures and the cosignatures of its nodes\n\
         {EXPORT_FILE}      the list of files, and the proof that links the entries to the checkpoint\n\
         {GENESIS_FILE}  the ledger's first entry, with its initial keys and members\n\
         {MEMBERS_FILE}     receipts of membership changes, if any, for verifying with an older policy\n\
         {OUTSIDE_FILE}     witnesses' cosignatures and time stamps, if any\n\
         {POLICY_FILE}       the sender's trust policy\n\
         \n\
         This export proves what was recorded, in which order, and that none of it has changed since.\n\
         It does not prove that an output was correct or that a caller reported its model truthfully,\n\
         and it does not contain the outputs.\n"
    )
}

fn parse_start(text: &str) -> Result<Bound, String> {
    Bound::parse_start(text).map_err(|_| EXPECTED_BOUND.to_owned())
}

fn parse_end(text: &str) -> Result<Bound, String> {
    Bound::parse_end(text).map_err(|_| EXPECTED_BOUND.to_owned())
}

const EXPECTED_BOUND: &str =
    "expected a sequence number, or a UTC time such as 2026-05-14 or 2026-05-14T10:00:00Z";
