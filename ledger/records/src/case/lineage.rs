//! Tells how far a person's part of a case reaches, from the links that its calls have stored.
//!
//! Records that IDs tie together form a *group*. A call that joined the case by equal text starts a
//! new group, which a guess attaches to an earlier one. That guess is doubtful at a fork: an answer
//! that was continued in two ways. A *line* is a set of groups with no doubtful guess between them.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::entry::tenant;
use candor_ledger::ids::Seq;

use crate::record::action::Observer;
use crate::record::schema::{RecordKind, field};
use crate::record::turn::TurnMarks;
use crate::record::view::Record;

/// The records of one case, and the links between them.
pub struct Lineage<'e> {
    /// A group comes after the one that it is attached to. The first is attached to none.
    groups: Vec<Group<'e>>,
    /// The records that belong to the case, but to no particular call.
    loose: Vec<Record<'e>>,
    /// The records whose persons may rest on a guess. Gateways up to 0.3.0 gave a call those of the
    /// call that it seemed to continue, and did not note that.
    unconfirmed: BTreeSet<Seq>,
}

/// The links along which a person's part extends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Follow {
    /// For a disclosure.
    Stated,
    /// For an erasure: also the guesses along a line.
    Line,
}

/// A case from one person's view. The records of other persons are in neither part.
#[derive(Default)]
pub struct Division<'e> {
    pub own: Vec<Record<'e>>,
    /// The records that may be theirs, line by line.
    pub doubtful: Vec<Vec<Record<'e>>>,
}

#[derive(Default)]
struct Group<'e> {
    records: Vec<Record<'e>>,
    /// The position of the first group of its line.
    line: usize,
    /// The persons whom its first call may have taken over from the one before.
    inherited: BTreeSet<&'e str>,
}

