//! Counts the bytes that each tenant has written, by following the ledger off the commit path.
//!
//! The figures depend on the remaining entries alone, so all nodes agree and a restore brings them back.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use candor_ledger::entry::Op;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::internal::expiry::{ExpiredSet, Stub};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};

use super::saved;
use crate::data::pages::Pages;
use crate::data::store::{LedgerReader, StoreError};
use crate::env::Disk;

const FILE: &str = "tenant-usage";
/// Limits of the entries that are counted before yielding to other tasks.
const PAGE_LEN: u64 = 256;
const PAGE_BYTES: u64 = 256 << 10;

/// One tenant's figures.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
pub(super) struct TenantUsage {
    pub(super) entries: u64,
    pub(super) entry_bytes: u64,
    pub(super) content_bytes: u64,
    pub(super) output_bytes: u64,
}

/// The figures of the first `size` entries.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(super) struct UsageCounts {
    pub(super) size: u64,
    /// The number of the ledger's expiries, from the first on, whose entries are left out.
    #[serde(default)]
    expiries: usize,
    pub(super) tenants: BTreeMap<String, TenantUsage>,
}

/// A node's figures.
pub(crate) struct Usage {
    counts: Mutex<UsageCounts>,
    /// Counting begins with the whole ledger, archive included, so it waits until it is needed.
    is_enabled: AtomicBool,
}

/// The parts of an entry that count. Reading only these is several times faster than a full parse.
#[derive(Deserialize)]
struct PartialEntry<'a> {
    #[serde(borrow)]
    tenant: Cow<'a, str>,
    op: &'a str,
    body: Sizes,
}

#[derive(Deserialize)]
struct Sizes {
    #[serde(default)]
    content: BTreeMap<String, Content>,
    #[serde(default)]
    output_len: u64,
}

#[derive(Deserialize)]
struct Content {
    len: u64,
}

impl TenantUsage {
    /// Returns the figure that a quota limits.
    pub(super) fn bytes(self) -> u64 {
        self.entry_bytes + self.content_bytes + self.output_bytes
    }
}

impl UsageCounts {
    /// Adds an entry to its tenant's figures, or subtracts it.
    fn change(&mut self, line: &[u8], combine: fn(u64, u64) -> u64) {
        let Ok(PartialEntry { tenant, op, body }) = serde_json::from_slice(line) else {
            return;
        };
        if tenant.is_empty() {
            return;
        }

        let used = self.tenants.entry(tenant.into_owned()).or_default();
        let len = u64::try_from(line.len()).unwrap_or_default();
        used.entries = combine(used.entries, 1);
        used.entry_bytes = combine(used.entry_bytes, len);
        if op == Op::RecordAdd.as_str() {
            let lens = body.content.values().map(|content| content.len);
            used.content_bytes = combine(used.content_bytes, lens.sum());
        } else if op == Op::CacheWrite.as_str() {
            used.output_bytes = combine(used.output_bytes, body.output_len);
        }
    }

    pub(super) fn save<D: Disk>(&self, disk: &D, ledger: &LedgerReader<D>) {
        saved::save(disk, FILE, ledger, TreeSize(self.size), self);
    }
}

impl Usage {
    pub(crate) fn load<D: Disk>(disk: &D, ledger: &LedgerReader<D>) -> Self {
        let counts: Option<UsageCounts> = saved::load(disk, FILE, ledger);
        Self {
            is_enabled: AtomicBool::new(counts.is_some()),
            counts: Mutex::new(counts.unwrap_or_default()),
        }
    }

    /// Makes this node count from now on.
    pub(super) fn enable(&self) {
        self.is_enabled.store(true, Ordering::Relaxed);
    }

    pub(super) fn counts(&self) -> MutexGuard<'_, UsageCounts> {
        self.counts.lock()
    }

    /// Counts the next page of the entries before `size`, or subtracts the next expiry. Returns
    /// whether there was either. Only one task may call it.
    pub(super) async fn count_page<D: Disk>(
        &self,
        ledger: &LedgerReader<D>,
        size: TreeSize,
    ) -> Result<bool, StoreError> {
        if !self.is_enabled.load(Ordering::Relaxed) {
            return Ok(false);
        }

        let expired = ledger.expired();
        let subtracted = self.counts().expiries;
        if let Some(declaration) = expired.declarations().get(subtracted) {
            self.subtract_expiry(ledger, &expired, *declaration).await?;
            return Ok(true);
        }

        let from = self.counts().size;
        if from >= size.0 {
            return Ok(false);
        }

        let page = Seq(from)..Seq(size.0.min(from + PAGE_LEN));
        let lines = ledger.fetch_entries(page, PAGE_BYTES).await?;
        let mut counts = self.counts();
        for line in &lines {
            if expired.expiry_of(Seq(counts.size)).is_none() {
                counts.change(line, u64::saturating_add);
            }
            counts.size += 1;
        }
        Ok(true)
    }

    /// Takes an expiry's entries out of the figures. If their lines are gone, counting starts again.
    async fn subtract_expiry<D: Disk>(
        &self,
        ledger: &LedgerReader<D>,
        expired: &ExpiredSet,
        declaration: Seq,
    ) -> Result<(), StoreError> {
        let mut counts = self.counts().clone();
        let mut pages = Pages::expired_under(expired, &[declaration], TreeSize(counts.size));
        while let Some(lines) = pages.read(ledger).await? {
            if lines.iter().any(|line| Stub::parse(line).is_some()) {
                *self.counts() = UsageCounts::default();
                return Ok(());
            }
            for line in &lines {
                counts.change(line, u64::saturating_sub);
            }
            tokio::task::coop::consume_budget().await;
        }

        counts.expiries += 1;
        *self.counts() = counts;
        Ok(())
    }
}
