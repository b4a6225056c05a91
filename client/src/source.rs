//! Raw, unverified reads from nodes.
//!
//! This is for auditors that verify the data by other means than this SDK. Nothing returned here
//! has been verified. Applications should use [`crate::Client`].

use std::time::Duration;

use bytes::Bytes;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::receipt::Receipt;
use candor_ledger::time::Micros;
use candor_macros::compiled_once;
use candor_proto::internal::backup_state::BackupState;
use candor_proto::{ErrorCode, audit_v1 as wire, record_v1};
use candor_runtime::Backoff;
use tonic::{Response, Status};

use crate::environment::Environment;
use crate::error::Error;
use crate::transport::endpoint::{Endpoints, NodeChannel};
use crate::transport::membership;

/// Attempts per request after transient errors. The pause doubles each time, for 3 seconds in
/// total, which covers an election.
const ATTEMPTS: u32 = 6;
const PAUSE: Duration = Duration::from_millis(100);

/// Maximum outputs per request.
const VALUES_MAX: usize = 1_024;

/// A connection to one node, or to any of several, whose responses are not verified.
pub struct Source {
    endpoints: Endpoints,
    timeout: Duration,
}

impl Source {
    /// Creates a connection that is opened on first use. Must be called within a Tokio runtime.
    /// `timeout` applies to each attempt.
    ///
    /// # Errors
    /// [`Error::Config`] for an invalid address or token.
    pub fn new(uri: &str, token: Option<&str>, timeout: Duration) -> Result<Self, Error> {
        Self::with_environment(Environment::real(), uri, token, timeout)
    }

    /// Like [`Source::new`], but with a custom environment, such as one from
    /// [`Environment::with_tls`].
    ///
    /// # Errors
    /// See [`Source::new`].
    pub fn with_environment(
        environment: Environment,
        uri: &str,
        token: Option<&str>,
        timeout: Duration,
    ) -> Result<Self, Error> {
        Self::with_endpoints(environment, &[uri.to_owned()], token, timeout)
    }

    /// Connects to several nodes of one cluster, failing over when one is unreachable.
    ///
    /// # Errors
    /// See [`Source::new`].
    pub fn with_endpoints(
        environment: Environment,
        uris: &[String],
        token: Option<&str>,
        timeout: Duration,
    ) -> Result<Self, Error> {
        let endpoints = Endpoints::new(uris, token, environment)?;
        Ok(Self { endpoints, timeout })
    }

    /// Switches to the next node, if there are several. Use it when the current one may be lagging.
    pub fn switch_node(&self) {
        let next = self.endpoints.preferred() + 1;
        self.endpoints.prefer(next % self.endpoints.len());
    }

    /// The number of nodes.
    pub fn nodes(&self) -> usize {
        self.endpoints.len()
    }

    /// Returns the signed note of the latest checkpoint.
    ///
    /// # Errors
    /// [`Error::Rejected`] if the node rejects the request, or [`Error::Unavailable`] if it is
    /// unreachable. The same holds for all other methods.
    #[compiled_once]
    pub async fn newest_note(&self) -> Result<Bytes, Error> {
        // Size 0 selects the latest.
        self.note(0, None).await
    }

    /// Like [`Source::newest_note`], but does not make the cluster seal its newest entries. It is
    /// for programs that poll.
    ///
    /// # Errors
    /// See [`Source::newest_note`].
    #[compiled_once]
    pub(crate) async fn existing_note(&self) -> Result<Bytes, Error> {
        self.note(0, Some(0)).await
    }

