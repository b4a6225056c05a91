//! The columns and rows of the published tables.
//!
//! They have only types that every engine reads alike: signed integers, and times in UTC without a
//! time zone.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::repeat_n;
use std::ops::Range;
use std::sync::Arc;

use candor_ledger::entry::{Entry, tenant};
use candor_ledger::time::Micros;
use candor_records::judge::mandate::{Question, Rating};
use candor_records::record::view::Record;
use candor_records::value::label::Label;
use datafusion::arrow::array::{
    ArrayRef, AsArray as _, BooleanArray, Int64Array, RecordBatch, StringArray,
    TimestampMicrosecondArray, new_empty_array,
};
use datafusion::arrow::datatypes::{DataType, SchemaRef, TimestampMicrosecondType, UInt64Type};
use parquet::arrow::ArrowWriter;
use parquet::basic::{Compression, ZstdLevel};
use parquet::file::properties::WriterProperties;

use crate::governance::{RequiredReview, ResultChange, StoredReview, UnapprovedUse, VerdictChange};
use crate::replica::{Snapshot, rows};

/// Engines divide their work, and skip rows, by row group.
const ROW_GROUP_ROWS: usize = 1 << 16;

const ZSTD_LEVEL: i32 = 3;

/// A directory of files with the same columns.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(crate) enum Table {
    Entries,
    /// The entries that are not merged yet.
    Recent,
    /// The retracted records, and the copies.
    Marks,
    /// The answers about cases. Those count whose `change` does not add up to zero.
    Verdicts,
    /// In this table and the next two, the row of the last `block` counts for each `seq`.
    Reviews,
    RequiredReviews,
    UnapprovedUses,
}

/// Encodes one file.
pub(super) struct FileWriter {
    parquet: ArrowWriter<Vec<u8>>,
    /// The values of `origin`, `tenant` and `file`.
    labels: [String; 3],
}

/// What the entries of a block change in their cases. `None` removes a result.
#[derive(Default)]
pub(super) struct CaseChanges {
    verdicts: Vec<VerdictChange>,
    reviews: BTreeMap<u64, Option<StoredReview>>,
    required: BTreeMap<u64, Option<RequiredReview>>,
    unapproved: BTreeMap<u64, Option<UnapprovedUse>>,
}

impl Table {
    pub(crate) const ALL: [Self; 7] = [
        Self::Entries,
        Self::Recent,
        Self::Marks,
        Self::Verdicts,
        Self::Reviews,
        Self::RequiredReviews,
        Self::UnapprovedUses,
    ];

    /// The tables that come from judging the cases.
    pub(super) const OF_CASES: [Self; 4] = [
        Self::Verdicts,
        Self::Reviews,
        Self::RequiredReviews,
        Self::UnapprovedUses,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Entries => "entries",
            Self::Recent => "recent",
            Self::Marks => "marks",
            Self::Verdicts => "verdicts",
            Self::Reviews => "case_reviews",
            Self::RequiredReviews => "required_reviews",
            Self::UnapprovedUses => "unapproved_uses",
        }
    }

    pub(crate) fn schema(self) -> anyhow::Result<SchemaRef> {
        let rows = match self {
            Self::Entries | Self::Recent => entries(&|_, data_type| new_empty_array(data_type)),
            Self::Marks => marks(&[], &[]),
            _ => CaseChanges::default().rows(self, 0),
        };
        Ok(with_labels(&rows?, &Default::default())?.schema())
    }
}

impl FileWriter {
    /// Starts a file whose rows have these values of `origin`, `tenant` and `file`.
    pub(super) fn new(table: Table, labels: [&str; 3]) -> anyhow::Result<Self> {
        let properties = WriterProperties::builder()
            .set_compression(Compression::ZSTD(ZstdLevel::try_new(ZSTD_LEVEL)?))
            .build();
        Ok(Self {
            parquet: ArrowWriter::try_new(Vec::new(), table.schema()?, Some(properties))?,
            labels: labels.map(str::to_owned),
        })
    }

    pub(super) fn write(&mut self, rows: &RecordBatch) -> anyhow::Result<()> {
        self.parquet.write(&with_labels(rows, &self.labels)?)?;
        if self.parquet.in_progress_rows() >= ROW_GROUP_ROWS {
            self.parquet.flush()?;
        }
        Ok(())
    }

    pub(super) fn finish(self) -> anyhow::Result<Vec<u8>> {
        Ok(self.parquet.into_inner()?)
    }

