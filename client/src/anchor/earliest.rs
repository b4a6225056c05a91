//! Finds the witnessed heads that first covered an entry. With only the newest head, last year's
//! entry would look as if no outsider had seen it until today.

use candor_ledger::anchoring::{HEADS_MAX, LinkedHead, OutsideProofs};
use candor_ledger::head::Head;
use candor_ledger::ids::{Seq, TreeSize};
use candor_macros::compiled_once;
use candor_proto::record_v1 as wire;

use super::{StoredHead, keep_new_signers, witnessed_size};
use crate::client::Client;
use crate::error::Error;
use crate::transport::endpoint::NodeChannel;

/// The records of heads that are read for one entry, if its first ones lack a witness.
const RECORDS_MAX: usize = 8;

impl Client {
    /// Adds the earliest heads over these entries, which ascend, as far as a file has room.
    ///
    /// # Errors
    /// See [`Client::link_trees`].
    #[doc(hidden)]
    #[compiled_once]
    pub async fn add_earliest_heads(
        &self,
        proofs: &mut OutsideProofs,
        checkpoint: &Head,
        entries: &[Seq],
    ) -> Result<(), Error> {
        // Without a newest head, there is no earlier one either.
        if proofs.heads.is_empty() {
            return Ok(());
        }

        let mut covered = TreeSize(0);
        for seq in entries {
            if covered.covers(*seq) {
                continue;
            }

            let heads = self.earliest_heads(*seq).await?;
            covered = heads.first().map_or(covered, |stored| stored.head.size);
            for stored in heads {
                let path = self.link_trees(checkpoint, &stored.head).await?;
                let linked = LinkedHead::new(stored.note.encode(), path);
                if proofs.heads.len() < HEADS_MAX && !proofs.heads.contains(&linked) {
                    proofs.heads.push(linked);
                }
            }
        }
        Ok(())
    }

    async fn earliest_heads(&self, seq: Seq) -> Result<Vec<StoredHead>, Error> {
        let mut heads = Vec::new();
        let mut after = seq;
        for _ in 0..RECORDS_MAX {
            let Some(position) = self.find_head(after).await? else {
                break;
            };
            after = position;

            // A head that was on its way while the entry was added does not cover it.
            let stored = StoredHead::read(&self.entry(position).await?);
            heads.extend(stored.filter(|stored| stored.head.size.covers(seq)));
            if witnessed_size(&heads, self.policy(), false).covers(seq) {
                break;
            }
        }
        keep_new_signers(&mut heads);
        Ok(heads)
    }

    async fn find_head(&self, after: Seq) -> Result<Option<Seq>, Error> {
        let send = |channel: NodeChannel, _| {
            let request = channel.request(wire::FindHeadRequest { after: after.0 });
            async move { channel.issues().find_head(request).await }
        };
        let read =
            |_, _, response: wire::FindHeadResponse| async move { Ok(response.seq.map(Seq)) };

        match self.inner.read(None, send, read).await {
            Err(error) if error.is_unimplemented() => Ok(None),
            position => position,
        }
    }
}
