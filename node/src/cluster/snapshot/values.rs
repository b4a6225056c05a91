//! Fetches values by hash after a snapshot has been installed.
//!
//! Until a value has arrived, this node withholds it, as it does a lost value, and another node
//! serves the lookup.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::ids::TreeSize;
use candor_ledger::rules::{Key, Prefix, ResultStatus, StateView, ViewError};

use crate::cluster::members::Cluster;
use crate::cluster::outputs::{self, WrittenOutput};
use crate::cluster::peers::ValueKey;
use crate::data::store::{Repairer, StoreError};
use crate::env::{Disk, Env};
use crate::error::ApiError;

/// The marker file that an installation writes. A start that finds every value deletes it.
pub(super) const WANTED: &str = "values-wanted";

/// Number of results to scan while the state is locked.
const PAGE: usize = 256;
/// The number of values that are erased at once, with the same syncs.
const ERASE_BATCH: usize = 4_096;
/// The number of full packs that may wait for the archive, so that a node needs no room for all.
const PACKS_AHEAD_MAX: usize = 2;
/// Delay before retrying the values that no peer had.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// After so many rounds the values are probably lost, and each round reads the whole state.
const QUICK_ROUNDS: u32 = 150;
const SLOW_RETRY_DELAY: Duration = Duration::from_mins(10);
/// The rounds in which the outputs of ended results are requested. That no peer has one is no
/// fault, because the operator may have had it removed.
const ENDED_ROUNDS: u32 = 3;

/// The background task that fetches the values of results and of records.
pub(crate) struct ValueFetcher<E: Env> {
    /// Provides the members and the local ledger.
    pub cluster: Arc<Cluster<E>>,
    /// Stores the fetched values.
    pub repairer: Repairer<E::Disk>,
}

impl<E: Env> ValueFetcher<E> {
    /// Runs until every value is present, if an installation requested it.
    pub(crate) async fn run(self) {
        if !matches!(self.cluster.env.disk().stat(WANTED), Ok(Some(_))) {
            return;
        }
        if let Err(error) = self.erase() {
            tracing::error!(problem = %error, "cannot delete erased values; they may still be on this node");
        }

        let mut fetched = 0_u64;
        let mut rounds = 0_u32;
        let mut ended = None;
        loop {
            self.repairer.set_catching_up(true);
            let round = self.round(&mut fetched, &mut ended, rounds).await;
            self.repairer.set_catching_up(false);
            match round {
                // The fetched values become durable only with a later marker, so keep the file for
                // the next start to check again.
                Ok(0) if fetched > 0 => {
                    tracing::info!(fetched, "fetched the values of all results and records");
                    return;
                }
                Ok(0) => {
                    if let Err(error) = self.cluster.env.disk().remove_file(WANTED) {
                        tracing::warn!(problem = %error, "cannot delete `{WANTED}`");
                    }
                    return;
                }
                Ok(missing) => {
                    tracing::warn!(missing, "values are missing on this node and on every peer");
                }
                Err(error) => tracing::error!(problem = %error, "cannot fetch values"),
            }

            rounds = rounds.saturating_add(1);
            let delay = if rounds < QUICK_ROUNDS {
                RETRY_DELAY
            } else {
                SLOW_RETRY_DELAY
            };
            tokio::time::sleep(delay).await;
        }
    }

    /// Deletes the values that were erased while this node was behind.
    fn erase(&self) -> Result<(), StoreError> {
        let mut after = None;
        let mut stored = Vec::new();
        loop {
            let state = self.cluster.ledger.state.read();
            let next = state
                .next(&Prefix::erased(), after.as_ref())
                .map_err(|error| std::io::Error::other(error.to_string()))?;
            drop(state);
            let Some((Key::Erased { tenant, digest }, _)) = &next else {
                return self.repairer.erase_values(&stored).map(drop);
            };

            if self.cluster.ledger.reader.has_value(tenant, digest) {
                stored.push((tenant.clone(), *digest));
            }
            if stored.len() == ERASE_BATCH {
                self.repairer.erase_values(&std::mem::take(&mut stored))?;
            }
            after = next.map(|(key, _)| key);
        }
    }

    /// Makes one pass over all ACTIVE results, record contents and held outputs, and then over the
    /// outputs of ended results. Returns the number of values that are still missing.
    async fn round(
        &self,
        fetched: &mut u64,
        ended: &mut Option<Vec<TreeSize>>,
        rounds: u32,
    ) -> Result<usize, StoreError> {
        let mut missing = 0;
        for prefix in [Prefix::deadlines(), Prefix::contents()] {
            let mut after = None;
            loop {
                let (names, last) = self
                    .page(&prefix, after.as_ref())
                    .map_err(|error| std::io::Error::other(error.to_string()))?;
                missing += self.fetch(names, fetched).await?;
                let Some(last) = last else {
                    break;
                };

                after = Some(last);
                self.pause().await;
            }
        }

        let held = self.missing_held_values().await;
        let held = held.map_err(|error| std::io::Error::other(error.to_string()))?;
        for names in held.chunks(PAGE) {
            missing += self.fetch(names.to_vec(), fetched).await?;
        }

        if rounds < ENDED_ROUNDS {
            let pages = self.fetch_ended(ended.as_deref(), fetched).await?;
            missing += pages.len();
            *ended = Some(pages);
        }
        Ok(missing)
    }

