//! `candor-audit ledger`.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use candor_ledger::anchoring::OutsideReport;
use candor_ledger::entry::Params;
use candor_ledger::escape::escaped;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::internal::ReplayExt as _;
use candor_ledger::note::NOTE_LEN_MAX;
use candor_ledger::policy::Policy;
use candor_ledger::replay::{LedgerReport, Mode, ReadEntry, Replay};
use candor_ledger::time::Micros;
use candor_ledger::tree::NodeHash;
use candor_ledger::verify::{Fault, Finding};
use candor_report::summary::{Age, FUTURE_TOLERANCE_MS};
use candor_runtime::now;

use crate::CommandResult;
use crate::archive::Archive;
use crate::args::{Demands, LedgerArgs, Output, VerdictArgs, add_unmet};
use crate::directory::{
    DerivedFile, Difference, LedgerDir, checkpoint_file, entry_file, is_backup, offsets_file,
    open_lines, tree_file,
};
use crate::entries::{Chunk, End, Entries, Next, Opener};
use crate::expiry::{self, ExpiryAudit};
use crate::export::is_inside;
use crate::pages::{self, Cursor};
use crate::progress::Progress;
use crate::read::{self, ReadError};
use crate::recompute::Recomputation;
use crate::records::Records;
use crate::report;
use crate::saved_heads::{self, TIMESTAMP_VERIFIER};
use crate::stored_stamps::AnchorValues;
use crate::summary;
use crate::trust::TrustSummary;
#[cfg(feature = "online")]
use crate::{grpc, tiles};
#[cfg(feature = "online")]
use candor_client::{TlsFiles, tls_from_environment};

/// A token has 71 characters.
#[cfg(feature = "online")]
const TOKEN_LEN_MAX: usize = 1_024;

/// Witnesses sign about once a minute, so a ledger in use always has an end that they have not seen.
pub(crate) const USUAL_UNWITNESSED_MS: u64 = 5 * 60_000;

pub(crate) fn run(args: &LedgerArgs, output: Output) -> CommandResult {
    let verdict = VerdictArgs {
        // `run_with` applies this command's own `--max-age` through the replay.
        verbose: args.verbose,
        ..VerdictArgs::default()
    };
    run_with(args, verdict, &Demands::default(), output)
}

/// Audits a ledger, and treats its verdict like that on a file.
pub(crate) fn run_with(
    args: &LedgerArgs,
    verdict: VerdictArgs,
    demands: &Demands<'_>,
    output: Output,
) -> CommandResult {
    let (policy, trust) = TrustSummary::read(&args.trust)?;
    let since = saved_heads::options(&args.since)?.since;

    let mut expiries = ExpiryAudit::default();
    let (audit, index, records) = loop {
        let mut replay = start_replay(args, &policy, &since)?;
        let index = Recomputation::attach(&mut replay, args.skip_index);
        let mut records = Records::new(output);
        let anchors = args.anchors.load(&mut replay, now())?;

        let mut audit = audit_source(args, replay, &mut records, &mut expiries)?;
        if let Some(anchors) = anchors {
            anchors.finish(&mut audit.report, audit.outside.founded);
        }
        if !expiries.must_repeat {
            break (audit, index, records);
        }
    };
    let SourceAudit {
        mut report,
        outside,
        compared,
    } = audit;
    report.caveats.extend(index.caveat());
    let unmet = demands.unmet(report.origin.as_deref(), &outside);
    add_unmet(unmet, &mut report.findings, &mut report.outcome);

    // The `--max-age` of this command goes by the ledger's clock, so the age must too.
    let witnesses = if args.max_age.is_some() {
        &OutsideReport::default()
    } else {
        &outside
    };
    let age = Age::of_checkpoint(report.newest.as_slice(), witnesses);
    verdict.require_age(&age, &mut report.findings, &mut report.outcome);

    let mut summary = summary::for_ledger(&report, &outside, age, &expiries.removed);
    summary.warnings.extend(records.warnings());
    if is_inside(&args.trust.policy, &args.dir) {
        let warning = "the trust policy is the directory's own, so whoever made it chose the keys: if \
                       it is not yours, pass your own copy with --trust";
        summary.warnings.push(warning.to_owned());
    }

    let details = || {
        let compared = index.add_to_text(compared);
        report::ledger_details(&report, &outside, &trust, &compared, &records.to_text())
    };
    let json = || {
        let mut json = report::ledger_json(&report, &outside, &trust, &records.to_json());
        if let Some(json) = json.as_object_mut() {
            json.insert("expiries".to_owned(), expiry::to_json(&expiries.removed));
        }
        index.add_to_json(json)
    };
    Ok(verdict.print(&summary, output, details, json))
}

