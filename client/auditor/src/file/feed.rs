//! A file of `candor ops feed`: its lines must rebuild the root of each checkpoint among them.

use std::io::{self, BufRead, Read as _};

use candor_ledger::anchoring::{AuditOptions, OutsideProofs};
use candor_ledger::digest::{DigestAlgorithm, TaggedDigest};
use candor_ledger::escape::escaped;
use candor_ledger::head::Head;
use candor_ledger::ids::TreeSize;
use candor_ledger::internal::caveat::Caveat;
use candor_ledger::internal::expiry::Stub;
use candor_ledger::internal::known_trees::not_witnessed;
use candor_ledger::internal::{Observations, TaggedDigestExt as _};
use candor_ledger::note::NOTE_LEN_MAX;
use candor_ledger::policy::Policy;
use candor_ledger::text;
use candor_ledger::tree::{Frontier, NodeHash, leaf_hash};
use candor_ledger::verify::{Fault, Finding};
use serde::Deserialize;

use super::kind::{CHECKPOINT, GAP, HIDDEN};
use super::notes::{self, UnpinnedPolicy};
use super::verdict::Verdict;
use crate::report::count;

/// The longest line is a checkpoint, whose escapes at most double it.
const LINE_LEN_MAX: usize = 2 * NOTE_LEN_MAX + 1_024;

const NOT_READABLE: &str = "not-readable";

const NO_START: &str = "the entries before this line are unknown, so it cannot be verified alone: \
     join a rotated feed with its earlier files, oldest first; for a file of an export, a backup \
     or a ledger, verify the directory";

