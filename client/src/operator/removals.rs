//! Asks every node how far it has removed the expired entries from its files.

use std::collections::BTreeMap;
use std::time::Duration;

use candor_ledger::ids::TreeSize;
use candor_macros::compiled_once;
use candor_proto::cluster_v1::{GetStatusRequest, GetStatusResponse};
use candor_proto::header;
use tonic::Response;
use tonic::metadata::MetadataMap;

use crate::client::Client;
use crate::error::Error;
use crate::transport::endpoint::NodeChannel;

const TIMEOUT: Duration = Duration::from_secs(3);

/// What a node states about its expired entries.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct RemovalProgress {
    /// It has finished every removal among this many entries, apart from `unreached`.
    pub size: TreeSize,
    /// A sentence about each copy that it cannot remove.
    pub unreached: Vec<String>,
}

impl Client {
    /// Returns the statement of each member by its ID, or `None` for one that did not answer.
    ///
    /// # Errors
    /// Fails if no node answers.
    #[compiled_once]
    pub(crate) async fn removal_progress(
        &self,
    ) -> Result<BTreeMap<u64, Option<RemovalProgress>>, Error> {
        let endpoints = &self.inner.endpoints;
        let mut nodes = BTreeMap::new();
        let mut members = BTreeMap::new();
        let mut failure = None;
        for index in 0..endpoints.len() {
            match ask(endpoints.channel(index, TIMEOUT)).await {
                Ok((status, progress)) => {
                    nodes.insert(status.node_id, Some(progress));
                    for node in status.members.into_iter().filter_map(|member| member.node) {
                        members.insert(node.node_id, node.client_address);
                    }
                }
                Err(error) => failure = Some(error),
            }
        }
        if let Some(error) = failure
            && nodes.is_empty()
        {
            return Err(error);
        }

        // The endpoints may be those of a load balancer, or of only some members.
        let uri = endpoints.channel(0, TIMEOUT).uri;
        let scheme = uri.split_once("://").map_or("http", |(scheme, _)| scheme);
        members.retain(|id, _| !nodes.contains_key(id));
        for (id, address) in members {
            let answer = match endpoints.other(&format!("{scheme}://{address}"), TIMEOUT) {
                Ok(channel) => ask(channel).await.ok(),
                Err(_) => None,
            };
            let answer = answer.filter(|(status, _)| status.node_id == id);
            nodes.insert(id, answer.map(|(_, progress)| progress));
        }
        Ok(nodes)
    }
}

async fn ask(channel: NodeChannel) -> Result<(GetStatusResponse, RemovalProgress), Error> {
    let request = channel.request(GetStatusRequest {});
    let mut cluster = channel.cluster();
    let sent = async move {
        let (metadata, status, _) = cluster.get_status(request).await?.into_parts();
        Ok(Response::new((status, RemovalProgress::read(&metadata))))
    };
    channel.response(sent).await
}

impl RemovalProgress {
    /// A node that states no size has finished nothing.
    fn read(metadata: &MetadataMap) -> Self {
        let size = metadata.get(header::EXPIRED_SIZE);
        let size = size.and_then(|value| value.to_str().ok()?.parse().ok());
        let unreached = metadata.get_bin(header::UNREACHED);
        let unreached = unreached.and_then(|value| value.to_bytes().ok());
        let unreached = unreached.unwrap_or_default();
        let unreached = String::from_utf8_lossy(&unreached);
        Self {
            size: TreeSize(size.unwrap_or(0)),
            unreached: unreached.lines().map(str::to_owned).collect(),
        }
    }
}