/// Prepares a replay with the auditor's options. `since` has the notes of `--since`, after their names.
fn start_replay<'p>(
    args: &LedgerArgs,
    policy: &'p Policy,
    since: &[(String, Vec<u8>)],
) -> Result<Replay<'p>, ReadError> {
    let mode = if args.no_fast_path {
        Mode::Plain
    } else {
        Mode::Fast
    };

    let mut replay = Replay::with_mode(policy, mode);
    for (place, note) in since {
        replay.since(place, note);
    }

    saved_heads::push_heads(&args.heads, &mut replay)?;
    replay.allow_unwitnessed(unwitnessed_ms(args.max_unwitnessed));
    if let Some(size) = args.accept_expiries_before {
        replay.accept_expiries_before(TreeSize(size));
    }
    if let Some(max_age) = args.max_age {
        replay.require_sealed_since(before_now(max_age));
        replay.require_sealed_until(now().plus_millis(FUTURE_TOLERANCE_MS));
    }
    Ok(replay)
}

/// Returns the end that a ledger may have without its witnesses, by `--max-unwitnessed`.
pub(crate) fn unwitnessed_ms(flag: Option<Duration>) -> u64 {
    flag.map_or(USUAL_UNWITNESSED_MS, |tail| {
        u64::try_from(tail.as_millis()).unwrap_or(u64::MAX)
    })
}

/// Returns the local time minus `age`.
fn before_now(age: Duration) -> Micros {
    let micros = u64::try_from(age.as_micros()).unwrap_or(u64::MAX);
    Micros(now().0.saturating_sub(micros))
}

/// The reports on the ledger and on the outside evidence for it.
pub(crate) type Reports = (LedgerReport, OutsideReport);

/// The result of auditing a directory or a node.
pub(crate) struct SourceAudit {
    pub(crate) report: LedgerReport,
    outside: OutsideReport,
    /// The parts of the ledger that were verified, in words.
    compared: &'static str,
}

type AuditResult = Result<SourceAudit, ReadError>;

/// The URL schemes of a node's HTTP port and client port.
const URL_SCHEMES: [&str; 4] = ["http://", "https://", "grpc://", "grpcs://"];

#[cfg(not(feature = "online"))]
pub(crate) fn audit_source(
    args: &LedgerArgs,
    replay: Replay<'_>,
    records: &mut Records,
    expiries: &mut ExpiryAudit,
) -> AuditResult {
    let source = args.dir.to_string_lossy();
    if URL_SCHEMES.iter().any(|scheme| source.starts_with(scheme)) {
        let message = "cannot read from a URL: this program was built without the `online` feature";
        return Err(ReadError::new(&args.dir, message));
    }
    audit_directory(args, replay, records, expiries)
}

#[cfg(feature = "online")]
pub(crate) fn audit_source(
    args: &LedgerArgs,
    mut replay: Replay<'_>,
    records: &mut Records,
    expiries: &mut ExpiryAudit,
) -> AuditResult {
    let source = args.dir.to_string_lossy();
    if !URL_SCHEMES.iter().any(|scheme| source.starts_with(scheme)) {
        return audit_directory(args, replay, records, expiries);
    }

    let over_grpc = source.starts_with("grpc");
    let tls = match &args.ca {
        Some(ca) => Some(TlsFiles {
            ca: ca.clone(),
            own: None,
        }),
        None => {
            tls_from_environment().map_err(|error| ReadError::new(&error.path, error.problem))?
        }
    };
    let token = match &args.token_file {
        None => None,
        Some(path) => Some(read::text(path, TOKEN_LEN_MAX)?.trim().to_owned()),
    };

    if over_grpc && args.hashes_only {
        let message = "`--hashes-only` requires the node's HTTP port: http://host:port";
        return Err(ReadError::new(&args.dir, message));
    }

    let compared;
    let (report, outside) = if over_grpc {
        let node = Arc::new(grpc::Node::new(&source, token.as_deref(), tls)?);
        if let Some(verify) = TIMESTAMP_VERIFIER {
            let node = Arc::clone(&node);
            replay.read_timestamps(verify, move |seq, role, _| node.read_content(seq, role));
        }
        compared = "chain, tree, rules (stored tree and offsets are not available over gRPC)";
        grpc::audit(&node, replay, records, expiries)?
    } else {
        let remote = tiles::Remote::new(&source, token, tls.as_ref())?;
        if let Some(verify) = TIMESTAMP_VERIFIER {
            // Tiles have no contents, so the verdict counts the stamps that it lacks.
            replay.read_timestamps(verify, |_, _, _| None);
        }
        if args.hashes_only {
            compared = "hash tiles only";
            tiles::rebuild(&remote, replay)?
        } else {
            compared = "chain, tree, rules, hash tiles";
            tiles::audit(&remote, replay, records, expiries)?
        }
    };
    Ok(SourceAudit {
        report,
        outside,
        compared,
    })
}

