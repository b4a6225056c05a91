//! Revokes and reinstates an answer, in every result that holds it.

use candor_ledger::entry::{Body, Entry, Op, Revocation, Subject};
use candor_ledger::fingerprint::{FieldError, Fingerprint};
use candor_ledger::ids::RequestId;
use candor_ledger::internal::FieldErrorExt as _;
use candor_macros::compiled_once;
use candor_proto::{ErrorCode, cache_v1 as wire};
use candor_records::record::privacy;

use crate::client::Client;
use crate::error::Error;
use crate::request::options::{ChangeOptions, WaitFor, acknowledgement};
use crate::response::recorded::{Recorded, Revoked};
use crate::response::trail::{AuditTrail, TrailEntry};
use crate::transport::change::ChangeResponse;
use crate::transport::endpoint::NodeChannel;
use crate::verify::{change, tagged};

/// What a revocation or a reinstatement did.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Revocations {
    /// The change of the result that the caller named. If it had taken effect before, and only the
    /// related results were left, this is the earlier entry. If that result was superseded, it is the
    /// first of the related changes.
    pub requested: Revoked,
    /// The changes of the related results: the request's streamed and plain forms, also under other
    /// tenant keys and generations, and the prompts that have the same answer in the semantic cache.
    pub related: Vec<Revoked>,
    /// Why related results may be left. Repeating the call changes them.
    pub failure: Option<Error>,
    /// Whether the result is known to be a gateway's. Its callers with other API keys have caches of
    /// their own, unless the route shares one, and the change does not reach those.
    pub is_of_gateway: bool,
}

/// A revocation or a reinstatement.
#[derive(Clone, Copy)]
struct Request<'a> {
    op: Op,
    reason: &'a str,
    options: ChangeOptions,
}

impl Client {
    /// Revokes the latest result, identified by its output hash. That output is refused for the
    /// fingerprint until it is reinstated. [`crate::AuditTrail::newest_write`] provides the hash.
    ///
    /// With the right `read` or `audit`, it also revokes the [related](Revocations::related)
    /// results.
    ///
    /// # Errors
    /// [`Error::Refused`] if the result's state forbids it. See [`Error`] for the rest.
    pub async fn revoke(
        &self,
        fingerprint: Fingerprint,
        output_hash: [u8; 32],
        reason: &str,
        options: ChangeOptions,
    ) -> Result<Revoked, Error> {
        let changes = self.revoke_answer(fingerprint, output_hash, reason, options);
        changes.await?.into_requested()
    }

    /// Reverses a revocation, also for the related results that it reached.
    ///
    /// # Errors
    /// [`Error::Refused`] if the result's state forbids it. See [`Error`] for the rest.
    pub async fn reinstate(
        &self,
        fingerprint: Fingerprint,
        output_hash: [u8; 32],
        reason: &str,
        options: ChangeOptions,
    ) -> Result<Revoked, Error> {
        let changes = self.reinstate_answer(fingerprint, output_hash, reason, options);
        changes.await?.into_requested()
    }

    /// Like [`Client::revoke`], but reports the related results too.
    ///
    /// # Errors
    /// See [`Client::revoke`].
    pub async fn revoke_answer(
        &self,
        fingerprint: Fingerprint,
        output_hash: [u8; 32],
        reason: &str,
        options: ChangeOptions,
    ) -> Result<Revocations, Error> {
        let op = Op::CacheRevoke;
        let request = Request {
            op,
            reason,
            options,
        };
        self.change_answer(fingerprint, output_hash, request).await
    }

    /// Like [`Client::reinstate`], but reports the related results too.
    ///
    /// # Errors
    /// See [`Client::reinstate`].
    pub async fn reinstate_answer(
        &self,
        fingerprint: Fingerprint,
        output_hash: [u8; 32],
        reason: &str,
        options: ChangeOptions,
    ) -> Result<Revocations, Error> {
        let op = Op::CacheReinstate;
        let request = Request {
            op,
            reason,
            options,
        };
        self.change_answer(fingerprint, output_hash, request).await
    }

    /// Revokes one result, whose answer is not wrong in itself.
    ///
    /// # Errors
    /// See [`Client::revoke`].
    pub(crate) async fn revoke_alone(
        &self,
        fingerprint: Fingerprint,
        output_hash: [u8; 32],
        reason: &str,
        options: ChangeOptions,
    ) -> Result<Revoked, Error> {
        let op = Op::CacheRevoke;
        let request = Request {
            op,
            reason,
            options,
        };
        self.change_result(fingerprint, output_hash, request).await
    }

