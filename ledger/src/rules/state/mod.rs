//! The state of the rules: its records, keys and storage.
//!
//! Everything that a rule reads is a [`Record`] under a [`Key`]; the records at a size are a pure
//! function of the entries below it. Rules see them through a [`StateView`], so that a node may
//! hold them on disk and an auditor in memory.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use crate::codec::Malformed;
use candor_verify::entry::Model;
use candor_verify::entry::tenant::Register;
use candor_verify::fingerprint::Fingerprint;
use candor_verify::ids::Seq;
use candor_verify::internal::stubs::Positions;

mod compact;
mod digest;
mod encoding;
pub(crate) mod holds;
pub(crate) mod keys;
mod read;
mod records;
pub(super) mod register;

pub(crate) use compact::CompactState;
pub use digest::{StateDigest, StateHasher};
pub use encoding::RECORD_VERSION;
pub use holds::{HOLD_KIND, HoldAction, HoldFact, Holds, LegalHold};
use keys::Kind;
pub use keys::{Key, Prefix};
pub use read::{get_lifecycle, get_log, get_result, resolve_prefix};
pub(super) use read::{
    get_model_superseded, is_erased_by_key, model_superseded_by_key, wrong_kind,
};
pub use records::{
    Cascade, DedupFloor, KeysetName, Lifecycle, LogState, ModelSuperseded, REVOKED_MAX, Record,
    RequestRecord, Response, ResultKind, ResultRecord, ResultStatus, StoredResult,
};

use encoding::read_request_id;

/// The records at one size of the ledger, as a rule sees them.
pub trait StateView {
    /// The record of a key.
    ///
    /// # Errors
    /// [`ViewError`] when it cannot be read; a missing record is not an error.
    fn get(&self, key: &Key) -> Result<Option<Record>, ViewError>;

    /// Returns the first key with prefix `within` whose bytes are greater than those of `after`,
    /// together with its record. Without `after`, returns the first key with that prefix.
    ///
    /// # Errors
    /// [`ViewError`] when it cannot be read.
    fn next(
        &self,
        within: &Prefix,
        after: Option<&Key>,
    ) -> Result<Option<(Key, Record)>, ViewError>;

    /// Returns a fingerprint's record. A view can override this to avoid building a [`Key`].
    ///
    /// # Errors
    /// The same as [`StateView::get`].
    fn result(
        &self,
        tenant: &str,
        fingerprint: Fingerprint,
    ) -> Result<Option<ResultRecord>, ViewError> {
        read::result_by_key(self, tenant, fingerprint)
    }

    /// Returns whether a tenant's value was erased. Can be overridden like [`StateView::result`].
    ///
    /// # Errors
    /// The same as [`StateView::get`].
    fn is_erased(&self, tenant: &str, digest: &[u8; 32]) -> Result<bool, ViewError> {
        is_erased_by_key(self, tenant, digest)
    }

    /// Returns a model's supersession, if any. Can be overridden like [`StateView::result`].
    ///
    /// # Errors
    /// The same as [`StateView::get`].
    fn model_superseded(
        &self,
        tenant: &str,
        model: &Model,
    ) -> Result<Option<ModelSuperseded>, ViewError> {
        model_superseded_by_key(self, tenant, model)
    }

    /// Returns a tenant's register. Writes need it, so a view should keep it in memory.
    ///
    /// # Errors
    /// The same as [`StateView::next`].
    fn register(&self, tenant: &str) -> Result<Arc<Register>, ViewError> {
        register::read(self, tenant).map(Arc::new)
    }

    /// Returns whether the changes include the secondary indexes, [`Key::Content`] and
    /// [`Key::Indexed`]. No rule reads them, and nodes derive them from the entries later.
    /// The keys that store a register are among the changes regardless.
    fn finds_again(&self) -> bool {
        true
    }

    /// Returns the legal holds with the values of their subjects, which are not state records.
    ///
    /// **Over a view without them, the rules do not check holds.** A node's view has none, because
    /// its leader checks each erasure before proposing it.
    fn holds(&self) -> Option<&Holds> {
        None
    }

    /// Returns a hold that protects a tenant's value, according to [`StateView::holds`].
    fn legal_hold(&self, tenant: &str, digest: &[u8; 32]) -> Option<LegalHold> {
        self.holds()?.protecting(tenant, digest)
    }
}

/// The state could not be read. This is a storage error, never the fault of an entry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the state could not be read: {0}")]
pub struct ViewError(pub String);

/// A set of insertions and deletions, with at most one per key, and the entries' [`HoldFact`]s.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// By encoded key. A record of `None` is a deletion.
    records: BTreeMap<Vec<u8>, (Key, Option<Record>)>,
    hold_facts: Vec<HoldFact>,
    expired: Vec<Positions>,
}

