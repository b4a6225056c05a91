//! Judges what is added to a long case, with few of its earlier entries.
//!
//! A record acts on the findings about others only through its [`Class`] and its times. So whatever
//! a new record could do for an earlier one, the previous record of its class has done already,
//! unless it lies between the two. Only the records since that previous one are judged again, by the
//! one judge, among the few older ones that stand for the rest. In all, each record is thus read
//! about once for each class. The first record of a class needs the whole case.
//!
//! The answers and deadlines are those of the whole case. A reason may quote another record.
//!
//! A rule that lets one record act on another must be reflected here.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use candor_ledger::entry::Entry;
use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;

use super::approvals::Approvals;
use super::judgement::Judgement;
use super::uses::uses;
use crate::case::Case;
use crate::case::copies::CopyFinder;
use crate::case::repeats::{is_early, is_repeatable, is_same_decision};
use crate::case::review::{self, Review, ReviewAction};
use crate::record::retraction::is_retraction;
use crate::record::schema::{RecordKind, field};
use crate::record::trials::{self, has_erasable_action, outcome_action};
use crate::record::view::Record;

mod classes;

use classes::{Class, Member, Members, READINGS, approval_of, classify};

/// What judging needs to know of a case's earlier entries. It holds for one state of the approvals.
#[derive(Default)]
pub struct GrowingCase {
    /// Only the [active](Class::is_active) ones list their members.
    classes: BTreeMap<Class, Members>,
    /// The first record of each class, and each required one that occurred before all of its class.
    kept: BTreeMap<Seq, Entry>,
    /// The first decisions and reviews, if a decision among them may be a repeat. With these, each
    /// part of the case finds the same repeats as the whole.
    early: Vec<Entry>,
    /// Each use that occurred later than all before it.
    latest_uses: Vec<(Micros, Seq)>,
    own_calls: OwnCalls,
    reviews: BTreeSet<Seq>,
    decisions: BTreeSet<Seq>,
    /// Those that have an action. Each is judged with all that lies between two decisions.
    outcomes: BTreeSet<Seq>,
    /// The first decision and the first call with each span ID.
    by_span: BTreeMap<String, BTreeMap<Option<RecordKind>, Seq>>,
    tools: CopyFinder,
    /// The span that each tool call names as its requester.
    requesters: BTreeMap<Seq, String>,
    /// The records whose findings the last addition can change.
    affected: BTreeSet<Seq>,
}

/// The calls that are no step of a decision, so that later reviews are held to their terms.
#[derive(Default)]
struct OwnCalls(BTreeMap<Terms, BTreeSet<Seq>>);

/// The number of a reading, the approval under it, and the stated authority.
type Terms = (usize, Option<Seq>, Option<String>);

/// The findings that some added records bring.
#[non_exhaustive]
pub struct Extension<'e> {
    /// The added records, among the earlier ones that they depend on or act on.
    pub case: Case<'e>,
    /// The records whose findings are replaced.
    pub judged: BTreeSet<Seq>,
    /// Their findings.
    pub judgement: Judgement,
}

impl GrowingCase {
    /// Returns `None` for a case that is always judged as a whole: one with a retraction, with a
    /// decision on trial, with an override or a stop, or with a review that was recorded before its
    /// decision.
    pub fn new(case: &Case<'_>, approvals: &Approvals) -> Option<Self> {
        let precedes_decision = |review: &Review<'_>| {
            let seq = review.record.entry.seq;
            review
                .decision
                .is_some_and(|decision| decision.entry.seq > seq)
        };
        // `Case::reviews` would pair a review with a later repeat of its decision.
        let reviews = review::collect(case.effective_records(), &case.refiled());
        if case.entries().any(needs_whole_case) || reviews.iter().any(precedes_decision) {
            return None;
        }

        let records: Vec<_> = case.records().collect();
        let mut classes = classify(&records, approvals);
        let mut growing = Self::default();
        for record in &records {
            let (class, member) = classes.remove(&record.entry.seq)?;
            let known = growing.classes.get(&class);
            if known.is_none_or(|known| class.is_required && known.are_all_after(member.occurred)) {
                growing.kept.insert(record.entry.seq, record.entry.clone());
            }
            growing.index(*record, class, member);
        }

