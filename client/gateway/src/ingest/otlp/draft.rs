//! A record while it is being built from a span or a log record.

use candor_ledger::time::Micros;
use candor_records::record::action::Marks;
use candor_records::record::persons;
use candor_records::record::schema::{CaptureMethod, Field, FieldType, RecordKind, field};
use candor_records::record::usage::TokenUsage;
use serde_json::{Map, Value};

use crate::copies::marks;
use crate::ingest::{content, digest};
use crate::journal::PendingRecord;
use crate::json::{non_null_fields, record_fields};
use crate::price::{PriceRule, Usage};

/// The role of a content, and the field with its digest.
pub(super) type Role = (&'static str, &'static str);

pub(super) const ANSWER: Role = ("answer", "output_hash");
pub(super) const ARGUMENTS: Role = ("arguments", "args_hash");
pub(super) const INPUT: Role = ("input", "input_hash");
pub(super) const OUTPUT: Role = ("output", "output_hash");
pub(super) const PROMPT: Role = ("prompt", "input_hash");
pub(super) const REQUEST: Role = ("request", "input_hash");
pub(super) const RESULT: Role = ("result", "result_hash");
pub(super) const SYSTEM_PROMPT: Role = ("system_prompt", "system_prompt_hash");

pub(super) struct Draft {
    pub(super) subject: String,
    pub(super) kind: RecordKind,
    pub(super) fields: Map<String, Value>,
    tokens: TokenUsage,
    /// Whether some of the tokens are of audio, images or video.
    has_media: bool,
    contents: Vec<(&'static str, String)>,
}

impl Draft {
    pub(super) fn new(kind: RecordKind, fields: Value) -> Self {
        let mut fields = non_null_fields(fields);
        field::CAPTURE.write(&mut fields, CaptureMethod::Telemetry);
        Self {
            subject: String::new(),
            kind,
            fields,
            tokens: TokenUsage::default(),
            has_media: false,
            contents: Vec::new(),
        }
    }

    /// Adds the fields that are not null, and that the record does not have yet.
    pub(super) fn with_defaults(mut self, fields: Value) -> Self {
        for (name, value) in non_null_fields(fields) {
            self.fields.entry(name).or_insert(value);
        }
        self
    }

    /// Adds a content and its digest.
    pub(super) fn with_content(mut self, (role, field): Role, text: Option<String>) -> Self {
        if let Some(text) = text {
            self.fields.insert(field.to_owned(), digest(&text).into());
            self.contents.push((role, text));
        }
        self
    }

    /// Adds an error's message. It may quote anything, so it is a content.
    pub(super) fn with_error(mut self, message: Option<String>) -> Self {
        // A role names one content, and a span may repeat an attribute's message in its status.
        let has_error = self.contents.iter().any(|(role, _)| *role == "error");
        if let Some(message) = message
            && !has_error
        {
            self.contents.push(("error", message));
        }
        self
    }

    pub(super) fn with_tokens(mut self, tokens: TokenUsage) -> Self {
        self.tokens = tokens;
        let tokens = Some(tokens.to_json()).filter(|tokens| !tokens.is_empty());
        self.with_defaults(record_fields! { TOKENS: tokens })
    }

    pub(super) fn with_media(self, has_media: bool) -> Self {
        Self { has_media, ..self }
    }

    pub(super) fn add_persons(&mut self, mut names: Vec<String>) {
        if let Some(existing) = self.fields.get(persons::FIELD).and_then(persons::of) {
            names.extend(existing);
        }
        if let Some(value) = persons::to_value(names) {
            self.fields.insert(persons::FIELD.to_owned(), value);
        }
    }

    pub(super) fn text(&self, field: Field<impl FieldType>) -> Option<&str> {
        self.fields.get(field.name())?.as_str()
    }

    /// Adds the cost of a model call, as the proxy computes it.
    pub(super) fn add_cost(&mut self, prices: &[PriceRule]) {
        if self.tokens.input.is_none() && self.tokens.output.is_none() {
            return;
        }

        let occurred = self.text(field::OCCURRED).map(Micros::parse);
        let usage = Usage {
            provider: self.text(field::PROVIDER),
            requested: self.text(field::MODEL),
            observed: self.text(field::OBSERVED_MODEL),
            tokens: self.tokens,
            has_media: self.has_media,
            service_tier: self.text(field::SERVICE_TIER),
            occurred: occurred.and_then(Result::ok).unwrap_or(Micros(0)),
            ..Usage::default()
        };

        let cost = usage.cost(prices);
        let amount = cost.amount.map(|amount| amount.to_string());
        let fields = record_fields! { COST: amount, PRICE_SOURCE: cost.source };
        self.fields.extend(non_null_fields(fields));
    }

    /// Returns the marks by which the proxy's record of the same call is found.
    fn marks(&self) -> Option<Marks> {
        let content = |(wanted, _): Role| {
            let (_, text) = self.contents.iter().find(|(role, _)| *role == wanted)?;
            Some(text.as_str())
        };
        match self.kind {
            RecordKind::Inference => content(ANSWER).map(marks::for_quoted_answer),
            RecordKind::Tool => Some(marks::for_tool(content(ARGUMENTS), content(RESULT))),
            _ => None,
        }
    }

    pub(super) fn into_record(mut self, store_content: bool) -> PendingRecord {
        self.fields.extend(non_null_fields(
            record_fields! { CANDOR_ACTION: self.marks() },
        ));
        let contents = if store_content {
            self.contents
                .iter()
                .map(|(role, text)| content(role, text))
                .collect()
        } else {
            Vec::new()
        };

        PendingRecord {
            contents,
            subject: self.subject,
            kind: self.kind.to_string(),
            record: Value::Object(self.fields).to_string(),
        }
    }
}