    /// Fetches the outputs that are no longer served, but can still be proved. It reads the pages
    /// of the ledger that start at `pages`, or else all, and returns those that still lack one.
    async fn fetch_ended(
        &self,
        pages: Option<&[TreeSize]>,
        fetched: &mut u64,
    ) -> Result<Vec<TreeSize>, StoreError> {
        let ledger = &self.cluster.ledger;
        let size = ledger.reader.size();
        let mut incomplete = Vec::new();
        let mut from = TreeSize(0);
        loop {
            if let Some(pages) = pages {
                let next = pages.get(pages.partition_point(|page| *page < from));
                from = next.copied().unwrap_or(size);
            }
            if from >= size {
                return Ok(incomplete);
            }

            let (outputs, end) = outputs::next(&ledger.reader, from, size).await?;
            let mut names = BTreeSet::new();
            for WrittenOutput { name, .. } in outputs {
                let (tenant, hash) = &name;
                let is_erased = ledger.state.read().is_erased(tenant, hash);
                if !ledger.reader.has_value(tenant, hash) && is_erased == Ok(false) {
                    names.insert(name);
                }
            }

            let mut missing = 0;
            for names in Vec::from_iter(names).chunks(PAGE) {
                missing += self.fetch(names.to_vec(), fetched).await?;
                self.pause().await;
            }
            if missing > 0 {
                incomplete.push(from);
            }
            from = end;
        }
    }

    /// Lets other tasks run, and the archive keep up.
    async fn pause(&self) {
        tokio::task::yield_now().await;
        while self.repairer.fetched_packs_to_move() > PACKS_AHEAD_MAX {
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// A legal hold also keeps the outputs that were revoked, were replaced or have expired.
    async fn missing_held_values(&self) -> Result<Vec<ValueKey>, ApiError> {
        let ledger = &self.cluster.ledger;
        let mut names = Vec::new();
        for tenant in self.tenants_with_results().await? {
            // A lookup of any value loads all of the tenant's holds.
            self.cluster.legal_hold(&tenant, &[0; 32]).await?;
            for digest in ledger.state.protected(&tenant) {
                if !ledger.reader.has_value(&tenant, &digest)
                    && !ledger.state.read().is_erased(&tenant, &digest)?
                {
                    names.push((tenant.clone(), digest));
                }
            }
        }
        Ok(names)
    }

    async fn tenants_with_results(&self) -> Result<BTreeSet<String>, ViewError> {
        let state = &self.cluster.ledger.state;
        let mut tenants = BTreeSet::new();
        let mut after = None;
        loop {
            let mut keys = state
                .read()
                .keys(&Prefix::all_results(), after.as_ref(), PAGE)?;
            for key in &keys {
                if let Key::Result { tenant, .. } = key {
                    tenants.insert(tenant.clone());
                }
            }

            after = keys.pop();
            if after.is_none() {
                return Ok(tenants);
            }
            tokio::task::yield_now().await;
        }
    }

    /// Scans one page after `after`. Returns the missing values and the last key scanned, which is
    /// `None` at the end.
    fn page(
        &self,
        prefix: &Prefix,
        after: Option<&Key>,
    ) -> Result<(Vec<ValueKey>, Option<Key>), ViewError> {
        let view = self.cluster.ledger.state.read();
        let mut names = Vec::new();
        let mut last = after.cloned();
        for _ in 0..PAGE {
            let Some((key, _)) = view.next(prefix, last.as_ref())? else {
                return Ok((names, None));
            };

            let needed = match &key {
                Key::Content { tenant, digest } => Some((tenant.clone(), *digest)),
                Key::Deadline {
                    tenant,
                    fingerprint,
                    ..
                } => active_output(&*view, tenant, *fingerprint)?,
                _ => None,
            };
            if let Some((tenant, hash)) = needed
                && !self.cluster.ledger.reader.has_value(&tenant, &hash)
            {
                names.push((tenant, hash));
            }
            last = Some(key);
        }
        Ok((names, last))
    }

    /// Fetches values from the other members. Returns how many none of them had.
    async fn fetch(&self, names: Vec<ValueKey>, fetched: &mut u64) -> Result<usize, StoreError> {
        let status = self.cluster.consensus.status();
        let others: Vec<u64> = status
            .peers
            .keys()
            .copied()
            .filter(|node| *node != status.node)
            .collect();

        let wanted = names.len();
        let missing = self
            .cluster
            .peers
            .fetch_missing_values(&others, names, &self.repairer)
            .await?;
        *fetched += u64::try_from(wanted - missing.len()).unwrap_or(0);
        Ok(missing.len())
    }
}

/// Returns the output of an ACTIVE result, unless it was erased.
fn active_output<V: StateView>(
    view: &V,
    tenant: &str,
    fingerprint: Fingerprint,
) -> Result<Option<ValueKey>, ViewError> {
    let result = view.result(tenant, fingerprint)?;
    let Some(ResultStatus::Active(held)) = result.map(|result| result.standing) else {
        return Ok(None);
    };
    if view.is_erased(tenant, &held.output_hash)? {
        return Ok(None);
    }
    Ok(Some((tenant.to_owned(), held.output_hash)))
}
