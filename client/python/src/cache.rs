//! The cache's operations, and the forms in which Python gets their results.

use std::sync::{LazyLock, Mutex};

use bytes::Bytes;
use candor_client as sdk;
use candor_client::internal::{Begun, ClientExt as _, DeliveryExt as _, Flights};
use candor_client::{AnswerSource, ChangeOptions, Client, Error, ErrorCode, Moment, PastOutcome};
use candor_ledger::entry::{Body, Op, Subject};
use candor_ledger::fingerprint::Fingerprint;
use candor_runtime::locked;
use pyo3::prelude::*;

use crate::errors::field_error;
use crate::fields::Fields;
use crate::process::PerProcess;
use crate::results::Recorded;

/// The calls in progress of blocking clients, and of `asyncio` clients. A blocking call must never
/// wait for a task, whose event loop it may be holding up.
static FLIGHTS: LazyLock<PerProcess<[Flights; 2]>> = LazyLock::new(PerProcess::new);

/// Returns this process's calls of one kind of client.
pub(crate) fn flights(is_async: bool) -> PyResult<Flights> {
    let [blocking, of_tasks] = &FLIGHTS.get(|| Ok(Default::default()))?.value;
    Ok(if is_async { of_tasks } else { blocking }.clone())
}

/// A call whose output Python is computing. Equal calls wait until it is finished or abandoned.
#[pyclass(frozen, module = "candor")]
pub(crate) struct Computation(Mutex<Option<Box<sdk::internal::Computation>>>);

#[pymethods]
impl Computation {
    /// Lets the next of the waiting calls compute.
    fn abandon(&self) {
        drop(self.take());
    }
}

impl Computation {
    pub(crate) fn take(&self) -> Option<Box<sdk::internal::Computation>> {
        locked(&self.0).take()
    }
}

/// An output's media type and bytes, and the warning that it calls for.
pub(crate) type RawAnswer = (String, Vec<u8>, Option<String>);

/// The result of a lookup for `get_or_compute`.
#[derive(IntoPyObject)]
pub(crate) enum Beginning {
    Answered(RawAnswer),
    Missed(Computation),
}

impl From<Begun> for Beginning {
    fn from(begun: Begun) -> Self {
        match begun {
            Begun::Answered(answer) => Self::Answered(raw_answer(*answer)),
            Begun::Missed(computation) => Self::Missed(Computation(Mutex::new(Some(computation)))),
        }
    }
}

/// The warnings name no entry, so that Python shows each cause once and not for every call.
pub(crate) fn raw_answer(answer: sdk::Answer<Bytes>) -> RawAnswer {
    let warning = match &answer.source {
        AnswerSource::Barred(Error::Refused { reason, .. }) => Some(format!(
            "the output is returned without being cached: {}",
            reason.replace('_', " ")
        )),
        AnswerSource::Unrecorded(error) => Some(format!(
            "the output is returned without being recorded: {}",
            error.code()
        )),
        _ if answer.is_left_out => {
            Some("the call is recorded without its answer, which is too large".to_owned())
        }
        _ => None,
    };
    (answer.media_type, answer.value.into(), warning)
}

/// A cached result as Python names it.
#[derive(FromPyObject)]
pub(crate) enum Target {
    Fields(Py<Fields>),
    Text(String),
}

/// An answer as Python names it: by a call's entry, or like a result. A text may also name a case.
#[derive(FromPyObject)]
pub(crate) enum AnswerTarget {
    Call(Py<Recorded>),
    Result(Target),
}

impl AnswerTarget {
    /// Revokes or reinstates the answer.
    pub(crate) async fn change(
        &self,
        client: &Client,
        op: Op,
        reason: &str,
    ) -> Result<Recorded, Error> {
        let call = match self {
            Self::Call(call) => call.get().to_sdk().seq(),
            Self::Result(Target::Text(text)) if text.starts_with("decision:") => {
                client.answered_call(&client.subject(text).await?).await?
            }
            Self::Result(result) => return result.change(client, op, reason).await,
        };

        let options = ChangeOptions::default();
        let changes = match op {
            Op::CacheRevoke => client.revoke_call(call, reason, options).await?,
            _ => client.reinstate_call(call, reason, options).await?,
        };
        Ok(changes.into_requested()?.recorded.into())
    }
}

