//! Finds a result under its other names.
//!
//! The rules bar an output by its digest, under one fingerprint. But one answer to one request has
//! another digest in each form, and another fingerprint under each tenant key. Only the client can
//! compute those names, and it sends them with the result, so that a bar outlives a key rotation.
//! It also sends the [ID of the answer](revocation), which is the same for every credential.

use candor_ledger::entry::{Body, Subject};
use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::ids::Seq;
use candor_ledger::internal::revocation;
use candor_ledger::rules::{
    self, Effective, Key, Record, ResultRecord, ResultStatus, Set, StateView as _, StoredResult,
};
use candor_proto::audit_v1::ResultState;
use candor_proto::cache_v1::{Alias, AliasMatch};

use super::call::Call;
use super::convert::{FieldPrefix, parse_entry};
use super::{Api, convert};
use crate::env::Env;
use crate::error::ApiError;

/// Room for both forms under each of 100 tenant keys, and for a request's other fingerprints.
const ALIASES_MAX: usize = 1_024;

/// The state in which an alias has the result, and an entry about it.
type Found = Option<(ResultState, Seq)>;

impl<E: Env> Api<E> {
    /// Returns the first alias that bars a result, or under which it is to be renewed.
    pub(super) async fn match_aliases(
        &self,
        call: &Call,
        set: &Set,
        aliases: &[Alias],
        at: FieldPrefix,
    ) -> Result<Option<AliasMatch>, ApiError> {
        if aliases.len() > ALIASES_MAX {
            let message = format!("{} aliases, expected at most {ALIASES_MAX}", aliases.len());
            return Err(ApiError::field(format!("{at}aliases"), message));
        }

        for (index, alias) in (0..).zip(aliases) {
            if let Some((state, seq)) = self.match_alias(call, set, alias).await? {
                return Ok(Some(AliasMatch {
                    index,
                    state: state.into(),
                    seq: seq.0,
                }));
            }
        }
        Ok(None)
    }

    /// Returns the positions of the aliases that name a result that the state holds. An invalid alias is
    /// left to [`Self::match_aliases`].
    pub(super) fn known_aliases(
        &self,
        call: &Call,
        aliases: &[Alias],
    ) -> Result<Vec<u32>, ApiError> {
        let state = self.ledger.state.read();
        let mut known = Vec::new();
        for (index, alias) in (0..).zip(aliases).take(ALIASES_MAX) {
            let output = convert::sha3(&alias.output_hash, "aliases.output_hash").ok();
            let is_named =
                |stored: &StoredResult| output.is_none_or(|hash| hash == stored.output_hash);
            if let Ok(fingerprint) = Fingerprint::parse(&alias.fingerprint)
                && let Some(record) = rules::lookup(&*state, &call.principal.tenant, fingerprint)?
                && record.results().any(is_named)
            {
                known.push(index);
            }
        }
        Ok(known)
    }

    async fn match_alias(&self, call: &Call, set: &Set, alias: &Alias) -> Result<Found, ApiError> {
        let tenant = &call.principal.tenant;
        let fingerprint = convert::fingerprint(&alias.fingerprint, "aliases.fingerprint")?;
        let record = rules::lookup(&*self.ledger.state.read(), tenant, fingerprint)?;
        let Some(record) = record.filter(|record| record.kind.is_some()) else {
            if !alias.output_hash.is_empty() {
                return Ok(None);
            }
            return self.find_bar(call, fingerprint).await;
        };

        if alias.output_hash.is_empty() {
            if record.standing != ResultStatus::Revoked {
                return Ok(None);
            }
            let newest = record.revoked.last();
            return Ok(newest.map(|stored| (ResultState::Revoked, stored.write_seq)));
        }

        let output = convert::sha3(&alias.output_hash, "aliases.output_hash")?;
        if let Some(stored) = record.revoked(output) {
            return Ok(Some((ResultState::Revoked, stored.write_seq)));
        }

        let is_own = fingerprint == set.fields.fingerprint();
        match self.state_now(tenant, &record)? {
            Effective::Active(stored) if is_own && stored.output_hash == output => {
                Ok(Some((ResultState::Active, stored.write_seq)))
            }
            Effective::Superseded(Subject::Fingerprint(_)) if !is_own => {
                Ok(Some((ResultState::Superseded, record.lifecycle.last)))
            }
            _ => {
                let erasure = self.find_erasure(call, &record, output, set.output_hash);
                Ok(erasure.await?.map(|seq| (ResultState::Erased, seq)))
            }
        }
    }

