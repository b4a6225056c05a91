//! Reading nodes without believing them: their answers as they came.
//!
//! For an auditor who checks everything at the end, or as it comes, by other means than this SDK's.
//! Nothing that is returned here has been verified; a program that only wants answers uses [`crate::Client`].

use std::time::Duration;

use bytes::Bytes;
use candor_ledger::ids::{Seq, TreeSize};
use candor_proto::ErrorCode;
use candor_proto::audit_v1 as wire;
use tonic::{Response, Status};

use crate::environment::Surroundings;
use crate::error::Error;
use crate::transport::endpoint::{Endpoints, Line};

/// A question that meets a passing trouble is asked again after so many pauses, each twice the one
/// before: 3 seconds in all, enough for an election.
const TRIES: u32 = 6;
const PAUSE: Duration = Duration::from_millis(100);

/// Outputs that one question may name.
const VALUES_MAX: usize = 1_024;

/// A connection to a node, or to whichever of several answers; its word is not taken.
pub struct Source {
    endpoints: Endpoints,
    timeout: Duration,
}

impl Source {
    /// Connects when first used. Call it within a Tokio runtime. `timeout` is that of one try.
    ///
    /// # Errors
    /// [`Error::Config`] for an address that is not `http://host:port`, or an unusable token.
    pub fn new(uri: &str, token: Option<&str>, timeout: Duration) -> Result<Self, Error> {
        Self::within(Surroundings::real(), uri, token, timeout)
    }

    /// The same with other surroundings, such as [`Surroundings::with_tls`].
    ///
    /// # Errors
    /// As [`Source::new`].
    pub fn within(
        surroundings: Surroundings,
        uri: &str,
        token: Option<&str>,
        timeout: Duration,
    ) -> Result<Self, Error> {
        Self::among(surroundings, &[uri.to_owned()], token, timeout)
    }

    /// The same for several nodes of one cluster: one that does not answer is left for the next.
    ///
    /// # Errors
    /// As [`Source::new`].
    pub fn among(
        surroundings: Surroundings,
        uris: &[String],
        token: Option<&str>,
        timeout: Duration,
    ) -> Result<Self, Error> {
        let endpoints = Endpoints::new(uris, token, surroundings)?;
        Ok(Self { endpoints, timeout })
    }

    /// Asks another node from now on, where there are several: this one may be behind.
    pub fn turn(&self) {
        let next = self.endpoints.preferred() + 1;
        self.endpoints.prefer(next % self.endpoints.len());
    }

    /// How many nodes there are to ask.
    pub fn nodes(&self) -> usize {
        self.endpoints.len()
    }

    /// The note of the newest checkpoint.
    ///
    /// # Errors
    /// [`Error::Rejected`] by the node, [`Error::Unavailable`] when it does not answer; so with all
    /// methods here.
    pub async fn newest_note(&self) -> Result<Bytes, Error> {
        self.note(0).await
    }

    /// The note of the checkpoint of this size; `None` when the node says that it keeps none.
    ///
    /// # Errors
    /// As [`Source::newest_note`].
    pub async fn kept_note(&self, size: TreeSize) -> Result<Option<Bytes>, Error> {
        match self.note(size.0).await {
            Ok(note) => Ok(Some(note)),
            Err(Error::Rejected { code, .. }) if code == ErrorCode::UnknownCheckpoint.as_str() => {
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Entries from `start` on, as many as the node puts into one answer (2 MiB); none where its
    /// ledger ends. It takes the right `audit-all`.
    ///
    /// # Errors
    /// As [`Source::newest_note`].
    pub async fn entries(&self, start: Seq) -> Result<Vec<Bytes>, Error> {
        let request = wire::ListEntriesRequest {
            start: start.0,
            page_size: 0,
        };
        let reply = self
            .ask(|line| {
                let request = line.request(request);
                async move { line.audit().list_entries(request).await }
            })
            .await?;
        Ok(reply.entries)
    }

    /// The notes of kept checkpoints that cover more than `after`, by ascending size, as many as the node
    /// puts into one answer; none after the newest. It takes the right `backup`.
    ///
    /// # Errors
    /// As [`Source::newest_note`].
    pub async fn notes(&self, after: TreeSize) -> Result<Vec<Bytes>, Error> {
        let after_size = after.0;
        let request = wire::ListCheckpointsRequest { after_size };
        let reply = self
            .ask(|line| {
                let request = line.request(request);
                async move { line.audit().list_checkpoints(request).await }
            })
            .await?;
        Ok(reply.notes)
    }

    /// Stored outputs, each by its tenant and SHA3-256: as many from the front as the node puts into one
    /// answer, `None` for one that it does not hold. It takes the right `backup`.
    ///
    /// # Errors
    /// As [`Source::newest_note`].
    pub async fn values(&self, names: &[(String, [u8; 32])]) -> Result<Vec<Option<Bytes>>, Error> {
        let name = |(tenant, hash): &(String, [u8; 32])| wire::StoredValue {
            tenant: tenant.clone(),
            output_hash: Bytes::copy_from_slice(hash),
        };
        let request = wire::GetValuesRequest {
            values: names.iter().take(VALUES_MAX).map(name).collect(),
        };
        let reply = self
            .ask(|line| {
                let request = line.request(request.clone());
                async move { line.audit().get_values(request).await }
            })
            .await?;
        Ok(reply.values.into_iter().map(|found| found.value).collect())
    }

    async fn note(&self, size: u64) -> Result<Bytes, Error> {
        let reply = self
            .ask(|line| {
                let request = line.request(wire::GetCheckpointRequest {
                    size,
                    ..wire::GetCheckpointRequest::default()
                });
                async move { line.audit().get_checkpoint(request).await }
            })
            .await?;
        Ok(reply.checkpoint.unwrap_or_default().note)
    }

    async fn ask<R, F>(&self, send: impl Fn(Line) -> F) -> Result<R, Error>
    where
        F: Future<Output = Result<Response<R>, Status>>,
    {
        let mut pause = PAUSE;
        for _ in 1..TRIES {
            match self.ask_once(&send).await {
                Err(error) if is_passing(&error) => tokio::time::sleep(pause).await,
                done => return done,
            }
            self.turn();
            pause *= 2;
        }
        self.ask_once(&send).await
    }

    async fn ask_once<R, F>(&self, send: impl Fn(Line) -> F) -> Result<R, Error>
    where
        F: Future<Output = Result<Response<R>, Status>>,
    {
        let line = self
            .endpoints
            .line(self.endpoints.preferred(), self.timeout);
        line.answer(send(line.clone())).await
    }
}

/// Whether the node may answer in a moment.
fn is_passing(error: &Error) -> bool {
    match error {
        Error::Unavailable { .. } => true,
        Error::Rejected { code, .. } => ErrorCode::parse(code).is_some_and(ErrorCode::is_retriable),
        _ => false,
    }
}
