//! Reads a hold on a person: whom it is on, and which cases it covers.
//!
//! The hold's entry has the pseudonym under one key. Its erasable content has the ID itself, from which
//! follow those under later keys, and those of the other spellings.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};

use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::{Subject, tenant};
use candor_macros::compiled_once;
use candor_records::record::names;
use candor_records::record::privacy::PERSON_IDS_ROLE;
use candor_records::record::view::Record;

use super::standing::StandingHolds;
use crate::client::Client;
use crate::error::Error;
use crate::record::batch_read::{Access, Wanted};
use crate::record::person::{Gap, digest};
use crate::scope::links::mentions;
use crate::scope::start::cases_of;

/// The start of the ID of such a hold's case. A keyed digest of the person follows.
pub const PREFIX: &str = "person-hold-";

pub(super) fn is_hold(hold: Record<'_>) -> bool {
    matches!(&hold.entry.subject, Subject::Decision(id) if id.starts_with(PREFIX))
}

/// Returns the pseudonym of the person whom a hold is on, or nothing for a hold on a case.
pub(super) fn held(hold: Record<'_>) -> Vec<String> {
    if !is_hold(hold) {
        return Vec::new();
    }
    tenant::persons(hold.entry)
}

/// Returns the pseudonyms that a hold covers: of every spelling, and under every key of the ring.
pub(super) async fn covered(client: &Client, hold: Record<'_>) -> Result<Vec<String>, Error> {
    let register = &client.inner.register.known().register;
    let mut pseudonyms = BTreeSet::new();
    for stated in held(hold) {
        pseudonyms.extend(client.pseudonyms_under(register, &stated));
        pseudonyms.insert(stated);
    }

    if is_hold(hold) {
        for digest in spellings(client, hold).await? {
            pseudonyms.extend(
                client
                    .under_each_key(digest)
                    .iter()
                    .map(ToString::to_string),
            );
        }
    }
    Ok(pseudonyms.into_iter().collect())
}

/// Returns the unkeyed digests of the held ID's spellings. The ledger records each read, so a client
/// reads an ID only once.
async fn spellings(client: &Client, hold: Record<'_>) -> Result<Vec<TaggedDigest>, Error> {
    let Some(content) = hold.body.content.get(PERSON_IDS_ROLE) else {
        return Ok(Vec::new());
    };
    let cache: &Mutex<BTreeMap<_, _>> = &client.inner.held_persons;
    let lock = || cache.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(known) = lock().get(&content.digest) {
        return Ok(known.clone());
    }

    let mut reader = client.content_reader();
    let wanted = [Wanted::of(hold.entry, [PERSON_IDS_ROLE])];
    reader.prefetch(Access::Search, &wanted).await?;
    let stored = reader.read(hold.entry.seq, PERSON_IDS_ROLE).await;
    let ids: Vec<String> = match stored.and_then(|stored| stored.whole()) {
        // The hold has been lifted since, or its key is lost.
        Err(error) if error.is_erased() || matches!(error, Error::NotOpened { .. }) => Vec::new(),
        read => serde_json::from_slice(&read?.value).unwrap_or_default(),
    };

    let ever_folded = client.inner.register.known().register.ever_folded();
    let mut digests = Vec::new();
    for id in ids {
        let own = names::person_spellings(&id, ever_folded);
        let all = own.into_iter().chain(names::other_spellings(&id));
        digests.extend(all.map(|spelling| digest(&spelling)));
    }
    lock().insert(content.digest, digests.clone());
    Ok(digests)
}

/// Returns the cases that name or mention a held person by now. `ids` are those of one person's cases
/// under every key, if the caller knows them: the hold may lack the person's ID.
///
/// # Errors
/// [`Error::Key`] if the client could not recognise the person under a key that is in use.
pub(super) async fn cases(
    client: &Client,
    hold: Record<'_>,
    ids: &[String],
) -> Result<BTreeSet<Subject>, Error> {
    let state = client.inner.fetch_register(None).await?;
    if state.register.keys().len() > 1 {
        let mut gaps = client.gaps(&state);
        gaps.retain(|gap| matches!(gap, Gap::MissingKey(id) if state.register.is_usable(id)));
        Gap::ensure_no_missing_key(&gaps)?;
    }

    let names = covered(client, hold).await?;
    let mut cases = BTreeSet::new();
    if !names.is_empty() {
        cases = cases_of(&client.find_pseudonyms(&names).await?);
        let mentioning = mentions::listed(client, &names).await?;
        cases.extend(mentioning.into_iter().map(|entry| entry.subject));
    }

    let known: BTreeSet<_> = ids
        .iter()
        .map(|id| Subject::Decision(names::name(id)))
        .collect();
    if known.contains(&hold.entry.subject) {
        cases.extend(known);
    }

    // The hold on another spelling is somebody's own decision, and must end when they lift it.
    cases.retain(|case| !matches!(case, Subject::Decision(id) if id.starts_with(PREFIX)));
    Ok(cases)
}

/// Returns the cases of the holds on persons that would not cover what a new tenant key writes, or
/// `None` if the client may not search for holds.
///
/// # Errors
/// See [`Error`].
#[compiled_once]
pub async fn holds_without_id(client: &Client) -> Result<Option<Vec<String>>, Error> {
    if !client.may_search().await? {
        return Ok(None);
    }

    let holds = StandingHolds::read(client).await?;
    let mut has_id = BTreeMap::<_, bool>::new();
    for hold in holds.all_stated().filter(|hold| is_hold(*hold)) {
        let is_known =
            hold.body.content.contains_key(PERSON_IDS_ROLE) || tenant::key_id(hold.entry).is_none();
        *has_id.entry(hold.entry.subject.to_string()).or_default() |= is_known;
    }
    has_id.retain(|_, has_id| !*has_id);
    Ok(Some(has_id.into_keys().collect()))
}
