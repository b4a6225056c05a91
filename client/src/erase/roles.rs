//! Refuses to erase by a role that the case never had, which would leave the intended one readable.

use std::collections::BTreeSet;

use candor_ledger::entry::Subject;
use candor_ledger::escape::escaped;
use candor_ledger::fingerprint::FieldError;
use candor_ledger::ids::Seq;
use candor_ledger::internal::FieldErrorExt as _;
use candor_records::record::schema::RecordKind;

use crate::client::Client;
use crate::erase::request::{ErasureRequest, decision_targets};
use crate::error::Error;
use crate::request::record::KEY_ROLE;
use crate::scope::records_of;

/// The kind of a dead letter's stand-in, which does not tell the roles of the dead letter.
const STAND_IN_KIND: &str = "unfit";

/// Checks the roles against the records under all spellings of one subject. Returns those that only
/// a record which is not in the ledger can have.
pub(super) async fn check(
    client: &Client,
    subjects: &[Subject],
    roles: &[String],
) -> Result<Vec<String>, Error> {
    if roles.is_empty() {
        return Ok(Vec::new());
    }

    let mut case = CaseRoles::read(client, subjects).await?;
    if case.unknown(roles).is_empty() {
        return Ok(Vec::new());
    }

    // The record with that role may not be sealed yet.
    client.read_barrier().await?;
    case = CaseRoles::read(client, subjects).await?;
    let mut unknown = case.unknown(roles);

    // Nobody knows the roles of records that are still in a journal.
    let may_be_waiting = case.newest.is_none() && matches!(subjects, [Subject::Decision(_), ..]);
    if unknown.is_empty() || may_be_waiting || case.has_stand_in {
        return Ok(unknown.into_iter().cloned().collect());
    }

    // A record that waited during an earlier erasure has arrived without the erased roles.
    let targets: Vec<_> = subjects
        .iter()
        .flat_map(|subject| decision_targets(subject, client))
        .collect();
    let earlier = Seq(0)..case.newest.unwrap_or_default();
    let applies = |request: &ErasureRequest| targets.contains(&request.target);
    for request in ErasureRequest::find(client, earlier, applies).await? {
        unknown.retain(|role| !request.roles.contains(role));
    }

    match unknown.first() {
        Some(role) => Err(case.refusal(role).into()),
        None => Ok(Vec::new()),
    }
}

#[derive(Default)]
struct CaseRoles {
    /// The roles of all contents, erased or not.
    roles: BTreeSet<String>,
    /// The newest record that is not a hold.
    newest: Option<Seq>,
    has_stand_in: bool,
}

impl CaseRoles {
    async fn read(client: &Client, subjects: &[Subject]) -> Result<Self, Error> {
        let mut case = Self::default();
        for subject in subjects {
            let trail = client.trail_or_empty(subject).await?;
            for record in records_of(&trail) {
                case.roles.extend(record.body.content.keys().cloned());
                case.has_stand_in |= record.is(STAND_IN_KIND);
                if !record.is_a(RecordKind::Hold) {
                    case.newest = case.newest.max(Some(record.entry.seq));
                }
            }
        }
        Ok(case)
    }

    fn unknown<'r>(&self, roles: &'r [String]) -> Vec<&'r String> {
        roles
            .iter()
            .filter(|role| !self.roles.contains(*role))
            .collect()
    }

    fn refusal(&self, role: &str) -> FieldError {
        let known: Vec<_> = self
            .roles
            .iter()
            .filter(|role| *role != KEY_ROLE)
            .map(|role| format!("`{}`", escaped(role)))
            .collect();
        let known = if known.is_empty() {
            "none".to_owned()
        } else {
            known.join(", ")
        };

        let problem = format!(
            "includes `{}`, which no content of this subject has, so nothing was erased. Its \
             roles: {known}. Erasable fields are in the role `texts`; give no role to erase \
             everything",
            escaped(role)
        );
        FieldError::new("roles", problem)
    }
}
