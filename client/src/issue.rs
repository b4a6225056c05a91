//! Records a report in the ledger, and gives it the receipt of that.

use candor_ledger::anchoring::OutsideProofs;
use candor_ledger::ids::{RequestId, Seq};
use candor_ledger::internal::issued::digest_in;
use candor_macros::compiled_once;
use candor_proto::record_v1 as wire;
use candor_report::Bundle;

use crate::anchor::AnchorOptions;
use crate::client::Client;
use crate::error::Error;
use crate::proof::unproven::Unproven;
use crate::transport::endpoint::NodeChannel;

impl Client {
    /// Records a finished report under the caller's name, and adds the receipt. Any later change
    /// makes it fail verification. Without `anchors`, the receipt has no heads or time stamps.
    /// Returns the position of the entry.
    ///
    /// # Errors
    /// See [`Client::anchor_evidence`].
    #[compiled_once]
    pub(crate) async fn issue_report(
        &self,
        bundle: &mut Bundle,
        anchors: Option<&AnchorOptions>,
    ) -> Result<Seq, Error> {
        // Without a salt, a reader of the ledger could confirm a guess of whom a report is about.
        let mut salt = [0; 32];
        self.inner.env.fill(&mut salt);
        let digest = bundle.salted_digest(&salt);

        let send = |channel: NodeChannel, id: RequestId| {
            let request = channel.request(wire::RecordReportRequest {
                request_id: id.to_string(),
                digest: digest.to_vec().into(),
            });
            async move { channel.issues().record_report(request).await }
        };
        let read =
            |_, _, response: wire::RecordReportResponse| async move { Ok(Seq(response.seq)) };
        let seq = self.inner.read(None, send, read).await?;

        let recorded = self.receipt(seq).await?;
        let (receipt, sealed) = match (recorded.receipt(), &recorded.sealed) {
            (Some(receipt), Some(sealed)) if digest_in(&recorded.entry) == Some(digest) => {
                (receipt, sealed)
            }
            _ => {
                return Err(Error::Unproven {
                    endpoint: "the leader".to_owned(),
                    problem: Unproven::Missing("the entry that records the report"),
                });
            }
        };

        let checkpoint = &sealed.checkpoint;
        let changes = self.membership_changes(checkpoint).await?;
        let outside = match anchors {
            Some(anchors) => {
                self.outside_proofs(checkpoint, &changes, seq..=seq, anchors)
                    .await?
            }
            None => OutsideProofs::default(),
        };
        bundle.set_receipt(&salt, &receipt, &changes, &outside);
        Ok(seq)
    }
}
