//! The part of a verdict that does not rest on the operator's keys.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::{Silence, VerifiedTimestamp};
use crate::format::escape::escaped;
use crate::format::ids::{Seq, TreeSize};
use crate::format::time::Micros;
use crate::trust::policy::{GENESIS_SIZE, Policy, WitnessCosignature};

/// The number of cosignatures that a full audit keeps, to find the earliest time bound among them.
const RECENT_COSIGNATURES: usize = 256;

/// A statement from outside the operator about the first `size` entries.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Attested {
    /// The source: a name in the policy, or a description.
    pub name: String,
    /// The number of entries that it covers.
    pub size: TreeSize,
    /// The time of the statement by the source's own clock, if it gives one.
    pub time: Option<Micros>,
}

/// The time between an entry's date and the first outside statement that covers it. Within it, the
/// date is the operator's word.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClockGap {
    /// The entry.
    pub seq: Seq,
    /// Its time by the ledger's clock.
    pub dated: Micros,
    /// The witnesses or the authority that saw it first.
    pub source: String,
    /// The time at which they did.
    pub seen: Micros,
}

impl ClockGap {
    /// The length in milliseconds.
    pub fn millis(&self) -> u64 {
        self.seen.as_millis().saturating_sub(self.dated.as_millis())
    }
}

/// The time by which outsiders had seen the records of a verdict. Reads do not count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecordsSeen {
    /// The time, by the outsiders' clocks.
    pub by: Micros,
    /// The first entry for which that does not hold, because no outsider has seen it.
    pub before: Option<Seq>,
}

/// The outside evidence behind a verdict.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct OutsideReport {
    /// Whether the ledger starts with the genesis entry that the policy pins.
    pub genesis_pinned: bool,
    /// The number of entries up to the last one that the verdict is about.
    pub needed: TreeSize,
    /// The number of entries that enough witnesses cover: the policy's `witnessed` group or, without
    /// one, any of its witnesses.
    pub witnessed: Option<TreeSize>,
    /// The cosignature that covers the most, for each witness and checker.
    pub witnesses: Vec<Attested>,
    /// The same, for checkers only.
    pub checkers: Vec<Attested>,
    /// The valid time stamps.
    pub timestamps: Vec<Attested>,
    /// The pins and saved checkpoints that match, except the genesis pin.
    pub known: Vec<Attested>,
    /// The earliest time at which the needed entries, or else as many as possible, provably existed.
    pub no_later_than: Option<Attested>,
    /// Like `no_later_than`, for the records alone.
    pub records_seen: Option<RecordsSeen>,
    /// The latest time at which enough witnesses knew no newer ledger. Unlike the ledger's own times,
    /// the operator cannot move it forward alone.
    pub confirmed: Option<Attested>,
    /// The longest gap above [`super::CLOCK_TOLERANCE_MS`] among the records of the verdict.
    pub clock_gap: Option<ClockGap>,
    /// Doubts about the ledger's clock that the evidence does not settle.
    pub clock_warnings: Vec<String>,
    /// The time of the genesis entry by the ledger's clock, in a full audit.
    pub founded: Option<Micros>,
    /// The periods without a seal; at most the 1,000 longest.
    pub silences: Vec<Silence>,
    /// Proofs that were ignored, and why. The report's caveats include them.
    pub caveats: Vec<String>,
    /// Whether tampering was found. Nothing above is reported then.
    pub refuted: bool,
    pub(crate) seen: Observations,
}

/// Verified statements about one history, from which a report is made.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Observations {
    pub(super) cosignatures: Vec<Attested>,
    /// The size and time of each time stamp over signatures that the policy accepts.
    pub(super) signed_by: Vec<(TreeSize, Micros)>,
    timestamps: Vec<Attested>,
    known: Vec<Attested>,
    genesis_pinned: bool,
}

impl Observations {
    /// Adds the cosignatures on a head that covers `size` entries.
    pub fn add_head(&mut self, size: TreeSize, cosignatures: &[WitnessCosignature]) {
        self.cosignatures
            .extend(cosignatures.iter().map(|cosignature| {
                let time = Micros::from_millis(cosignature.time_unix_s.saturating_mul(1_000));
                Attested {
                    name: cosignature.name.clone(),
                    size,
                    // Witnesses round down to whole seconds, and 0 states no time.
                    time: (cosignature.time_unix_s > 0).then(|| time.plus_millis(1_000)),
                }
            }));
    }

    /// Adds a time stamp that covers `size` entries.
    pub fn add_timestamp(&mut self, size: TreeSize, timestamp: &VerifiedTimestamp) {
        self.timestamps.push(Attested {
            name: timestamp.authority.clone(),
            size,
            time: Some(timestamp.time),
        });
    }

