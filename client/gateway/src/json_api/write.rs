//! Writes valid records once: through the journal, or directly with the caller's token.

use candor_client::internal::{ClientExt as _, Joining, NewRecordExt as _, move_to_cases};
use candor_client::{ChangeOptions, Error, NewRecord, Recorded, Search};
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::entry::{Subject, tenant};
use candor_ledger::internal::HASHED_DECISION;
use candor_ledger::rules::erasure_request;
use candor_records::record::retraction;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::json;

use super::call::ApiCall;
use super::idempotency::KeyGuard;
use super::problem::{Code, Problem};
use super::record::field;
use super::text::Name;
use crate::journal::PendingRecord;

pub(super) const KEY_HEADER: &str = "Idempotency-Key";

/// The fields that only the gateway sets, because readers take them for its own statement.
pub(super) const RESERVED_FIELDS: [&str; 4] = [CALLER, CAPTURE, SOURCE_ID, "source_seq"];

/// The most calls to the cluster that one request makes at a time.
pub(super) const CONCURRENCY: usize = 8;

const CALLER: &str = "gateway_caller";
const CAPTURE: &str = "capture";
const SOURCE_ID: &str = "source_id";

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
    let sources = assign_source_ids(call, key.as_ref().unwrap_or(&random), &mut records);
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

    let sources = assign_source_ids(call, &key, &mut records);
    let key_guard = lock_key(call, &key, &sources, "directly").await?;
    if key_guard.is_repeat {
        // The searches below must see what the earlier attempt has committed.
        call.reader().read_barrier().await?;
    }

    // An earlier attempt is in the case that its ID has led to.
    move_to_cases(&call.client, &mut records, Joining::REPEATED).await?;
    let searches: Vec<_> = records
        .iter()
        .zip(sources)
        .map(|(record, source)| find_earlier(call, record, source))
        .collect();
    let earlier: Vec<_> = stream::iter(searches)
        .buffered(CONCURRENCY)
        .try_collect()
        .await?;

    let new_records: Vec<_> = records
        .into_iter()
        .zip(&earlier)
        .filter(|(_, earlier)| earlier.is_none())
        .map(|(record, _)| record)
        .collect();
    let mut added = call
        .client
        .add_records(new_records, options)
        .await
        .into_iter();

    // Merge the earlier and the new outcomes back into the order of the request.
    Ok(earlier
        .into_iter()
        .filter_map(|earlier| earlier.map(Ok).or_else(|| added.next()))
        .collect())
}

fn idempotency_key(call: &ApiCall) -> Result<Option<String>, Problem> {
    let Some(value) = call.parts.headers.get(KEY_HEADER) else {
        return Ok(None);
    };
    let key = Name::try_from(String::from_utf8_lossy(value.as_bytes()).into_owned());
    let Name(key) = key.map_err(|problem| Problem::field(KEY_HEADER, problem))?;
    Ok(Some(key))
}

/// Gives each record the `source_id` by which a repeat is recognised. It covers the whole record, so
/// a key that is reused after the gateway has forgotten it cannot suppress another record.
fn assign_source_ids(call: &ApiCall, key: &str, records: &mut [NewRecord]) -> Vec<TaggedDigest> {
    let assign = |(position, record): (usize, &mut NewRecord)| {
        // A retry may reach a gateway of another release than the first attempt did.
        let released = record.as_released();
        let contents = released
            .contents
            .iter()
            .map(|content| (&content.role, &content.media_type, sha3_256(&content.value)));
        let identity = json!([
            ["candor.api.v1", &call.caller.actor, key],
            position,
            [
                record.subject.to_string(),
                record.kind,
                released.record.to_text()
            ],
            contents.collect::<Vec<_>>(),
        ]);

        let digest = TaggedDigest::sha3(sha3_256(identity.to_string().as_bytes()));
        let source_id = digest.to_string().into();
        record.record.insert(SOURCE_ID.to_owned(), source_id);

        // A `source_id` alone would mark an import. A retraction must have no
        // `capture`, and has the caller's own rights.
        if record.kind != retraction::KIND {
            record.record.insert(CAPTURE.to_owned(), "sdk".into());
        }
        digest
    };
    records.iter_mut().enumerate().map(assign).collect()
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

/// Looks for an earlier attempt in one page of the subject's newest records of the same kind.
async fn find_earlier(
    call: &ApiCall,
    record: &NewRecord,
    source: TaggedDigest,
) -> Result<Option<Recorded>, Error> {
    let search = Search {
        kind: Some(record.kind.clone()),
        ..search_for(&record.subject)
    };
    let source_ids: Vec<_> = call
        .client
        .under_each_key(source)
        .iter()
        .map(ToString::to_string)
        .collect();

    let page = call.reader().find_in_case(&search).await?;
    let earlier = page.entries.into_iter().find(|item| {
        let id = field(&item.entry, SOURCE_ID);
        let writers = [Some(&*item.entry.actor), field(&item.entry, CALLER)];
        source_ids
            .iter()
            .any(|source_id| id == Some(source_id.as_str()))
            && writers.contains(&Some(&*call.caller.actor))
    });

    match earlier {
        Some(item) if item.sealed.is_none() => call.reader().receipt(item.seq()).await.map(Some),
        earlier => Ok(earlier),
    }
}

/// Returns the search for the records about a decision or a model.
pub(super) fn search_for(subject: &Subject) -> Search {
    let mut search = Search::default();
    match subject {
        Subject::Model(model) => {
            search.model = Some(model.name.clone());
            search.model_version = Some(model.version.clone());
        }
        Subject::Decision(id) => search.decision = Some(id.clone()),
        _ => {}
    }
    search
}
