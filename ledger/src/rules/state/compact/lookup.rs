//! The fast path for checking and counting lookups, which make up most of a ledger.
//!
//! It reports no errors. A declined entry goes through the full rules, which report the error.

use super::CompactState;
use super::packed::model_of_hit;
use crate::codec::{Reader, Writer};
use crate::fast::{Envelope, Lookup, SubjectKey};
use crate::rules::state::LogState;
use candor_verify::entry::LOG_ACTOR;
use candor_verify::fingerprint::Fingerprint;
use candor_verify::ids::Seq;

impl CompactState {
    /// Loads the records of these entries' subjects into the processor's cache.
    pub(crate) fn prefetch<'a>(
        &self,
        of_results: impl Iterator<Item = &'a Envelope>,
        of_records: impl Iterator<Item = &'a Envelope<SubjectKey>>,
    ) {
        // Adjacent entries share the same tenant string.
        let mut last = "";
        let mut number = None;
        let mut named = |tenant: &'a str, key: &'a Fingerprint| {
            if !std::ptr::eq(tenant, last) {
                (last, number) = (tenant, self.strings.number(tenant));
            }
            Some((number?, key))
        };
        let results = of_results.filter_map(|it| named(&it.caller.tenant, &it.subject));
        self.results.prefetch(results);
        let lifecycles = of_records.filter_map(|it| named(&it.caller.tenant, &it.subject.0));
        self.lifecycles.prefetch(lifecycles);
    }

    /// Applies a lookup if the rules certainly allow it. The caller has checked its position.
    pub(crate) fn try_apply_lookup(&mut self, log: &LogState, lookup: &Lookup) -> bool {
        let is_erased = lookup
            .hit
            .as_ref()
            .is_some_and(|hit| self.erased.contains(&hit.output_hash));
        if is_erased || !may_follow(log, &lookup.envelope) {
            return false;
        }

        let tenant = self.strings.number_for(&lookup.envelope.caller.tenant);
        let mut after = Writer::reusing(std::mem::take(&mut self.buffer));
        let taken = self.count_lookup(tenant, lookup, &mut after);
        self.buffer = after.finish();
        taken
    }

    fn count_lookup(&mut self, tenant: u64, lookup: &Lookup, after: &mut Writer) -> bool {
        let Lookup { envelope, hit } = lookup;
        let is_right = |rest: &&[u8]| match hit {
            None => rest.is_empty(),
            Some(hit) => {
                let model = model_of_hit(rest, hit, envelope.time);
                matches!(model, Ok(Some(model)) if !self.superseded.contains(&model))
            }
        };
        let lifecycle = after.varint(envelope.n).varint(envelope.seq.0).written();
        if let Some(before) = self.results.get_mut(tenant, &envelope.subject) {
            let Some(rest) = continued(before, envelope).filter(is_right) else {
                return false;
            };
            let (counted, rest) = before.split_at_mut(before.len() - rest.len());
            // Varints rarely get longer, so most results are updated in place.
            if counted.len() == lifecycle.len() {
                counted.copy_from_slice(lifecycle);
                return true;
            }
            after.raw(rest);
        } else if hit.is_some() || !is_first(envelope) {
            return false;
        }
        let put = self.results.put(tenant, &envelope.subject, after.written());
        put.is_ok()
    }
}

/// Returns whether the entry is by a client and not earlier than the previous entry.
pub(super) fn may_follow<S>(log: &LogState, envelope: &Envelope<S>) -> bool {
    envelope.time >= log.time && envelope.caller.actor != LOG_ACTOR
}

/// Returns whether the entry starts a lifecycle.
pub(super) fn is_first<S>(envelope: &Envelope<S>) -> bool {
    envelope.n == 1 && envelope.subject_prev.is_none()
}

/// Returns the bytes after a packed result's lifecycle, if the entry continues that lifecycle.
#[inline]
pub(super) fn continued<'b, S>(before: &'b [u8], envelope: &Envelope<S>) -> Option<&'b [u8]> {
    let mut reader = Reader::new("packed result", before);
    let n = reader.varint().ok()?;
    let last = Seq(reader.varint().ok()?);
    let is_next = envelope.n == n.saturating_add(1) && envelope.subject_prev == Some(last);
    is_next.then_some(reader.rest())
}