    #[compiled_once]
    async fn change_answer(
        &self,
        fingerprint: Fingerprint,
        output: [u8; 32],
        request: Request<'_>,
    ) -> Result<Revocations, Error> {
        if privacy::is_personal_text(request.reason) {
            let problem =
                "has personal data, and would stay in the ledger permanently: use other words";
            return Err(FieldError::new("reason", problem).into());
        }

        // First, so that no failure of the rest can leave this result as it was.
        let requested = self.change_result(fingerprint, output, request).await;
        let may_be_repeat = matches!(&requested, Err(Error::Refused { reason, .. })
            if reason == "revoked" || reason == "not_revoked");
        // A gateway may have cached the same request again, under the model's next generation.
        let is_superseded = request.op == Op::CacheRevoke
            && matches!(&requested, Err(Error::Refused { reason, .. }) if reason == "superseded");
        if let Err(error) = &requested
            && !may_be_repeat
            && !is_superseded
        {
            return Err(error.clone());
        }

        let mut related = Vec::new();
        let mut own = None;
        let mut is_of_gateway = false;
        let spread = async {
            let Some(trail) = self.result_trail(fingerprint).await? else {
                return Ok(());
            };
            is_of_gateway = super::related::is_of_gateway(&trail);
            let latest = latest_change(&trail, output);
            own = latest
                .filter(|event| event.entry.op() == request.op)
                .cloned();
            if own.is_none() && may_be_repeat {
                return Ok(());
            }
            self.change_related(&trail, output, request, &mut related)
                .await
        };
        let failure = spread.await.err();

        let requested = match (requested, own) {
            (Ok(requested), _) => requested,
            (Err(_), Some(own)) if !related.is_empty() || failure.is_some() => {
                self.earlier_change(&own).await?
            }
            (Err(_), None) if !related.is_empty() => related.remove(0),
            (Err(refusal), _) => return Err(refusal),
        };
        Ok(Revocations {
            requested,
            related,
            failure,
            is_of_gateway,
        })
    }

    async fn change_related(
        &self,
        own: &AuditTrail,
        output: [u8; 32],
        mut request: Request<'_>,
        changed: &mut Vec<Revoked>,
    ) -> Result<(), Error> {
        // They stop being served with the commit, and there may be hundreds.
        request.options.wait_for = Some(WaitFor::Committed);
        let mut revocations = own.entries.iter().rev().filter_map(revocation_of);
        let cause = revocations.find(|revocation| revocation.output_hash == output);

        for (fingerprint, trail) in self.related(own).await? {
            let Some(trail) = trail else { continue };
            let standing = trail.standing_revocation().and_then(revocation_of);
            let output = match (request.op, standing, trail.newest_write()) {
                (Op::CacheRevoke, None, Some((_, write))) => write.output_hash,
                // A revocation for another reason stays.
                (Op::CacheReinstate, Some(standing), _)
                    if cause.is_some_and(|cause| cause.reason == standing.reason) =>
                {
                    standing.output_hash
                }
                _ => continue,
            };

            match self.change_result(fingerprint, output, request).await {
                Ok(change) => changed.push(change),
                // It is superseded, or has changed since.
                Err(Error::Refused { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    async fn change_result(
        &self,
        fingerprint: Fingerprint,
        output: [u8; 32],
        request: Request<'_>,
    ) -> Result<Revoked, Error> {
        let Request {
            op,
            reason,
            options,
        } = request;
        let send = |channel: NodeChannel, id: RequestId| async move {
            let message = wire::RevokeRequest {
                request_id: id.to_string(),
                fingerprint: fingerprint.to_string(),
                output_hash: tagged(&output),
                reason: reason.to_owned(),
                wait_for: acknowledgement(options.wait_for),
                known_size: channel.known_size(),
            };
            if op == Op::CacheRevoke {
                let response = channel.cache().revoke(channel.request(message)).await?;
                return Ok(response.map(ChangeResponse::from));
            }

            let request = channel.request(to_reinstatement(message));
            let response = channel.cache().reinstate(request).await?;
            Ok(response.map(ChangeResponse::from))
        };

        let check = |entry: &Entry| change::check_revocation(entry, op, &output, reason);
        let subject = Subject::Fingerprint(fingerprint);
        let change = self.inner.change(op, &subject, options, send, check);
        let (recorded, revocation) = change.await?;
        Ok(to_revoked(recorded, &revocation))
    }

    async fn earlier_change(&self, event: &TrailEntry) -> Result<Revoked, Error> {
        let (Body::Revoke(revocation) | Body::Reinstate(revocation)) = &event.entry.body else {
            unreachable!("invariant: `latest_change` returns only these");
        };
        let recorded = Recorded {
            replayed: true,
            ..self.entry(event.entry.seq).await?
        };
        Ok(to_revoked(recorded, revocation))
    }
}

impl Revocations {
    /// A revocation must not start to fail for a token that may only change results.
    fn into_requested(self) -> Result<Revoked, Error> {
        match self.failure {
            Some(error) if error.error_code() == Some(ErrorCode::PermissionDenied) => {
                tracing::warn!(problem = %error, "cannot look for related cached results");
                Ok(self.requested)
            }
            Some(error) => Err(error),
            None => Ok(self.requested),
        }
    }
}

/// Returns the latest revocation or reinstatement of an output.
pub(super) fn latest_change(trail: &AuditTrail, output: [u8; 32]) -> Option<&TrailEntry> {
    trail.entries.iter().rev().find(|event| {
        matches!(&event.entry.body, Body::Revoke(body) | Body::Reinstate(body)
            if body.output_hash == output)
    })
}

fn revocation_of(event: &TrailEntry) -> Option<&Revocation> {
    match &event.entry.body {
        Body::Revoke(revocation) => Some(revocation),
        _ => None,
    }
}

fn to_reinstatement(request: wire::RevokeRequest) -> wire::ReinstateRequest {
    wire::ReinstateRequest {
        request_id: request.request_id,
        fingerprint: request.fingerprint,
        output_hash: request.output_hash,
        reason: request.reason,
        wait_for: request.wait_for,
        known_size: request.known_size,
    }
}

fn to_revoked(recorded: Recorded, revocation: &Revocation) -> Revoked {
    Revoked {
        version: revocation.version,
        output_hash: revocation.output_hash,
        recorded,
    }
}