/// A value that the records of one group share.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Tie<'e> {
    /// A gateway, and the number of a call there.
    Request(&'e str, u64),
    Span(&'e str),
    Session(&'e str),
    Trace(&'e str),
}

/// The proxied model calls of a case.
struct Turns<'e> {
    by_span: BTreeMap<&'e str, (Record<'e>, TurnMarks)>,
    /// The [`Self::question`] of each call at which the conversation forks.
    forks: BTreeSet<String>,
}

impl<'e> Lineage<'e> {
    /// Reads a case's records, in the ledger's order. `branched` has the spans of its calls that
    /// were also continued in another case.
    pub fn new(records: &[Record<'e>], branched: &BTreeSet<String>) -> Self {
        let mut lineage = Self {
            groups: vec![Group::default()],
            loose: Vec::new(),
            unconfirmed: BTreeSet::new(),
        };
        let (calls, mut rest): (Vec<_>, Vec<_>) =
            records.iter().copied().partition(|record| is_turn(*record));
        let turns = Turns::new(&calls, branched);

        let mut groups = BTreeMap::new();
        for call in calls {
            let group = lineage.group_for(call, &turns, &groups);
            lineage.push(call, Some(group));
            for tie in ties(call) {
                groups.entry(tie).or_insert(group);
            }
        }

        // Copies of calls come first, because the other spans of their traces follow them.
        rest.sort_by_key(|record| !record.has(field::SAME_CALL_AS));
        let mut traces = BTreeMap::new();
        for record in rest {
            let mut group = ties(record).find_map(|tie| groups.get(&tie).copied());
            match (record.get(field::TRACE_ID), group) {
                (Some(trace), None) => group = traces.get(trace).copied().flatten(),
                (Some(trace), Some(_)) => {
                    let known = traces.entry(trace).or_insert(group);
                    if *known != group {
                        *known = None;
                    }
                }
                (None, _) => {}
            }
            lineage.push(record, group);
        }
        lineage
    }

    /// Returns the persons whom a record's caller has named.
    pub fn stated_persons(&self, record: Record<'e>) -> BTreeSet<&'e str> {
        if self.unconfirmed.contains(&record.entry.seq) {
            return BTreeSet::new();
        }
        persons(record)
    }

    /// Returns the records of each line. The loose ones are part of it only if there is just one.
    pub fn lines(&self) -> Vec<Vec<Record<'e>>> {
        self.divide(|_| false, |_| false, Follow::Line).doubtful
    }

    /// Whether any call is in the case only because of equal text.
    pub fn has_guess(&self) -> bool {
        self.groups.len() > 1
    }

    /// Returns the number of lines.
    pub fn branch_count(&self) -> usize {
        let lines: BTreeSet<_> = self.groups.iter().map(|group| group.line).collect();
        lines.len()
    }

    /// Divides the case, given the records that are known to be a person's, and to be another's.
    pub fn divide(
        &self,
        is_own: impl Fn(Record<'e>) -> bool,
        is_other: impl Fn(Record<'e>) -> bool,
        follow: Follow,
    ) -> Division<'e> {
        let unit = |position: usize, group: &Group<'_>| match follow {
            Follow::Stated => position,
            Follow::Line => group.line,
        };
        let mut all = BTreeSet::new();
        let mut reached = BTreeSet::new();
        let mut shared = BTreeSet::new();
        for (position, group) in self.groups.iter().enumerate() {
            let unit = unit(position, group);
            all.insert(unit);
            for record in group.records.iter().copied() {
                if is_own(record) {
                    reached.insert(unit);
                } else if is_turn(record) && is_other(record) {
                    shared.insert(unit);
                }
            }
        }
        if all.len() == 1 && self.loose.iter().copied().any(&is_own) {
            reached.clone_from(&all);
        }

        let mut own = Vec::new();
        let mut doubtful = BTreeMap::<_, Vec<_>>::new();
        let mut sort = |records: &[Record<'e>], is_reached: bool, line: usize| {
            for record in records.iter().copied().filter(|record| !is_other(*record)) {
                if is_reached || is_own(record) {
                    own.push(record);
                } else {
                    doubtful.entry(line).or_default().push(record);
                }
            }
        };
        for (position, group) in self.groups.iter().enumerate() {
            let unit = unit(position, group);
            let is_reached = reached.contains(&unit);
            let is_shared = shared.contains(&unit);
            sort(&group.records, is_reached && !is_shared, group.line);
        }
        let loose_line = if self.branch_count() == 1 {
            0
        } else {
            usize::MAX
        };
        sort(&self.loose, reached == all, loose_line);

        for records in doubtful.values_mut().chain([&mut own]) {
            records.sort_by_key(|record| record.entry.seq);
        }
        Division {
            own,
            doubtful: doubtful.into_values().collect(),
        }
    }

    /// Returns the position of a call's group, which is new if only a guess has put it here.
    fn group_for(
        &mut self,
        call: Record<'e>,
        turns: &Turns<'e>,
        groups: &BTreeMap<Tie<'e>, usize>,
    ) -> usize {
        let session = call.get(field::CONVERSATION);
        let named = [
            session.map(Tie::Session),
            call.get(field::TRACE_ID).map(Tie::Trace),
        ];
        if let Some(group) = named.iter().flatten().find_map(|tie| groups.get(tie)) {
            return *group;
        }

        let marks = TurnMarks::of(call);
        let Some(span) = marks.follows.as_deref() else {
            return 0;
        };
        let position = self.groups.len();
        let mut group = Group {
            line: position,
            ..Group::default()
        };

        if let Some((span, (previous, previous_marks))) = turns.by_span.get_key_value(span)
            && let Some(&parent) = groups.get(&Tie::Span(span))
        {
            let is_unmarked = marks.stated.is_none() && marks.guessed.is_none();
            let is_fork = turns.forks.contains(turns.question(span));
            let returns_tool = !previous_marks.calls.is_empty() && call.has(field::PARENT_SPAN_ID);
            if marks.stated.is_some() || (is_unmarked && returns_tool && !is_fork) {
                return parent;
            }

            if is_unmarked && !call.has(field::USER_PSEUDONYM) {
                group.inherited = persons(*previous);
            }
            let named = &persons(call) - &group.inherited;
            let has_same_person = !named.is_disjoint(&self.stated_persons(*previous));
            if let Some(parent) = self.groups.get(parent)
                && (has_same_person || (!is_fork && session.is_none()))
            {
                group.line = parent.line;
            }
        }
        self.groups.push(group);
        position
    }

    fn push(&mut self, record: Record<'e>, group: Option<usize>) {
        let named = persons(record);
        let may_inherit = !named.is_empty()
            && Observer::from_fields(&record.body.record).is_some()
            && !record.has(field::USER_PSEUDONYM);
        let inherits = |group: &Group<'_>| named.is_subset(&group.inherited);

        let is_unconfirmed;
        if let Some(group) = group.and_then(|position| self.groups.get_mut(position)) {
            is_unconfirmed = may_inherit && inherits(group);
            group.records.push(record);
        } else {
            is_unconfirmed = may_inherit && self.groups.iter().any(inherits);
            self.loose.push(record);
        }
        if is_unconfirmed {
            self.unconfirmed.insert(record.entry.seq);
        }
    }
}

impl<'e> Turns<'e> {
    fn new(calls: &[Record<'e>], branched: &BTreeSet<String>) -> Self {
        let with_marks =
            |call: &Record<'e>| Some((call.get(field::SPAN_ID)?, (*call, TurnMarks::of(*call))));
        let mut turns = Self {
            by_span: calls.iter().filter_map(with_marks).collect(),
            forks: BTreeSet::new(),
        };

        let mut forks: BTreeSet<_> = branched.iter().map(|span| turns.question(span)).collect();
        let mut replies = BTreeMap::new();
        for (_, marks) in turns.by_span.values() {
            if let Some(previous) = &marks.follows {
                let question = turns.question(previous);
                if *replies.entry(question).or_insert(marks.continuation()) != marks.continuation()
                {
                    forks.insert(question);
                }
            }
        }
        turns.forks = forks.into_iter().map(str::to_owned).collect();
        turns
    }

    /// Stands for a call and its retries, whose answers count as one.
    fn question<'s>(&'s self, span: &'s str) -> &'s str {
        let call = self.by_span.get(span);
        call.and_then(|(_, marks)| marks.context.as_deref())
            .unwrap_or(span)
    }
}

/// Whether a record is a model call that a gateway has proxied.
pub fn is_turn(record: Record<'_>) -> bool {
    record.is_a(RecordKind::Inference) && is_proxied(record)
}

fn is_proxied(record: Record<'_>) -> bool {
    Observer::from_fields(&record.body.record) == Some(Observer::Proxy)
}

fn persons(record: Record<'_>) -> BTreeSet<&str> {
    tenant::persons_of(&record.body.record).collect()
}

/// Returns a record's ties, the closest first. A tool's result goes with the request that carried it.
fn ties(record: Record<'_>) -> impl Iterator<Item = Tie<'_>> {
    let request = match (record.get(field::SOURCE), record.get(field::SOURCE_SEQ)) {
        (Some(source), Some(number)) if is_proxied(record) => Some(Tie::Request(source, number)),
        _ => None,
    };
    let ties = [
        request,
        record.get(field::SPAN_ID).map(Tie::Span),
        record.get(field::SAME_CALL_AS).map(Tie::Span),
        record.get(field::PARENT_SPAN_ID).map(Tie::Span),
        record.get(field::CONVERSATION).map(Tie::Session),
        record.get(field::TRACE_ID).map(Tie::Trace),
    ];
    ties.into_iter().flatten()
}
