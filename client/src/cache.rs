//! Looking results up, recording them, ending their lives.

use std::time::Duration;

use candor_ledger::entry::{Entry, Model, Op, Revocation, SemanticMatch, Subject};
use candor_ledger::fingerprint::{FieldError, Fingerprint, FingerprintFields, Pattern};
use candor_ledger::ids::RequestId;
use candor_proto::cache_v1 as wire;
use tokio::time::Instant;

use crate::client::Client;
use crate::error::{Doubt, Error};
use crate::proof::unproven::Unproven;
use crate::request::fields::{Fields, name};
use crate::request::item::SetItem;
use crate::request::options::{ChangeOptions, GetOptions, SetOptions, WaitFor, acknowledgement};
use crate::response::output::{FromOutput, Lookup};
use crate::response::recorded::{Attested, Recorded, Revoked};
use crate::transport::call::Kind;
use crate::transport::change::Made;
use crate::transport::endpoint::Line;
use crate::transport::inner::Inner;
use crate::transport::lookup_queue::GetOne;
use crate::transport::write_cache::knowing;
use crate::verify::lookup::Found;
use crate::verify::{change, lookup, tagged};

mod batch;
mod coalesce;
mod convert;

use coalesce::Departed;
use convert::{semantic_to_wire, set_item};

impl Client {
    /// Looks a result up and returns its value only if every check holds; `None` when there is
    /// nothing to serve, whatever the reason.
    ///
    /// The caller's type says what comes back: `String`, `Vec<u8>`, [`bytes::Bytes`], or [`Verified`] with
    /// what the value rests on.
    ///
    /// Every call leaves an entry in the ledger, hit or miss.
    ///
    /// # Errors
    /// Anything that stands between the caller and a verified answer; see [`Error`].
    pub async fn get_verified<T: FromOutput>(
        &self,
        fields: &impl Fields,
    ) -> Result<Option<T>, Error> {
        match self.get(fields, GetOptions::default()).await? {
            Lookup::Hit(verified) => T::from_output(*verified).map(Some),
            Lookup::Miss(_) => Ok(None),
        }
    }

    /// Records an output under its conditions, for a time to live, and waits until it is sealed.
    ///
    /// A deadline that comes between commit and seal is no error: then
    /// [`Recorded::sealed`] is `None`, and [`Client::receipt`] brings the proof later.
    ///
    /// # Errors
    /// [`Error::Conflict`] when other bytes are held under the fingerprint, [`Error::Refused`] when
    /// the state forbids it, [`Error::OutcomeUnknown`] when no node can say.
    pub async fn set_attested(
        &self,
        fields: &impl Fields,
        output: impl AsRef<[u8]>,
        ttl: Duration,
    ) -> Result<Attested, Error> {
        self.set(fields, output, ttl, SetOptions::default()).await
    }

    /// As [`Client::get_verified`], and says why there is nothing.
    ///
    /// # Errors
    /// As there.
    pub async fn get(&self, fields: &impl Fields, options: GetOptions) -> Result<Lookup, Error> {
        let semantic = fields.semantic_match()?;
        let fields = self.concealed(fields)?;
        if fields.pattern() == Pattern::ResultOnly {
            let problem = "has pattern `result-only`, which does not name its input".to_owned();
            let field = "fingerprint";
            return Err(FieldError { field, problem }.into());
        }
        self.look_up(fields.fingerprint(), semantic, options).await
    }

    /// As [`Client::get`], by a fingerprint that is known already.
    ///
    /// # Errors
    /// As there.
    pub async fn look_up(
        &self,
        fingerprint: Fingerprint,
        semantic: Option<SemanticMatch>,
        options: GetOptions,
    ) -> Result<Lookup, Error> {
        let inner = &*self.inner;
        let deadline = inner.deadline(options.timeout);
        let one = GetOne::new(inner, fingerprint, semantic);
        if !options.is_usual() {
            return self.look_up_alone(&one, options, deadline).await;
        }
        let outcome = match inner.gathering.enter(&one) {
            Some(outcome) => outcome,
            None => match Departed(self.clone()).with_others(&one).await {
                Ok(outcome) => outcome,
                Err(_departed) => return self.look_up_alone(&one, options, deadline).await,
            },
        };
        match tokio::time::timeout_at(deadline, outcome).await {
            Ok(Ok(Ok(found))) => Ok(found),
            // Perhaps another node has what this one withheld; else the error is this lookup's own.
            _ => self.look_up_alone(&one, options, deadline).await,
        }
    }

