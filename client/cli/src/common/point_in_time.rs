//! Parses `--as-of` and renders the results of point-in-time lookups.

use std::path::Path;
use std::process::ExitCode;

use candor_client::{Moment, PastLookup, PastOutcome, PastTrail, finish_reason};
use candor_ledger::escape::escaped;
use candor_ledger::ids::Seq;
use candor_ledger::rules::{Effective, StoredResult};
use candor_ledger::time::Micros;
use serde_json::{Value, json};

use crate::common::entry_status::{describe_finish_reason, recorded_json};
use crate::common::error::CACHE_MISS;
use crate::common::output::{Lines, Output};

/// Parses a sequence number, a date, or a timestamp with up to six fractional digits.
pub(crate) fn parse_moment(text: &str) -> Result<Moment, String> {
    if let Ok(seq) = text.trim().parse() {
        return Ok(Moment::After(Seq(seq)));
    }
    Micros::parse_typed(text).map(Moment::At).map_err(|_| {
        "expected a sequence number, or a timestamp with an offset, such as \
             2026-05-14T10:00:00Z or 2026-05-14T12:00+02:00"
            .to_owned()
    })
}

/// Prints the result of `candor cache get --as-of`.
pub(crate) fn print(
    lookup: &PastLookup,
    out: Option<&Path>,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let fields = lookup_json(lookup, out);
    if let PastOutcome::Value(value) = lookup.outcome() {
        return output.print_data(&value.bytes, out, fields, || lookup_text(lookup));
    }

    match output {
        Output::Json => {
            output.print(fields, String::new)?;
        }
        Output::Table => eprint!("{}", lookup_text(lookup)),
    }
    Ok(ExitCode::from(CACHE_MISS))
}

fn lookup_text(lookup: &PastLookup) -> String {
    let mut text = Lines::default();
    let outcome = match lookup.outcome() {
        PastOutcome::Value(_) => "; historical result, which may differ from the current one",
        PastOutcome::NotKept(_) => "; the value is no longer stored",
        PastOutcome::Nothing(_) => "",
    };
    let past = lookup.past();
    let size = lookup.size();
    let state = describe_state(past);
    text.push(format_args!(
        "as of {} (size {size}): {state}{outcome}",
        past.time
    ));

    if let PastOutcome::Value(value) = lookup.outcome()
        && let Some(reason) = finish_reason(&value.media_type, &value.bytes)
    {
        text.push(format_args!(
            "  finish      {}",
            describe_finish_reason(&reason)
        ));
    }

    push_completeness(&mut text, past, &lookup.caveats());
    let seq = lookup.read().seq();
    text.push(format_args!("  recorded    this lookup is entry {seq}"));
    text.into_text()
}

fn lookup_json(lookup: &PastLookup, out: Option<&Path>) -> Value {
    use base64::prelude::{BASE64_STANDARD, Engine as _};
    let (outcome, value) = match lookup.outcome() {
        PastOutcome::Value(value) => ("value", Some(value)),
        PastOutcome::NotKept(_) => ("not_kept", None),
        PastOutcome::Nothing(_) => ("miss", None),
    };
    let inline = if out.is_none() { value } else { None };

    json!({
        "outcome": format!("historical_{outcome}"),
        "fingerprint": lookup.fingerprint().to_string(),
        "size": lookup.size().0,
        "as_of": json(lookup.past()),
        "media_type": value.map(|value| value.media_type.as_str()),
        "finish_reason": value.and_then(|value| finish_reason(&value.media_type, &value.bytes)),
        "value_base64": inline.map(|value| BASE64_STANDARD.encode(&value.bytes)),
        "value_file": value.and(out).map(|path| path.display().to_string()),
        "value_len": value.map(|value| value.bytes.len()),
        "read": recorded_json(lookup.read()),
        "caveats": lookup.caveats(),
    })
}

