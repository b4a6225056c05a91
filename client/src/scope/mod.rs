//! Knows which records belong together. It only reads.
//!
//! A verb takes a [`Start`](start::Start), and gets a [`Scope`]: the records that it covers, and those
//! that it must name. [`policy`] decides which is which, [`walk`] is the one traversal, and [`links`]
//! has a file for each way to find further records. No verb follows a link by itself.

use std::collections::BTreeSet;
use std::sync::Arc;

use candor_ledger::entry::{Entry, Subject};
use candor_ledger::ids::Seq;
use candor_records::case::inventory::Inventory;
use candor_records::record::view::Record;

use self::candidate::Candidate;
use self::policy::Link;
use crate::record::person::Gap;
use crate::response::trail::AuditTrail;

pub(crate) mod candidate;
pub(crate) mod exported;
pub(crate) mod id;
pub(crate) mod links;
pub(crate) mod notes;
pub(crate) mod policy;
mod search;
pub(crate) mod start;
mod strays;
mod survey;
mod verdict;
pub(crate) mod walk;

/// The records that a verb covers, and those that it names.
#[derive(Default)]
pub(crate) struct Scope {
    /// The starting cases first. A case comes again if another link leads to more of it.
    pub(crate) members: Vec<Member>,
    /// The cache's entries that name the person.
    pub(crate) outputs: Vec<Entry>,
    /// What the verb names, and nobody can include.
    pub(crate) listed: Vec<Listed>,
    /// What may belong to it, and is not included. An officer may have excluded some.
    pub(crate) candidates: Vec<(Link, Candidate)>,
    /// The records of the examined cases that are not known to belong to it.
    pub(crate) spared: BTreeSet<Seq>,
    /// The candidates' records that cannot be found again once the words are erased.
    pub(crate) to_note: BTreeSet<Seq>,
    /// The calls whose cached answer was computed for no case.
    pub(crate) without_source: Vec<Seq>,
    /// Whether any record has the person's ID in another spelling, or in its erasable data.
    pub(crate) has_doubtful: bool,
    pub(crate) gaps: Vec<Gap>,
}

/// Records of one case, with the link that has reached them.
pub(crate) struct Member {
    pub(crate) trail: Arc<AuditTrail>,
    pub(crate) link: Link,
    pub(crate) seqs: BTreeSet<Seq>,
    /// The entry of the legal hold that covers the case.
    pub(crate) hold: Option<Entry>,
    /// The cache's entries that its records have caused.
    pub(crate) outputs: Vec<Entry>,
    /// Whether the case is a target itself, and not only a part of one.
    pub(crate) is_target: bool,
    /// Whether the link leads to all of the case.
    pub(crate) is_whole: bool,
    /// In a person's case, the records about other persons.
    pub(crate) others: BTreeSet<Seq>,
    /// Whether that case knows the person by another name too.
    pub(crate) has_aliases: bool,
    /// The digests of the contents, if the link leads to only some of its records' contents.
    pub(crate) only: Option<BTreeSet<[u8; 32]>>,
}

/// A case that a verb names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Listed {
    pub(crate) subject: Subject,
    pub(crate) link: Link,
    /// The record, if the link leads to only one.
    pub(crate) seq: Option<Seq>,
}

impl Scope {
    /// Returns the first member of each case.
    pub(crate) fn cases(&self) -> impl Iterator<Item = &Member> {
        let mut seen = BTreeSet::new();
        let members = self.members.iter();
        members.filter(move |member| seen.insert(&member.trail.subject))
    }

    /// Returns the cases that the verb names and has no record of, each once.
    pub(crate) fn named(&self) -> Vec<(Link, &Subject)> {
        let mut seen: BTreeSet<_> = self.cases().map(|case| &case.trail.subject).collect();
        let listed = self.listed.iter().map(|case| (case.link, &case.subject));
        let candidates = self
            .candidates
            .iter()
            .map(|(link, found)| (*link, &found.subject));
        let all = listed.chain(candidates);
        all.filter(|(_, subject)| seen.insert(subject)).collect()
    }
}

impl Member {
    pub(crate) fn records(&self) -> Vec<Record<'_>> {
        let mut records = records_of(&self.trail);
        records.retain(|record| self.seqs.contains(&record.entry.seq));
        records
    }
}

pub(crate) fn records_of(trail: &AuditTrail) -> Vec<Record<'_>> {
    let entries = trail.entries.iter().map(|event| &event.entry);
    entries.filter_map(Record::of).collect()
}

pub(crate) fn inventory_of(trail: &AuditTrail) -> Inventory<'_> {
    Inventory::new(trail.entries.iter().map(|event| &event.entry))
}

fn seqs_of(records: &[Record<'_>]) -> BTreeSet<Seq> {
    records.iter().map(|record| record.entry.seq).collect()
}
