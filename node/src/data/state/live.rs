//! The state as apply changes it and the rules read it, over its store.

use std::sync::{Arc, Mutex, PoisonError};

use candor_ledger::digest::ChainHash;
use candor_ledger::entry::Subject;
use candor_ledger::ids::TreeSize;
use candor_ledger::rules::{Changes, Key, Prefix, Record, StateDigest, StateView, ViewError};

use super::cached_store::Kept;
use super::check::read_all;
use super::store::{Lookup, start};
use super::windows::{Seen, Windows};
use super::write_buffer::Unkept;
use super::{Change, Claim, KeepError, MemoryLimits, Octets, Pair, StateStore, StoredWalk};

/// Records that one look at the store brings, when more than one is wanted.
const CHUNK: usize = 256;
/// The same when one is wanted, and some of them may have been forgotten since.
const STEP: usize = 4;
/// Keys of a cut that leave the first layer under one hold of the lock.
const LET_GO: usize = 512;

/// All records of the fold at one size of the ledger; changed by apply alone.
pub struct LiveState {
    kept: Arc<Kept>,
    unkept: Unkept,
    windows: Mutex<Windows>,
    limits: MemoryLimits,
    /// The last cut that was made; `None` before the first.
    cut: Option<Claim>,
    pub(super) size: TreeSize,
    head: ChainHash,
    digest: StateDigest,
}

/// What changed between two cuts.
pub struct Cut {
    kept: Arc<Kept>,
    number: u64,
    from: Option<Claim>,
    to: Claim,
    changes: Vec<Change>,
}

impl LiveState {
    /// The state of the empty ledger, over an empty store.
    pub(super) fn empty(store: Arc<dyn StateStore>, limits: MemoryLimits) -> Self {
        Self {
            kept: Arc::new(Kept::new(store, &limits)),
            unkept: Unkept::default(),
            windows: Mutex::new(Windows::new(limits.windows)),
            limits,
            cut: None,
            size: TreeSize(0),
            head: ChainHash::EMPTY,
            digest: StateDigest::default(),
        }
    }

    /// The state that a store claims to hold, if its records are those.
    pub(super) fn load(
        store: &Arc<dyn StateStore>,
        claim: Claim,
        limits: MemoryLimits,
    ) -> Result<Self, KeepError> {
        let mut state = Self::empty(Arc::clone(store), limits);
        let digest = read_all(store.as_ref(), &state.kept)?;
        if claim.digest != digest {
            let found = Claim { digest, ..claim };
            return Err(KeepError(format!("it claims {claim} but holds {found}")));
        }
        state.kept.start_from(claim);
        state.cut = Some(claim);
        (state.size, state.head, state.digest) = (claim.size, claim.head, claim.digest);
        Ok(state)
    }

    /// Takes in what entries changed: all of it, or with an error nothing.
    ///
    /// # Errors
    /// [`ViewError`] when what stood there before cannot be read.
    pub fn apply(&mut self, changes: &Changes) -> Result<(), ViewError> {
        let mut encoded: Vec<(Change, Option<Octets>)> = Vec::with_capacity(changes.len());
        for (key, record) in changes.by_bytes() {
            // Nothing can stand where only a new entry writes, and to look for it costs more than all else.
            let is_new = Key::indexed_entry(key).is_some_and(|seq| seq.0 >= self.size.0);
            let before = if is_new { None } else { self.find(key)? };
            let record = record.map(|record| Arc::from(record.to_bytes()));
            if before == record {
                continue;
            }
            encoded.push(((Arc::from(key), record), before));
        }
        if let Some(Some(Record::Log(log))) = changes.get(&Key::Log) {
            (self.size, self.head) = (log.size, log.head);
        }
        let each = encoded.iter();
        self.digest.change_all(each.map(|((key, after), before)| {
            let records = [before.as_deref(), after.as_deref()];
            (&**key, records)
        }));
        let windows = self.windows.get_mut();
        let windows = windows.unwrap_or_else(PoisonError::into_inner);
        for ((key, record), _) in encoded {
            windows.change(&key, record.as_ref());
            self.kept.expect(&key);
            self.unkept.put(key, record);
        }
        Ok(())
    }

