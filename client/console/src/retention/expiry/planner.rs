//! Finds what is due, a page at a time, and packs it into batches that each fit one declaration.
//!
//! The first pages have the subjects of erasure requests. Each later one has all subjects of a few
//! segments. A segment is examined only once the shortest period has passed for it, and then not
//! again before the first of the subjects that begin in it is due.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::sync::Arc;

use candor_client::Client;
use candor_client::internal::{Link, Rule, Verb};
use candor_ledger::entry::Subject;
use candor_ledger::ids::Seq;
use candor_ledger::internal::expiry::{
    Binding, DELAY_DAYS, Facts, RetentionPolicy, SUBJECTS_MAX, is_permanent,
};
use candor_ledger::rules::erasure_request;
use candor_ledger::time::Micros;
use candor_records::judge::settings::Retention;

use super::pending::is_declared;
use super::requests::Requests;
use super::subjects::{self, History, Names, Related, case_name};
use crate::chat_strays::Strays;
use crate::replica::Snapshot;
use crate::replica::segment::Segment;
use crate::retention::DAY_MICROS;
use crate::retention::disputes::Dispute;

const PAGE_SEGMENTS: usize = if cfg!(test) { 1 } else { 4 };

/// The requested subjects on one page.
const PAGE_SUBJECTS: usize = 20_000;

/// The entries of a batch, which the leader reads before it answers. A longer case goes alone.
const BATCH_ENTRIES: u64 = 50_000;

/// One lookup voids a declaration, so only this many cached results that are in use share one.
const IN_USE_MAX: u64 = 16;

/// The derived file with the time before which nothing is due in each segment, by its first entry.
const FILE: &str = "expiry";

/// Subjects that expire together.
pub(super) struct Batch {
    /// The rule to cite, or `None` for erasure requests.
    pub(super) rule: Option<String>,
    pub(super) groups: Vec<Group>,
}

/// A case with the cached results that were written for it, or a cached result.
pub(super) struct Group {
    /// Each with its facts at the time of planning.
    pub(super) members: Vec<(Subject, Facts)>,
    /// The case's other results. An erasure marks them, so that they follow when they may.
    pub(super) followers: Vec<Subject>,
}

pub(super) struct Planner<'p> {
    snapshot: &'p Snapshot,
    binding: Binding,
    time: Micros,
    /// The open declarations whose subjects must be declared again.
    void: &'p BTreeSet<Seq>,
    strays: &'p Strays,
    requests: Requests<'p>,
    /// The names of the maximums that a shorter one always overrides.
    disputed: Vec<String>,
    /// For a preview, the cases that a run would put on hold first.
    pub(super) awaiting_hold: BTreeSet<Subject>,
    /// What is still to be examined.
    requested: Vec<String>,
    segments: VecDeque<Arc<Segment>>,
    /// The subjects of earlier pages that have later entries, each with its last.
    examined: HashMap<String, u64>,
    /// The first entry of each subject that is in a batch.
    planned: HashSet<Seq>,
    due_times: DueTimes,
    /// The first entry of each case that is due, but under a legal hold.
    pub(super) held: HashSet<Seq>,
    /// The same for those whose erasure is requested, and whose minimum has not passed.
    pub(super) waiting: HashSet<Seq>,
}

/// When the segments must be examined again. That can only postpone an expiry.
struct DueTimes {
    /// The recoveries of the ledger, and each revision with whether it is confirmed and settled.
    basis: (usize, Vec<(u64, bool, bool)>),
    stored: BTreeMap<u64, u64>,
    /// What this run has found about the subjects that begin in each segment.
    found: BTreeMap<u64, u64>,
}

/// The subjects of one page.
struct Page {
    histories: BTreeMap<Subject, History>,
    related: Related,
    /// By a chat's ID, the strays that share its period.
    strays: HashMap<String, Vec<String>>,
    /// The cases that its cached results name, and that have entries.
    remaining_cases: HashMap<String, u64>,
}

impl<'p> Planner<'p> {
    /// Starts the search for what a policy lets expire by a time.
    pub(super) fn new(
        snapshot: &'p Snapshot,
        client: &'p Client,
        (policy, time): (&RetentionPolicy, Micros),
        void: &'p BTreeSet<Seq>,
        strays: &'p Strays,
    ) -> anyhow::Result<Self> {
        let binding = policy.binding(time)?;
        super::require_support(snapshot)?;

        let mut due_times = DueTimes::load(snapshot, policy, time);
        let segments = due_times.possibly_due(snapshot, time);
        let requests = Requests::load(snapshot, client)?;
        let retention: Retention = snapshot.settings.get().ok().flatten().unwrap_or_default();
        let disputes = Dispute::all_in(&retention).into_iter();
        Ok(Self {
            disputed: disputes
                .map(|dispute| dispute.longer.name.clone())
                .collect(),
            awaiting_hold: BTreeSet::new(),
            snapshot,
            binding,
            time,
            void,
            strays,
            requested: Vec::from_iter(requests.subjects(snapshot)?),
            requests,
            segments,
            examined: HashMap::new(),
            planned: HashSet::new(),
            due_times,
            held: HashSet::new(),
            waiting: HashSet::new(),
        })
    }

