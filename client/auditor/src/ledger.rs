//! `candor-audit ledger`.

use std::collections::BTreeSet;
use std::io;
use std::time::{Duration, SystemTime};

use candor_ledger::entry::Params;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::note::NOTE_LEN_MAX;
use candor_ledger::replay::{LedgerReport, Mode, ReadEntry, Replay};
use candor_ledger::shown::shown;
use candor_ledger::time::Micros;
use candor_ledger::tree::NodeHash;
use candor_ledger::verify::{Fault, Finding};

use crate::Done;
use crate::args::{LedgerArgs, Output};
use crate::entries::{End, Entries, Next, Piece};
use crate::directory::{
    Derived, Difference, Folder, checkpoint_file, entry_file, offsets_file, tree_file,
};
use crate::progress::Progress;
use crate::read::{self, CouldNotRead};
use crate::records::Records;
use crate::report;
use crate::trust::TrustSummary;
#[cfg(feature = "online")]
use crate::{grpc, tiles};
#[cfg(feature = "online")]
use candor_client::{TlsFiles, tls_from_environment};

/// A token has 71 characters.
#[cfg(feature = "online")]
const TOKEN_LEN_MAX: usize = 1_024;

/// How far the clocks of cluster and auditor may differ.
const CLOCK_TOLERANCE_MS: u64 = 60_000;

pub(crate) fn run(args: &LedgerArgs, output: Output) -> Done {
    let (policy, trust) = TrustSummary::read(&args.trust)?;
    let mode = if args.no_fast_path {
        Mode::Plain
    } else {
        Mode::Fast
    };
    let mut replay = Replay::with_mode(&policy, mode);
    if let Some(since) = &args.since {
        let note = read::text(since, NOTE_LEN_MAX)?;
        replay.since(
            &shown(&since.display().to_string()).to_string(),
            note.as_bytes(),
        );
    }
    if let Some(max_age) = args.max_age {
        replay.require_sealed_since(before_now(max_age));
        replay.require_sealed_until(before_now(Duration::ZERO).plus_millis(CLOCK_TOLERANCE_MS));
    }
    let mut records = Records::new(output);
    let (report, compared) = look(args, replay, &mut records)?;
    read::print(&match output {
        Output::Json => format!(
            "{:#}\n",
            report::ledger_json(&report, &trust, &records.to_json())
        ),
        Output::Text => report::ledger_text(&report, &trust, compared, &records.to_text()),
    });
    Ok(report.outcome.exit_code())
}

/// This machine's clock, so much earlier.
fn before_now(age: Duration) -> Micros {
    let now = SystemTime::now()
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default();
    let micros = now.saturating_sub(age).as_micros();
    Micros(u64::try_from(micros).unwrap_or(u64::MAX))
}