    /// Removes a time stamp that was added, so that memory does not grow with the ledger.
    pub fn remove_timestamp(&mut self, size: TreeSize, timestamp: &VerifiedTimestamp) {
        let is_same = |stamp: &Attested| stamp.size == size && stamp.time == Some(timestamp.time);
        if let Some(at) = self.timestamps.iter().rposition(is_same) {
            self.timestamps.remove(at);
        }
    }

    /// Adds a root of the auditor's own that covers `size` entries.
    pub fn add_known(&mut self, size: TreeSize, source: &str) {
        if size == GENESIS_SIZE {
            self.genesis_pinned = true;
            return;
        }

        self.known.push(Attested {
            name: source.to_owned(),
            size,
            time: None,
        });
    }

    /// Drops all but the most recent cosignatures and each witness's best, so that memory does not
    /// grow with the ledger.
    pub fn compact(&mut self) {
        if self.cosignatures.len() >= 2 * RECENT_COSIGNATURES {
            let best = self.best_of_each();
            let older = self.cosignatures.len() - RECENT_COSIGNATURES;
            self.cosignatures.splice(..older, best);
        }
    }

    /// Returns the number of entries that enough witnesses cover. Their heads may differ in size,
    /// because all belong to this history.
    pub fn witnessed(&self, policy: &Policy) -> Option<TreeSize> {
        self.counted(policy).covered(policy)
    }

    /// Like [`Observations::witnessed`], whatever the algorithms of the cosignatures.
    pub(super) fn covered(&self, policy: &Policy) -> Option<TreeSize> {
        let sizes: BTreeSet<_> = self
            .cosignatures
            .iter()
            .map(|cosignature| cosignature.size)
            .collect();
        let is_met = |size: &TreeSize| policy.is_witnessed_by(&self.signers(*size, None));
        sizes.into_iter().rev().find(is_met)
    }

    /// Returns the witnesses that are missing for `size` entries to meet the policy.
    pub fn missing(&self, policy: &Policy, size: TreeSize) -> Vec<String> {
        policy.missing_witnesses(&self.counted(policy).signers(size, None))
    }

    /// Makes the report for a verdict about the first `needed` entries.
    pub fn report(&self, policy: &Policy, needed: TreeSize) -> OutsideReport {
        let counted = self.counted(policy);
        let witnessed = counted.covered(policy);
        let best = counted.best_of_each();

        let stamped = self.timestamps.iter().map(|stamp| Attested {
            name: format!("time-stamp authority {}", stamp.name),
            ..stamp.clone()
        });
        let cosigned = witnessed.and_then(|size| counted.cosigned_at(policy, size.min(needed)));
        let bounds = stamped.chain(cosigned);

        let checkers = best
            .iter()
            .filter(|cosignature| policy.is_checker(&cosignature.name));
        OutsideReport {
            genesis_pinned: self.genesis_pinned,
            needed,
            witnessed,
            checkers: checkers.cloned().collect(),
            witnesses: best,
            timestamps: self.timestamps.clone(),
            known: self.known.clone(),
            // Prefer the bound that covers the most of the needed entries, then the earliest.
            no_later_than: bounds.min_by_key(|bound| (Reverse(bound.size.min(needed)), bound.time)),
            confirmed: witnessed.and_then(|size| counted.confirmed_at(policy, size.min(needed))),
            seen: counted.into_owned(),
            ..OutsideReport::default()
        }
    }

    pub(crate) fn cosignatures(&self) -> &[Attested] {
        &self.cosignatures
    }

    pub(crate) fn timestamps(&self) -> &[Attested] {
        &self.timestamps
    }

    /// Returns the source and the time of the earliest statement that covers an entry.
    pub(crate) fn first_seen(&self, policy: &Policy, seq: Seq) -> Option<(String, Micros)> {
        let stamps = self
            .timestamps
            .iter()
            .filter(|stamp| stamp.size.covers(seq));
        let stamped =
            stamps.map(|stamp| (format!("time-stamp authority {}", stamp.name), stamp.time));
        let cosigned = self.cosigned_at(policy, seq.size_including()?);
        let statements = stamped.chain(cosigned.map(|quorum| (quorum.name, quorum.time)));
        let timed = statements.filter_map(|(source, time)| Some((source, time?)));
        timed.min_by_key(|(_, time)| *time)
    }

    /// Returns the latest time since which enough witnesses have cosigned `size` entries. One
    /// witness with a wrong clock cannot raise it, unless the policy trusts that witness alone.
    fn confirmed_at(&self, policy: &Policy, size: TreeSize) -> Option<Attested> {
        let covering = self
            .cosignatures
            .iter()
            .filter(|cosignature| cosignature.size >= size);
        let mut timed: Vec<_> = covering
            .filter(|cosignature| cosignature.time.is_some())
            .collect();
        timed.sort_by_key(|cosignature| Reverse(cosignature.time));

        let mut signers = BTreeSet::new();
        let last = timed.into_iter().find(|cosignature| {
            signers.insert(cosignature.name.clone());
            policy.is_witnessed_by(&signers)
        })?;

        let name = Vec::from_iter(signers).join(", ");
        let time = last.time;
        Some(Attested { name, size, time })
    }

