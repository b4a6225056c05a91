//! Fetches ledger data from peers, and serves it to them.
//!
//! Entries are requested by range, notes by size, and values by hash. Offsets, tree and state are
//! never transferred, because the receiver computes them from the entries. Each page includes a
//! consistency proof to a later tree, so a receiver that knows a signed root can verify every page
//! on arrival and tell which source sent bad data.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::tree::NodeHash;
use candor_proto::raft_v1::{
    FetchCheckpointRequest, FetchCheckpointResponse, FetchEntriesRequest, FetchEntriesResponse,
    FetchValuesRequest, FetchValuesResponse, FetchedValue, ListCheckpointsResponse, ValueName,
};
use tonic::Status;

use super::client::{Lane, Peers, Source};
use crate::data::store::{LedgerReader, StoreError};
use crate::env::{Disk, Env};

/// Timeout of one fetch, after which another peer is tried.
pub const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of the entries in one page, unless a single entry is larger. That is 10 ms of
/// reading at 100 MB/s, and cheap to refetch if a source sent bad data.
pub const PAGE_BYTES: u64 = 1 << 20;
/// Maximum size of the values in one response, unless a single value is larger.
const VALUE_BYTES: usize = 8 << 20;
/// Maximum number of values in one request.
pub const VALUES_MAX: usize = 1_024;
/// Maximum number of checkpoint sizes in one response.
pub(crate) const SIZES_MAX: usize = 65_536;

/// A page of entries from a peer, not yet verified.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// Entries, each without its LF.
    pub entries: Vec<Bytes>,
    /// The consistency path from the tree that ends with these entries to the requested tree.
    pub path: Vec<NodeHash>,
}

/// The key of a value: its tenant and its SHA3-256 hash.
pub type ValueKey = (String, [u8; 32]);

impl<E: Env> Peers<E> {
    /// Fetches the first page of `range`, with its consistency path to the tree of `proof` entries.
    ///
    /// # Errors
    /// The peer's status: `OUT_OF_RANGE` when its ledger is shorter, `DATA_LOSS` when its files are
    /// damaged there.
    pub async fn entries(
        &self,
        from: Source<'_>,
        range: Range<Seq>,
        proof: TreeSize,
        timeout: Duration,
    ) -> Result<Page, Status> {
        let template = FetchEntriesRequest {
            from: range.start.0,
            until: range.end.0,
            proof_size: proof.0,
            ..FetchEntriesRequest::default()
        };

        let response = self
            .call_in_session(from, Lane::Bulk, timeout, |mut client, session| {
                let request = FetchEntriesRequest {
                    session,
                    ..template.clone()
                };
                async move { client.fetch_entries(request).await }
            })
            .await?;
        parse_page(&response)
    }

    /// Fetches the signed note of a size. Returns `None` if the peer does not store it.
    pub async fn note(
        &self,
        from: Source<'_>,
        size: TreeSize,
        timeout: Duration,
    ) -> Result<Option<String>, Status> {
        let response = self
            .call_in_session(
                from,
                Lane::Bulk,
                timeout,
                |mut client, session| async move {
                    let size = size.0;
                    client
                        .fetch_checkpoint(FetchCheckpointRequest { session, size })
                        .await
                },
            )
            .await?;
        Ok(response.note)
    }

    /// Fetches as many of these values as fit in one message, in order, with `None` for each that
    /// the peer lacks. The caller must verify their hashes.
    pub async fn values(
        &self,
        from: Source<'_>,
        names: &[ValueKey],
        timeout: Duration,
    ) -> Result<Vec<Option<Bytes>>, Status> {
        let name = |(tenant, hash): &ValueKey| ValueName {
            tenant: tenant.clone(),
            hash: Bytes::copy_from_slice(hash),
        };
        let names: Vec<ValueName> = names.iter().take(VALUES_MAX).map(name).collect();

        let response = self
            .call_in_session(from, Lane::Bulk, timeout, |mut client, session| {
                let names = names.clone();
                async move {
                    client
                        .fetch_values(FetchValuesRequest { session, names })
                        .await
                }
            })
            .await?;
        Ok(response.values.into_iter().map(|item| item.value).collect())
    }
}

