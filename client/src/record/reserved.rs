//! Adds and reads the reserved records in which `candor ops anchor` stores heads, time stamps and index
//! runs.

use bytes::Bytes;
use candor_ledger::canonical::Object;
use candor_ledger::digest::sha3_256;
use candor_ledger::entry::{Subject, reserved};
use candor_ledger::ids::RequestId;
use candor_macros::compiled_once;
use candor_proto::{ErrorCode, audit_v1, record_v1};

use super::find_content;
use crate::client::Client;
use crate::error::{Error, VerificationError};
use crate::proof::unproven::check_equal;
use crate::request::options::ChangeOptions;
use crate::request::record::{NewContent, NewRecord};
use crate::response::recorded::Recorded;
use crate::transport::endpoint::NodeChannel;
use crate::verify::entry::verify_entry;
use crate::verify::tagged;

/// The most records that one call returns.
const PAGE_SIZE_MAX: usize = 1_000;

impl Client {
    /// Adds a record of a reserved kind and waits until it is sealed. Needs the right `anchor`.
    /// Fields and contents are stored as they are, because other tenants must be able to read them.
    ///
    /// # Errors
    /// See [`Error`].
    #[compiled_once]
    pub async fn add_reserved(
        &self,
        subject: Subject,
        kind: &str,
        record: Object,
        contents: Vec<NewContent>,
    ) -> Result<Recorded, Error> {
        let record = NewRecord {
            subject,
            kind: kind.to_owned(),
            schema: format!("{kind}/1"),
            record,
            contents,
            originals: None,
            is_imported: false,
        };
        self.add_verbatim(record, ChangeOptions::default()).await
    }

    /// Returns the newest reserved records of a subject, newest first: at most `limit`, and at most
    /// 1,000. Any principal that may read lifecycles may read them.
    ///
    /// # Errors
    /// See [`Error`].
    #[compiled_once]
    pub async fn reserved_records(
        &self,
        subject: &Subject,
        limit: usize,
    ) -> Result<Vec<Recorded>, Error> {
        let inner = &*self.inner;
        let send = |channel: NodeChannel, _| {
            let request = channel.request(audit_v1::ListLifecycleRequest {
                subject: format!("{}/{subject}", reserved::TENANT),
                page_size: u32::try_from(limit.clamp(1, PAGE_SIZE_MAX)).unwrap_or(1),
                page_token: String::new(),
                known_size: channel.known_size(),
            });
            async move { channel.audit().list_lifecycle(request).await }
        };

        let verify = |channel: NodeChannel, _, page: audit_v1::ListLifecycleResponse| async move {
            let checkpoint = inner
                .verify_checkpoint(&channel, page.checkpoint.as_ref())
                .await?;
            let mut records = Vec::new();
            for proof in page.entries.iter().take(limit) {
                let item = verify_entry(Some(proof), checkpoint.as_ref())?;
                check_equal("the entry's tenant", reserved::TENANT, &item.entry.tenant)?;
                check_equal("the entry's subject", subject, &item.entry.subject)?;
                records.push(item);
            }
            Ok(records)
        };

        match inner.read(None, send, verify).await {
            Err(error) if error.error_code() == Some(ErrorCode::UnknownFingerprint) => {
                Ok(Vec::new())
            }
            records => records,
        }
    }

    /// Reads one content of a reserved record. The read appends no entry.
    ///
    /// # Errors
    /// See [`Error`].
    #[compiled_once]
    pub async fn reserved_content(&self, record: &Recorded, role: &str) -> Result<Bytes, Error> {
        let send = |channel: NodeChannel, id: RequestId| {
            let request = channel.request(record_v1::ReadContentRequest {
                request_id: id.to_string(),
                seq: record.seq().0,
                role: role.to_owned(),
                wait_for: 0,
                known_size: channel.known_size(),
            });
            async move { channel.records().read_content(request).await }
        };

        let verify = |_, _, response: record_v1::ReadContentResponse| async move {
            let expected = find_content(&record.entry, role)?.digest;
            let actual = sha3_256(&response.value);
            check_equal("the content", tagged(&expected), tagged(&actual))?;
            Ok::<_, VerificationError>(response.value)
        };
        self.inner.read(None, send, verify).await
    }
}