    /// Size, chain head and digest of the state.
    pub fn claim(&self) -> Claim {
        Claim {
            size: self.size,
            head: self.head,
            digest: self.digest,
        }
    }

    /// The digest of all records; equal on all nodes at one size.
    pub fn digest(&self) -> StateDigest {
        self.digest
    }

    /// Why the state cannot be read any more; it has to be folded again then.
    pub fn failed(&self) -> Option<KeepError> {
        self.kept.failed()
    }

    /// Whether what is on its way to the store takes more memory than it may.
    pub fn is_full(&self) -> bool {
        self.unkept.bytes() > self.limits.unkept_bytes
    }

    /// Whether a cut should be made soon, so that apply need never wait.
    pub fn wants_cut(&self) -> bool {
        self.unkept.pending_bytes() > self.limits.unkept_bytes / 4
    }

    /// Whether anything was ever recorded of a subject.
    ///
    /// # Errors
    /// [`ViewError`] when that cannot be read.
    pub fn knows(&self, tenant: &str, subject: &Subject) -> Result<bool, ViewError> {
        let tenant = tenant.to_owned();
        let key = match subject {
            Subject::Fingerprint(fingerprint) => Key::Result {
                tenant,
                fingerprint: *fingerprint,
            },
            Subject::Ledger => Key::Log,
            Subject::Decision(_) | Subject::Model(_) => Key::Subject {
                tenant,
                subject: subject.clone(),
            },
        };
        Ok(self.find(&key.to_bytes())?.is_some())
    }

    /// The first keys of a range after another, at most `limit`: fewer when there are no more.
    ///
    /// # Errors
    /// [`ViewError`] when they cannot be read.
    pub fn keys(
        &self,
        within: &Prefix,
        after: Option<&Key>,
        limit: usize,
    ) -> Result<Vec<Key>, ViewError> {
        let after = after.map(Key::to_bytes);
        let (found, _) = self.merged(within.as_bytes(), after.as_deref(), limit)?;
        let keys = found.iter().map(|(key, _)| Key::from_bytes(key));
        Ok(keys.collect::<Result<_, _>>()?)
    }

    /// Begins a walk over what the store holds, with the first record.
    pub fn stored(&self) -> StoredWalk {
        StoredWalk::new(Arc::clone(&self.kept))
    }

    /// How much memory the state may take.
    pub fn limits(&self) -> MemoryLimits {
        self.limits
    }

    /// Bytes of memory, as far as they grow with use: unkept changes, and the cache.
    pub fn memory_bytes(&self) -> (usize, usize) {
        (self.unkept.bytes(), self.kept.cache_bytes())
    }

    /// Splits off what has changed since the last cut, to be kept: made at the boundary at which
    /// the marker is drafted, and kept in order, none left out.
    pub fn cut(&mut self) -> Cut {
        let to = self.claim();
        let (number, changes) = self.unkept.cut();
        Cut {
            kept: Arc::clone(&self.kept),
            number,
            from: self.cut.replace(to),
            to,
            changes: changes.into_iter().collect(),
        }
    }

    /// Whether the cut is one of this state, not of one that stood in its place.
    pub(crate) fn made(&self, cut: &Cut) -> bool {
        Arc::ptr_eq(&self.kept, &cut.kept)
    }

    /// Lets go of a part of a cut that the store holds, and says whether there are more parts.
    pub(crate) fn let_go(&mut self, cut: &Cut, part: usize) -> bool {
        if !self.made(cut) {
            return false;
        }
        let mut parts = cut.changes.chunks(LET_GO).skip(part);
        if let Some(changes) = parts.next() {
            self.unkept.let_go(cut.number, changes);
            return true;
        }
        self.unkept.arrived();
        false
    }

    fn find(&self, key: &[u8]) -> Result<Option<Octets>, ViewError> {
        match self.unkept.get(key) {
            Lookup::Nothing => Ok(None),
            Lookup::Record(record) => Ok(Some(record)),
            Lookup::Unknown => self.kept.get(key),
        }
    }

