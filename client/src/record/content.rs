//! Reads one content of a record, and verifies it.

use candor_ledger::digest::sha3_256;
use candor_ledger::entry::{Body, Entry, Subject};
use candor_ledger::ids::{RequestId, Seq};
use candor_ledger::internal::export_request_id;
use candor_macros::compiled_once;
use candor_proto::record_v1 as wire;

use super::find_content;
use crate::client::Client;
use crate::error::{Error, VerificationError};
use crate::proof::unproven::{Unproven, check_equal};
use crate::request::options::{WaitFor, acknowledgement};
use crate::request::privacy::OpenError;
use crate::request::record::KEY_ROLE;
use crate::response::recorded::RecordContent;
use crate::transport::endpoint::NodeChannel;
use crate::verify::entry::verify_sealed_entry;
use crate::verify::own_entry::verify_own_entry;
use crate::verify::{tagged, unexpected_operation};

/// What the entry of a read says about it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    View,
    /// It starts an export of the subject's contents.
    Export,
}

impl Purpose {
    pub(crate) fn request_id(self, id: RequestId) -> RequestId {
        match self {
            Self::View => id,
            Self::Export => export_request_id(id),
        }
    }
}

impl Client {
    /// Reads and decrypts one content of a record. The read is recorded in the ledger before the
    /// bytes are returned, as are those of the earlier turns from which the content is rebuilt.
    ///
    /// # Errors
    /// [`Error::Rejected`] with `INVALID_FIELD` if the record has no such content.
    /// [`Error::Erased`] if it was erased.
    /// [`Error::NotOpened`] if it was encrypted with another tenant key.
    #[compiled_once]
    pub async fn read_content(&self, record: Seq, role: &str) -> Result<RecordContent, Error> {
        if role == KEY_ROLE {
            let (_, key) = self.read_stored(record, role).await?;
            return Ok(key);
        }
        self.content_reader().read(record, role).await?.whole()
    }

    /// Checks that this client's keys open a stored value, without asking a node. The value is an
    /// output, a record's own key, or a content of a record that has none.
    pub(crate) fn check_opens(&self, seq: Seq, stored: RecordContent) -> Result<(), Error> {
        match self.inner.open(seq, &stored.media_type, stored.value) {
            Ok(_)
            | Err(Error::NotOpened {
                problem: OpenError::NotSealed(_),
                ..
            }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Reads a content as the nodes store it, without decrypting it, and its record's subject.
    pub(super) async fn read_stored(
        &self,
        record: Seq,
        role: &str,
    ) -> Result<(Subject, RecordContent), Error> {
        let (read, stored) = self.read_for(Purpose::View, record, role).await?;
        Ok((read.subject, stored))
    }

    /// Like [`Self::read_stored`], and returns the entry of the read.
    pub(crate) async fn read_for(
        &self,
        purpose: Purpose,
        record: Seq,
        role: &str,
    ) -> Result<(Entry, RecordContent), Error> {
        let inner = &*self.inner;
        let send = |channel: NodeChannel, id: RequestId| {
            let request = channel.request(wire::ReadContentRequest {
                request_id: purpose.request_id(id).to_string(),
                seq: record.0,
                role: role.to_owned(),
                wait_for: acknowledgement((purpose == Purpose::Export).then_some(WaitFor::Sealed)),
                known_size: channel.known_size(),
            });
            async move { channel.records().read_content(request).await }
        };

        let verify = |channel: NodeChannel,
                      request_id: RequestId,
                      response: wire::ReadContentResponse| async move {
            inner.observe_time(response.recorded.as_ref());
            let checkpoint = inner
                .verify_checkpoint(&channel, response.checkpoint.as_ref())
                .await?;
            let verified = checkpoint
                .as_ref()
                .ok_or(Unproven::Missing("the record's checkpoint"))?;
            let entry = verify_sealed_entry("the record", response.record.as_ref(), verified)?;
            check_equal("the record's seq", record, entry.seq)?;

            let content = find_content(&entry, role)?;
            let recorded = verify_own_entry(
                &inner.request_context(&entry.subject, purpose.request_id(request_id)),
                response.recorded.as_ref(),
                checkpoint.as_ref(),
            )?;
            let Body::RecordRead(read) = &recorded.entry.body else {
                return Err(unexpected_operation("record.read", &recorded.entry).into());
            };

            check_equal("the record that was read", record, read.seq)?;
            check_equal("the role", role, &read.role)?;
            let expected = content.digest;
            let actual = sha3_256(&response.value);
            check_equal("the digest", tagged(&expected), tagged(&read.digest))?;
            check_equal("the content", tagged(&expected), tagged(&actual))?;
            let stored = RecordContent {
                media_type: content.media_type.clone(),
                value: response.value,
            };
            Ok::<_, VerificationError>((recorded.entry, stored))
        };
        inner.read(None, send, verify).await
    }
}
