//! Outside evidence in a full audit: the auditor's own roots, witnessed heads and time stamps.
//!
//! A replay computes every root itself, so nothing here needs a consistency path. Heads come from
//! the auditor, and from the ledger's own `candor.head` records: a cosignature is valid whoever
//! stored it. So is a time stamp.

use std::collections::VecDeque;

use candor_verify::anchoring::{OutsideReport, VerifiedTimestamp};
use candor_verify::checkpoint::Checkpoint;
use candor_verify::entry::{Body, Entry, reserved};
use candor_verify::head::Head;
use candor_verify::ids::{Seq, TreeSize};
use candor_verify::internal::algorithms::judge_retired;
use candor_verify::internal::caveat::Caveat;
use candor_verify::internal::clock::{
    self, CLUSTER_TENANT, ClockCheck, Dated, EntryDate, is_housekeeping,
};
use candor_verify::internal::known_trees::{
    drop_unwitnessed_caveat, not_cosigned, not_witnessed, read_head, rewritten,
};
use candor_verify::internal::notes::check_note;
use candor_verify::internal::{Observations, Silences};
use candor_verify::note::Note;
use candor_verify::policy::{GENESIS_SIZE, Policy, VerifiedHead, WitnessCosignature};
use candor_verify::time::Micros;
use candor_verify::tree::NodeHash;
use candor_verify::verify::{Fault, Finding};

use super::Replay;
use super::stored_stamps::StoredStamps;

/// The number of recent seals whose roots are kept, to compare them with stored heads. A head is
/// stored within minutes of its seal.
const RECENT_SEALS_MAX: usize = 1 << 16;

/// The time after which the witnesses sign a ledger even if it is idle.
const IDLE_MS: u64 = 3_600_000;

/// The number of stored time stamps that a report lists: the newest.
const STORED_STAMPS_MAX: usize = 16;

/// A root that was supplied before the replay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct KnownRoot {
    pub(super) tree: Head,
    /// The root's source, such as `--since`.
    pub(super) source: String,
    pub(super) authority: Authority,
}

/// The party that vouches for a root.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Authority {
    /// A pin in the policy, which may belong to another log.
    Pin,
    Auditor,
    Witnesses(Vec<WitnessCosignature>),
    /// With the stamped note, if the policy retires an algorithm.
    Timestamp(VerifiedTimestamp, Option<Vec<u8>>),
}

/// The outside evidence of an audit in progress.
#[derive(Debug, Default)]
pub(super) struct OutsideEvidence {
    seen: Observations,
    pub(super) silences: Silences,
    /// Whether the policy lists a witness. Without one, stored heads are not read.
    has_witnesses: bool,
    recent: VecDeque<RecentSeal>,
    /// The number of entries up to the last one that witnesses must cover.
    to_witness: TreeSize,
    /// The same, at the newest checkpoint.
    sealed_to_witness: TreeSize,
    /// See [`Replay::allow_unwitnessed`].
    tail_ms: Option<u64>,
    /// The time of the genesis.
    founded: Option<Micros>,
    clock: ClockCheck,
    /// The oldest seal over new records that nobody outside has seen so far.
    oldest_unseen_seal: Option<Dated>,
    /// Whether a record has followed the last seal.
    has_unsealed_records: bool,
    /// The stored time stamps that are in `seen`, oldest first.
    stored_stamps: VecDeque<(TreeSize, VerifiedTimestamp)>,
    /// See [`Replay::ignore_clock`].
    ignores_clock: bool,
}

#[derive(Debug)]
struct RecentSeal {
    size: TreeSize,
    root: NodeHash,
    time: Micros,
    /// Whether it is the first seal over a record. Nobody stamps the seals of an idle ledger.
    has_records: bool,
    /// See [`OutsideEvidence::to_witness`].
    to_witness: TreeSize,
}

/// The end of a ledger that its witnesses have not signed.
#[derive(Clone, Copy)]
struct UnwitnessedTail {
    first: TreeSize,
    /// When the first of its entries that need a witness was sealed, or a head was due without one.
    from: Micros,
    /// The time of the newest checkpoint.
    to: Micros,
}

impl UnwitnessedTail {
    fn millis(self) -> u64 {
        self.to.0.saturating_sub(self.from.0).div_ceil(1_000)
    }

    fn span(self) -> String {
        if self.millis() < 1_000 {
            return "less than a second".to_owned();
        }
        clock::interval(self.from, self.to)
    }

    fn caveat(self) -> String {
        Caveat::UnwitnessedTail.with(&[&self.first, &self.span()])
    }

