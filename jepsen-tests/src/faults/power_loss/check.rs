//! Checks the invariants that must hold after every cut, from the nodes' files.

use std::collections::BTreeMap;
use std::fs;

use anyhow::{Context as _, bail, ensure};
use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::{Entry, Op};
use candor_ledger::ids::RequestId;
use candor_ledger::policy::Policy;
use candor_ledger::replay::Replay;
use candor_ledger::rules::{MemoryState, StateDigest, evolve};
use candor_ledger::verify::Outcome;

use crate::harness::{Cluster, DirectorySize, directories};
use crate::workload::{Acknowledged, RequestKind};

/// The name prefix of loads whose outputs differ from their names.
pub(super) const OTHER: &str = "other";
/// The log message with the size and digest of a node's state at startup.
pub(super) const OPENED: &str = "ledger opened";

/// The amount of data that passed the checks after a cut.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Checked {
    /// Requests acknowledged so far. Each has its entry.
    pub acknowledged: usize,
    /// Entries, identical on all nodes and unchanged from before the cut.
    pub entries: usize,
    /// Checkpoints, signed, cosigned and unchanged from before the cut.
    pub checkpoints: usize,
    /// Files in each `ledger/`, identical on all nodes.
    pub files: usize,
}

/// Tracks one ledger and its acknowledged requests across cuts.
pub(crate) struct Checker<'p> {
    /// An audit replay up to the latest checkpoint, if auditing is enabled.
    replay: Option<Replay<'p>>,
    replayed: usize,
    settled: SettledLedger,
    notes: BTreeMap<u64, Vec<u8>>,
}

/// The settled entries, the state derived from them, and the acknowledged requests.
#[derive(Clone)]
pub(crate) struct SettledLedger {
    /// The current state. `digests` has its digest at each ledger size.
    state: MemoryState,
    digests: Vec<StateDigest>,
    lines: Vec<Vec<u8>>,
    by_id: BTreeMap<RequestId, Vec<Op>>,
    acknowledged: Vec<Acknowledged>,
}

impl<'p> Checker<'p> {
    /// Continues from `settled`. With `audits`, also audits the entire ledger.
    pub(crate) fn new(policy: &'p Policy, settled: SettledLedger, audits: bool) -> Self {
        Self {
            replay: audits.then(|| Replay::new(policy)),
            replayed: 0,
            settled,
            notes: BTreeMap::new(),
        }
    }

    /// Adds acknowledged requests.
    pub(crate) fn acknowledged(&mut self, more: Vec<Acknowledged>) {
        self.settled.acknowledged.extend(more);
    }

    /// Returns the names of the sets whose output is their name.
    pub(super) fn named_sets(&self) -> Vec<&String> {
        let sets = self.settled.acknowledged.iter();
        let sets =
            sets.filter(|item| item.kind == RequestKind::Set && !item.name.starts_with(OTHER));
        sets.map(|item| &item.name).collect()
    }

    /// Checks settled nodes.
    pub(crate) fn check(&mut self, cluster: &Cluster) -> anyhow::Result<Checked> {
        let DirectorySize { files, .. } = cluster.compare_ledgers()?;
        self.settled.follow(cluster.lines(1)?)?;
        self.compare_notes(cluster)?;
        self.audit()?;
        for node in cluster.nodes() {
            self.settled.compare_state(cluster, node)?;
        }

        self.settled.find_acknowledged()?;
        Ok(Checked {
            acknowledged: self.settled.acknowledged.len(),
            entries: self.settled.lines.len(),
            checkpoints: self.notes.len(),
            files,
        })
    }

    /// Finishes the audit replay and checks its verdict.
    pub(crate) fn finish(self) -> anyhow::Result<()> {
        let Some(replay) = self.replay else {
            return Ok(());
        };

        let report = replay.finish();
        ensure!(
            report.outcome == Outcome::Proved,
            "the audit ends with {:?}: {:?}",
            report.outcome,
            report.findings
        );
        Ok(())
    }

    /// INV-4: checkpoints are never lost or changed.
    fn compare_notes(&mut self, cluster: &Cluster) -> anyhow::Result<()> {
        let folder = cluster.folder(1).join("ledger/checkpoints");
        let mut notes = BTreeMap::new();
        for name in directories::list_files(&folder)? {
            let size: u64 = name.to_string_lossy().parse()?;
            notes.insert(size, fs::read(folder.join(&name))?);
        }

        for (size, note) in &self.notes {
            let now = notes.get(size);
            let now = now.with_context(|| format!("the checkpoint of size {size} was lost"))?;
            ensure!(now == note, "the checkpoint of size {size} has changed");
        }
        self.notes = notes;
        Ok(())
    }

