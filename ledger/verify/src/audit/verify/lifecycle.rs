//! Checks between entries: the hash chain, time, ordinals, links and disclosures.
//!
//! All entries here are committed. If two of them contradict each other, the cluster broke a rule,
//! even though the signatures are valid.

use std::collections::BTreeMap;

use super::Finding;
use super::entries::{CheckedEntry, EntryVerdict};
use crate::entry::{Body, Entry, MissReason, ReadHit, SubjectState, Write};
use crate::format::digest::{ChainHash, TaggedDigest};
use crate::format::ids::Seq;
use crate::format::time::Micros;

/// Checks the entries against each other. Gaps between them are allowed here.
pub(super) fn check_order(entries: &[CheckedEntry<'_>], findings: &mut Vec<Finding>) {
    let committed: Vec<(&Entry, &str)> = entries.iter().filter_map(readable).collect();
    for pair in committed.windows(2) {
        if let [before, after] = pair {
            findings.extend(chain_problem(before, after.0));
        }
    }

    let mut lifecycles: BTreeMap<(&str, String), Vec<&Entry>> = BTreeMap::new();
    for (entry, _) in committed {
        let key = (entry.tenant.as_str(), entry.subject.to_string());
        lifecycles.entry(key).or_default().push(entry);
    }

    for lifecycle in lifecycles.values() {
        let mut check = LifecycleCheck::default();
        for entry in lifecycle {
            check.next(entry, findings);
        }
    }
}

/// A check of one subject's events, in order. It stores the last event and the writes.
#[derive(Default)]
pub struct LifecycleCheck {
    /// The position and ordinal of the previous event.
    last: Option<(Seq, u64)>,
    newest: NewestResult,
    writes: BTreeMap<Seq, WriteInfo>,
}

impl LifecycleCheck {
    /// Returns the position of the previous event.
    pub fn last(&self) -> Option<Seq> {
        self.last.map(|(seq, _)| seq)
    }

    /// Checks the next event's ordinal, link and disclosure against the earlier events. Gaps are
    /// allowed here.
    ///
    /// Disclosures are checked only against this subject's events. Only a full replay can tell
    /// whether the model was superseded in the meantime.
    pub fn next(&mut self, entry: &Entry, findings: &mut Vec<Finding>) {
        let link_finding = self.last.and_then(|before| link_problem(before, entry));
        findings.extend(link_finding.or_else(|| first_problem(entry)));

        // The result's status is known only while no event is missing.
        let previous_n = self.last.map_or(0, |(_, n)| n);
        match entry.n {
            1 => self.newest = NewestResult::NeverSet,
            next if next == previous_n.saturating_add(1) => (),
            _ => self.newest = NewestResult::Unknown,
        }

        self.last = Some((entry.seq, entry.n));
        if let Body::ReadHit(hit) = &entry.body {
            findings.extend(self.hit_problem(entry, hit));
        }
        if let Some(info) = write_info(entry) {
            self.writes.insert(entry.seq, info);
        }
        self.newest = core::mem::take(&mut self.newest).after(entry);
    }

    fn hit_problem(&self, entry: &Entry, hit: &ReadHit) -> Option<Finding> {
        let broken = |problem: &str| broken("disclosure-forbidden", entry.seq, problem);
        let info = match &self.newest {
            NewestResult::NeverSet => {
                return Some(broken("a result was disclosed before any was written"));
            }
            NewestResult::OutOfService(info, state) if info.write_seq == hit.write_seq => {
                let state = state.as_str();
                let problem = format!("a result was disclosed although it is {state}");
                return Some(broken(&problem).diff("an active result", state));
            }
            NewestResult::OutOfService(info, _) | NewestResult::InService(info) => *info,
            // Earlier events are missing, so compare the hit with the write that it refers to, if
            // that write is present.
            NewestResult::Unknown => match self.writes.get(&hit.write_seq) {
                Some(info) => *info,
                _ if hit.write_seq < entry.seq => return None,
                _ => return Some(broken("a result was disclosed before it was written")),
            },
        };

        if info.write_seq != hit.write_seq {
            let problem = "the disclosure does not refer to the latest write";
            return Some(broken(problem).diff(info.write_seq, hit.write_seq));
        }
        if info.version != hit.version {
            return Some(
                broken("the disclosed version does not match the write")
                    .diff(info.version, hit.version),
            );
        }
        if info.output_hash != hit.output_hash {
            let expected = TaggedDigest::sha3(info.output_hash);
            let found = TaggedDigest::sha3(hit.output_hash);
            return Some(
                broken("the disclosed output does not match the write").diff(expected, found),
            );
        }

        if entry.time >= info.deadline {
            let expected = format!("before {}", info.deadline);
            return Some(broken("an expired result was disclosed").diff(expected, entry.time));
        }
        None
    }
}

fn readable<'a>(checked: &'a CheckedEntry<'_>) -> Option<(&'a Entry, &'a str)> {
    match checked.verdict {
        EntryVerdict::Proved | EntryVerdict::NotTrusted => {
            Some((checked.entry.as_ref()?, checked.source.line.as_str()))
        }
        EntryVerdict::NotUnderstood | EntryVerdict::Refuted => None,
    }
}

fn broken(code: &'static str, seq: Seq, problem: &str) -> Finding {
    Finding::tampered(code, seq, format!("rule broken by the cluster: {problem}"))
}

