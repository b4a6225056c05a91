//! Checks the stubs that a node sends in place of expired entries.

use std::collections::BTreeSet;
use std::ops::Range;

use anyhow::{Context as _, ensure};
use candor_client::{Client, RangeItem};
use candor_ledger::entry::Entry;
use candor_ledger::ids::Seq;
use candor_ledger::internal::expiry::{Declared, ExpiredSet, ExpiryRecord, Stub};
use candor_runtime::now;

/// Remembers what it has read for earlier stubs.
#[derive(Default)]
pub(super) struct StubCheck {
    /// The positions of the declarations whose removal was found.
    expired: ExpiredSet,
    /// The tenant and the declaration of each removal that was found.
    removals: BTreeSet<(String, Seq)>,
    /// The entries that the latest search for removals has read.
    searched: Range<u64>,
}

impl StubCheck {
    /// Requires that the stub's declaration lists its position and has a removal, or a node could
    /// withhold the entry.
    pub(super) async fn require_expired(
        &mut self,
        client: &Client,
        seq: Seq,
        stub: &Stub,
    ) -> anyhow::Result<()> {
        let problem =
            || format!("a node withheld entry {seq} without an expiry: run `candor audit ledger`");
        if self.expired.is_unknown(seq, stub) {
            let entry = client.receipt(stub.expiry).await?.entry;
            let mut declared = Declared::of(&entry).with_context(problem)?;
            while let Some(list) = declared.next_list() {
                let entry = client.receipt(list).await?.entry;
                declared.push_list(&entry).with_context(problem)?;
            }

            if !self.is_removed(&declared) {
                Box::pin(self.search(client, &declared)).await?;
            }
            ensure!(self.is_removed(&declared), problem());
            self.expired.insert(declared.seq, declared.positions());
        }

        ensure!(self.expired.expiry_of(seq) == Some(stub.expiry), problem());
        Ok(())
    }

    fn is_removed(&self, declared: &Declared) -> bool {
        let removal = (declared.tenant.clone(), declared.seq);
        self.removals.contains(&removal)
    }

    /// Reads from a declaration up to its removal, or else to the ledger's end. A token cannot search
    /// the records of other tenants.
    async fn search(&mut self, client: &Client, declared: &Declared) -> anyhow::Result<()> {
        let start = declared.seq.0;
        if !self.searched.contains(&start) {
            self.searched = start..start;
        }

        // The first checkpoint may come from a node that lags behind the one that sent the stub.
        for min_sealed in [None, Some(now())] {
            let checkpoint = client.checkpoint(min_sealed).await?;
            let size = checkpoint.size().0;
            if size <= self.searched.end {
                continue;
            }

            let mut pages = client.range(Seq(self.searched.end), Seq(size - 1), checkpoint)?;
            while let Some(page) = pages.page().await? {
                for item in &page {
                    self.push(item);
                }
                if self.is_removed(declared) {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Takes the next entry of a search.
    fn push(&mut self, item: &RangeItem) {
        self.searched.end += 1;
        if let RangeItem::Entry(line) = item
            && let Ok(entry) = Entry::parse(line)
            && let Some(ExpiryRecord::Removal(removal)) = ExpiryRecord::of(&entry)
        {
            self.removals.insert((entry.tenant, removal.declaration));
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]
    use serde_json::Value;

    use super::*;

    #[test]
    fn a_declaration_counts_only_from_its_removal_on() {
        let vectors = include_str!("../../../../ledger/tests/vectors/expiry.json");
        let vectors: Value = serde_json::from_str(vectors).unwrap();
        let line = |name: &str| {
            let seq = usize::try_from(vectors[name].as_u64().unwrap()).unwrap();
            vectors["lines"][seq].as_str().unwrap().as_bytes().to_vec()
        };
        let declared = Declared::of(&Entry::parse(&line("declaration")).unwrap()).unwrap();

        let mut check = StubCheck::default();
        check.push(&RangeItem::Entry(line("declaration").into()));
        assert!(!check.is_removed(&declared));

        check.push(&RangeItem::Entry(line("removal").into()));
        assert!(check.is_removed(&declared));

        let mut other = declared;
        other.seq = Seq(other.seq.0 - 1);
        assert!(!check.is_removed(&other));
    }
}
