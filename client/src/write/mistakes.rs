//! The mistakes that would put personal data beyond an erasure's reach.
//!
//! A caller who waits is refused, and can correct the call. A record of something that has happened
//! already is mended instead, and so is one whose case exists.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::entry::Subject;
use candor_ledger::escape::escaped;
use candor_ledger::fingerprint::FieldError;
use candor_ledger::internal::FieldErrorExt as _;
use candor_macros::compiled_once;
use candor_records::record::privacy::is_personal_id;
use candor_records::record::{names, persons, warnings};
use serde_json::Value;

use crate::client::Client;
use crate::error::{Error, Fault};
use crate::record::search::by_decision;
use crate::request::parsed::ParsedRecord;
use crate::request::record::NewRecord;

/// A mistake in a record. Its messages have no value, because they end up in logs.
enum Mistake {
    /// The decision ID is an e-mail address or the like.
    PersonalId,
    /// The record names nobody, and this field is one typo from a person's.
    MisspeltPerson { field: String, person: Value },
}

impl Mistake {
    fn all_in(record: &NewRecord) -> Vec<Self> {
        let is_personal = personal_id(record).is_some();
        let id = is_personal.then_some(Self::PersonalId);
        id.into_iter().chain(misspelt_person(record)).collect()
    }

    fn refusal(&self) -> FieldError {
        match self {
            Self::PersonalId => FieldError::new(
                "subject",
                "looks like an e-mail address or other personal data, and no erasure removes an \
                 ID: use a case number, and name the person in the field `person`",
            ),
            Self::MisspeltPerson { field, .. } => FieldError::new(
                "record",
                format!(
                    "has `{}`, which is one typo from a person's field, so their erasure would \
                     miss it: call it `person`, or give it another name if it is nobody's ID",
                    escaped(field)
                ),
            ),
        }
    }

    fn notice(&self) -> String {
        match self {
            Self::PersonalId => "the decision ID looks like an e-mail address or other personal \
                data, so a new case is stored under its pseudonym: use a case number, and name the \
                person in the field `person`"
                .to_owned(),
            Self::MisspeltPerson { field, .. } => format!(
                "`{}` is one typo from a person's field, and is taken for `person`",
                escaped(field)
            ),
        }
    }
}

impl ParsedRecord {
    /// Says how the record is mended, for a caller who will not be refused.
    pub fn mended_mistakes(&self) -> Vec<String> {
        let mistakes = Mistake::all_in(&self.record);
        mistakes.iter().map(Mistake::notice).collect()
    }
}

fn personal_id(record: &NewRecord) -> Option<&str> {
    decision_id(record).filter(|id| is_personal_id(&names::display(id)))
}

fn decision_id(record: &NewRecord) -> Option<&str> {
    match &record.subject {
        Subject::Decision(id) => Some(id),
        _ => None,
    }
}

/// A field that the client lists as permanent is the program's own, so only erasable ones count.
fn misspelt_person(record: &NewRecord) -> Option<Mistake> {
    if record.record.get(persons::FIELD).is_some() {
        return None;
    }

    let mut names = record.erasable_names().into_iter();
    let field =
        names.find(|name| warnings::is_misspelt_person(&record.kind, &record.schema, name))?;
    let value = record.erasable_fields()?.get(&field)?.to_value();
    let person = persons::to_value(persons::of(&value)?)?;
    Some(Mistake::MisspeltPerson { field, person })
}