/// What was looked at beside the entries, in words, and what came of it.
type Looked = Result<(LedgerReport, &'static str), CouldNotRead>;

/// How the address of a node begins: its HTTP port, its client port.
const URLS: [&str; 4] = ["http://", "https://", "grpc://", "grpcs://"];

#[cfg(not(feature = "online"))]
fn look(args: &LedgerArgs, replay: Replay<'_>, records: &mut Records) -> Looked {
    let place = args.dir.to_string_lossy();
    if URLS.iter().any(|scheme| place.starts_with(scheme)) {
        let problem = "this build knows no network: it lacks the feature `online`";
        return Err(CouldNotRead::new(&args.dir, problem));
    }
    look_into_folder(args, replay, records)
}

#[cfg(feature = "online")]
fn look(args: &LedgerArgs, replay: Replay<'_>, records: &mut Records) -> Looked {
    let place = args.dir.to_string_lossy();
    if !URLS.iter().any(|scheme| place.starts_with(scheme)) {
        return look_into_folder(args, replay, records);
    }
    let over_grpc = place.starts_with("grpc");
    let tls = match &args.ca {
        Some(ca) => Some(TlsFiles {
            ca: ca.clone(),
            own: None,
        }),
        None => {
            tls_from_environment().map_err(|error| CouldNotRead::new(&error.path, error.problem))?
        }
    };
    let token = match &args.token_file {
        None => None,
        Some(path) => Some(read::text(path, TOKEN_LEN_MAX)?.trim().to_owned()),
    };
    if over_grpc && args.hashes_only {
        let problem = "leaf hashes alone are read from a node's HTTP port: http://host:port";
        return Err(CouldNotRead::new(&args.dir, problem));
    }
    if over_grpc {
        let node = grpc::Node::new(&place, token.as_deref(), tls)?;
        // What a folder holds beside the entries, and a node does not show.
        let compared = "chain, tree, rules (over gRPC: not the node's files of offsets and tree)";
        return Ok((grpc::audit(&node, replay, records)?, compared));
    }
    let remote = tiles::Remote::new(&place, token, tls.as_ref())?;
    if args.hashes_only {
        let report = tiles::rebuild(&remote, replay)?;
        return Ok((report, "hash tiles alone"));
    }
    Ok((
        tiles::audit(&remote, replay, records)?,
        "chain, tree, rules, hash tiles",
    ))
}

fn look_into_folder(args: &LedgerArgs, replay: Replay<'_>, records: &mut Records) -> Looked {
    let folder = Folder::open(&args.dir)?;
    let compared = "chain, tree, rules, stored tree and offsets";
    Ok((audit(&folder, replay, records), compared))
}

fn audit(folder: &Folder, replay: Replay<'_>, records: &mut Records) -> LedgerReport {
    let files = folder.entry_files.iter();
    let paths = files.map(|first| folder.path(&entry_file(*first)));
    let mut audit = Audit {
        folder,
        entries: Entries::of(paths, replay.mode()),
        replay,
        records,
        tree: Tree::default(),
        checkpoints: folder.checkpoints.iter().copied().peekable(),
        progress: Progress::new(folder.entry_bytes()),
        entries_per_file: None,
    };
    audit.read_entries();
    audit.read_checkpoints_beyond();
    audit.compare_ends();
    audit.progress.finish();
    audit.remark_strangers();
    audit.replay.finish()
}

/// One pass over the folder.
struct Audit<'a, I: Iterator<Item = u64>> {
    folder: &'a Folder,
    replay: Replay<'a>,
    records: &'a mut Records,
    entries: Entries,
    tree: Tree,
    checkpoints: std::iter::Peekable<I>,
    progress: Progress,
    entries_per_file: Option<u64>,
}