    async fn look_up_alone(
        &self,
        one: &GetOne,
        options: GetOptions,
        deadline: Instant,
    ) -> Result<Lookup, Error> {
        let inner = &*self.inner;
        let max_age = options.max_age.unwrap_or(inner.max_age);
        let send = |line: Line, id: RequestId| {
            let message = wire::GetRequest {
                item: Some(one.to_wire(id)),
                wait_for: acknowledgement(options.wait_for),
                known_size: line.known_size(),
                max_age_ms: millis(max_age),
            };
            let request = knowing(line.request(message), one.held.iter());
            async move { line.cache().get(request).await }
        };
        let judge = |line: Line, request_id: RequestId, reply: wire::GetResponse| async move {
            let under = inner.establish(&line, reply.checkpoint.as_ref()).await?;
            let result = reply.result.ok_or(Unproven::Missing("a result"))?;
            inner.learn_time(result.recorded.as_ref());
            let asked = lookup::LookupAsked {
                asked: inner.asked(&one.subject, request_id),
                fingerprint: one.fingerprint,
                semantic: one.semantic.as_ref(),
                max_age,
                now: inner.around.now(),
                held: one.held.as_ref(),
                value_hash: None,
            };
            let found = lookup::lookup(&asked, result, under.as_ref())?;
            taken(inner, one.fingerprint, found).map_err(Doubt::Final)
        };
        inner.read(Some(deadline), send, judge).await
    }

    /// As [`Client::set_attested`], with everything that can be said.
    ///
    /// # Errors
    /// As there.
    pub async fn set(
        &self,
        fields: &impl Fields,
        output: impl AsRef<[u8]>,
        ttl: Duration,
        options: SetOptions,
    ) -> Result<Attested, Error> {
        let item = SetItem {
            options: options.clone(),
            ..SetItem::new(fields, output, ttl)?
        };
        let inner = &*self.inner;
        let item = &inner.conceal_item(item)?;
        let subject = &Subject::Fingerprint(item.fields.fingerprint());
        let send = |line: Line, id: RequestId| {
            let message = wire::SetRequest {
                item: Some(set_item(item, id)),
                wait_for: acknowledgement(options.wait_for),
                known_size: line.known_size(),
            };
            async move { line.cache().set(line.request(message)).await }
        };
        let judge = |line: Line, request_id: RequestId, reply: wire::SetResponse| async move {
            let under = inner.establish(&line, reply.checkpoint.as_ref()).await?;
            let result = reply.result.ok_or(Unproven::Missing("a result"))?;
            inner.learn_time(result.recorded.as_ref());
            let asked = inner.asked(subject, request_id);
            change::set(&asked, item, &result, under.as_ref())
        };
        let deadline = inner.deadline(options.timeout);
        let set = inner.call(Kind::Change, deadline, send, judge).await?;
        settled(inner, set.answer, options.wait_for, deadline).await
    }

    /// Ends a result in favour of another's.
    ///
    /// # Errors
    /// [`Error::Refused`] when the state forbids it; and see [`Error`].
    pub async fn supersede(
        &self,
        fingerprint: Fingerprint,
        successor: Fingerprint,
        reason: &str,
        options: ChangeOptions,
    ) -> Result<Recorded, Error> {
        let send = |line: Line, id: RequestId| {
            let message = wire::SupersedeRequest {
                request_id: id.to_string(),
                fingerprint: fingerprint.to_string(),
                successor: successor.to_string(),
                reason: reason.to_owned(),
                wait_for: acknowledgement(options.wait_for),
                known_size: line.known_size(),
            };
            async move { line.cache().supersede(line.request(message)).await }
        };
        let check = |entry: &Entry| change::superseded(entry, successor, reason);
        let (op, subject) = (Op::CacheSupersede, Subject::Fingerprint(fingerprint));
        let change = self.inner.change(op, &subject, options, send, check);
        Ok(change.await?.0)
    }

    /// Withdraws the newest result, named by its bytes: they are refused for the fingerprint until
    /// reinstated. [`crate::AuditTrail::newest_write`] tells which they are.
    ///
    /// # Errors
    /// [`Error::Refused`] when the state forbids it; and see [`Error`].
    pub async fn revoke(
        &self,
        fingerprint: Fingerprint,
        output_hash: [u8; 32],
        reason: &str,
        options: ChangeOptions,
    ) -> Result<Revoked, Error> {
        let send = |line: Line, id: RequestId| {
            let message = wire::RevokeRequest {
                request_id: id.to_string(),
                fingerprint: fingerprint.to_string(),
                output_hash: tagged(&output_hash),
                reason: reason.to_owned(),
                wait_for: acknowledgement(options.wait_for),
                known_size: line.known_size(),
            };
            async move { line.cache().revoke(line.request(message)).await }
        };
        let op = Op::CacheRevoke;
        let check = |entry: &Entry| change::revocation(entry, op, &output_hash, reason);
        let subject = Subject::Fingerprint(fingerprint);
        let change = self.inner.change(op, &subject, options, send, check);
        Ok(revoked(change.await?))
    }

