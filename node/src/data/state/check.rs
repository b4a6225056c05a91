//! Reading a whole store at a start, on all cores.
//!
//! The digest is a sum, so anybody may read any stretch of the keys. Where the keys lie nobody knows
//! beforehand: whoever has nothing left to read is given half of what another has left.

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

use candor_ledger::rules::{StateDigest, StateHasher};

use super::cached_store::Kept;
use super::filter::Place;
use super::store::{CHECK_RECORDS, open_record};
use super::{KeepError, StateStore};
use crate::env::on_each_core;

/// Records or entries between two lines of the log.
pub(super) const PROGRESS: u64 = 1_000_000;

/// The digest of all records of a store; each subject among them is told to `kept`.
pub(super) fn read_all(store: &dyn StateStore, kept: &Kept) -> Result<StateDigest, KeepError> {
    let readers = Readers::of(Stretch::default());
    on_each_core(|| {
        while let Some(reader) = readers.next() {
            reader.read(store, kept);
        }
    });
    let shared = readers.shared.into_inner();
    let shared = shared.unwrap_or_else(PoisonError::into_inner);
    shared.failed.map_or(Ok(shared.digest), Err)
}

/// Those who read one store.
struct Readers {
    shared: Mutex<Shared>,
    /// There is a stretch to read, or there will be none.
    changed: Condvar,
}

struct Shared {
    /// Stretches that nobody reads yet.
    open: Vec<Stretch>,
    reading: usize,
    waiting: usize,
    records: u64,
    /// Of the stretches that have been read.
    digest: StateDigest,
    failed: Option<KeepError>,
}

/// Keys that follow each other; at first all.
#[derive(Default)]
struct Stretch {
    from: Vec<u8>,
    /// The first key that is none of them; `None` where all others are.
    until: Option<Vec<u8>>,
}

/// Somebody with a stretch to read.
struct Reader<'a> {
    readers: &'a Readers,
    stretch: Stretch,
    /// The key read last; empty before the first.
    last: Vec<u8>,
    hasher: StateHasher,
    /// Read since the others were last thought of.
    records: usize,
    /// Subjects among those.
    subjects: Vec<Place>,
}

impl Readers {
    fn of(all: Stretch) -> Self {
        let shared = Shared {
            open: vec![all],
            reading: 0,
            waiting: 0,
            records: 0,
            digest: StateDigest::default(),
            failed: None,
        };
        Self {
            shared: Mutex::new(shared),
            changed: Condvar::new(),
        }
    }

    /// Waits for a stretch; `None` once all are read, or one could not be.
    fn next(&self) -> Option<Reader<'_>> {
        let mut shared = self.shared();
        loop {
            if shared.failed.is_some() {
                return None;
            }
            if let Some(stretch) = shared.open.pop() {
                shared.reading += 1;
                return Some(Reader {
                    readers: self,
                    stretch,
                    last: Vec::new(),
                    hasher: StateHasher::default(),
                    records: 0,
                    subjects: Vec::with_capacity(CHECK_RECORDS),
                });
            }
            if shared.reading == 0 {
                return None;
            }
            shared.waiting += 1;
            let woken = self.changed.wait(shared);
            shared = woken.unwrap_or_else(PoisonError::into_inner);
            shared.waiting -= 1;
        }
    }

    fn shared(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Reader<'_> {
    fn read(mut self, store: &dyn StateStore, kept: &Kept) {
        let (from, mut seen) = (std::mem::take(&mut self.stretch.from), Ok(true));
        let read = store.each(&from, &mut |key, sealed| {
            seen = self.see(key, sealed, kept);
            matches!(seen, Ok(true))
        });
        kept.expect_all(&self.subjects);
        let mut shared = self.readers.shared();
        match read.and(seen) {
            Ok(_) => shared.digest.add_all(self.hasher.digest()),
            Err(error) => drop(shared.failed.get_or_insert(error)),
        }
    }

    /// Takes a record in; `false` when it is none of the stretch, and nor are those after it.
    fn see(&mut self, key: &[u8], sealed: &[u8], kept: &Kept) -> Result<bool, KeepError> {
        if self
            .stretch
            .until
            .as_deref()
            .is_some_and(|until| key >= until)
        {
            return Ok(false);
        }
        if key <= &self.last[..] {
            return Err(KeepError("its keys are out of order".to_owned()));
        }
        self.hasher.add(key, open_record(key, sealed)?);
        self.subjects.extend(kept.place(key));
        self.last.clear();
        self.last.extend_from_slice(key);
        self.records += 1;
        if self.records == CHECK_RECORDS {
            kept.expect_all(&self.subjects);
            self.subjects.clear();
            self.share();
        }
        Ok(true)
    }

    /// Leaves half of the stretch to somebody who waits for one.
    fn share(&mut self) {
        let mut shared = self.readers.shared();
        let before = shared.records;
        shared.records += u64::try_from(std::mem::take(&mut self.records)).unwrap_or_default();
        if before / PROGRESS != shared.records / PROGRESS {
            tracing::info!(records = shared.records, "checking the kept state");
        }
        if shared.waiting > shared.open.len()
            && let Some(half) = self.stretch.split(&self.last)
        {
            shared.open.push(half);
            self.readers.changed.notify_one();
        }
    }
}

impl Drop for Reader<'_> {
    fn drop(&mut self) {
        self.readers.shared().reading -= 1;
        self.readers.changed.notify_all();
    }
}

impl Stretch {
    /// Splits off the upper half of what lies after a key.
    fn split(&mut self, last: &[u8]) -> Option<Self> {
        let from = middle(last, self.until.as_deref())?;
        let until = self.until.replace(from.clone());
        Some(Self { from, until })
    }
}

/// A key above one and below another, in the middle by the eight bytes after their common beginning;
/// `None` where those leave no room.
fn middle(low: &[u8], high: Option<&[u8]>) -> Option<Vec<u8>> {
    let alike = low.iter().zip(high.unwrap_or_default());
    let alike = alike.take_while(|(low, high)| low == high).count();
    let number = |key: &[u8]| {
        let mut bytes = [0; 8];
        for (to, from) in bytes.iter_mut().zip(key.iter().skip(alike)) {
            *to = *from;
        }
        u64::from_be_bytes(bytes)
    };
    let low_number = number(low);
    let middle = low_number.midpoint(high.map_or(u64::MAX, number));
    let common = low.get(..alike).unwrap_or_default();
    (middle > low_number).then(|| [common, &middle.to_be_bytes()].concat())
}