impl<I: Iterator<Item = u64>> Audit<'_, I> {
    fn read_entries(&mut self) {
        for first in &self.folder.entry_files {
            let size = self.replay.size();
            if *first != size.0 {
                let (want, found) = (entry_file(size.0), entry_file(*first));
                let problem = format!("{found} does not continue at entry {size}");
                self.stop("entries-missing", problem, |finding| {
                    finding.but(want, found)
                });
            }
            if self.replay.stopped().is_some() {
                return;
            }
            if let Err(error) = self.read_file(*first) {
                self.unreadable(&entry_file(*first), &error);
                self.replay.stop();
            }
        }
    }

    /// One file of entries, with its offsets.
    fn read_file(&mut self, first: u64) -> io::Result<()> {
        let (mut offsets, problem) = Derived::open(self.folder, offsets_file(first));
        if let Some(problem) = problem {
            self.differs(&offsets.name, &problem, |_| Seq(first));
        }
        let mut end = 0;
        loop {
            let next = self.entries.next()?;
            if !matches!(next, Next::No(End::Whole)) && !self.continues_in(first) {
                self.stop_beyond(first);
                return Ok(());
            }
            match next {
                Next::No(End::Whole) => break,
                Next::No(End::Torn) if self.is_unsealed() => {
                    let size = self.replay.size();
                    let remark =
                        format!("entry {size} is cut off, as after a crash, and was not looked at");
                    self.replay.remark(remark);
                    return Ok(());
                }
                Next::No(End::Torn | End::TooLong) => {
                    let problem = "its line does not end, or is longer than an entry can be";
                    self.stop("entry-malformed", problem, |finding| finding);
                    return Ok(());
                }
                Next::Entries(piece) => {
                    end = self.take_piece(piece, first, end, &mut offsets);
                    if self.replay.stopped().is_some() {
                        return Ok(());
                    }
                }
            }
        }
        if let Some((name, problem)) = offsets.end() {
            self.differs(&name, &problem, |index| Seq(first + index));
        }
        Ok(())
    }

    /// More stands in a file than belongs there.
    fn stop_beyond(&mut self, first: u64) {
        let file = entry_file(first);
        let problem = format!("it stands in {file}, which ends before it");
        self.stop("entry-out-of-order", problem, |finding| finding);
    }

    /// Takes the entries of a file that stand from byte `start` on, and returns where they end.
    fn take_piece(&mut self, piece: Piece, first: u64, start: u64, offsets: &mut Derived) -> u64 {
        let (size, mut end) = (self.replay.size(), start);
        self.replay.prefetch(&piece.entries);
        for (entry, len) in piece.iter() {
            end += len;
            self.take(entry, first, end, offsets);
            if self.replay.stopped().is_some() {
                break;
            }
        }
        self.records
            .take_each(size..self.replay.size(), piece.checked);
        self.progress.advance(end - start);
        end
    }

    /// Takes the next entry of a file, whose line ends there.
    fn take(&mut self, entry: &ReadEntry, first: u64, end: u64, offsets: &mut Derived) {
        if !self.continues_in(first) {
            return self.stop_beyond(first);
        }
        let (per_file, mut differences) = (self.entries_per_file(), Vec::new());
        let (tree, folder) = (&mut self.tree, self.folder);
        let mut compare = |level, index, hash| {
            tree.expect(folder, per_file, (level, index), hash, |name, problem| {
                differences.push((name, problem, last_below(level, index)));
            });
        };
        if !self.replay.push_read(entry, &mut compare) {
            return;
        }
        for (name, problem, seq) in differences {
            self.differs(&name, &problem, |_| seq);
        }
        self.read_checkpoints_here();
        if let Some(problem) = offsets.expect(end.to_le_bytes()) {
            self.differs(&offsets.name, &problem, |index| Seq(first + index));
        }
    }

    fn read_checkpoints_here(&mut self) {
        let size = self.replay.size().0;
        while let Some(size) = self.checkpoints.next_if(|at| *at <= size) {
            let name = checkpoint_file(size);
            match read::file(&self.folder.path(&name), NOTE_LEN_MAX) {
                Ok(note) => self.replay.push_checkpoint(&name, &note),
                Err(error) => self.unreadable(&name, &error),
            }
        }
    }

    fn read_checkpoints_beyond(&mut self) {
        if !self.folder.has_checkpoints() {
            let (problem, place) = ("there is no such folder", "checkpoints");
            let finding = Finding::new(Fault::NotUnderstood, "not-readable", place, problem);
            self.replay.report(finding);
        }
        if self.replay.stopped().is_some() {
            return;
        }
        while let Some(size) = self.checkpoints.next() {
            let name = checkpoint_file(size);
            match read::file(&self.folder.path(&name), NOTE_LEN_MAX) {
                Ok(note) => self.replay.push_beyond(&name, &note),
                Err(error) => self.unreadable(&name, &error),
            }
        }
    }

    /// Whether the stored tree ends where the entries do.
    fn compare_ends(&mut self) {
        if self.replay.stopped().is_some() {
            return;
        }
        let size = self.replay.size();
        let Tree { current, compared } = std::mem::take(&mut self.tree);
        for (level, first) in self.folder.tree_files.difference(&compared) {
            let (name, problem) = (tree_file(*level, *first), Difference::Long { pieces: 0 });
            self.differs(&name, &problem, |_| Seq(size.0));
        }
        for (name, problem) in current.into_iter().filter_map(Derived::end) {
            self.differs(&name, &problem, |_| Seq(size.0));
        }
    }

    /// Reports a derived file that differs. A short end over entries that no checkpoint covers yet
    /// is what a crash leaves, and a start repairs.
    fn differs(&mut self, name: &str, problem: &Difference, seq_of: impl Fn(u64) -> Seq) {
        let (seq, words) = match problem {
            Difference::Unreadable(error) => return self.unreadable(name, error),
            Difference::Other { index } => (
                seq_of(*index),
                format!("{name} holds something else than the entry gives"),
            ),
            Difference::Short { index } => {
                let seq = seq_of(*index);
                if !self.replay.sealed().covers(seq) && self.is_unsealed() {
                    let remark = format!("{name} ends before entry {seq}, as after a crash");
                    return self.replay.remark(remark);
                }
                (seq, format!("{name} ends before this entry"))
            }
            Difference::Long { pieces } => {
                let seq = seq_of(*pieces);
                (
                    seq,
                    format!("{name} goes on where the entries end: entries were there once"),
                )
            }
        };
        let problem = format!("a derived file is damaged, or the entry was changed: {words}");
        let finding = Finding::at(Fault::Tampered, "derived-file-differs", seq, problem);
        self.replay.report(finding);
    }

    fn unreadable(&mut self, name: &str, error: &dyn std::error::Error) {
        let problem = shown(&error.to_string()).to_string();
        let finding = Finding::new(Fault::NotUnderstood, "not-readable", name, problem);
        self.replay.report(finding);
    }

    /// Reports that the log was tampered with at the next entry, and looks no further.
    fn stop(
        &mut self,
        code: &'static str,
        problem: impl Into<String>,
        more: impl FnOnce(Finding) -> Finding,
    ) {
        let seq = Seq(self.replay.size().0);
        let finding = Finding::at(Fault::Tampered, code, seq, problem);
        self.replay.report(more(finding));
        self.replay.stop();
    }

    /// Whether the next entry belongs into the file that starts at `first`.
    fn continues_in(&mut self, first: u64) -> bool {
        self.replay.size().0 < first.saturating_add(self.entries_per_file())
    }

    /// Entries in a file of entries, and nodes in one of the tree. The genesis says how many, and
    /// that never changes.
    fn entries_per_file(&mut self) -> u64 {
        if self.entries_per_file.is_none() {
            self.entries_per_file = self.replay.log().map(|log| log.params.entries_per_file);
        }
        self.entries_per_file
            .unwrap_or(Params::DEFAULT.entries_per_file)
    }

    /// Whether every checkpoint kept was passed already.
    fn is_unsealed(&self) -> bool {
        let newest = self.folder.checkpoints.last().copied().unwrap_or(0);
        TreeSize(newest) <= self.replay.size()
    }

    fn remark_strangers(&mut self) {
        if !self.folder.strangers.is_empty() {
            let names = self.folder.strangers.join(", ");
            self.replay.remark(format!(
                "what is no part of a ledger was not looked at: {names}"
            ));
        }
    }
}

