//! Finds the copies of a cached output in the records of a call that got it.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::ids::Seq;
use candor_records::record::view::Record;
use candor_records::transcript::{response_words, role};
use serde_json::Value;

use crate::client::Client;
use crate::error::Error;
use crate::record::batch_read::{Access, Wanted};
use crate::response::trail::AuditTrail;
use crate::scope::{inventory_of, records_of};

/// The digests of stored contents, by their record.
pub(crate) type Copies = BTreeMap<Seq, BTreeSet<[u8; 32]>>;

/// Returns a call's own answer, and the later contents of its case that repeat it: the history in the
/// requests of a chat's further turns, and the spans that report the call.
pub(crate) async fn in_case(
    client: &Client,
    case: &AuditTrail,
    call: Record<'_>,
) -> Result<Copies, Error> {
    let inventory = inventory_of(case);
    let readable = inventory.readable(call);
    let mut copies = Copies::new();
    for (name, digest) in inventory.contents(call) {
        if [role::ANSWER, role::ANSWER_TEXT].contains(&name.as_str()) && readable.contains(&name) {
            copies.entry(call.entry.seq).or_default().insert(digest);
        }
    }

    let mut later = records_of(case);
    later.retain(|record| {
        record.entry.seq > call.entry.seq && !inventory.readable(*record).is_empty()
    });
    // A stream has its words in a content of their own.
    let mut forms = [role::ANSWER_TEXT, role::ANSWER].into_iter();
    let form = forms.find(|form| readable.iter().any(|name| name == form));
    let Some(form) = form else {
        return Ok(copies);
    };
    if later.is_empty() {
        return Ok(copies);
    }

    let mut wanted = vec![Wanted::of(call.entry, [form])];
    for record in &later {
        wanted.push(Wanted::of(record.entry, inventory.readable(*record)));
    }
    let mut reader = client.content_reader();
    reader.prefetch(Access::Search, &wanted).await?;
    let answer = reader.read(call.entry.seq, form).await?.whole()?.value;
    let words = response_words::of(&answer);
    let words = words.unwrap_or_else(|| String::from_utf8_lossy(&answer).into_owned());
    if words.trim().is_empty() {
        return Ok(copies);
    }

    for record in later {
        let seq = record.entry.seq;
        let readable = inventory.readable(record);
        for (name, digest) in inventory.contents(record) {
            if !readable.contains(&name) {
                continue;
            }

            let stored = reader.read(seq, name).await;
            let content = match stored.and_then(|stored| stored.whole()) {
                Err(error) if error.is_erased() => continue,
                read => read?.value,
            };
            let text = || String::from_utf8_lossy(&content).into();
            let value = serde_json::from_slice(&content).unwrap_or_else(|_| text());
            if has_text(&value, words.trim()) || has_text(&text(), words.trim()) {
                copies.entry(seq).or_default().insert(digest);
            }
        }
    }
    Ok(copies)
}

fn has_text(value: &Value, words: &str) -> bool {
    match value {
        Value::String(text) => text.trim() == words,
        Value::Array(items) => items.iter().any(|item| has_text(item, words)),
        Value::Object(members) => members.values().any(|member| has_text(member, words)),
        _ => false,
    }
}
