//! Checks of the ledger's clock, which is the operator's claim, against the clocks of outsiders.
//!
//! | evidence | shows | result |
//! | --- | --- | --- |
//! | a cosignature or time stamp covers an entry that is dated later | the clock was ahead | `clock-ahead` |
//! | an entry contains a cosignature that is dated later | the clock was behind | `clock-behind` |
//! | a head without the entry was cosigned after its date | that, or a slow anchor | a warning |
//! | the first statement that covers an entry is much later | nothing | the gap is reported |
//!
//! A witness sees only the heads that it is sent, however late, so the last two accuse nobody. A
//! finding needs as many witnesses as the policy does: one wrong clock among them is a warning.

use std::collections::{BTreeMap, BTreeSet};

use super::{Fault, Finding, NoteReport};
use crate::audit::anchoring::report::Observations;
use crate::audit::anchoring::{Attested, CLOCK_TOLERANCE_MS, ClockGap, OutsideReport, RecordsSeen};
use crate::entry::{Body, Entry, reserved};
use crate::format::escape::escaped;
use crate::format::ids::{Seq, TreeSize};
use crate::format::text::parse_base64;
use crate::format::time::Micros;
use crate::trust::note::Note;
use crate::trust::policy::{Policy, VerifiedHead, WitnessCosignature};

/// An entry's position, and its time by the ledger's clock.
pub type Dated = (Seq, Micros);

/// An entry's date, and whether the entry is one whose age matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryDate {
    /// Its position and time.
    pub dated: Dated,
    /// Whether it records an event. Reads, the access trail, seals and stored proofs do not.
    pub is_record: bool,
}

impl From<&Entry> for EntryDate {
    fn from(entry: &Entry) -> Self {
        let is_routine = matches!(
            entry.body,
            Body::Seal(_) | Body::RecordRead(_) | Body::ReadAsOf(_)
        );
        Self {
            dated: (entry.seq, entry.time),
            is_record: !is_routine && entry.tenant != CLUSTER_TENANT && !is_housekeeping(entry),
        }
    }
}

/// The tenant under which nodes record access to the ledger.
pub const CLUSTER_TENANT: &str = "_cluster";

/// Whether an entry is only a by-product of sealing, witnessing or auditing. Such entries always
/// follow the newest head, so witnesses need not cover them.
pub fn is_housekeeping(entry: &Entry) -> bool {
    match &entry.body {
        Body::Seal(_) => true,
        Body::RecordAdd(add) if entry.tenant == CLUSTER_TENANT => {
            let event = add.record.get("event");
            event.and_then(|event| event.as_str()) == Some("ledger_read")
        }
        _ => reserved::kind_of(entry).is_some(),
    }
}

/// The comparison of a ledger's times with outside ones, in progress. Its size is constant.
#[derive(Clone, Debug, Default)]
pub struct ClockCheck {
    ahead: Option<Finding>,
    behind: Option<Finding>,
    /// The first contradiction by too few witnesses.
    dissent: Option<String>,
    /// The first entry that a later cosignature does not cover.
    absent: Option<String>,
    gap: Option<ClockGap>,
    /// The time of each witness's last stored cosignature.
    stored: BTreeMap<String, Micros>,
    /// The entries below this size are covered by the same statements as an older, measured one.
    measured: TreeSize,
    /// The time by which outsiders had seen all measured entries that they have seen.
    seen_by: Option<Micros>,
    /// The first measured entry of a file that no outsider has seen.
    unseen: Option<Seq>,
}

impl ClockCheck {
    /// Takes the next entry of a file, all of whose outside statements are in `seen`.
    pub fn push(&mut self, policy: &Policy, seen: &Observations, dated: Dated) {
        self.compare(policy, seen, dated);
        let (seq, _) = dated;
        if self.measured.covers(seq) {
            return;
        }

        self.measured = seen
            .cosignatures()
            .iter()
            .chain(seen.timestamps())
            .map(|statement| statement.size)
            .filter(|size| size.covers(seq))
            .min()
            .unwrap_or(TreeSize(u64::MAX));
        if !self.measure(policy, seen, dated) {
            self.unseen.get_or_insert(seq);
        }
        if self.absent.is_none() {
            self.absent = absence_warning(seen, dated);
        }
    }

    /// Like [`Self::push`]. A file has no early proofs for what is no record, so that is not measured.
    pub fn push_entry(&mut self, policy: &Policy, seen: &Observations, entry: EntryDate) {
        if entry.is_record {
            self.push(policy, seen, entry.dated);
        } else {
            self.compare(policy, seen, entry.dated);
        }
    }

