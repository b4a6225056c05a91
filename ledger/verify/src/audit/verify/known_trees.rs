//! Checks of a checkpoint against trees that are known outside the operator.
//!
//! The paths are verified first, by hashes alone, because following a key rotation depends on them.
//! The requirements are judged last, when it is known which entries the verdict is about.

use std::collections::BTreeMap;

use super::algorithms::judge_retired;
use super::notes::{CheckedNote, escape_message};
use super::{Fault, Finding, Judgement, NoteReport, Outcome, Verdict, clock};
use crate::audit::anchoring::report::Observations;
use crate::audit::anchoring::{
    AuditOptions, LinkedHead, LinkedTimestamp, OutsideProofs, OutsideReport, TimestampError,
};
use crate::format::ids::{Seq, TreeSize};
use crate::format::time::Micros;
use crate::tree::NodeHash;
use crate::trust::checkpoint::{Checkpoint, NoteError};
use crate::trust::head::Head;
use crate::trust::note::Note;
use crate::trust::policy::{Caveat, GENESIS_SIZE, Policy, VerifiedHead};

/// The history that a checkpoint belongs to, as far as a file proves it.
pub(crate) struct History<'p> {
    policy: &'p Policy,
    head: Head,
    /// The roots that are proved consistent with `head`.
    roots: BTreeMap<TreeSize, NodeHash>,
    observations: Observations,
    /// The time-stamped checkpoints; collected only if the policy retires algorithms.
    stamped: Vec<StampedNote>,
    findings: Vec<Finding>,
    caveats: Vec<String>,
}

/// A checkpoint with a valid time stamp, whose own signatures are not checked yet.
struct StampedNote {
    note: String,
    /// The number of entries that it shares with the file's checkpoint.
    size: TreeSize,
    time: Micros,
}

impl<'p> History<'p> {
    /// Verifies the proofs against a checkpoint. Returns `None` if the checkpoint is unreadable,
    /// which the check of its signatures reports.
    pub(crate) fn new(
        note: &[u8],
        proofs: &OutsideProofs,
        policy: &'p Policy,
        options: &AuditOptions,
    ) -> Option<Self> {
        let note = Note::parse(note).ok()?;
        let head = Head::of(&Checkpoint::parse(&note.text).ok()?);
        let mut history = Self {
            policy,
            roots: BTreeMap::from([(head.size, head.root)]),
            head,
            observations: Observations::default(),
            stamped: Vec::new(),
            findings: Vec::new(),
            caveats: Vec::new(),
        };
        if let Ok(own) = policy.check_head(&note) {
            let observations = &mut history.observations;
            observations.add_head(own.head.size, &own.cosignatures);
        }

        for (at, link) in proofs.links.iter().enumerate() {
            let tree = Head::new(&history.head.origin, link.size, link.root);
            history.link(&format!("outside.links[{at}]"), &tree, &link.path);
        }
        for (at, head) in proofs.heads.iter().enumerate() {
            history.check_head(at, head);
        }
        for (at, timestamp) in proofs.timestamps.iter().enumerate() {
            history.check_timestamp(&format!("outside.timestamps[{at}]"), timestamp, options);
        }
        Some(history)
    }

    /// Adds a root that the caller has proved consistent with the checkpoint.
    pub(crate) fn add_root(&mut self, size: TreeSize, root: NodeHash) {
        self.roots.insert(size, root);
    }

    /// Adds the genesis entry, if its inclusion path leads to the checkpoint. The check of the
    /// entry itself reports a wrong path.
    pub(crate) fn add_genesis(&mut self, leaf: NodeHash, path: &[NodeHash]) {
        // The inclusion path of entry 0 is also the consistency path from size 1.
        if self.head.shared_with(GENESIS_SIZE, &leaf, path).is_ok() {
            self.add_root(GENESIS_SIZE, leaf);
        }
    }

    pub(crate) fn observations(&self) -> &Observations {
        &self.observations
    }

