//! The state while a command is decided: its entries' changes, layered over the previous state.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::state::{
    Changes, Edits, Holds, Key, LegalHold, ModelSuperseded, Prefix, Record, StateView, ViewError,
    is_erased_by_key, model_superseded_by_key, register,
};
use candor_verify::entry::Model;
use candor_verify::entry::tenant::{Change, Register};

/// Changes layered over a view. Reads are cached, because deciding, building and checking an entry
/// read the same records, and the view may be on disk.
pub struct Overlay<'a, V> {
    below: &'a V,
    changes: Changes,
    read_cache: RefCell<BTreeMap<Vec<u8>, Option<Record>>>,
    /// For each scanned prefix, a key up to and including which all underlying keys are overridden
    /// here. Without it, a tick that removes 1,000 deadlines would scan past them 1,000 times.
    overridden_until: RefCell<BTreeMap<Vec<u8>, Key>>,
    /// For each scanned prefix, a key up to and including which all changes are deletions. Without
    /// it, each request in a full retry window would scan past the evictions of all earlier ones.
    deleted_until: RefCell<BTreeMap<Vec<u8>, Vec<u8>>>,
    /// Whether any change is an erasure.
    has_erasure: bool,
    /// The last tenant and model that were looked up, and the model's supersession. Most lookups in
    /// a command are for one model.
    last_model_lookup: RefCell<Option<ModelLookup>>,
    /// The changes of each tenant's register, in ledger order.
    register_changes: BTreeMap<String, Vec<Change>>,
}

struct ModelLookup {
    tenant: String,
    model: Model,
    superseded: Option<ModelSuperseded>,
}

impl<'a, V: StateView> Overlay<'a, V> {
    /// Starts without changes.
    pub fn new(below: &'a V) -> Self {
        Self {
            below,
            changes: Changes::default(),
            read_cache: RefCell::default(),
            overridden_until: RefCell::default(),
            deleted_until: RefCell::default(),
            has_erasure: false,
            last_model_lookup: RefCell::default(),
            register_changes: BTreeMap::new(),
        }
    }

    /// Applies the changes of one entry.
    pub fn apply(&mut self, changes: Changes) {
        for ((key, record), (bytes, _)) in changes.iter().zip(changes.by_bytes()) {
            self.update_derived(bytes, key, record);
        }
        self.changes.merge(changes);
    }

    pub(super) fn apply_edits(&mut self, mut edits: Edits) {
        self.changes.add_hold_fact(edits.hold_fact.take());
        self.changes.add_expired(edits.expired.take());
        for (key, record) in edits {
            let bytes = key.to_bytes();
            self.update_derived(&bytes, &key, record.as_ref());
            self.changes.put_at(bytes, key, record);
        }
    }

    /// Updates everything that is derived from the changes.
    fn update_derived(&mut self, bytes: &[u8], key: &Key, record: Option<&Record>) {
        if matches!(key, Key::ModelSuperseded { .. }) {
            self.last_model_lookup.take();
        }
        self.has_erasure |= matches!(key, Key::Erased { .. });

        // An insertion among keys that were known to be deleted makes that knowledge stale.
        if record.is_some() {
            let deleted = self.deleted_until.get_mut();
            deleted.retain(|within, last| !bytes.starts_with(within) || bytes > &last[..]);
        }

        if let Some((tenant, change)) = register::change_in(key) {
            let changes = self.register_changes.entry(tenant.to_owned());
            changes.or_default().push(change);
        }
    }

    /// Returns all changes, with one for each key.
    pub fn into_changes(self) -> Changes {
        self.changes
    }

    /// Returns the first key that is inserted here.
    fn next_here(&self, within: &Prefix, after: Option<&Key>) -> Option<(Key, Record)> {
        let within = within.as_bytes();
        let after = after.map(Key::to_bytes);
        let mut deleted = self.deleted_until.borrow_mut();
        let known = deleted.get(within).map(Vec::as_slice);
        let changes = self.changes.range(within, known.max(after.as_deref()));

        let mut last_deleted = None;
        let mut inserted = None;
        for (bytes, key, record) in changes {
            if let Some(record) = record {
                inserted = Some((key.clone(), record.clone()));
                break;
            }
            last_deleted = Some(bytes);
        }

        // Only a scan from the start shows that all earlier changes are deletions.
        if after.is_none()
            && let Some(last) = last_deleted
        {
            deleted.insert(within.to_owned(), last.to_owned());
        }
        inserted
    }

