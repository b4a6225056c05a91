//! Recognises a call that is reported twice: by the proxy and by telemetry, or by nested spans.
//!
//! The proxy's record always stands, because it is an observation and telemetry is a statement.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};

use candor_ledger::digest::sha3_256;
use candor_ledger::time::Micros;
use serde_json::{Map, Value, json};

use crate::journal::PendingRecord;

/// The number of keys to remember. A call has up to three.
const CAPACITY: usize = 100_000;

/// Shorter IDs, such as `call_0` and Ollama's `chatcmpl-17`, repeat.
const UNIQUE_ID_LEN_MIN: usize = 16;

/// The most by which the ends of two reports may differ if no ID links them, in microseconds.
const TOLERANCE: u64 = 1_000_000;

/// The same for two reports that name the same decision.
const TOLERANCE_IN_A_CASE: u64 = 5_000_000;

/// The recent reports of calls.
#[derive(Default)]
pub(crate) struct Reports(Mutex<Index>);

#[derive(Default)]
struct Index {
    /// By key, and by the end of the call for a key that is not unique.
    firsts: BTreeMap<(Key, u64), First>,
    order: VecDeque<(Key, u64)>,
}

type Key = [u8; 32];

struct First {
    /// The span ID of the record that counts.
    span_id: String,
    /// The report that was matched by usage. Each proxied call explains only one.
    matched: Option<String>,
    /// The decision that a proxied call named.
    decision: Option<String>,
}

/// The kind and fields of a record.
struct Report<'r>(&'r str, &'r Map<String, Value>);

impl Reports {
    /// Notes the records of a call that the gateway has observed.
    pub(crate) fn observe(&self, records: &[PendingRecord]) {
        for record in records {
            let fields = serde_json::from_str(&record.record).unwrap_or_default();
            let report = Report(&record.kind, &fields);
            let Some(span_id) = report.text("span_id") else {
                continue;
            };

            let exact = [
                report.id_key(None),
                report.span_key("under", "parent_span_id"),
            ];
            let exact = exact.into_iter().flatten().map(|key| (key, 0));
            let keys: Vec<_> = exact.chain(report.usage_key()).collect();
            let mut index = self.index();
            for key in keys {
                index.insert(key, span_id, report.decision(&record.subject));
            }
        }
    }

    /// Returns the span ID of another record of the call that telemetry reports. Asking again gives
    /// the same answer, because senders retry.
    pub(crate) fn earlier(
        &self,
        subject: &str,
        kind: &str,
        fields: &Map<String, Value>,
    ) -> Option<String> {
        let report = Report(kind, fields);
        let own = report.text("span_id").or(report.text("source_id"))?;
        // The spans of an MCP client and its server are nested, as are those of a framework and a
        // client. A parent counts only for MCP: any other tool may well call itself.
        let is_mcp = report.text("operation") == Some("tools/call");
        let of_parent = |relation| {
            report
                .span_key(relation, "parent_span_id")
                .filter(|_| is_mcp)
        };
        let in_trace = report
            .text("trace_id")
            .and_then(|id| report.id_key(Some(id)));
        let sought = [
            report.id_key(None),
            in_trace,
            report.span_key("under", "span_id"),
            of_parent("is"),
        ];
        let offered = [
            in_trace,
            report.span_key("is", "span_id"),
            of_parent("under"),
        ];

        // A response with an ID of its own that the proxy has not seen is another call.
        let usage = report.usage_key().filter(|_| report.id_key(None).is_none());
        let mut index = self.index();
        let mut sought = sought.into_iter().flatten();
        let first = sought.find_map(|key| Some(index.firsts.get(&(key, 0))?.span_id.clone()));
        let first = first.or_else(|| index.match_usage(usage?, own, report.decision(subject)));
        for key in offered.into_iter().flatten() {
            index.insert((key, 0), first.as_deref().unwrap_or(own), None);
        }
        first.filter(|first| first != own)
    }

    fn index(&self) -> MutexGuard<'_, Index> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Index {
    fn insert(&mut self, key: (Key, u64), span_id: &str, decision: Option<&str>) {
        self.firsts.entry(key).or_insert_with(|| {
            self.order.push_back(key);
            First {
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
        own: &str,
        decision: Option<&str>,
    ) -> Option<String> {
        let from = (key, end.saturating_sub(TOLERANCE_IN_A_CASE));
        let to = (key, end.saturating_add(TOLERANCE_IN_A_CASE));
        let free = self
            .firsts
            .range_mut(from..=to)
            .filter(|((_, time), first)| {
                let is_near = match first.decision.as_deref().zip(decision) {
                    Some((one, other)) => one == other,
                    None => time.abs_diff(end) <= TOLERANCE,
                };
                is_near && first.matched.as_deref().is_none_or(|id| id == own)
            });
        let (_, first) =
            free.min_by_key(|((_, time), first)| (first.matched.is_none(), time.abs_diff(end)))?;
        first.matched = Some(own.to_owned());
        Some(first.span_id.clone())
    }
}

impl Report<'_> {
    fn text(&self, name: &str) -> Option<&str> {
        self.1.get(name)?.as_str()
    }

    /// Returns the subject, unless it is only the default for want of a decision ID.
    fn decision<'s>(&self, subject: &'s str) -> Option<&'s str> {
        Some(subject).filter(|subject| Some(*subject) != self.text("trace_id"))
    }

    /// Returns a key that only calls of the same model or tool can share.
    fn key(&self, parts: &Value) -> Option<Key> {
        let name = match self.0 {
            "inference" => self.text("model")?,
            "tool" => self.text("tool")?,
            _ => return None,
        };
        Some(sha3_256(
            json!([self.0, name, parts]).to_string().as_bytes(),
        ))
    }

    /// The ID of the response or tool call. Telemetry offers it only within its trace, because a
    /// cache elsewhere may repeat it.
    fn id_key(&self, trace_id: Option<&str>) -> Option<Key> {
        let id = self.text("response_id").or(self.text("call_id"))?;
        let key = || {
            sha3_256(
                json!([self.0, self.text("tool"), id, trace_id])
                    .to_string()
                    .as_bytes(),
            )
        };
        (id.len() >= UNIQUE_ID_LEN_MIN).then(key)
    }

    fn span_key(&self, relation: &str, field: &str) -> Option<Key> {
        self.key(&json!([
            relation,
            self.text("trace_id")?,
            self.text(field)?
        ]))
    }

    /// The token counts and the end of a call, for embeddings and other reports without an ID.
    fn usage_key(&self) -> Option<(Key, u64)> {
        let tokens = self.1.get("tokens").or(self.1.get("tokens_saved"))?;
        let output = tokens.get("output").and_then(Value::as_u64).unwrap_or(0);
        let start = Micros::parse(self.text("occurred")?).ok()?;
        let latency_ms = self.1.get("latency_ms").and_then(Value::as_u64);
        let end = start
            .0
            .saturating_add(latency_ms.unwrap_or(0).saturating_mul(1_000));
        Some((self.key(&json!([tokens.get("input")?, output]))?, end))
    }
}
