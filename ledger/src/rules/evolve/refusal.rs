//! Checks of refusals: an operation that the state allows must not be refused.

use super::EntryCheck;
use crate::rules::allowed::{
    Effective, SetVerdict, judge_reinstate, judge_revoke, judge_set, judge_supersede,
    refuse_erased, refuse_model, refuse_model_supersede, subject_state,
};
use crate::rules::error::{EvolveError, Rule};
use crate::rules::state::{Response, ResultRecord, StateView};
use candor_verify::entry::{Op, Refusal, Refused, Subject, SubjectState};
use candor_verify::fingerprint::{Fingerprint, Pattern};
use candor_verify::internal::RefusalExt as _;

impl<V: StateView> EntryCheck<'_, V> {
    /// Fails if the entry's operation should have been refused.
    pub(super) fn require_no_refusal(&self, refusal: Option<Refusal>) -> Result<(), EvolveError> {
        match refusal {
            Some(refusal) => self.require_allowed(Err(refusal)),
            None => Ok(()),
        }
    }

    /// Unwraps a verdict, or fails because the entry's operation should have been refused.
    pub(super) fn require_allowed<T>(&self, verdict: Result<T, Refusal>) -> Result<T, EvolveError> {
        verdict.map_err(|refusal| {
            let expected = format!("`cache.refused` for `{refusal}`");
            self.broken(Rule::Refusal, expected, self.entry.op())
        })
    }

    /// Checks a refusal about a fingerprint by deciding the request again, as far as the entry
    /// records it.
    pub(super) fn check_result_refusal(
        &self,
        fingerprint: Fingerprint,
        record: &ResultRecord,
        effective: &Effective,
        refused: &Refused,
    ) -> Result<Response, EvolveError> {
        self.require(Rule::State, &effective.state(), &refused.state)?;

        let view = self.view;
        let tenant = self.entry.tenant.as_str();
        let found = &refused.refusal;
        let output_hash = named_output(found);
        let expected = match refused.asked {
            Op::CacheReinstate => {
                judge_reinstate(view, tenant, record, effective, output_hash)?.err()
            }
            Op::CacheRevoke => judge_revoke(effective, output_hash).err(),
            Op::CacheSupersede => {
                let successor = named_successor(found);
                let verdict = judge_supersede(view, tenant, fingerprint, effective, successor)?;
                match (verdict, found) {
                    // The chain of successors may go on through stubs.
                    (
                        Ok(_) | Err(Refusal::SuccessorAbsent { .. }),
                        Refusal::SuccessorCircular { .. } | Refusal::SuccessorChainTooLong { .. },
                    ) if self.context.awaits_removal => Some(found.clone()),
                    (verdict, _) => verdict.err(),
                }
            }
            Op::CacheVerify => self.confirm_size_ahead(found),
            Op::CacheWrite => self.recompute_write_refusal(record, effective, found)?,
            // No other operation on a fingerprint is ever refused.
            _ => None,
        };
        self.require_refusal(expected, refused)
    }

    /// Checks a refusal about a model or decision.
    pub(super) fn check_other_refusal(&self, refused: &Refused) -> Result<Response, EvolveError> {
        let view = self.view;
        let tenant = self.entry.tenant.as_str();
        let state = subject_state(view, tenant, &self.entry.subject)?;
        self.require(Rule::State, &state, &refused.state)?;
        let Subject::Model(model) = &self.entry.subject else {
            return self.require_refusal(self.confirm_size_ahead(&refused.refusal), refused);
        };

        let expected = match (refused.asked, &refused.refusal) {
            (Op::CacheVerify, found) => self.confirm_size_ahead(found),
            (
                Op::ModelSupersede,
                Refusal::SuccessorCircular {
                    successor: Subject::Model(to),
                }
                | Refusal::SuccessorChainTooLong {
                    successor: Subject::Model(to),
                },
            ) => refuse_model_supersede(view, tenant, model, to)?,
            // An already superseded model is refused before its requested successor is examined.
            (Op::ModelSupersede, _) if state == SubjectState::Superseded => {
                refuse_model_supersede(view, tenant, model, model)?
            }
            _ => None,
        };
        self.require_refusal(expected, refused)
    }

    /// Recomputes the refusal of a write. The entry records only the refusal's details, not the
    /// write's fields.
    fn recompute_write_refusal(
        &self,
        record: &ResultRecord,
        effective: &Effective,
        found: &Refusal,
    ) -> Result<Option<Refusal>, EvolveError> {
        match found {
            Refusal::ModelVersionMismatch {
                model_version,
                observed_model_version,
            } => Ok((model_version != observed_model_version).then(|| found.clone())),
            Refusal::ModelSuperseded {
                model: Subject::Model(model),
                ..
            } => {
                if record.kind.is_some() && record.model() != Some(model) {
                    return Ok(None);
                }
                Ok(refuse_model(self.view, &self.entry.tenant, Some(model))?)
            }
            _ => {
                let superseded = refuse_model(self.view, &self.entry.tenant, record.model())?;
                if superseded.is_some() {
                    return Ok(superseded);
                }

                let erased = refuse_erased(self.view, &self.entry.tenant, named_output(found))?;
                if erased.is_some() {
                    return Ok(erased);
                }

                let pattern = record.pattern().unwrap_or(Pattern::Exact);
                match judge_set(record, effective, pattern, named_output(found)) {
                    SetVerdict::Refuse(refusal) => Ok(Some(refusal)),
                    _ => Ok(None),
                }
            }
        }
    }

    /// Returns `found` if it refuses an attestation whose size is indeed beyond the ledger's.
    fn confirm_size_ahead(&self, found: &Refusal) -> Option<Refusal> {
        match found {
            Refusal::SizeAhead { size } if size.0 > self.entry.seq.0 => Some(found.clone()),
            _ => None,
        }
    }

    /// Checks that the entry's refusal is the recomputed one. `None` means that none was due.
    fn require_refusal(
        &self,
        expected: Option<Refusal>,
        refused: &Refused,
    ) -> Result<Response, EvolveError> {
        if expected.as_ref() == Some(&refused.refusal) {
            return Ok(Response::Refused {
                state: refused.state,
                refusal: refused.refusal.clone(),
            });
        }

        let op = refused.asked;
        let expected = match expected {
            None => format!("`{op}` not to be refused for this reason"),
            Some(refusal) => format!("`{op}` to be refused for `{}`", refusal.to_text()),
        };
        let found = format!("refused for `{}`", refused.refusal.to_text());
        Err(self.broken(Rule::Refusal, expected, found))
    }
}

/// Returns the output that the refusal names. Other refusals do not depend on the output, so a
/// placeholder is returned.
fn named_output(refusal: &Refusal) -> [u8; 32] {
    match refusal {
        Refusal::NotRevoked { output_hash }
        | Refusal::OutputErased { output_hash }
        | Refusal::OutputMismatch { output_hash }
        | Refusal::OutputRevoked { output_hash }
        | Refusal::VersionActive { output_hash } => *output_hash,
        _ => [0; 32],
    }
}

/// Returns the successor that the refusal names, like [`named_output`].
fn named_successor(refusal: &Refusal) -> Fingerprint {
    match refusal.successor() {
        Some(Subject::Fingerprint(successor)) => successor,
        _ => Fingerprint([0; 32]),
    }
}
