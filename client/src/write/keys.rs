//! Idempotency keys.
//!
//! A key becomes the record's `source_id`, by which any process finds an earlier attempt. No search
//! sees one that is still on its way, so the attempts of one process also share a request ID, and
//! the ledger takes only the first to arrive.

use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::ids::{RequestId, Seq};
use candor_ledger::internal::search_names;
use candor_records::record::schema::field;
use candor_records::record::view::Record;
use serde_json::json;

use crate::client::Client;
use crate::error::Error;
use crate::record::search::by_trace;
use crate::request::record::NewRecord;
use crate::response::recorded::Recorded;

/// The records with one `source_id` among which the caller's is looked for. Any writer can repeat one.
const COPIES_MAX: u32 = 64;

/// Gives each record of a request the `source_id` by which a repeat is recognised, and returns them.
///
/// It covers the whole record, so a key that is used again cannot suppress another record.
pub fn apply_key(actor: &str, key: &str, records: &mut [NewRecord]) -> Vec<TaggedDigest> {
    let apply = |(position, record): (usize, &mut NewRecord)| {
        // A retry may come from another release than the first attempt did.
        let released = record.as_released();
        let contents = released
            .contents
            .iter()
            .map(|content| (&content.role, &content.media_type, sha3_256(&content.value)));
        let identity = json!([
            ["candor.api.v1", actor, key],
            position,
            [
                record.subject.to_string(),
                record.kind,
                released.record.to_text()
            ],
            contents.collect::<Vec<_>>(),
        ]);

        let digest = TaggedDigest::sha3(sha3_256(identity.to_string().as_bytes()));
        let name = field::SOURCE_ID.name().to_owned();
        record.record.insert(name, digest.to_string().into());
        record.mark_as_live();
        digest
    };
    records.iter_mut().enumerate().map(apply).collect()
}

/// Returns the request ID that all attempts at this record share, and whether one has had it before.
pub(super) fn shared_request(client: &Client, record: &NewRecord) -> (RequestId, bool) {
    let identity = format!(
        "{}\n{}\n{}\n{}",
        record.subject,
        record.kind,
        record.schema,
        record.record.to_text()
    );

    let inner = &client.inner;
    inner
        .ids
        .shared_by(sha3_256(identity.as_bytes()), &inner.env)
}

/// Returns for each record the entry in which `actor` has added it before, directly or by a gateway.
pub(super) async fn find_earlier(
    reader: &Client,
    actor: &str,
    records: &[&NewRecord],
) -> Result<Vec<Option<Seq>>, Error> {
    let stored_ids = |record: &&NewRecord| -> Vec<String> {
        let id = field::SOURCE_ID.read(&record.record);
        let digests = id.and_then(|id| TaggedDigest::parse(id).ok()).into_iter();
        let keyed = digests.flat_map(|digest| reader.under_each_key(digest));
        keyed.map(|digest| digest.to_string()).collect()
    };
    let ids: Vec<_> = records.iter().map(stored_ids).collect();

    let names = ids.iter().flatten().map(|id| search_names::reference(id));
    let searches = names.map(by_trace).collect();
    let mut found = reader.find_newest(searches, COPIES_MAX).await?.into_iter();

    let mut earlier = Vec::with_capacity(ids.len());
    for ids in ids {
        let is_own = |item: &&Recorded| {
            Record::of(&item.entry).is_some_and(|copy| {
                let id = copy.get(field::SOURCE_ID);
                ids.iter().any(|own| id == Some(own.as_str()))
                    && (copy.entry.actor == actor || copy.get(field::GATEWAY_CALLER) == Some(actor))
            })
        };
        let copies: Vec<_> = found.by_ref().take(ids.len()).flatten().collect();
        earlier.push(copies.iter().filter(is_own).map(Recorded::seq).min());
    }
    Ok(earlier)
}
