//! Recognises a call that is reported twice: by the proxy and by telemetry, or by nested spans.
//!
//! The proxy's record always stands, because it is an observation and telemetry is a statement.

use std::collections::{BTreeMap, VecDeque};

use candor_ledger::digest::sha3_256;
use candor_ledger::time::Micros;
use candor_records::names;
use candor_records::schema::{Field, FieldType, RecordKind, Text, field};
use parking_lot::Mutex;
use serde_json::{Map, Value, json};

use crate::journal::PendingRecord;

/// The number of keys to remember. A call has up to three.
const CAPACITY: usize = 100_000;

/// Shorter IDs, such as `call_0` and Ollama's `chatcmpl-17`, repeat.
const UNIQUE_ID_LEN_MIN: usize = 16;

/// The most by which the ends of two reports may differ if no ID links them, in microseconds.
const TOLERANCE_US: u64 = 1_000_000;

/// The same for two reports that name the same decision.
const SAME_DECISION_TOLERANCE_US: u64 = 5_000_000;

/// The end time under which a key is stored that identifies a call by itself.
const ANY_TIME: u64 = 0;

/// The recent reports of calls.
#[derive(Default)]
pub(crate) struct ReportIndex(Mutex<FirstReports>);

#[derive(Default)]
struct FirstReports {
    /// By key, and by the end of the call for a key that is not unique.
    firsts: BTreeMap<(Key, u64), FirstReport>,
    order: VecDeque<(Key, u64)>,
}

type Key = [u8; 32];

struct FirstReport {
    /// The span ID of the record that counts.
    span_id: String,
    /// The report that was matched by usage. Each proxied call explains only one.
    matched: Option<String>,
    /// The decision that a proxied call named.
    decision: Option<String>,
}

/// The kind and fields of a record.
struct Report<'r> {
    kind: &'r str,
    fields: &'r Map<String, Value>,
}

impl ReportIndex {
    /// Notes the records of a call that the gateway has observed.
    pub(crate) fn observe(&self, records: &[PendingRecord]) {
        for record in records {
            let fields = serde_json::from_str(&record.record).unwrap_or_default();
            let report = Report {
                kind: &record.kind,
                fields: &fields,
            };
            let Some(span_id) = report.text(field::SPAN_ID) else {
                continue;
            };

            let exact = [
                report.id_key(None),
                report.span_key("under", field::PARENT_SPAN_ID),
            ];
            let keys: Vec<_> = exact
                .into_iter()
                .flatten()
                .map(|key| (key, ANY_TIME))
                .chain(report.usage_key())
                .collect();

            let mut index = self.0.lock();
            for key in keys {
                index.insert(key, span_id, report.decision(&record.subject));
            }
        }
    }

    /// Returns the span ID of another record of the call that telemetry reports. Asking again gives
    /// the same answer, because senders retry.
    pub(crate) fn find_duplicate(
        &self,
        subject: &str,
        kind: &str,
        fields: &Map<String, Value>,
    ) -> Option<String> {
        let report = Report { kind, fields };
        let report_id = report
            .text(field::SPAN_ID)
            .or(report.text(field::SOURCE_ID))?;

        // The spans of an MCP client and its server are nested, as are those of a framework and a
        // client. A parent counts only for MCP: any other tool may well call itself.
        let is_mcp = report.text(field::OPERATION) == Some("tools/call");
        let parent_key = |relation| {
            if is_mcp {
                report.span_key(relation, field::PARENT_SPAN_ID)
            } else {
                None
            }
        };
        let in_trace = report
            .text(field::TRACE_ID)
            .and_then(|id| report.id_key(Some(id)));

        let lookup_keys = [
            report.id_key(None),
            in_trace,
            report.span_key("under", field::SPAN_ID),
            parent_key("is"),
        ];
        let keys_to_store = [
            in_trace,
            report.span_key("is", field::SPAN_ID),
            parent_key("under"),
        ];

        // A response with an ID of its own that the proxy has not seen is another call.
        let usage = if report.id_key(None).is_none() {
            report.usage_key()
        } else {
            None
        };

        let mut index = self.0.lock();
        let first = lookup_keys
            .into_iter()
            .flatten()
            .find_map(|key| index.firsts.get(&(key, ANY_TIME)))
            .map(|first| first.span_id.clone())
            .or_else(|| index.match_usage(usage?, report_id, report.decision(subject)));

        for key in keys_to_store.into_iter().flatten() {
            index.insert((key, ANY_TIME), first.as_deref().unwrap_or(report_id), None);
        }
        first.filter(|first| first != report_id)
    }
}