/// Returns the finding for an entry whose `prev` is not `head`, the hash of the previous line.
pub fn chain_broken(entry: &Entry, head: ChainHash) -> Finding {
    let seq = entry.seq;
    let finding = match seq.0.checked_sub(1).map(Seq) {
        None => {
            let problem = "the first entry refers to a previous entry";
            Finding::tampered("chain-broken", seq, problem)
        }
        Some(before) => {
            let problem = format!(
                "its hash does not match `prev` of entry {seq}: entry {before} or entry \
                     {seq} was changed or replaced"
            );
            Finding::tampered("chain-broken", before, problem)
        }
    };
    finding.diff(entry.prev, head)
}

/// Checks that time does not go backwards and that adjacent entries are chained.
fn chain_problem((before, line): &(&Entry, &str), after: &Entry) -> Option<Finding> {
    if after.time < before.time {
        let problem = format!("time goes backwards from entry {}", before.seq);
        let finding = broken("time-goes-back", after.seq, &problem);
        return Some(finding.diff(format_args!("{} or later", before.time), after.time));
    }

    let are_adjacent = before.seq.size_including().map(|size| size.0) == Some(after.seq.0);
    let head = ChainHash::of(line.as_bytes());
    if are_adjacent && after.prev != head {
        let problem = "`prev` is not the hash of the previous entry";
        return Some(broken("chain-broken", after.seq, problem).diff(head, after.prev));
    }
    None
}

/// Checks that the first event of a lifecycle has no predecessor and that every other event has
/// one.
fn first_problem(entry: &Entry) -> Option<Finding> {
    let problem = match (entry.n, entry.subject_prev) {
        (0, _) => "the event has ordinal 0, but ordinals start at 1",
        (1, Some(_)) => "the first event of a subject refers to a previous event",
        (2.., None) => "an event after the first has no `subject_prev`",
        (2.., Some(prev)) if prev >= entry.seq => {
            "the event's `subject_prev` is not an earlier entry"
        }
        _ => return None,
    };
    Some(broken("lifecycle-broken", entry.seq, problem))
}

/// Checks two events of one subject. The later must have the greater ordinal. It must link to the
/// earlier one if the ordinals are consecutive, and to an entry in between otherwise.
fn link_problem((seq, n): (Seq, u64), after: &Entry) -> Option<Finding> {
    let found = after
        .subject_prev
        .map_or("none".to_owned(), |seq| seq.to_string());
    if after.n <= n {
        let problem = format!("entry {seq} of the same subject has ordinal {n}");
        let expected = format!("ordinal above {n}");
        let finding = broken("lifecycle-broken", after.seq, &problem);
        return Some(finding.diff(expected, format_args!("ordinal {}", after.n)));
    }

    let is_next = after.n == n.saturating_add(1);
    let links_to_before = after.subject_prev == Some(seq);
    let links_beyond = after.subject_prev.is_none_or(|prev| prev < seq);
    if is_next && !links_to_before {
        let problem = "the event's `subject_prev` is not the subject's previous event";
        return Some(broken("lifecycle-broken", after.seq, problem).diff(seq, found));
    }
    if !is_next && (links_to_before || links_beyond) {
        let expected = format!("an entry after {seq}");
        let problem = "the ordinal implies an event in between, but `subject_prev` does not";
        return Some(broken("lifecycle-broken", after.seq, problem).diff(expected, found));
    }
    None
}

/// The status of a subject's newest result, as far as the available events show.
#[derive(Default)]
enum NewestResult {
    /// Events are missing, so any status is possible.
    #[default]
    Unknown,
    /// No result was ever set.
    NeverSet,
    /// The result may be disclosed.
    InService(WriteInfo),
    /// The result must not be disclosed, because it is in this state.
    OutOfService(WriteInfo, SubjectState),
}

#[derive(Clone, Copy)]
struct WriteInfo {
    write_seq: Seq,
    version: u64,
    output_hash: [u8; 32],
    deadline: Micros,
}

impl NewestResult {
    fn after(self, entry: &Entry) -> Self {
        match (&entry.body, self) {
            (Body::Write(_), _) => write_info(entry).map_or(Self::Unknown, Self::InService),
            (Body::Revoke(revocation), Self::InService(info))
                if revocation.version == info.version =>
            {
                Self::OutOfService(info, SubjectState::Revoked)
            }
            (Body::Reinstate(revocation), Self::OutOfService(info, SubjectState::Revoked))
                if revocation.version == info.version =>
            {
                Self::InService(info)
            }
            // This concerns an older version, whose write came earlier.
            (Body::Revoke(_) | Body::Reinstate(_), _) => Self::Unknown,
            (Body::Erase(erase), Self::InService(info)) if erase.digest == info.output_hash => {
                Self::OutOfService(info, SubjectState::Erased)
            }
            (Body::Expire(_), Self::InService(info)) => {
                Self::OutOfService(info, SubjectState::Expired)
            }
            (Body::Supersede(_), Self::InService(info)) => {
                Self::OutOfService(info, SubjectState::Superseded)
            }
            (Body::ReadMiss(miss), Self::InService(info)) => match miss.reason {
                MissReason::Erased => Self::OutOfService(info, SubjectState::Erased),
                MissReason::Expired => Self::OutOfService(info, SubjectState::Expired),
                MissReason::Superseded(_) => Self::OutOfService(info, SubjectState::Superseded),
                _ => Self::Unknown,
            },
            (_, newest) => newest,
        }
    }
}

fn write_info(entry: &Entry) -> Option<WriteInfo> {
    let Body::Write(write) = &entry.body else {
        return None;
    };

    let Write {
        version,
        output_hash,
        ttl_ms,
        ..
    } = **write;
    Some(WriteInfo {
        write_seq: entry.seq,
        version,
        output_hash,
        deadline: entry.time.plus_millis(ttl_ms),
    })
}
