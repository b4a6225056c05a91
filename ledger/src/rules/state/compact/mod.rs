//! A memory-efficient state for auditing a ledger.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{
    Edits, Holds, Key, Kind, Lifecycle, LifecycleUpdate, ModelSuperseded, Prefix, Record,
    ResultRecord, StateView, ViewError, next_in, read, register,
};
use crate::codec::{Reader, Writer};
use crate::fast::SubjectKey;
use candor_verify::entry::tenant::Register;
use candor_verify::entry::{Model, Subject};
use candor_verify::fingerprint::Fingerprint;
use candor_verify::ids::Seq;

mod active;
mod holds;
mod lookup;
mod packed;
mod record;
mod requests;
mod table;
mod write;

use active::ActiveIndexes;
use holds::CompactHolds;
use packed::{Interner, ModelNumbers, pack, replace_lifecycle, unpack};
use requests::Requests;
use table::{Full, Table};

/// The contents of a [`super::MemoryState`], without its digest, the log's record, and records that
/// no rule reads.
///
/// Results and lifecycles grow without bound, as do [`CompactHolds`]: there is one for every
/// fingerprint or decision ever seen.
/// A lifecycle, or a result that was never set, takes about 50 bytes.
#[derive(Clone, Debug, Default)]
pub(crate) struct CompactState {
    results: Table,
    /// Lifecycles of decisions and models, by [`SubjectKey`].
    lifecycles: Table,
    holds: CompactHolds,
    registers: BTreeMap<String, Arc<Register>>,
    requests: Requests,
    strings: Interner,
    active: ActiveIndexes,
    /// All records without a table of their own, by encoded key.
    others: BTreeMap<Vec<u8>, Record>,
    /// Superseded models and erased digests of all tenants. These filter lookups in `others`.
    superseded: BTreeSet<ModelNumbers>,
    erased: BTreeSet<[u8; 32]>,
    /// A reusable buffer for packing results.
    buffer: Vec<u8>,
}

impl CompactState {
    /// Applies insertions and deletions.
    ///
    /// # Errors
    /// Fails if the table of results is full.
    pub(crate) fn apply(&mut self, mut edits: Edits) -> Result<(), ViewError> {
        if let Some(lifecycle_update) = edits.lifecycle_update.take() {
            self.update_lifecycle(&lifecycle_update)?;
        }
        if let Some(fact) = edits.hold_fact.take() {
            let tenant = self.strings.intern(&fact.tenant);
            self.holds.add(tenant, &fact).map_err(table_full)?;
        }
        if let Some(expired) = edits.expired.take() {
            self.holds.forget(&expired);
        }

        for (key, record) in edits {
            match (key, record) {
                (
                    Key::Result {
                        tenant,
                        fingerprint,
                    },
                    Some(Record::Result(result)),
                ) => self.put_result(&tenant, fingerprint, &result)?,
                (key @ (Key::Deadline { .. } | Key::ByModel { .. }), record) => {
                    self.active.change(&key, record);
                    self.trim_deadlines();
                }
                // No rule reads them, except for the changes of a register.
                (key @ (Key::Content { .. } | Key::Indexed { .. }), _) => {
                    if let Some((tenant, change)) = register::change_in(&key) {
                        let register = self.registers.entry(tenant.to_owned()).or_default();
                        Arc::make_mut(register).apply(&change);
                    }
                }
                (key @ (Key::DedupFloor { .. } | Key::Request { .. }), record) => {
                    self.requests.change(key, record);
                }
                (Key::Subject { tenant, subject }, Some(Record::Lifecycle(lifecycle))) => {
                    let tenant = self.strings.intern(&tenant);
                    self.put_lifecycle(tenant, SubjectKey::new(&subject), lifecycle)?;
                }
                (Key::Subject { tenant, subject }, None) => {
                    let tenant = self.strings.intern(&tenant);
                    let subject = SubjectKey::new(&subject);
                    self.lifecycles
                        .remove(tenant, &subject.0)
                        .map_err(table_full)?;
                }
                (
                    Key::Result {
                        tenant,
                        fingerprint,
                    },
                    None,
                ) => {
                    let tenant = self.strings.intern(&tenant);
                    self.results
                        .remove(tenant, &fingerprint)
                        .map_err(table_full)?;
                }
                (key, Some(record)) => self.put_other(&key, record),
                (key, None) => {
                    self.others.remove(&key.to_bytes());
                }
            }
        }
        Ok(())
    }

    /// Stores a result in which only the lifecycle changed.
    fn update_lifecycle(&mut self, lifecycle_update: &LifecycleUpdate) -> Result<(), ViewError> {
        let fingerprint = lifecycle_update.fingerprint;
        let result = &lifecycle_update.result;
        let tenant = self.strings.intern(&lifecycle_update.tenant);
        let bytes = match self.results.get(tenant, &fingerprint) {
            Some(before) => replace_lifecycle(before, result.lifecycle)?,
            None => pack(result, &mut self.strings),
        };
        self.put_packed_result(tenant, fingerprint, &bytes)
    }

