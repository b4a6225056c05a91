//! Verdicts on claims, based on the checked notes and entries.
//!
//! INV-10: every function here defaults to "not proved" and returns "proved" only at its end, once
//! every condition is met. Anything missing or unknown causes an early return.

use std::collections::{BTreeMap, BTreeSet};

use super::entries::{CheckedEntry, EntryVerdict, is_about_the_log};
use super::notes::CheckedNote;
use super::{ClaimReport, Fault, Finding, Judgement, Tests, Verdict, is_inclusion, quoted};
use crate::audit::evidence::{Claim, Evidence};
use crate::audit::verify::caveat::Caveat;
use crate::entry::Body;
use crate::format::digest::sha3_256;
use crate::format::ids::Seq;

/// Maximum number of gaps that a message lists.
const GAPS_LISTED_MAX: usize = 10;

/// The inputs for judging claims.
pub(super) struct ClaimChecker<'a> {
    evidence: &'a Evidence,
    notes: &'a [CheckedNote],
    entries: &'a [CheckedEntry<'a>],
    findings: &'a [Finding],
    /// Whether the evidence has the requested origin, tenant and subject.
    matches_request: bool,
    /// The committed events of the subject, by ordinal.
    events: BTreeMap<u64, &'a CheckedEntry<'a>>,
    /// The first tampering finding at each entry.
    faults: BTreeMap<Seq, &'a Finding>,
}

/// The result of a check. `Err` holds the reason that a claim is not proved.
type CheckResult<T> = Result<T, Judgement>;

