//! Writes valid records once: through the journal, or directly with the caller's token.

use candor_client::internal::{
    Attempt, ClientExt as _, NewRecordExt as _, Outgoing, Writer, apply_key,
};
use candor_client::{ChangeOptions, Error, NewRecord, Recorded};
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::entry::{Subject, tenant};
use candor_ledger::internal::HASHED_DECISION;
use candor_ledger::rules::erasure_request;
use serde_json::json;

use super::call::ApiCall;
use super::idempotency::KeyGuard;
use super::problem::{Code, Problem};
use super::text::Name;
use crate::journal::PendingRecord;

pub(super) const KEY_HEADER: &str = "Idempotency-Key";

/// The fields that only the gateway sets, because readers take them for its own statement.
pub(super) const RESERVED_FIELDS: [&str; 4] = [CALLER, "capture", "source_id", "source_seq"];

/// The most calls to the cluster that one request makes at a time.
pub(super) const CONCURRENCY: usize = 8;

const CALLER: &str = "gateway_caller";

/// The kinds that only report what a system did. The journal writes with the gateway's token, so it
/// must take no record that needs a right, or whose author matters: a hold, a review, an approval.
const JOURNALED_KINDS: [&str; 12] = [
    "agent",
    "agent_step",
    "api_call",
    "decision",
    "guardrail",
    "inference",
    "outcome",
    "prompt_template",
    "retrieval",
    "tool",
    "tool_permission",
    "user_prompt",
];

/// Checks whether the nodes would take these records from the caller as they do from the gateway.
pub(super) fn may_journal(call: &ApiCall, records: &[NewRecord]) -> bool {
    let is_plain = |record: &NewRecord| {
        let reserved = [tenant::DECISION, erasure_request::DECISION, HASHED_DECISION];
        JOURNALED_KINDS.contains(&record.kind.as_str())
            && matches!(&record.subject, Subject::Decision(id) if !reserved.contains(&id.as_str()))
    };

    // The nodes cannot apply the caller's rate limit or quota to a write with the gateway's token.
    let caller = &call.caller;
    (caller.may("append") || caller.may("write"))
        && (caller.rate, caller.max_bytes) == (None, None)
        && records.iter().all(is_plain)
}

/// Flushes records to the journal, whose recorder skips those that the ledger has.
pub(super) async fn to_journal(call: &ApiCall, mut records: Vec<NewRecord>) -> Result<(), Problem> {
    // Without a key of their own, two equal requests would count as one.
    let key = idempotency_key(call)?;
    let random = hex::encode(rand::random::<[u8; 16]>());
    let sources = apply_key(
        &call.caller.actor,
        key.as_ref().unwrap_or(&random),
        &mut records,
    );
    let mut key_guard = match &key {
        Some(key) => Some(lock_key(call, key, &sources, "journal").await?),
        None => None,
    };
    if key_guard.as_ref().is_some_and(KeyGuard::is_done) {
        return Ok(());
    }

    let pending = records.into_iter().map(|mut record| {
        let actor = call.caller.actor.as_str();
        record.record.insert(CALLER.to_owned(), actor.into());
        PendingRecord::from(record.with_policy(call.client.privacy_policy()))
    });
    call.gateway
        .ingest_numbered("api", pending.collect())
        .await?;

    if let Some(key_guard) = &mut key_guard {
        key_guard.mark_done();
    }
    Ok(())
}

/// Adds records with the caller's token, and waits until they are sealed. Each can fail separately.
pub(super) async fn to_ledger(
    call: &ApiCall,
    mut records: Vec<NewRecord>,
) -> Result<Vec<Result<Recorded, Error>>, Problem> {
    let options = ChangeOptions::default();
    let Some(key) = idempotency_key(call)? else {
        return Ok(call.client.add_records(records, options).await);
    };

    let sources = apply_key(&call.caller.actor, &key, &mut records);
    let key_guard = lock_key(call, &key, &sources, "directly").await?;

    let outgoing = |record| Outgoing {
        attempt: Attempt::Keyed {
            may_be_recent: key_guard.is_repeat,
        },
        ..Outgoing::new(call.client.parse_record(record))
    };
    let outgoing = records.iter().map(outgoing).collect();
    let mut writer = Writer::new(&call.client).with_reader(call.reader());
    Ok(writer.add(outgoing, options).await)
}

fn idempotency_key(call: &ApiCall) -> Result<Option<String>, Problem> {
    let Some(value) = call.parts.headers.get(KEY_HEADER) else {
        return Ok(None);
    };
    let key = Name::try_from(String::from_utf8_lossy(value.as_bytes()).into_owned());
    let Name(key) = key.map_err(|problem| Problem::field(KEY_HEADER, problem))?;
    Ok(Some(key))
}

/// Locks an idempotency key for this request. The write mode is part of the request's identity,
/// because a direct write cannot see into the journal.
async fn lock_key(
    call: &ApiCall,
    key: &str,
    sources: &[TaggedDigest],
    write_mode: &str,
) -> Result<KeyGuard, Problem> {
    let digest = |value: serde_json::Value| sha3_256(value.to_string().as_bytes());
    let sources: Vec<_> = sources.iter().map(ToString::to_string).collect();
    let key = json!([call.caller.actor, key]);
    let request = json!([write_mode, sources]);

    call.keys
        .lock(digest(key), digest(request))
        .await
        .ok_or_else(|| {
            let detail = format!("this `{KEY_HEADER}` was used for another request: use a new one");
            Problem::new(Code::IdempotencyKeyReused, detail)
        })
}
