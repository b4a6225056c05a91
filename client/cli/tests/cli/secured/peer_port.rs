//! Every peer RPC with every kind of credential.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use candor_ledger::digest::sha3_256;
use candor_proto::raft_v1::{
    CallRequest, ClockRequest, HandshakeRequest, HandshakeResponse, Hello,
};
use candor_proto::tls::{Tls, TlsFiles};
use hyper_util::rt::TokioIo;
use prost::Message;
use tokio::net::TcpStream;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};
use tonic_prost::ProstCodec;

use super::{Cluster, start_cluster};

const SERVICE: &str = include_str!("../../../../../proto/candor/raft/v1/peer.proto");

/// A connection to the peer port of node 1.
struct Caller(Channel);

impl Caller {
    /// `files` is the path of a certificate and its key, without extension.
    fn new(cluster: &Cluster, files: Option<&str>) -> Self {
        let file =
            |extension| files.map(|stem| cluster.folder().join(format!("{stem}.{extension}")));
        let files = TlsFiles::new(
            cluster.folder().join("certs/ca.crt"),
            file("crt"),
            file("key"),
        );
        let tls = Arc::new(Tls::client(files.unwrap()).unwrap());
        let host = cluster.host(1);
        let port = cluster.port + 1;
        let endpoint = Endpoint::from_shared(format!("http://{host}:{port}")).unwrap();
        Self(
            endpoint.connect_with_connector_lazy(tower::service_fn(move |_| {
                let tls = Arc::clone(&tls);
                let host = host.clone();
                async move {
                    let stream = TcpStream::connect((host.as_str(), port)).await?;
                    tls.connect(&host, stream).await.map(TokioIo::new)
                }
            })),
        )
    }

    async fn call<M, R>(&self, rpc: &str, message: M) -> Result<R, Status>
    where
        M: Message + 'static,
        R: Message + Default + 'static,
    {
        let mut client = tonic::client::Grpc::new(self.0.clone());
        client
            .ready()
            .await
            .map_err(|error| Status::unavailable(error.to_string()))?;
        let mut request = Request::new(message);
        request.set_timeout(Duration::from_secs(30));
        let path = format!("/candor.raft.v1.PeerService/{rpc}")
            .parse()
            .unwrap();
        let reply = client
            .unary(request, path, ProstCodec::<M, R>::default())
            .await;
        reply.map(tonic::Response::into_inner)
    }

    async fn handshake(&self, hello: Hello) -> Result<Bytes, Status> {
        let request = HandshakeRequest {
            hello: Some(hello),
            to: 1,
        };
        let reply: HandshakeResponse = self.call("Handshake", request).await?;
        Ok(reply.session)
    }

    /// Returns whether the node accepts the caller. The requests are empty, so "invalid argument"
    /// also counts.
    async fn is_served(&self, rpc: &str, session: Bytes) -> bool {
        let reply: Result<(), Status> = match rpc {
            "Call" | "Talk" => {
                let request = CallRequest {
                    session,
                    from: 2,
                    ..CallRequest::default()
                };
                self.call(rpc, request).await
            }
            // The session is the first field of every request.
            _ => self.call(rpc, ClockRequest { session }).await,
        };
        reply.map_or_else(|status| status.code() == Code::InvalidArgument, |()| true)
    }
}

/// Builds the handshake message of the node in `folder`, claiming the ID `node_id`.
fn hello(cluster: &Cluster, folder: u64, node_id: u64) -> Hello {
    let read = |name| fs::read(cluster.folder().join(format!("node-{folder}/{name}"))).unwrap();
    let identity: serde_json::Value = serde_json::from_slice(&read("identity.json")).unwrap();
    let bytes =
        |text: &serde_json::Value| Bytes::from(hex::decode(text.as_str().unwrap()).unwrap());
    Hello {
        protocol: 1,
        cluster_id: identity["cluster_id"].as_str().unwrap().to_owned(),
        genesis_digest: sha3_256(&read("genesis.json")).to_vec().into(),
        node_id,
        incarnation: bytes(&identity["incarnation"]),
        last_log: None,
        boot_ids: identity["boot_ids"]
            .as_array()
            .unwrap()
            .iter()
            .map(bytes)
            .collect(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_peer_port_rejects_every_request_from_a_non_member() {
    let cluster = start_cluster(2, 3);
    cluster.run("cluster --config client.toml transfer 1");
    cluster.run("cluster --config client.toml remove 3");
    cluster.run(&format!("ops certs issue {}", cluster.host(9)));

    // One CA for nodes and clients, and a client whose name is a member's host.
    cluster.run("ops certs client app");
    cluster.run(&format!("ops certs client {}", cluster.host(2)));
    cluster.run(&format!(
        "ops certs init --folder theirs {}",
        cluster.host(2)
    ));
    let node = |host| Some(format!("certs/{}/node", cluster.host(host)));

    let rpcs = SERVICE
        .lines()
        .filter_map(|line| line.trim().strip_prefix("rpc ")?.split_once('('));
    let rpcs: Vec<&str> = rpcs
        .map(|(name, _)| name)
        .filter(|name| *name != "Handshake")
        .collect();
    assert!(rpcs.len() >= 10, "{rpcs:?}");

    let member = Caller::new(&cluster, node(2).as_deref());
    let session = member.handshake(hello(&cluster, 2, 2)).await.unwrap();
    for rpc in &rpcs {
        assert!(member.is_served(rpc, session.clone()).await, "{rpc}");
    }

    for (credential, files) in [
        ("no certificate", None),
        ("a client certificate", Some("certs/app/client".to_owned())),
        (
            "a client named as a member",
            Some(format!("certs/{}/client", cluster.host(2))),
        ),
        ("a node certificate of no member", node(9)),
        ("a removed member's certificate", node(3)),
        ("another member's certificate", node(1)),
        (
            "a certificate of another CA",
            Some(format!("theirs/{}/node", cluster.host(2))),
        ),
    ] {
        let caller = Caller::new(&cluster, files.as_deref());
        for (folder, number) in [(2, 2), (3, 3), (3, 99)] {
            let opened = caller.handshake(hello(&cluster, folder, number)).await;
            assert!(
                opened.is_err(),
                "{credential} got a session as node {number}"
            );
        }

        for rpc in &rpcs {
            for session in [Bytes::new(), session.clone()] {
                assert!(!caller.is_served(rpc, session).await, "{credential}: {rpc}");
            }
        }
    }

    let logs = cluster.logs();
    for refusal in [
        "`app` is a client certificate",
        "node 99 is not a known member",
        "node 3 was removed",
        "but node 2 is at",
        "no certificate was presented",
        "not signed by a trusted CA",
    ] {
        assert!(logs.contains(refusal), "{refusal}: {logs}");
    }
}