#[derive(Deserialize)]
struct EntryLine {
    seq: u64,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct HiddenLine {
    leaf: String,
    seq: u64,
    /// Of an entry that has expired.
    stub: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CheckpointLine {
    checkpoint: String,
    origin: String,
    size: u64,
    time: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct GapLine {
    frontier: Vec<String>,
    origin: String,
    size: u64,
    skipped_from: u64,
}

/// The reason that a line ends the check.
struct LineError {
    fault: Fault,
    code: &'static str,
    problem: String,
}

/// The number of entries in each form.
#[derive(Clone, Copy, Default)]
struct Counts {
    disclosed: u64,
    hidden: u64,
    skipped: u64,
}

struct FeedCheck<'a> {
    /// The auditor's policy, whose pins are compared as the tree passes them.
    original: &'a Policy,
    /// The policy for each checkpoint by itself.
    policy: Policy,
    /// The log that the first gap or checkpoint names.
    origin: Option<String>,
    tree: Frontier,
    /// Whether a line has placed the tree in the ledger.
    is_started: bool,
    /// The roots at the pinned sizes, until a checkpoint says which log they belong to.
    pinned: Vec<(TreeSize, NodeHash)>,
    has_genesis: bool,
    counts: Counts,
    /// The counts and the size at the last checkpoint.
    proved: (Counts, TreeSize),
    /// The first line that no checkpoint has covered yet.
    unproved: Option<String>,
    unproved_lines: u64,
    verdict: Verdict,
}

/// Verifies a feed of any length in constant memory.
pub(super) fn verify(
    mut input: impl BufRead,
    original: &Policy,
    unpinned: UnpinnedPolicy,
    require_complete: bool,
) -> io::Result<Verdict> {
    let mut check = FeedCheck {
        original,
        policy: unpinned.policy.without_witnessed(),
        origin: None,
        tree: Frontier::new(),
        is_started: false,
        pinned: Vec::new(),
        has_genesis: false,
        counts: Counts::default(),
        proved: (Counts::default(), TreeSize(0)),
        unproved: None,
        unproved_lines: 0,
        verdict: Verdict::default(),
    };

    let mut line = Vec::new();
    let mut number = 0_u64;
    let limit = u64::try_from(LINE_LEN_MAX).unwrap_or(u64::MAX);
    while check.verdict.findings.is_empty()
        && input.by_ref().take(limit).read_until(b'\n', &mut line)? > 0
    {
        number += 1;
        let place = format!("line {number}");
        if !line.trim_ascii().is_empty() {
            check.unproved_lines += 1;
        }

        // A feed that is being written may end inside a line.
        let is_torn = !line.ends_with(b"\n") && line.len() < LINE_LEN_MAX;
        match check.push(&place, &line) {
            Ok(()) => {}
            Err(error) if is_torn && error.code == NOT_READABLE && check.verdict.note.is_some() => {
            }
            Err(error) => {
                let problem = escaped(&error.problem).to_string();
                let finding = Finding::new(error.fault, error.code, place, problem);
                check.verdict.findings.push(finding);
            }
        }
        line.clear();
    }

    let has_genesis = check.has_genesis;
    let mut verdict = check.finish(require_complete);
    if !has_genesis {
        verdict.caveats.extend(unpinned.caveat);
    }
    Ok(verdict)
}

impl FeedCheck<'_> {
    fn push(&mut self, place: &str, line: &[u8]) -> Result<(), LineError> {
        let line = text::read(line).map_err(unreadable)?;
        match line.trim() {
            "" => Ok(()),
            line if line.starts_with(CHECKPOINT) => self.push_checkpoint(place, &parse(line)?),
            line if line.starts_with(GAP) => self.push_gap(place, &parse(line)?),
            // An export's hashes have no position.
            line if line.starts_with(HIDDEN) && !self.is_started && !line.contains("\"seq\"") => {
                Err(unreadable(NO_START))
            }
            line if line.starts_with(HIDDEN) => {
                let HiddenLine { leaf, seq, stub } = parse(line)?;
                let leaf = parse_hash(&leaf)?;
                if let Some(stub) = stub
                    && Stub::parse(stub.as_bytes()).is_none_or(|stub| stub.leaf != leaf)
                {
                    return Err(unreadable("the stub is not that of this leaf"));
                }

                self.counts.hidden += 1;
                self.push_leaf(place, seq, leaf)
            }
            line => {
                let EntryLine { seq } = parse(line)?;
                self.counts.disclosed += 1;
                self.push_leaf(place, seq, leaf_hash(line.as_bytes()))
            }
        }
    }

    fn push_leaf(&mut self, place: &str, seq: u64, leaf: NodeHash) -> Result<(), LineError> {
        self.continue_at(seq)?;
        if self.tree.size() == Frontier::SIZE_MAX {
            return Err(unreadable("no ledger is this long"));
        }

        self.has_genesis |= seq == 0;
        self.unproved.get_or_insert_with(|| place.to_owned());
        self.tree.push(leaf);
        self.remember_pinned_root();
        Ok(())
    }

    fn remember_pinned_root(&mut self) {
        let size = self.tree.size();
        if self.original.pins().iter().any(|pin| pin.size == size) {
            self.pinned.push((size, self.tree.root()));
        }
    }

    /// Requires that a line continues where the previous one ended.
    fn continue_at(&mut self, seq: u64) -> Result<(), LineError> {
        let next = self.tree.size().0;
        let was_started = self.is_started;
        self.is_started = true;

        if seq == next {
            Ok(())
        } else if !was_started {
            Err(unreadable(NO_START))
        } else if seq < next {
            Err(unreadable(format!(
                "the feed goes back from entry {next} to {seq}: remove the lines that were sent twice"
            )))
        } else {
            let problem = format!("entries {next} to {} are missing", seq - 1);
            Err(LineError {
                fault: Fault::Tampered,
                code: "entries-missing",
                problem,
            })
        }
    }

    fn require_one_log(&mut self, origin: &str) -> Result<(), LineError> {
        if self.origin.get_or_insert_with(|| origin.to_owned()) == origin {
            return Ok(());
        }
        Err(unreadable("the lines name different logs"))
    }

    /// Skips entries: restarts the tree from the gap's frontier, which the next checkpoint proves.
    fn push_gap(&mut self, place: &str, gap: &GapLine) -> Result<(), LineError> {
        self.require_one_log(&gap.origin)?;
        if self.is_started {
            self.continue_at(gap.skipped_from)?;
        }
        if let Some(first) = &self.unproved {
            return Err(unreadable(format!(
                "no checkpoint covers the entries from {first} up to this gap: verify the lines \
                 before and after them separately"
            )));
        }

        let skipped = gap.size.checked_sub(self.tree.size().0);
        self.counts.skipped +=
            skipped.ok_or_else(|| unreadable("the gap ends before it starts"))?;
        let nodes = gap
            .frontier
            .iter()
            .map(|node| parse_hash(node))
            .collect::<Result<_, _>>()?;
        self.tree = Frontier::from_nodes(TreeSize(gap.size), nodes).map_err(unreadable)?;

        self.is_started = true;
        self.unproved = Some(place.to_owned());
        self.remember_pinned_root();
        Ok(())
    }

    /// Verifies a checkpoint, and that the lines so far rebuild its root.
    fn push_checkpoint(&mut self, place: &str, line: &CheckpointLine) -> Result<(), LineError> {
        notes::require_dash(&line.checkpoint).map_err(unreadable)?;
        let proofs = OutsideProofs::default();
        let options = AuditOptions::default();
        let checked = notes::check(&line.checkpoint, &proofs, &self.policy, &options);
        let signed = checked.checkpoint.clone();
        self.verdict.add_checkpoint(place, checked);
        let Some(signed) = signed else {
            return Ok(());
        };

        let tampered = |problem: String| {
            Err(LineError {
                fault: Fault::Tampered,
                code: "range-not-committed",
                problem,
            })
        };
        if line.origin != signed.origin
            || line.size != signed.size.0
            || line.time != signed.sealed.to_string()
        {
            return tampered("the line contradicts the checkpoint in it".to_owned());
        }

        self.require_one_log(&signed.origin)?;
        self.continue_at(signed.size.0)?;
        let first = self.unproved.take().unwrap_or_else(|| place.to_owned());
        if self.tree.root() != signed.root {
            return tampered(format!(
                "the entries from {first} on do not match this checkpoint: one was changed, or a \
                 program has rewritten their JSON"
            ));
        }

        self.proved = (self.counts, signed.size);
        self.unproved_lines = 0;

        for (size, root) in self.pinned.drain(..) {
            let head = Head::new(&signed.origin, size, root);
            let contradicted = notes::contradicted_pin(&head, self.original);
            self.verdict.findings.extend(contradicted);
        }
        Ok(())
    }

    fn finish(self, require_complete: bool) -> Verdict {
        let mut verdict = self.verdict;
        let (
            Counts {
                disclosed,
                hidden,
                skipped,
            },
            size,
        ) = self.proved;
        verdict.claim = format!(
            "these {disclosed} entries are in the ledger, unchanged and in order; of the first {size}, \
             {hidden} others appear as hashes, and {skipped} are skipped"
        );

        let unproved = self.unproved_lines;
        if unproved > 0 && verdict.note.is_some() {
            let rest = format!(
                "no signature covers the {} after them",
                count(unproved, "line")
            );
            verdict.claim = format!("{}; {rest}", verdict.claim);
            verdict.headline = Some(format!("{disclosed} entries are in the ledger; {rest}"));
        } else {
            verdict.headline = Some(format!("{disclosed} entries are in the ledger"));
        }

        verdict.caveats.push(Caveat::FeedOnly.into());
        if !verdict.findings.is_empty() {
            return verdict;
        }

        let mut report = |fault, code, place: &str, problem: &str| {
            let finding = Finding::new(fault, code, place, problem);
            verdict.findings.push(finding);
        };
        match &self.unproved {
            _ if disclosed > 0 => {}
            Some(first) => {
                let problem = "no checkpoint covers these entries: wait for the feed's next one; \
                     for a file of an export, a backup or a ledger, verify the directory; for a \
                     single entry, ask for its receipt";
                report(Fault::NotUnderstood, "checkpoint-missing", first, problem);
            }
            None => {
                let problem = "there is no entry to verify";
                report(Fault::NotUnderstood, "entries-not-shown", "feed", problem);
            }
        }

        if require_complete && (hidden > 0 || skipped > 0 || unproved > 0) {
            let problem = "completeness was required, but entries are hidden, skipped or unsigned";
            report(Fault::PolicyNotMet, "not-complete", "feed", problem);
        }

        let unwitnessed = not_witnessed(self.original, &Observations::default(), size);
        verdict.findings.extend(unwitnessed);
        verdict
    }
}

fn parse<'a, T: Deserialize<'a>>(line: &'a str) -> Result<T, LineError> {
    serde_json::from_str(line).map_err(|error| unreadable(format!("not a line of a feed: {error}")))
}

fn parse_hash(text: &str) -> Result<NodeHash, LineError> {
    match TaggedDigest::parse_tagged(text) {
        Some(digest) if digest.algorithm == DigestAlgorithm::Sha256 => Ok(NodeHash(digest.bytes)),
        _ => Err(unreadable("expected `sha-256:` and 64 hex digits")),
    }
}

fn unreadable(problem: impl std::fmt::Display) -> LineError {
    LineError {
        fault: Fault::NotUnderstood,
        code: NOT_READABLE,
        problem: problem.to_string(),
    }
}