    /// Returns the batches of the next page, which may be none, or `None` after the last page.
    pub(super) fn next_page(&mut self) -> anyhow::Result<Option<Vec<Batch>>> {
        if !self.requested.is_empty() {
            let rest = self.requested.len().saturating_sub(PAGE_SUBJECTS);
            let names: Names = self.requested.drain(rest..).collect();
            return self.examine(&names, u64::MAX).map(Some);
        }
        if self.segments.is_empty() {
            self.due_times.save(self.snapshot);
            return Ok(None);
        }

        let mut names = Names::new();
        let mut end = 0;
        let len = self.segments.len().min(PAGE_SEGMENTS);
        for part in self.segments.drain(..len) {
            let rows = part.read_with_retracted(&["subject"])?;
            names.extend(rows.texts("subject").values().map(str::to_owned));
            end = part.seqs.end;
        }
        names.retain(|name| !self.examined.contains_key(name));

        let batches = self.examine(&names, end)?;
        self.examined.retain(|_, last| *last >= end);
        Ok(Some(batches))
    }

    /// Plans these subjects. The page's segments end before the entry `end`.
    fn examine(&mut self, names: &Names, end: u64) -> anyhow::Result<Vec<Batch>> {
        let mut subjects = Vec::new();
        for name in names {
            let subject = Subject::parse(name)?;
            // The requests may go only once a run has copied them.
            let is_requests = erasure_request::is_request(&subject, erasure_request::KIND);
            if !is_requests && !is_permanent(self.snapshot.tenant(), &subject) {
                subjects.push(subject);
            }
        }
        let page = Page::load(self.snapshot, &subjects, self.strays)?;

        // Cases come first, and in the ledger's order, which keeps the lists and the counts short.
        let mut seeds: Vec<_> = subjects
            .iter()
            .filter_map(|subject| page.histories.get_key_value(subject))
            .collect();
        seeds.sort_by_key(|(_, history)| (history.own_facts.is_some(), history.facts.first));

        let mut groups = BTreeMap::<_, Vec<Group>>::new();
        for (subject, history) in seeds {
            let facts = &history.facts;
            if facts.lifecycle.last.0 >= end {
                self.examined
                    .insert(subject.to_string(), facts.lifecycle.last.0);
            }

            let planned = match subject {
                Subject::Decision(id) => self.plan_case(&page, id, (subject, history)),
                _ => self.plan_result(&page, subject, history),
            };
            if let Some((rule, group)) = planned {
                let key = (rule, self.is_in_use(history));
                groups.entry(key).or_default().push(group);
            }
        }

        let mut batches = Vec::new();
        for ((rule, is_in_use), groups) in groups {
            let subjects_max = if is_in_use { IN_USE_MAX } else { SUBJECTS_MAX };
            batches.extend(pack(rule.as_deref(), groups, subjects_max));
        }
        Ok(batches)
    }

    fn plan_case(
        &mut self,
        page: &Page,
        id: &str,
        (subject, history): (&Subject, &History),
    ) -> Option<(Option<String>, Group)> {
        let facts = &history.facts;
        // A request erases the contents itself. If some are left, it was not carried out.
        let is_requested =
            self.requests.cover(subject, history) && facts.values_to_erase(self.time).is_empty();
        let rule = self.binding.rule_for(facts).map(str::to_owned);
        let end = self.end_under(facts, rule.as_deref());
        self.note_end(facts, end);

        let rule = if is_requested && self.is_over(facts, None) {
            None
        } else if end.is_some_and(|end| end <= self.time) {
            rule
        } else {
            if is_requested {
                self.waiting.insert(facts.first);
            }
            return None;
        };

        let linked = page.related.cases.get(id).into_iter().flatten();
        let mut linked = linked.filter_map(|case| page.histories.get(case));
        let is_held = facts.is_held || self.awaiting_hold.contains(subject);
        if is_held || linked.any(|case| case.facts.is_held) {
            self.held.insert(facts.first);
            return None;
        }

        if let Some(end) = self.postponement(page, id, rule.is_some()) {
            self.note_end(facts, Some(end));
            if rule.is_none() {
                self.waiting.insert(facts.first);
            }
            return None;
        }

        let mut group = self.start_group(subject, facts)?;
        for result in page.related.results.get(id).into_iter().flatten() {
            let Some(history) = page.histories.get(result) else {
                continue;
            };

            let facts = &history.facts;
            let goes_along = u64::try_from(group.members.len()).is_ok_and(|len| len < SUBJECTS_MAX)
                && !facts.is_held
                && !self.is_in_use(history)
                && !page.names_remaining_case(facts, Some(id))
                && self.is_over(facts, rule.as_deref());
            if goes_along && self.planned.insert(facts.first) {
                group.members.push((result.clone(), facts.clone()));
            } else if !history.is_erased_on_request
                && (rule.is_none() || !history.is_erased_by_rule)
            {
                group.followers.push(result.clone());
            }
            // The case's segment no longer leads to it once the case is gone.
            self.note_end(facts, Some(self.time));
        }
        Some((rule, group))
    }