    /// The first key of a range after another, through the range's window if it has one.
    fn find_next(&self, within: &Prefix, after: Option<&[u8]>) -> Result<Option<Pair>, ViewError> {
        let bytes = within.as_bytes();
        if !within.is_queue() {
            return Ok(self.merged(bytes, after, 1)?.0.pop());
        }
        loop {
            let windows = || self.windows.lock().unwrap_or_else(PoisonError::into_inner);
            let seen = windows().next(bytes, after);
            match seen {
                Seen::Next(next) => return Ok(next),
                Seen::Unknown => return Ok(self.merged(bytes, after, 1)?.0.pop()),
                Seen::Continue(from) => {
                    // Not under the lock: nothing changes while the state is borrowed, and whoever
                    // else extends the same window brings the same keys.
                    let (found, whole) = self.merged(bytes, from.as_deref(), CHUNK)?;
                    windows().extend(bytes, from.as_deref(), &found, whole);
                }
            }
        }
    }

    /// The first keys of a range after another, unkept and kept, at most `limit`; and whether the
    /// range holds no more.
    fn merged(
        &self,
        within: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<(Vec<Pair>, bool), ViewError> {
        let mut found = Vec::new();
        let mut unkept = self.unkept.range(start(within, after)).peekable();
        let mut from: Option<Octets> = after.map(Arc::from);
        loop {
            let step = limit.max(STEP);
            let kept = self.kept.range(start(within, from.as_deref()), step)?;
            let last_look = kept.len() < step;
            let here = |key: &[u8]| key.starts_with(within);
            let beyond = kept.last().is_none_or(|(key, _)| !here(key));
            let ends = last_look || beyond;
            for (key, record) in kept.into_iter().filter(|(key, _)| here(key)) {
                // Whatever changed before this key comes first, and a change of the key holds.
                let mut changed = false;
                while let Some((new, record)) = unkept.next_if(|(new, _)| **new <= key) {
                    changed |= *new == key;
                    if push(&mut found, limit, new, record) {
                        return Ok((found, false));
                    }
                }
                if !changed && push(&mut found, limit, &key, Some(&record)) {
                    return Ok((found, false));
                }
                from = Some(key);
            }
            if ends {
                while let Some((new, record)) = unkept.next_if(|(new, _)| here(new)) {
                    if push(&mut found, limit, new, record) {
                        return Ok((found, false));
                    }
                }
                return Ok((found, true));
            }
        }
    }
}

/// Takes a key in unless it is forgotten, and says whether there are enough.
fn push(found: &mut Vec<Pair>, limit: usize, key: &Octets, record: Option<&Octets>) -> bool {
    if let Some(record) = record {
        found.push((Arc::clone(key), Arc::clone(record)));
    }
    found.len() >= limit
}

impl StateView for LiveState {
    fn get(&self, key: &Key) -> Result<Option<Record>, ViewError> {
        let record = self.find(&key.to_bytes())?;
        let record = record.map(|record| Record::from_bytes(&record));
        Ok(record.transpose()?)
    }

    fn next(
        &self,
        within: &Prefix,
        after: Option<&Key>,
    ) -> Result<Option<(Key, Record)>, ViewError> {
        let after = after.map(Key::to_bytes);
        match self.find_next(within, after.as_deref())? {
            None => Ok(None),
            Some((key, record)) => Ok(Some((Key::from_bytes(&key)?, Record::from_bytes(&record)?))),
        }
    }
}

impl Cut {
    /// Writes the cut into its store.
    ///
    /// # Errors
    /// [`KeepError`] when the store fails, or when the cut does not follow the one before or is
    /// ahead of the durable ledger. The state is unreadable then and has to be folded again.
    pub(crate) fn write(&self, durable: TreeSize) -> Result<(), KeepError> {
        if self.to.size > durable {
            let size = self.to.size;
            let ahead = format!("size `{size}` is ahead of the durable marker at `{durable}`");
            return Err(self.kept.fail(KeepError(ahead)));
        }
        self.kept.keep(self.from, &self.changes, &self.to)?;
        self.kept.remember(&self.changes);
        Ok(())
    }
}
