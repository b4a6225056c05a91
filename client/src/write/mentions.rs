//! Lists the persons whom a record's erasable data mentions, so that their erasure finds it.

use std::collections::BTreeSet;

use candor_ledger::canonical::{Object, Value};
use candor_ledger::entry::tenant;
use candor_ledger::internal::mentions;
use candor_records::record::mentions::in_json;
use candor_records::record::names::Folding;
use candor_records::transcript::uploads;

use crate::record::person::person_digest;
use crate::request::privacy::TenantKey;
use crate::request::record::NewRecord;

/// The longest list. A record with more is searched by every erasure of a person.
const LISTED_MAX: usize = 32;

/// Returns the value of [`mentions::FIELD`] for a record that has these stored fields, if it needs one.
pub(super) fn of(
    record: &NewRecord,
    stored: &Object,
    folding: Folding,
    key: Option<&TenantKey>,
) -> Option<Value> {
    // The empty list spares erasures from reading every upload.
    if mentions::may_be_batch(&record.kind, stored) {
        let mut contents = record.contents.iter();
        let has_batch = contents.any(|content| uploads::is_batch(&content.value));
        return (!has_batch).then(|| Value::Array(Vec::new()));
    }

    let data = record.contents.iter().filter(|content| content.is_data());
    let ids: BTreeSet<_> = data.flat_map(|content| in_json(&content.value)).collect();

    let mut tokens = BTreeSet::new();
    for id in ids {
        let digest = person_digest(&id, folding);
        let pseudonym = key.map_or(digest, |key| key.pseudonym("person", digest));
        let pseudonym = pseudonym.to_string();
        if !tenant::persons_of(stored).any(|person| person == pseudonym) {
            tokens.insert(mentions::token(&pseudonym).to_owned());
        }
        if tokens.len() > LISTED_MAX {
            return Some(mentions::MANY.into());
        }
    }
    (!tokens.is_empty()).then(|| Value::Array(tokens.into_iter().map(Value::from).collect()))
}