/// Mends each record, or returns its refusal. The flag beside it says whether it is decided.
#[compiled_once]
pub(super) async fn mend_or_refuse(
    client: &Client,
    records: Vec<(&mut ParsedRecord, bool)>,
) -> Result<Vec<Option<FieldError>>, Error> {
    let mut mistakes = Vec::with_capacity(records.len());
    let mut ids = BTreeSet::new();
    let mut may_refuse = false;
    for (parsed, is_decided) in &records {
        let found = Mistake::all_in(&parsed.record);
        let is_refusable = !is_decided && !found.is_empty();
        if is_refusable || personal_id(&parsed.record).is_some() {
            ids.extend(decision_id(&parsed.record).map(str::to_owned));
        }
        may_refuse |= is_refusable;
        mistakes.push(found);
    }
    let cases = existing_cases(client, ids, may_refuse).await?;

    let mut refusals = Vec::with_capacity(records.len());
    for ((parsed, is_decided), mistakes) in records.into_iter().zip(mistakes) {
        let case = decision_id(&parsed.record).and_then(|id| cases.get(id));
        if !is_decided && case.is_none() {
            refusals.push(mistakes.first().map(Mistake::refusal));
            continue;
        }

        for mistake in mistakes {
            if !is_decided && matches!(mistake, Mistake::MisspeltPerson { .. }) {
                tracing::warn!("{}", mistake.notice());
            }
            mend(client, parsed, mistake, case);
        }
        refusals.push(None);
    }
    Ok(refusals)
}

/// Moves the rows with personal IDs to their cases. Fails if one has none.
pub(super) async fn place_or_refuse_rows(
    client: &Client,
    records: &mut [NewRecord],
) -> Result<(), Error> {
    let ids = records.iter().filter_map(personal_id).map(str::to_owned);
    let cases = existing_cases(client, ids.collect(), true).await?;

    for record in records {
        if let Some(id) = personal_id(record) {
            let case = cases.get(id).ok_or_else(|| Mistake::PersonalId.refusal())?;
            record.subject = Subject::Decision(case.clone());
        }
    }
    Ok(())
}

fn mend(client: &Client, parsed: &mut ParsedRecord, mistake: Mistake, case: Option<&String>) {
    let record = &mut parsed.record;
    match mistake {
        Mistake::PersonalId => {
            let id = decision_id(record).unwrap_or_default();
            let case = case.cloned().unwrap_or_else(|| client.storable_id(id));
            record.subject = Subject::Decision(case);
        }
        Mistake::MisspeltPerson { person, .. } => {
            parsed.released_fields.push(record.record.clone());
            let person = candor_records::value::json::canonical_value(&person);
            record.record.insert(persons::FIELD.to_owned(), person);
        }
    }
}

/// Returns the case of each ID that has one: under the ID itself, or else under its pseudonym.
async fn existing_cases(
    client: &Client,
    ids: BTreeSet<String>,
    must_be_sure: bool,
) -> Result<BTreeMap<String, String>, Error> {
    if ids.is_empty() {
        return Ok(BTreeMap::new());
    }

    let search = async {
        if !client.may_search().await? {
            return Ok(BTreeMap::new());
        }

        let cases = find_cases(client, &ids).await?;
        if cases.len() == ids.len() || !must_be_sure {
            return Ok(cases);
        }

        // A logger may just have added the decision.
        client.await_committed().await?;
        find_cases(client, &ids).await
    };
    match search.await {
        Err(error) if error.fault() == Fault::World => Err(error),
        // An invalid ID fails the search, and then fails its own record.
        found => Ok(found.unwrap_or_default()),
    }
}

async fn find_cases(
    client: &Client,
    ids: &BTreeSet<String>,
) -> Result<BTreeMap<String, String>, Error> {
    let mut candidates = Vec::new();
    for id in ids {
        let cases = std::iter::once(names::name(id)).chain(client.id_pseudonyms(id));
        candidates.extend(cases.map(|case| (id, case)));
    }
    let searches = candidates.iter().map(|(_, case)| by_decision(case.clone()));
    let found = client.find_newest(searches.collect(), 1).await?;

    let mut cases = BTreeMap::new();
    for ((id, case), entries) in candidates.into_iter().zip(found) {
        if !entries.is_empty() {
            cases.entry(id.clone()).or_insert(case);
        }
    }
    Ok(cases)
}