    /// Returns the first underlying key that is not overridden here.
    fn next_below(
        &self,
        within: &Prefix,
        after: Option<&Key>,
    ) -> Result<Option<(Key, Record)>, ViewError> {
        let overridden = self
            .overridden_until
            .borrow()
            .get(within.as_bytes())
            .cloned();
        // The scan starts after the later of the two keys.
        let mut cursor = match (after, overridden) {
            (Some(after), Some(overridden)) if after.to_bytes() > overridden.to_bytes() => {
                Some(after.clone())
            }
            (after, None) => after.cloned(),
            (_, overridden) => overridden,
        };

        let from_start = after.is_none();
        while let Some((key, record)) = self.below.next(within, cursor.as_ref())? {
            if self.changes.get(&key).is_none() {
                return Ok(Some((key, record)));
            }
            if from_start {
                let mut overridden = self.overridden_until.borrow_mut();
                overridden.insert(within.as_bytes().to_owned(), key.clone());
            }
            cursor = Some(key);
        }
        Ok(None)
    }
}

impl<V: StateView> StateView for Overlay<'_, V> {
    fn get(&self, key: &Key) -> Result<Option<Record>, ViewError> {
        let bytes = key.to_bytes();
        if let Some(changed) = self.changes.at(&bytes) {
            return Ok(changed.clone());
        }
        if let Some(read) = self.read_cache.borrow().get(&bytes) {
            return Ok(read.clone());
        }

        let record = self.below.get(key)?;
        self.read_cache.borrow_mut().insert(bytes, record.clone());
        Ok(record)
    }

    fn next(
        &self,
        within: &Prefix,
        after: Option<&Key>,
    ) -> Result<Option<(Key, Record)>, ViewError> {
        let below = self.next_below(within, after)?;
        let here = self.next_here(within, after);
        Ok(match (below, here) {
            (Some(below), Some(here)) if here.0.to_bytes() < below.0.to_bytes() => Some(here),
            (None, here) => here,
            (below, _) => below,
        })
    }

    /// Bypasses the cache of reads, because a view finds an absent erasure faster than that.
    fn is_erased(&self, tenant: &str, digest: &[u8; 32]) -> Result<bool, ViewError> {
        if self.has_erasure {
            is_erased_by_key(self, tenant, digest)
        } else {
            self.below.is_erased(tenant, digest)
        }
    }

    fn register(&self, tenant: &str) -> Result<Arc<Register>, ViewError> {
        let mut register = self.below.register(tenant)?;
        for change in self.register_changes.get(tenant).into_iter().flatten() {
            Arc::make_mut(&mut register).apply(change);
        }
        Ok(register)
    }

    fn finds_again(&self) -> bool {
        self.below.finds_again()
    }

    fn legal_hold(&self, tenant: &str, digest: &[u8; 32]) -> Option<LegalHold> {
        let below = self.below.holds()?;
        let mut here = Holds::default();
        for fact in self.changes.hold_facts() {
            here.add(fact);
        }
        Holds::protecting_in(&[below, &here], self.changes.expired(), tenant, digest)
    }

    fn model_superseded(
        &self,
        tenant: &str,
        model: &Model,
    ) -> Result<Option<ModelSuperseded>, ViewError> {
        if let Some(cached) = &*self.last_model_lookup.borrow()
            && cached.tenant == tenant
            && cached.model == *model
        {
            return Ok(cached.superseded.clone());
        }

        let superseded = model_superseded_by_key(self, tenant, model)?;
        self.last_model_lookup.replace(Some(ModelLookup {
            tenant: tenant.to_owned(),
            model: model.clone(),
            superseded: superseded.clone(),
        }));
        Ok(superseded)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use proptest::prelude::*;

    use super::*;
    use crate::rules::state::{Lifecycle, MemoryState};
    use candor_verify::ids::Seq;

    fn change(at: u64, number: Option<u64>) -> Changes {
        let cause = Seq(at);
        let lifecycle = |n| Record::Lifecycle(Lifecycle { n, last: cause });
        let change = (Key::Cascade { cause }, number.map(lifecycle));
        [change].into_iter().collect()
    }

    proptest! {
        #[test]
        fn an_overlay_shows_what_applying_its_changes_would(
            below in prop::collection::vec((0..12_u64, 0..9_u64), 0..12),
            steps in prop::collection::vec(
                (0..12_u64, prop::option::of(0..9_u64), prop::option::of(0..12_u64)),
                1..40,
            )
        ) {
            let mut base = MemoryState::new();
            for (at, number) in below {
                base.apply(&change(at, Some(number)));
            }
            let mut overlay = Overlay::new(&base);
            let mut applied = base.clone();
            let within = Prefix::cascades();
            for (at, number, after) in steps {
                let changes = change(at, number);
                applied.apply(&changes);
                overlay.apply(changes);
                let after = after.map(|after| Key::Cascade { cause: Seq(after) });
                for after in [None, after] {
                    prop_assert_eq!(
                        overlay.next(&within, after.as_ref()).unwrap(),
                        applied.next(&within, after.as_ref()).unwrap()
                    );
                }
                let key = Key::Cascade { cause: Seq(at) };
                prop_assert_eq!(overlay.get(&key).unwrap(), applied.get(&key).unwrap());
            }
            let mut result = base.clone();
            result.apply(&overlay.into_changes());
            prop_assert_eq!(result, applied);
        }
    }
}
