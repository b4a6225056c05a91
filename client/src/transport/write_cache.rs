//! A cache of verified write entries, so that a frequently read result needs its proof only once.
//!
//! An entry in one accepted checkpoint is at the same position in every later one, because each is
//! proved to extend its predecessors.

use std::sync::{Arc, Mutex};

use candor_ledger::entry::Entry;
use candor_ledger::fingerprint::Fingerprint;
use candor_proto::header;
use candor_runtime::locked;
use quick_cache::unsync::Cache;
use tonic::Request;
use tonic::metadata::MetadataValue;

/// At 1 KB per write, they take 4 MB.
const WRITES_MAX: usize = 4_096;

/// The latest verified write of each recently requested result.
pub(crate) struct WriteCache(Mutex<Cache<Fingerprint, Arc<Entry>>>);

impl Default for WriteCache {
    fn default() -> Self {
        Self(Mutex::new(Cache::new(WRITES_MAX)))
    }
}

impl WriteCache {
    /// Returns the cached write of a result.
    pub(crate) fn get(&self, fingerprint: Fingerprint) -> Option<Arc<Entry>> {
        locked(&self.0).get(&fingerprint).cloned()
    }

    /// Caches a verified write.
    pub(crate) fn insert(&self, fingerprint: Fingerprint, entry: &Arc<Entry>) {
        locked(&self.0).insert(fingerprint, Arc::clone(entry));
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
