//! Finds the cached answers that are due, because the calls that they belong to are.
//!
//! It starts from the writes, since a call may have no contents, or have lost them in an earlier run.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use candor_client::ValueToErase;
use candor_ledger::entry::{Body, Entry, Subject};
use candor_ledger::expiry::RETENTION_REASON;
use candor_ledger::owned::stored_values;
use candor_ledger::time::Micros;
use candor_records::inventory::Inventory;
use datafusion::arrow::array::{ArrayRef, RecordBatch, UInt64Array};
use tokio::task::block_in_place;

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

/// The unerased answers of one segment.
struct Page {
    /// Each write, with the record that owns it in each of its cases.
    writes: Vec<(Entry, Vec<u64>)>,
    /// A condition that holds for all entries of those cases.
    cases: String,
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

        let page = block_in_place(|| Page::read(snapshot, &part))?;
        let periods = self.periods(&page).await?;
        let mut due = BTreeMap::new();
        let mut earliest = u64::MAX;
        for (write, owners) in &page.writes {
            earliest = earliest.min(self.by.0 + RECHECK_MICROS);
            let ends: Option<Vec<_>> = owners.iter().map(|owner| periods.get(owner)).collect();
            let Some((until, rule)) = ends.and_then(|ends| ends.into_iter().max()) else {
                continue;
            };

            earliest = earliest.min(*until);
            if *until <= self.by.0 {
                for digest in stored_values(write) {
                    let reason = format!("{RETENTION_REASON}{rule}");
                    due.insert(
                        digest,
                        ValueToErase {
                            subject: write.subject.clone(),
                            digest,
                            reason,
                        },
                    );
                }
            }
        }

        // The tail is not remembered, because it grows.
        if part.path().is_some() {
            self.not_due_before.insert(part.seqs.start, earliest);
        }
        Ok(Some(due.into_values().collect()))
    }

    /// Returns the end of the period, and its rule, for each owner that a rule matches.
    async fn periods(&self, page: &Page) -> anyhow::Result<HashMap<u64, (u64, String)>> {
        let mut periods = HashMap::new();
        let owners = page.writes.iter().flat_map(|(_, owners)| owners).copied();
        let column: ArrayRef = Arc::new(UInt64Array::from_iter_values(owners));
        if column.is_empty() {
            return Ok(periods);
        }
        self.tables
            .replace(TABLE, RecordBatch::try_from_iter([("seq", column)])?)?;

        let records = format!("{} AND seq IN (SELECT seq FROM {TABLE})", page.cases);
        let sql = format!(
            "SELECT seq, rule, CAST(date_part('epoch', until) * 1000000 AS BIGINT) AS micros FROM ({}) AS r",
            periods::sql(
                &self.rules.rule,
                &self.rules.earlier,
                &records,
                &page.cases,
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

impl Page {
    fn read(snapshot: &Snapshot, part: &Segment) -> anyhow::Result<Self> {
        let mut by_id = BTreeMap::<_, Vec<_>>::new();
        for write in unerased_writes(snapshot, part)? {
            if let Body::Write(body) = &write.body
                && let Some(id) = body.told.decision.clone()
            {
                by_id.entry(id).or_default().push((write, Vec::new()));
            }
        }

        let subjects = possible_cases(snapshot, &by_id.keys().map(String::as_str).collect())?;
        let filter = Filter::from_values(subjects.iter().map(String::as_str));
        let parts = snapshot.parts_with(KeyColumn::Subject, &filter, u64::MAX)?;
        each_subject(snapshot, subjects, |entries| {
            let inventory = Inventory::new(entries);
            for id in inventory.cache_ids() {
                for (write, owners) in by_id.get_mut(id).into_iter().flatten() {
                    owners.extend(inventory.owner(write).map(|seq| seq.0));
                }
            }
        })?;

        Ok(Self {
            writes: by_id.into_values().flatten().collect(),
            cases: seq_condition(parts.iter().map(|part| part.seqs.clone())),
        })
    }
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