fn audit_directory(
    args: &LedgerArgs,
    mut replay: Replay<'_>,
    records: &mut Records,
    expiries: &mut ExpiryAudit,
) -> AuditResult {
    if is_backup(&args.dir) {
        let problem = "this is a backup: check it with `verify`";
        return Err(ReadError::new(&args.dir, problem));
    }

    let folder = LedgerDir::open(&args.dir)?;
    if let Some(verify) = TIMESTAMP_VERIFIER {
        let mut values = AnchorValues::beside(&folder.path(""));
        replay.read_timestamps(verify, move |_, _, digest| values.read(digest));
    }

    let archive = match (&args.archive, folder.archived.values().next()) {
        (Some(location), _) => Some(Arc::new(Archive::open(location)?)),
        (None, None) => None,
        (None, Some(object)) => {
            let count = folder.archived.len();
            let message = format!(
                "{count} of the entry files are archived, starting with `{object}`: pass the \
                 archive with --archive, or audit a running node by its URL"
            );
            return Err(ReadError::new(&args.dir, message));
        }
    };

    let (mut report, outside) =
        replay_directory(&folder, archive.as_ref(), replay, records, expiries)?;
    for finding in &mut report.findings {
        if let Some(archive) = &archive
            && let Some(seq) = finding.seq
            && let Some(object) = folder.archive_object(seq.0)
        {
            let object = archive.describe(object);
            finding.problem = format!("{} (the entry is archived in {object})", finding.problem);
        }
    }

    Ok(SourceAudit {
        report,
        outside,
        compared: "chain, tree, rules, stored tree and offsets",
    })
}

fn replay_directory<'a>(
    folder: &'a LedgerDir,
    archive: Option<&'a Arc<Archive>>,
    replay: Replay<'a>,
    records: &'a mut Records,
    expiries: &'a mut ExpiryAudit,
) -> Result<Reports, ReadError> {
    let files = folder.entry_files.iter().map(|first| -> Opener {
        let path = folder.path(&entry_file(*first));
        match folder.archived.get(first).cloned().zip(archive.cloned()) {
            Some((object, archive)) => Box::new(move || archive.read(&object)),
            None => Box::new(move || open_lines(&path)),
        }
    });
    let mut audit = DirectoryAudit {
        folder,
        archive: archive.map(Arc::as_ref),
        entries: Entries::open(files, replay.mode()),
        replay,
        records,
        expiries,
        cursor: None,
        tree: StoredTree::default(),
        checkpoints: folder.checkpoints.iter().copied().peekable(),
        progress: Progress::new(folder.entry_bytes()),
        entries_per_file: None,
        deferred_findings: Vec::new(),
    };

    audit.read_entries();
    audit.read_checkpoints_beyond();
    audit.compare_ends();
    audit.resolve_deferred_findings();
    audit.allow_for_restore();
    audit.progress.finish();
    audit.remark_on_unknown_files();
    audit.end_pass()?;
    Ok(audit.replay.finish_with_outside())
}

/// The state of one pass over a ledger directory.
struct DirectoryAudit<'a, I: Iterator<Item = u64>> {
    folder: &'a LedgerDir,
    archive: Option<&'a Archive>,
    replay: Replay<'a>,
    records: &'a mut Records,
    expiries: &'a mut ExpiryAudit,
    entries: Entries,
    /// For the lines that are read a second time.
    cursor: Option<Cursor>,
    tree: StoredTree,
    checkpoints: std::iter::Peekable<I>,
    progress: Progress,
    entries_per_file: Option<u64>,
    /// Findings that a node also causes by writing while the audit reads.
    deferred_findings: Vec<Finding>,
}

