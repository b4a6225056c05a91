//! Writes that were proved before: what is asked for again and again needs its proof once.
//!
//! An entry under one accepted checkpoint lies at the same place under every later one, because each is
//! proved to continue those before it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use candor_ledger::entry::Entry;
use candor_ledger::fingerprint::Fingerprint;
use candor_proto::header;
use tonic::Request;
use tonic::metadata::MetadataValue;

/// Writes of one generation; there are two. At 1 KB each: 4 MB.
const GENERATION: usize = 2_048;

/// The newest write that was proved for each result lately asked for.
#[derive(Default)]
pub(crate) struct Writes(Mutex<Generations>);

#[derive(Default)]
struct Generations {
    young: BTreeMap<Fingerprint, Arc<Entry>>,
    old: BTreeMap<Fingerprint, Arc<Entry>>,
}

impl Writes {
    /// The write that is held for a result.
    pub(crate) fn held(&self, fingerprint: Fingerprint) -> Option<Arc<Entry>> {
        let mut held = self.lock();
        if let Some(entry) = held.young.get(&fingerprint) {
            return Some(Arc::clone(entry));
        }
        let entry = held.old.remove(&fingerprint)?;
        held.keep(fingerprint, &entry);
        Some(entry)
    }

    /// Holds a write that was proved.
    pub(crate) fn keep(&self, fingerprint: Fingerprint, entry: &Arc<Entry>) {
        self.lock().keep(fingerprint, entry);
    }

    fn lock(&self) -> MutexGuard<'_, Generations> {
        // What is half kept is kept or not, and either will do.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Generations {
    fn keep(&mut self, fingerprint: Fingerprint, entry: &Arc<Entry>) {
        if self.young.len() >= GENERATION {
            self.old = std::mem::take(&mut self.young);
        }
        self.young.insert(fingerprint, Arc::clone(entry));
    }
}

/// The request, telling the node which writes need no proof.
pub(crate) fn knowing<'a, T>(
    mut request: Request<T>,
    held: impl Iterator<Item = &'a Arc<Entry>>,
) -> Request<T> {
    let value = header::known_writes(held.map(|entry| entry.seq.0));
    if !value.is_empty() {
        let mut value = MetadataValue::from_bytes(&value);
        // Never the same again: a place in the connection's table of headers would be wasted on it.
        value.set_sensitive(true);
        request
            .metadata_mut()
            .insert_bin(header::KNOWN_WRITES, value);
    }
    request
}