    /// Returns the note of the checkpoint of this size, or `None` if the node does not store it.
    ///
    /// # Errors
    /// See [`Source::newest_note`].
    #[compiled_once]
    pub async fn stored_note(&self, size: TreeSize) -> Result<Option<Bytes>, Error> {
        match self.note(size.0, None).await {
            Ok(note) => Ok(Some(note)),
            Err(error) if error.error_code() == Some(ErrorCode::UnknownCheckpoint) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns the receipts of all changes of members and keys, oldest first.
    #[compiled_once]
    pub(crate) async fn changes(&self) -> Result<Vec<Receipt>, Error> {
        self.call(|channel| async move {
            let changes = membership::fetch(&channel, 0).await;
            changes
                .map(Response::new)
                .ok_or_else(|| Status::unavailable("the node did not list the changes of members"))
        })
        .await
    }

    /// Reads entries from `start`, as many as fit in one response (2 MiB). Returns none at the end
    /// of the node's ledger. Requires the `audit-all` right.
    ///
    /// # Errors
    /// See [`Source::newest_note`].
    #[compiled_once]
    pub async fn entries(&self, start: Seq) -> Result<Vec<Bytes>, Error> {
        let request = wire::ListEntriesRequest {
            start: start.0,
            page_size: 0,
        };
        let response = self
            .call(|channel| {
                let request = channel.request(request);
                async move { channel.audit().list_entries(request).await }
            })
            .await?;
        Ok(response.entries)
    }

    /// Reads the notes of stored checkpoints larger than `after`, in ascending order, as many as
    /// fit in one response. Returns none after the latest. Requires the `backup` right.
    ///
    /// # Errors
    /// See [`Source::newest_note`].
    #[compiled_once]
    pub async fn notes(&self, after: TreeSize) -> Result<Vec<Bytes>, Error> {
        let after_size = after.0;
        let request = wire::ListCheckpointsRequest { after_size };
        let response = self
            .call(|channel| {
                let request = channel.request(request);
                async move { channel.audit().list_checkpoints(request).await }
            })
            .await?;
        Ok(response.notes)
    }

    /// Reads stored outputs by tenant and SHA3-256, in order, as many as fit in one response. An
    /// output that the node does not store is `None`. Requires the `backup` right.
    ///
    /// # Errors
    /// See [`Source::newest_note`].
    #[compiled_once]
    pub async fn values(&self, names: &[(String, [u8; 32])]) -> Result<Vec<Option<Bytes>>, Error> {
        let name = |(tenant, hash): &(String, [u8; 32])| wire::StoredValue {
            tenant: tenant.clone(),
            output_hash: Bytes::copy_from_slice(hash),
        };
        let request = wire::GetValuesRequest {
            values: names.iter().take(VALUES_MAX).map(name).collect(),
        };
        let response = self
            .call(|channel| {
                let request = channel.request(request.clone());
                async move { channel.audit().get_values(request).await }
            })
            .await?;
        Ok(response
            .values
            .into_iter()
            .map(|stored| stored.value)
            .collect())
    }

    /// Reads one content of a reserved record, such as a time-stamp token. It appends no entry.
    ///
    /// # Errors
    /// See [`Source::newest_note`].
    #[compiled_once]
    pub async fn reserved_content(&self, seq: Seq, role: &str) -> Result<Bytes, Error> {
        let response = self
            .call(|channel| {
                let request = channel.request(record_v1::ReadContentRequest {
                    seq: seq.0,
                    role: role.to_owned(),
                    ..record_v1::ReadContentRequest::default()
                });
                async move { channel.records().read_content(request).await }
            })
            .await?;
        Ok(response.value)
    }

    /// Tells every node when the backup was last updated, verified in full and restored on trial,
    /// for its metrics. Requires the `backup` right.
    ///
    /// # Errors
    /// The last node's error if no node took the report.
    pub async fn report_backup(
        &self,
        created: Micros,
        verified: Option<Micros>,
        rehearsed: Option<Micros>,
    ) -> Result<(), Error> {
        let state = BackupState::default();
        self.report(created, verified, rehearsed, &state).await
    }

    #[compiled_once]
    pub(crate) async fn report(
        &self,
        created: Micros,
        verified: Option<Micros>,
        rehearsed: Option<Micros>,
        state: &BackupState,
    ) -> Result<(), Error> {
        let timestamp = |time: Micros| candor_proto::timestamp(time.0);
        let report = wire::ReportBackupRequest {
            created: Some(timestamp(created)),
            verified: verified.map(timestamp),
            rehearsed: rehearsed.map(timestamp),
        };
        let send = async |node| {
            let channel = self.endpoints.channel(node, self.timeout);
            let mut backup = channel.backup();
            let mut request = channel.request(report);
            state.write(request.metadata_mut());
            let response = channel.response(backup.report_backup(request)).await;
            response.map(drop)
        };

        // A node that is down must not keep the report from the others.
        let outcomes = futures::future::join_all((0..self.nodes()).map(send)).await;
        outcomes.into_iter().reduce(Result::or).unwrap_or(Ok(()))
    }

    async fn note(&self, size: u64, min_sealed_us: Option<u64>) -> Result<Bytes, Error> {
        let response = self
            .call(|channel| {
                let request = channel.request(wire::GetCheckpointRequest {
                    size,
                    min_sealed: min_sealed_us.map(candor_proto::timestamp),
                    ..wire::GetCheckpointRequest::default()
                });
                async move { channel.audit().get_checkpoint(request).await }
            })
            .await?;
        Ok(response.checkpoint.unwrap_or_default().note)
    }

    async fn call<R, F>(&self, send: impl Fn(NodeChannel) -> F) -> Result<R, Error>
    where
        F: Future<Output = Result<Response<R>, Status>>,
    {
        let mut backoff = Backoff::new(PAUSE, Duration::MAX);
        for _ in 1..ATTEMPTS {
            match self.call_once(&send).await {
                Err(error) if error.is_transient() => {
                    tokio::time::sleep(backoff.next_delay()).await;
                }
                done => return done,
            }
            self.switch_node();
        }
        self.call_once(&send).await
    }

    async fn call_once<R, F>(&self, send: impl Fn(NodeChannel) -> F) -> Result<R, Error>
    where
        F: Future<Output = Result<Response<R>, Status>>,
    {
        let channel = self
            .endpoints
            .channel(self.endpoints.preferred(), self.timeout);
        channel.response(send(channel.clone())).await
    }
}
