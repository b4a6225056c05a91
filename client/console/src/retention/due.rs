//! Finds the due records a page at a time, in memory that does not grow with their number.
//!
//! A page has the cases with contents in a few segments. It has each of them whole, because a rule
//! matches a whole case, and a turn's contents can be erased only together with the later turns'.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;

use anyhow::Context as _;
use candor_ledger::time::Micros;
use datafusion::arrow::array::{ArrayRef, RecordBatch, StringViewArray};
use tokio::task::block_in_place;

use super::examined::{Contents, ExaminedSegments, subjects_with_contents};
use super::{Rules, erased_sql};
use crate::replica::filter::{Filter, KeyColumn};
use crate::replica::segment::Segment;
use crate::sql::{Tables, seq_condition};

const PAGE_SEGMENTS: usize = if cfg!(test) { 1 } else { 8 };

/// The table with the subjects of the current page.
const TABLE: &str = "retention_page";

/// By subject and entry, the rule under which a record is due.
pub(super) type DueCases = BTreeMap<String, BTreeMap<u64, String>>;

pub(super) struct DuePages<'d> {
    rules: &'d Rules,
    tables: &'d Tables,
    by: Micros,
    examined: ExaminedSegments,
    /// The segments that are still to be examined.
    pending: VecDeque<Arc<Segment>>,
    /// The subjects of earlier pages that have later records, each with its last.
    listed: HashMap<String, u64>,
    /// By segment, when the first of the unerased records that were seen in it is due.
    earliest: BTreeMap<u64, u64>,
}

impl<'d> DuePages<'d> {
    /// Starts the list of the records that are due by a time.
    pub(super) fn new(rules: &'d Rules, tables: &'d Tables, by: Micros) -> anyhow::Result<Self> {
        let snapshot = &tables.snapshot;
        let mut examined = block_in_place(|| ExaminedSegments::load(snapshot))?;
        let pending = block_in_place(|| examined.possibly_due(rules, snapshot, by))?;
        Ok(Self {
            rules,
            tables,
            by,
            examined,
            pending: pending.into(),
            listed: HashMap::new(),
            earliest: BTreeMap::new(),
        })
    }

    /// Returns the next page that is not empty. After the last, it stores what it has learned.
    pub(super) async fn next(&mut self) -> anyhow::Result<Option<DueCases>> {
        while !self.pending.is_empty() {
            let len = self.pending.len().min(PAGE_SEGMENTS);
            let parts: Vec<_> = self.pending.drain(..len).collect();

            let mut subjects = BTreeSet::new();
            for part in &parts {
                subjects.extend(block_in_place(|| subjects_with_contents(part))?);
            }
            subjects.retain(|subject| !self.listed.contains_key(subject));

            let end = parts.last().map_or(0, |last| last.seqs.end);
            let due = self.examine(&subjects, end).await?;
            self.listed.retain(|_, last| *last >= end);
            for part in &parts {
                let earliest = self.earliest.remove(&part.seqs.start);
                let contents = earliest.map_or(Contents::Erased, Contents::NotDueBefore);
                self.examined.set(part, contents);
            }

            if !due.is_empty() {
                return Ok(Some(due));
            }
        }

        self.examined.save(&self.tables.snapshot);
        Ok(None)
    }

    /// Returns the due records of some subjects, and notes when their others will be. The page's
    /// segments end before the entry `end`.
    async fn examine(&mut self, subjects: &BTreeSet<String>, end: u64) -> anyhow::Result<DueCases> {
        let mut due = DueCases::new();
        if subjects.is_empty() {
            return Ok(due);
        }

        let tables = self.tables;
        let names = subjects.iter().map(String::as_str);
        let filter = Filter::from_values(names.clone());
        let column: ArrayRef = Arc::new(StringViewArray::from_iter_values(names));
        tables.replace(TABLE, RecordBatch::try_from_iter([("subject", column)])?)?;

        let find = || {
            tables
                .snapshot
                .parts_with(KeyColumn::Subject, &filter, u64::MAX)
        };
        let parts = block_in_place(find)?;
        let sql = self.sql(&seq_condition(parts.iter().map(|part| part.seqs.clone())))?;
        let params = vec![("by".to_owned(), self.by.to_string())];

        let add = |[subject, seq, state, rule, until]: [Option<&str>; 5]| {
            let subject = subject.unwrap_or_default();
            let seq: u64 = seq.unwrap_or_default().parse()?;
            if seq >= end {
                let last = self.listed.entry(subject.to_owned()).or_default();
                *last = seq.max(*last);
            }
            if state == Some("erased") {
                return Ok(());
            }

            let part = parts.get(parts.partition_point(|part| part.seqs.end <= seq));
            let start = part.context("a record is in no segment")?.seqs.start;
            let seconds = until.map(str::parse::<u64>).transpose()?;
            let until = seconds.map_or(u64::MAX, |seconds| seconds.saturating_mul(1_000_000));
            let earliest = self.earliest.entry(start).or_insert(until);
            *earliest = until.min(*earliest);

            if let (Some("due"), Some(rule)) = (state, rule) {
                let records = due.entry(subject.to_owned()).or_default();
                records.insert(seq, rule.to_owned());
            }
            Ok(())
        };
        tables.each_row(&sql, params, add).await?;
        Ok(due)
    }

    /// Selects the page's records. `scope` holds for all entries of their cases.
    fn sql(&self, scope: &str) -> anyhow::Result<String> {
        let records = format!("{scope} AND subject IN (SELECT subject FROM {TABLE})");
        Ok(format!(
            "SELECT r.subject, r.seq,
               CASE WHEN e.content IS NOT NULL THEN 'erased'
                 WHEN r.until <= CAST($by AS TIMESTAMPTZ) THEN 'due' END AS state,
               r.rule, CAST(date_part('epoch', r.until) AS BIGINT) AS seconds
             FROM ({}) AS r LEFT JOIN ({}) AS e ON e.content = r.content",
            self.rules.periods_sql(&records, scope)?,
            erased_sql(scope)
        ))
    }
}
