//! Revokes and reinstates an answer, in every result that holds it.

use candor_ledger::entry::{Body, Op};
use candor_ledger::fingerprint::{FieldError, Fingerprint};
use candor_ledger::internal::FieldErrorExt as _;
use candor_macros::compiled_once;
use candor_proto::ErrorCode;
use candor_records::record::privacy;

use super::spread::Spread;
use super::status::{Change, to_revoked};
use crate::client::Client;
use crate::error::Error;
use crate::request::options::ChangeOptions;
use crate::response::recorded::{Recorded, Revoked};
use crate::response::trail::{AuditTrail, TrailEntry};

/// What a revocation or a reinstatement did.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Revocations {
    /// The result that `requested` is about. It is `None` for a call whose words no result has. The
    /// version is then 0, and the output's hash is the ID of the answer.
    pub fingerprint: Option<Fingerprint>,
    /// The change of the result that the caller named. If it had taken effect before, and only the
    /// related results were left, this is the earlier entry. If that output was no longer the result's
    /// own, it is the record that bars its answer.
    pub requested: Revoked,
    /// The changes of the related results: the same words for the request under any credential, form,
    /// model version and tenant key, and the prompts that have the same answer in the semantic cache.
    pub related: Vec<Revoked>,
    /// Why related results may be left. Repeating the call changes them.
    pub failure: Option<Error>,
    /// Whether the result is known to be a gateway's.
    pub is_of_gateway: bool,
    /// Whether only the output is revoked, because its words could not be read.
    pub has_unknown_words: bool,
}

impl Client {
    /// Revokes an answer: the words of one of a result's outputs, for its request. The output may
    /// have been replaced or erased since. Those words are neither served nor cached for that
    /// request until they are reinstated. [`crate::AuditTrail::newest_write`] provides the hash.
    ///
    /// Reaching the [related](Revocations::related) results needs the rights `write`, and `read`
    /// or `audit`.
    ///
    /// # Errors
    /// [`Error::Refused`] if nothing was left to revoke. See [`Error`] for the rest.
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
        let request = Change {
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
        let request = Change {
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
        let request = Change {
            op,
            reason,
            options,
        };
        self.change_result(fingerprint, output_hash, request).await
    }

    #[compiled_once]
    pub(super) async fn change_answer(
        &self,
        fingerprint: Fingerprint,
        output: [u8; 32],
        request: Change<'_>,
    ) -> Result<Revocations, Error> {
        check_reason(request.reason)?;

        // First, so that no failure of the rest can leave this result as it was.
        let requested = self.change_result(fingerprint, output, request).await;
        let stays_revoked = match &requested {
            Ok(_) => false,
            // An output that is no longer served may still have its answer elsewhere, or later.
            Err(Error::Refused { .. }) if request.op == Op::CacheRevoke => false,
            Err(Error::Refused { reason, .. }) => reason != "not_revoked",
            Err(error) => return Err(error.clone()),
        };

        let mut spread = Spread::new(self, request);
        let mut version = None;
        let mut earlier = None;
        let mut is_of_gateway = false;
        let rest = async {
            let Some(trail) = self.result_trail(fingerprint).await? else {
                return Ok(());
            };
            is_of_gateway = super::related::is_of_gateway(&trail);
            let own = trail
                .writes()
                .rfind(|(_, write)| write.output_hash == output);
            version = own.map(|(_, write)| write.version);
            earlier = latest_change(&trail, output)
                .filter(|event| event.entry.op() == request.op)
                .cloned();

            // A provider never repeats its bytes, so at a gateway only the bar on the words matters.
            if version.is_none() || (stays_revoked && !is_of_gateway) {
                return Ok(());
            }
            spread.run(&trail, output).await
        };
        let failure = Box::pin(rest).await.err();

        let mut related = spread.related;
        let has_done_more = spread.bar.is_some() || !related.is_empty() || failure.is_some();
        let requested = match (requested, earlier, spread.bar.zip(version)) {
            (Ok(requested), ..) => requested,
            (Err(_), Some(earlier), _) if has_done_more => self.earlier_change(&earlier).await?,
            (Err(_), None, Some((recorded, version))) => Revoked {
                version,
                output_hash: output,
                recorded,
            },
            (Err(_), None, None) if !related.is_empty() => related.remove(0),
            (Err(refusal), ..) => {
                // The refusal must not hide why the answer was not barred.
                let is_denied =
                    |error: &Error| error.error_code() == Some(ErrorCode::PermissionDenied);
                return Err(failure.filter(|error| !is_denied(error)).unwrap_or(refusal));
            }
        };
        Ok(Revocations {
            fingerprint: Some(fingerprint),
            requested,
            related,
            failure,
            is_of_gateway,
            has_unknown_words: spread.has_unknown_words,
        })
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
    /// Says what follows if the [words are unknown](Self::has_unknown_words).
    pub fn warning(&self) -> Option<&'static str> {
        self.has_unknown_words.then_some(
            "the output is revoked, but its words could not be read, so they may be cached again \
             elsewhere: unless they were erased, repeat this with the right `audit` and the tenant key",
        )
    }

    /// Returns the requested change. If the token may not reach the related results, it only logs that.
    ///
    /// # Errors
    /// Any other [`Self::failure`].
    pub fn into_requested(self) -> Result<Revoked, Error> {
        if let Some(warning) = self.warning() {
            tracing::warn!("{warning}");
        }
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

pub(super) fn check_reason(reason: &str) -> Result<(), FieldError> {
    if privacy::is_personal_text(reason) {
        let problem =
            "has personal data, and would stay in the ledger permanently: use other words";
        return Err(FieldError::new("reason", problem));
    }
    Ok(())
}

/// Returns the latest revocation or reinstatement of an output.
pub(super) fn latest_change(trail: &AuditTrail, output: [u8; 32]) -> Option<&TrailEntry> {
    trail.entries.iter().rev().find(|event| {
        matches!(&event.entry.body, Body::Revoke(body) | Body::Reinstate(body)
            if body.output_hash == output)
    })
}
