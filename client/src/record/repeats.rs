//! Compares a model's results with what their cases already say, before they are recorded.

use candor_macros::compiled_once;
use candor_records::case::Case;
use candor_records::case::repeats::{is_override, is_same};
use candor_records::record::digests::REFERENCES;
use candor_records::record::privacy::ERASABLE_FIELDS_ROLE;
use candor_records::record::view::Record;

use super::person::stated_persons;
use super::search::{ANY_KIND, search_for};
use crate::client::Client;
use crate::error::Error;
use crate::request::record::NewRecord;
use crate::response::recorded::Recorded;

/// What a case says of a record that is about to be added.
#[derive(Clone, Debug, Default)]
pub struct Precedent {
    /// Its latest record of that kind that is not retracted.
    pub latest: Option<Recorded>,
    /// Whether the new record would only repeat that one.
    pub is_repeat: bool,
    /// Whether the case is about other persons.
    pub has_other_person: bool,
}

impl Client {
    /// Returns the precedent of each record, or nothing if the caller may not read.
    ///
    /// New IDs cost one search, and no wait for a seal. `are_known` says that some are not new.
    #[compiled_once]
    pub(crate) async fn find_precedents(
        &self,
        records: &[NewRecord],
        are_known: bool,
    ) -> Result<Option<Vec<Precedent>>, Error> {
        // Asking first keeps a denial out of the access trail.
        let caller = self.whoami().await?;
        if !caller.may("read") {
            return Ok(None);
        }

        let search =
            |record: &NewRecord| search_for(&(record.subject.clone(), ANY_KIND.to_owned()));
        let searches: Vec<_> = records.iter().map(search).collect();
        if !are_known && self.find_each(&searches).await?.iter().all(Vec::is_empty) {
            return Ok(Some(vec![Precedent::default(); records.len()]));
        }

        self.await_committed().await?;
        // Pseudonyms depend on it.
        self.register().await?;
        let cases = self.find_each(&searches).await?;
        let precedents = records
            .iter()
            .zip(&cases)
            .map(|(record, found)| self.precedent(record, found, &caller.actor));
        Ok(Some(precedents.collect()))
    }

    fn precedent(&self, record: &NewRecord, found: &[Recorded], actor: &str) -> Precedent {
        let case = Case::new(found.iter().map(|recorded| &recorded.entry));
        let latest = case.records().rfind(|earlier| earlier.is(&record.kind));
        let is_repeat = latest.is_some_and(|latest| {
            let mut since = case
                .records()
                .filter(|later| later.entry.seq > latest.entry.seq);
            latest.entry.actor == actor
                && !adds_contents(record, latest)
                && !since.any(is_override)
                && is_same(&latest.body.record, &self.ledger_fields(record))
        });

        let state = self.inner.register.known();
        let known = case.persons();
        let stated = stated_persons(&record.record);
        let is_known = |person: &&str| {
            let pseudonyms = self.pseudonyms_under(&state.register, person);
            pseudonyms
                .iter()
                .any(|pseudonym| known.contains(pseudonym.as_str()))
        };

        let seq = latest.map(|latest| latest.entry.seq);
        Precedent {
            latest: found
                .iter()
                .find(|recorded| Some(recorded.seq()) == seq)
                .cloned(),
            is_repeat,
            has_other_person: !known.is_empty()
                && !stated.is_empty()
                && !stated.iter().any(is_known),
        }
    }
}

/// Erasable fields cannot be compared, and an earlier call may have stored only its input's digest.
fn adds_contents(record: &NewRecord, earlier: Record<'_>) -> bool {
    let mut roles = record.contents.iter().map(|content| content.role.as_str());
    roles.any(|role| {
        (role == ERASABLE_FIELDS_ROLE && !has_only_kept_digests(record))
            || (role == "input" && !earlier.body.content.contains_key(role))
    })
}

/// Returns whether the erasable fields only repeat digests, whose keyed forms can be compared.
fn has_only_kept_digests(record: &NewRecord) -> bool {
    let is_kept =
        |name: &String| REFERENCES.contains(&name.as_str()) && record.record.get(name).is_some();
    let fields = record.erasable_fields();
    fields.is_some_and(|fields| fields.keys().all(is_kept))
}