impl FirstReports {
    fn insert(&mut self, key: (Key, u64), span_id: &str, decision: Option<&str>) {
        self.firsts.entry(key).or_insert_with(|| {
            self.order.push_back(key);
            FirstReport {
                span_id: span_id.to_owned(),
                matched: None,
                decision: decision.map(str::to_owned),
            }
        });

        if self.order.len() > CAPACITY
            && let Some(oldest) = self.order.pop_front()
        {
            self.firsts.remove(&oldest);
        }
    }

    /// Takes the proxied call with the same usage that ended nearest in time.
    fn match_usage(
        &mut self,
        (key, end): (Key, u64),
        report_id: &str,
        decision: Option<&str>,
    ) -> Option<String> {
        let from = (key, end.saturating_sub(SAME_DECISION_TOLERANCE_US));
        let to = (key, end.saturating_add(SAME_DECISION_TOLERANCE_US));
        let candidates = self
            .firsts
            .range_mut(from..=to)
            .filter(|((_, time), first)| {
                let is_near = match first.decision.as_deref().zip(decision) {
                    Some((proxied, reported)) => proxied == reported,
                    None => time.abs_diff(end) <= TOLERANCE_US,
                };
                is_near && first.matched.as_deref().is_none_or(|id| id == report_id)
            });

        // A retry finds the call that it matched before.
        let (_, first) = candidates
            .min_by_key(|((_, time), first)| (first.matched.is_none(), time.abs_diff(end)))?;
        first.matched = Some(report_id.to_owned());
        Some(first.span_id.clone())
    }
}

impl Report<'_> {
    fn text(&self, field: Field<impl FieldType>) -> Option<&str> {
        self.fields.get(field.name())?.as_str()
    }

    /// Returns a name in its stored spelling, which the proxy's records have and spans do not.
    fn name(&self, field: Field<Text>) -> Option<String> {
        self.text(field).map(names::name)
    }

    /// Returns the subject, unless it is only the default for want of a decision ID.
    fn decision<'s>(&self, subject: &'s str) -> Option<&'s str> {
        if self.text(field::TRACE_ID) == Some(subject) {
            None
        } else {
            Some(subject)
        }
    }

    /// Returns a key that only calls of the same model or tool can share.
    fn key(&self, parts: &Value) -> Option<Key> {
        let name = match RecordKind::parse(self.kind)? {
            RecordKind::Inference => self.name(field::MODEL)?,
            RecordKind::Tool => self.name(field::TOOL)?,
            _ => return None,
        };
        Some(sha3_256(
            json!([self.kind, name, parts]).to_string().as_bytes(),
        ))
    }

    /// The ID of the response or tool call. Telemetry offers it only within its trace, because a
    /// cache elsewhere may repeat it.
    fn id_key(&self, trace_id: Option<&str>) -> Option<Key> {
        let id = self
            .text(field::RESPONSE_ID)
            .or(self.text(field::CALL_ID))?;
        if id.len() < UNIQUE_ID_LEN_MIN {
            return None;
        }

        let parts = json!([self.kind, self.name(field::TOOL), id, trace_id]);
        Some(sha3_256(parts.to_string().as_bytes()))
    }

    /// The key of a call that `is`, or is nested `under`, the span that `field` names.
    fn span_key(&self, relation: &str, field: Field<Text>) -> Option<Key> {
        self.key(&json!([
            relation,
            self.text(field::TRACE_ID)?,
            self.text(field)?
        ]))
    }

    /// The token counts and the end of a call, for embeddings and other reports without an ID.
    fn usage_key(&self) -> Option<(Key, u64)> {
        let tokens = self
            .fields
            .get(field::TOKENS.name())
            .or(self.fields.get(field::TOKENS_SAVED.name()))?;
        let output = tokens.get("output").and_then(Value::as_u64).unwrap_or(0);
        let start = Micros::parse(self.text(field::OCCURRED)?).ok()?;
        let latency_ms = self
            .fields
            .get(field::LATENCY_MS.name())
            .and_then(Value::as_u64);
        let end = start
            .0
            .saturating_add(latency_ms.unwrap_or(0).saturating_mul(1_000));
        Some((self.key(&json!([tokens.get("input")?, output]))?, end))
    }
}
