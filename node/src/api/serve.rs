//! The servers of a node: for clients, for its peers, and for machines that watch.

use std::sync::Arc;
use std::time::Duration;

use candor_proto::audit_v1::audit_service_server::AuditServiceServer;
use candor_proto::cache_v1::cache_service_server::CacheServiceServer;
use candor_proto::cluster_v1::cluster_service_server::ClusterServiceServer;
use candor_proto::gathered::Gathered;
use candor_proto::raft_v1::peer_service_server::PeerServiceServer;
use candor_proto::record_v1::record_service_server::RecordServiceServer;
use candor_proto::tls::{Door, News};
use futures::StreamExt as _;
use tokio::sync::watch;
use tonic::transport::Server;

use crate::api::cut::Cut;
pub use crate::api::cut::raised;
use crate::api::grpc::{Api, MESSAGE_LEN_MAX as CLIENT_MESSAGE_LEN_MAX, Service};
use crate::api::http;
use crate::api::incoming::incoming;
use crate::api::peer::PeerFace;
use crate::cluster::members::Cluster;
use crate::cluster::peers::{MESSAGE_LEN_MAX as PEER_MESSAGE_LEN_MAX, PeerApi, WINDOW};
use crate::commit::consensus::Leadership;
use crate::env::{Disk, Env, Task};

/// The gauges and the address books follow the node at this pace.
const OBSERVE_EVERY: Duration = Duration::from_millis(500);

/// The three sockets of a node.
pub struct Listeners<L> {
    /// For clients.
    pub client: L,
    /// For the other nodes.
    pub peer: L,
    /// For machines that watch.
    pub http: L,
}

/// Starts to answer on all three; ends when the node drains.
pub fn serve<E: Env>(api: &Arc<Api<E>>, listeners: Listeners<E::Listener>) -> Vec<Task> {
    let (env, stopping) = (&api.cluster.env, &api.readiness.stopping);
    let (health_reporter, health) = tonic_health::server::health_reporter();
    let reflection = tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(candor_proto::FILE_DESCRIPTOR_SET)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
        .build_v1();
    let limit = CLIENT_MESSAGE_LEN_MAX;
    let mut clients = Server::builder()
        .max_concurrent_streams(4_096)
        .http2_keepalive_interval(Some(Duration::from_secs(20)))
        .add_service(health)
        .add_service(
            CacheServiceServer::new(Service(Arc::clone(api)))
                .max_decoding_message_size(limit)
                .max_encoding_message_size(limit),
        )
        .add_service(
            RecordServiceServer::new(Service(Arc::clone(api)))
                .max_decoding_message_size(limit)
                .max_encoding_message_size(limit),
        )
        .add_service(
            AuditServiceServer::new(Service(Arc::clone(api))).max_encoding_message_size(limit),
        )
        .add_service(ClusterServiceServer::new(Service(Arc::clone(api))));
    match reflection {
        Ok(reflection) => clients = clients.add_service(reflection),
        Err(problem) => tracing::error!(%problem, "reflection is not available"),
    }
    let peer_service = PeerServiceServer::new(PeerApi::new(
        env.clone(),
        Arc::clone(&api.cluster.own.introductions),
        Arc::new(PeerFace(Arc::clone(api))),
        api.ledger.reader.clone(),
        stopping.clone(),
    ))
    .max_decoding_message_size(PEER_MESSAGE_LEN_MAX)
    .max_encoding_message_size(PEER_MESSAGE_LEN_MAX);
    let peer_server = Server::builder()
        .initial_stream_window_size(WINDOW)
        .initial_connection_window_size(2 * WINDOW)
        .add_service(peer_service);
    let client_stop = raised(stopping.clone());
    let peer_stop = raised(stopping.clone());
    let http_stop = raised(stopping.clone());
    let [client_cut, peer_cut, http_cut] = [(); 3].map(|()| Cut::after(stopping.clone()));
    let api_of_http = Arc::clone(api);
    let tls = || api.cluster.own.tls.clone();
    let from_clients = incoming(listeners.client, Door::Clients, tls(), &client_cut)
        .map(|stream| stream.map(Gathered::answers));
    let from_peers = incoming(listeners.peer, Door::Peers, tls(), &peer_cut);
    let from_http = incoming(listeners.http, Door::Http, tls(), &http_cut);
    vec![
        env.spawn("grpc", async move {
            let served = clients.serve_with_incoming_shutdown(from_clients, client_stop);
            log_end("client", client_cut.bound(served).await);
        }),
        env.spawn("peers", async move {
            let served = peer_server.serve_with_incoming_shutdown(from_peers, peer_stop);
            log_end("peer", peer_cut.bound(served).await);
        }),
        env.spawn("http", async move {
            let served = http::serve(from_http, api_of_http, http_stop);
            http_cut.bound(served).await;
        }),
        env.spawn("health", report_health(Arc::clone(api), health_reporter)),
    ]
}

fn log_end(what: &str, served: Result<(), tonic::transport::Error>) {
    if let Err(problem) = served {
        tracing::error!(%problem, "the {what} listener ended");
    }
}

/// Keeps gauges and the peers' addresses current.
pub async fn observe<E: Env>(cluster: Arc<Cluster<E>>, stopping: watch::Receiver<bool>) {
    let mut leadership = cluster.consensus.leadership();
    while !*stopping.borrow() {
        cluster.know_addresses();
        let leads = matches!(*leadership.borrow_and_update(), Leadership::Leader { .. });
        show(&cluster, leads);
        read_certificates_again(&cluster);
        tokio::select! {
            () = tokio::time::sleep(OBSERVE_EVERY) => {}
            _ = leadership.changed() => {}
        }
    }
}

fn show<E: Env>(cluster: &Cluster<E>, leads: bool) {
    let (metrics, applying) = (&cluster.metrics, *cluster.ledger.applying.borrow());
    metrics.entries.set(applying.size.0);
    metrics.sealed.set(applying.sealed.0);
    metrics.applied.set(applying.index);
    metrics.leading.set(u64::from(leads));
    let queued = u64::try_from(cluster.proposer.waiting());
    metrics.queued.set(queued.unwrap_or(u64::MAX));
    let kept = cluster.log.wal.kept_bytes();
    metrics.log_bytes.set(kept.unwrap_or_default());
    let progress = cluster.log.shelf.progress();
    metrics.catch_up_done.set(progress.done);
    metrics.catch_up_needed.set(progress.total);
    metrics.catch_up_total.set(progress.total);
    let syncs = cluster.env.disk().syncs();
    metrics.count_up_to(syncs.files.saturating_add(syncs.dirs), progress.refused);
}

/// A look at three small files: new ones count for the connections that begin after it.
fn read_certificates_again<E: Env>(cluster: &Cluster<E>) {
    let Some(tls) = &cluster.own.tls else {
        return;
    };
    match tls.refresh() {
        News::None => {}
        News::Renewed => tracing::info!("new certificates are in use"),
        News::Refused(problem) => {
            tracing::error!(%problem, "new certificates are refused: the former ones stay in use");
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
    let mut last = None;
    while !*api.readiness.stopping.borrow() {
        api.update_alarms();
        let ready = api.trouble().is_empty();
        if last != Some(ready) {
            let status = if ready { Serving } else { NotServing };
            for service in [
                "",
                "candor.cache.v1.CacheService",
                "candor.audit.v1.AuditService",
                "candor.cluster.v1.ClusterService",
                "candor.record.v1.RecordService",
            ] {
                reporter.set_service_status(service, status).await;
            }
            last = Some(ready);
        }
        tokio::time::sleep(OBSERVE_EVERY).await;
    }
}
