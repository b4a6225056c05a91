//! What one erasure tells the next about the candidates of its target.
//!
//! A quotation cannot be found again once the original is erased, and an officer's exclusion must
//! last. So both are recorded, as entry numbers under a hash of the target.

use std::collections::BTreeSet;

use candor_ledger::canonical::{Object, Value};
use candor_ledger::digest::sha3_256_parts;
use candor_ledger::entry::Subject;
use candor_ledger::ids::Seq;
use candor_ledger::internal::{HASHED_DECISION, ValueExt as _};
use candor_ledger::rules::erasure_request::{KIND, is_request};
use candor_ledger::rules::id_name;
use candor_records::record::names;
use candor_records::record::schema::field;
use candor_records::record::turn::{KEY_DIGITS, KEY_PREFIX};
use candor_records::record::view::Record;

use crate::client::Client;
use crate::error::Error;
use crate::record::search::{NextPage, by_trace};
use crate::request::options::ChangeOptions;
use crate::request::record::NewRecord;
use crate::response::recorded::Recorded;

const LISTED: &str = "candor_listed";
const EXCLUDED: &str = "candor_excluded";

/// The entry numbers in one record.
const NUMBERS_MAX: usize = 256;

#[derive(Default)]
pub(crate) struct CandidateNotes {
    /// The `call_id` of new notes.
    key: Option<String>,
    pub(crate) listed: BTreeSet<Seq>,
    pub(crate) excluded: BTreeSet<Seq>,
}

impl CandidateNotes {
    /// Reads the notes on a target that has these names in requests.
    pub(crate) async fn load(client: &Client, targets: &[String]) -> Result<Self, Error> {
        let keys: Vec<_> = targets.iter().map(|target| key_of(target)).collect();
        let found = find(client, &keys).await?;

        let mut notes = Self {
            key: keys.into_iter().next(),
            ..Self::default()
        };
        for record in found.iter().filter_map(|item| Record::of(&item.entry)) {
            notes.listed.extend(numbers(record, LISTED));
            notes.excluded.extend(numbers(record, EXCLUDED));
        }
        Ok(notes)
    }

    /// Records those of these entries that no note lists yet.
    pub(crate) async fn add_listed(
        &self,
        entries: &BTreeSet<Seq>,
        client: &Client,
        approver: &str,
    ) -> Result<(), Error> {
        self.add(LISTED, entries - &self.listed, client, approver)
            .await
    }

    /// The same for the candidates that were found to be somebody else's.
    pub(crate) async fn add_excluded(
        &self,
        entries: &BTreeSet<Seq>,
        client: &Client,
        approver: &str,
    ) -> Result<(), Error> {
        self.add(EXCLUDED, entries - &self.excluded, client, approver)
            .await
    }

    async fn add(
        &self,
        list: &str,
        entries: BTreeSet<Seq>,
        client: &Client,
        approver: &str,
    ) -> Result<(), Error> {
        let Some(key) = &self.key else {
            return Ok(());
        };
        for chunk in Vec::from_iter(entries).chunks(NUMBERS_MAX) {
            let numbers = chunk.iter().map(|seq| Value::number(seq.0)).collect();
            record(client, key, approver, &[(list, Value::Array(numbers))]).await?;
        }
        Ok(())
    }
}

/// Returns the notes under these keys.
pub(crate) async fn find(client: &Client, keys: &[String]) -> Result<Vec<Recorded>, Error> {
    let searches: Vec<_> = keys.iter().map(|key| by_trace(id_name(key))).collect();
    let mut found = client.find_rest(NextPage::new(searches)).await?;

    // Only a token that may erase can write these.
    found.retain(|item| {
        Record::of(&item.entry).is_some_and(|note| is_request(&note.entry.subject, &note.body.kind))
    });
    Ok(found)
}

/// Records a note. All of its fields are permanent.
pub(crate) async fn record(
    client: &Client,
    key: &str,
    approver: &str,
    values: &[(&str, Value)],
) -> Result<(), Error> {
    let common = [
        (field::APPROVER.name(), names::name(approver).into()),
        (field::CALL_ID.name(), key.into()),
    ];
    let mut fields = Object::new();
    let mut permanent = Vec::new();
    for (name, value) in common.iter().chain(values) {
        fields.insert((*name).to_owned(), value.clone());
        permanent.push((*name).to_owned());
    }

    let record = NewRecord {
        subject: Subject::Decision(HASHED_DECISION.to_owned()),
        kind: KIND.to_owned(),
        schema: candor_records::schema_of(KIND),
        record: fields,
        contents: Vec::new(),
        originals: None,
        is_imported: false,
    };
    let client = client.clone().with_permanent_fields(&permanent);
    Box::pin(client.add_record(record, ChangeOptions::default())).await?;
    Ok(())
}

pub(crate) fn key_of(target: &str) -> String {
    let digest = sha3_256_parts(&[b"candor.erasure-candidates.v1\n", target.as_bytes()]);
    format!("{KEY_PREFIX}{:.KEY_DIGITS$}", hex::encode(digest))
}

fn numbers(record: Record<'_>, list: &str) -> Vec<Seq> {
    let items = record
        .field(list)
        .and_then(Value::as_array)
        .unwrap_or_default();
    items.iter().filter_map(Value::as_u64).map(Seq).collect()
}