    /// Takes the seal of a file's checkpoint, last. It stands for the records if there are none.
    pub fn push_seal(&mut self, policy: &Policy, seen: &Observations, dated: Dated) {
        let is_record = self.measured == TreeSize(0);
        self.push_entry(policy, seen, EntryDate { dated, is_record });
    }

    /// Notes the first entry that nobody outside has seen, at the end of a replay.
    pub fn set_unseen(&mut self, seq: Option<Seq>) {
        self.unseen = seq;
    }

    /// Looks for statements that cover an entry before its date.
    pub fn compare(&mut self, policy: &Policy, seen: &Observations, (seq, dated): Dated) {
        if self.ahead.is_some() {
            return;
        }

        let is_early = |statement: &&Attested| {
            statement.size.covers(seq)
                && statement
                    .time
                    .is_some_and(|time| is_well_before(time, dated))
        };
        if let Some(stamp) = seen.timestamps().iter().find(is_early) {
            let source = format!("time-stamp authority {}", stamp.name);
            self.ahead = stamp
                .time
                .and_then(|time| ahead((seq, dated), &source, time));
            return;
        }

        let early = || seen.cosignatures().iter().filter(is_early);
        let Some(time) = early().filter_map(|cosignature| cosignature.time).max() else {
            return;
        };
        let names = early()
            .map(|cosignature| cosignature.name.clone())
            .collect();
        let finding = ahead((seq, dated), &join(&names), time);
        self.ahead = self.finding_or_warning(policy, &names, finding);
    }

    /// Notes how long after its date an entry was first seen outside. Returns whether it was.
    pub fn measure(&mut self, policy: &Policy, seen: &Observations, (seq, dated): Dated) -> bool {
        let Some((source, seen)) = seen.first_seen(policy, seq) else {
            return false;
        };

        self.seen_by = self.seen_by.max(Some(seen));
        let gap = ClockGap {
            seq,
            dated,
            source,
            seen,
        };
        let longest = self.gap.as_ref().map_or(0, ClockGap::millis);
        if is_well_before(dated, seen) && gap.millis() > longest {
            self.gap = Some(gap);
        }
        true
    }

    /// Takes the cosignatures that an entry stores. It cannot have been written before they were.
    pub fn push_stored(&mut self, policy: &Policy, (seq, dated): Dated, stored: &VerifiedHead) {
        for WitnessCosignature { name, time_unix_s } in &stored.cosignatures {
            let time = Micros::from_millis(time_unix_s.saturating_mul(1_000));
            self.stored.insert(name.clone(), time.min(Micros::MAX));
        }

        if self.behind.is_some() {
            return;
        }

        let late = || {
            self.stored
                .iter()
                .filter(|(_, time)| is_well_before(dated, **time))
        };
        let Some(time) = late().map(|(_, time)| *time).min() else {
            return;
        };

        let names = late().map(|(name, _)| name.clone()).collect();
        let problem = format!(
            "the ledger dates it {dated}, but by then holds a cosignature that {} made {} later: \
             the entry is backdated, or their clock was ahead",
            escaped(&join(&names)),
            interval(dated, time)
        );
        let finding = Finding::at(Fault::PolicyNotMet, "clock-behind", seq, problem);
        self.behind = self.finding_or_warning(policy, &names, Some(finding));
    }

    /// Adds the gap and the warnings to a report, and returns the findings.
    pub fn finish(self, outside: &mut OutsideReport) -> Vec<Finding> {
        let findings: Vec<_> = self.ahead.into_iter().chain(self.behind).collect();
        outside.clock_gap = self.gap;
        outside.records_seen = self.seen_by.map(|by| RecordsSeen {
            by,
            before: self.unseen,
        });
        if findings.is_empty() {
            outside.clock_warnings = self.dissent.into_iter().chain(self.absent).collect();
        }
        findings
    }

    /// Returns the finding if these witnesses meet the policy, and else keeps it as a warning.
    fn finding_or_warning(
        &mut self,
        policy: &Policy,
        names: &BTreeSet<String>,
        finding: Option<Finding>,
    ) -> Option<Finding> {
        let finding = finding?;
        if policy.is_witnessed_by(names) {
            return Some(finding);
        }

        let warning = || format!("too few witnesses for a finding dispute the date of {finding}");
        self.dissent.get_or_insert_with(warning);
        None
    }
}