/// Insertions and deletions in the order they were made. The last change to a key wins.
#[derive(Debug, Default)]
pub(crate) struct Edits {
    changes: Vec<(Key, Option<Record>)>,
    /// A result in which only the lifecycle changes, as after a lookup. This is by far the most
    /// frequent change.
    lifecycle_update: Option<Box<LifecycleUpdate>>,
    pub(super) hold_fact: Option<HoldFact>,
    /// The entries that a removal ends.
    pub(super) expired: Option<Positions>,
}

#[derive(Debug)]
struct LifecycleUpdate {
    tenant: String,
    fingerprint: Fingerprint,
    /// The record with its new lifecycle.
    result: ResultRecord,
}

/// All records in memory, for audits, tests and caches.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemoryState {
    records: BTreeMap<Vec<u8>, Record>,
    digest: StateDigest,
    holds: Holds,
}

impl Changes {
    /// Whether nothing changes.
    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// The number of changed keys.
    pub fn len(&self) -> usize {
        self.records.len()
    }

    /// Returns the changes in key byte order; `None` is a deletion.
    pub fn iter(&self) -> impl Iterator<Item = (&Key, Option<&Record>)> {
        self.records
            .values()
            .map(|(key, record)| (key, record.as_ref()))
    }

    /// Returns the changes with their encoded keys, in ascending order; `None` is a deletion.
    pub fn by_bytes(&self) -> impl Iterator<Item = (&[u8], Option<&Record>)> {
        self.records
            .iter()
            .map(|(key, (_, record))| (key.as_slice(), record.as_ref()))
    }

    /// Returns the change to a key, or `None` if it is unchanged.
    pub fn get(&self, key: &Key) -> Option<Option<&Record>> {
        self.at(&key.to_bytes()).map(Option::as_ref)
    }

    /// Merges later changes, which win on conflicts.
    pub fn merge(&mut self, later: Self) {
        self.records.extend(later.records);
        self.hold_facts.extend(later.hold_facts);
        self.expired.extend(later.expired);
    }

    /// Returns the entries' facts about legal holds, in ledger order.
    pub fn hold_facts(&self) -> &[HoldFact] {
        &self.hold_facts
    }

    /// Returns the positions of the entries that removals have ended. Their [`HoldFact`]s are void.
    pub(crate) fn expired(&self) -> &[Positions] {
        &self.expired
    }

    pub(super) fn add_expired(&mut self, positions: Option<Positions>) {
        self.expired.extend(positions);
    }

    /// Adds the fact of a later entry.
    pub(super) fn add_hold_fact(&mut self, fact: Option<HoldFact>) {
        self.hold_facts.extend(fact);
    }

    /// Adds a later change.
    pub(super) fn put(&mut self, key: Key, record: Option<Record>) {
        self.put_at(key.to_bytes(), key, record);
    }

    /// Like [`Changes::put`], for a key that is already encoded.
    pub(super) fn put_at(&mut self, bytes: Vec<u8>, key: Key, record: Option<Record>) {
        self.records.insert(bytes, (key, record));
    }

    /// Like [`Changes::get`], for an encoded key.
    pub(super) fn at(&self, key: &[u8]) -> Option<&Option<Record>> {
        self.records.get(key).map(|(_, record)| record)
    }

    /// Returns the changes whose keys start with `within` and are greater than `after`.
    pub(super) fn range<'a>(
        &'a self,
        within: &'a [u8],
        after: Option<&[u8]>,
    ) -> impl Iterator<Item = (&'a [u8], &'a Key, Option<&'a Record>)> + use<'a> {
        self.records
            .range::<[u8], _>((lower_bound(within, after), Bound::Unbounded))
            .take_while(move |(bytes, _)| bytes.starts_with(within))
            .map(|(bytes, (key, record))| (bytes.as_slice(), key, record.as_ref()))
    }
}

impl Edits {
    pub(super) fn put(&mut self, key: Key, record: Record) {
        self.changes.push((key, Some(record)));
    }

    pub(super) fn delete(&mut self, key: Key) {
        self.changes.push((key, None));
    }

    /// Marks a value as erased by the entry `seq`.
    pub(super) fn erase(&mut self, tenant: &str, digest: [u8; 32], seq: Seq) {
        let tenant = tenant.to_owned();
        self.delete(Key::Content {
            tenant: tenant.clone(),
            digest,
        });
        self.put(Key::Erased { tenant, digest }, Record::Erased(seq));
    }

