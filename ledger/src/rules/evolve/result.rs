//! Entries about results.

use super::EntryCheck;
use crate::rules::allowed::{
    Effective, RULES_V2, RULES_V6, SetVerdict, current_result, effective, judge_reinstate,
    judge_revoke, judge_set, judge_supersede, refuse_erased, refuse_fields,
};
use crate::rules::error::{EvolveError, Rule};
use crate::rules::state::{
    Cascade, Edits, Key, Prefix, Record, Response, ResultRecord, ResultStatus, StateView,
    get_model_superseded,
};
use candor_verify::entry::{
    Body, Expire, ReadAsOf, ReadHit, ReadMiss, Refusal, Revocation, SubjectState, Supersede,
    SupersedeBy, Write, WriteConflict,
};
use candor_verify::fingerprint::{Fingerprint, Pattern};
use candor_verify::ids::TreeSize;

impl<V: StateView> EntryCheck<'_, V> {
    /// Checks an entry about a result. Returns the response if it records a state-changing request.
    pub(super) fn check_result(
        &self,
        fingerprint: Fingerprint,
        before: &ResultRecord,
        changes: &mut Edits,
    ) -> Result<Option<Response>, EvolveError> {
        let current = effective(self.view, &self.entry.tenant, before, self.entry.time)?;
        match &self.entry.body {
            Body::Erase(body) => Ok(Some(self.apply_erase(body, changes))),
            Body::Expire(body) => self.check_expire(fingerprint, before, *body),
            Body::ReadAsOf(body) => self.check_read_as_of(before, *body),
            Body::ReadHit(body) => self.check_read_hit(before, &current, body),
            Body::ReadMiss(body) => self.check_read_miss(before, &current, body),
            Body::Refused(body) => {
                let response = self.check_result_refusal(fingerprint, before, &current, body)?;
                Ok(Some(response))
            }
            Body::Reinstate(body) => self.check_reinstate(before, &current, body),
            Body::Revoke(body) => self.check_revoke(&current, body),
            Body::Supersede(body) => match &body.by {
                SupersedeBy::Client { successor, .. } => {
                    self.check_supersede(fingerprint, *successor, &current, body)
                }
                SupersedeBy::Model { .. } => {
                    self.check_cascade_step(fingerprint, before, body, changes)
                }
            },
            Body::Verify(body) => Ok(Some(self.check_attestation(body)?)),
            Body::Write(body) => {
                let response = self.check_write(fingerprint, before, &current, body)?;
                if self.log.rules >= RULES_V2 {
                    self.index_names(changes);
                }
                Ok(response)
            }
            Body::WriteConflict(body) => self.check_write_conflict(before, &current, *body),
            _ => Err(self.broken(Rule::Subject, "another subject", &self.entry.subject)),
        }
    }

    fn check_write(
        &self,
        fingerprint: Fingerprint,
        before: &ResultRecord,
        current: &Effective,
        body: &Write,
    ) -> Result<Option<Response>, EvolveError> {
        let computed = self
            .digests
            .fingerprint
            .unwrap_or_else(|| body.fields.fingerprint());
        self.require(Rule::Fingerprint, &computed, &fingerprint)?;
        self.check_limits(body)?;

        let tenant = &self.entry.tenant;
        self.require_no_refusal(refuse_fields(self.view, tenant, &body.fields, &body.told)?)?;
        self.require_no_refusal(refuse_erased(self.view, tenant, body.output_hash)?)?;

        let pattern = body.fields.pattern();
        let (version, renewed) = match judge_set(before, current, pattern, body.output_hash) {
            SetVerdict::Conflict(stored) => {
                // The outputs differ in a conflict, so this fails and names both.
                self.require_digest(Rule::Output, stored.output_hash, body.output_hash)?;
                (stored.version, true)
            }
            SetVerdict::New(version) => (version, false),
            SetVerdict::Refuse(refusal) => return self.require_allowed(Err(refusal)),
            SetVerdict::Renew(version) => (version, true),
        };
        self.require(Rule::Version, &version, &body.version)?;

        Ok(Some(Response::Written {
            version,
            renewed,
            deadline: self.entry.time.plus_millis(body.ttl_ms),
        }))
    }

    fn check_limits(&self, body: &Write) -> Result<(), EvolveError> {
        let params = &self.log.params;
        let len_max = params.value_len_max;
        let ttl_ms_max = params.ttl_ms_max;
        if body.output_len > len_max {
            let expected = format!("output_len of at most `{len_max}`");
            return Err(self.broken(Rule::Limit, expected, body.output_len));
        }
        if !(1..=ttl_ms_max).contains(&body.ttl_ms) {
            let expected = format!("ttl_ms of 1 to `{ttl_ms_max}`");
            return Err(self.broken(Rule::Limit, expected, body.ttl_ms));
        }
        Ok(())
    }

    fn check_write_conflict(
        &self,
        before: &ResultRecord,
        current: &Effective,
        body: WriteConflict,
    ) -> Result<Option<Response>, EvolveError> {
        self.require_no_refusal(refuse_erased(self.view, &self.entry.tenant, body.offered)?)?;
        let pattern = before.pattern().unwrap_or(Pattern::Exact);
        let verdict = judge_set(before, current, pattern, body.offered);
        let SetVerdict::Conflict(stored) = verdict else {
            let expected = "a write that conflicts with an active result";
            return Err(self.broken(Rule::State, expected, current.state()));
        };

        self.require_digest(Rule::Output, stored.output_hash, body.held)?;
        self.require(Rule::Version, &stored.version, &body.version)?;
        self.require(Rule::WriteSeq, &stored.write_seq, &body.write_seq)?;

        let response = Response::Conflict {
            held: body.held,
            offered: body.offered,
            version: body.version,
            write_seq: body.write_seq,
        };
        Ok(Some(response))
    }

    /// INV-6: only a result that is ACTIVE at this position is disclosed.
    fn check_read_hit(
        &self,
        before: &ResultRecord,
        current: &Effective,
        body: &ReadHit,
    ) -> Result<Option<Response>, EvolveError> {
        let pattern = self.check_lookup(before)?;
        let Effective::Active(stored) = current else {
            return Err(self.broken(Rule::State, SubjectState::Active, current.state()));
        };

        self.require_digest(Rule::Output, stored.output_hash, body.output_hash)?;
        self.require(Rule::Version, &stored.version, &body.version)?;
        self.require(Rule::WriteSeq, &stored.write_seq, &body.write_seq)?;

        let is_semantic = pattern == Some(Pattern::Semantic);
        if is_semantic != body.semantic.is_some() {
            let describe = |is_present| if is_present { "a similarity" } else { "none" };
            let expected = describe(is_semantic);
            let found = describe(!is_semantic);
            return Err(self.broken(Rule::Semantic, expected, found));
        }
        Ok(None)
    }

    fn check_read_miss(
        &self,
        before: &ResultRecord,
        current: &Effective,
        body: &ReadMiss,
    ) -> Result<Option<Response>, EvolveError> {
        self.check_lookup(before)?;
        let expected = current.miss();
        if expected.as_ref() != Some(&body.reason) {
            let expected = expected.map_or("a hit".to_owned(), |reason| reason.to_string());
            return Err(self.broken(Rule::Reason, expected, &body.reason));
        }
        Ok(None)
    }

    /// Checks that the requested point is not in the future. The response is not checked, because
    /// anyone can derive it from the entries; see [`crate::rules::past`].
    fn check_read_as_of(
        &self,
        before: &ResultRecord,
        body: ReadAsOf,
    ) -> Result<Option<Response>, EvolveError> {
        if self.log.rules < RULES_V6 {
            self.check_lookup(before)?;
        }

        let size = self.log.size;
        if body.as_of == TreeSize(0) || body.as_of > size {
            let expected = format!("1 to `{size}` entries");
            return Err(self.broken(Rule::AsOf, expected, body.as_of));
        }

        match body.time {
            Some(time) if time > self.entry.time => {
                let expected = format!("`{}` or earlier", self.entry.time);
                Err(self.broken(Rule::AsOf, expected, time))
            }
            _ => Ok(None),
        }
    }

    /// Checks that the result's pattern allows lookups, and returns it if anything was ever set.
    fn check_lookup(&self, before: &ResultRecord) -> Result<Option<Pattern>, EvolveError> {
        let pattern = before.pattern();
        if pattern == Some(Pattern::ResultOnly) {
            let expected = "no lookup of a `result-only` record";
            return Err(self.broken(Rule::State, expected, self.entry.op()));
        }
        Ok(pattern)
    }

    fn check_supersede(
        &self,
        fingerprint: Fingerprint,
        successor: Fingerprint,
        current: &Effective,
        body: &Supersede,
    ) -> Result<Option<Response>, EvolveError> {
        let tenant = &self.entry.tenant;
        let verdict = match judge_supersede(self.view, tenant, fingerprint, current, successor)? {
            // The successor's entries may be stubs.
            Err(Refusal::SuccessorAbsent { .. }) if self.context.awaits_removal => {
                current_result(current).map(|stored| stored.version)
            }
            verdict => verdict,
        };
        let version = self.require_allowed(verdict)?;
        self.require(Rule::Version, &version, &body.version)?;
        Ok(Some(Response::Superseded { version }))
    }

    /// Checks that a superseded model's results are superseded one by one, in fingerprint order.
    fn check_cascade_step(
        &self,
        fingerprint: Fingerprint,
        before: &ResultRecord,
        body: &Supersede,
        changes: &mut Edits,
    ) -> Result<Option<Response>, EvolveError> {
        let SupersedeBy::Model { cause, successor } = &body.by else {
            return Err(self.broken(Rule::Cause, "a cause", "none"));
        };

        let key = Key::Cascade { cause: *cause };
        let tenant = self.entry.tenant.clone();
        let model = match self.view.get(&key)? {
            Some(Record::Cascade(Cascade {
                tenant: owner,
                model,
            })) if owner == tenant => model,
            _ => {
                let expected = "a `model.supersede` with results still to supersede";
                return Err(self.broken(Rule::Cause, expected, cause));
            }
        };

        let within = Prefix::by_model(&tenant, &model);
        let due = self.view.next(&within, None)?.map(|(key, _)| key);
        let entry_key = Key::ByModel {
            tenant,
            model: model.clone(),
            fingerprint,
        };
        self.require_first(due, &entry_key)?;

        // The cascade ends with the model's last result.
        if self.view.next(&within, Some(&entry_key))?.is_none() {
            changes.delete(key);
        }

        let expected_successor = match get_model_superseded(self.view, &self.entry.tenant, &model)?
        {
            Some(superseded) => superseded.to.to_string(),
            None => String::new(),
        };
        self.require(Rule::Cause, &expected_successor, &successor.to_string())?;

        let version = before.held().map_or(0, |stored| stored.version);
        self.require(Rule::Version, &version, &body.version)?;
        Ok(None)
    }

    /// Checks an expiry. Ticks finish model supersessions first, and then expire overdue results,
    /// earliest deadline first.
    fn check_expire(
        &self,
        fingerprint: Fingerprint,
        before: &ResultRecord,
        body: Expire,
    ) -> Result<Option<Response>, EvolveError> {
        let ResultStatus::Active(stored) = &before.standing else {
            return Err(self.broken(Rule::State, SubjectState::Active, before.state()));
        };
        if self.entry.time < stored.deadline {
            let expected = format!("`{}` or later", stored.deadline);
            return Err(self.broken(Rule::Deadline, expected, self.entry.time));
        }

        self.require(Rule::WriteSeq, &stored.write_seq, &body.write_seq)?;
        if self.view.next(&Prefix::cascades(), None)?.is_some() {
            let expected = "pending model supersessions to be applied first";
            return Err(self.broken(Rule::Order, expected, self.entry.op()));
        }

        let due = self.view.next(&Prefix::deadlines(), None)?;
        let entry_key = Key::Deadline {
            deadline: stored.deadline,
            tenant: self.entry.tenant.clone(),
            fingerprint,
        };
        self.require_first(due.map(|(key, _)| key), &entry_key)?;
        Ok(None)
    }

    /// Checks that the entry is about the first result in an index.
    fn require_first(&self, first: Option<Key>, entry_key: &Key) -> Result<(), EvolveError> {
        let first = match first {
            Some(first) if first == *entry_key => return Ok(()),
            Some(Key::ByModel { fingerprint, .. } | Key::Deadline { fingerprint, .. }) => {
                fingerprint.to_string()
            }
            _ => "nothing".to_owned(),
        };
        Err(self.broken(Rule::Order, first, &self.entry.subject))
    }

    fn check_revoke(
        &self,
        current: &Effective,
        body: &Revocation,
    ) -> Result<Option<Response>, EvolveError> {
        let version = self.require_allowed(judge_revoke(current, body.output_hash))?;
        self.require(Rule::Version, &version, &body.version)?;
        Ok(Some(Response::Revoked { version }))
    }

    fn check_reinstate(
        &self,
        before: &ResultRecord,
        current: &Effective,
        body: &Revocation,
    ) -> Result<Option<Response>, EvolveError> {
        let tenant = &self.entry.tenant;
        let verdict = judge_reinstate(self.view, tenant, before, current, body.output_hash)?;
        let stored = self.require_allowed(verdict)?;
        self.require(Rule::Version, &stored.version, &body.version)?;

        let state = if self.entry.time < stored.deadline {
            SubjectState::Active
        } else {
            SubjectState::Expired
        };
        Ok(Some(Response::Reinstated {
            version: body.version,
            state,
        }))
    }
}
