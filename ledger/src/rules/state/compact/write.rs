//! The fast path for checking and storing a result's first write.
//!
//! It reports no errors. A declined entry goes through the full rules, which report the error.

use super::CompactState;
use super::lookup::{continued, is_first, may_follow};
use super::packed::pack_first;
use crate::codec::Writer;
use crate::fast::{Envelope, ExactWrite};
use crate::rules::state::{Answer, LogState};
use candor_verify::entry::Params;

impl CompactState {
    /// Applies a write if the rules certainly allow it. The caller has checked its position,
    /// fingerprint and request digest.
    pub(crate) fn take_write(&mut self, log: &LogState, write: &ExactWrite) -> bool {
        let (envelope, fields) = (&write.envelope, &write.settings.fields);
        let tenant = self.texts.number_for(&envelope.asker.tenant);
        let model = self.texts.model(&fields.model_name, &fields.model_version);
        let observed = write.own.told.observed_model_version.as_ref();
        let is_allowed = may_follow(log, envelope)
            && observed.is_none_or(|observed| *observed == fields.model_version)
            && is_within(&log.params, write)
            && write.own.version == 1
            && self.was_never_set(tenant, envelope)
            && !self.superseded.contains(&model)
            && !self.erased.contains(&write.own.output_hash)
            && self.requests.is_new(&log.params, envelope);
        if !is_allowed {
            return false;
        }
        let mut packed = Writer::within(std::mem::take(&mut self.room));
        pack_first(&mut packed, write, model, &mut self.texts);
        self.room = packed.finish();
        if self
            .results
            .put(tenant, &envelope.subject, &self.room)
            .is_err()
        {
            return false;
        }
        let deadline = envelope.time.plus_millis(write.own.ttl_ms);
        self.active.add(write, deadline);
        self.shorten_deadlines();
        let answer = Answer::Written {
            version: write.own.version,
            renewed: false,
            deadline,
        };
        self.requests
            .remember(&log.params, envelope, write.own.request, answer);
        true
    }

    /// Returns whether the entry continues the lifecycle of a fingerprint that has never had a
    /// result.
    fn was_never_set(&self, tenant: u64, envelope: &Envelope) -> bool {
        match self.results.get(tenant, &envelope.subject) {
            Some(before) => continued(before, envelope).is_some_and(<[u8]>::is_empty),
            None => is_first(envelope),
        }
    }
}

fn is_within(params: &Params, ExactWrite { own, .. }: &ExactWrite) -> bool {
    own.output_len <= params.value_len_max && (1..=params.ttl_ms_max).contains(&own.ttl_ms)
}
