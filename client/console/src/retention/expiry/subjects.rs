//! Reads whole subjects from the replica, one segment at a time.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use candor_client::internal::{Link, Verb};
use candor_ledger::entry::{Body, Entry, Subject, tenant};
use candor_ledger::internal::expiry::{Facts, Positions, RETENTION_REASON};
use candor_ledger::internal::owned::provisional_id;
use candor_ledger::time::Micros;
use candor_records::record::turn::TurnId;

use crate::replica::Snapshot;
use crate::replica::filter::{Filter, KeyColumn};
use crate::replica::segment::Segment;

/// Subjects, as the column `subject` has them.
pub(super) type Names = HashSet<String>;

/// What the planner needs to know about a case or a cached result.
pub(super) struct History {
    pub(super) facts: Facts,
    /// The facts of a cached result, as if no write had named a case.
    pub(super) own_facts: Option<Facts>,
    pub(super) persons: BTreeSet<String>,
    /// Whether a rule, or a request, has caused an erasure since its last write.
    pub(super) is_erased_by_rule: bool,
    pub(super) is_erased_on_request: bool,
    /// The time of the last lookup since its last write.
    pub(super) looked_up: Option<Micros>,
}

/// The subjects that belong to some cases.
#[derive(Default)]
pub(super) struct Related {
    /// By a case's ID, the cached results that were written for it.
    pub(super) results: HashMap<String, BTreeSet<Subject>>,
    /// By a case's ID, the cases whose hold keeps it too: its chat, its strays, and those under the
    /// IDs of its turns.
    pub(super) cases: HashMap<String, BTreeSet<Subject>>,
}

impl Related {
    pub(super) fn link(&mut self, case: &str, other: &str) {
        let linked = self.cases.entry(case.to_owned()).or_default();
        linked.insert(Subject::Decision(other.to_owned()));
    }
}

impl History {
    /// Returns `None` for a subject that never expires, or whose first entry this is not.
    fn new(entry: &Entry) -> Option<Self> {
        let mut history = Self {
            facts: Facts::new(entry).ok()?,
            own_facts: None,
            persons: BTreeSet::new(),
            is_erased_by_rule: false,
            is_erased_on_request: false,
            looked_up: None,
        };
        if let Subject::Fingerprint(_) = entry.subject {
            history.own_facts = Some(Facts::new(&without_case(entry)).ok()?);
        }
        history.note(entry);
        Some(history)
    }

    /// Returns `None` if an entry before this one is missing.
    fn push(&mut self, entry: &Entry) -> Option<()> {
        self.facts.push(entry).ok()?;
        if let Some(own_facts) = &mut self.own_facts {
            own_facts.push(&without_case(entry)).ok()?;
        }
        self.note(entry);
        Some(())
    }

    fn note(&mut self, entry: &Entry) {
        self.persons.extend(tenant::persons(entry));
        match &entry.body {
            Body::Write(_) => {
                self.is_erased_by_rule = false;
                self.is_erased_on_request = false;
                self.looked_up = None;
            }
            Body::Erase(erase) if erase.reason.starts_with(RETENTION_REASON) => {
                self.is_erased_by_rule = true;
            }
            Body::Erase(_) => self.is_erased_on_request = self.facts.is_requested,
            Body::ReadHit(_) | Body::ReadMiss(_) => self.looked_up = Some(entry.time),
            _ => {}
        }
    }
}

fn without_case(entry: &Entry) -> Entry {
    let mut entry = entry.clone();
    if let Body::Write(write) = &mut entry.body {
        write.told.decision = None;
    }
    entry
}

/// Returns the history of each of these subjects that can expire.
pub(super) fn histories(
    snapshot: &Snapshot,
    names: &Names,
) -> anyhow::Result<BTreeMap<Subject, History>> {
    let mut histories = BTreeMap::<Subject, History>::new();
    each_line(snapshot, names, |line| {
        let entry = Entry::parse(line.as_bytes())?;
        if let Some(history) = histories.get_mut(&entry.subject) {
            if history.push(&entry).is_none() {
                histories.remove(&entry.subject);
            }
        } else if let Some(history) = History::new(&entry) {
            histories.insert(entry.subject, history);
        }
        Ok(())
    })?;
    Ok(histories)
}

/// Calls `visit` with the line of each entry of these subjects, in the ledger's order.
pub(super) fn each_line(
    snapshot: &Snapshot,
    names: &Names,
    mut visit: impl FnMut(&str) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    for part in snapshot.parts_with(KeyColumn::Subject, &filter_of(names), u64::MAX)? {
        let mut seqs = Vec::new();
        each_entry(&part, names, |_, seq| seqs.push(seq))?;
        visit_lines(&part, &seqs, &mut visit)?;
    }
    Ok(())
}

/// Like [`each_line`], for the entries at these positions that the replica shows.
pub(super) fn each_line_at(
    snapshot: &Snapshot,
    positions: &Positions,
    mut visit: impl FnMut(&str) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    for part in snapshot.parts() {
        if !part.seqs.is_empty() && positions.has_any_of(&part.seqs) {
            let runs = positions.runs().iter();
            let in_part =
                runs.flat_map(|run| run.start.max(part.seqs.start)..run.end.min(part.seqs.end));
            visit_lines(part, &in_part.collect::<Vec<_>>(), &mut visit)?;
        }
    }
    Ok(())
}

