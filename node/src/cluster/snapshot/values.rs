//! The values of a ledger that came as entries: fetched by hash, after everything else.
//!
//! Until one is here, a lookup on this node withholds it and is answered elsewhere, as it is with a
//! value that was lost.

use std::sync::Arc;
use std::time::Duration;

use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::rules::{Key, Prefix, Standing, StateView, ViewError};

use crate::cluster::members::Cluster;
use crate::cluster::peers::ValueKey;
use crate::data::store::{Repairer, StoreError};
use crate::env::{Disk, Env};

/// Written by an install; removed by a start that finds every value.
pub(super) const WANTED: &str = "values-wanted";

/// Results looked at under one lock of the state.
const PAGE: usize = 256;
/// Pause between two rounds over what no peer had.
const PAUSE: Duration = Duration::from_secs(2);

/// Fetches what ACTIVE results and records need.
pub struct ValueFetcher<E: Env> {
    /// Names the members and has what is here.
    pub cluster: Arc<Cluster<E>>,
    /// Where it goes.
    pub repairer: Repairer<E::Disk>,
}

impl<E: Env> ValueFetcher<E> {
    /// Runs until every value is here, if an install asked for it.
    pub async fn run(self) {
        if !matches!(self.cluster.env.disk().stat(WANTED), Ok(Some(_))) {
            return;
        }
        if let Err(problem) = self.erase() {
            tracing::error!(%problem, "values that were erased may still be here");
        }
        let mut fetched = 0_u64;
        loop {
            match self.round(&mut fetched).await {
                // Those of this start are durable with some later marker: the next one looks again.
                Ok(0) if fetched > 0 => {
                    tracing::info!(fetched, "the values of ACTIVE results are here");
                    return;
                }
                Ok(0) => {
                    if let Err(problem) = self.cluster.env.disk().remove_file(WANTED) {
                        tracing::warn!(%problem, "`{WANTED}` stays");
                    }
                    return;
                }
                Ok(missing) => tracing::warn!(missing, "values are missing here and at every peer"),
                Err(problem) => tracing::error!(%problem, "values cannot be fetched"),
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// What was erased while this node was away has to go here too.
    fn erase(&self) -> Result<(), StoreError> {
        let mut after = None;
        loop {
            let next = self.cluster.ledger.state.read();
            let next = next.next(&Prefix::erased(), after.as_ref());
            let next = next.map_err(|problem| std::io::Error::other(problem.to_string()))?;
            let Some((Key::Erased { tenant, digest }, _)) = &next else {
                return Ok(());
            };
            if self.cluster.ledger.reader.has_value(tenant, digest) {
                self.repairer.erase_value(tenant, digest)?;
            }
            after = next.map(|(key, _)| key);
        }
    }

    /// One look at all ACTIVE results and contents of records; returns how many values are still missing.
    async fn round(&self, fetched: &mut u64) -> Result<usize, StoreError> {
        let mut missing = 0;
        for within in [Prefix::deadlines(), Prefix::contents()] {
            let mut after = None;
            loop {
                let page = self.page(&within, after.as_ref());
                let (names, last) = page.map_err(|e| std::io::Error::other(e.to_string()))?;
                missing += self.fetch(names, fetched).await?;
                let Some(last) = last else {
                    break;
                };
                after = Some(last);
                tokio::task::yield_now().await;
            }
        }
        Ok(missing)
    }

    /// The values that some of those after `after` need and that are not here, and the last one
    /// looked at; `None` after the last of all.
    fn page(
        &self,
        within: &Prefix,
        after: Option<&Key>,
    ) -> Result<(Vec<ValueKey>, Option<Key>), ViewError> {
        let view = self.cluster.ledger.state.read();
        let (mut names, mut last) = (Vec::new(), after.cloned());
        for _ in 0..PAGE {
            let Some((key, _)) = view.next(within, last.as_ref())? else {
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
            let reader = &self.cluster.ledger.reader;
            names.extend(needed.filter(|(tenant, hash)| !reader.has_value(tenant, hash)));
            last = Some(key);
        }
        Ok((names, last))
    }

    /// Asks the other members; returns how many values none of them had.
    async fn fetch(&self, names: Vec<ValueKey>, fetched: &mut u64) -> Result<usize, StoreError> {
        let status = self.cluster.consensus.status();
        let members = status.peers.keys().copied();
        let others: Vec<u64> = members.filter(|node| *node != status.node).collect();
        let wanted = names.len();
        let missing = self
            .cluster
            .peers
            .gather(&others, names, &self.repairer)
            .await?;
        *fetched += u64::try_from(wanted - missing.len()).unwrap_or(0);
        Ok(missing.len())
    }
}

/// The output of an ACTIVE result that was not erased.
fn active_output<V: StateView>(
    view: &V,
    tenant: &str,
    fingerprint: Fingerprint,
) -> Result<Option<ValueKey>, ViewError> {
    let result = view.result(tenant, fingerprint)?;
    let Some(Standing::Active(held)) = result.map(|result| result.standing) else {
        return Ok(None);
    };
    let is_erased = view.is_erased(tenant, &held.output_hash)?;
    Ok((!is_erased).then(|| (tenant.to_owned(), held.output_hash)))
}
