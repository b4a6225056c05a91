//! Verifies what the tree does not prove of a stub: its chain hash and its erased digest.

use std::collections::BTreeMap;
use std::ops::Range;

use candor_ledger::ids::{Seq, TreeSize};

use super::{Pass, Verifier};
use crate::cluster::peers::{FETCH_TIMEOUT, Source};
use crate::data::store::StoreError;
use crate::env::Env;

/// What a stub counts towards the rate limit.
const STUB_BYTES: u64 = 256;

impl<E: Env> Verifier<E> {
    pub(super) async fn verify_stubs(&self, pass: &mut Pass) -> Result<(), StoreError> {
        let reader = &self.cluster.ledger.reader;
        for first in reader.local_files_with_stubs() {
            let changed = match reader.find_changed_stubs(first).await {
                // The walk has counted the damage, and the archiver checks a file that has moved.
                Err(StoreError::Damaged { .. } | StoreError::Archive(_)) => continue,
                changed => changed?,
            };

            for declaration in changed {
                let error = reader.report_changed_stubs(first);
                tracing::error!(problem = %error, %declaration, "stubs have changed");
                if self.config.heal && self.repair_stubs(first, declaration).await? {
                    self.count_repair(pass);
                } else {
                    pass.unrepaired += 1;
                }
            }

            let end = self.repairer.file_end(TreeSize(first));
            let bytes = reader.expired().count_in(first..end.0) * STUB_BYTES;
            pass.throttle(usize::try_from(bytes).unwrap_or(usize::MAX))
                .await;
        }
        Ok(())
    }

    /// Returns whether a peer had the right stubs, or their lines.
    async fn repair_stubs(&self, first: u64, declaration: Seq) -> Result<bool, StoreError> {
        let reader = &self.cluster.ledger.reader;
        let runs = reader.stub_runs(first, declaration);
        for node in self.sources() {
            if let Some(lines) = self.fetch_runs(node, &runs).await
                && reader.correct_stubs(first, declaration, &lines)?
            {
                tracing::warn!(first, %declaration, node, "repaired stubs from a peer");
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Releases the expiries in a damaged range, so that the next pass can take a peer's stubs.
    pub(super) async fn release_by_peer(&self, node: u64, damaged: Range<u64>) {
        let ledger = &self.cluster.ledger;
        let read = |range: Range<Seq>| async move {
            let seq = range.start;
            let request =
                self.cluster
                    .peers
                    .entries(Source::member(node), range, TreeSize(0), FETCH_TIMEOUT);
            match request.await {
                Ok(page) if !page.entries.is_empty() => {
                    Ok(page.entries.iter().map(|line| line.to_vec()).collect())
                }
                _ => Err(StoreError::BadEntry {
                    seq,
                    problem: "the peer did not send it".to_owned(),
                }),
            }
        };

        let expired = ledger.reader.expired();
        for (declaration, removal) in ledger.reader.unreleased_expiries() {
            let is_affected = expired
                .runs_in(damaged.clone())
                .any(|(_, named)| named == declaration);
            // A start replays the entries that the store lacks, which stubs would not allow.
            let is_flushed = ledger.state.read().flushed_size().covers(removal);
            if !is_affected || !is_flushed {
                continue;
            }

            match ledger
                .reader
                .release_by_peer(declaration, removal, read)
                .await
            {
                Ok(true) => tracing::warn!(%removal, node, "released an expiry by a peer's stubs"),
                Ok(false) => {}
                Err(error) => {
                    tracing::warn!(%removal, node, problem = %error, "cannot use a peer's stubs");
                }
            }
        }
    }

    /// Fetches a peer's lines from the first run to the last, by their positions.
    async fn fetch_runs(&self, node: u64, runs: &[Range<u64>]) -> Option<BTreeMap<u64, Vec<u8>>> {
        let peers = &self.cluster.peers;
        let mut next = runs.first()?.start;
        let end = runs.last()?.end;

        let mut lines = BTreeMap::new();
        while next < end {
            let from = Source::member(node);
            let request = peers.entries(from, Seq(next)..Seq(end), TreeSize(0), FETCH_TIMEOUT);
            let page = request.await.ok()?;
            if page.entries.is_empty() {
                return None;
            }

            for line in page.entries {
                lines.insert(next, line.to_vec());
                next += 1;
            }
        }
        Some(lines)
    }
}