    fn advice(self) -> String {
        let minutes = self.millis().div_ceil(60_000).max(1);
        format!("no witness has signed its end, which `--max-unwitnessed {minutes}m` accepts")
    }
}

impl OutsideEvidence {
    pub(super) fn new(has_witnesses: bool) -> Self {
        Self {
            has_witnesses,
            ..Self::default()
        }
    }

    /// Notes that witnesses must cover the first `size` entries, once they are sealed.
    pub(super) fn require_witnessing(&mut self, size: TreeSize) {
        self.to_witness = size;
        self.has_unsealed_records = true;
    }

    /// Notes a checkpoint at the current size.
    pub(super) fn record_sealed(&mut self) {
        self.sealed_to_witness = self.to_witness;
    }

    fn recent_seal_at(&self, size: TreeSize) -> Option<&RecentSeal> {
        let at = self.recent.binary_search_by_key(&size, |seal| seal.size);
        self.recent.get(at.ok()?)
    }

    /// Compares the ledger's clock with the statements about `size` entries that were just added.
    /// `time` is that of the last of these entries.
    fn check_clock(&mut self, policy: &Policy, size: TreeSize, time: Option<Micros>) {
        if let Some(last) = size.last().zip(time) {
            self.clock.compare(policy, &self.seen, last);
        }

        if let Some(unseen) = self.oldest_unseen_seal
            && self.clock.measure(policy, &self.seen, unseen)
        {
            let next = self.recent.partition_point(|seal| seal.size <= size);
            let next = self.recent.range(next..).find(|seal| seal.has_records);
            self.oldest_unseen_seal = next.and_then(|seal| Some((seal.size.last()?, seal.time)));
        }

        self.seen.compact();
    }
}

/// Whether a record of this tenant may be about the ledger itself.
pub(super) fn is_system_tenant(tenant: &str) -> bool {
    tenant == reserved::TENANT || tenant == CLUSTER_TENANT
}