impl<I: Iterator<Item = u64>> DirectoryAudit<'_, I> {
    fn read_entries(&mut self) {
        for first in &self.folder.entry_files {
            let size = self.replay.size();
            if *first != size.0 {
                let expected = entry_file(size.0);
                let found = self.folder.stored_file(*first);
                let message =
                    format!("expected a file that starts at entry {size}, but found {found}");
                self.stop_as_tampered("entries-missing", message, |finding| {
                    finding.diff(expected, found)
                });
            }

            if self.replay.stopped().is_some() {
                return;
            }
            if let Err(error) = self.read_file(*first) {
                let name = match self.folder.archived.get(first).zip(self.archive) {
                    Some((object, archive)) => archive.describe(object),
                    None => self.folder.stored_file(*first),
                };
                self.report_unreadable(&name, &error);
                // The next file would look like a gap, but nothing was shown to be tampered with.
                return self.replay.stop();
            }
        }
    }

    /// Verifies one entry file and its offsets.
    fn read_file(&mut self, first: u64) -> io::Result<()> {
        // In this order, because a running node may compress the file at any moment.
        let (mut offsets, difference) = DerivedFile::open(self.folder, offsets_file(first));
        if self.folder.archived.contains_key(&first) || self.folder.is_compressed(first) {
            offsets = DerivedFile::absent();
        } else if let Some(difference) = difference {
            self.report_difference(&offsets.name, &difference, |_| Seq(first));
        }

        let mut end = 0;
        loop {
            let next = self.entries.next()?;
            if !matches!(next, Next::End(End::Complete)) && !self.continues_in(first) {
                self.report_overfull_file(first);
                return Ok(());
            }

            match next {
                Next::End(End::Complete) => break,
                Next::End(End::Torn) if self.is_unsealed() => {
                    let size = self.replay.size();
                    let remark = format!(
                        "entry {size} is truncated, as happens after a crash, and was ignored"
                    );
                    self.replay.remark(remark);
                    return Ok(());
                }
                Next::End(End::Torn | End::TooLong) => {
                    let message = "the line is truncated or exceeds the maximum entry size";
                    self.stop_as_tampered("entry-malformed", message, |finding| finding);
                    return Ok(());
                }
                Next::Entries(chunk) => {
                    end = self.replay_chunk(chunk, first, end, &mut offsets);
                    if self.replay.stopped().is_some() {
                        return Ok(());
                    }
                }
            }
        }

        if let Some((name, difference)) = offsets.check_end() {
            self.report_difference(&name, &difference, |index| Seq(first + index));
        }
        Ok(())
    }

    /// Reports that a file contains more entries than it should.
    fn report_overfull_file(&mut self, first: u64) {
        let file = self.folder.stored_file(first);
        let message = format!("the entry is stored in {file}, which should end before it");
        self.stop_as_tampered("entry-out-of-order", message, |finding| finding);
    }

    /// Replays a chunk that starts at byte `start` of a file, and returns the offset of its end.
    fn replay_chunk(
        &mut self,
        chunk: Chunk,
        first: u64,
        start: u64,
        offsets: &mut DerivedFile,
    ) -> u64 {
        let size = self.replay.size();
        let mut end = start;
        self.replay.prefetch(&chunk.entries);
        for (entry, len) in chunk.iter() {
            end += len;
            self.replay_entry(entry, first, end, offsets);
            if self.replay.stopped().is_some() {
                break;
            }
        }

        self.records
            .add_each(size..self.replay.size(), chunk.checked);
        self.progress.advance(end - start);
        end
    }

    /// Replays the next entry of a file. Its line ends at byte `end`.
    fn replay_entry(&mut self, entry: &ReadEntry, first: u64, end: u64, offsets: &mut DerivedFile) {
        if !self.continues_in(first) {
            return self.report_overfull_file(first);
        }

        let per_file = self.entries_per_file();
        let mut differences = Vec::new();
        let tree = &mut self.tree;
        let folder = self.folder;
        let compare = |level: u8, index: u64, hash: NodeHash| {
            tree.compare_next(folder, per_file, level, index, hash, |name, difference| {
                differences.push((name, difference, last_covered(level, index)));
            });
        };
        let read_page =
            |start| pages::from_directory(folder, self.archive, start, &mut self.cursor);
        if !self
            .expiries
            .push(&mut self.replay, entry, read_page, compare)
        {
            return;
        }

        for (name, difference, seq) in differences {
            self.report_difference(&name, &difference, |_| seq);
        }
        self.read_checkpoints_here();
        if let Some(difference) = offsets.compare_next(end.to_le_bytes()) {
            self.report_difference(&offsets.name, &difference, |index| Seq(first + index));
        }
    }

    /// Verifies the stored checkpoints up to the replay's current size.
    fn read_checkpoints_here(&mut self) {
        let size = self.replay.size().0;
        while let Some(size) = self
            .checkpoints
            .next_if(|checkpoint_size| *checkpoint_size <= size)
        {
            let name = checkpoint_file(size);
            match read::file(&self.folder.path(&name), NOTE_LEN_MAX) {
                Ok(note) => self.replay.push_checkpoint(&name, &note),
                // A running node may have pruned it since it was listed.
                Err(error) if !self.folder.path(&name).exists() => {
                    self.deferred_findings.push(unreadable(&name, &error));
                }
                Err(error) => self.report_unreadable(&name, &error),
            }
        }
    }

    /// Passes the replay the checkpoints that cover more entries than the directory has.
    fn read_checkpoints_beyond(&mut self) {
        if !self.folder.has_checkpoints() {
            let message = "the directory does not exist";
            let place = "checkpoints";
            let finding = Finding::new(Fault::NotUnderstood, "not-readable", place, message);
            self.replay.report(finding);
        }
        if self.replay.stopped().is_some() {
            return;
        }

        while let Some(size) = self.checkpoints.next() {
            let name = checkpoint_file(size);
            match read::file(&self.folder.path(&name), NOTE_LEN_MAX) {
                Ok(note) => self.replay.push_beyond(&name, &note),
                Err(error) => self.report_unreadable(&name, &error),
            }
        }
    }

    /// Checks that the stored tree ends where the entries end.
    fn compare_ends(&mut self) {
        if self.replay.stopped().is_some() {
            return;
        }

        let size = self.replay.size();
        let StoredTree { current, compared } = std::mem::take(&mut self.tree);
        for (level, first) in self.folder.tree_files.difference(&compared) {
            let name = tree_file(*level, *first);
            let difference = Difference::Long { items: 0 };
            self.report_difference(&name, &difference, |_| Seq(size.0));
        }

        for (name, difference) in current.into_iter().filter_map(DerivedFile::check_end) {
            self.report_difference(&name, &difference, |_| Seq(size.0));
        }
    }

    /// Reports a difference in a derived file. A file that is short only for unsealed entries is
    /// not a finding: a crash leaves this state, and the node repairs it on startup.
    /// `item_seq` maps the index of an item in the file to the entry that the finding names.
    fn report_difference(
        &mut self,
        name: &str,
        difference: &Difference,
        item_seq: impl Fn(u64) -> Seq,
    ) {
        let (seq, detail) = match difference {
            // A running node creates a derived file after the first entry that needs it.
            Difference::Unreadable(error)
                if error.kind() == io::ErrorKind::NotFound
                    && self.is_unsealed()
                    && !self.replay.sealed().covers(item_seq(0)) =>
            {
                return self.deferred_findings.push(unreadable(name, error));
            }
            Difference::Unreadable(error) => return self.report_unreadable(name, error),
            Difference::Other { index } => (
                item_seq(*index),
                format!("{name} does not match the value computed from the entry"),
            ),
            Difference::Short { index } => {
                let seq = item_seq(*index);
                if !self.replay.sealed().covers(seq) && self.is_unsealed() {
                    let remark =
                        format!("{name} ends before entry {seq}, as happens after a crash");
                    return self.replay.remark(remark);
                }
                (seq, format!("{name} ends before this entry"))
            }
            Difference::Long { items } => {
                let seq = item_seq(*items);
                (
                    seq,
                    format!("{name} continues past the last entry, so entries were removed"),
                )
            }
        };

        let problem = format!("a derived file is corrupt or the entry was modified: {detail}");
        let finding = Finding::at(Fault::Tampered, "derived-file-differs", seq, problem);
        if matches!(difference, Difference::Long { .. }) && self.is_unsealed() {
            self.deferred_findings.push(finding);
        } else {
            self.replay.report(finding);
        }
    }

    /// Reports the findings that were set aside, unless a node appended entries during the audit.
    /// Its derived files then run ahead of the entries that were read, and it has stored and pruned
    /// checkpoints since they were listed.
    fn resolve_deferred_findings(&mut self) {
        if !self.folder.has_grown() {
            for finding in self.deferred_findings.drain(..) {
                self.replay.report(finding);
            }
            return;
        }

        self.replay.excuse_unkept();
        let remark = "a node appended to the directory during the audit: the verdict is as of the \
                      newest checkpoint when it began";
        self.replay.remark(remark.to_owned());
    }

    /// A backup's tail and a feed have only some of their checkpoints. The entry that excuses the
    /// others comes when the restored node first runs.
    fn allow_for_restore(&mut self) {
        if self.folder.is_newly_restored() {
            self.replay.excuse_unkept();
            let remark = "the directory was restored from a backup: the ledger may have had later \
                          entries";
            self.replay.remark(remark.to_owned());
        }
    }

    fn end_pass(&mut self) -> Result<(), ReadError> {
        let read_page =
            |start| pages::from_directory(self.folder, self.archive, start, &mut self.cursor);
        self.expiries.end_pass(&mut self.replay, read_page)
    }

    fn report_unreadable(&mut self, name: &str, error: &dyn std::error::Error) {
        self.replay.report(unreadable(name, error));
    }

    /// Reports tampering at the next entry and stops the replay.
    fn stop_as_tampered(
        &mut self,
        code: &'static str,
        message: impl Into<String>,
        decorate: impl FnOnce(Finding) -> Finding,
    ) {
        let seq = Seq(self.replay.size().0);
        let finding = Finding::at(Fault::Tampered, code, seq, message);
        self.replay.report(decorate(finding));
        self.replay.stop();
    }

    /// Returns whether the next entry belongs in the file that starts at `first`.
    fn continues_in(&mut self, first: u64) -> bool {
        self.replay.size().0 < first.saturating_add(self.entries_per_file())
    }

    /// Returns the number of entries per entry file, which is also the number of nodes per tree
    /// file. The genesis entry fixes this value.
    fn entries_per_file(&mut self) -> u64 {
        if self.entries_per_file.is_none() {
            self.entries_per_file = self.replay.log().map(|log| log.params.entries_per_file);
        }
        self.entries_per_file
            .unwrap_or(Params::DEFAULT.entries_per_file)
    }

    /// Returns whether the replay has passed the last retained checkpoint.
    fn is_unsealed(&self) -> bool {
        let newest = self.folder.checkpoints.last().copied().unwrap_or(0);
        TreeSize(newest) <= self.replay.size()
    }

    fn remark_on_unknown_files(&mut self) {
        if !self.folder.unknown_files.is_empty() {
            let names = self.folder.unknown_files.join(", ");
            self.replay.remark(format!(
                "ignored files that are not part of a ledger: {names}"
            ));
        }
    }
}

