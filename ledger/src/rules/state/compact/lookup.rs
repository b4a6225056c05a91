//! Lookups, checked and counted in one go: most of a ledger is these.
//!
//! Errors are unknown here. What is not taken is held against the rules one by one, which tells what is
//! wrong.

use super::CompactState;
use super::packed::model_of_hit;
use crate::codec::{Reader, Writer};
use crate::fast::{Envelope, Lookup, SubjectKey};
use crate::rules::state::LogState;
use candor_verify::entry::LOG_ACTOR;
use candor_verify::fingerprint::Fingerprint;
use candor_verify::ids::Seq;

impl CompactState {
    /// Loads what is held of these entries' subjects into the processor's cache.
    pub(crate) fn prefetch<'a>(
        &self,
        of_results: impl Iterator<Item = &'a Envelope>,
        of_records: impl Iterator<Item = &'a Envelope<SubjectKey>>,
    ) {
        // Neighbours share the text of their tenant.
        let (mut last, mut number) = ("", None);
        let mut named = |tenant: &'a str, key: &'a Fingerprint| {
            if !std::ptr::eq(tenant, last) {
                (last, number) = (tenant, self.texts.number(tenant));
            }
            Some((number?, key))
        };
        let results = of_results.filter_map(|it| named(&it.asker.tenant, &it.subject));
        self.results.prefetch(results);
        let lifecycles = of_records.filter_map(|it| named(&it.asker.tenant, &it.subject.0));
        self.lifecycles.prefetch(lifecycles);
    }

    /// Takes in a lookup that stands at its place in the ledger, if the rules surely allow it there.
    pub(crate) fn take_lookup(&mut self, log: &LogState, lookup: &Lookup) -> bool {
        let is_erased = lookup
            .hit
            .as_ref()
            .is_some_and(|hit| self.erased.contains(&hit.output_hash));
        if is_erased || !may_follow(log, &lookup.envelope) {
            return false;
        }
        let tenant = self.texts.number_for(&lookup.envelope.asker.tenant);
        let mut after = Writer::within(std::mem::take(&mut self.room));
        let taken = self.count_lookup(tenant, lookup, &mut after);
        self.room = after.finish();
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
            // Numbers seldom get longer, so most results stay where they are.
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

/// Whether it is a client's, and no earlier than the entry before.
pub(super) fn may_follow<S>(log: &LogState, envelope: &Envelope<S>) -> bool {
    envelope.time >= log.time && envelope.asker.actor != LOG_ACTOR
}

/// Whether it begins a lifecycle.
pub(super) fn is_first<S>(envelope: &Envelope<S>) -> bool {
    envelope.n == 1 && envelope.subject_prev.is_none()
}

/// What stands after the lifecycle of a packed result, if the entry continues that lifecycle.
#[inline]
pub(super) fn continued<'b, S>(before: &'b [u8], envelope: &Envelope<S>) -> Option<&'b [u8]> {
    let mut reader = Reader::new("packed result", before);
    let (n, last) = (reader.varint().ok()?, Seq(reader.varint().ok()?));
    let is_next = envelope.n == n.saturating_add(1) && envelope.subject_prev == Some(last);
    is_next.then_some(reader.rest())
}
