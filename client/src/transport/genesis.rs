//! Fetches the proof of the ledger's first entry, which ties evidence to a pinned genesis.

use std::time::Duration;

use candor_ledger::ids::Seq;
use candor_ledger::tree::{NodeHash, leaf_hash, verify_inclusion};
use candor_proto::audit_v1::{GetConsistencyRequest, GetEntryRequest, GetEntryResponse};

use crate::error::Error;
use crate::proof::checkpoint::VerifiedCheckpoint;
use crate::proof::entry::parse_hashes;
use crate::proof::unproven::Unproven;
use crate::transport::endpoint::NodeChannel;
use crate::transport::inner::Inner;

/// The timeout if the policy does not need the entry. Short, because the lifecycle waits for it.
const OPTIONAL_TIMEOUT: Duration = Duration::from_secs(2);

impl Inner {
    /// Returns the genesis entry and its verified path to a checkpoint.
    ///
    /// # Errors
    /// Fails only if the trust policy pins the entry. Without it, an audit under that policy would
    /// refuse an intact lifecycle.
    pub(crate) async fn genesis(
        &self,
        checkpoint: &VerifiedCheckpoint,
    ) -> Result<Option<(String, Vec<NodeHash>)>, Error> {
        let size = checkpoint.size();
        let root = &checkpoint.checkpoint().root;
        let send = |channel: NodeChannel, _| async move {
            let request = channel.request(GetEntryRequest {
                seq: 0,
                known_size: size.0,
            });
            let mut response = channel.audit().get_entry(request).await?;

            // The checkpoint may have come from the leader, through a follower that does not have
            // it yet and so proves the entry under an older one. The consistency path from size 1
            // is the same path, and a node returns that for exactly the requested size.
            if let Some(proof) = &mut response.get_mut().proof
                && proof.size != size.0
            {
                let request = channel.request(GetConsistencyRequest {
                    old_size: 1,
                    new_size: size.0,
                });
                let consistency = channel.audit().get_consistency(request).await?;
                proof.path = consistency.into_inner().path;
            }
            Ok(response)
        };

        let verify = |_, _, response: GetEntryResponse| async move {
            let missing = || Unproven::Missing("the genesis entry with its inclusion path");
            let proof = response.proof.ok_or_else(missing)?;
            let path = parse_hashes(&proof.path)?;
            verify_inclusion(&leaf_hash(&proof.entry), Seq(0), size, &path, root)
                .map_err(|_| missing())?;
            let line = String::from_utf8(proof.entry.to_vec()).map_err(|_| missing())?;
            Ok((line, path))
        };

        if self.trust.configured.genesis(&self.origin).is_some() {
            return self.read(None, send, verify).await.map(Some);
        }
        let deadline = self.deadline(Some(OPTIONAL_TIMEOUT));
        Ok(self.read(Some(deadline), send, verify).await.ok())
    }
}