        if may_have_repeats(&records) {
            let deciding = records.iter().filter(|record| {
                is_early(**record)
                    && (record.is_a(RecordKind::Decision) || record.is_a(RecordKind::Review))
            });
            growing.early = deciding.map(|record| record.entry.clone()).collect();
        }
        let repeats = case.repeats();
        growing.decisions.retain(|seq| !repeats.contains_key(seq));

        growing.own_calls.update(&records, approvals, |_| true);
        Some(growing)
    }

    /// Takes in the case's next entries, and returns the earlier ones that [`Self::judge`] needs.
    /// After `None`, this value is useless, and the case must be judged as a whole.
    pub fn add(&mut self, added: &[Entry], approvals: &Approvals) -> Option<Vec<Seq>> {
        let may_repeat = added.iter().filter_map(Record::of).any(is_repeatable);
        if may_repeat || added.iter().any(needs_whole_case) {
            return None;
        }

        let known = self.kept.values().chain(added);
        let records: Vec<_> = known.filter_map(Record::of).collect();
        let mut classes = classify(&records, approvals);

        let first_added = added.first()?.seq;
        let mut start = first_added;
        for record in added.iter().filter_map(Record::of) {
            let (class, member) = classes.remove(&record.entry.seq)?;
            start = start.min(self.first_affected(&class, &member)?);
            self.index(record, class, member);
        }
        self.affected = self.affected_by(added, start);

        let mut needed = self.context(start);
        needed.retain(|seq| *seq < first_added && !self.kept.contains_key(seq));
        Some(needed.into_iter().collect())
    }

    /// Judges the entries that were added last, given the earlier ones that [`Self::add`] has named.
    /// After `None`, this value is useless, and the case must be judged as a whole.
    pub fn judge<'e>(
        &'e mut self,
        (added, earlier): (&'e [Entry], &'e [Entry]),
        approvals: &Approvals,
        approvers: &[String],
        as_of: Micros,
    ) -> Option<Extension<'e>> {
        let known = self.kept.values().chain(&self.early);
        let case = Case::new(known.chain(earlier).chain(added));

        // A record is compared with a limited number of calls, so fewer calls can group differently.
        let tools: Vec<_> = case.records_of(RecordKind::Tool).collect();
        let regrouped = CopyFinder::new(&tools);
        let mut seqs = tools.iter().map(|tool| tool.entry.seq);
        if seqs.any(|seq| regrouped.same_call(seq) != self.tools.same_call(seq)) {
            return None;
        }

        let judged = std::mem::take(&mut self.affected);
        let records: Vec<_> = case.records().collect();
        self.own_calls
            .update(&records, approvals, |seq| judged.contains(&seq));

        let mut judgement = case.verdict(approvals, approvers, as_of);
        let findings = &mut judgement.findings;
        findings.retain(|finding| judged.contains(&finding.entry));
        Some(Extension {
            case,
            judged,
            judgement,
        })
    }

    fn index(&mut self, record: Record<'_>, class: Class, member: Member) {
        let seq = record.entry.seq;
        if record.is_a(RecordKind::Decision) {
            self.decisions.insert(seq);
        } else if outcome_action(record).is_some() || has_erasable_action(record) {
            self.outcomes.insert(seq);
        }

        if record.is_a(RecordKind::Tool) {
            self.tools.push(record);
            if let Some(span) = record.get(field::PARENT_SPAN_ID) {
                self.requesters.insert(seq, span.to_owned());
            }
        } else if record.is_model_use() {
            if let Some(span) = record.get(field::SPAN_ID) {
                let firsts = self.by_span.entry(span.to_owned()).or_default();
                firsts.entry(class.kind).or_insert(seq);
            }

            let latest = self.latest_uses.last();
            if latest.is_none_or(|(time, _)| *time < member.occurred) {
                self.latest_uses.push((member.occurred, seq));
            }
        } else if record.is_a(RecordKind::Review) {
            self.reviews.insert(seq);
        }

        let is_active = class.is_active();
        let members = self.classes.entry(class).or_default();
        if is_active {
            members.push(member);
        }
    }

    /// Returns the first entry on which a new member of a class can act, or `None` if any can be.
    fn first_affected(&self, class: &Class, member: &Member) -> Option<Seq> {
        let members = self.classes.get(class)?;
        let mut first = member.seq;

        // The previous one has served the uses before it as well, unless they occurred after it.
        if class.is_evidence() {
            let previous = members.last_not_after(member.occurred)?;
            let served = self
                .latest_uses
                .partition_point(|(time, _)| *time <= previous.occurred);
            let unserved = self.latest_uses.get(served).map_or(first, |(_, seq)| *seq);
            first = previous.seq.min(unserved);
        }

        // A window that is still open was open for the previous one too.
        let can_link = match class.kind {
            Some(RecordKind::Decision) => self.has(RecordKind::Inference),
            Some(RecordKind::Inference) => self.has(RecordKind::Decision),
            _ => false,
        };
        if can_link {
            first = first.min(members.last()?.seq);
        }
        Some(first)
    }

    /// Returns the records to judge, if the added ones act on none before `start`.
    fn affected_by(&self, added: &[Entry], start: Seq) -> BTreeSet<Seq> {
        let mut affected: BTreeSet<_> = added.iter().map(|entry| entry.seq).collect();
        for members in self.classes.values() {
            affected.extend(members.since(start).iter().map(|member| member.seq));
        }

        // A review or an outcome can raise or end an objection to an earlier outcome.
        let mut acting = self
            .reviews
            .range(start..)
            .chain(self.outcomes.range(start..));
        if acting.next().is_some() {
            let first = self.between_decisions(start).start;
            affected.extend(self.outcomes.range(first..));
        }
        self.with_same_calls(&affected)
    }

    /// Returns the entries from the last decision up to this one, until the next decision.
    fn between_decisions(&self, seq: Seq) -> Range<Seq> {
        let first = self.decisions.range(..=seq).next_back();
        let end = self.decisions.range(Seq(seq.0 + 1)..).next();
        first.copied().unwrap_or(Seq(0))..end.copied().unwrap_or(Seq(u64::MAX))
    }

    /// Returns the records on which the findings about the affected outcomes depend.
    fn around_outcomes(&self) -> BTreeSet<Seq> {
        let mut needed = BTreeSet::new();
        for seq in self.affected.intersection(&self.outcomes) {
            if needed.contains(seq) {
                continue;
            }
            let range = self.between_decisions(*seq);
            needed.extend(self.decisions.range(range.clone()));
            needed.extend(self.reviews.range(range.clone()));
            needed.extend(self.before(range.start));
            for outcome in self.outcomes.range(range) {
                needed.insert(*outcome);
                needed.extend(self.before(*outcome));
            }
        }
        needed
    }

    /// Returns the affected records, and those on which their findings depend.
    fn context(&self, start: Seq) -> BTreeSet<Seq> {
        let mut needed = self.affected.clone();
        needed.extend(self.kept.keys());
        needed.extend(self.before(start));
        needed.extend(self.own_calls.0.values().filter_map(BTreeSet::first));
        needed.extend(self.required_before(start));
        needed.extend(self.around_outcomes());

        let spans = self
            .affected
            .iter()
            .filter_map(|seq| self.requesters.get(seq));
        let requesters = spans.filter_map(|span| self.by_span.get(span));
        needed.extend(requesters.flat_map(BTreeMap::values));

        // An older record needs the reviews of its time, and a review needs its decision.
        if !self.reviews.is_empty() {
            let older = self.affected.range(..start);
            needed.extend(older.flat_map(|seq| self.before(*seq)));

            let older = needed.range(..start).copied();
            let reviews: Vec<_> = older.filter(|seq| self.reviews.contains(seq)).collect();
            needed.extend(reviews.into_iter().flat_map(|seq| self.before(seq)));
        }

        // Without its decision, a step would hold the reviews to terms of its own.
        if self.has(RecordKind::Review) {
            let older: Vec<_> = needed.range(..start).copied().collect();
            needed.extend(older.into_iter().flat_map(|seq| self.decisions_around(seq)));
        }

        // Without its other records, an old tool call could be taken for a new one's copy.
        self.with_same_calls(&needed)
    }

    /// Returns the records that stand for all before an entry.
    fn before(&self, seq: Seq) -> Vec<Seq> {
        let classes = self.classes.values();
        classes.flat_map(|members| members.before(seq)).collect()
    }

    /// Returns the required records that can count for a use from `start` on, even if they precede it.
    fn required_before(&self, start: Seq) -> Vec<Seq> {
        let decisions = self.of_kind(RecordKind::Decision);
        let all_uses = decisions.chain(self.of_kind(RecordKind::Inference));
        let affected = all_uses.flat_map(|members| members.since(start));
        let Some(earliest) = affected.map(|member| member.occurred).min() else {
            return Vec::new();
        };

        let required = self.classes.iter().filter(|(class, _)| class.is_required);
        required
            .flat_map(|(_, members)| members.occurred_since(earliest))
            .map(|member| member.seq)
            .collect()
    }

    /// For a model call, returns decisions of which it is a step if it is a step of any.
    fn decisions_around(&self, seq: Seq) -> Vec<Seq> {
        let mut around = Vec::new();
        if self
            .of_kind(RecordKind::Inference)
            .any(|calls| calls.contains(seq))
        {
            for decisions in self.of_kind(RecordKind::Decision) {
                around.extend(decisions.before(seq));
                around.extend(decisions.since(seq).first().map(|next| next.seq));
            }
        }
        around
    }

    /// Returns these entries, and the other records of their tool calls.
    fn with_same_calls(&self, seqs: &BTreeSet<Seq>) -> BTreeSet<Seq> {
        let calls = seqs.iter().map(|seq| self.tools.same_call(*seq));
        calls.flatten().collect()
    }

    fn of_kind(&self, kind: RecordKind) -> impl Iterator<Item = &Members> {
        self.classes
            .iter()
            .filter(move |(class, _)| class.kind == Some(kind))
            .map(|(_, members)| members)
    }

    fn has(&self, kind: RecordKind) -> bool {
        self.of_kind(kind).next().is_some()
    }
}