    /// Returns the earliest time by which enough witnesses had cosigned `size` entries. One
    /// witness with a wrong clock cannot lower it, unless the policy trusts that witness alone.
    fn cosigned_at(&self, policy: &Policy, size: TreeSize) -> Option<Attested> {
        let covering = self
            .cosignatures
            .iter()
            .filter(|cosignature| cosignature.size >= size);
        let times: BTreeSet<_> = covering
            .filter_map(|cosignature| cosignature.time)
            .collect();
        times.into_iter().find_map(|time| {
            let signers = self.signers(size, Some(time));
            policy.is_witnessed_by(&signers).then(|| Attested {
                name: Vec::from_iter(signers).join(", "),
                size,
                time: Some(time),
            })
        })
    }

    /// Returns the witnesses that cosigned at least `size` entries, by `until` if that is given.
    fn signers(&self, size: TreeSize, until: Option<Micros>) -> BTreeSet<String> {
        let in_time = |cosignature: &&Attested| {
            until.is_none() || cosignature.time.is_some() && cosignature.time <= until
        };
        let covering = self
            .cosignatures
            .iter()
            .filter(|cosignature| cosignature.size >= size);
        covering
            .filter(in_time)
            .map(|cosignature| cosignature.name.clone())
            .collect()
    }

    /// Returns each witness's cosignature that covers the most entries; of several, the earliest.
    fn best_of_each(&self) -> Vec<Attested> {
        let mut best = self.cosignatures.clone();
        best.sort_by_key(|cosignature| {
            (
                cosignature.name.clone(),
                Reverse(cosignature.size),
                cosignature.time.is_none(),
                cosignature.time,
            )
        });
        best.dedup_by(|later, first| later.name == first.name);
        best
    }
}

impl OutsideReport {
    /// Returns the checker whose cosignature covers the most entries.
    pub fn checked(&self) -> Option<&Attested> {
        self.checkers.iter().max_by_key(|checker| checker.size)
    }

    /// Returns the first lines of a verdict: how far it holds against the operator. Names are
    /// escaped.
    pub fn summary(&self) -> Vec<String> {
        if self.refuted {
            return vec!["nobody outside the operator vouches for this: see the findings".into()];
        }

        let mut lines = vec![self.headline()];
        if let Some(bound) = &self.no_later_than
            && let Some(time) = bound.time
        {
            let entries = self.entries(bound.size);
            let source = escaped(&bound.name);
            lines.push(format!(
                "{entries} were recorded no later than {time}, according to {source}"
            ));
        }

        if let Some(known) = self.known.iter().max_by_key(|known| known.size) {
            let entries = self.entries(known.size);
            let source = escaped(&known.name);
            lines.push(format!("{entries} are consistent with {source}"));
        }

        if let Some(checker) = self.checked() {
            let entries = self.entries(checker.size);
            let name = escaped(&checker.name);
            lines.push(format!("{entries} were replayed by the checker {name}"));
        }
        lines
    }

    /// Returns the report for a verdict of tampering, in which no statement about entries holds.
    #[must_use]
    pub(crate) fn into_refuted(self) -> Self {
        Self {
            needed: self.needed,
            caveats: self.caveats,
            refuted: true,
            ..Self::default()
        }
    }

    fn headline(&self) -> String {
        let Some(size) = self.witnessed else {
            return self.unwitnessed().to_owned();
        };

        let covers = |witness: &&Attested| witness.size >= size.min(self.needed);
        let names: Vec<_> = self
            .witnesses
            .iter()
            .filter(covers)
            .map(|witness| escaped(&witness.name).to_string())
            .collect();
        let witnessed = format!(
            "{} are witnessed by {}",
            self.entries(size),
            names.join(", ")
        );

        if size >= self.needed {
            return witnessed;
        }
        format!("{witnessed}; the operator alone could have made the later ones")
    }

    fn unwitnessed(&self) -> &'static str {
        if !self.timestamps.is_empty() || !self.known.is_empty() {
            "no witness: the operator could show others a different ledger, and could alone have \
             made the entries that the next lines do not cover"
        } else if self.genesis_pinned {
            "no outside evidence: the operator alone could have made this ledger, and rewritten \
             anything after the pinned genesis entry"
        } else {
            "no outside evidence: the operator alone could have made this ledger, at any time and \
             with any content"
        }
    }

    fn entries(&self, size: TreeSize) -> String {
        if size >= self.needed {
            "these entries".to_owned()
        } else {
            format!("the entries below {size}")
        }
    }
}
