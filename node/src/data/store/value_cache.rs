//! Values that were served lately: those asked for again and again are not read and hashed each time.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use bytes::Bytes;

/// Bytes that are held at most.
const BYTES_MAX: usize = 32 << 20;

/// The longest value that is held.
const VALUE_BYTES_MAX: usize = BYTES_MAX / 16;

/// Two generations: when the younger one is full, it becomes the older one, whose values are let go.
#[derive(Default)]
pub(super) struct Recent(Mutex<[Generation; 2]>);

/// By tenant and hash.
#[derive(Default)]
struct Generation {
    values: BTreeMap<([u8; 32], String), Bytes>,
    bytes: usize,
}

impl Recent {
    pub(super) fn get(&self, tenant: &str, hash: &[u8; 32]) -> Option<Bytes> {
        let name = (*hash, tenant.to_owned());
        let mut generations = self.lock();
        let [young, old] = &mut *generations;
        if let Some(value) = young.values.get(&name) {
            return Some(value.clone());
        }
        let value = old.take(&name)?;
        put(&mut generations, name, value.clone());
        Some(value)
    }

    /// Holds a value, unless it was erased: `is_erased` is asked while no [`Recent::forget`] can end.
    pub(super) fn keep(
        &self,
        tenant: &str,
        hash: &[u8; 32],
        value: &Bytes,
        is_erased: impl FnOnce() -> bool,
    ) {
        if value.len() > VALUE_BYTES_MAX {
            return;
        }
        let mut generations = self.lock();
        if !is_erased() {
            put(&mut generations, (*hash, tenant.to_owned()), value.clone());
        }
    }

    pub(super) fn forget(&self, tenant: &str, hash: &[u8; 32]) {
        let name = (*hash, tenant.to_owned());
        for generation in &mut *self.lock() {
            generation.take(&name);
        }
    }

    fn lock(&self) -> MutexGuard<'_, [Generation; 2]> {
        self.0
            .lock()
            .expect("invariant: nothing panics while holding it")
    }
}

impl Generation {
    fn take(&mut self, name: &([u8; 32], String)) -> Option<Bytes> {
        let value = self.values.remove(name)?;
        self.bytes -= value.len();
        Some(value)
    }
}

fn put([young, old]: &mut [Generation; 2], name: ([u8; 32], String), value: Bytes) {
    if young.bytes + value.len() > BYTES_MAX / 2 {
        *old = std::mem::take(young);
    }
    young.bytes += value.len();
    if let Some(before) = young.values.insert(name, value) {
        young.bytes -= before.len();
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;

    #[test]
    fn what_is_asked_for_stays_and_all_else_goes_when_there_is_no_room() {
        let recent = Recent::default();
        let hash = |number: u8| [number; 32];
        let value = Bytes::from(vec![7; VALUE_BYTES_MAX]);
        for number in 0..100 {
            recent.keep("acme", &hash(number), &value, || false);
            assert_eq!(
                recent.get("acme", &hash(0)),
                Some(value.clone()),
                "{number}"
            );
            let held = recent.lock().iter().map(|held| held.bytes).sum::<usize>();
            assert!(held <= BYTES_MAX);
        }
        assert_eq!(recent.get("acme", &hash(50)), None);
        assert_eq!(recent.get("other", &hash(0)), None);
        recent.forget("acme", &hash(0));
        assert_eq!(recent.get("acme", &hash(0)), None);
        recent.keep("acme", &hash(0), &value, || true);
        assert_eq!(recent.get("acme", &hash(0)), None);
    }
}