    /// Returns the record that bars the answer with this ID, if one stands.
    async fn find_bar(&self, call: &Call, answer: Fingerprint) -> Result<Found, ApiError> {
        let subject = revocation::subject(answer);
        let tenant = &call.principal.tenant;
        let lifecycle = rules::lifecycle(&*self.ledger.state.read(), tenant, &subject)?;

        let mut next = lifecycle.map(|lifecycle| lifecycle.last);
        while let Some(seq) = next {
            let entry = parse_entry(&self.read_entry(call, seq).await?)?;
            if let Some(is_bar) = revocation::is_bar(&entry) {
                return Ok(is_bar.then_some((ResultState::Revoked, seq)));
            }
            next = entry.subject_prev;
        }
        Ok(None)
    }

    /// Returns the entry that erased `output` as a result of this fingerprint. The erasure of an
    /// equal output of another request does not count, although it took the bytes that both shared.
    async fn find_erasure(
        &self,
        call: &Call,
        record: &ResultRecord,
        output: [u8; 32],
        offered: [u8; 32],
    ) -> Result<Option<Seq>, ApiError> {
        let key = Key::Erased {
            tenant: call.principal.tenant.clone(),
            digest: output,
        };
        let Some(Record::Erased(erasure)) = self.ledger.state.read().get(&key)? else {
            return Ok(None);
        };

        // An erasure that names no fingerprint is meant for each one that had the output.
        let is_general = self.expiry_of(erasure).is_none() && {
            let entry = parse_entry(&self.read_entry(call, erasure).await?)?;
            !matches!(entry.subject, Subject::Fingerprint(_))
        };

        let mut next = Some(record.lifecycle.last);
        while let Some(seq) = next {
            let entry = parse_entry(&self.read_entry(call, seq).await?)?;
            match &entry.body {
                Body::Erase(erase) if erase.digest == output => return Ok(Some(seq)),
                Body::Write(write) if write.output_hash == output => {
                    return Ok(is_general.then_some(erasure));
                }
                // The check was passed then, which spares reading the older events each time.
                Body::Write(write) if write.output_hash == offered && seq > erasure => break,
                _ => next = entry.subject_prev,
            }
            tokio::task::coop::consume_budget().await;
        }
        Ok(None)
    }

    /// Returns whether a set needs a refresh first: another output is ACTIVE, and nothing bars the
    /// new one. Otherwise the refresh would end a result, and none would follow.
    pub(super) fn needs_refresh(
        &self,
        tenant: &str,
        fingerprint: Fingerprint,
        output: [u8; 32],
    ) -> Result<bool, ApiError> {
        let Some(record) = rules::lookup(&*self.ledger.state.read(), tenant, fingerprint)? else {
            return Ok(false);
        };
        let Effective::Active(stored) = self.state_now(tenant, &record)? else {
            return Ok(false);
        };

        let is_erased = self.ledger.state.read().is_erased(tenant, &output)?;
        Ok(stored.output_hash != output && record.revoked(output).is_none() && !is_erased)
    }

    fn state_now(&self, tenant: &str, record: &ResultRecord) -> Result<Effective, ApiError> {
        let now = self.cluster.env.wall();
        Ok(rules::effective(
            &*self.ledger.state.read(),
            tenant,
            record,
            now,
        )?)
    }
}
