//! The fast path for checking and counting a record about a decision or model.
//!
//! It reports no errors. A declined entry goes through the full rules, which report the error.

use super::CompactState;
use super::lookup::{is_first, may_follow, strip_lifecycle};
use crate::fast::RecordLine;
use crate::rules::state::register::{is_keyed, requires_keys};
use crate::rules::state::{HOLD_KIND, Lifecycle, LogState, Response};
use candor_verify::entry::{Op, reserved, tenant};

impl CompactState {
    /// Applies a record if the rules certainly allow it. The caller has checked its position and
    /// request digest.
    pub(crate) fn try_apply_record(&mut self, log: &LogState, record: &RecordLine) -> bool {
        let RecordLine { envelope, body, .. } = record;
        let tenant = self.strings.intern(&envelope.caller.tenant);
        let is_next = match self.lifecycles.get(tenant, &envelope.subject.0) {
            Some(before) => strip_lifecycle(before, envelope).is_some(),
            None => is_first(envelope),
        };

        let is_allowed = is_next
            && may_follow(log, envelope)
            && Op::RecordAdd.rules() <= log.rules
            && body.longest_content <= log.params.value_len_max
            && self.requests.is_new(&log.params, envelope)
            && record.kind() != HOLD_KIND
            && self.register_allows_record(record);
        if !is_allowed {
            return false;
        }
        let lifecycle = Lifecycle {
            n: envelope.n,
            last: envelope.seq,
        };
        if !self
            .holds
            .try_add(tenant, envelope.subject, envelope.seq, &body.digests)
            || self
                .put_lifecycle(tenant, envelope.subject, lifecycle)
                .is_err()
        {
            return false;
        }

        self.requests
            .remember(&log.params, envelope, body.request, Response::Recorded);
        true
    }

    /// Returns whether the tenant's register certainly allows the record.
    fn register_allows_record(&self, record: &RecordLine) -> bool {
        if [tenant::KIND, reserved::INDEX].contains(&record.kind()) || record.is_about_the_register
        {
            return false;
        }
        let Some(register) = self.registers.get(&record.envelope.caller.tenant) else {
            // Without a register, no key may be named. A false match only costs the fast path.
            return !record.record().contains(tenant::KEY_FIELD);
        };

        let [key, other_persons, person] =
            record.fields([tenant::KEY_FIELD, tenant::PERSONS_FIELD, "person"]);
        let is_key_allowed =
            key.is_none_or(|key| unquoted(key).is_some_and(|id| register.is_usable(id)));
        if !is_key_allowed {
            return false;
        }
        if !requires_keys(register) {
            return true;
        }

        // A record with several persons is left to the full rules.
        let is_covered = |person| key.is_some() && unquoted(person).is_some_and(is_keyed);
        other_persons.is_none() && person.is_none_or(is_covered)
    }
}

/// Returns a JSON string without its quotes. Escapes stay, and no key id or pseudonym has any.
fn unquoted(json: &str) -> Option<&str> {
    json.strip_prefix('"')?.strip_suffix('"')
}