fn unreadable(name: &str, error: &dyn std::error::Error) -> Finding {
    let message = escaped(&error.to_string()).to_string();
    Finding::new(Fault::NotUnderstood, "not-readable", name, message)
}

/// Returns the last entry covered by a tree node.
fn last_covered(level: u8, index: u64) -> Seq {
    Seq(((index + 1) << level) - 1)
}

/// The stored Merkle tree, with one open file per level.
#[derive(Default)]
struct StoredTree {
    current: Vec<DerivedFile>,
    /// Every file opened so far.
    compared: BTreeSet<(u8, u64)>,
}

impl StoredTree {
    /// Compares the next node of a level. If the previous node filled its file, the end of that
    /// file is checked too.
    fn compare_next(
        &mut self,
        folder: &LedgerDir,
        per_file: u64,
        level: u8,
        index: u64,
        hash: NodeHash,
        mut report_difference: impl FnMut(String, Difference),
    ) {
        let current = self.current.get(usize::from(level));
        if current.is_none_or(|current| current.items == per_file) {
            for (name, difference) in self
                .open_next_file(folder, level, index)
                .into_iter()
                .flatten()
            {
                report_difference(name, difference);
            }
        }

        let derived = self
            .current
            .get_mut(usize::from(level))
            .expect("invariant: a level begins after the one below it");
        if let Some(difference) = derived.compare_next(hash.0) {
            report_difference(derived.name.clone(), difference);
        }
    }

    /// Opens the next file of a level. Returns any difference in opening it, and any at the end of
    /// the previous file.
    #[cold]
    fn open_next_file(
        &mut self,
        folder: &LedgerDir,
        level: u8,
        first: u64,
    ) -> [Option<(String, Difference)>; 2] {
        let (derived, difference) = DerivedFile::open(folder, tree_file(level, first));
        let difference = difference.map(|difference| (derived.name.clone(), difference));
        self.compared.insert((level, first));
        if let Some(current) = self.current.get_mut(usize::from(level)) {
            return [difference, std::mem::replace(current, derived).check_end()];
        }
        self.current.push(derived);
        [difference, None]
    }
}