/// Serves a page of entries.
pub(super) async fn entries<D: Disk>(
    reader: &LedgerReader<D>,
    request: &FetchEntriesRequest,
) -> Result<FetchEntriesResponse, Status> {
    let range = Seq(request.from)..Seq(request.until.max(request.from));
    let items = reader
        .fetch_entries(range, PAGE_BYTES)
        .await
        .map_err(to_status)?;
    let count = u64::try_from(items.len()).unwrap_or(u64::MAX);
    let end = TreeSize(request.from.saturating_add(count));

    let mut path = Vec::new();
    if request.proof_size > 0 && end.0 > 0 {
        let nodes = reader
            .consistency(end, TreeSize(request.proof_size))
            .map_err(to_status)?;
        path.extend(nodes.iter().map(|node| Bytes::copy_from_slice(&node.0)));
    }

    let mut lines = Vec::with_capacity(items.iter().map(|entry| entry.len() + 1).sum());
    for entry in items {
        lines.extend_from_slice(&entry);
        lines.push(b'\n');
    }
    let lines = lines.into();
    Ok(FetchEntriesResponse { lines, path })
}

/// Serves a checkpoint note.
pub(super) fn note<D: Disk>(
    reader: &LedgerReader<D>,
    size: u64,
) -> Result<FetchCheckpointResponse, Status> {
    let note = reader.checkpoint(TreeSize(size)).map_err(to_status)?;
    Ok(FetchCheckpointResponse { note })
}

/// Lists the sizes of the stored checkpoints.
pub(super) fn sizes<D: Disk>(reader: &LedgerReader<D>, after: u64) -> ListCheckpointsResponse {
    let sizes = reader
        .checkpoints()
        .into_iter()
        .map(|size| size.0)
        .filter(|size| *size > after)
        .take(SIZES_MAX)
        .collect();
    ListCheckpointsResponse { sizes }
}

/// Serves values.
pub(super) async fn values<D: Disk>(
    reader: &LedgerReader<D>,
    request: &FetchValuesRequest,
) -> Result<FetchValuesResponse, Status> {
    let mut keys = Vec::new();
    for name in request.names.iter().take(VALUES_MAX) {
        let hash = <[u8; 32]>::try_from(&name.hash[..])
            .map_err(|_| Status::invalid_argument("expected a hash of 32 bytes"))?;
        keys.push((name.tenant.clone(), hash));
    }

    let stored = reader
        .fetch_values(keys, VALUE_BYTES)
        .await
        .map_err(to_status)?;
    let values = stored.into_iter().map(|value| FetchedValue {
        value: value.map(Bytes::from),
    });
    Ok(FetchValuesResponse {
        values: values.collect(),
    })
}

fn to_status(error: StoreError) -> Status {
    match error {
        StoreError::Beyond { .. } => Status::out_of_range(error.to_string()),
        StoreError::Damaged { .. } => Status::data_loss(error.to_string()),
        StoreError::NoPath { .. } => Status::invalid_argument(error.to_string()),
        StoreError::Archive(_) => Status::unavailable(error.to_string()),
        other => Status::internal(other.to_string()),
    }
}

fn parse_page(response: &FetchEntriesResponse) -> Result<Page, Status> {
    let malformed = || Status::data_loss("a malformed page of entries");
    let mut entries = Vec::new();
    let mut offset = 0;
    for line in response.lines.split_inclusive(|byte| *byte == b'\n') {
        let entry = line.strip_suffix(b"\n").ok_or_else(malformed)?;
        entries.push(response.lines.slice(offset..offset + entry.len()));
        offset += line.len();
    }

    let path = response
        .path
        .iter()
        .map(|bytes| <[u8; 32]>::try_from(&bytes[..]).map(NodeHash))
        .collect::<Result<_, _>>()
        .map_err(|_| malformed())?;
    Ok(Page { entries, path })
}