    /// Returns the file with the tenant's entries in a range. One segment is in memory at a time.
    pub(super) fn with_entries(
        mut self,
        snapshot: &Snapshot,
        seqs: &Range<u64>,
    ) -> anyhow::Result<Vec<u8>> {
        let names: Vec<_> = rows::columns().map(|(name, ..)| name).collect();
        for part in snapshot.parts() {
            if part.seqs.start < seqs.end && seqs.start < part.seqs.end {
                let own = part.read_with_retracted(&names)?;
                let position = |bound| own.seqs().partition_point(|seq| *seq < bound);
                let offset = position(seqs.start);
                let len = position(seqs.end) - offset;
                self.write(&entries(&|name, _| own.column(name).slice(offset, len))?)?;
            }
        }
        self.finish()
    }
}

/// Converts the replica's columns, and adds those that stand in for the console's SQL functions.
fn entries(column: &dyn Fn(&str, &DataType) -> ArrayRef) -> anyhow::Result<RecordBatch> {
    let mut columns = Vec::new();
    for (name, data_type, _) in rows::columns() {
        // The tenant is a label, and its own entries are never hidden.
        if !matches!(name, "hidden" | "tenant") {
            columns.push((name, portable(column(name, &data_type))));
        }
    }

    let lines = column("line", &DataType::Utf8);
    let lines = lines.as_string::<i32>().iter();
    columns.push(("persons", texts(lines.map(|line| persons(line?)))));

    let predictions = column("prediction", &DataType::Utf8);
    let labels = predictions
        .as_string::<i32>()
        .iter()
        .map(|prediction| Some(Label::new(prediction?).key().into_owned()));
    columns.push(("prediction_label", texts(labels)));
    batch(columns)
}

/// Returns the pseudonyms of all persons of a record, separated by spaces, which no name contains.
fn persons(line: &str) -> Option<String> {
    // Searching is much faster than parsing.
    if !line.contains("person") {
        return None;
    }

    let entry = Entry::parse(line.as_bytes()).ok()?;
    let persons: Vec<_> = tenant::persons_of(&Record::of(&entry)?.body.record).collect();
    (!persons.is_empty()).then(|| persons.join(" "))
}

/// Both lists are in order.
pub(super) fn marks(retracted: &[u64], copies: &[u64]) -> anyhow::Result<RecordBatch> {
    let seqs: BTreeSet<_> = retracted.iter().chain(copies).copied().collect();
    let is_in = |list: &[u64]| flags(seqs.iter().map(|seq| Some(list.binary_search(seq).is_ok())));
    batch(vec![
        ("seq", integers(seqs.iter().copied().map(Some))),
        ("is_retracted", is_in(retracted)),
        ("is_copy", is_in(copies)),
    ])
}

impl CaseChanges {
    /// Adds the changes of the next segment.
    pub(super) fn extend(&mut self, (verdicts, results): (Vec<VerdictChange>, Vec<ResultChange>)) {
        self.verdicts.extend(verdicts);
        for change in results {
            match change {
                ResultChange::Review(seq, row) => {
                    self.reviews.insert(seq, row);
                }
                ResultChange::Required(seq, row) => {
                    self.required.insert(seq, row);
                }
                ResultChange::Unapproved(seq, row) => {
                    self.unapproved.insert(seq, row);
                }
                ResultChange::Truth(..) | ResultChange::Word(..) => {}
            }
        }
    }

    /// Returns the rows of one of [`Table::OF_CASES`].
    pub(super) fn rows(&self, table: Table, block: u64) -> anyhow::Result<RecordBatch> {
        batch(match table {
            Table::Reviews => self.review_columns(block),
            Table::RequiredReviews => self.required_columns(block),
            Table::UnapprovedUses => self.unapproved_columns(block),
            _ => self.verdict_columns(),
        })
    }

    fn verdict_columns(&self) -> Vec<(&'static str, ArrayRef)> {
        let rows = || self.verdicts.iter();
        let changes: Int64Array = rows().map(|row| Some(row.change())).collect();
        let mut columns: Vec<(_, ArrayRef)> = vec![
            ("seq", integers(rows().map(|row| Some(row.record())))),
            (
                "last_entry",
                integers(rows().map(|row| Some(row.last_entry()))),
            ),
            ("change", Arc::new(changes)),
            ("since", times(rows().map(|row| Some(row.since())))),
            ("until", times(rows().map(|row| Some(row.until())))),
        ];
        for (name, question) in questions() {
            let answers = rows().map(|row| row.answer(question).map(Rating::name));
            columns.push((name, texts(answers)));
        }
        columns
    }

