//! Takes complete entry files from this node's archive instead of from its peers.
//!
//! The archive is trusted no more than a peer. A file is adopted only if its entries lead to a root
//! that is consistent with the snapshot's signed root.

use candor_ledger::checkpoint::Checkpoint;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::tree::{Frontier, NodeHash, verify_consistency};
use tonic::Status;

use super::{Abort, Fetcher, RETRY_DELAY, SourcePool, Sources};
use crate::cluster::snapshot::incoming::Incoming;
use crate::commit::snapshots::Offer;
use crate::data::store::ArchiveError;
use crate::env::Env;

/// The result of an attempt to adopt a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Adoption {
    /// The file was adopted, or another peer must be asked for its root.
    Continues,
    /// The archive did not respond. Peers are asked, but they may depend on the same archive.
    Unavailable,
    /// The remaining entries must come from peers.
    Ended,
}

impl<E: Env, S: Sources> Fetcher<E, S> {
    pub(super) async fn adopt_next(
        &self,
        offer: &Offer,
        incoming: &mut Incoming<E::Disk>,
        sealed: &Checkpoint,
        pool: &mut SourcePool,
    ) -> Result<Adoption, Abort> {
        let Some(before) = incoming.before_adoptable(&self.reader)? else {
            return Ok(Adoption::Ended);
        };

        let end = self.reader.end_of_file(before.size());
        if !offer.manifest.may_adopt_until(end) {
            return Ok(Adoption::Ended);
        }
        let Some((node, address)) = pool.next() else {
            tokio::time::sleep(RETRY_DELAY).await;
            return Ok(Adoption::Continues);
        };

        let root = match self.proved_root(node, &address, end, sealed).await {
            Ok(Some(root)) => root,
            Ok(None) => {
                tracing::error!(node, size = %end, "a peer sent a root that does not match the signed checkpoint");
                self.reject_source(pool, node);
                return Ok(Adoption::Continues);
            }
            Err(status) => {
                self.handle_failure(pool, node, &status);
                return Ok(Adoption::Continues);
            }
        };

        match self.reader.download_file(before.clone(), root).await {
            Ok(Some((file, bytes))) => {
                incoming.adopt(before, file)?;
                tracing::info!(until = %end, "adopted an archived entry file");
                self.shelf.update_progress(|progress| {
                    progress.done = end.0;
                    progress.bytes += bytes;
                });
                Ok(Adoption::Continues)
            }
            Ok(None) => Ok(Adoption::Ended),
            Err(error) => {
                tracing::warn!(problem = %error, "cannot adopt an archived file; fetching its entries from peers");
                Ok(match error {
                    ArchiveError::Unavailable { .. } => Adoption::Unavailable,
                    _ => Adoption::Ended,
                })
            }
        }
    }

    /// Asks a peer for the root at the end of a file, which is part of its object's name. Returns
    /// `None` if the peer's proof of it fails.
    async fn proved_root(
        &self,
        node: u64,
        address: &str,
        end: TreeSize,
        sealed: &Checkpoint,
    ) -> Result<Option<NodeHash>, Status> {
        let path = |old: u64, new| self.page(node, address, Seq(old)..Seq(old), new);
        // A path from `end` itself omits that root if `end` is a power of two. This one holds the
        // next two leaves, and then the right edge of the tree at `end`, from the bottom upwards.
        let next = path(end.0 + 1, TreeSize(end.0 + 2)).await?.path;
        let edge = next.into_iter().skip(2).rev().collect();
        let Ok(root) = Frontier::from_nodes(end, edge).map(|edge| edge.root()) else {
            return Ok(None);
        };

        let proof = path(end.0, sealed.size).await?.path;
        let proved = verify_consistency(end, &root, sealed.size, &sealed.root, &proof);
        Ok(proved.is_ok().then_some(root))
    }
}
