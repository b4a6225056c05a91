//! Consistency paths between any two trees of the ledger.

use candor_ledger::fingerprint::FieldError;
use candor_ledger::head::Head;
use candor_ledger::ids::TreeSize;
use candor_ledger::tree::{NodeHash, verify_consistency};
use candor_macros::compiled_once;
use candor_proto::audit_v1::{GetConsistencyRequest, GetConsistencyResponse};

use crate::client::Client;
use crate::error::Error;
use crate::proof::entry::parse_hashes;
use crate::proof::unproven::Unproven;
use crate::transport::endpoint::NodeChannel;

impl Client {
    /// Returns the verified consistency path between two trees, from the smaller to the larger.
    ///
    /// # Errors
    /// [`Error::Unproven`] if they do not belong to one history. See [`Error`] for the rest.
    #[compiled_once]
    pub async fn link_trees(&self, known: &Head, other: &Head) -> Result<Vec<NodeHash>, Error> {
        if known.origin != other.origin {
            let problem = format!("is of the log `{}`, not `{}`", other.origin, known.origin);
            let field = "checkpoint";
            return Err(FieldError { field, problem }.into());
        }

        let mut trees = [known, other];
        trees.sort_by_key(|tree| tree.size);
        let [old, new] = trees;
        let check = |path: &[NodeHash]| {
            verify_consistency(old.size, &old.root, new.size, &new.root, path).map_err(|_| {
                Unproven::Consistency {
                    known: known.size,
                    shown: other.size,
                }
            })
        };
        self.read_path(old.size, new.size, check).await
    }

    /// Returns the consistency path between two sizes without verifying it, for a recipient that
    /// holds the older root.
    ///
    /// # Errors
    /// [`Error::Rejected`] unless `1 <= old <= new <= the sealed size`. See [`Error`] for the rest.
    #[compiled_once]
    pub async fn consistency_path(
        &self,
        old: TreeSize,
        new: TreeSize,
    ) -> Result<Vec<NodeHash>, Error> {
        self.read_path(old, new, |_| Ok(())).await
    }

    async fn read_path(
        &self,
        old: TreeSize,
        new: TreeSize,
        check: impl Fn(&[NodeHash]) -> Result<(), Unproven> + Send + Sync,
    ) -> Result<Vec<NodeHash>, Error> {
        let check = &check;
        let send = |channel: NodeChannel, _| {
            let request = channel.request(GetConsistencyRequest {
                old_size: old.0,
                new_size: new.0,
            });
            async move { channel.audit().get_consistency(request).await }
        };

        let verify = |_, _, response: GetConsistencyResponse| async move {
            let path = parse_hashes(&response.path)?;
            check(&path)?;
            Ok(path)
        };
        self.inner.read(None, send, verify).await
    }
}
