//! The forms in which a gateway caches the answer to one request: plain, or streamed in some way.
//!
//! Their keys differ only in one parameter, so that each leads to the others.

use candor_ledger::fingerprint::{ExactFields, FingerprintFields};

use crate::request::parameters::Parameters;

/// The parameter that names the form.
pub const PARAMETER: &str = "candor_form";

/// The response format that the caller requested.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ResponseFormat {
    /// One JSON value.
    #[default]
    Json,
    /// A JSON array that is sent item by item.
    JsonArray,
    /// One JSON value a line.
    JsonLines,
    /// Server-sent events.
    Sse,
    /// Server-sent events, with an extra event for the token counts.
    SseWithUsage,
}

impl ResponseFormat {
    const ALL: [Self; 5] = [
        Self::Json,
        Self::JsonArray,
        Self::JsonLines,
        Self::Sse,
        Self::SseWithUsage,
    ];

    /// Returns the name used in cache keys.
    pub fn name(self) -> &'static str {
        match self {
            Self::Json => "json",
            Self::JsonArray => "json-array",
            Self::JsonLines => "ndjson",
            Self::Sse => "sse",
            Self::SseWithUsage => "sse-with-usage",
        }
    }
}

/// Returns the keys of the same request in its other forms, or none if it names no form.
pub(crate) fn others(fields: &FingerprintFields) -> Vec<FingerprintFields> {
    match fields {
        FingerprintFields::Exact(own) => variants(own, FingerprintFields::Exact),
        FingerprintFields::Semantic(own) => variants(own, FingerprintFields::Semantic),
        FingerprintFields::ResultOnly(_) => Vec::new(),
    }
}

fn variants(
    own: &ExactFields,
    pattern: fn(ExactFields) -> FingerprintFields,
) -> Vec<FingerprintFields> {
    let Ok(parameters) = Parameters::parse(&own.parameters) else {
        return Vec::new();
    };
    let Some(own_form) = parameters.text(PARAMETER) else {
        return Vec::new();
    };

    let forms = ResponseFormat::ALL.map(ResponseFormat::name);
    let in_form = |form| {
        pattern(ExactFields {
            parameters: parameters.clone().with(PARAMETER, form).to_text(),
            ..own.clone()
        })
    };
    let others = forms.into_iter().filter(|form| *form != own_form);
    others.map(in_form).collect()
}
