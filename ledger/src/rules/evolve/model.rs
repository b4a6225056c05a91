//! Entries about models and decisions.

use super::EntryCheck;
use crate::rules::allowed::{refuse_model_supersede, reinstatement_problem};
use crate::rules::error::{EvolveError, Rule};
use crate::rules::state::{
    Cascade, Edits, Key, ModelSuperseded, Prefix, Record, Response, StateView,
};
use candor_verify::entry::{Attestation, Body, ModelSupersede};
use candor_verify::internal::AttestationExt as _;

impl<V: StateView> EntryCheck<'_, V> {
    /// Applies an entry whose subject is not a fingerprint.
    pub(super) fn change_model_or_decision(
        &self,
        changes: &mut Edits,
    ) -> Result<Option<Response>, EvolveError> {
        match &self.entry.body {
            Body::Erase(body) => Ok(Some(self.apply_erase(body, changes))),
            Body::ModelSupersede(body) if self.entry.reinstates_model() => {
                self.reinstate_model(body, changes).map(Some)
            }
            Body::ModelSupersede(body) => self.apply_model_supersede(body, changes).map(Some),
            Body::RecordAdd(body) => self.apply_record_add(body, changes).map(Some),
            Body::RecordRead(body) => self.check_record_read(body),
            Body::Refused(refused) => self.check_other_refusal(refused).map(Some),
            Body::Verify(attestation) => self.check_attestation(attestation).map(Some),
            _ => Err(self.broken(Rule::Subject, "a fingerprint", &self.entry.subject)),
        }
    }

    /// Marks a model as superseded, which lookups of its results see at once. The results' own
    /// entries follow one by one; see [`Cascade`].
    fn apply_model_supersede(
        &self,
        body: &ModelSupersede,
        changes: &mut Edits,
    ) -> Result<Response, EvolveError> {
        let tenant = &self.entry.tenant;
        let refusal = refuse_model_supersede(self.view, tenant, &body.from, &body.to)?;
        self.require_no_refusal(refusal)?;

        let tenant = tenant.clone();
        let model = body.from.clone();
        let first_result = self.view.next(&Prefix::by_model(&tenant, &model), None)?;
        if first_result.is_some() {
            let cause = self.entry.seq;
            let cascade = Cascade {
                tenant: tenant.clone(),
                model: model.clone(),
            };
            changes.put(Key::Cascade { cause }, Record::Cascade(cascade));
        }

        let superseded = ModelSuperseded {
            seq: self.entry.seq,
            to: body.to.clone(),
        };
        let key = Key::ModelSuperseded { tenant, model };
        changes.put(key, Record::ModelSuperseded(superseded));
        Ok(Response::ModelSuperseded)
    }

    fn reinstate_model(
        &self,
        body: &ModelSupersede,
        changes: &mut Edits,
    ) -> Result<Response, EvolveError> {
        let tenant = self.entry.tenant.clone();
        let model = body.from.clone();
        if let Some(problem) = reinstatement_problem(self.view, &tenant, &model)? {
            let expected = "a model that can be reinstated";
            return Err(self.broken(Rule::State, expected, format!("one that {problem}")));
        }

        changes.delete(Key::ModelSuperseded { tenant, model });
        Ok(Response::ModelSuperseded)
    }

    /// Checks an attestation's size and signature. Its root cannot be checked, because the state
    /// holds no tree.
    pub(super) fn check_attestation(
        &self,
        attestation: &Attestation,
    ) -> Result<Response, EvolveError> {
        let size = attestation.size.0;
        let seq = self.entry.seq.0;
        if size > seq {
            let expected = format!("a size of at most `{seq}`");
            return Err(self.broken(Rule::Refusal, expected, size));
        }

        let tenant = &self.entry.tenant;
        let subject = &self.entry.subject;
        if attestation.is_signed(&self.log.origin, tenant, subject) {
            Ok(Response::Attested)
        } else {
            let expected = "a signature that verifies under `auditor`";
            Err(self.broken(Rule::Signature, expected, "an invalid signature"))
        }
    }
}