    fn put_other(&mut self, key: &Key, record: Record) {
        if let Key::ModelSuperseded { model, .. } = key {
            self.superseded
                .insert(self.strings.intern_model(&model.name, &model.version));
        }
        if let Key::Erased { digest, .. } = key {
            self.erased.insert(*digest);
        }
        self.others.insert(key.to_bytes(), record);
    }

    fn put_result(
        &mut self,
        tenant: &str,
        fingerprint: Fingerprint,
        result: &ResultRecord,
    ) -> Result<(), ViewError> {
        let tenant = self.strings.intern(tenant);
        let bytes = pack(result, &mut self.strings);
        self.put_packed_result(tenant, fingerprint, &bytes)
    }

    fn put_lifecycle(
        &mut self,
        tenant: u64,
        subject: SubjectKey,
        lifecycle: Lifecycle,
    ) -> Result<(), ViewError> {
        let mut bytes = Writer::with_capacity(16);
        bytes.varint(lifecycle.n).varint(lifecycle.last.0);
        self.lifecycles
            .put(tenant, &subject.0, bytes.written())
            .map_err(table_full)
    }

    fn lifecycle(&self, tenant: &str, subject: &Subject) -> Result<Option<Lifecycle>, ViewError> {
        let Some(tenant) = self.strings.number(tenant) else {
            return Ok(None);
        };
        let Some(bytes) = self.lifecycles.get(tenant, &SubjectKey::new(subject).0) else {
            return Ok(None);
        };

        let mut reader = Reader::new("lifecycle", bytes);
        Ok(Some(Lifecycle {
            n: reader.varint()?,
            last: Seq(reader.varint()?),
        }))
    }

    fn put_packed_result(
        &mut self,
        tenant: u64,
        fingerprint: Fingerprint,
        bytes: &[u8],
    ) -> Result<(), ViewError> {
        self.results
            .put(tenant, &fingerprint, bytes)
            .map_err(table_full)
    }
}

fn table_full(_: Full) -> ViewError {
    ViewError("the ledger has more subjects than the in-memory table can store".to_owned())
}

impl StateView for CompactState {
    fn get(&self, key: &Key) -> Result<Option<Record>, ViewError> {
        Ok(match key {
            Key::Result {
                tenant,
                fingerprint,
            } => {
                let result = self.result(tenant, *fingerprint)?;
                result.map(|result| Record::Result(Box::new(result)))
            }
            Key::Subject { tenant, subject } => {
                let lifecycle = self.lifecycle(tenant, subject)?;
                lifecycle.map(Record::Lifecycle)
            }
            Key::DedupFloor { .. } | Key::Request { .. } => self.requests.get(key),
            other => self.others.get(&other.to_bytes()).cloned(),
        })
    }

    /// Scans only ranges that [`CompactState::prepare`] has built. Results cannot be scanned; no
    /// rule needs that.
    fn next(
        &self,
        within: &Prefix,
        after: Option<&Key>,
    ) -> Result<Option<(Key, Record)>, ViewError> {
        let not_built = || ViewError("the index for this range was not built".to_owned());
        let index = match within.kind() {
            Kind::Deadlines => &self.active.deadlines,
            Kind::Models => self.active.models.as_ref().ok_or_else(not_built)?,
            Kind::Requests => return Ok(self.requests.next(within, after)?),
            Kind::Results => return Err(not_built()),
            Kind::Other => &self.others,
        };
        next_in(index, within, after)
    }

    fn result(
        &self,
        tenant: &str,
        fingerprint: Fingerprint,
    ) -> Result<Option<ResultRecord>, ViewError> {
        let tenant = self.strings.number(tenant);
        let bytes = tenant.and_then(|tenant| self.results.get(tenant, &fingerprint));
        Ok(bytes
            .map(|bytes| unpack(bytes, &self.strings))
            .transpose()?)
    }

    fn register(&self, tenant: &str) -> Result<Arc<Register>, ViewError> {
        Ok(self.registers.get(tenant).cloned().unwrap_or_default())
    }

    fn finds_again(&self) -> bool {
        false
    }

    fn holds(&self) -> Option<&Holds> {
        Some(&self.holds.holds)
    }

    fn is_erased(&self, tenant: &str, digest: &[u8; 32]) -> Result<bool, ViewError> {
        Ok(self.erased.contains(digest) && read::is_erased_by_key(self, tenant, digest)?)
    }

    fn model_superseded(
        &self,
        tenant: &str,
        model: &Model,
    ) -> Result<Option<ModelSuperseded>, ViewError> {
        if self.superseded.is_empty() {
            return Ok(None);
        }
        read::model_superseded_by_key(self, tenant, model)
    }
}
