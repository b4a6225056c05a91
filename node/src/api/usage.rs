//! Counts the bytes that each tenant has written, by following the ledger off the commit path.
//!
//! The figures depend on the entries alone, so all nodes agree and a restore brings them back.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use candor_ledger::entry::Op;
use candor_ledger::ids::{Seq, TreeSize};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};

use super::saved;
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
    fn add(&mut self, line: &[u8]) {
        self.size += 1;
        let Ok(PartialEntry { tenant, op, body }) = serde_json::from_slice(line) else {
            return;
        };
        if tenant.is_empty() {
            return;
        }

        let used = self.tenants.entry(tenant.into_owned()).or_default();
        used.entries += 1;
        used.entry_bytes += u64::try_from(line.len()).unwrap_or_default();
        if op == Op::RecordAdd.as_str() {
            used.content_bytes += body
                .content
                .values()
                .map(|content| content.len)
                .sum::<u64>();
        } else if op == Op::CacheWrite.as_str() {
            used.output_bytes += body.output_len;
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

    /// Counts the next page of the entries before `size`. Returns whether there was one. Only one
    /// task may call it.
    pub(super) async fn count_page<D: Disk>(
        &self,
        ledger: &LedgerReader<D>,
        size: TreeSize,
    ) -> Result<bool, StoreError> {
        let from = self.counts().size;
        if from >= size.0 || !self.is_enabled.load(Ordering::Relaxed) {
            return Ok(false);
        }

        let page = Seq(from)..Seq(size.0.min(from + PAGE_LEN));
        let lines = ledger.fetch_entries(page, PAGE_BYTES).await?;
        let mut counts = self.counts();
        for line in &lines {
            counts.add(line);
        }
        Ok(true)
    }
}