    /// Takes a revocation back.
    ///
    /// # Errors
    /// [`Error::Refused`] when the state forbids it; and see [`Error`].
    pub async fn reinstate(
        &self,
        fingerprint: Fingerprint,
        output_hash: [u8; 32],
        reason: &str,
        options: ChangeOptions,
    ) -> Result<Revoked, Error> {
        let send = |line: Line, id: RequestId| {
            let message = wire::ReinstateRequest {
                request_id: id.to_string(),
                fingerprint: fingerprint.to_string(),
                output_hash: tagged(&output_hash),
                reason: reason.to_owned(),
                wait_for: acknowledgement(options.wait_for),
                known_size: line.known_size(),
            };
            async move { line.cache().reinstate(line.request(message)).await }
        };
        let op = Op::CacheReinstate;
        let check = |entry: &Entry| change::revocation(entry, op, &output_hash, reason);
        let subject = Subject::Fingerprint(fingerprint);
        let change = self.inner.change(op, &subject, options, send, check);
        Ok(revoked(change.await?))
    }

    /// Ends all results of a model version, at once for every lookup.
    ///
    /// # Errors
    /// [`Error::Refused`] when the state forbids it; and see [`Error`].
    pub async fn supersede_model(
        &self,
        from: &Model,
        to: &Model,
        reason: &str,
        options: ChangeOptions,
    ) -> Result<Recorded, Error> {
        let recorded = |model: &Model| Model {
            name: name(&model.name),
            version: name(&model.version),
        };
        let (from, to) = (&recorded(from), &recorded(to));
        let model = |model: &Model| wire::ModelVersion {
            name: model.name.clone(),
            version: model.version.clone(),
        };
        let send = |line: Line, id: RequestId| {
            let message = wire::SupersedeModelRequest {
                request_id: id.to_string(),
                from: Some(model(from)),
                to: Some(model(to)),
                reason: reason.to_owned(),
                wait_for: acknowledgement(options.wait_for),
                known_size: line.known_size(),
            };
            async move { line.cache().supersede_model(line.request(message)).await }
        };
        let check = |entry: &Entry| change::model_superseded(entry, from, to, reason);
        let (op, subject) = (Op::ModelSupersede, Subject::Model(from.clone()));
        let change = self.inner.change(op, &subject, options, send, check);
        Ok(change.await?.0)
    }

    /// The fingerprint under which this client looks a computation up. With a tenant key it is
    /// another one than without.
    ///
    /// # Errors
    /// [`FieldError`] names the first field that has no one spelling.
    pub fn fingerprint(&self, fields: &impl Fields) -> Result<Fingerprint, FieldError> {
        Ok(self.concealed(fields)?.fingerprint())
    }

    fn concealed(&self, fields: &impl Fields) -> Result<FingerprintFields, FieldError> {
        self.inner.conceal(fields.to_fingerprint_fields()?)
    }
}

/// Replies to changes have one shape and many types.
macro_rules! into_made {
    ($($reply:ident, $module:ident;)*) => {$(
        impl From<wire::$reply> for Made {
            fn from(reply: wire::$reply) -> Self {
                Self {
                    recorded: reply.recorded,
                    checkpoint: reply.checkpoint,
                    refused: match reply.outcome {
                        Some(wire::$module::Outcome::Refused(refused)) => Some(refused),
                        _ => None,
                    },
                }
            }
        }
    )*};
}

into_made! {
    ReinstateResponse, reinstate_response;
    RevokeResponse, revoke_response;
    SupersedeModelResponse, supersede_model_response;
    SupersedeResponse, supersede_response;
}

/// With the value as the caller wants it: decrypted, where a tenant key is held. The write is remembered.
fn taken(
    inner: &Inner,
    fingerprint: Fingerprint,
    (mut found, write): Found,
) -> Result<Lookup, Error> {
    if let Some(write) = write {
        inner.writes.keep(fingerprint, &write);
    }
    if let Lookup::Hit(hit) = &mut found {
        let (about, value) = (&mut hit.about, std::mem::take(&mut hit.value));
        (about.media_type, hit.value) = inner.open(about.write_seq, &about.media_type, value)?;
    }
    Ok(found)
}

/// With the proof of its entry, when that was asked for and comes in time.
async fn settled(
    inner: &Inner,
    attested: Attested,
    wait_for: Option<WaitFor>,
    deadline: Instant,
) -> Result<Attested, Error> {
    let recorded = attested.recorded.clone();
    let recorded = inner.settle(recorded, wait_for, deadline).await?;
    Ok(Attested {
        recorded,
        ..attested
    })
}

fn revoked((recorded, did): (Recorded, Revocation)) -> Revoked {
    Revoked {
        version: did.version,
        output_hash: did.output_hash,
        recorded,
    }
}

/// 0 would ask for the server's default.
fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis())
        .unwrap_or(u64::MAX)
        .max(1)
}
