//! Finds the cached answers that are due, because the calls that they belong to are.
//!
//! It starts from the writes, since a call may have no contents, or have lost them in an earlier run.
//! An answer then waits for every [recipient](recipients) that keeps no copy of it.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use candor_client::internal::{ValueToErase, output_in};
use candor_ledger::entry::{Body, Entry, Subject};
use candor_ledger::internal::expiry::RETENTION_REASON;
use candor_ledger::internal::owned::stored_values;
use candor_ledger::time::Micros;
use candor_records::case::inventory::Inventory;
use candor_records::record::view::Record;
use candor_records::transcript::role;
use datafusion::arrow::array::{ArrayRef, RecordBatch, UInt64Array};
use tokio::task::block_in_place;

mod recipients;

use super::{DAY_MICROS, Rules, periods};
use crate::replica::Snapshot;
use crate::replica::filter::{Filter, KeyColumn};
use crate::replica::segment::Segment;
use crate::replica::snapshot::Selection;
use crate::sql::{Tables, seq_condition};

/// The derived file with the time before which no answer is due in each segment, by its first entry.
const FILE: &str = "retention-answers";

/// A later record can bring a case under another rule, so the remaining answers are examined this often.
const RECHECK_MICROS: u64 = 7 * DAY_MICROS;

/// The table with the records that own the answers of the current segment.
const TABLE: &str = "retention_owners";

pub(super) struct DueAnswers<'d> {
    rules: &'d Rules,
    tables: &'d Tables,
    by: Micros,
    /// The rules and the number of the ledger's recoveries, for which `not_due_before` holds.
    basis: (String, usize),
    not_due_before: BTreeMap<u64, u64>,
    pending: VecDeque<Arc<Segment>>,
}

/// The end of a period, and the name of its rule.
type Period = (u64, String);

/// A record whose period decides about an answer.
struct Owner {
    seq: u64,
    case: String,
    has_copy: bool,
}

impl<'d> DueAnswers<'d> {
    pub(super) fn new(rules: &'d Rules, tables: &'d Tables, by: Micros) -> anyhow::Result<Self> {
        let snapshot = &tables.snapshot;
        let basis = (rules.digest()?, snapshot.recoveries.len());
        let not_due_before: BTreeMap<u64, u64> =
            snapshot.derived.read(FILE, &basis).unwrap_or_default();

        let mut pending = VecDeque::new();
        for part in snapshot.parts() {
            if part.outline.may_have("op", |op| op == "cache.write")
                && not_due_before
                    .get(&part.seqs.start)
                    .is_none_or(|time| *time <= by.0)
                && periods::may_be_due(&rules.rule, &part.outline, by.0)?
            {
                pending.push_back(Arc::clone(part));
            }
        }
        Ok(Self {
            rules,
            tables,
            by,
            basis,
            not_due_before,
            pending,
        })
    }

    /// Returns those of the next segment. After the last, it stores what it has learned.
    pub(super) async fn next(&mut self) -> anyhow::Result<Option<Vec<ValueToErase>>> {
        let snapshot = &self.tables.snapshot;
        let Some(part) = self.pending.pop_front() else {
            snapshot
                .derived
                .write(FILE, &self.basis, &self.not_due_before);
            return Ok(None);
        };

        let writes = block_in_place(|| with_owners(snapshot, unerased_writes(snapshot, &part)?))?;
        let periods = self
            .periods(writes.iter().flat_map(|(_, owners)| owners))
            .await?;
        let mut earliest = u64::MAX;
        let mut ended = Vec::new();
        for (write, owners) in &writes {
            earliest = earliest.min(self.by.0 + RECHECK_MICROS);
            match last_period(owners, &periods) {
                Some((until, rule)) if *until <= self.by.0 => ended.push((write, *until, rule)),
                Some((until, _)) => earliest = earliest.min(*until),
                None => {}
            }
        }

        let ended_writes: Vec<_> = ended.iter().map(|(write, ..)| *write).collect();
        let waiting = block_in_place(|| recipients::without_copy(snapshot, &ended_writes))?;
        let their_periods = self.periods(waiting.values().flatten()).await?;
        let mut due = BTreeMap::new();
        for (write, mut until, rule) in ended {
            if let Some(recipients) = output_in(write).and_then(|output| waiting.get(&output)) {
                let last = last_period(recipients, &their_periods);
                until = until.max(last.map_or(u64::MAX, |(until, _)| *until));
            }

            earliest = earliest.min(until);
            if until > self.by.0 {
                continue;
            }
            for digest in stored_values(write) {
                let value = ValueToErase {
                    subject: write.subject.clone(),
                    digest,
                    reason: format!("{RETENTION_REASON}{rule}"),
                };
                due.insert(digest, value);
            }
        }

        // The tail is not remembered, because it grows.
        if part.path().is_some() {
            self.not_due_before.insert(part.seqs.start, earliest);
        }
        Ok(Some(due.into_values().collect()))
    }

