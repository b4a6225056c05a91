//! Lookups, checked and counted in one go: most of a ledger is these.
//!
//! Errors are unknown here. What is not taken is held against the rules one by one, which tells what is
//! wrong.

use super::CompactState;
use super::packed::is_found;
use crate::entry::{LOG_ACTOR, Lookup};
use crate::format::codec::{Malformed, Reader, Writer};
use crate::format::fingerprint::Fingerprint;
use crate::format::ids::Seq;
use crate::rules::state::LogState;

impl CompactState {
    /// Loads these tenants' results into the processor's cache.
    pub(crate) fn prefetch<'a>(&self, asked: impl Iterator<Item = (&'a str, &'a Fingerprint)>) {
        // Neighbours share the text of their tenant.
        let (mut last, mut number) = ("", None);
        let named = |(tenant, fingerprint): (&'a str, _)| {
            if !std::ptr::eq(tenant, last) {
                (last, number) = (tenant, self.texts.number(tenant));
            }
            Some((number?, fingerprint))
        };
        self.results.prefetch(asked.filter_map(named));
    }

    /// Takes in a lookup that stands at its place in the ledger, if the rules surely allow it there.
    pub(crate) fn take_lookup(&mut self, log: &LogState, lookup: &Lookup) -> bool {
        let gave_way = self.superseded > 0 || self.erased > 0;
        if (gave_way && lookup.hit.is_some())
            || lookup.time < log.time
            || lookup.asker.actor == LOG_ACTOR
        {
            return false;
        }
        let tenant = self.texts.number_for(&lookup.asker.tenant);
        let mut after = Writer::within(std::mem::take(&mut self.room));
        let taken = self.count_lookup(tenant, lookup, &mut after);
        self.room = after.finish();
        taken
    }

    fn count_lookup(&mut self, tenant: u64, lookup: &Lookup, after: &mut Writer) -> bool {
        let lifecycle = after.varint(lookup.n).varint(lookup.seq.0).written();
        if let Some(before) = self.results.get_mut(tenant, &lookup.fingerprint) {
            let Ok(Some(rest)) = rest_before(before, lookup) else {
                return false;
            };
            let (counted, rest) = before.split_at_mut(before.len() - rest.len());
            // Numbers seldom get longer, so most results stay where they are.
            if counted.len() == lifecycle.len() {
                counted.copy_from_slice(lifecycle);
                return true;
            }
            after.raw(rest);
        } else if !is_first(lookup) {
            return false;
        }
        let put = self
            .results
            .put(tenant, &lookup.fingerprint, after.written());
        put.is_ok()
    }
}

fn is_first(lookup: &Lookup) -> bool {
    lookup.n == 1 && lookup.subject_prev.is_none() && lookup.hit.is_none()
}

/// What stands after the lifecycle of a result that the lookup continues and tells right.
fn rest_before<'b>(before: &'b [u8], lookup: &Lookup) -> Result<Option<&'b [u8]>, Malformed> {
    let mut reader = Reader::new("packed result", before);
    let (n, last) = (reader.varint()?, Seq(reader.varint()?));
    let rest = reader.rest();
    let is_next = lookup.n == n.saturating_add(1) && lookup.subject_prev == Some(last);
    let is_right = match lookup.hit {
        None => rest.is_empty(),
        Some(hit) => is_found(rest, hit, lookup.time)?,
    };
    Ok((is_next && is_right).then_some(rest))
}