    /// Returns the insertions and deletions so far.
    pub(super) fn to_changes(&self) -> Changes {
        self.changes.iter().cloned().collect()
    }

    /// Records a change that affects only a result's lifecycle.
    pub(super) fn update_lifecycle(
        &mut self,
        tenant: String,
        fingerprint: Fingerprint,
        before: ResultRecord,
        lifecycle: Lifecycle,
    ) {
        self.lifecycle_update = Some(Box::new(LifecycleUpdate {
            tenant,
            fingerprint,
            result: ResultRecord {
                lifecycle,
                ..before
            },
        }));
    }
}

impl IntoIterator for Edits {
    type Item = (Key, Option<Record>);
    type IntoIter = std::vec::IntoIter<Self::Item>;

    fn into_iter(self) -> Self::IntoIter {
        let mut changes = self.changes;
        if let Some(lifecycle_update) = self.lifecycle_update {
            let LifecycleUpdate {
                tenant,
                fingerprint,
                result,
            } = *lifecycle_update;
            let key = Key::Result {
                tenant,
                fingerprint,
            };
            changes.push((key, Some(Record::Result(Box::new(result)))));
        }
        changes.into_iter()
    }
}

impl FromIterator<(Key, Option<Record>)> for Changes {
    /// The last change to a key wins.
    fn from_iter<I: IntoIterator<Item = (Key, Option<Record>)>>(changes: I) -> Self {
        Self {
            records: changes
                .into_iter()
                .map(|(key, record)| (key.to_bytes(), (key, record)))
                .collect(),
            hold_facts: Vec::new(),
            expired: Vec::new(),
        }
    }
}

impl From<Edits> for Changes {
    fn from(mut edits: Edits) -> Self {
        let fact = edits.hold_fact.take();
        let expired = edits.expired.take();
        let mut changes: Self = edits.into_iter().collect();
        changes.add_hold_fact(fact);
        changes.add_expired(expired);
        changes
    }
}

impl MemoryState {
    /// The state of the empty ledger.
    pub fn new() -> Self {
        Self::default()
    }

    /// Applies insertions and deletions.
    pub fn apply(&mut self, changes: &Changes) {
        for fact in changes.hold_facts() {
            self.holds.add(fact);
        }
        for positions in changes.expired() {
            self.holds.forget(positions);
        }

        for (bytes, (_, record)) in &changes.records {
            let before = match record {
                Some(record) => self.records.insert(bytes.clone(), record.clone()),
                None => self.records.remove(bytes),
            };
            if Key::is_secondary(bytes) {
                continue;
            }

            if let Some(record) = record {
                self.digest.add(bytes, &record.to_bytes());
            }
            if let Some(before) = before {
                self.digest.subtract(bytes, &before.to_bytes());
            }
        }
    }

    /// Returns the digest of all records but the secondary indexes. It is maintained incrementally,
    /// so this is free.
    pub fn digest(&self) -> StateDigest {
        self.digest
    }

    /// The number of records.
    pub fn len(&self) -> usize {
        self.records.len()
    }

    /// Whether there are no records.
    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// Returns all records in key byte order.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &Record)> {
        self.records
            .iter()
            .map(|(key, record)| (key.as_slice(), record))
    }
}

impl StateView for MemoryState {
    fn get(&self, key: &Key) -> Result<Option<Record>, ViewError> {
        Ok(self.records.get(&key.to_bytes()).cloned())
    }

    fn next(
        &self,
        within: &Prefix,
        after: Option<&Key>,
    ) -> Result<Option<(Key, Record)>, ViewError> {
        next_in(&self.records, within, after)
    }

    fn holds(&self) -> Option<&Holds> {
        Some(&self.holds)
    }
}

/// See [`StateView::next`].
fn next_in(
    records: &BTreeMap<Vec<u8>, Record>,
    within: &Prefix,
    after: Option<&Key>,
) -> Result<Option<(Key, Record)>, ViewError> {
    let after = after.map(Key::to_bytes);
    let within = within.as_bytes();
    let start = lower_bound(within, after.as_deref());
    let first = records.range::<[u8], _>((start, Bound::Unbounded)).next();
    match first.filter(|(key, _)| key.starts_with(within)) {
        None => Ok(None),
        Some((key, record)) => Ok(Some((Key::from_bytes(key)?, record.clone()))),
    }
}

impl From<Malformed> for ViewError {
    fn from(error: Malformed) -> Self {
        Self(error.to_string())
    }
}

/// Returns the lower bound of a scan within a prefix.
fn lower_bound<'a>(within: &'a [u8], after: Option<&'a [u8]>) -> Bound<&'a [u8]> {
    after.map_or(Bound::Included(within), Bound::Excluded)
}