    /// Returns the period of each owner that a rule matches.
    async fn periods(
        &self,
        owners: impl Iterator<Item = &Owner>,
    ) -> anyhow::Result<HashMap<u64, Period>> {
        let mut periods = HashMap::new();
        let (seqs, subjects): (Vec<_>, BTreeSet<_>) =
            owners.map(|owner| (owner.seq, owner.case.as_str())).unzip();
        if seqs.is_empty() {
            return Ok(periods);
        }

        let filter = Filter::from_values(subjects);
        let parts = block_in_place(|| {
            self.tables
                .snapshot
                .parts_with(KeyColumn::Subject, &filter, u64::MAX)
        })?;
        let cases = seq_condition(parts.iter().map(|part| part.seqs.clone()));
        let column: ArrayRef = Arc::new(UInt64Array::from(seqs));
        self.tables
            .replace(TABLE, RecordBatch::try_from_iter([("seq", column)])?)?;

        let records = format!("{cases} AND seq IN (SELECT seq FROM {TABLE})");
        let sql = format!(
            "SELECT seq, rule, CAST(date_part('epoch', until) * 1000000 AS BIGINT) AS micros FROM ({}) AS r",
            periods::sql(
                &self.rules.rule,
                &self.rules.earlier,
                &records,
                &cases,
                &self.rules.strays
            )?
        );
        let add = |row: [Option<&str>; 3]| {
            if let [Some(seq), Some(rule), Some(until)] = row {
                periods.insert(seq.parse()?, (until.parse()?, rule.to_owned()));
            }
            Ok(())
        };
        self.tables.each_row(&sql, Vec::new(), add).await?;
        Ok(periods)
    }
}

impl Owner {
    fn of(record: Record<'_>) -> Self {
        Self {
            seq: record.entry.seq.0,
            case: record.entry.subject.to_string(),
            has_copy: record.body.content.contains_key(role::ANSWER),
        }
    }
}

/// Returns the period that ends last, unless no rule matches one of the owners, or there is none.
fn last_period<'p>(owners: &[Owner], periods: &'p HashMap<u64, Period>) -> Option<&'p Period> {
    let ends: Option<Vec<_>> = owners.iter().map(|owner| periods.get(&owner.seq)).collect();
    ends?.into_iter().max()
}

/// Returns each write that names a case, with the record that owns it in each of its cases.
fn with_owners(
    snapshot: &Snapshot,
    writes: Vec<Entry>,
) -> anyhow::Result<Vec<(Entry, Vec<Owner>)>> {
    let mut by_id = BTreeMap::<_, Vec<_>>::new();
    for write in writes {
        if let Body::Write(body) = &write.body
            && let Some(id) = body.told.decision.clone()
        {
            by_id.entry(id).or_default().push((write, Vec::new()));
        }
    }

    let subjects = possible_cases(snapshot, &by_id.keys().map(String::as_str).collect())?;
    each_subject(snapshot, subjects, |entries| {
        let inventory = Inventory::new(entries);
        let records: HashMap<_, _> = entries.iter().map(|entry| (entry.seq, entry)).collect();
        for id in inventory.cache_ids() {
            for (write, owners) in by_id.get_mut(id).into_iter().flatten() {
                let owner = inventory
                    .owner(write)
                    .and_then(|seq| Record::of(records.get(&seq)?));
                owners.extend(owner.map(Owner::of));
            }
        }
    })?;
    Ok(by_id.into_values().flatten().collect())
}

/// Returns a segment's writes that name a case, and whose outputs are not erased.
fn unerased_writes(snapshot: &Snapshot, part: &Segment) -> anyhow::Result<Vec<Entry>> {
    let rows = part.read_with_retracted(&["decision", "op"])?;
    let decisions = rows.texts("decision");
    let operations = rows.texts("op");
    let mut seqs = Vec::new();
    for (row, seq) in rows.seqs().iter().enumerate() {
        if operations.get(row) == Some("cache.write") && decisions.get(row).is_some() {
            seqs.push(*seq);
        }
    }

    let mut writes = Vec::new();
    for line in snapshot.lines_at(seqs)?.values() {
        writes.push(Entry::parse(line.as_bytes())?);
    }

    let mut erased = BTreeSet::new();
    let results = writes
        .iter()
        .map(|write| write.subject.to_string())
        .collect();
    each_subject(snapshot, results, |entries| {
        for entry in entries {
            if let Body::Erase(erase) = &entry.body {
                erased.insert(erase.digest);
            }
        }
    })?;
    writes.retain(|write| {
        !stored_values(write)
            .iter()
            .all(|digest| erased.contains(digest))
    });
    Ok(writes)
}

/// Returns the cases that have one of these IDs as their own, or as a record's trace.
fn possible_cases(snapshot: &Snapshot, ids: &BTreeSet<&str>) -> anyhow::Result<BTreeSet<String>> {
    let mut cases: BTreeSet<_> = ids
        .iter()
        .map(|id| Subject::Decision((*id).to_owned()).to_string())
        .collect();
    let filter = Filter::from_values(ids.iter().copied());
    for part in snapshot.parts_with(KeyColumn::Trace, &filter, u64::MAX)? {
        let rows = part.read_with_retracted(&["kind", "subject", "trace_id"])?;
        let kinds = rows.texts("kind");
        let subjects = rows.texts("subject");
        let traces = rows.texts("trace_id");
        for row in 0..rows.len() {
            if kinds.get(row).is_some() && traces.get(row).is_some_and(|id| ids.contains(id)) {
                cases.extend(subjects.get(row).map(str::to_owned));
            }
        }
    }
    Ok(cases)
}

/// Calls `visit` with the records and erasures of each subject.
fn each_subject(
    snapshot: &Snapshot,
    subjects: BTreeSet<String>,
    mut visit: impl FnMut(&[Entry]),
) -> anyhow::Result<()> {
    let found =
        Vec::from_iter(snapshot.find(Selection::BySubject, Vec::from_iter(subjects), u64::MAX)?);
    for subject in snapshot.read_cases(&found) {
        let (_, entries) = subject?;
        visit(&entries);
    }
    Ok(())
}
