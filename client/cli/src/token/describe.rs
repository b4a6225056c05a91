//! Renders tokens as text and as JSON.

use std::ops::RangeInclusive;

use candor_client::Caller;
use candor_client::access::messages::{Token, TokenStatus};
use candor_ledger::escape::escaped;
use candor_ledger::time::Micros;
use serde_json::{Value, json};

use crate::common::admin::table;
use crate::common::output::Lines;

pub(super) fn caller_json(caller: &Caller) -> Value {
    let period = caller.period.as_ref();
    json!({
        "token_id": caller.token_id,
        "tenant": caller.tenant,
        "actor": caller.actor,
        "rights": caller.rights,
        "expires": caller.expires.map(|time| time.to_string()),
        "rate": caller.rate,
        "max_bytes": caller.max_bytes,
        "records_from": period.map(|range| range.start().to_string()),
        "records_to": period.map(|range| range.end().to_string()),
    })
}

pub(super) fn token_json(token: &Token) -> Value {
    let mut fields = caller_json(&Caller::of(token));
    if let Value::Object(fields) = &mut fields {
        // A token from a token file has no entry, and so no creator.
        let created_by = if token.seq.is_some() {
            Some(token.created_by.clone())
        } else {
            None
        };
        fields.insert("status".to_owned(), status(token).into());
        fields.insert("seq".to_owned(), token.seq.into());
        fields.insert("created_by".to_owned(), created_by.into());
    }
    fields
}

pub(super) fn caller(caller: &Caller) -> String {
    let lines = [
        ("token ID", Some(caller.token_id.clone())),
        ("tenant", Some(caller.tenant.clone())),
        ("actor", Some(caller.actor.clone())),
        ("rights", Some(caller.rights.join(","))),
        ("expires", Some(format_expiry(caller))),
        ("records", caller.period.as_ref().map(format_period)),
        (
            "rate",
            caller
                .rate
                .map(|rate| format!("{rate} calls per second on each node")),
        ),
        (
            "requests",
            caller.max_bytes.map(|bytes| format!("up to {bytes} bytes")),
        ),
    ];

    let mut text = Lines::default();
    for (label, value) in lines {
        if let Some(value) = value {
            text.push(format_args!("{label:<10} {}", escaped(&value)));
        }
    }
    text.into_text()
}

pub(super) fn list(tokens: &[Token]) -> String {
    if tokens.is_empty() {
        return "no tokens".to_owned();
    }

    let row = |token: &Token| {
        let caller = Caller::of(token);
        let expires = format_expiry(&caller);
        let mut rights = caller.rights.join(",");
        if let Some(records) = &caller.period {
            rights = format!("{rights} ({})", format_period(records));
        }

        let source = match token.seq {
            Some(seq) => format!("entry {seq} by {}", token.created_by),
            None => "token file".to_owned(),
        };
        let status = status(token).to_owned();
        [
            caller.token_id,
            caller.tenant,
            caller.actor,
            rights,
            status,
            expires,
            source,
        ]
    };

    let header = [
        "ID", "tenant", "actor", "rights", "status", "expires", "source",
    ];
    table(header, tokens.iter().map(row))
}

/// Formats a time to the second.
pub(super) fn time(time: Micros) -> String {
    format!("{:.19}Z", time.to_string())
}

fn format_expiry(caller: &Caller) -> String {
    caller.expires.map_or_else(|| "never".to_owned(), time)
}

fn format_period(period: &RangeInclusive<Micros>) -> String {
    match (*period.start(), *period.end()) {
        (from, Micros::MAX) => format!("from {}", time(from)),
        (Micros(0), to) => format!("until {}", time(to)),
        (from, to) => format!("{} to {}", time(from), time(to)),
    }
}

fn status(token: &Token) -> &'static str {
    match token.status() {
        TokenStatus::Active => "active",
        TokenStatus::Expired => "expired",
        TokenStatus::Revoked => "revoked",
        TokenStatus::Unspecified => "unknown",
    }
}
