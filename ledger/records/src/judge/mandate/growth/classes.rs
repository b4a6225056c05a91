//! Sorts the records of a case into classes, whose members act alike on the findings about others.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;

use crate::case::review::{Review, ReviewAction};
use crate::judge::mandate::approvals::Approvals;
use crate::judge::mandate::approvals::duties::deciders;
use crate::judge::mandate::evidence::source;
use crate::judge::mandate::reading::Reading;
use crate::judge::mandate::uses::{ModelUse, uses};
use crate::judge::mandate::windows::model_names;
use crate::record::schema::{RecordKind, field};
use crate::record::view::Record;

pub(super) const READINGS: [Reading; 3] = [Reading::Stated, Reading::Timely, Reading::Recorded];

/// All that a record can mean for the findings about others, besides its place and its times.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Class {
    /// The kind of a use or a review.
    pub(super) kind: Option<RecordKind>,
    /// Whether a mandate of the case requires records of its kind.
    pub(super) is_required: bool,
    is_late: bool,
    is_trial: bool,
    /// What it names, and who made it.
    names: Vec<Option<String>>,
    /// For a use: its approval under each reading, and then those of any version.
    approvals: Vec<Option<Seq>>,
    /// Whether it states a review or a result, whether it got an answer, how it counts as evidence,
    /// and what a call supplies to decisions.
    traits: Vec<bool>,
    action: Option<ReviewAction>,
}

/// The records of a class, oldest first.
#[derive(Default)]
pub(super) struct Members(Vec<Member>);

pub(super) struct Member {
    pub(super) seq: Seq,
    pub(super) occurred: Micros,
    /// The range of `occurred` up to this member.
    earliest: Micros,
    latest: Micros,
    /// Under each reading, the use up to this member whose window ends last.
    longest: [(Micros, Seq); 3],
}

