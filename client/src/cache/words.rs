//! Names an answer by its request and its words, whatever ID or time a provider's response has.

use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::entry::{Body, Entry, Write, tenant};
use candor_ledger::fingerprint::{FieldError, Fingerprint, FingerprintFields, Pattern};
use candor_ledger::internal::revocation::request_of;
use candor_macros::compiled_once;
use candor_records::record::schema::field;
use candor_records::record::view::Record;
use candor_records::transcript::response_words;

use crate::client::Client;
use crate::error::Error;
use crate::record::search::by_trace;
use crate::request::fields::Fields;
use crate::request::item::SetItem;
use crate::request::privacy::TenantKey;
use crate::response::trail::AuditTrail;

/// A write whose caller gave no trace ID has this and its answer's ID instead.
const PREFIX: &str = "words-";

/// No write of the same words follows a revoked one, so that is among the newest.
const EARLIER_MAX: u32 = 4;

/// The digest of an output's words.
pub(super) type Words = [u8; 32];

/// The IDs by which a call's record is found among the recipients of an answer.
pub struct AnswerIds {
    /// For the field `candor_request`.
    pub request: String,
    /// For the field `candor_answer`.
    pub answer: String,
}

impl AnswerIds {
    /// Returns the IDs of an output for a request, unless that is `result-only`.
    ///
    /// # Errors
    /// [`FieldError`] names the invalid field.
    pub fn of(
        client: &Client,
        fields: &impl Fields,
        media_type: &str,
        output: &[u8],
    ) -> Result<Option<Self>, FieldError> {
        let fields = client.inner.conceal(fields.to_fingerprint_fields()?)?;
        let key = client.inner.tenant_key.as_deref();
        Ok(request_of(&fields).map(|request| Self {
            request: as_field(request),
            answer: as_field(answer_id(key, request, digest_words(media_type, output))),
        }))
    }
}

/// A request as one tenant key conceals it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct KeyedRequest {
    pub(super) id: Fingerprint,
    pub(super) key: Option<String>,
}

impl KeyedRequest {
    pub(super) fn of(entry: &Entry, write: &Write) -> Option<Self> {
        Some(Self {
            id: request_of(&write.fields)?,
            key: tenant::key_id(entry).map(str::to_owned),
        })
    }

    pub(super) fn of_result(trail: &AuditTrail) -> Option<Self> {
        let (event, write) = trail.newest_write()?;
        Self::of(&event.entry, write)
    }

    /// Returns the ID that some words have as its answer, if the client has its key.
    pub(super) fn answer(&self, client: &Client, words: Words) -> Option<Fingerprint> {
        let Some(id) = &self.key else {
            return Some(answer_id(None, self.id, words));
        };
        let keys = client.key_ring()?.keys().iter();
        let key: &TenantKey = keys
            .map(AsRef::as_ref)
            .find(|key: &&TenantKey| key.id() == *id)?;
        Some(answer_id(Some(key), self.id, words))
    }
}

pub(super) fn as_field(id: Fingerprint) -> String {
    TaggedDigest::sha3(id.0).to_string()
}

/// A provider lays a stream and a whole response out differently, so white space does not count
/// there. Any other output is compared byte by byte.
pub(super) fn digest_words(media_type: &str, output: &[u8]) -> Words {
    let words =
        response_words::of(output).or_else(|| response_words::of_stream(media_type, output));
    match words {
        Some(words) => sha3_256(words.split_whitespace().collect::<String>().as_bytes()),
        None => sha3_256(output),
    }
}

/// Returns an answer's ID. `key` is the one under which `request` is concealed.
pub(super) fn answer_id(
    key: Option<&TenantKey>,
    request: Fingerprint,
    words: Words,
) -> Fingerprint {
    let digest = TaggedDigest::sha3(sha3_256(&[request.0, words].concat()));
    Fingerprint(
        key.map_or(digest, |key| key.pseudonym("answer", digest))
            .bytes,
    )
}

/// Returns the IDs of an item's answer under the key that writes, and then under each earlier one.
pub(super) fn answer_ids(
    key: Option<&TenantKey>,
    item: &SetItem,
) -> Result<Vec<Fingerprint>, FieldError> {
    let words = digest_words(&item.media_type(), &item.output);
    let id_of = |key, fields: &FingerprintFields| Some(answer_id(key, request_of(fields)?, words));
    let Some(current) = key else {
        return Ok(id_of(None, &item.fields).into_iter().collect());
    };

    let mut ids = Vec::new();
    let earlier = current.earlier().iter().rev().map(AsRef::as_ref);
    for key in [current].into_iter().chain(earlier) {
        ids.extend(id_of(Some(key), &key.conceal(item.fields.clone())?));
    }
    Ok(ids)
}