impl<'a> ClaimChecker<'a> {
    pub(super) fn new(
        evidence: &'a Evidence,
        notes: &'a [CheckedNote],
        entries: &'a [CheckedEntry<'a>],
        findings: &'a [Finding],
        matches_request: bool,
    ) -> Self {
        let about_subject = entries.iter().filter(|checked| checked.about_subject);
        let events = about_subject.filter_map(|checked| Some((checked.entry.as_ref()?.n, checked)));
        // In reverse, so that the first finding at an entry overwrites the later ones in the map.
        let tampered = findings
            .iter()
            .rev()
            .filter(|finding| finding.fault == Fault::Tampered);

        Self {
            evidence,
            notes,
            entries,
            findings,
            matches_request,
            events: events.collect(),
            faults: tampered
                .filter_map(|finding| Some((finding.seq?, finding)))
                .collect(),
        }
    }

    /// Returns the verdict on one claim.
    pub(super) fn judge(&self, claim: &Claim) -> ClaimReport {
        let judged = match claim {
            _ if !self.matches_request => Err(not_proved(
                "the evidence does not match the requested origin, tenant or subject",
            )),
            Claim::Entry { seq } => self.judge_entry(*seq).map(|_| ()),
            Claim::Range { from, to } => self.judge_range(*from, *to),
            Claim::SubjectAbsent => Err(self.judge_absent()),
            Claim::SubjectComplete => Err(self.judge_complete()),
            Claim::SubjectLifecycle { from_n, to_n } => self.judge_lifecycle(*from_n, *to_n),
            Claim::Value { seq } => self.judge_value(*seq),
        };
        let judgement = match judged {
            Ok(()) => Judgement::new(Verdict::Proved, format!("under {}", self.basis(claim))),
            Err(judgement) => judgement,
        };

        ClaimReport {
            claim: claim.clone(),
            statement: self.statement(claim),
            judgement,
        }
    }

    /// Returns the verdicts of the three tests, which are judged independently.
    pub(super) fn tests(&self, claims: &[ClaimReport]) -> Tests {
        Tests {
            tamper_evident: self.tamper_evident(claims),
            independently_verifiable: self.independently_verifiable(),
            complete: Self::complete(claims),
        }
    }

    /// Returns the assumptions and limits of the verdicts.
    pub(super) fn caveats(&self) -> Vec<String> {
        let mut caveats = vec![
            Caveat::HashesOfEvidence.into(),
            Caveat::NotAudited.into(),
            Caveat::TruthOfEvidence.into(),
        ];

        let sizes: BTreeSet<_> = self
            .notes
            .iter()
            .filter_map(|note| note.checkpoint.as_ref())
            .map(|checkpoint| checkpoint.size)
            .collect();
        if sizes.len() > 1 {
            caveats.push(format!(
                "this check does not prove that the {} checkpoints belong to the same history",
                sizes.len()
            ));
        }

        let unknown: usize = self
            .notes
            .iter()
            .map(|note| note.report.unknown.len())
            .sum();
        if unknown > 0 {
            caveats.push(format!(
                "{} ignored because the policy does not list the signing key",
                match unknown {
                    1 => "1 signature line is".to_owned(),
                    lines => format!("{lines} signature lines are"),
                }
            ));
        }
        caveats
    }

    fn judge_entry(&self, seq: Seq) -> CheckResult<&CheckedEntry<'_>> {
        let checked = self.proved_entry(seq)?;
        if !checked.about_subject {
            return Err(not_proved(format!(
                "entry {seq} is about the log, not about this subject"
            )));
        }
        self.require_no_fault_at(seq)?;
        Ok(checked)
    }

    fn judge_range(&self, from: Seq, to: Seq) -> CheckResult<()> {
        if !is_about_the_log(self.evidence) {
            return Err(not_proved(
                "only evidence about the log itself can prove a range",
            ));
        }

        let first = self.entries.partition_point(|checked| checked.seq() < from);
        let rest = self.entries.iter().skip(first).map(CheckedEntry::seq);
        let present: Vec<Seq> = rest.take_while(|seq| *seq <= to).collect();
        let expected_count = (to.0 - from.0).checked_add(1);
        if u64::try_from(present.len()).ok() != expected_count {
            let gaps = gaps(from.0, to.0, present.iter().map(|seq| seq.0));
            return Err(not_proved(format!("the file lacks entries: {gaps}")));
        }

        for seq in present {
            let checked = self.proved_entry(seq)?;
            self.require_newest_checkpoint(checked)?;
            self.require_no_fault_at(seq)?;
        }
        Ok(())
    }

    fn judge_lifecycle(&self, from_n: u64, to_n: u64) -> CheckResult<()> {
        let expected_count = (to_n - from_n).checked_add(1);
        let present: Vec<_> = self.events.range(from_n..=to_n).collect();
        if u64::try_from(present.len()).ok() != expected_count {
            let gaps = gaps(from_n, to_n, present.iter().map(|(n, _)| **n));
            return Err(not_proved(format!("the file lacks events: {gaps}")));
        }

        for (_, checked) in present {
            self.proved_entry(checked.seq())?;
            self.require_newest_checkpoint(checked)?;
            self.require_no_fault_at(checked.seq())?;
        }
        Ok(())
    }

    fn judge_value(&self, seq: Seq) -> CheckResult<()> {
        let checked = self.judge_entry(seq)?;
        let Some(Body::Write(write)) = checked.entry.as_ref().map(|entry| &entry.body) else {
            return Err(not_proved(format!("entry {seq} is not a cache.write")));
        };
        let Some(value) = self.evidence.value(&write.output_hash) else {
            return Err(not_proved(format!(
                "the value of entry {seq} is not in the file"
            )));
        };

        if sha3_256(&value.bytes) != write.output_hash {
            let problem = format!("the value does not hash to the output_hash of entry {seq}");
            return Err(Judgement::new(Verdict::Refuted, problem));
        }

        let len = u64::try_from(value.bytes.len()).unwrap_or(u64::MAX);
        if len != write.output_len {
            let problem = format!("entry {seq} states {} bytes, not {len}", write.output_len);
            return Err(Judgement::new(Verdict::Refuted, problem));
        }
        Ok(())
    }

    /// Never returns "proved": checkpoints do not commit to a map of subjects.
    fn judge_complete(&self) -> Judgement {
        let events = &self.events;
        let last = events.last_key_value().map_or(0, |(n, _)| *n);
        let missing = gaps(1, last, events.keys().copied());
        if !missing.is_empty() {
            let problem = format!("the file itself shows that events are missing: {missing}");
            return Judgement::new(Verdict::Refuted, problem);
        }
        not_proved(NEWER_EVENTS)
    }

    /// Never returns "proved": checkpoints do not commit to a map of subjects.
    fn judge_absent(&self) -> Judgement {
        match self.events.first_key_value() {
            Some((_, checked)) => {
                let problem = format!("entry {} is about this subject", checked.seq());
                Judgement::new(Verdict::Refuted, problem)
            }
            None => not_proved("checkpoints of this version cannot prove a subject's absence"),
        }
    }

    fn proved_entry(&self, seq: Seq) -> CheckResult<&CheckedEntry<'_>> {
        let Some(checked) = self.entry_at(seq) else {
            return Err(not_proved(format!("entry {seq} is not in the file")));
        };

        match checked.verdict {
            EntryVerdict::Proved => Ok(checked),
            EntryVerdict::NotTrusted => Err(not_proved(format!(
                "the policy does not accept the checkpoint that covers entry {seq}"
            ))),
            EntryVerdict::NotUnderstood => Err(not_proved(format!(
                "entry {seq} or its checkpoint could not be read"
            ))),
            EntryVerdict::Refuted => {
                let reason = format!("entry {seq} does not match the checkpoint or is malformed");
                Err(Judgement::new(Verdict::Refuted, reason))
            }
        }
    }

    fn entry_at(&self, seq: Seq) -> Option<&CheckedEntry<'_>> {
        let at = self.entries.binary_search_by_key(&seq, CheckedEntry::seq);
        self.entries.get(at.ok()?)
    }

    /// Requires the newest checkpoint. A sequence is only unbroken within one tree, because two
    /// checkpoints could belong to different histories.
    fn require_newest_checkpoint(&self, checked: &CheckedEntry<'_>) -> CheckResult<()> {
        if checked.size == Some(self.evidence.size) {
            return Ok(());
        }
        Err(not_proved(format!(
            "entry {} is proved against an older checkpoint, and nothing proves that the \
                 newest checkpoint belongs to the same history",
            checked.seq()
        )))
    }

    /// Refutes the claim if there is a tampering finding at this entry.
    fn require_no_fault_at(&self, seq: Seq) -> CheckResult<()> {
        match self.faults.get(&seq) {
            Some(finding) => Err(Judgement::new(Verdict::Refuted, finding.to_string())),
            None => Ok(()),
        }
    }

    fn tamper_evident(&self, claims: &[ClaimReport]) -> Judgement {
        let tampered: Vec<_> = self
            .findings
            .iter()
            .filter(|finding| finding.fault == Fault::Tampered)
            .collect();
        let refuted = claims
            .iter()
            .any(|report| report.judgement.verdict == Verdict::Refuted);
        if refuted || !tampered.is_empty() {
            let first = tampered
                .first()
                .map_or("a claim is refuted".to_owned(), ToString::to_string);
            return Judgement::new(Verdict::Refuted, first);
        }

        let mut about_entries = claims
            .iter()
            .filter(|report| is_inclusion(&report.claim))
            .peekable();
        if about_entries.peek().is_none() {
            return not_proved("no claim refers to entries in the file");
        }
        match about_entries.find(|report| report.judgement.verdict != Verdict::Proved) {
            Some(claim) => not_proved(format!("this claim is not proved: {}", claim.statement)),
            None => Judgement::new(
                Verdict::Proved,
                "every entry that a claim refers to is unchanged, at its committed position \
                     and in a consistent order",
            ),
        }
    }

    fn independently_verifiable(&self) -> Judgement {
        if let Some(bad) = self.notes.iter().find(|note| !note.accepted) {
            let judgement = &bad.report.judgement;
            let mut reasons = vec![format!("{} is not accepted", bad.report.place)];
            reasons.extend(judgement.reasons.iter().cloned());
            return Judgement {
                verdict: judgement.verdict,
                reasons,
            };
        }
        if self.notes.is_empty() {
            return not_proved("there is no checkpoint");
        }

        let mut reasons = vec![
            "every checkpoint verifies under keys from the policy, not from the evidence"
                .to_owned(),
        ];
        if self.notes.iter().any(|note| note.report.one_machine) {
            reasons.push("one compromised machine could have made this".to_owned());
        }

        for family in self.notes.iter().flat_map(|note| &note.report.distrusted) {
            let reason = format!("`{family}` is distrusted: the verdict relies on the others");
            if !reasons.contains(&reason) {
                reasons.push(reason);
            }
        }

        Judgement {
            verdict: Verdict::Proved,
            reasons,
        }
    }

    fn complete(claims: &[ClaimReport]) -> Judgement {
        let refuted = |report: &&ClaimReport| {
            !is_inclusion(&report.claim) && report.judgement.verdict == Verdict::Refuted
        };
        match claims.iter().find(refuted) {
            Some(claim) => claim.judgement.clone(),
            None => not_proved(NEWER_EVENTS),
        }
    }

    /// Describes a claim in words.
    fn statement(&self, claim: &Claim) -> String {
        let subject = quoted(&self.evidence.subject);
        let size = self.evidence.size;
        match claim {
            Claim::Entry { seq } => match self.op_name(*seq) {
                Some(op) => format!("entry {seq} ({op}) about {subject} is in the ledger"),
                None => format!("entry {seq} about {subject} is in the ledger"),
            },
            Claim::Range { from, to } => {
                format!("entries {from}..{to} are unbroken as of {size}")
            }
            Claim::SubjectAbsent => format!("{subject} has no entry as of {size}"),
            Claim::SubjectComplete => format!("the events of {subject} are complete as of {size}"),
            Claim::SubjectLifecycle { from_n, to_n } => {
                format!("events {from_n}..{to_n} of {subject} are unbroken as of {size}")
            }
            Claim::Value { seq } => format!("the value that entry {seq} names is the one shown"),
        }
    }

    fn op_name(&self, seq: Seq) -> Option<String> {
        Some(self.entry_at(seq)?.entry.as_ref()?.op().to_string())
    }

    /// Describes the checkpoint under which a claim is proved.
    fn basis(&self, claim: &Claim) -> String {
        let size = match claim {
            Claim::Entry { seq } | Claim::Value { seq } => {
                self.entry_at(*seq).and_then(|checked| checked.size)
            }
            _ => Some(self.evidence.size),
        };

        let of_size = |note: &&CheckedNote| note.report.size == size && note.accepted;
        let sealed = self
            .notes
            .iter()
            .find(of_size)
            .and_then(|note| note.report.sealed);

        match (size, sealed) {
            (Some(size), Some(sealed)) => format!("the checkpoint of size {size} sealed {sealed}"),
            _ => "a checkpoint".to_owned(),
        }
    }
}

const NEWER_EVENTS: &str = "newer events could exist: the evidence cannot prove that its last event is the subject's \
     latest";

fn not_proved(reason: impl Into<String>) -> Judgement {
    Judgement::new(Verdict::NotProved, reason)
}

/// Lists the numbers from `from` to `to` that are missing from `present`, which must be ascending.
/// Returns an empty string if none are missing.
fn gaps(from: u64, to: u64, present: impl Iterator<Item = u64>) -> String {
    let mut ranges = Vec::new();
    let mut next = from;
    // The number after the range closes a gap at its end.
    let ends = present.chain([to.saturating_add(1)]);
    for number in ends {
        match number.saturating_sub(next) {
            0 => (),
            1 => ranges.push(next.to_string()),
            _ => ranges.push(format!("{next}..{}", number - 1)),
        }
        next = number.saturating_add(1);
    }

    let more = ranges.len().saturating_sub(GAPS_LISTED_MAX);
    ranges.truncate(GAPS_LISTED_MAX);
    let ranges = ranges.join(", ");
    if more > 0 {
        return format!("{ranges} and {more} more");
    }
    ranges
}