    /// Whether another checkpoint is proved to belong to this history.
    pub(crate) fn contains(&self, other: &Checkpoint) -> bool {
        other.origin == self.head.origin && self.roots.get(&other.size) == Some(&other.root)
    }

    /// Whether another checkpoint belongs to this history, and enough witnesses cover it.
    pub(crate) fn witnesses(&self, other: &Checkpoint) -> bool {
        // A stamped note may be under the keys that this checkpoint introduces, so its signatures
        // are checked later. The verdict uses only the stamps that pass then.
        let mut seen = self.observations.clone();
        for stamped in &self.stamped {
            seen.add_signed_timestamp(stamped.size, stamped.time);
        }
        self.contains(other) && seen.witnessed(self.policy) >= Some(other.size)
    }

    /// Lets the time stamps of accepted notes show that signatures predate a retirement.
    pub(crate) fn accept_stamped(&mut self, is_accepted: impl Fn(&[u8]) -> bool) {
        for StampedNote { note, size, time } in std::mem::take(&mut self.stamped) {
            if is_accepted(note.as_bytes()) {
                self.observations.add_signed_timestamp(size, time);
            }
        }
    }

    /// Compares the history with a checkpoint that the auditor saved.
    pub(crate) fn compare_saved(&mut self, saved: &CheckedNote) {
        if !saved.accepted {
            return;
        }
        let Some(checkpoint) = &saved.checkpoint else {
            return;
        };

        let place = &saved.report.place;
        let size = checkpoint.size;
        if checkpoint.origin != self.head.origin {
            let problem = "the saved checkpoint belongs to a different log";
            self.report(Fault::OtherQuestion, "other-origin", place, problem);
        } else if !self.compare(size, checkpoint.root, place) {
            let problem = format!(
                "the file has no consistency path to your checkpoint of size {size}: ask for one \
                 that is made with `--since` and that checkpoint"
            );
            self.report(Fault::PolicyNotMet, "since-not-linked", place, &problem);
        }
    }

    /// Applies the policy's pins and witnesses to a verdict about the first `needed` entries. If
    /// anything fails, the checkpoint is no longer accepted.
    pub(crate) fn judge(
        mut self,
        needed: TreeSize,
        checkpoint: &mut CheckedNote,
        findings: &mut Vec<Finding>,
    ) -> OutsideReport {
        // A checkpoint of another log or with bad signatures already has its finding.
        if checkpoint.signed_origin().is_some() {
            self.compare_pins();
            let unmet = not_witnessed(self.policy, &self.observations, needed);
            self.findings.extend(unmet);
            match judge_retired(self.policy, &self.observations, needed, &checkpoint.report) {
                Ok(caveat) => self.caveats.extend(caveat),
                Err(finding) => self.findings.push(*finding),
            }
        }

        // An export has already compared the pins inside its range.
        let is_new = |new: &Finding| !findings.iter().any(|old| is_same_place(old, new));
        let new: Vec<_> = self
            .findings
            .iter()
            .filter(|finding| is_new(finding))
            .cloned()
            .collect();
        findings.extend(new);

        let mut report = self.observations.report(self.policy, needed);
        report.caveats = self.caveats;
        if let Some(worst) = self.findings.iter().max_by_key(|finding| finding.fault) {
            reject(checkpoint, worst);
        } else if report.witnessed.is_some() {
            drop_unwitnessed_caveat(&mut checkpoint.report);
        }
        report
    }

    fn compare_pins(&mut self) {
        let policy = self.policy;
        let own = self.head.clone();
        for pin in policy.pins().iter().filter(|pin| pin.origin == own.origin) {
            // The check of the signatures reports a contradicted pin at the checkpoint's own size.
            if pin.size == own.size && pin.root != own.root {
                continue;
            }

            let is_compared = self.compare(pin.size, pin.root, "a pin in the policy");
            if !is_compared && pin.size == GENESIS_SIZE {
                let problem = "the policy pins the genesis entry, but the file does not prove that \
                     its ledger starts with it: make the file again with a current release";
                self.report(Fault::PolicyNotMet, "genesis-not-shown", "entry 0", problem);
            }
        }
    }