/// The last entry that a node of the tree stands over.
fn last_below(level: u8, index: u64) -> Seq {
    Seq(((index + 1) << level) - 1)
}

/// The stored nodes, of each level the file open in which the comparison stands.
#[derive(Default)]
struct Tree {
    current: Vec<Derived>,
    /// Every file opened so far.
    compared: BTreeSet<(u8, u64)>,
}

impl Tree {
    /// Compares the next node of a level; there may be a difference at the end of the file that the
    /// one before it filled, too.
    fn expect(
        &mut self,
        folder: &Folder,
        per_file: u64,
        (level, index): (u8, u64),
        hash: NodeHash,
        mut differs: impl FnMut(String, Difference),
    ) {
        let current = self.current.get(usize::from(level));
        if current.is_none_or(|current| current.pieces == per_file) {
            for (name, problem) in self.open(folder, level, index).into_iter().flatten() {
                differs(name, problem);
            }
        }
        let derived = self.current.get_mut(usize::from(level));
        let derived = derived.expect("invariant: a level begins after the one below it");
        if let Some(problem) = derived.expect(hash.0) {
            differs(derived.name.clone(), problem);
        }
    }

    /// Goes on in the next file of a level. Says what is wrong with it, and with the end of the last.
    #[cold]
    fn open(
        &mut self,
        folder: &Folder,
        level: u8,
        first: u64,
    ) -> [Option<(String, Difference)>; 2] {
        let (derived, problem) = Derived::open(folder, tree_file(level, first));
        let problem = problem.map(|problem| (derived.name.clone(), problem));
        self.compared.insert((level, first));
        if let Some(current) = self.current.get_mut(usize::from(level)) {
            return [problem, std::mem::replace(current, derived).end()];
        }
        self.current.push(derived);
        [problem, None]
    }
}
