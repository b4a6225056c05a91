//! A legal hold on everything about a person.
//!
//! It is a record in a case of its own, which names the person. Their cases get derived holds, so
//! lifting it leaves every other hold on them in force.

use candor_ledger::entry::Subject;
use candor_ledger::fingerprint::FieldError;
use candor_ledger::internal::FieldErrorExt as _;
use candor_macros::compiled_once;
use candor_records::record::names;
use candor_records::record::privacy::PERSON_IDS_ROLE;
use candor_records::record::schema::{HoldAction, RecordFields, RecordKind, field};

use super::held_person::{PREFIX, held};
use super::standing::StandingHolds;
use super::{HoldChange, derived};
use crate::client::Client;
use crate::erase::ErasureTarget;
use crate::error::Error;
use crate::record::person::{Coverage, Gap};
use crate::request::options::ChangeOptions;
use crate::request::record::NewRecord;
use crate::scope::links::mentions;
use crate::scope::policy::Verb;
use crate::scope::start::Start;

impl Client {
    /// Puts every case under a legal hold that an erasure of the person would take, and those that
    /// name the person later, under any tenant key. It also covers the candidates that have their ID.
    /// It waits until that is sealed.
    ///
    /// # Errors
    /// [`Error::Field`] if no record names the person, or if the approver or the reason does.
    /// [`Error::Key`] if the client lacks a registered key. See [`Client::add_record`] for the rest.
    #[compiled_once]
    pub async fn set_person_hold(
        &self,
        person: &str,
        approver: &str,
        reason_code: Option<&str>,
    ) -> Result<HoldChange, Error> {
        ErasureTarget::Person(person).check_privacy(reason_code.unwrap_or_default(), approver)?;
        let gaps = self.flush_gateways().await?;
        let coverage = self.coverage(person).await?;
        Gap::ensure_no_missing_key(&coverage.gaps)?;

        // A hold under a wrong name looks like protection, and gives none.
        let standing = self.standing_hold(&coverage.names()).await?;
        let start = Start::person(self, Verb::HoldPerson, &coverage).await?;
        if start.found_person().is_empty() && !self.may_be_named(&coverage).await? {
            let problem = "is named in no record, so nothing was put on hold: check the spelling";
            return Err(FieldError::new("person", problem).into());
        }

        let digest = self.link_digest(&[PREFIX.as_bytes(), names::normalise(person).as_bytes()]);
        let case = standing.unwrap_or_else(|| Subject::Decision(format!("{PREFIX}{digest:.16}")));
        let fields = RecordFields::new(RecordKind::Hold)
            .with(field::HOLD_ACTION, HoldAction::Set)
            .with(field::APPROVER, approver)
            .with(field::PERSON, person)
            .with_optional(field::REASON_CODE, reason_code);
        let mut record = NewRecord::typed(case, fields)?;
        if !coverage.spellings.is_empty() {
            let ids = serde_json::json!([person]).to_string();
            record = record.with(PERSON_IDS_ROLE, "application/json", ids);
        }

        let mut change = HoldChange::new(self.add_record(record, ChangeOptions::default()).await?);
        let gaps = gaps
            .iter()
            .map(|gap| format!("the hold may not cover {gap}"));
        change.warnings.extend(gaps);
        if let Err(error) = derived::set(self, &mut change, start).await {
            change.warnings.push(format!(
                "the hold is recorded, but may not cover all of the person's cases, so repeat it: {error}"
            ));
        }
        Ok(change)
    }

    /// Lifts the hold of [`Client::set_person_hold`]. A case that has a hold of its own keeps it.
    ///
    /// # Errors
    /// [`Error::Field`] if there is no such hold. See [`Client::lift_hold`] for the rest.
    #[compiled_once]
    pub async fn lift_person_hold(
        &self,
        person: &str,
        approver: &str,
        reason_code: Option<&str>,
    ) -> Result<HoldChange, Error> {
        ErasureTarget::Person(person).check_privacy(reason_code.unwrap_or_default(), approver)?;
        let names = self.coverage(person).await?.names();
        let Some(case) = self.standing_hold(&names).await? else {
            let problem = "is not under a hold: a hold on a case is lifted by that case's ID";
            return Err(FieldError::new("person", problem).into());
        };
        self.lift_hold(&case, approver, reason_code).await
    }

    /// Whether any record has the person's ID in another spelling, or in its erasable data.
    async fn may_be_named(&self, coverage: &Coverage) -> Result<bool, Error> {
        let others = &coverage.of_other_spellings;
        let names = [&*coverage.pseudonyms, others].concat();
        Ok(
            (!others.is_empty() && !self.find_pseudonyms(others).await?.is_empty())
                || !mentions::listed(self, &names).await?.is_empty()
                || !mentions::search(self, &coverage.spellings)
                    .await?
                    .is_empty(),
        )
    }

    /// Returns the case of the hold on the person with these pseudonyms.
    pub(crate) async fn standing_hold(&self, names: &[String]) -> Result<Option<Subject>, Error> {
        let holds = StandingHolds::read(self).await?;
        let mut stated = holds.all_stated();
        let hold = stated.find(|hold| held(*hold).iter().any(|name| names.contains(name)));
        Ok(hold.map(|hold| hold.entry.subject.clone()))
    }
}