/// Returns the class of each record. It is the same in each part of a case that has the first record
/// of every class.
pub(super) fn classify(
    records: &[Record<'_>],
    approvals: &Approvals,
) -> BTreeMap<Seq, (Class, Member)> {
    let readings = READINGS.map(|reading| uses(records, approvals, reading));
    let mut required_kinds = BTreeSet::new();
    let mut decision_mandates = BTreeMap::new();
    for model_use in readings.iter().flatten() {
        let Some((approval, mandate)) = model_use.terms() else {
            continue;
        };

        let required = mandate.requires.records.iter();
        required_kinds.extend(required.map(|required| required.kind.as_str()));
        if model_use.record.is_a(RecordKind::Decision) {
            decision_mandates.insert(approval, mandate);
        }
    }

    let mut classes = BTreeMap::new();
    for record in records {
        let is_required = required_kinds.contains(record.body.kind.as_str());
        let class = Class::new(*record, approvals, is_required);
        classes.insert(record.entry.seq, (class, Member::new(*record)));
    }

    for (number, read_uses) in readings.iter().enumerate() {
        for model_use in read_uses {
            let Some((class, member)) = classes.get_mut(&model_use.record.entry.seq) else {
                continue;
            };

            class.approvals.insert(number, approval_of(model_use));
            if let Some((end, _)) = member.longest.get_mut(number) {
                *end = model_use.window.end;
            }
            if number == 0 && model_use.record.is_a(RecordKind::Inference) {
                for mandate in decision_mandates.values() {
                    class.traits.extend(model_use.supplies(mandate));
                }
            }
        }
    }
    classes
}

pub(super) fn approval_of(model_use: &ModelUse<'_>) -> Option<Seq> {
    model_use.approval.map(|approval| approval.seq)
}

impl Class {
    /// Returns the part of a record's class that depends on no other record.
    fn new(record: Record<'_>, approvals: &Approvals, is_required: bool) -> Self {
        let mut class = Self {
            is_required,
            is_late: record.is_late(),
            is_trial: record.is_trial(),
            ..Self::default()
        };

        let kind = Some(record.body.kind.as_str());
        let owned = |name: Option<&str>| name.map(str::to_owned);
        if record.is_a(RecordKind::Tool) {
            let names = [kind, record.get(field::TOOL), record.get(field::MCP_SERVER)];
            class.names.extend(names.map(owned));
        } else if record.is_a(RecordKind::Review) {
            class.kind = record.kind();
            class.action = record.get(field::REVIEW_ACTION);
        } else if record.is_model_use() {
            let model = model_names(record).map(|name| name.map(Cow::into_owned));
            let names = [record.get(field::CATEGORY), record.get(field::AUTHORITY)];
            let actors = deciders(record).into_iter().map(Some);
            class.kind = record.kind();
            class.names.extend(model);
            class
                .names
                .extend(names.into_iter().chain(actors).map(owned));
            class.traits.push(Review::stated_in(record).is_some());
            class.traits.push(record.is_unanswered());

            let possible = approvals.of_any_version(record).into_iter();
            class.approvals = possible.map(|approval| Some(approval.seq)).collect();
        }

        if class.is_evidence() {
            let (actor, traits) = source(record, approvals);
            class.names.extend([kind, Some(actor)].map(owned));
            class.traits.extend(traits);
        }
        class
    }

    /// Returns whether a use can be waiting for such a record.
    pub(super) fn is_evidence(&self) -> bool {
        self.is_required || self.kind == Some(RecordKind::Review)
    }

    /// Returns whether members other than the first act on the findings about other records.
    pub(super) fn is_active(&self) -> bool {
        self.is_required || self.kind.is_some()
    }
}

impl Member {
    fn new(record: Record<'_>) -> Self {
        let seq = record.entry.seq;
        let occurred = record.occurred();
        Self {
            seq,
            occurred,
            earliest: occurred,
            latest: occurred,
            longest: [(Micros(0), seq); 3],
        }
    }
}

impl Members {
    pub(super) fn push(&mut self, mut member: Member) {
        if let Some(last) = self.0.last() {
            member.earliest = member.earliest.min(last.earliest);
            member.latest = member.latest.max(last.latest);
            for (own, earlier) in member.longest.iter_mut().zip(last.longest) {
                *own = earlier.max(*own);
            }
        }
        self.0.push(member);
    }

    pub(super) fn last(&self) -> Option<&Member> {
        self.0.last()
    }

    pub(super) fn contains(&self, seq: Seq) -> bool {
        let first = self.since(seq).first();
        first.is_some_and(|member| member.seq == seq)
    }

    /// Returns the members from an entry on.
    pub(super) fn since(&self, seq: Seq) -> &[Member] {
        let position = self.0.partition_point(|member| member.seq < seq);
        self.0.get(position..).unwrap_or_default()
    }

    /// Returns the members that stand for all before an entry: the last, and those whose windows end
    /// last.
    pub(super) fn before(&self, seq: Seq) -> Vec<Seq> {
        let count = self.0.partition_point(|member| member.seq < seq);
        let Some(last) = count.checked_sub(1).and_then(|index| self.0.get(index)) else {
            return Vec::new();
        };

        let longest = last.longest.iter().map(|(_, member)| *member);
        longest.chain([last.seq]).collect()
    }

    /// Returns whether each member occurred after this time.
    pub(super) fn are_all_after(&self, time: Micros) -> bool {
        self.last().is_none_or(|last| last.earliest > time)
    }

    /// Returns the last member that did not occur after this time.
    pub(super) fn last_not_after(&self, time: Micros) -> Option<&Member> {
        self.0.iter().rfind(|member| member.occurred <= time)
    }

    /// Returns the members from the first that occurred in the second of this time, or later.
    pub(super) fn occurred_since(&self, time: Micros) -> &[Member] {
        let is_earlier = |member: &Member| member.latest.as_seconds() < time.as_seconds();
        let position = self.0.partition_point(is_earlier);
        self.0.get(position..).unwrap_or_default()
    }
}
