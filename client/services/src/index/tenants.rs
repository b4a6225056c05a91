//! Finds an entry of a tenant that no run covers yet, so that a caller's token can be tried on it.

use std::collections::BTreeMap;

use candor_client::{Client, Error, RangeItem};
use candor_ledger::entry::Entry;
use candor_ledger::ids::{Seq, TreeSize};
use tokio::sync::Mutex;

/// The tenants of the entries after the index's end. Each entry is read once, however many requests
/// name a tenant without entries.
#[derive(Default)]
pub(super) struct NewTenants(Mutex<Scan>);

#[derive(Default)]
struct Scan {
    next: u64,
    found: BTreeMap<String, Seq>,
}

impl NewTenants {
    /// Returns a sealed entry of `tenant`, if there is one after the first `covered`.
    pub(super) async fn any_entry(
        &self,
        client: &Client,
        tenant: &str,
        covered: TreeSize,
    ) -> Result<Option<Seq>, Error> {
        let checkpoint = client.checkpoint(None).await?;
        let mut scan = self.0.lock().await;
        scan.next = scan.next.max(covered.0);

        if let Some(last) = checkpoint.size().last().filter(|last| scan.next <= last.0) {
            let mut range = client.range(Seq(scan.next), last, checkpoint)?;
            while !scan.found.contains_key(tenant)
                && let Some(page) = range.page().await?
            {
                for item in page {
                    if let RangeItem::Entry(line) = item
                        && let Ok(entry) = Entry::parse(&line)
                    {
                        scan.found.insert(entry.tenant, entry.seq);
                    }
                    scan.next += 1;
                }
            }
        }
        Ok(scan.found.get(tenant).copied())
    }
}