    fn review_columns(&self, block: u64) -> Vec<(&'static str, ArrayRef)> {
        let rows = || self.reviews.values().map(Option::as_ref);
        let mut columns = key_columns(&self.reviews, block);
        columns.extend([
            ("occurred", times(rows().map(|row| Some(row?.occurred)))),
            (
                "decision_seq",
                integers(rows().map(|row| row?.decision_seq)),
            ),
            ("action", texts(rows().map(|row| row?.action.as_deref()))),
            ("before", texts(rows().map(|row| row?.before.as_deref()))),
            ("after", texts(rows().map(|row| row?.after.as_deref()))),
            (
                "is_override",
                flags(rows().map(|row| Some(row?.is_override))),
            ),
            ("is_stated", flags(rows().map(|row| Some(row?.is_stated)))),
        ]);
        columns
    }

    fn required_columns(&self, block: u64) -> Vec<(&'static str, ArrayRef)> {
        let rows = || self.required.values().map(Option::as_ref);
        let self_reviewed = rows().map(|row| Some(row?.is_self_reviewed));
        let mut columns = key_columns(&self.required, block);
        columns.extend([
            ("occurred", times(rows().map(|row| Some(row?.occurred)))),
            ("due", times(rows().map(|row| row?.due))),
            ("is_waiting", flags(rows().map(|row| Some(row?.is_waiting)))),
            (
                "overdue_after",
                times(rows().map(|row| row?.overdue_after())),
            ),
            ("is_self_reviewed", flags(self_reviewed)),
        ]);
        columns
    }

    fn unapproved_columns(&self, block: u64) -> Vec<(&'static str, ArrayRef)> {
        let rows = || self.unapproved.values().map(Option::as_ref);
        let versions = rows().map(|row| row?.answering_version.as_deref());
        let mut columns = key_columns(&self.unapproved, block);
        columns.extend([
            ("is_stated", flags(rows().map(|row| Some(row?.is_stated)))),
            ("answering_version", texts(versions)),
        ]);
        columns
    }
}

/// Lists the columns with a case's answers. The question `None` is "Governed?".
pub(crate) fn questions() -> impl Iterator<Item = (&'static str, Option<Question>)> {
    let single = Question::ALL.map(|question| (question.name(), Some(question)));
    [("governed", None)].into_iter().chain(single)
}

fn key_columns<T>(rows: &BTreeMap<u64, Option<T>>, block: u64) -> Vec<(&'static str, ArrayRef)> {
    let removed = rows.values().map(|row| Some(row.is_none()));
    vec![
        ("seq", integers(rows.keys().copied().map(Some))),
        ("block", integers(repeat_n(Some(block), rows.len()))),
        ("is_removed", flags(removed)),
    ]
}

fn with_labels(rows: &RecordBatch, labels: &[String; 3]) -> anyhow::Result<RecordBatch> {
    let mut columns = Vec::new();
    for (name, value) in ["origin", "tenant", "file"].into_iter().zip(labels) {
        columns.push((name, texts(repeat_n(Some(value), rows.num_rows()))));
    }
    for (field, column) in rows.schema_ref().fields().iter().zip(rows.columns()) {
        columns.push((field.name().as_str(), Arc::clone(column)));
    }
    batch(columns)
}

fn batch(columns: Vec<(&str, ArrayRef)>) -> anyhow::Result<RecordBatch> {
    let columns = columns
        .into_iter()
        .map(|(name, column)| (name, column, true));
    Ok(RecordBatch::try_from_iter_with_nullable(columns)?)
}

fn portable(column: ArrayRef) -> ArrayRef {
    match column.data_type() {
        DataType::UInt64 => integers(column.as_primitive::<UInt64Type>().iter()),
        DataType::Timestamp(..) => {
            let times = column.as_primitive::<TimestampMicrosecondType>().clone();
            Arc::new(times.with_timezone_opt(None::<String>))
        }
        _ => column,
    }
}

/// A number that a record states can be too large. It must not look like a missing one.
fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

fn integers(values: impl Iterator<Item = Option<u64>>) -> ArrayRef {
    Arc::new(
        values
            .map(|value| value.map(signed))
            .collect::<Int64Array>(),
    )
}

fn times(values: impl Iterator<Item = Option<u64>>) -> ArrayRef {
    let values = values.map(|value| Some(signed(value?.min(Micros::MAX.0))));
    Arc::new(values.collect::<TimestampMicrosecondArray>())
}

fn texts<T: AsRef<str>>(values: impl Iterator<Item = Option<T>>) -> ArrayRef {
    Arc::new(values.collect::<StringArray>())
}

fn flags(values: impl Iterator<Item = Option<bool>>) -> ArrayRef {
    Arc::new(values.collect::<BooleanArray>())
}