    /// Verifies each new entry and checkpoint, up to the latest checkpoint.
    fn audit(&mut self) -> anyhow::Result<()> {
        let Some(replay) = &mut self.replay else {
            return Ok(());
        };

        let newest = self.notes.keys().next_back().copied().unwrap_or(0);
        let until = usize::try_from(newest)?;
        for line in self.settled.lines.iter().take(until).skip(self.replayed) {
            ensure!(
                replay.push_entry(line, &mut |_, _, _| {}),
                "the audit fails at entry {}",
                replay.size()
            );

            let size = replay.size().0;
            if let Some(note) = self.notes.get(&size) {
                replay.push_checkpoint(&format!("size {size}"), note);
                ensure!(
                    replay.sealed().0 == size,
                    "the checkpoint of size {size} does not verify"
                );
            }
        }
        self.replayed = until.max(self.replayed);
        Ok(())
    }
}

impl SettledLedger {
    pub(crate) fn new() -> Self {
        let state = MemoryState::new();
        Self {
            digests: vec![state.digest()],
            state,
            lines: Vec::new(),
            by_id: BTreeMap::new(),
            acknowledged: Vec::new(),
        }
    }

    /// Builds the record of these entries and requests.
    pub(super) fn of(lines: Vec<Vec<u8>>, acknowledged: Vec<Acknowledged>) -> anyhow::Result<Self> {
        let mut settled = Self {
            acknowledged,
            ..Self::new()
        };
        settled.follow(lines)?;
        Ok(settled)
    }

    /// INV-1 and INV-2: existing entries are unchanged, and new ones follow the rules.
    fn follow(&mut self, lines: Vec<Vec<u8>>) -> anyhow::Result<()> {
        ensure!(
            lines.len() >= self.lines.len(),
            "only {} of {} entries remain",
            lines.len(),
            self.lines.len()
        );

        let fork = self
            .lines
            .iter()
            .zip(&lines)
            .position(|(before, now)| before != now);
        if let Some(seq) = fork {
            bail!("fork: entry {seq} was settled before the cut and has changed");
        }

        for line in lines.iter().skip(self.lines.len()) {
            let entry = Entry::parse(line)?;
            let changes = evolve(&self.state, &entry, line)?;
            self.state.apply(&changes);
            self.digests.push(self.state.digest());
            if let Some(id) = entry.request_id {
                self.by_id.entry(id).or_default().push(entry.op());
            }
        }
        self.lines = lines;
        Ok(())
    }

    /// INV-5: the state that a node started with equals the replay of its entries.
    fn compare_state(&self, cluster: &Cluster, node: u64) -> anyhow::Result<()> {
        let log = cluster.log_text(node);
        let line = log.lines().rfind(|line| line.contains(OPENED));
        let line = line.context("a node has not opened its ledger")?;
        let size = line
            .split_once("size `")
            .and_then(|(_, rest)| rest.split_once('`'));
        let size: usize = size.context("the log line has no size")?.0.parse()?;

        let expected = self
            .digests
            .get(size)
            .context("the logged size exceeds the ledger")?;
        let expected = TaggedDigest::sha3(expected.0).to_string();
        let digits = expected.trim_start_matches("sha3-256:");
        ensure!(
            line.contains(digits),
            "the state of node {node} differs from the replay of its ledger, expected \
                 {digits}: {line}"
        );
        Ok(())
    }

    /// INV-1 and INV-7: every acknowledged request has an entry, and a set exactly one.
    fn find_acknowledged(&self) -> anyhow::Result<()> {
        for item in &self.acknowledged {
            let ops = self.by_id.get(&item.id);
            let ops = ops.with_context(|| format!("an acknowledged request was lost: {item:?}"))?;
            let is_found = match item.kind {
                RequestKind::Set => ops[..] == [Op::CacheWrite],
                RequestKind::Get => ops.iter().all(|op| *op == Op::CacheReadHit),
                RequestKind::Miss => ops.iter().all(|op| *op == Op::CacheReadMiss),
            };
            ensure!(is_found, "{item:?} has unexpected entries: {ops:?}");
        }
        Ok(())
    }
}