/// Returns the last entry of each of these subjects that has any.
pub(super) fn last_entries(
    snapshot: &Snapshot,
    names: &Names,
) -> anyhow::Result<HashMap<String, u64>> {
    let mut last = HashMap::new();
    for part in snapshot.parts_with(KeyColumn::Subject, &filter_of(names), u64::MAX)? {
        each_entry(&part, names, |name, seq| {
            last.insert(name.to_owned(), seq);
        })?;
    }
    Ok(last)
}

/// Finds what belongs to the cases with these IDs.
pub(super) fn related(snapshot: &Snapshot, ids: &HashSet<String>) -> anyhow::Result<Related> {
    let turns = ids.iter().filter(|id| TurnId::parse(id).is_some());
    let turns = Filter::from_values(turns.map(String::as_str));
    let mut parts = snapshot.parts_with(KeyColumn::Decision, &filter_of(ids), u64::MAX)?;
    parts.extend(snapshot.parts_with(KeyColumn::Trace, &turns, u64::MAX)?);
    parts.sort_by_key(|part| part.seqs.start);
    parts.dedup_by_key(|part| part.seqs.start);

    let mut related = Related::default();
    let mut owners = HashMap::<String, BTreeSet<String>>::new();
    for part in parts {
        let rows = part.read_with_retracted(&["decision", "kind", "trace_id"])?;
        let decisions = rows.texts("decision");
        let kinds = rows.texts("kind");
        let traces = rows.texts("trace_id");

        let mut moved = Vec::new();
        for (row, seq) in rows.seqs().iter().enumerate() {
            let Some(id) = decisions.get(row) else {
                continue;
            };
            if ids.contains(id) {
                owners
                    .entry(id.to_owned())
                    .or_default()
                    .insert(id.to_owned());
                if kinds.get(row) == Some("inference")
                    && traces.get(row).is_some_and(|trace| trace != id)
                {
                    moved.push(*seq);
                }
            }

            // A program may have added records under the ID in a turn's response.
            let turn = traces.get(row);
            let Some(turn) = turn.filter(|turn| *turn != id && TurnId::parse(turn).is_some())
            else {
                continue;
            };
            for (case, other) in [(id, turn), (turn, id)] {
                if ids.contains(case) && Verb::Expiry.follows(Link::Trace) {
                    related.link(case, other);
                }
            }
        }

        visit_lines(&part, &moved, &mut |line| {
            let call = Entry::parse(line.as_bytes())?;
            if let (Subject::Decision(case), Some(id)) = (&call.subject, provisional_id(&call)) {
                owners
                    .entry(id.to_owned())
                    .or_default()
                    .insert(case.clone());
            }
            Ok(())
        })?;
    }

    related.results = results_by_case(snapshot, &owners)?;
    Ok(related)
}

/// Finds the cached results under some decision IDs, each of which is given with its cases.
fn results_by_case(
    snapshot: &Snapshot,
    owners: &HashMap<String, BTreeSet<String>>,
) -> anyhow::Result<HashMap<String, BTreeSet<Subject>>> {
    let mut results = HashMap::<_, BTreeSet<_>>::new();
    let filter = Filter::from_values(owners.keys().map(String::as_str));
    for part in snapshot.parts_with(KeyColumn::Decision, &filter, u64::MAX)? {
        if !part.outline.may_have("op", |op| op == "cache.write") {
            continue;
        }

        let rows = part.read_with_retracted(&["decision", "subject"])?;
        let decisions = rows.texts("decision");
        let subjects = rows.texts("subject");
        for row in 0..rows.len() {
            if let Some(cases) = decisions.get(row).and_then(|id| owners.get(id))
                && let Some(name) = subjects.get(row)
                && let result @ Subject::Fingerprint(_) = Subject::parse(name)?
            {
                for case in cases {
                    results
                        .entry(case.clone())
                        .or_default()
                        .insert(result.clone());
                }
            }
        }
    }
    Ok(results)
}

/// Returns the text of a case's subject.
pub(super) fn case_name(id: &str) -> String {
    Subject::Decision(id.to_owned()).to_string()
}

fn filter_of(values: &HashSet<String>) -> Filter {
    Filter::from_values(values.iter().map(String::as_str))
}

fn each_entry(
    part: &Segment,
    names: &Names,
    mut visit: impl FnMut(&str, u64),
) -> anyhow::Result<()> {
    let rows = part.read_with_retracted(&["subject"])?;
    let subjects = rows.texts("subject");
    for (row, seq) in rows.seqs().iter().enumerate() {
        if let Some(name) = subjects.get(row).filter(|name| names.contains(*name)) {
            visit(name, *seq);
        }
    }
    Ok(())
}

fn visit_lines(
    part: &Segment,
    seqs: &[u64],
    visit: &mut impl FnMut(&str) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    if seqs.is_empty() {
        return Ok(());
    }
    let rows = part.lines_at(seqs)?;
    rows.texts("line").values().try_for_each(visit)
}
