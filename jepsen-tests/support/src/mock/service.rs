//! The mock cluster's gRPC server. Its services respond like a node, then apply the test's hooks.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use candor_proto::access_v1::access_service_server::AccessServiceServer;
use candor_proto::audit_v1::audit_service_server::AuditServiceServer;
use candor_proto::cache_v1::cache_service_server::CacheServiceServer;
use candor_proto::record_v1::gateway_service_server::GatewayServiceServer;
use candor_proto::record_v1::issue_service_server::IssueServiceServer;
use candor_proto::record_v1::read_service_server::ReadServiceServer;
use candor_proto::record_v1::record_service_server::RecordServiceServer;
use candor_proto::record_v1::search_service_server::SearchServiceServer;
use candor_proto::record_v1::tenant_service_server::TenantServiceServer;
use tokio_stream::wrappers::TcpListenerStream;

use super::Shared;

const MESSAGE_LEN_MAX: usize = 64 << 20;

/// Serves a cluster on a free port until the runtime ends, and returns the address.
pub async fn serve(cluster: &Shared) -> String {
    serve_node(cluster, None).await
}

/// Serves a cluster as a follower that reports `leader`. Also returns a counter of the gets that it
/// received.
pub async fn serve_follower(cluster: &Shared, leader: &str) -> (String, Arc<AtomicUsize>) {
    let gets = Arc::new(AtomicUsize::new(0));
    let leader = leader.trim_start_matches("http://").to_owned();
    let follower = Follower {
        leader,
        gets: Arc::clone(&gets),
    };
    (serve_node(cluster, Some(follower)).await, gets)
}

async fn serve_node(cluster: &Shared, follower: Option<Follower>) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();

    let cache = CacheServiceServer::new(Node {
        cluster: cluster.clone(),
        follower,
    })
    .max_decoding_message_size(MESSAGE_LEN_MAX);
    let node = || Node {
        cluster: cluster.clone(),
        follower: None,
    };
    let server = tonic::transport::Server::builder()
        .add_service(cache)
        .add_service(AccessServiceServer::new(node()))
        .add_service(AuditServiceServer::new(node()))
        .add_service(GatewayServiceServer::new(node()))
        .add_service(IssueServiceServer::new(node()))
        .add_service(ReadServiceServer::new(node()))
        .add_service(RecordServiceServer::new(node()))
        .add_service(SearchServiceServer::new(node()))
        .add_service(TenantServiceServer::new(node()));

    tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
    format!("http://{address}")
}

/// One endpoint of the mock cluster.
pub(super) struct Node {
    pub(super) cluster: Shared,
    pub(super) follower: Option<Follower>,
}

pub(super) struct Follower {
    /// The leader's address, which responses to gets carry as a hint.
    pub(super) leader: String,
    pub(super) gets: Arc<AtomicUsize>,
}
