//! Runs three etcd processes and sends puts to them, with the same gRPC library that Candor uses.

use std::io::ErrorKind;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use tempfile::TempDir;
use tonic::Request;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Channel, Endpoint};
use tonic_prost::ProstCodec;

use crate::benchmarks::rounds::{Call, CallFuture};

const MEMBERS: usize = 3;
const PUT: &str = "/etcdserverpb.KV/Put";
const TXN: &str = "/etcdserverpb.KV/Txn";
const STATUS: &str = "/etcdserverpb.Maintenance/Status";
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// The number of the next key. Each put has a new one, as each of Candor's writes has.
static NEXT_KEY: AtomicU64 = AtomicU64::new(0);

/// An etcd cluster, killed on drop.
pub(super) struct Etcd {
    // Fields are dropped in this order, so no process writes to a directory that is being deleted.
    members: Vec<Member>,
    /// One per member, the leader's first.
    channels: Vec<Channel>,
    _folder: TempDir,
}

struct Member(Child);

impl Drop for Member {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The fields of `etcdserverpb.PutRequest` that the benchmark uses.
#[derive(Clone, PartialEq, prost::Message)]
struct PutRequest {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

/// An `etcdserverpb.TxnRequest` without conditions.
#[derive(Clone, PartialEq, prost::Message)]
struct TxnRequest {
    #[prost(message, repeated, tag = "2")]
    success: Vec<RequestOp>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct RequestOp {
    #[prost(message, tag = "2")]
    request_put: Option<PutRequest>,
}

/// The fields of `etcdserverpb.StatusResponse` that the benchmark uses.
#[derive(Clone, PartialEq, prost::Message)]
struct StatusResponse {
    #[prost(message, tag = "1")]
    header: Option<ResponseHeader>,
    #[prost(uint64, tag = "4")]
    leader: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct ResponseHeader {
    #[prost(uint64, tag = "2")]
    member_id: u64,
}

impl Etcd {
    /// Starts the cluster. Returns `None` if `program` does not exist.
    pub(super) async fn start(program: &Path) -> anyhow::Result<Option<Self>> {
        let folder = tempfile::tempdir()?;

        // Holding all sockets at once makes the ports distinct.
        let sockets: Vec<_> = (0..2 * MEMBERS)
            .map(|_| TcpListener::bind("127.0.0.1:0"))
            .collect::<Result<_, _>>()?;
        let urls: Vec<String> = sockets
            .iter()
            .map(|socket| Ok(format!("http://{}", socket.local_addr()?)))
            .collect::<anyhow::Result<_>>()?;
        drop(sockets);

        let (clients, peers) = urls.split_at(MEMBERS);
        let initial_cluster: Vec<String> = peers
            .iter()
            .enumerate()
            .map(|(index, url)| format!("e{index}={url}"))
            .collect();

        let mut members = Vec::new();
        for (index, (client, peer)) in clients.iter().zip(peers).enumerate() {
            let name = format!("e{index}");
            let started = Command::new(program)
                .args([
                    "--name",
                    &name,
                    "--initial-cluster",
                    &initial_cluster.join(","),
                ])
                .args([
                    "--listen-client-urls",
                    client,
                    "--advertise-client-urls",
                    client,
                ])
                .args([
                    "--listen-peer-urls",
                    peer,
                    "--initial-advertise-peer-urls",
                    peer,
                ])
                .arg("--data-dir")
                .arg(folder.path().join(&name))
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .spawn();
            match started {
                Err(error) if error.kind() == ErrorKind::NotFound => {
                    eprintln!("`{}` not found: measuring Candor only", program.display());
                    return Ok(None);
                }
                started => members.push(Member(started.context("cannot start etcd")?)),
            }
        }

        let connect = |url: &String| Ok(Endpoint::from_shared(url.clone())?.connect_lazy());
        let mut etcd = Self {
            members,
            channels: clients.iter().map(connect).collect::<anyhow::Result<_>>()?,
            _folder: folder,
        };

        let leader = etcd.leader().await?;
        etcd.channels.swap(0, leader);
        Ok(Some(etcd))
    }

    pub(super) fn pids(&self) -> Vec<u32> {
        self.members.iter().map(|member| member.0.id()).collect()
    }

    /// Returns calls of so many puts. They all go to the leader, which is faster than spreading them.
    pub(super) fn puts(&self, value: &[u8], size: usize) -> Arc<dyn Call> {
        let leader = self.channels.first().expect("invariant: there are members");
        Arc::new(Puts {
            channel: leader.clone(),
            value: value.to_vec(),
            size,
        })
    }

    /// Waits for a leader and returns its index.
    async fn leader(&self) -> anyhow::Result<usize> {
        let started_at = Instant::now();
        loop {
            for (index, channel) in self.channels.iter().enumerate() {
                let status =
                    tokio::time::timeout(WAIT_TIMEOUT, unary_call(channel, STATUS, ())).await;
                if let Ok(Ok(StatusResponse { header, leader })) = status
                    && header.is_some_and(|header| header.member_id == leader)
                {
                    return Ok(index);
                }
            }

            ensure!(
                started_at.elapsed() < WAIT_TIMEOUT,
                "timed out waiting for etcd to elect a leader"
            );
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
}

/// Puts one value under new keys. Several puts form a transaction.
struct Puts {
    channel: Channel,
    value: Vec<u8>,
    size: usize,
}

impl Call for Puts {
    fn size(&self) -> usize {
        self.size
    }

    fn call(&self, _worker: usize, _round: usize) -> CallFuture<'_> {
        let put = || PutRequest {
            key: format!("key-{}", NEXT_KEY.fetch_add(1, Ordering::Relaxed)).into_bytes(),
            value: self.value.clone(),
        };
        if self.size == 1 {
            return Box::pin(unary_call(&self.channel, PUT, put()));
        }

        let operation = |_| RequestOp {
            request_put: Some(put()),
        };
        let success = (0..self.size).map(operation).collect();
        Box::pin(unary_call(&self.channel, TXN, TxnRequest { success }))
    }
}

async fn unary_call<Q, A>(channel: &Channel, path: &'static str, request: Q) -> anyhow::Result<A>
where
    Q: prost::Message + 'static,
    A: prost::Message + Default + 'static,
{
    let mut client = tonic::client::Grpc::new(channel.clone());
    client.ready().await?;
    let path = PathAndQuery::from_static(path);
    let codec = ProstCodec::default();
    let reply = client.unary(Request::new(request), path, codec).await?;
    Ok(reply.into_inner())
}