/// Returns the keyed digests of the words of an answer within a scope, under the newest key first.
pub fn words_ids(client: &Client, scope: Fingerprint, words: &str) -> Vec<String> {
    let digest = hex::encode(sha3_256(words.as_bytes()));
    let keys = client.typed_id_keys(&format!("{scope} {digest}"));
    keys.iter().map(|key| format!("{PREFIX}{key}")).collect()
}

/// Returns the ID under which one of [`words_ids`] is barred, for all prompts of its scope.
pub fn scope_answer_id(words_id: &str) -> Fingerprint {
    Fingerprint(sha3_256(words_id.as_bytes()))
}

/// Returns the trace ID that stands for an answer.
pub(super) fn as_trace(answer: Fingerprint) -> String {
    format!("{PREFIX}{}", answer.to_hex())
}

/// Returns whether a trace ID is a call's, and does not stand for words.
pub(super) fn is_of_call(trace: &str) -> bool {
    !trace.starts_with(PREFIX)
}

/// Returns the trace of the call that made a write, if the write names one.
pub(super) fn trace_of(write: &Write) -> Option<&str> {
    write.told.trace_id.as_deref().filter(|id| is_of_call(id))
}

/// Returns the ID of the answer that a write states.
pub(super) fn answer_of_write(write: &Write) -> Option<Fingerprint> {
    let digits = write.told.trace_id.as_deref()?.strip_prefix(PREFIX)?;
    hex::FromHex::from_hex(digits).ok().map(Fingerprint)
}

/// Returns the ID of the answer that a call's record states.
pub(super) fn answer_of_call(call: Record<'_>) -> Option<Fingerprint> {
    Fingerprint::parse(call.get(field::CANDOR_ANSWER)?).ok()
}

/// Returns the ID of the answer that a write or a call's record states.
pub(super) fn answer_in(entry: &Entry) -> Option<Fingerprint> {
    match &entry.body {
        Body::Write(write) => answer_of_write(write),
        _ => answer_of_call(Record::of(entry)?),
    }
}

/// Returns the ID of the request of a write or a call's record.
pub(super) fn request_in(entry: &Entry) -> Option<Fingerprint> {
    match &entry.body {
        Body::Write(write) => request_of(&write.fields),
        _ => Fingerprint::parse(Record::of(entry)?.get(field::CANDOR_REQUEST)?).ok(),
    }
}

impl Client {
    /// Gives each provider's response the earlier outputs with its words. One of those may be revoked
    /// without a record that bars the answer, or be the same request under an earlier tenant key.
    #[compiled_once]
    pub(super) async fn note_words(&self, items: &mut [SetItem]) -> Result<(), Error> {
        let mut wanted = Vec::new();
        for (position, item) in items.iter_mut().enumerate() {
            // A gateway's writes have the traces of their calls, and its guards do this work.
            if !item.guards.is_empty() || item.fields.pattern() == Pattern::ResultOnly {
                continue;
            }
            let Some(words) = response_words::of(&item.output) else {
                continue;
            };

            // Ledgers before version 6 of the rules have only the first sort of ID.
            let mut ids = words_ids(self, item.fields.fingerprint(), &words);
            let answers = answer_ids(self.inner.tenant_key.as_deref(), item)?;
            ids.extend(answers.into_iter().map(as_trace));

            let trace = &mut item.options.told.trace_id;
            *trace = trace.take().or(ids.first().cloned());
            wanted.extend(ids.into_iter().map(|id| (position, by_trace(id))));
        }
        if wanted.is_empty() || !self.may_search().await? {
            return Ok(());
        }

        let (positions, searches): (Vec<_>, _) = wanted.into_iter().unzip();
        let pages = self.find_newest(searches, EARLIER_MAX).await?;
        for (position, page) in positions.into_iter().zip(pages) {
            for found in page {
                if let Body::Write(write) = &found.entry.body
                    && let Some(item) = items.get_mut(position)
                {
                    item.same_words
                        .insert((write.fields.fingerprint(), write.output_hash));
                }
            }
        }
        Ok(())
    }
}
