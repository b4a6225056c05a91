//! Starts a node's client, peer and HTTP servers.

use std::sync::Arc;
use std::time::Duration;

use candor_proto::access_v1::access_service_server::AccessServiceServer;
use candor_proto::access_v1::token_service_server::TokenServiceServer;
use candor_proto::audit_v1::audit_service_server::AuditServiceServer;
use candor_proto::audit_v1::backup_service_server::BackupServiceServer;
use candor_proto::cache_v1::cache_service_server::CacheServiceServer;
use candor_proto::cache_v1::result_service_server::ResultServiceServer;
use candor_proto::cluster_v1::cluster_service_server::ClusterServiceServer;
use candor_proto::cluster_v1::key_service_server::KeyServiceServer;
use candor_proto::coalesce::CoalescingStream;
use candor_proto::internal::STREAM_RESETS_MAX;
use candor_proto::raft_v1::peer_service_server::PeerServiceServer;
use candor_proto::record_v1::erasure_service_server::ErasureServiceServer;
use candor_proto::record_v1::gateway_service_server::GatewayServiceServer;
use candor_proto::record_v1::issue_service_server::IssueServiceServer;
use candor_proto::record_v1::read_service_server::ReadServiceServer;
use candor_proto::record_v1::record_service_server::RecordServiceServer;
use candor_proto::record_v1::search_service_server::SearchServiceServer;
use candor_proto::record_v1::tenant_service_server::TenantServiceServer;
use candor_proto::tls::{Listener, Reload};
use futures::StreamExt as _;
use tokio::sync::watch;
use tonic::service::Routes;
use tonic::transport::Server;

use crate::api::connection_limit::ConnectionLimit;
use crate::api::decode_cost::Schema;
use crate::api::drain::ConnectionCloser;
pub use crate::api::drain::wait_for_stop;
use crate::api::grpc::{Api, MESSAGE_LEN_MAX as CLIENT_MESSAGE_LEN_MAX, Service};
use crate::api::http;
use crate::api::incoming::{PING_INTERVAL, incoming};
use crate::api::intake::Intake;
use crate::api::peer::PeerRequestHandler;
use crate::cluster::members::Cluster;
use crate::cluster::peers::{
    MESSAGE_LEN_MAX as PEER_MESSAGE_LEN_MAX, PeerApi, WINDOW, reject_client,
};
use crate::commit::consensus::Leadership;
use crate::env::{Disk, Env, Task};

/// How often gauges, health status and peer addresses are refreshed.
const REFRESH_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum number of concurrent calls on one client connection.
const CLIENT_STREAMS_MAX: u32 = 4_096;
/// Maximum size of a request for health or reflection, which needs no token and holds only a name.
const ANONYMOUS_MESSAGE_LEN_MAX: usize = 4 << 10;

/// The three sockets of a node.
pub struct Listeners<L> {
    /// For clients.
    pub client: L,
    /// For the other nodes.
    pub peer: L,
    /// For the HTTP endpoints.
    pub http: L,
}

