//! Turns lines into OTLP log records. The body is the line, and attributes repeat what people
//! search for.

use std::collections::BTreeMap;

use candor_ledger::entry::{Subject, tenant};
use candor_ledger::time::Micros;
use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{AnyValue, InstrumentationScope, KeyValue};
use opentelemetry_proto::tonic::logs::v1::{LogRecord, ResourceLogs, ScopeLogs, SeverityNumber};
use opentelemetry_proto::tonic::resource::v1::Resource;

use super::Timestamp;
use crate::clock::now;
use crate::feed::line::{FeedLine, Kind};

pub(super) struct Encoder {
    origin: String,
    resource: Resource,
    timestamp: Timestamp,
}

impl Encoder {
    pub(super) fn new(origin: &str, custom: Vec<(String, String)>, timestamp: Timestamp) -> Self {
        let pair = |key: &str, value: &str| (key.to_owned(), value.to_owned());
        // Loki makes a stream of each instance, and limits how far one may go back in time.
        let mut attributes = BTreeMap::from([
            pair("service.name", "candor"),
            pair("service.instance.id", origin),
        ]);
        attributes.extend(custom);
        attributes.insert("candor.origin".to_owned(), origin.to_owned());

        Self {
            origin: origin.to_owned(),
            resource: Resource {
                attributes: attributes
                    .iter()
                    .map(|(key, value)| text(key, value))
                    .collect(),
                ..Resource::default()
            },
            timestamp,
        }
    }

    pub(super) fn request(&self, lines: &[FeedLine]) -> ExportLogsServiceRequest {
        let now = now();
        let logs = ScopeLogs {
            scope: Some(InstrumentationScope {
                name: "candor.feed".to_owned(),
                version: env!("CARGO_PKG_VERSION").to_owned(),
                ..InstrumentationScope::default()
            }),
            log_records: lines.iter().map(|line| self.record(line, now)).collect(),
            ..ScopeLogs::default()
        };
        ExportLogsServiceRequest {
            resource_logs: vec![ResourceLogs {
                resource: Some(self.resource.clone()),
                scope_logs: vec![logs],
                ..ResourceLogs::default()
            }],
        }
    }

    fn record(&self, line: &FeedLine, now: Micros) -> LogRecord {
        let time = match self.timestamp {
            Timestamp::Entry => line.time,
            Timestamp::Sent => now,
        };
        LogRecord {
            time_unix_nano: time.0.saturating_mul(1_000),
            observed_time_unix_nano: now.0.saturating_mul(1_000),
            severity_number: SeverityNumber::Info.into(),
            severity_text: "INFO".to_owned(),
            body: Some(AnyValue {
                value: Some(Value::StringValue(line.text.clone())),
            }),
            attributes: self.attributes(line),
            ..LogRecord::default()
        }
    }

    fn attributes(&self, line: &FeedLine) -> Vec<KeyValue> {
        let (name, key, number) = match line.kind {
            Kind::Entry { seq, .. } => ("entry", "candor.seq", seq.0),
            Kind::Hidden { seq, .. } => ("hidden", "candor.seq", seq.0),
            Kind::Checkpoint(size) => ("checkpoint", "candor.size", size.0),
            Kind::Gap(size) => ("gap", "candor.size", size.0),
        };

        let mut attributes = vec![
            text(
                "log.record.uid",
                &format!("{}/{name}/{number}", self.origin),
            ),
            text("candor.type", name),
            attribute(key, Value::IntValue(number.try_into().unwrap_or(i64::MAX))),
        ];
        if let Kind::Entry { json, .. } = &line.kind {
            attributes.extend(entry_attributes(json));
        }
        attributes
    }
}

fn entry_attributes(entry: &serde_json::Value) -> Vec<KeyValue> {
    let field = |pointer| {
        entry
            .pointer(pointer)?
            .as_str()
            .filter(|value| !value.is_empty())
    };
    let subject = field("/subject").and_then(|subject| Subject::parse(subject).ok());
    let (decision, model) = match &subject {
        Some(subject) if tenant::is_subject(subject) => (None, None),
        Some(Subject::Decision(id)) => (Some(id.as_str()), None),
        Some(Subject::Model(model)) => (None, Some(model.name.as_str())),
        _ => (None, None),
    };
    let model = model.or(field("/body/record/model"));

    let attributes = [
        ("candor.op", field("/op")),
        ("candor.tenant", field("/tenant")),
        ("candor.actor", field("/actor")),
        ("candor.subject", field("/subject")),
        ("candor.kind", field("/body/kind")),
        ("candor.decision", decision.or(field("/body/decision"))),
        ("candor.model", model.or(field("/body/model_name"))),
    ];
    attributes
        .into_iter()
        .filter_map(|(key, value)| Some(text(key, value?)))
        .collect()
}

fn text(key: &str, value: &str) -> KeyValue {
    attribute(key, Value::StringValue(value.to_owned()))
}

fn attribute(key: &str, value: Value) -> KeyValue {
    KeyValue {
        key: key.to_owned(),
        value: Some(AnyValue { value: Some(value) }),
        ..KeyValue::default()
    }
}