    /// Compares a root of the auditor's own. Returns `false` if the file proves none at its size.
    fn compare(&mut self, size: TreeSize, root: NodeHash, source: &str) -> bool {
        let Some(found) = self.roots.get(&size).copied() else {
            return false;
        };

        if found == root {
            let covered = size.min(self.head.size);
            self.observations.add_known(covered, source);
        } else {
            self.findings.push(rewritten(source, size, root, found));
        }
        true
    }

    fn check_head(&mut self, at: usize, linked: &LinkedHead) {
        let place = &format!("outside.heads[{at}]");
        match read_head(place, linked.note.as_bytes(), self.policy) {
            Err(finding) => self.findings.push(*finding),
            Ok(verified) if verified.cosignatures.is_empty() => {
                // Without witnesses in the policy, the verdict's first line says it all.
                if !self.policy.witnesses().is_empty() {
                    self.caveats
                        .push(super::caveat::Caveat::HeadOfOtherWitness.with(&[&at]));
                }
            }
            Ok(verified) => {
                if let Some(covered) = self.link(place, &verified.head, &linked.path) {
                    self.observations.add_head(covered, &verified.cosignatures);
                }
            }
        }
    }

    fn check_timestamp(&mut self, place: &str, linked: &LinkedTimestamp, options: &AuditOptions) {
        let note = linked.note.as_bytes();
        let authorities = self.policy.timestamp_authorities();
        let ignored = |reason: &str| Err(TimestampError::Untrusted(reason.to_owned()));
        let verified = match options.timestamps {
            _ if authorities.is_empty() => ignored("the policy has no `tsa` line"),
            None => ignored("this verifier cannot check RFC 3161 tokens"),
            Some(verify) => verify(&linked.token, note, authorities),
        };

        let text = Note::parse(note).map(|note| note.text).unwrap_or_default();
        match (verified, Head::parse_prefix(&text)) {
            (Err(TimestampError::Untrusted(reason)), _) => {
                let reason = escape_message(&reason);
                let caveat = format!("the time stamp {place} is ignored: {reason}");
                self.caveats.push(caveat);
            }
            (Err(TimestampError::Invalid(reason)), _) => {
                self.report(Fault::Tampered, "timestamp-bad", place, &reason);
            }
            (Ok(_), Err(_)) => {
                let problem = "the time stamp does not cover a checkpoint";
                self.report(Fault::Tampered, "timestamp-bad", place, problem);
            }
            (Ok(timestamp), Ok(tree)) => {
                let Some(covered) = self.link(place, &tree, &linked.path) else {
                    return;
                };
                self.observations.add_timestamp(covered, &timestamp);

                if let Ok(checkpoint) = Checkpoint::parse(&text)
                    && let Some(seal) = tree.size.last()
                {
                    let source = format!("time-stamp authority {}", timestamp.authority);
                    let ahead = clock::ahead((seal, checkpoint.sealed), &source, timestamp.time);
                    clock::add_new(&mut self.findings, ahead);
                }

                if self.policy.retired_algorithms().next().is_some() {
                    self.stamped.push(StampedNote {
                        note: linked.note.clone(),
                        size: covered,
                        time: timestamp.time,
                    });
                }
            }
        }
    }

    /// Verifies a consistency path, and returns the number of entries that the tree shares with the
    /// checkpoint.
    fn link(&mut self, place: &str, tree: &Head, path: &[NodeHash]) -> Option<TreeSize> {
        if tree.origin != self.head.origin {
            let problem = "the note belongs to a different log than the checkpoint";
            self.report(Fault::Tampered, "note-foreign", place, problem);
            return None;
        }

        match self.head.shared_with(tree.size, &tree.root, path) {
            Ok(covered) => {
                self.add_root(tree.size, tree.root);
                Some(covered)
            }
            Err(error) => {
                let problem = format!(
                    "the checkpoint is not consistent with this tree of size {}: {error}",
                    tree.size
                );
                self.report(Fault::Tampered, "not-consistent", place, &problem);
                None
            }
        }
    }