impl Target {
    /// Returns the lifecycles that have a result, of which there is at least one. A request has a
    /// fingerprint under each tenant key, and the current key's comes first.
    async fn results(&self, client: &Client) -> Result<Vec<(Fingerprint, sdk::AuditTrail)>, Error> {
        let subjects = match self {
            Self::Text(text) => vec![text.clone()],
            Self::Fields(fields) => {
                let fingerprints = client.fingerprints(fields.get())?;
                fingerprints.iter().map(ToString::to_string).collect()
            }
        };

        let mut results = Vec::new();
        let mut unknown = None;
        for subject in &subjects {
            match client.auditlog(subject).await {
                Ok(trail) => {
                    if let Subject::Fingerprint(fingerprint) = trail.subject
                        && trail.newest_write().is_some()
                    {
                        results.push((fingerprint, trail));
                    }
                }
                Err(error) if error.error_code() == Some(ErrorCode::UnknownFingerprint) => {
                    unknown.get_or_insert(error);
                }
                Err(error) => return Err(error),
            }
        }

        if results.is_empty() {
            let subject = subjects.first().map_or("", String::as_str);
            let problem = format!("is `{subject}`, which has no cached result");
            return Err(unknown.unwrap_or_else(|| field_error("subject", problem)));
        }
        Ok(results)
    }

    /// Returns the fingerprint under the newest key that has a result.
    pub(crate) async fn fingerprint(&self, client: &Client) -> Result<Fingerprint, Error> {
        let results = self.results(client).await?;
        let (newest, _) = results.first().expect("invariant: there is a result");
        Ok(*newest)
    }

    /// Revokes the newest output or reinstates the one revoked last, under each tenant key.
    async fn change(&self, client: &Client, op: Op, reason: &str) -> Result<Recorded, Error> {
        let mut first = None;
        let mut refusal = None;
        for (fingerprint, trail) in self.results(client).await? {
            let mut events = trail.entries.iter().rev();
            let output = events.find_map(|event| match (op, &event.entry.body) {
                (Op::CacheRevoke, Body::Write(write)) => Some(write.output_hash),
                (Op::CacheReinstate, Body::Revoke(revoked)) => Some(revoked.output_hash),
                _ => None,
            });
            let Some(output) = output else {
                continue;
            };

            let options = ChangeOptions::default();
            let changed = match op {
                Op::CacheRevoke => client.revoke(fingerprint, output, reason, options).await,
                _ => client.reinstate(fingerprint, output, reason, options).await,
            };
            match changed {
                Ok(changed) => drop(first.get_or_insert(changed.recorded)),
                Err(error @ Error::Refused { .. }) => drop(refusal.get_or_insert(error)),
                Err(error) => return Err(error),
            }
        }

        let never_revoked = || field_error("subject", "was never revoked".to_owned());
        let recorded = first.ok_or_else(|| refusal.unwrap_or_else(never_revoked))?;
        Ok(recorded.into())
    }

    /// Returns each delivery as JSON, oldest first.
    pub(crate) async fn recipients(&self, client: &Client) -> Result<Vec<String>, Error> {
        let mut deliveries = Vec::new();
        for (fingerprint, _) in self.results(client).await? {
            deliveries.extend(client.recipients(fingerprint).await?);
        }

        // The results of different keys may be linked.
        deliveries.sort_by_key(|delivery| delivery.entry);
        deliveries.dedup_by_key(|delivery| delivery.entry);
        let to_json = |delivery: &sdk::Delivery| delivery.to_json().to_string();
        Ok(deliveries.iter().map(to_json).collect())
    }

    /// Looks the result up at a past moment, under the newest key that had one by then.
    pub(crate) async fn get_as_of(
        &self,
        client: &Client,
        moment: Moment,
    ) -> Result<RawPast, Error> {
        let results = self.results(client).await?;
        let had_begun = |trail: &sdk::AuditTrail| {
            let mut events = trail.entries.iter();
            let first = events.find(|event| event.entry.op() == Op::CacheWrite);
            first.is_some_and(|event| match moment {
                Moment::At(time) => event.entry.time <= time,
                Moment::After(seq) => event.entry.seq <= seq,
            })
        };
        let chosen = results.iter().find(|(_, trail)| had_begun(trail));
        let (fingerprint, _) = chosen
            .or(results.first())
            .expect("invariant: there is a result");

        let lookup = client.get_as_of(*fingerprint, moment).await?;
        let (state, version, output) = match lookup.outcome() {
            PastOutcome::Value(value) => {
                let output = (value.media_type.clone(), value.bytes.to_vec(), None);
                ("active", Some(value.held.version), Some(output))
            }
            PastOutcome::NotKept(held) => ("not_kept", Some(held.version), None),
            PastOutcome::Nothing(reason) => (reason.as_str(), None, None),
        };
        Ok((state, version, output, lookup.caveats()))
    }
}

/// The members of `candor.PastResult`, in order.
pub(crate) type RawPast = (&'static str, Option<u64>, Option<RawAnswer>, Vec<String>);

/// The members of `candor.Retirement`, in order.
pub(crate) type RawRetirement = (Recorded, Option<u64>, Vec<(String, u64)>);

pub(crate) fn raw_retirement(retirement: sdk::Retirement) -> RawRetirement {
    let alternatives = retirement.alternatives.into_iter();
    let alternatives = alternatives.map(|(model, results)| (model.to_string(), results));
    (
        retirement.recorded.into(),
        retirement.ended,
        alternatives.collect(),
    )
}
