//! Converts the SDK's results to history events.

use candor_client::{Attested, CacheMiss, Error, Lookup, Provenance, Recorded, Revoked};
use candor_ledger::digest::sha3_256;

use super::{Class, EventKind, F, OpError, OpResult, Response, Tries, class_of, hex_of, key_of};

/// The completion of one operation, as a run stores it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Completion {
    /// The event for the history.
    pub kind: EventKind,
    /// The proof that came with the response, for `receipts.jsonl`. A receipt operation must have
    /// one, or the run cannot be checked.
    pub receipt: Option<String>,
}

impl Completion {
    /// Converts the result of a tenant's lookup.
    pub fn of_get(tenant: &str, outcome: Result<Lookup, Error>) -> Self {
        Self::from_outcome(F::Get, tenant, outcome, |lookup| match lookup {
            Lookup::Hit(hit) => (hit_response(hit.value(), hit.provenance()), None),
            Lookup::Miss(missed) => (miss_response(tenant, &missed), None),
        })
    }

    /// Converts the result of a set.
    pub fn of_set(tenant: &str, outcome: Result<Attested, Error>) -> Self {
        Self::from_outcome(F::Set, tenant, outcome, |attested| {
            let result = OpResult::Written {
                version: attested.version,
                renewed: attested.renewed,
                expires_us: attested.expires.0,
            };
            recorded_response(&attested.recorded, result)
        })
    }

    /// Converts the result of a revocation.
    pub fn of_revoke(tenant: &str, outcome: Result<Revoked, Error>) -> Self {
        Self::from_outcome(F::Revoke, tenant, outcome, |revoked| {
            let version = revoked.version;
            recorded_response(&revoked.recorded, OpResult::Revoked { version })
        })
    }

    /// Converts the result of a reinstatement.
    pub fn of_reinstate(tenant: &str, outcome: Result<Revoked, Error>) -> Self {
        Self::from_outcome(F::Reinstate, tenant, outcome, |revoked| {
            let version = revoked.version;
            recorded_response(&revoked.recorded, OpResult::Reinstated { version })
        })
    }

    /// Converts the result of a supersession.
    pub fn of_supersede(tenant: &str, outcome: Result<Recorded, Error>) -> Self {
        Self::from_outcome(F::Supersede, tenant, outcome, |recorded| {
            recorded_response(&recorded, OpResult::Superseded)
        })
    }

    /// Converts the result of retiring or reinstating a model.
    pub fn of_model_change(f: F, tenant: &str, outcome: Result<Recorded, Error>) -> Self {
        Self::from_outcome(f, tenant, outcome, |recorded| {
            recorded_response(&recorded, OpResult::Superseded)
        })
    }

    /// Converts the result of an attestation.
    pub fn of_attest(tenant: &str, outcome: Result<Recorded, Error>) -> Self {
        Self::from_outcome(F::Attest, tenant, outcome, |recorded| {
            recorded_response(&recorded, OpResult::Attested)
        })
    }

    /// Converts the result of a receipt request. The entry belongs to another request, so its ID
    /// and replay flag are dropped.
    pub fn of_receipt(tenant: &str, outcome: Result<Recorded, Error>) -> Self {
        Self::from_outcome(F::Receipt, tenant, outcome, |recorded| {
            let (mut response, receipt) = recorded_response(&recorded, OpResult::Proved);
            response.request = None;
            response.replayed = false;
            (response, receipt)
        })
    }

    fn from_outcome<T>(
        f: F,
        tenant: &str,
        outcome: Result<T, Error>,
        response: impl FnOnce(T) -> (Response, Option<String>),
    ) -> Self {
        match outcome {
            Ok(value) => {
                let (response, receipt) = response(value);
                let kind = EventKind::Ok { f, response };
                Self { kind, receipt }
            }
            Err(error) => {
                let kind = error_event(f, tenant, &error);
                let receipt = None;
                Self { kind, receipt }
            }
        }
    }
}

fn error_event(f: F, tenant: &str, error: &Error) -> EventKind {
    let failure = OpError {
        f,
        error: error.code().to_owned(),
        request: match error {
            Error::OutcomeUnknown { request_id, .. } => Some(request_id.to_string()),
            _ => None,
        },
    };
    match (class_of(error, f, Tries::Many), error) {
        (Class::Fail, _) => EventKind::Fail(failure),
        (Class::Ok, Error::Conflict { seq, held, .. }) => {
            let held = hex_of(held);
            let response = Response::new(seq.0, OpResult::Conflict { held });
            EventKind::Ok { f, response }
        }
        (
            Class::Ok,
            Error::Refused {
                seq,
                reason,
                successor,
            },
        ) => {
            let result = OpResult::Refused {
                reason: reason.clone(),
                successor: successor.as_deref().map(|other| key_of(tenant, other)),
            };
            let response = Response::new(seq.0, result);
            EventKind::Ok { f, response }
        }
        (Class::Ok | Class::Info, _) => EventKind::Info(failure),
    }
}

fn hit_response(value: &[u8], provenance: &Provenance) -> Response {
    let result = OpResult::Hit {
        output: hex::encode(sha3_256(value)),
        version: provenance.version,
        write_seq: provenance.write_seq.0,
    };
    Response {
        request: Some(provenance.request_id.to_string()),
        size: Some(provenance.as_of.size.0),
        ..Response::new(provenance.read_seq.0, result)
    }
}

fn miss_response(tenant: &str, missed: &CacheMiss) -> Response {
    let reason = missed.reason.clone();
    let miss = reason.map(|successor| key_of(tenant, &successor.to_string()));
    Response {
        time_us: Some(missed.entry.time.0),
        request: missed.entry.request_id.map(|id| id.to_string()),
        ..Response::new(missed.seq.0, OpResult::Missed(miss))
    }
}

/// Builds the response for a request's own entry, with its receipt if it is sealed.
fn recorded_response(recorded: &Recorded, result: OpResult) -> (Response, Option<String>) {
    let sealed = recorded.sealed.as_ref();
    let receipt = recorded.receipt().map(|receipt| receipt.encode());
    let response = Response {
        time_us: Some(recorded.entry.time.0),
        request: recorded.entry.request_id.map(|id| id.to_string()),
        replayed: recorded.replayed,
        size: sealed.map(|sealed| sealed.checkpoint.checkpoint().size.0),
        ..Response::new(recorded.seq().0, result)
    };
    (
        response,
        receipt.and_then(|text| String::from_utf8(text).ok()),
    )
}

#[cfg(test)]
mod tests;