    fn report(&mut self, fault: Fault, code: &'static str, place: &str, problem: &str) {
        let finding = Finding::new(fault, code, place, escape_message(problem));
        self.findings.push(finding);
    }
}

/// Parses a head and verifies the signatures that the policy knows.
pub fn read_head(place: &str, note: &[u8], policy: &Policy) -> Result<VerifiedHead, Box<Finding>> {
    let finding = |fault, code, problem: String| {
        Box::new(Finding::new(fault, code, place, escape_message(&problem)))
    };

    let note = Note::parse(note)
        .map_err(|error| finding(Fault::NotUnderstood, "note-not-readable", error.to_string()))?;
    policy.check_head(&note).map_err(|error| {
        let (fault, code) = match error {
            NoteError::BadSignature { .. } => (Fault::Tampered, "signature-bad"),
            NoteError::Repeated { .. } => (Fault::Tampered, "signature-repeated"),
            _ => (Fault::NotUnderstood, "checkpoint-not-readable"),
        };
        finding(fault, code, error.to_string())
    })
}

/// Returns the caveat for a head that none of the policy's witnesses cosigned.
pub fn not_cosigned(place: &str) -> String {
    format!("the head {place} is ignored: no witness in your policy cosigned it")
}

/// Returns a finding if the policy requires witnesses, and they do not cover `needed` entries.
pub fn not_witnessed(policy: &Policy, seen: &Observations, needed: TreeSize) -> Option<Finding> {
    let name = policy.witnessed()?;
    let witnessed = seen.witnessed(policy);
    if witnessed >= Some(needed) {
        return None;
    }

    let problem = escape_message(&format!(
        "`witnessed {name}` is not met for the first {needed} entries: no head that covers them \
         is cosigned by `{}`",
        seen.missing(policy, needed).join("`, `")
    ));
    let first = Seq(witnessed.unwrap_or_default().0);
    Some(Finding::at(
        Fault::PolicyNotMet,
        "not-witnessed",
        first,
        problem,
    ))
}

/// Returns the finding for a ledger whose root at `size` differs from the one that `source` gives.
pub fn rewritten(source: &str, size: TreeSize, known: NodeHash, found: NodeHash) -> Finding {
    let problem = if size == GENESIS_SIZE {
        format!("this is a different ledger: its genesis entry does not match {source}")
    } else {
        format!("the ledger is not consistent with {source}: its root at size {size} differs")
    };
    let last = size.last().unwrap_or_default();
    Finding::tampered("history-rewritten", last, problem).diff(known, found)
}

/// Removes the remark that nobody witnessed a checkpoint, once a head covers it.
pub fn drop_unwitnessed_caveat(report: &mut NoteReport) {
    let caveat = Caveat::NotWitnessed.to_string();
    report.judgement.reasons.retain(|reason| *reason != caveat);
}

/// Withholds every statement about entries from a verdict of tampering.
pub fn for_outcome(report: OutsideReport, outcome: Outcome) -> OutsideReport {
    match outcome {
        Outcome::Tampered => report.into_refuted(),
        _ => report,
    }
}

/// Withdraws the acceptance of a checkpoint because of a finding.
pub(super) fn reject(checkpoint: &mut CheckedNote, finding: &Finding) {
    if checkpoint.accepted {
        checkpoint.accepted = false;
        let verdict = match finding.fault {
            Fault::Tampered => Verdict::Refuted,
            _ => Verdict::NotProved,
        };
        checkpoint.report.judgement = Judgement::new(verdict, finding.problem.clone());
    }
}

fn is_same_place(old: &Finding, new: &Finding) -> bool {
    (old.code, &old.place, &old.expected) == (new.code, &new.place, &new.expected)
}