/// Like [`check_entry_dates`], for entries that are all records.
pub fn check_dates(
    outside: (&mut OutsideReport, &Policy),
    checkpoint: &NoteReport,
    entries: impl IntoIterator<Item = Dated>,
    findings: &mut Vec<Finding>,
) {
    let entries = entries.into_iter().map(|dated| EntryDate {
        dated,
        is_record: true,
    });
    check_entry_dates(outside, checkpoint, entries, findings);
}

/// Compares the dates of a file's entries, in ascending order, and of its checkpoint with its
/// outside evidence. The dates of a tampered file are not the ledger's, so they are not compared.
pub fn check_entry_dates(
    (outside, policy): (&mut OutsideReport, &Policy),
    checkpoint: &NoteReport,
    entries: impl IntoIterator<Item = EntryDate>,
    findings: &mut Vec<Finding>,
) {
    if checkpoint.signatures.is_empty()
        || findings
            .iter()
            .any(|finding| finding.fault == Fault::Tampered)
    {
        return;
    }

    let mut check = ClockCheck::default();
    for entry in entries {
        check.push_entry(policy, &outside.seen, entry);
    }

    let seal = checkpoint.size.and_then(TreeSize::last);
    if let Some(dated) = seal.zip(checkpoint.sealed) {
        check.push_seal(policy, &outside.seen, dated);
    }
    add_new(findings, check.finish(outside));
}

/// Adds the findings whose code is not among the earlier ones: one wrong clock misdates many entries.
pub fn add_new(findings: &mut Vec<Finding>, new: impl IntoIterator<Item = Finding>) {
    for finding in new {
        if findings.iter().all(|old| old.code != finding.code) {
            findings.push(finding);
        }
    }
}

/// Returns a finding if an entry is dated after the time at which `source` saw it.
pub fn ahead((seq, dated): Dated, source: &str, seen: Micros) -> Option<Finding> {
    is_well_before(seen, dated).then(|| {
        let problem = format!(
            "the ledger dates it {dated}, but {} had seen it {} earlier: the ledger's clock was \
             ahead, or theirs was behind",
            escaped(source),
            interval(seen, dated)
        );
        Finding::at(Fault::PolicyNotMet, "clock-ahead", seq, problem)
    })
}

/// Returns the head in a `candor.head` record, if a witness in the policy cosigned it. Any other
/// content is ignored: the record is permanent, and must not fail every later audit.
pub fn stored_head(entry: &Entry, policy: &Policy) -> Option<VerifiedHead> {
    let (Body::RecordAdd(add), Some(reserved::HEAD)) = (&entry.body, reserved::kind_of(entry))
    else {
        return None;
    };

    let note = Note::parse(&parse_base64(add.record.get("note")?.as_str()?)?).ok()?;
    let head = policy.check_head(&note).ok()?;
    (!head.cosignatures.is_empty()).then_some(head)
}

/// Describes the time from `from` to `to` in its largest unit that counts at least two.
pub fn interval(from: Micros, to: Micros) -> String {
    let seconds = to.0.saturating_sub(from.0) / 1_000_000;
    let units = [(86_400, "days"), (3_600, "hours"), (60, "min")];
    let (unit_seconds, unit) = units
        .into_iter()
        .find(|(unit_seconds, _)| seconds >= 2 * unit_seconds)
        .unwrap_or((1, "s"));
    format!("{} {unit}", seconds / unit_seconds)
}

/// Returns whether two times are further apart than differing clocks explain.
pub fn is_well_before(earlier: Micros, later: Micros) -> bool {
    earlier.plus_millis(CLOCK_TOLERANCE_MS) < later
}

/// Returns a warning if a witness cosigned a head without this entry well after the entry's date.
fn absence_warning(seen: &Observations, (seq, dated): Dated) -> Option<String> {
    let (time, name) = seen
        .cosignatures()
        .iter()
        .filter(|cosignature| !cosignature.size.covers(seq))
        .filter_map(|cosignature| Some((cosignature.time?, &cosignature.name)))
        .max()?;
    if !is_well_before(dated, time) {
        return None;
    }

    Some(format!(
        "{} cosigned the ledger without entry {seq} {} after that entry's date: the ledger was \
         sent that late, or the entry is backdated",
        escaped(name),
        interval(dated, time)
    ))
}

fn join(names: &BTreeSet<String>) -> String {
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    names.join(", ")
}