/// Appends what the result proves and what it does not.
fn push_completeness(text: &mut Lines, past: &PastTrail, caveats: &[String]) {
    if let Some(seq) = past.next {
        text.push(format_args!(
            "  complete    the next event, entry {seq}, links to the last event before that time"
        ));
    }
    for caveat in caveats {
        text.push(format_args!("  not proved  {}", escaped(caveat)));
    }
}

/// Renders the point-in-time state as text, for display below the lifecycle.
pub(crate) fn text(past: &PastTrail) -> String {
    let mut text = Lines::default();
    text.push(format_args!(
        "As of {}: {}",
        past.time,
        describe_state(past)
    ));
    push_completeness(&mut text, past, &past.caveats());
    text.into_text()
}

/// Renders the point-in-time state as JSON.
pub(crate) fn json(past: &PastTrail) -> Value {
    let state = past.past.as_ref().map(|past| &past.state);
    let held = state.and_then(stored_result);
    let successor = match state {
        Some(Effective::Superseded(successor)) => Some(successor.to_string()),
        _ => None,
    };

    json!({
        "time": past.time.to_string(),
        "state": state.map(|state| state.state().as_str()),
        "version": held.map(|held| held.version),
        "output_hash": held.map(|held| format!("sha3-256:{}", hex::encode(held.output_hash))),
        "write_seq": held.map(|held| held.write_seq.0),
        "deadline": held.map(|held| held.deadline.to_string()),
        "successor": successor,
        "next_seq": past.next.map(|seq| seq.0),
        "model_gave_way_seq": past.gave_way.as_ref().map(|event| event.entry.seq.0),
        "caveats": past.caveats(),
    })
}

fn describe_state(past: &PastTrail) -> String {
    let Some(past) = &past.past else {
        return "the events above".to_owned();
    };

    let state = past.state.state().as_str().to_uppercase();
    match &past.state {
        Effective::Active(held) => format!(
            "{state}, version {}, output sha3-256:{}, until {}",
            held.version,
            hex::encode(held.output_hash),
            held.deadline
        ),
        Effective::Expired(held) => {
            format!("{state} since {}, version {}", held.deadline, held.version)
        }
        Effective::Superseded(successor) => {
            format!("{state} by {}", escaped(&successor.to_string()))
        }
        Effective::Absent | Effective::Erased(_) | Effective::Revoked => state,
    }
}

fn stored_result(state: &Effective) -> Option<&StoredResult> {
    match state {
        Effective::Active(held) | Effective::Erased(held) | Effective::Expired(held) => Some(held),
        Effective::Absent | Effective::Revoked | Effective::Superseded(_) => None,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;

    #[test]
    fn as_of_accepts_a_sequence_number_a_date_or_a_timestamp() {
        let at = |text| Moment::At(Micros::parse(text).unwrap());
        for (text, moment) in [
            ("0", Moment::After(Seq(0))),
            ("4711", Moment::After(Seq(4_711))),
            ("2026-05-14", at("2026-05-14T00:00:00.000000Z")),
            ("2026-05-14T10:00:00Z", at("2026-05-14T10:00:00.000000Z")),
            ("2026-05-14T10:00:00.25Z", at("2026-05-14T10:00:00.250000Z")),
            ("2026-05-14 10:00z", at("2026-05-14T10:00:00.000000Z")),
            (
                "2026-05-14T12:00:00+02:00",
                at("2026-05-14T10:00:00.000000Z"),
            ),
            (
                "2026-05-13 23:30:00.5 -1030",
                at("2026-05-14T10:00:00.500000Z"),
            ),
            (" 2026-05-14T10:00:00Z ", at("2026-05-14T10:00:00.000000Z")),
        ] {
            assert_eq!(parse_moment(text), Ok(moment), "{text}");
        }

        for text in [
            "",
            "-1",
            "today",
            "2026-05-14T10:00:00",
            "2026-13-01",
            "2026-05-14T10:00:00+25:00",
            "1970-01-01T00:00+01:00",
            "9999-12-31T23:59-01:00",
            "2026-05-14T10:00:00+é1",
            "2026-05-14T10:00:00.1234567Z",
        ] {
            assert!(parse_moment(text).is_err(), "{text}");
        }
    }
}
