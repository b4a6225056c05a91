//! Gets and sets over raw gRPC: one call each, without verification or retries.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::harness::Cluster;
use crate::wire::exact_fields;
use anyhow::{Context as _, ensure};
use candor_client::{Fields as _, FingerprintFields};
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_proto::audit_v1::{Acknowledgement, CheckpointProof};
use candor_proto::cache_v1::cache_service_client::CacheServiceClient;
use candor_proto::cache_v1::{GetItem, GetRequest, SetItem, SetRequest, get_result, set_result};
use tonic::Request;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::Channel;
use uuid::Uuid;

/// Nodes reject calls that have no deadline.
const TIMEOUT: Duration = Duration::from_secs(20);

/// A connection to the leader.
pub(super) struct RawClient {
    cache: CacheServiceClient<Channel>,
    token: AsciiMetadataValue,
    /// Size of the latest checkpoint received. Without it, every response would include the note.
    known_size: AtomicU64,
}

impl RawClient {
    pub(super) async fn connect(cluster: &Cluster) -> anyhow::Result<Self> {
        let address = cluster.client_address(cluster.leader().await?);
        let channel = Channel::from_shared(format!("http://{address}"))?;
        Ok(Self {
            cache: CacheServiceClient::new(channel.connect().await?),
            token: format!("Bearer {}", cluster.principal("service-a")?.token).parse()?,
            known_size: AtomicU64::new(0),
        })
    }

    /// Looks up a result. Anything but a hit is an error.
    pub(super) async fn get(&self, fields: &FingerprintFields) -> anyhow::Result<()> {
        let request = self.request(GetRequest {
            item: Some(GetItem {
                request_id: Uuid::now_v7().to_string(),
                fingerprint: fields.to_fingerprint_fields()?.fingerprint().to_string(),
                semantic_match: None,
            }),
            known_size: self.known_size.load(Ordering::Relaxed),
            ..GetRequest::default()
        });
        let reply = self.cache.clone().get(request).await?.into_inner();
        self.remember_checkpoint(reply.checkpoint);

        let outcome = reply.result.and_then(|result| result.outcome);
        let is_hit = matches!(outcome, Some(get_result::Outcome::Hit(_)));
        ensure!(is_hit, "expected a hit, got {outcome:?}");
        Ok(())
    }

    /// Stores a result; anything but a sealed write is an error.
    pub(super) async fn set(
        &self,
        fields: &FingerprintFields,
        value: &[u8],
        ttl_ms: u64,
    ) -> anyhow::Result<()> {
        let request = self.request(SetRequest {
            item: Some(item(fields, value, ttl_ms)?),
            wait_for: Acknowledgement::Sealed.into(),
            known_size: self.known_size.load(Ordering::Relaxed),
        });
        let reply = self.cache.clone().set(request).await?.into_inner();
        self.remember_checkpoint(reply.checkpoint);

        let result = reply.result.context("the response has no result")?;
        let is_written = matches!(result.outcome, Some(set_result::Outcome::Written(_)));
        ensure!(is_written, "expected a write, got {:?}", result.outcome);

        let acknowledgement = result.recorded.map(|recorded| recorded.acknowledgement());
        ensure!(
            acknowledgement == Some(Acknowledgement::Sealed),
            "the set was not sealed"
        );
        Ok(())
    }

    fn request<M>(&self, message: M) -> Request<M> {
        let mut request = Request::new(message);
        request.set_timeout(TIMEOUT);
        let token = self.token.clone();
        request.metadata_mut().insert("authorization", token);
        request
    }

    fn remember_checkpoint(&self, checkpoint: Option<CheckpointProof>) {
        let size = checkpoint.map_or(0, |checkpoint| checkpoint.size);
        self.known_size.fetch_max(size, Ordering::Relaxed);
    }
}

fn item(fields: &FingerprintFields, value: &[u8], ttl_ms: u64) -> anyhow::Result<SetItem> {
    let fields = fields.to_fingerprint_fields()?;
    Ok(SetItem {
        request_id: Uuid::now_v7().to_string(),
        fingerprint: fields.fingerprint().to_string(),
        fields: Some(exact_fields(fields).context("the fields are not of the pattern `exact`")?),
        output: value.to_vec().into(),
        output_hash: TaggedDigest::sha3(sha3_256(value)).to_string(),
        media_type: "text/plain".to_owned(),
        ttl_ms,
        ..SetItem::default()
    })
}
