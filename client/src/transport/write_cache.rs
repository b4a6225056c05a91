//! A cache of verified write entries, so that a frequently read result needs its proof only once.
//!
//! An entry in one accepted checkpoint is at the same position in every later one, because each is
//! proved to extend its predecessors.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use candor_ledger::entry::Entry;
use candor_ledger::fingerprint::Fingerprint;
use candor_proto::header;
use tonic::Request;
use tonic::metadata::MetadataValue;

/// Writes per generation. Two generations at 1 KB per write take 4 MB.
const GENERATION: usize = 2_048;

/// The latest verified write of each recently requested result.
#[derive(Default)]
pub(crate) struct WriteCache(Mutex<Generations>);

#[derive(Default)]
struct Generations {
    young: BTreeMap<Fingerprint, Arc<Entry>>,
    old: BTreeMap<Fingerprint, Arc<Entry>>,
}

impl WriteCache {
    /// Returns the cached write of a result.
    pub(crate) fn get(&self, fingerprint: Fingerprint) -> Option<Arc<Entry>> {
        let mut cached = self.lock();
        if let Some(entry) = cached.young.get(&fingerprint) {
            return Some(Arc::clone(entry));
        }
        let entry = cached.old.remove(&fingerprint)?;
        cached.insert(fingerprint, &entry);
        Some(entry)
    }

    /// Caches a verified write.
    pub(crate) fn insert(&self, fingerprint: Fingerprint, entry: &Arc<Entry>) {
        self.lock().insert(fingerprint, entry);
    }

    fn lock(&self) -> MutexGuard<'_, Generations> {
        // An interrupted insert either happened or did not, and both are fine.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Generations {
    fn insert(&mut self, fingerprint: Fingerprint, entry: &Arc<Entry>) {
        if self.young.len() >= GENERATION {
            self.old = std::mem::take(&mut self.young);
        }
        self.young.insert(fingerprint, Arc::clone(entry));
    }
}

/// Adds a header that tells the node which writes need no proof.
pub(crate) fn with_known_writes<'a, T>(
    mut request: Request<T>,
    cached: impl Iterator<Item = &'a Arc<Entry>>,
) -> Request<T> {
    let value = header::known_writes(cached.map(|entry| entry.seq.0));
    if !value.is_empty() {
        let mut value = MetadataValue::from_bytes(&value);
        // The value never repeats, so keep it out of the connection's header table.
        value.set_sensitive(true);
        request
            .metadata_mut()
            .insert_bin(header::KNOWN_WRITES, value);
    }
    request
}