    /// Returns when to look at a case again that must wait for its chat, or for its stray.
    fn postponement(&self, page: &Page, id: &str, is_by_rule: bool) -> Option<Micros> {
        let facts_of =
            |id: &String| Some(&page.histories.get(&Subject::Decision(id.clone()))?.facts);
        let chats = self.strays.chats_of(id).iter().filter_map(facts_of);
        let minimums = chats.filter_map(|chat| self.binding.end(chat, None).ok());
        let minimum = minimums.max().filter(|end| *end > self.time);

        // Without the chat, no rule would match its stray, and no erasure would find it.
        let mut strays = page
            .strays
            .get(id)
            .into_iter()
            .flatten()
            .filter_map(facts_of);
        let has_contents = strays.any(|stray| !stray.values_to_erase(self.time).is_empty());
        minimum.or((is_by_rule && has_contents).then_some(self.time))
    }

    fn plan_result(
        &mut self,
        page: &Page,
        subject: &Subject,
        history: &History,
    ) -> Option<(Option<String>, Group)> {
        let facts = &history.facts;
        // Any rule can be cited for a result that follows its cases. But only one that matches it
        // applies to a result whose case never had a record.
        let deciding = if history.is_erased_by_rule {
            facts
        } else {
            history.own_facts.as_ref()?
        };
        let rule = self.binding.rule_for(deciding).map(str::to_owned);
        let ends = [deciding, facts].map(|facts| self.end_under(facts, rule.as_deref()));
        let end = match ends {
            [Some(own), Some(cited)] => Some(own.max(cited)),
            _ => None,
        };

        // Until it is marked, the last of its cases leads to it.
        let has_case = page.names_remaining_case(facts, None);
        if !has_case || history.is_erased_by_rule {
            self.note_end(facts, end);
        }
        if has_case || facts.is_held {
            return None;
        }

        let rule = if history.is_erased_on_request && self.is_over(facts, None) {
            None
        } else if end? <= self.time {
            rule
        } else {
            return None;
        };
        Some((rule, self.start_group(subject, facts)?))
    }

    /// Returns `None` if the subject is planned or declared already.
    fn start_group(&mut self, subject: &Subject, facts: &Facts) -> Option<Group> {
        if is_declared(self.snapshot, self.void, facts.lifecycle.last)
            || !self.planned.insert(facts.first)
        {
            return None;
        }
        Some(Group {
            members: vec![(subject.clone(), facts.clone())],
            followers: Vec::new(),
        })
    }

    /// Returns when a rule lets a subject expire. Without a rule, it never does.
    fn end_under(&self, facts: &Facts, rule: Option<&str>) -> Option<Micros> {
        let end = self.binding.end(facts, Some(rule?)).ok()?;
        if facts.follows_cases() {
            return Some(end);
        }

        let disputed = self.disputed.iter();
        let ends = disputed.filter_map(|name| self.binding.end(facts, Some(name)).ok());
        Some(ends.fold(end, Micros::max))
    }

    /// Returns whether a subject is old enough under a rule or, with `None`, for a request.
    fn is_over(&self, facts: &Facts, rule: Option<&str>) -> bool {
        let end = self.binding.end(facts, rule);
        end.is_ok_and(|end| end <= self.time)
    }

    /// Returns whether a cached result is likely to be looked up during a grace period.
    fn is_in_use(&self, history: &History) -> bool {
        let looked_up = history.looked_up;
        looked_up.is_some_and(|time| self.binding.grace_end(time) > self.time)
    }

    fn note_end(&mut self, facts: &Facts, end: Option<Micros>) {
        let segments = &self.snapshot.segments;
        let part = segments.get(segments.partition_point(|part| part.seqs.end <= facts.first.0));
        if let Some((part, end)) = part.zip(end) {
            let found = self.due_times.found.entry(part.seqs.start).or_insert(end.0);
            *found = end.0.min(*found);
        }
    }
}

