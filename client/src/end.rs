//! Adds the entry with which evidence proves where it ends.

use std::time::Duration;

use candor_ledger::entry::Subject;
use candor_ledger::ids::{RequestId, Seq};
use candor_ledger::internal::export_request_id;
use candor_ledger::internal::issued::end_operation;
use candor_macros::compiled_once;
use candor_proto::record_v1 as wire;
use tokio::time::Instant;

use crate::anchor::AnchorOptions;
use crate::client::Client;
use crate::error::Error;
use crate::transport::endpoint::NodeChannel;

/// A cluster without a leader still exports, and must not keep the caller waiting long for one.
const END_TIMEOUT: Duration = Duration::from_secs(10);

impl Client {
    /// Marks the end of a subject's evidence, whose parts have this digest, and returns the position
    /// of that entry once it is sealed. A ledger that takes no entry, such as a copy, still gives an
    /// extract.
    ///
    /// # Errors
    /// See [`Client::receipt`].
    #[compiled_once]
    pub(crate) async fn record_end(
        &self,
        subject: &Subject,
        digest: [u8; 32],
        anchors: Option<&AnchorOptions>,
    ) -> Result<Option<Seq>, Error> {
        if end_operation(subject, digest).is_none() {
            return Ok(None);
        }

        let send = |channel: NodeChannel, id: RequestId| {
            let request = channel.request(wire::RecordEndRequest {
                // Released verifiers accept contents only in a file that ends with such an ID.
                request_id: export_request_id(id).to_string(),
                subject: subject.to_string(),
                digest: digest.to_vec().into(),
            });
            async move { channel.issues().record_end(request).await }
        };
        let read = |_, _, response: wire::RecordEndResponse| async move { Ok(Seq(response.seq)) };
        match self
            .inner
            .read(Some(Instant::now() + END_TIMEOUT), send, read)
            .await
        {
            Ok(seq) => Ok(Some(self.receipt(seq).await?.seq())),
            Err(error) => {
                let warning = format!(
                    "the file does not prove how `{subject}` stands now, because the ledger did not \
                     record its end: {error}"
                );
                if let Some(show) = anchors.and_then(|anchors| anchors.on_warning) {
                    show(&warning);
                } else {
                    tracing::warn!("{warning}");
                }
                Ok(None)
            }
        }
    }
}