impl Replay<'_> {
    /// Adds a head that witnesses cosigned; the ledger must be consistent with it. Call this before
    /// the first entry.
    pub fn push_head(&mut self, place: &str, note: &[u8]) {
        match read_head(place, note, self.policy) {
            Err(finding) => self.findings.push(*finding),
            Ok(head) if head.cosignatures.is_empty() => self.caveats.push(not_cosigned(place)),
            Ok(head) => {
                let source = format!("the witnessed head {place}");
                self.add_known_root(head.head, &source, Authority::Witnesses(head.cosignatures));
            }
        }
    }

    /// Adds a checkpoint whose time stamp the caller has verified; the ledger must be consistent
    /// with it. Call this before the first entry.
    pub fn push_timestamp(&mut self, place: &str, note: &[u8], timestamp: VerifiedTimestamp) {
        let text = Note::parse(note).map(|note| note.text).unwrap_or_default();
        match Head::parse_prefix(&text) {
            Ok(tree) => {
                let retires_algorithms = self.policy.retired_algorithms().next().is_some();
                let note = retires_algorithms.then(|| note.to_vec());
                self.add_known_root(tree, place, Authority::Timestamp(timestamp, note));
            }
            Err(error) => {
                let fault = Fault::NotUnderstood;
                let code = "checkpoint-not-readable";
                let finding = Finding::new(fault, code, place, error.to_string());
                self.findings.push(finding);
            }
        }
    }

    /// Adds a checkpoint from storage that only the auditor controls. Unlike [`Replay::since`], this
    /// does not check signatures. Call this before the first entry.
    pub fn push_anchor(&mut self, place: &str, checkpoint: &Checkpoint) {
        self.add_known_root(Head::of(checkpoint), place, Authority::Auditor);
    }

    /// Accepts entries that the policy's witnesses do not cover yet, if the newest checkpoint is at
    /// most this much later than the first of them was sealed, in ledger time. The report names them.
    pub fn allow_unwitnessed(&mut self, millis: u64) {
        self.outside.tail_ms = Some(millis);
    }

    /// Reports no finding if outside evidence contradicts the ledger's clock. Such a finding is
    /// permanent, and must not prevent a restore or the recomputation of an index.
    pub fn ignore_clock(&mut self) {
        self.outside.ignores_clock = true;
    }

    /// Adds a root to compare with, unless the replay has passed its size.
    pub(super) fn add_known_root(&mut self, tree: Head, source: &str, authority: Authority) {
        if tree.size <= self.size() {
            return;
        }

        let at = self
            .known_roots
            .partition_point(|known| known.tree.size <= tree.size);
        let source = source.to_owned();
        let known = KnownRoot {
            tree,
            source,
            authority,
        };
        self.known_roots.insert(at, known);
    }

    /// Compares the current root with those that are known at this size.
    pub(super) fn check_known_roots(&mut self) {
        let size = self.size();
        while let Some(known) = self
            .known_roots
            .pop_front_if(|known| known.tree.size == size)
        {
            let root = self.tree.root();
            self.has_compared_known_root |= size > GENESIS_SIZE;
            if known.tree.root != root {
                let finding = rewritten(&known.source, size, known.tree.root, root);
                self.findings.push(finding);
                continue;
            }

            if let Authority::Timestamp(timestamp, Some(note)) = &known.authority
                && check_note(String::new(), note, self.policy(), &mut Vec::new()).accepted
            {
                self.outside.seen.add_signed_timestamp(size, timestamp.time);
            }

            if let Authority::Witnesses(cosignatures) = &known.authority {
                self.vouch_for_expiries(size, cosignatures);
            }

            let seen = &mut self.outside.seen;
            match &known.authority {
                Authority::Pin | Authority::Auditor => seen.add_known(size, &known.source),
                Authority::Witnesses(cosignatures) => seen.add_head(size, cosignatures),
                Authority::Timestamp(timestamp, _) => seen.add_timestamp(size, timestamp),
            }

            let time = self.log.as_ref().map(|log| log.time);
            self.outside.check_clock(self.policy, size, time);
        }
    }

    /// Updates the outside evidence with an entry that may be the log's own or a reserved record.
    pub(super) fn update_outside_evidence(&mut self, entry: &Entry) {
        let size = self.tree.size();
        let outside = &mut self.outside;
        outside.silences.push(entry);
        outside.founded.get_or_insert(entry.time);
        if !is_housekeeping(entry) {
            outside.to_witness = size;
            outside.has_unsealed_records |= EntryDate::from(entry).is_record;
        }

        if let Body::Seal(_) = entry.body {
            self.push_recent_seal(entry);
        } else if self.outside.has_witnesses
            && let Some(head) = self.stored_head(entry)
        {
            let clock = &mut self.outside.clock;
            clock.push_stored(self.policy, (entry.seq, entry.time), &head);
            self.compare_stored_head(entry.seq, &head);
        } else if let Some(stamps) = &mut self.stored_stamps {
            for (note, timestamp) in stamps.read(entry, self.policy) {
                self.add_stored_timestamp(&note, timestamp);
            }
        }
    }

    fn push_recent_seal(&mut self, seal: &Entry) {
        let outside = &mut self.outside;
        let has_records = std::mem::take(&mut outside.has_unsealed_records);
        if has_records {
            outside
                .oldest_unseen_seal
                .get_or_insert((seal.seq, seal.time));
        }

        if !outside.has_witnesses && self.stored_stamps.is_none() {
            return;
        }
        if outside.recent.len() == RECENT_SEALS_MAX {
            outside.recent.pop_front();
        }
        outside.recent.push_back(RecentSeal {
            size: self.tree.size(),
            root: self.tree.root(),
            time: seal.time,
            has_records,
            to_witness: outside.to_witness,
        });
    }

    /// Counts a stamp of a recent seal. An authority stamps any bytes, so another root accuses nobody.
    fn add_stored_timestamp(&mut self, note: &[u8], timestamp: VerifiedTimestamp) {
        let Ok(Head { size, root, .. }) = Head::parse_prefix(&String::from_utf8_lossy(note)) else {
            return;
        };
        let seal = self.outside.recent_seal_at(size);
        let Some(sealed) = seal.filter(|seal| seal.root == root).map(|seal| seal.time) else {
            return;
        };

        if self.policy.retired_algorithms().next().is_some()
            && check_note(String::new(), note, self.policy(), &mut Vec::new()).accepted
        {
            self.outside.seen.add_signed_timestamp(size, timestamp.time);
        }

        let outside = &mut self.outside;
        outside.seen.add_timestamp(size, &timestamp);
        outside.check_clock(self.policy, size, Some(sealed));
        outside.stored_stamps.push_back((size, timestamp));
        if outside.stored_stamps.len() > STORED_STAMPS_MAX
            && let Some((size, oldest)) = outside.stored_stamps.pop_front()
        {
            outside.seen.remove_timestamp(size, &oldest);
        }
    }

    /// Counts the witnesses that cosigned a checkpoint itself, which matches the ledger.
    pub(super) fn observe_cosignatures(&mut self, note: &[u8]) {
        if self.outside.has_witnesses
            && let Ok(verified) = read_head("", note, self.policy)
        {
            self.add_cosignatures(&verified);
        }
    }

    /// Applies the policy's `witnessed` line, and makes the report.
    pub(super) fn finish_outside(&mut self) -> OutsideReport {
        let needed = self.outside.sealed_to_witness;
        let seen = &self.outside.seen;
        let mut report = seen.report(self.policy, needed);
        let sealed = self.sealed();

        if self.stopped.is_none()
            && let Some((_, newest)) = &self.newest
        {
            // Thieves can rotate keys too, so no tail may contain a rotation.
            let last_rotation = self.trust.last_rotation;
            let tail = report
                .witnessed
                .filter(|size| *size >= last_rotation)
                .and_then(|size| self.unwitnessed_tail(size, newest.sealed?));
            match (
                not_witnessed(self.policy, seen, needed.max(last_rotation)),
                tail,
            ) {
                (None, _) => {}
                (Some(_), Some(tail)) if Some(tail.millis()) <= self.outside.tail_ms => {
                    self.caveats.push(tail.caveat());
                }
                (Some(mut finding), tail) => {
                    if let Some(tail) = tail {
                        finding.problem = format!("{}; {}", tail.advice(), finding.problem);
                    }
                    self.findings.push(finding);
                }
            }
            match judge_retired(self.policy, seen, needed, newest) {
                Ok(caveat) => self.caveats.extend(caveat),
                Err(finding) => self.findings.push(*finding),
            }
        }

        if let Some(witnessed) = report.witnessed.filter(|witnessed| *witnessed >= needed) {
            if let Some((_, newest)) = &mut self.newest {
                drop_unwitnessed_caveat(newest);
            }
            if witnessed < sealed {
                let caveat = Caveat::UnwitnessedRoutine.with(&[&witnessed]);
                self.caveats.push(caveat);
            }
        }

        let unseen = self.outside.oldest_unseen_seal.map(|(seal, _)| {
            let covered = report.no_later_than.as_ref();
            covered.map_or(seal, |bound| Seq(bound.size.0))
        });
        self.outside.clock.set_unseen(unseen);
        let unread = self.stored_stamps.as_ref().and_then(StoredStamps::caveat);
        self.caveats.extend(unread);

        let contradictions = std::mem::take(&mut self.outside.clock).finish(&mut report);
        if !self.outside.ignores_clock {
            clock::add_new(&mut self.findings, contradictions);
        }

        let (silences, caveat) = self.outside.silences.finish();
        self.caveats.extend(caveat);
        report.silences = silences;
        report.founded = self.outside.founded;
        report
    }

    /// Returns the entries after the first `witnessed`, unless none needs a witness or they reach
    /// back beyond the recent seals.
    fn unwitnessed_tail(&self, witnessed: TreeSize, sealed: Micros) -> Option<UnwitnessedTail> {
        let last_witnessed = self.outside.recent_seal_at(witnessed)?.time;
        let mut seals = self.outside.recent.iter();
        let first = seals.find(|seal| seal.to_witness > witnessed)?;
        Some(UnwitnessedTail {
            first: witnessed,
            from: first.time.min(last_witnessed.plus_millis(IDLE_MS)),
            to: sealed,
        })
    }

    /// Returns the head that the entry stores, if it is one of this log.
    fn stored_head(&self, entry: &Entry) -> Option<VerifiedHead> {
        let stored = clock::stored_head(entry, self.policy)?;
        (self.log.as_ref()?.origin == stored.head.origin).then_some(stored)
    }

    fn compare_stored_head(&mut self, seq: Seq, stored: &VerifiedHead) {
        let Head { size, root, .. } = stored.head;
        match self.outside.recent_seal_at(size).map(|seal| seal.root) {
            Some(found) if found == root => self.add_cosignatures(stored),
            Some(found) => {
                let source = format!("the witnessed head in entry {seq}");
                self.findings.push(rewritten(&source, size, root, found));
            }
            // No recent seal has this size, so there is no root to compare with.
            None => (),
        }
    }

    fn add_cosignatures(&mut self, verified: &VerifiedHead) {
        let size = verified.head.size;
        self.vouch_for_expiries(size, &verified.cosignatures);

        let outside = &mut self.outside;
        outside.seen.add_head(size, &verified.cosignatures);
        let time = outside.recent_seal_at(size).map(|seal| seal.time);
        outside.check_clock(self.policy, size, time);
    }
}
