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