/// Returns the services of the client port.
fn client_routes<E: Env>(api: &Arc<Api<E>>) -> Routes {
    let service = || Service(Arc::clone(api));
    let limit = CLIENT_MESSAGE_LEN_MAX;
    let routes = Routes::default()
        .add_service(
            CacheServiceServer::new(service())
                .max_decoding_message_size(limit)
                .max_encoding_message_size(limit),
        )
        .add_service(
            ResultServiceServer::new(service())
                .max_decoding_message_size(limit)
                .max_encoding_message_size(limit),
        )
        .add_service(
            RecordServiceServer::new(service())
                .max_decoding_message_size(limit)
                .max_encoding_message_size(limit),
        )
        .add_service(AuditServiceServer::new(service()).max_encoding_message_size(limit))
        .add_service(SearchServiceServer::new(service()).max_encoding_message_size(limit))
        .add_service(AccessServiceServer::new(service()))
        .add_service(TokenServiceServer::new(service()))
        .add_service(BackupServiceServer::new(service()))
        .add_service(ErasureServiceServer::new(service()))
        .add_service(GatewayServiceServer::new(service()))
        .add_service(IssueServiceServer::new(service()))
        .add_service(ReadServiceServer::new(service()))
        .add_service(TenantServiceServer::new(service()))
        .add_service(ClusterServiceServer::new(service()))
        .add_service(KeyServiceServer::new(service()));

    let reflection = tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(candor_proto::FILE_DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
        .build_v1();
    match reflection {
        Ok(reflection) => {
            routes.add_service(reflection.max_decoding_message_size(ANONYMOUS_MESSAGE_LEN_MAX))
        }
        Err(error) => {
            tracing::error!(problem = %error, "gRPC reflection is unavailable");
            routes
        }
    }
}

/// Returns the service of the peer port.
fn peer_routes<E: Env>(api: &Arc<Api<E>>) -> Routes {
    let service = PeerServiceServer::new(PeerApi::new(
        api.cluster.env.clone(),
        Arc::clone(&api.cluster.own.introductions),
        Arc::new(PeerRequestHandler(Arc::clone(api))),
        api.ledger.reader.clone(),
        api.readiness.stopping.clone(),
    ))
    .max_decoding_message_size(PEER_MESSAGE_LEN_MAX)
    .max_encoding_message_size(PEER_MESSAGE_LEN_MAX);
    Routes::new(service)
}

/// Starts the three servers. Their tasks end when the node drains.
pub fn serve<E: Env>(api: &Arc<Api<E>>, listeners: Listeners<E::Listener>) -> Vec<Task> {
    let env = &api.cluster.env;
    let stopping = &api.readiness.stopping;
    let schema = Arc::new(Schema::new());
    let intake = |routes, authorize, message_len_max| {
        let api = Arc::clone(api);
        let reject = move |error| api.reject(error);
        let schema = Arc::clone(&schema);
        Intake::new(routes, authorize, reject, schema, message_len_max).into_service()
    };

    let (health_reporter, health) = tonic_health::server::health_reporter();
    let health = health.max_decoding_message_size(ANONYMOUS_MESSAGE_LEN_MAX);
    let client_api = Arc::clone(api);
    let clients = intake(
        client_routes(api).add_service(health),
        Box::new(move |head| client_api.check_head(head)),
        CLIENT_MESSAGE_LEN_MAX,
    );
    let client_server = Server::builder()
        .http2_max_local_error_reset_streams(Some(STREAM_RESETS_MAX))
        .max_concurrent_streams(CLIENT_STREAMS_MAX)
        .http2_keepalive_interval(Some(PING_INTERVAL));

    // A peer's session is in its message, so only its certificate can be checked this early.
    let peers = intake(
        peer_routes(api),
        Box::new(|head| reject_client(&head.extensions.get().cloned().unwrap_or_default())),
        PEER_MESSAGE_LEN_MAX,
    );
    let peer_server = Server::builder()
        .http2_max_local_error_reset_streams(Some(STREAM_RESETS_MAX))
        .initial_stream_window_size(WINDOW)
        .initial_connection_window_size(2 * WINDOW);

    let client_stop = wait_for_stop(stopping.clone());
    let peer_stop = wait_for_stop(stopping.clone());
    let http_stop = wait_for_stop(stopping.clone());
    let client_closer = ConnectionCloser::new(stopping.clone());
    let peer_closer = ConnectionCloser::new(stopping.clone());
    let http_closer = ConnectionCloser::new(stopping.clone());

    let http_api = Arc::clone(api);
    let accept = |listener, port, closer| {
        let limit = ConnectionLimit::new(port, env.open_files_max(), &api.cluster.metrics);
        incoming(listener, port, api.cluster.own.tls.clone(), closer, limit)
    };
    let from_clients = accept(listeners.client, Listener::Clients, &client_closer)
        .map(|stream| stream.map(CoalescingStream::server));
    let from_peers = accept(listeners.peer, Listener::Peers, &peer_closer);
    let from_http = accept(listeners.http, Listener::Http, &http_closer);

    vec![
        env.spawn("grpc", async move {
            let served =
                client_server.serve_with_incoming_shutdown(clients, from_clients, client_stop);
            log_failure("client", client_closer.run(served).await);
        }),
        env.spawn("peers", async move {
            let served = peer_server.serve_with_incoming_shutdown(peers, from_peers, peer_stop);
            log_failure("peer", peer_closer.run(served).await);
        }),
        env.spawn("http", async move {
            let served = http::serve(from_http, http_api, http_stop);
            http_closer.run(served).await;
        }),
        env.spawn("health", report_health(Arc::clone(api), health_reporter)),
    ]
}

fn log_failure(name: &str, served: Result<(), tonic::transport::Error>) {
    if let Err(error) = served {
        tracing::error!(problem = %error, "the {name} server failed");
    }
}

/// Keeps the gauges, peer addresses and certificates up to date.
pub async fn observe<E: Env>(cluster: Arc<Cluster<E>>, stopping: watch::Receiver<bool>) {
    let mut leadership = cluster.consensus.leadership();
    while !*stopping.borrow() {
        cluster.refresh_peer_addresses();
        let is_leader = matches!(*leadership.borrow_and_update(), Leadership::Leader { .. });
        update_gauges(&cluster, is_leader);
        reload_certificates(&cluster);
        tokio::select! {
            () = tokio::time::sleep(REFRESH_INTERVAL) => {}
            _ = leadership.changed() => {}
        }
    }
}

fn update_gauges<E: Env>(cluster: &Cluster<E>, is_leader: bool) {
    let metrics = &cluster.metrics;
    let applying = *cluster.ledger.applying.borrow();
    metrics.entries.set(applying.size.0);
    metrics.sealed.set(applying.sealed.0);
    metrics.applied.set(applying.index);
    metrics.leading.set(u64::from(is_leader));

    let queued = u64::try_from(cluster.proposer.waiting());
    metrics.queued.set(queued.unwrap_or(u64::MAX));
    let log_bytes = cluster.log.wal.size_bytes();
    metrics.log_bytes.set(log_bytes.unwrap_or_default());

    let progress = cluster.log.shelf.progress();
    metrics.catch_up_done.set(progress.done);
    metrics.catch_up_needed.set(progress.total);

    let archive = cluster.ledger.reader.archive_status();
    metrics.archive_entries.set(archive.entries);
    metrics.archive_bytes.set(archive.bytes);
    let is_unavailable = archive.unavailable.is_some();
    metrics.archive_unavailable.set(is_unavailable.into());
    let damaged = u64::try_from(archive.damaged.len());
    metrics.archive_damaged.set(damaged.unwrap_or(u64::MAX));
    let fetched = &metrics.archive_fetched;
    fetched.inc_by(archive.fetched_bytes.saturating_sub(fetched.get()));

    let syncs = cluster.env.disk().syncs();
    metrics.set_totals(syncs.files.saturating_add(syncs.dirs), progress.refused);
}

/// Reloads the certificate files if they have changed. Only new connections use the new
/// certificates.
fn reload_certificates<E: Env>(cluster: &Cluster<E>) {
    let Some(tls) = &cluster.own.tls else {
        return;
    };

    match tls.refresh() {
        Reload::None => {}
        Reload::Renewed => tracing::info!("loaded new certificates"),
        Reload::Refused(error) => {
            tracing::error!(problem = %error, "the new certificates are invalid; the previous ones stay in use");
        }
    }

    let metrics = &cluster.metrics;
    let not_after = tls.own().map_or(0, |own| own.not_after());
    metrics
        .certificate_expires
        .set(u64::try_from(not_after).unwrap_or(0));
    let is_refused = tls.problem().is_some();
    metrics.certificate_refused.set(u64::from(is_refused));
}

async fn report_health<E: Env>(api: Arc<Api<E>>, reporter: tonic_health::server::HealthReporter) {
    use tonic_health::ServingStatus::{NotServing, Serving};
    let mut was_ready = None;
    while !*api.readiness.stopping.borrow() {
        api.update_alarms();
        let ready = api.readiness_alarms().is_empty();
        if was_ready != Some(ready) {
            let status = if ready { Serving } else { NotServing };
            for service in [
                // In the health protocol, the empty name stands for the whole server.
                "",
                "candor.access.v1.AccessService",
                "candor.access.v1.TokenService",
                "candor.cache.v1.CacheService",
                "candor.cache.v1.ResultService",
                "candor.audit.v1.AuditService",
                "candor.audit.v1.BackupService",
                "candor.cluster.v1.ClusterService",
                "candor.cluster.v1.KeyService",
                "candor.record.v1.ErasureService",
                "candor.record.v1.GatewayService",
                "candor.record.v1.IssueService",
                "candor.record.v1.ReadService",
                "candor.record.v1.RecordService",
                "candor.record.v1.SearchService",
                "candor.record.v1.TenantService",
            ] {
                reporter.set_service_status(service, status).await;
            }
            was_ready = Some(ready);
        }
        tokio::time::sleep(REFRESH_INTERVAL).await;
    }

    // A directory's server may have run for a single write.
    api.check_start();
}
