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
        result_entries: impl Iterator<Item = &'a Envelope>,
        record_entries: impl Iterator<Item = &'a Envelope<SubjectKey>>,
    ) {
        // Adjacent entries share the same tenant string.
        let mut last_tenant = "";
        let mut tenant_number = None;
        let mut table_key = |tenant: &'a str, key: &'a Fingerprint| {
            if !std::ptr::eq(tenant, last_tenant) {
                last_tenant = tenant;
                tenant_number = self.strings.number(tenant);
            }
            Some((tenant_number?, key))
        };

        let results =
            result_entries.filter_map(|entry| table_key(&entry.caller.tenant, &entry.subject));
        self.results.prefetch(results);
        let lifecycles =
            record_entries.filter_map(|entry| table_key(&entry.caller.tenant, &entry.subject.0));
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

        let tenant = self.strings.intern(&lookup.envelope.caller.tenant);
        let mut after = Writer::reusing(std::mem::take(&mut self.buffer));
        let is_applied = self.count_lookup(tenant, lookup, &mut after);
        self.buffer = after.finish();
        is_applied
    }

    /// Adds the lookup to its result's lifecycle, with `after` as a buffer. Returns `false` if it
    /// does not match the stored result, or the table is full.
    fn count_lookup(&mut self, tenant: u64, lookup: &Lookup, after: &mut Writer) -> bool {
        let Lookup { envelope, hit } = lookup;
        let matches_result = |rest: &&[u8]| match hit {
            // A result that was never set has nothing after its lifecycle.
            None => rest.is_empty(),
            Some(hit) => {
                let model = model_of_hit(rest, hit, envelope.time);
                matches!(model, Ok(Some(model)) if !self.superseded.contains(&model))
            }
        };

        let lifecycle = after.varint(envelope.n).varint(envelope.seq.0).written();
        if let Some(before) = self.results.get_mut(tenant, &envelope.subject) {
            let Some(rest) = strip_lifecycle(before, envelope).filter(matches_result) else {
                return false;
            };

            let (old_lifecycle, rest) = before.split_at_mut(before.len() - rest.len());
            // Varints rarely get longer, so most results are updated in place.
            if old_lifecycle.len() == lifecycle.len() {
                old_lifecycle.copy_from_slice(lifecycle);
                return true;
            }
            after.raw(rest);
        } else if hit.is_some() || !is_first(envelope) {
            return false;
        }

        self.results
            .put(tenant, &envelope.subject, after.written())
            .is_ok()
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
pub(super) fn strip_lifecycle<'b, S>(before: &'b [u8], envelope: &Envelope<S>) -> Option<&'b [u8]> {
    let mut reader = Reader::new("packed result", before);
    let n = reader.varint().ok()?;
    let last = Seq(reader.varint().ok()?);
    let is_next = envelope.n == n.saturating_add(1) && envelope.subject_prev == Some(last);
    is_next.then_some(reader.rest())
}
