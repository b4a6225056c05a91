//! Converts ledger entries to Arrow rows, with a column for each commonly queried field.

use std::sync::{Arc, LazyLock};

use anyhow::{Context as _, bail};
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
use datafusion::arrow::datatypes::{DataType, Field, Schema, SchemaRef, TimeUnit};

/// A column's type, and the dotted path of its field in a record.
#[derive(Clone, Copy)]
enum FieldColumn {
    Float(&'static str),
    Text(&'static str),
    Time(&'static str),
    Boolean(&'static str),
    Integer(&'static str),
}

/// The columns taken from a record's fields: name, source and description.
const FIELD_COLUMNS: [(&str, FieldColumn, &str); 41] = [
    (
        "action",
        FieldColumn::Text("action"),
        "The action of a review (`confirm`, `use`, `not_use`, `override`, `reverse`, `stop`), a hold (`set`, `lift`) or an outcome.",
    ),
    (
        "agent",
        FieldColumn::Text("agent"),
        "The agent's name or ID.",
    ),
    (
        "approver",
        FieldColumn::Text("approver"),
        "The approver of a hold, a removal or an erasure.",
    ),
    (
        "category",
        FieldColumn::Text("category"),
        "The decision's category.",
    ),
    (
        "confidence",
        FieldColumn::Float("confidence"),
        "The model's confidence, from 0 to 1.",
    ),
    (
        "consequence",
        FieldColumn::Text("consequence"),
        "The decision's impact: `informational`, `material` or `significant`.",
    ),
    ("cost", FieldColumn::Float("cost"), "The cost of the call."),
    (
        "cost_saved",
        FieldColumn::Float("cost_saved"),
        "The cost that a cache hit avoided.",
    ),
    (
        "environment",
        FieldColumn::Text("environment"),
        "The deployment environment.",
    ),
    (
        "error_type",
        FieldColumn::Text("error_type"),
        "The class of error, if the call failed.",
    ),
    (
        "event",
        FieldColumn::Text("event"),
        "The model lifecycle event, such as `deployment_approved`.",
    ),
    (
        "first_chunk_ms",
        FieldColumn::Float("first_chunk_ms"),
        "The time to the first streamed chunk, in milliseconds.",
    ),
    (
        "latency_ms",
        FieldColumn::Float("latency_ms"),
        "The duration, in milliseconds.",
    ),
    (
        "model",
        FieldColumn::Text("model"),
        "The model's name, from the record or from a model subject.",
    ),
    (
        "model_version",
        FieldColumn::Text("model_version"),
        "The model's version, from the record or from a model subject.",
    ),
    (
        "occurred",
        FieldColumn::Time("occurred"),
        "The time of the event according to the caller. Pages and reports go by `LEAST(occurred, time)`.",
    ),
    (
        "operation",
        FieldColumn::Text("operation"),
        "The type of call, such as `chat`.",
    ),
    (
        "overridden",
        FieldColumn::Boolean("override"),
        "Whether the decision itself states an override. `case_reviews` has all overrides.",
    ),
    (
        "parent_span_id",
        FieldColumn::Text("parent_span_id"),
        "The ID of the parent span in the trace.",
    ),
    (
        "person",
        FieldColumn::Text("person"),
        "The pseudonym of the first person concerned. `concerns(line, pseudonyms)` also finds the others.",
    ),
    (
        "policy",
        FieldColumn::Text("policy"),
        "The ID of the policy that applied.",
    ),
    (
        "prediction",
        FieldColumn::Text("prediction"),
        "The result of a decision, or its replacement in a review.",
    ),
    (
        "provider",
        FieldColumn::Text("provider"),
        "The provider that served the call.",
    ),
    (
        "purpose",
        FieldColumn::Text("purpose"),
        "The purpose stated by the caller.",
    ),
    (
        "reason_code",
        FieldColumn::Text("reason_code"),
        "The reason for a hold, a review or an erasure.",
    ),
    (
        "review_required",
        FieldColumn::Boolean("review_required"),
        "Whether the application requested a review. `required_reviews` also has those of mandates.",
    ),
    (
        "reviewed",
        FieldColumn::Boolean("reviewed"),
        "Whether the decision had been reviewed when it was recorded.",
    ),
    (
        "reviewer",
        FieldColumn::Text("reviewer"),
        "The reviewer's name.",
    ),
    (
        "risk",
        FieldColumn::Text("risk"),
        "The risk level: `low`, `medium`, `high` or `critical`.",
    ),
    (
        "served_from",
        FieldColumn::Text("served_from"),
        "The origin of the response: `fresh`, `exact` or `semantic`. The gateway sets it only for cache hits.",
    ),
    (
        "source",
        FieldColumn::Text("source"),
        "The gateway or other system that sent the record.",
    ),
    (
        "source_seq",
        FieldColumn::Integer("source_seq"),
        "The record's sequence number at its `source`, a gateway or a buffered SDK, from 1.",
    ),
    (
        "span_id",
        FieldColumn::Text("span_id"),
        "The ID of the span in the trace.",
    ),
    (
        "status",
        FieldColumn::Text("status"),
        "The result: `ok`, `error`, `timeout`, `incomplete` or `refused`.",
    ),
    (
        "tokens_input",
        FieldColumn::Integer("tokens.input"),
        "The number of input tokens.",
    ),
    (
        "tokens_output",
        FieldColumn::Integer("tokens.output"),
        "The number of output tokens.",
    ),
    (
        "tokens_saved",
        FieldColumn::Integer("tokens_saved.output"),
        "The output tokens that a cache hit avoided.",
    ),
    (
        "tokens_saved_input",
        FieldColumn::Integer("tokens_saved.input"),
        "The input tokens that a cache hit avoided.",
    ),
    ("tool", FieldColumn::Text("tool"), "The tool's name."),
    (
        "trace_id",
        FieldColumn::Text("trace_id"),
        "The ID of the trace.",
    ),
    (
        "workflow",
        FieldColumn::Text("workflow"),
        "The workflow. The gateway records the name of the route.",
    ),
];

static SCHEMA: LazyLock<SchemaRef> = LazyLock::new(|| {
    let fields = columns().map(|(name, data_type, _)| Field::new(name, data_type, name != "seq"));
    Arc::new(Schema::new(fields.collect::<Vec<_>>()))
});

/// Returns the name, type and description of every column, in schema order.
pub(crate) fn columns() -> impl Iterator<Item = (&'static str, DataType, &'static str)> {
    let time = || DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into()));
    let text = |name, description| (name, DataType::Utf8, description);
    let entry_columns = [
        (
            "seq",
            DataType::UInt64,
            "The entry's sequence number, from 0.",
        ),
        (
            "time",
            time(),
            "The time at which the ledger recorded the entry.",
        ),
        text(
            "op",
            "The operation, such as `record.add` or `cache.write`.",
        ),
        text("tenant", "The tenant. Empty for the log's own entries."),
        text("actor", "The authenticated caller."),
        text("subject", "The subject, such as `decision:loan-17`."),
        text(
            "decision",
            "The decision ID that the entry or cached result belongs to.",
        ),
        text(
            "kind",
            "The record's kind. Null if the entry is not a record.",
        ),
        text("line", "The complete entry, as canonical JSON."),
        text(
            "hidden",
            "The leaf hash of an entry that the token may not read. Such a row has only this column and `seq`.",
        ),
        text(
            "content",
            "The digest that identifies a record's contents, or the digest that an erasure removed.",
        ),
    ];

    let field_columns = FIELD_COLUMNS
        .into_iter()
        .map(move |(name, column, description)| {
            let data_type = match column {
                FieldColumn::Float(_) => DataType::Float64,
                FieldColumn::Text(_) => DataType::Utf8,
                FieldColumn::Time(_) => time(),
                FieldColumn::Boolean(_) => DataType::Boolean,
                FieldColumn::Integer(_) => DataType::UInt64,
            };
            (name, data_type, description)
        });
    entry_columns.into_iter().chain(field_columns)
}

/// Returns the schema that all tables share.
pub(crate) fn schema() -> SchemaRef {
    Arc::clone(&SCHEMA)
}

/// An entry with its canonical line, or only the leaf hash if the token may not read the entry.
pub(crate) enum EntryRow {
    Disclosed(Box<Entry>, String),
    Hidden(NodeHash),
}

impl EntryRow {
    pub(crate) fn from_item(item: &RangeItem) -> anyhow::Result<Self> {
        Ok(match item {
            RangeItem::Hidden(hash) => Self::Hidden(*hash),
            RangeItem::Entry(line) => {
                let text = std::str::from_utf8(line).context("an entry is not valid UTF-8")?;
                Self::disclosed(text.to_owned())?
            }
        })
    }

    pub(crate) fn disclosed(line: String) -> anyhow::Result<Self> {
        Ok(Self::Disclosed(
            Box::new(Entry::parse(line.as_bytes())?),
            line,
        ))
    }

    fn entry(&self) -> Option<&Entry> {
        match self {
            Self::Disclosed(entry, _) => Some(entry),
            Self::Hidden(_) => None,
        }
    }

    /// Returns a column's value from outside the record: from a model subject, or from an erasure.
    fn implied_field(&self, path: &str) -> Option<String> {
        let entry = self.entry()?;
        match (&entry.subject, &entry.body, path) {
            (Subject::Model(model), _, "model") => Some(model.name.clone()),
            (Subject::Model(model), _, "model_version") => Some(model.version.clone()),
            (_, Body::Erase(erase), "approver") => Some(erase.approver.clone()),
            (_, Body::Erase(erase), "reason_code") => Some(erase.reason.clone()),
            _ => None,
        }
    }

    fn field(&self, path: &str) -> Option<&Value> {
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

/// An entry as a segment has it, not parsed.
#[derive(Clone, Copy)]
pub(super) enum RawEntry<'b> {
    Line(&'b str),
    Hidden(NodeHash),
}

impl RawEntry<'_> {
    pub(super) fn parse(&self) -> anyhow::Result<EntryRow> {
        match *self {
            Self::Line(line) => EntryRow::disclosed(line.to_owned()),
            Self::Hidden(hash) => Ok(EntryRow::Hidden(hash)),
        }
    }

    pub(super) fn leaf(&self) -> NodeHash {
        match *self {
            Self::Line(line) => leaf_hash(line.as_bytes()),
            Self::Hidden(hash) => hash,
        }
    }
}

pub(super) fn raw_entries(batch: &RecordBatch) -> anyhow::Result<Vec<RawEntry<'_>>> {
    let column = |name: &str| batch.column_by_name(name)?.as_string_opt::<i32>();
    let (lines, hidden) = column("line")
        .zip(column("hidden"))
        .context("the `line` or `hidden` column is missing")?;

    let rows = lines
        .iter()
        .zip(hidden.iter())
        .map(|(line, hidden)| match (line, hidden) {
            (Some(line), _) => Ok(RawEntry::Line(line)),
            (None, Some(hidden)) => Ok(RawEntry::Hidden(NodeHash(hex::decode_to_array(hidden)?))),
            (None, None) => bail!("a row has neither an entry nor a hash"),
        });
    rows.collect()
}

/// Builds a batch from consecutive rows that start at entry `first`.
pub(crate) fn table(first: Seq, rows: &[EntryRow]) -> anyhow::Result<RecordBatch> {
    let text = |value: &dyn Fn(&EntryRow) -> Option<String>| -> ArrayRef {
        Arc::new(rows.iter().map(value).collect::<StringArray>())
    };
    let disclosed = |value: &dyn Fn(&Entry) -> Option<String>| {
        text(&|row: &EntryRow| row.entry().and_then(value))
    };

    let seqs = (first.0..).take(rows.len());
    let mut columns: Vec<ArrayRef> = vec![
        Arc::new(UInt64Array::from_iter_values(seqs)),
        times(rows.iter().map(|row| row.entry().map(|entry| entry.time))),
        disclosed(&|entry| Some(entry.body.op().as_str().to_owned())),
        disclosed(&|entry| Some(entry.tenant.clone())),
        disclosed(&|entry| Some(entry.actor.clone())),
        disclosed(&|entry| Some(entry.subject.to_string())),
        disclosed(&decision),
        disclosed(&|entry| match &entry.body {
            Body::RecordAdd(record) => Some(record.kind.clone()),
            _ => None,
        }),
        text(&|row| match row {
            EntryRow::Disclosed(_, line) => Some(line.clone()),
            EntryRow::Hidden(_) => None,
        }),
        text(&|row| match row {
            EntryRow::Disclosed(..) => None,
            EntryRow::Hidden(hash) => Some(hex::encode(hash.0)),
        }),
        disclosed(&content),
    ];

    for (_, column, _) in FIELD_COLUMNS {
        columns.push(match column {
            FieldColumn::Text(path) => text(&|row| {
                row.field(path)
                    .and_then(as_text)
                    .or_else(|| row.implied_field(path))
            }),
            FieldColumn::Float(path) => {
                let read = |row: &EntryRow| as_text(row.field(path)?)?.parse().ok();
                Arc::new(rows.iter().map(read).collect::<Float64Array>())
            }
            FieldColumn::Integer(path) => {
                let read = |row: &EntryRow| as_text(row.field(path)?)?.parse().ok();
                Arc::new(rows.iter().map(read).collect::<UInt64Array>())
            }
            FieldColumn::Boolean(path) => {
                let read = |row: &EntryRow| match row.field(path)? {
                    Value::Bool(flag) => Some(*flag),
                    _ => None,
                };
                Arc::new(rows.iter().map(read).collect::<BooleanArray>())
            }
            FieldColumn::Time(path) => times(rows.iter().map(|row| {
                let text = row.field(path)?.as_str()?;
                Micros::parse_typed(text).ok()
            })),
        });
    }
    Ok(RecordBatch::try_new(schema(), columns)?)
}

pub(crate) fn times(times: impl Iterator<Item = Option<Micros>>) -> ArrayRef {
    let times = times.map(|time| time.and_then(|time| i64::try_from(time.0).ok()));
    Arc::new(
        times
            .collect::<TimestampMicrosecondArray>()
            .with_timezone("UTC"),
    )
}

/// Returns the decision that an entry is about, or that a cached result was stored for.
fn decision(entry: &Entry) -> Option<String> {
    match (&entry.subject, &entry.body) {
        (Subject::Decision(id), _) => Some(id.clone()),
        (_, Body::Write(write)) => write.told.decision.clone(),
        _ => None,
    }
}

/// Returns the digest that identifies a record's contents, which is that of their encryption key.
/// The entry that erases them has the same digest.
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

/// Returns a scalar as text. For an object, such as a policy, returns its `id`.
pub(crate) fn as_text(value: &Value) -> Option<String> {
    let id = |object: &Object| object.get("id").and_then(as_text);
    match value {
        Value::Str(text) => Some(text.clone()),
        Value::Int(number) => Some(number.to_string()),
        Value::Bool(flag) => Some(flag.to_string()),
        Value::Object(object) => id(object),
        _ => None,
    }
}
