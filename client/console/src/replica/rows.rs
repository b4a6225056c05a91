//! Entries as the rows of a table: a column for each member that questions are asked about.

use std::sync::{Arc, LazyLock};

use anyhow::Context as _;
use candor_client::RangeItem;
use candor_ledger::canonical::{Object, Value};
use candor_ledger::entry::{Body, Entry, Subject};
use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;
use candor_ledger::tree::{NodeHash, leaf_hash};
use datafusion::arrow::array::{
    ArrayRef, AsArray as _, BooleanArray, Float64Array, RecordBatch, StringArray,
    TimestampMicrosecondArray, UInt64Array,
};
use datafusion::arrow::datatypes::{DataType, Field, Schema, SchemaRef, TimeUnit, UInt64Type};

/// What a column holds, and where a record says it.
#[derive(Clone, Copy)]
enum Column {
    Fraction(&'static str),
    Text(&'static str),
    Time(&'static str),
    Truth(&'static str),
    Whole(&'static str),
}

/// Members of records, by the names of their columns.
const MEMBERS: [(&str, Column); 41] = [
    ("action", Column::Text("action")),
    ("agent", Column::Text("agent")),
    ("approver", Column::Text("approver")),
    ("category", Column::Text("category")),
    ("confidence", Column::Fraction("confidence")),
    ("consequence", Column::Text("consequence")),
    ("cost", Column::Fraction("cost")),
    ("cost_saved", Column::Fraction("cost_saved")),
    ("environment", Column::Text("environment")),
    ("error_type", Column::Text("error_type")),
    ("event", Column::Text("event")),
    ("first_chunk_ms", Column::Fraction("first_chunk_ms")),
    ("latency_ms", Column::Fraction("latency_ms")),
    ("model", Column::Text("model")),
    ("model_version", Column::Text("model_version")),
    ("occurred", Column::Time("occurred")),
    ("operation", Column::Text("operation")),
    ("overridden", Column::Truth("override")),
    ("parent_span_id", Column::Text("parent_span_id")),
    ("person", Column::Text("person")),
    ("policy", Column::Text("policy")),
    ("prediction", Column::Text("prediction")),
    ("provider", Column::Text("provider")),
    ("purpose", Column::Text("purpose")),
    ("reason_code", Column::Text("reason_code")),
    ("review_required", Column::Truth("review_required")),
    ("reviewed", Column::Truth("reviewed")),
    ("reviewer", Column::Text("reviewer")),
    ("risk", Column::Text("risk")),
    ("served_from", Column::Text("served_from")),
    ("source", Column::Text("source")),
    ("source_seq", Column::Whole("source_seq")),
    ("span_id", Column::Text("span_id")),
    ("status", Column::Text("status")),
    ("tokens_input", Column::Whole("tokens.input")),
    ("tokens_output", Column::Whole("tokens.output")),
    ("tokens_saved", Column::Whole("tokens_saved.output")),
    ("tokens_saved_input", Column::Whole("tokens_saved.input")),
    ("tool", Column::Text("tool")),
    ("trace_id", Column::Text("trace_id")),
    ("workflow", Column::Text("workflow")),
];

static SCHEMA: LazyLock<SchemaRef> = LazyLock::new(|| {
    let time = || DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into()));
    let own = [
        ("seq", DataType::UInt64),
        ("time", time()),
        ("op", DataType::Utf8),
        ("tenant", DataType::Utf8),
        ("actor", DataType::Utf8),
        ("subject", DataType::Utf8),
        ("decision", DataType::Utf8),
        ("kind", DataType::Utf8),
        ("line", DataType::Utf8),
        ("hidden", DataType::Utf8),
        ("content", DataType::Utf8),
    ];
    let members = MEMBERS.iter().map(|(name, column)| {
        let kind = match column {
            Column::Fraction(_) => DataType::Float64,
            Column::Text(_) => DataType::Utf8,
            Column::Time(_) => time(),
            Column::Truth(_) => DataType::Boolean,
            Column::Whole(_) => DataType::UInt64,
        };
        (*name, kind)
    });
    let fields = own.into_iter().chain(members);
    let fields: Vec<Field> = fields
        .map(|(name, kind)| Field::new(name, kind, name != "seq"))
        .collect();
    Arc::new(Schema::new(fields))
});

/// The columns of each table.
pub(crate) fn schema() -> SchemaRef {
    Arc::clone(&SCHEMA)
}

/// An entry that this principal may read, with its bytes, or the hash of one that it may not.
pub(crate) enum Row {
    Shown(Box<Entry>, String),
    Hidden(NodeHash),
}

impl Row {
    pub(crate) fn of(item: &RangeItem) -> anyhow::Result<Self> {
        Ok(match item {
            RangeItem::Hidden(hash) => Self::Hidden(*hash),
            RangeItem::Entry(line) => {
                let text = std::str::from_utf8(line).context("an entry is text")?;
                Self::shown(text.to_owned())?
            }
        })
    }

    pub(crate) fn shown(line: String) -> anyhow::Result<Self> {
        Ok(Self::Shown(Box::new(Entry::parse(line.as_bytes())?), line))
    }

    /// In the ledger's tree.
    pub(crate) fn leaf(&self) -> NodeHash {
        match self {
            Self::Shown(_, line) => leaf_hash(line.as_bytes()),
            Self::Hidden(hash) => *hash,
        }
    }

    fn entry(&self) -> Option<&Entry> {
        match self {
            Self::Shown(entry, _) => Some(entry),
            Self::Hidden(_) => None,
        }
    }

    /// What the entry says of it outside a record: one about a model need not name it again.
    fn named(&self, path: &str) -> Option<String> {
        let entry = self.entry()?;
        match (&entry.subject, &entry.body, path) {
            (Subject::Model(model), _, "model") => Some(model.name.clone()),
            (Subject::Model(model), _, "model_version") => Some(model.version.clone()),
            (_, Body::Erase(erase), "approver") => Some(erase.approver.clone()),
            (_, Body::Erase(erase), "reason_code") => Some(erase.reason.clone()),
            _ => None,
        }
    }

    fn member(&self, path: &str) -> Option<&Value> {
        let Body::RecordAdd(record) = &self.entry()?.body else {
            return None;
        };
        let mut parts = path.split('.');
        let first = record.record.get(parts.next()?)?;
        parts.try_fold(first, |value, part| {
            value.as_object().and_then(|object| object.get(part))
        })
    }
}

/// The first row of a tenant.
pub(crate) fn first_of(batch: &RecordBatch, tenant: &str) -> Option<Seq> {
    let tenants = batch.column_by_name("tenant")?.as_string_opt::<i32>()?;
    let seqs = batch
        .column_by_name("seq")?
        .as_primitive_opt::<UInt64Type>()?;
    let at = tenants.iter().position(|own| own == Some(tenant))?;
    Some(Seq(seqs.value(at)))
}

/// The rows from an entry on, as a table.
pub(crate) fn table(first: Seq, rows: &[Row]) -> anyhow::Result<RecordBatch> {
    let text = |of: &dyn Fn(&Row) -> Option<String>| -> ArrayRef {
        Arc::new(rows.iter().map(of).collect::<StringArray>())
    };
    let shown = |of: &dyn Fn(&Entry) -> Option<String>| text(&|row: &Row| row.entry().and_then(of));
    let seqs = (first.0..).take(rows.len());
    let mut columns: Vec<ArrayRef> = vec![
        Arc::new(UInt64Array::from_iter_values(seqs)),
        times(rows.iter().map(|row| row.entry().map(|entry| entry.time))),
        shown(&|entry| Some(entry.body.op().as_str().to_owned())),
        shown(&|entry| Some(entry.tenant.clone())),
        shown(&|entry| Some(entry.actor.clone())),
        shown(&|entry| Some(entry.subject.to_string())),
        shown(&decision),
        shown(&|entry| match &entry.body {
            Body::RecordAdd(record) => Some(record.kind.clone()),
            _ => None,
        }),
        text(&|row| match row {
            Row::Shown(_, line) => Some(line.clone()),
            Row::Hidden(_) => None,
        }),
        text(&|row| match row {
            Row::Shown(..) => None,
            Row::Hidden(hash) => Some(hex::encode(hash.0)),
        }),
        shown(&content),
    ];
    for (_, column) in MEMBERS {
        columns.push(match column {
            Column::Text(path) => {
                text(&|row| row.member(path).and_then(words).or_else(|| row.named(path)))
            }
            Column::Fraction(path) => {
                let read = |row: &Row| words(row.member(path)?)?.parse().ok();
                Arc::new(rows.iter().map(read).collect::<Float64Array>())
            }
            Column::Whole(path) => {
                let read = |row: &Row| words(row.member(path)?)?.parse().ok();
                Arc::new(rows.iter().map(read).collect::<UInt64Array>())
            }
            Column::Truth(path) => {
                let read = |row: &Row| match row.member(path)? {
                    Value::Bool(truth) => Some(*truth),
                    _ => None,
                };
                Arc::new(rows.iter().map(read).collect::<BooleanArray>())
            }
            Column::Time(path) => times(rows.iter().map(|row| {
                let text = row.member(path)?.as_str()?;
                Micros::parse_typed(text).ok()
            })),
        });
    }
    Ok(RecordBatch::try_new(schema(), columns)?)
}

fn times(times: impl Iterator<Item = Option<Micros>>) -> ArrayRef {
    let times = times.map(|time| time.and_then(|time| i64::try_from(time.0).ok()));
    Arc::new(
        times
            .collect::<TimestampMicrosecondArray>()
            .with_timezone("UTC"),
    )
}

/// The decision that an entry is about, or that a result was set for.
fn decision(entry: &Entry) -> Option<String> {
    match (&entry.subject, &entry.body) {
        (Subject::Decision(id), _) => Some(id.clone()),
        (_, Body::Write(write)) => write.told.decision.clone(),
        _ => None,
    }
}

/// The digest that tells whether a record's contents are still there: that of the key which opens them. The entry that
/// erases has the same.
fn content(entry: &Entry) -> Option<String> {
    let digest = match &entry.body {
        Body::Erase(erase) => erase.digest,
        Body::RecordAdd(record) => {
            let contents = &record.content;
            contents.get("key").or(contents.values().next())?.digest
        }
        _ => return None,
    };
    Some(hex::encode(digest))
}

/// As text; of an object, such as a policy, its `id`.
fn words(value: &Value) -> Option<String> {
    let id = |object: &Object| object.get("id").and_then(words);
    match value {
        Value::Str(text) => Some(text.clone()),
        Value::Int(number) => Some(number.to_string()),
        Value::Bool(truth) => Some(truth.to_string()),
        Value::Object(object) => id(object),
        _ => None,
    }
}
