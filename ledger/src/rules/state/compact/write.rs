//! The fast path for checking and storing a result's first write.
//!
//! It reports no errors. A declined entry goes through the full rules, which report the error.

use super::CompactState;
use super::lookup::{is_first, may_follow, strip_lifecycle};
use super::packed::pack_first;
use crate::codec::Writer;
use crate::fast::{Envelope, ExactWrite, SubjectKey};
use crate::rules::state::register::{is_under_a_usable_key, requires_keys};
use crate::rules::state::{LogState, Response};
use candor_verify::digest::DigestAlgorithm;
use candor_verify::entry::{Op, Params, Subject};

impl CompactState {
    /// Applies a write if the rules certainly allow it. The caller has checked its position,
    /// fingerprint and request digest.
    pub(crate) fn try_apply_write(&mut self, log: &LogState, write: &ExactWrite) -> bool {
        let envelope = &write.envelope;
        let fields = &write.settings.fields;
        let tenant = self.strings.intern(&envelope.caller.tenant);
        let model = self
            .strings
            .intern_model(&fields.model_name, &fields.model_version);

        let observed = write.unique.metadata.observed_model_version.as_ref();
        let is_allowed = may_follow(log, envelope)
            && observed.is_none_or(|observed| *observed == fields.model_version)
            && is_within_limits(&log.params, write)
            && write.unique.version == 1
            && self.was_never_set(tenant, envelope)
            && !self.superseded.contains(&model)
            && !self.erased.contains(&write.unique.output_hash)
            && self.requests.is_new(&log.params, envelope)
            && self.register_allows_write(write);
        if !is_allowed || !self.try_add_output(log, tenant, write) {
            return false;
        }

        let mut packed = Writer::reusing(std::mem::take(&mut self.buffer));
        pack_first(&mut packed, write, model, &mut self.strings);
        self.buffer = packed.finish();
        if self
            .results
            .put(tenant, &envelope.subject, &self.buffer)
            .is_err()
        {
            return false;
        }

        let deadline = envelope.time.plus_millis(write.unique.ttl_ms);
        self.active.add(write, deadline);
        self.trim_deadlines();

        let response = Response::Written {
            version: write.unique.version,
            renewed: false,
            deadline,
        };
        self.requests
            .remember(&log.params, envelope, write.unique.request, response);
        true
    }

    fn register_allows_write(&self, write: &ExactWrite) -> bool {
        let Some(register) = self.registers.get(&write.envelope.caller.tenant) else {
            return true;
        };
        let Some(person) = write.unique.metadata.person else {
            return true;
        };
        if !requires_keys(register) {
            return true;
        }

        person.algorithm == DigestAlgorithm::HmacSha3_256
            && is_under_a_usable_key(register, &write.settings.media_type)
    }

    /// Adds the output to the values of the decision that the write names, if any.
    fn try_add_output(&mut self, log: &LogState, tenant: u64, write: &ExactWrite) -> bool {
        let Some(id) = &write.unique.metadata.decision else {
            return true;
        };
        // As in `HoldFact::of`, a hold does not cover writes from before records existed.
        if log.rules < Op::RecordAdd.rules() {
            return true;
        }

        let subject = SubjectKey::new(&Subject::Decision(id.clone()));
        self.holds.try_add(
            tenant,
            subject,
            write.envelope.seq,
            &[write.unique.output_hash],
        )
    }

    /// Returns whether the entry continues the lifecycle of a fingerprint that has never had a
    /// result.
    fn was_never_set(&self, tenant: u64, envelope: &Envelope) -> bool {
        match self.results.get(tenant, &envelope.subject) {
            Some(before) => strip_lifecycle(before, envelope).is_some_and(<[u8]>::is_empty),
            None => is_first(envelope),
        }
    }
}

fn is_within_limits(params: &Params, ExactWrite { unique, .. }: &ExactWrite) -> bool {
    unique.output_len <= params.value_len_max && (1..=params.ttl_ms_max).contains(&unique.ttl_ms)
}