impl Page {
    fn load(
        snapshot: &Snapshot,
        subjects: &[Subject],
        all_strays: &Strays,
    ) -> anyhow::Result<Self> {
        let ids = subjects.iter().filter_map(|subject| match subject {
            Subject::Decision(id) => Some(id.clone()),
            _ => None,
        });
        let ids = ids.collect();
        let mut related = subjects::related(snapshot, &ids)?;
        if !Verb::Expiry.follows(Link::Output) {
            related.results.clear();
        }

        let mut strays = HashMap::<_, Vec<_>>::new();
        for (id, stray) in all_strays.linked() {
            let rule = Verb::Expiry.rule(stray.link());
            if rule == Rule::Ignore {
                continue;
            }

            for chat in &stray.chats {
                if ids.contains(id) {
                    related.link(id, chat);
                }
                if rule == Rule::Wait && ids.contains(chat) {
                    related.link(chat, id);
                    strays.entry(chat.clone()).or_default().push(id.clone());
                }
            }
        }

        let others = related.results.values().chain(related.cases.values());
        let all = subjects.iter().chain(others.flatten());
        let histories = subjects::histories(snapshot, &all.map(ToString::to_string).collect())?;

        let named = histories.values().flat_map(|history| &history.facts.cases);
        let named: Names = named.map(|id| case_name(id)).collect();
        Ok(Self {
            remaining_cases: subjects::last_entries(snapshot, &named)?,
            histories,
            related,
            strays,
        })
    }

    /// Returns whether a cached result was written for a case that has entries, apart from one.
    fn names_remaining_case(&self, facts: &Facts, except: Option<&str>) -> bool {
        let mut ids = facts.cases.iter();
        ids.any(|id| {
            Some(id.as_str()) != except && self.remaining_cases.contains_key(&case_name(id))
        })
    }
}

impl DueTimes {
    fn load(snapshot: &Snapshot, policy: &RetentionPolicy, time: Micros) -> Self {
        let delay = u64::from(DELAY_DAYS) * DAY_MICROS;
        let revisions = policy.revisions().iter().map(|revision| {
            let confirmed = revision.confirmed;
            let is_settled = confirmed.is_some_and(|confirmed| confirmed.0 + delay <= time.0);
            (revision.seq.0, confirmed.is_some(), is_settled)
        });

        let basis = (snapshot.recoveries.len(), revisions.collect());
        Self {
            stored: snapshot.derived.read(FILE, &basis).unwrap_or_default(),
            found: BTreeMap::new(),
            basis,
        }
    }

    /// Returns the parts in which something may be due, and forgets their times.
    fn possibly_due(&mut self, snapshot: &Snapshot, time: Micros) -> VecDeque<Arc<Segment>> {
        // Whatever expires by a rule has one in the latest revision, and has reached a period of it.
        let latest: Option<Retention> = snapshot.settings.get().ok().flatten();
        let rules = latest.unwrap_or_default().rules;
        let Some(days) = rules.iter().map(|rule| rule.days).min() else {
            return VecDeque::new();
        };

        let mut parts = VecDeque::new();
        for part in snapshot.parts() {
            let oldest = part.outline.recorded;
            let shortest = oldest.map(|span| span.first + u64::from(days) * DAY_MICROS);
            let due = self.stored.get(&part.seqs.start).copied().or(shortest);
            if due.is_some_and(|due| due <= time.0) {
                parts.push_back(Arc::clone(part));
                // The tail is not remembered, because it grows.
                if part.path().is_some() {
                    self.stored.insert(part.seqs.start, u64::MAX);
                }
            }
        }
        parts
    }

    /// Two runs may overwrite each other's file. Each is consistent in itself.
    fn save(&mut self, snapshot: &Snapshot) {
        for (start, found) in &self.found {
            if let Some(stored) = self.stored.get_mut(start) {
                *stored = (*found).min(*stored);
            }
        }
        snapshot.derived.write(FILE, &self.basis, &self.stored);
    }
}

/// Divides groups into batches, in their order.
fn pack(rule: Option<&str>, groups: Vec<Group>, subjects_max: u64) -> Vec<Batch> {
    let mut batches: Vec<Batch> = Vec::new();
    let mut subjects = 0;
    let mut entries = 0;
    for group in groups {
        let more_subjects = u64::try_from(group.members.len()).unwrap_or(SUBJECTS_MAX);
        let more_entries: u64 = group
            .members
            .iter()
            .map(|(_, facts)| facts.lifecycle.n)
            .sum();
        subjects += more_subjects;
        entries += more_entries;

        match batches.last_mut() {
            Some(batch) if subjects <= subjects_max && entries <= BATCH_ENTRIES => {
                batch.groups.push(group);
            }
            _ => {
                subjects = more_subjects;
                entries = more_entries;
                batches.push(Batch {
                    rule: rule.map(str::to_owned),
                    groups: vec![group],
                });
            }
        }
    }
    batches
}
