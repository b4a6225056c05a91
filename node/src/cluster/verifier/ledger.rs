//! Verifies entries, offsets and the Merkle tree. Data from peers is used only with a valid
//! consistency proof.

use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::tree::{NodeHash, verify_consistency};

use super::backup::Replacements;
use super::{Pass, Verifier};
use crate::cluster::peers::{FETCH_TIMEOUT, PAGE_BYTES, Source};
use crate::data::store::{Mismatch, ScanCursor, StoreError};
use crate::env::Env;

/// The file name reported for damage whose location is unknown.
const LEDGER: &str = "ledger";

/// The number of archived entries whose part of the tree is verified at once, and its size.
const LEAVES_PER_STEP: u64 = 4_096;
const TREE_BYTES_PER_STEP: usize = 4_096 * 64;

/// The source of the entries in a walk.
#[derive(Clone, Copy, PartialEq, Eq)]
enum EntrySource {
    /// The local files, until they are inconsistent.
    Local,
    /// Peers, with each page verified against the signed root, or else the backup.
    Peers,
}

impl<E: Env> Verifier<E> {
    /// Verifies the ledger up to the size of the pass.
    ///
    /// The walk trusts the local files while they are consistent with each other, and checks the
    /// resulting root at the end. If that root is wrong, or no peer's entries continue the walk,
    /// then an earlier entry is wrong in a way that all local files agree on. A second walk then
    /// uses only data from peers.
    pub(super) async fn verify_ledger(&self, pass: &mut Pass) -> Result<(), StoreError> {
        let before = pass.repaired;
        let is_valid = self.walk(pass, EntrySource::Local).await?
            || self.config.heal && self.walk(pass, EntrySource::Peers).await?;

        if !is_valid {
            pass.unrepaired += 1;
        }
        if pass.repaired > before {
            self.rewrite_marker().await;
        }
        self.verify_indexes(pass).await
    }

    /// Reads the index of each archived file. The archiver rebuilds a damaged one.
    async fn verify_indexes(&self, pass: &mut Pass) -> Result<(), StoreError> {
        let reader = &self.cluster.ledger.reader;
        let mut first = TreeSize(0);
        while first < reader.archived_size() {
            match reader.archived_outputs(Seq(first.0)) {
                Ok((outputs, _)) => pass.throttle(size_of_val(outputs.as_slice())).await,
                Err(StoreError::Damaged { .. }) => pass.unrepaired += 1,
                Err(error) => return Err(error),
            }
            first = self.repairer.file_end(first);
        }
        Ok(())
    }

    /// Returns whether the walk arrived at the signed root.
    async fn walk(&self, pass: &mut Pass, source: EntrySource) -> Result<bool, StoreError> {
        let mut walk = match source {
            // The nodes that it resumes with are not trusted either: they must lead to the root.
            EntrySource::Local => self.repairer.cursor_near(pass.resumes_at),
            EntrySource::Peers => ScanCursor::default(),
        };

        let env = &self.cluster.env;
        let mut replacements = Replacements::default();
        while walk.size() < pass.size {
            pass.bookmark
                .save_if_due(env.disk(), walk.size(), env.monotonic());
            let until = self.repairer.file_end(walk.size()).min(pass.size);

            // The archiver verifies the objects, far less often.
            let is_archived = walk.size() < self.cluster.ledger.reader.archived_size();
            if is_archived && source == EntrySource::Local {
                let until = until.min(TreeSize(walk.size().0 + LEAVES_PER_STEP));
                pass.throttle(TREE_BYTES_PER_STEP).await;
                if let Some(next) = self.repairer.skip_archived(&walk, until)? {
                    walk = next;
                    continue;
                }
            }

            let own = self.repairer.unchecked(walk.size(), until, PAGE_BYTES)?;
            // The file was archived during the read, so take this step again.
            if !is_archived && walk.size() < self.cluster.ledger.reader.archived_size() {
                continue;
            }
            if source == EntrySource::Local
                && let Some(entries) = &own
            {
                let chunk = self.repairer.chunk(&walk, entries);
                pass.throttle(entries.iter().map(Vec::len).sum()).await;
                if self.repairer.matches(&chunk)? {
                    walk = chunk.to;
                    continue;
                }
            }

            let mut next = self.repair_from_peers(pass, &walk, until).await?;
            if next.is_none() {
                next = self
                    .continue_from_backup(&walk, until, own.as_deref(), &mut replacements)
                    .await;
            }
            let Some(next) = next else {
                self.repairer
                    .report_mismatches(&walk, own.as_deref(), until);
                return Ok(false);
            };
            walk = next;
        }

        let matches_root = walk.root() == pass.root;
        if matches_root {
            self.replace(pass, &replacements)?;
        } else {
            // Only a comparison with a peer can locate the bad entry. Until then, all entries are
            // suspect.
            let mismatch = Mismatch {
                file: LEDGER.to_owned(),
                offset: 0,
                seq: Seq(0),
            };
            pass.found.extend(self.repairer.report(&mismatch));
        }
        Ok(matches_root)
    }

    /// Rewrites the next range with a peer's entries. Returns `None` if no peer provided entries
    /// that verify.
    async fn repair_from_peers(
        &self,
        pass: &mut Pass,
        walk: &ScanCursor,
        until: TreeSize,
    ) -> Result<Option<ScanCursor>, StoreError> {
        if !self.config.heal {
            return Ok(None);
        }

        for node in self.sources() {
            let from = Source::member(node);
            let range = Seq(walk.size().0)..Seq(until.0);
            let page = match self
                .cluster
                .peers
                .entries(from, range, pass.size, FETCH_TIMEOUT)
                .await
            {
                Ok(page) => page,
                Err(status) => {
                    tracing::warn!(node, message = status.message(), "a peer sent no entries");
                    continue;
                }
            };

            let entries: Vec<Vec<u8>> = page.entries.iter().map(|entry| entry.to_vec()).collect();
            let Some(entries) = self.repairer.localize(walk, entries) else {
                tracing::warn!(node, from = %walk.size(), "a peer's stubs cannot replace the damaged entries");
                self.release_by_peer(node, walk.size().0..until.0).await;
                continue;
            };

            let chunk = self.repairer.chunk(walk, &entries);
            if !is_consistent(pass, &chunk.to, until, &page.path) || chunk.to.size() == walk.size()
            {
                tracing::error!(node, from = %walk.size(), "a peer sent entries that do not match the signed checkpoint");
                continue;
            }

            for mismatch in self.repairer.repair(&chunk)? {
                pass.found.extend(self.repairer.report(&mismatch));
                let file = &mismatch.file;
                let offset = mismatch.offset;
                let seq = mismatch.seq;
                tracing::warn!(file, offset, %seq, node, "repaired from a peer");
                self.count_repair(pass);
            }
            return Ok(Some(chunk.to));
        }
        Ok(None)
    }
}

/// Checks that the tree after a range is consistent with the signed tree.
fn is_consistent(pass: &Pass, to: &ScanCursor, until: TreeSize, path: &[NodeHash]) -> bool {
    to.size() <= until
        && verify_consistency(to.size(), &to.root(), pass.size, &pass.root, path).is_ok()
}