impl OwnCalls {
    /// Notes which calls are steps, among those that `records` suffice to judge.
    fn update(
        &mut self,
        records: &[Record<'_>],
        approvals: &Approvals,
        is_judged: impl Fn(Seq) -> bool,
    ) {
        let has_live_use = !trials::stand_alone(records.iter().copied());
        for (number, reading) in READINGS.into_iter().enumerate() {
            for model_use in uses(records, approvals, reading) {
                let record = model_use.record;
                let seq = record.entry.seq;
                if !record.is_a(RecordKind::Inference) || !is_judged(seq) {
                    continue;
                }

                let authority = record.get(field::AUTHORITY).map(str::to_owned);
                let terms = (number, approval_of(&model_use), authority);
                let calls = self.0.entry(terms).or_default();
                if model_use.is_step || (record.is_trial() && has_live_use) {
                    calls.remove(&seq);
                } else {
                    calls.insert(seq);
                }
            }
        }
    }
}

/// A retraction can reach any earlier record, an outcome any decision on trial, and an override or
/// a stop any act.
fn needs_whole_case(entry: &Entry) -> bool {
    let is_trial = |record: Record<'_>| record.is_a(RecordKind::Decision) && record.is_trial();
    is_retraction(entry)
        || Record::of(entry).is_some_and(|record| is_trial(record) || may_intervene(record))
}

fn may_intervene(record: Record<'_>) -> bool {
    if let Some(stated) = Review::stated_in(record) {
        return stated.is_override();
    }

    let action = record.get(field::REVIEW_ACTION);
    let sets_result =
        action.is_some_and(ReviewAction::is_override) || record.has(field::PREDICTION);
    record.is_a(RecordKind::Review) && sets_result
}

fn may_have_repeats(records: &[Record<'_>]) -> bool {
    let mut earlier = Vec::new();
    for decision in records
        .iter()
        .copied()
        .filter(|record| is_repeatable(*record))
    {
        if earlier
            .iter()
            .any(|first| is_same_decision(*first, decision))
        {
            return true;
        }
        earlier.push(decision);
    }
    false
}
