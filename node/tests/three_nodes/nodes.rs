//! The harness: three in-process nodes and helpers for calling them.

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::faults::{ClockOffset, FaultyEnv, FreeSpace, SyncLatency};
use candor_ledger::canonical::Value;
use candor_ledger::checkpoint::Checkpoint;
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::entry::{ClusterId, Entry, Genesis, LogKeys, Member, Op, Params};
use candor_ledger::fingerprint::{ExactFields, FingerprintFields};
use candor_ledger::ids::NodeId;
use candor_ledger::note::Note;
use candor_ledger::rules::RULES_V1;
use candor_ledger::signature::{KeySet, SigningKeys};
use candor_ledger::time::Micros;
use candor_node::api::principal::Right;
use candor_node::api::tokens::{Tokens, token_line};
use candor_node::config::Config;
use candor_proto::audit_v1::audit_service_client::AuditServiceClient;
use candor_proto::cache_v1::cache_service_client::CacheServiceClient;
use candor_proto::cache_v1::{self as wire, GetItem, GetRequest, SetItem, SetRequest, set_item};
use candor_proto::cluster_v1::cluster_service_client::ClusterServiceClient;
use candor_proto::cluster_v1::{
    GetIdentityRequest, GetIdentityResponse, GetStatusRequest, GetStatusResponse,
    InitializeRequest, Node, PrepareGenesisRequest, SettleRequest,
};
use candor_proto::{AlarmCode, header};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tonic::transport::Channel;
use tonic::{Request, Status};
use tonic_types::StatusExt as _;
use tracing::instrument::WithSubscriber as _;

const TOKEN: &str = "test-token";
/// A token of the same tenant that has only the right `append`.
const APPEND_TOKEN: &str = "append-token";
/// A token that expires at the start of the year 2200.
pub(crate) const EXPIRING_TOKEN: &str = "expiring-token";

#[derive(Clone, Default)]
pub(crate) struct Log(Arc<Mutex<Vec<u8>>>);

impl Log {
    pub(crate) fn text(&self) -> String {
        String::from_utf8(self.0.lock().unwrap().clone()).unwrap()
    }
}

impl std::io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

pub(crate) struct TestNode {
    config: Config,
    pub(crate) folder: PathBuf,
    offset: ClockOffset,
    pub(crate) free: FreeSpace,
    pub(crate) syncs: SyncLatency,
    /// The node's log output during startup and shutdown.
    pub(crate) log: Log,
    running: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

impl TestNode {
    pub(crate) fn new(id: u64, dir: &Path, log_key: &str, offset: &ClockOffset) -> Self {
        let folder = dir.join(format!("node-{id}"));
        let keys = folder.join("keys");
        std::fs::create_dir_all(&keys).unwrap();
        write_secret(&keys.join("log.key"), log_key);
        let client = free_port();
        let peer = free_port();
        let http = free_port();
        let text = format!(
            "[node]\nid = {id}\nfolder = \"x\"\n[listen]\nclient = \"127.0.0.1:{client}\"\n\
             peer = \"127.0.0.1:{peer}\"\nhttp = \"127.0.0.1:{http}\"\n[keys]\ntokens = \"x\"\n\
             [access]\ntrail = false\n\
             [raft]\nheartbeat_ms = 200\nelection_min_ms = 1000\nelection_max_ms = 2000\n"
        );
        Self {
            config: Config::parse(&text).unwrap(),
            folder,
            offset: offset.clone(),
            free: FreeSpace::default(),
            syncs: SyncLatency::default(),
            log: Log::default(),
            running: None,
        }
    }

    pub(crate) fn start(&mut self) {
        let (stop, stopped) = oneshot::channel();
        let config = self.config.clone();
        let folder = self.folder.clone();
        let offset = self.offset.clone();
        let free = self.free.clone();
        let syncs = self.syncs.clone();
        let log = self.log.clone();
        let log = tracing_subscriber::fmt().with_writer(move || log.clone());
        let running = async move {
            let env = FaultyEnv::open(&folder, &offset, &free, &syncs).unwrap();
            let rights = [
                Right::Read,
                Right::Write,
                Right::Audit,
                Right::AuditAll,
                Right::Operate,
            ];
            let expiring = token_line(EXPIRING_TOKEN, "acme", "visitor", &[Right::Append]);
            let lines = [
                expiring.replace('\n', " until=2200-01-01\n"),
                token_line(TOKEN, "acme", "service-a", &rights),
                token_line(APPEND_TOKEN, "acme", "gateway", &[Right::Append]),
            ];
            let tokens = Tokens::parse(&lines.join("\n")).unwrap();
            let stop = async {
                let _ = stopped.await;
            };
            candor_node::node::run(env, config, tokens, stop)
                .await
                .unwrap();
        };
        let running = tokio::spawn(running.with_subscriber(log.finish()));
        self.running = Some((stop, running));
    }

    /// Restarts the node with the smallest allowed `raft.purge_bytes`.
    pub(crate) async fn purge_early(&mut self) {
        self.stop().await;
        self.config.raft.purge_bytes = 1 << 16;
        self.start();
    }

    /// Restarts the node so that it seals once a minute, unless a call is waiting.
    pub(crate) async fn seal_on_demand(&mut self) {
        self.stop().await;
        self.config.sealing.interval_ms = 3_600_000;
        self.config.sealing.awaited_ms = Some(40);
        self.start();
    }

    /// Restarts the node with an election timeout of more than a minute.
    pub(crate) async fn lengthen_election_timeout(&mut self) {
        self.stop().await;
        self.config.raft.election_min_ms = 30_000;
        self.config.raft.election_max_ms = 60_000;
        self.start();
    }

    pub(crate) async fn stop(&mut self) {
        let (stop, running) = self.running.take().unwrap();
        stop.send(()).unwrap();
        running.await.unwrap();
    }

    pub(crate) fn channel(&self) -> Channel {
        let url = format!("http://{}", self.config.listen.client);
        Channel::from_shared(url).unwrap().connect_lazy()
    }

    pub(crate) fn cluster(&self) -> ClusterServiceClient<Channel> {
        ClusterServiceClient::new(self.channel())
    }

    pub(crate) async fn status(&self) -> GetStatusResponse {
        let status = self
            .cluster()
            .get_status(authorized(GetStatusRequest {}))
            .await;
        status.unwrap().into_inner()
    }

    pub(crate) async fn identity(&self) -> GetIdentityResponse {
        let mut client = self.cluster();
        let identity = client.get_identity(authorized(GetIdentityRequest {})).await;
        identity.unwrap().into_inner()
    }

    pub(crate) fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// Returns the complete HTTP response to a GET.
    pub(crate) async fn page(&self, path: &str) -> String {
        use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
        let address = self.config.listen.http;
        let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nhost: node\r\nconnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        response
    }

    pub(crate) fn audit(&self) -> AuditServiceClient<Channel> {
        AuditServiceClient::new(self.channel())
    }

    pub(crate) fn cache(&self) -> CacheServiceClient<Channel> {
        CacheServiceClient::new(self.channel()).max_decoding_message_size(16 << 20)
    }
}

/// A running node would keep writing to a directory that the test is about to delete.
impl Drop for TestNode {
    fn drop(&mut self) {
        assert!(
            !self.is_running() || std::thread::panicking(),
            "the test must stop its nodes"
        );
    }
}

/// Returns the stable error code of a status.
pub(crate) fn error_code(status: &Status) -> String {
    let details = status.get_error_details();
    details
        .error_info()
        .map_or_else(String::new, |info| info.reason.clone())
}

pub(crate) fn set_request(number: usize) -> SetRequest {
    SetRequest {
        item: Some(set_item(number, b"output")),
        ..SetRequest::default()
    }
}

/// Returns the error code of a rejected set, and whether the error has a retry delay.
pub(crate) async fn set_error(node: &TestNode, number: usize) -> (String, bool) {
    for _ in 0..600 {
        let request = SetRequest {
            item: Some(set_item(number, b"output")),
            ..SetRequest::default()
        };
        let status = node.cache().set(authorized(request)).await.unwrap_err();
        let details = status.get_error_details();
        let reason = details.error_info().cloned().unwrap().reason;

        // Leadership rotates through the nodes once, which can also interrupt a forwarded call.
        if !["NO_LEADER", "NOT_LEADER", "OUTCOME_UNKNOWN"].contains(&reason.as_str()) {
            return (reason, details.retry_info().is_some());
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    panic!("no leader rejected the set");
}

/// Returns the number of entries on the node that has the most.
pub(crate) async fn largest_ledger_size(nodes: &[TestNode]) -> u64 {
    let mut size = 0;
    for node in nodes {
        size = size.max(node.status().await.ledger_size);
    }
    size
}

pub(crate) fn assert_same_ledger_files(nodes: &[TestNode]) {
    let folders: Vec<_> = nodes
        .iter()
        .map(|node| files(&node.folder.join("ledger")))
        .collect();
    assert_eq!(folders[0], folders[1]);
    assert_eq!(folders[1], folders[2]);
}

pub(crate) async fn stored(node: &TestNode) -> u64 {
    node.status().await.last_log_index
}

/// Waits until a freshly started node responds, which it does after opening its ledger.
pub(crate) async fn wait_until_up(node: &TestNode) {
    let request_status = || async {
        node.cluster()
            .get_status(authorized(GetStatusRequest {}))
            .await
    };
    retried(request_status).await;
}

pub(crate) async fn until(node: &TestNode, condition: impl Fn(&GetStatusResponse) -> bool) {
    for _ in 0..600 {
        if condition(&node.status().await) {
            return;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!(
        "the condition was never met: {:?}",
        node.status().await.trouble
    );
}

/// Waits for an alarm with this code, and checks that its message contains `text`.
pub(crate) async fn wait_for_alarm(node: &TestNode, code: AlarmCode, text: &str) {
    for _ in 0..600 {
        let request = authorized(GetStatusRequest {});
        let response = node.cluster().get_status(request).await.unwrap();
        let codes = response.metadata().get(header::ALARM_CODES).unwrap();
        let codes: Vec<_> = codes.to_str().unwrap().split_terminator(',').collect();
        let messages = &response.get_ref().trouble;
        assert_eq!(codes.len(), messages.len());

        if let Some(index) = codes.iter().position(|name| *name == code.as_str()) {
            assert!(messages[index].contains(text), "{codes:?}: {messages:?}");
            return;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("{code:?} was never raised");
}

/// Size and time of every seal.
pub(crate) fn seals_of(node: &TestNode) -> Vec<(u64, Micros)> {
    let entries = ledger_entries(&files(&node.folder.join("ledger")));
    let entries = entries.iter().map(|line| Entry::parse(line).unwrap());
    entries
        .filter(|entry| entry.op() == Op::LedgerSeal)
        .map(|entry| (entry.seq.0 + 1, entry.time))
        .collect()
}

/// Returns the size and time of every checkpoint on disk.
pub(crate) fn stored_checkpoints(node: &TestNode) -> Vec<(u64, Micros)> {
    let notes = files(&node.folder.join("ledger/checkpoints"));
    let parsed = notes.iter().map(|(_, bytes)| {
        let signed = Note::parse(bytes).unwrap();
        Checkpoint::parse(&signed.text).unwrap()
    });
    parsed.map(|kept| (kept.size.0, kept.sealed)).collect()
}

/// Returns the seals that pruning should keep: all recent ones, and the last of each minute among
/// older ones.
pub(crate) fn expected_checkpoints(seals: &[(u64, Micros)]) -> Vec<(u64, Micros)> {
    let newest = seals.last().unwrap().1;
    let minute = |time: Micros| time.0 / 60_000_000;
    let stays = |at: &usize| {
        let young = seals[*at]
            .1
            .plus_millis(Params::DEFAULT.thin_minute_after_ms)
            >= newest;
        let next = seals.get(at + 1);
        young || next.is_none_or(|next| minute(next.1) != minute(seals[*at].1))
    };
    let stays = (0..seals.len()).filter(stays);
    stays.map(|at| seals[at]).collect()
}

pub(crate) async fn put(node: &TestNode, number: usize) {
    let request = SetRequest {
        item: Some(set_item(number, b"output")),
        ..SetRequest::default()
    };
    set(node, &request).await;
}

pub(crate) async fn start_cluster(dir: &Path, offset: &ClockOffset) -> Vec<TestNode> {
    start_cluster_with(dir, offset, Params::DEFAULT).await
}

pub(crate) async fn start_cluster_with(
    dir: &Path,
    offset: &ClockOffset,
    params: Params,
) -> Vec<TestNode> {
    start_cluster_with_rules(RULES_V1, dir, offset, params).await
}

pub(crate) async fn start_cluster_with_rules(
    rules: u32,
    dir: &Path,
    offset: &ClockOffset,
    params: Params,
) -> Vec<TestNode> {
    let keys = SigningKeys::generate("test.example/ledger", &mut fill).unwrap();
    let mut nodes: Vec<TestNode> = (1..=3)
        .map(|id| TestNode::new(id, dir, &keys.to_secret_text(), offset))
        .collect();
    for node in &mut nodes {
        node.start();
    }
    initialize(&nodes, keys.key_set(), rules, params).await;
    nodes
}

pub(crate) fn ledger_entries(files: &[(String, Vec<u8>)]) -> Vec<Vec<u8>> {
    files
        .iter()
        .filter(|(name, _)| {
            name.starts_with("entries/")
                && Path::new(name)
                    .extension()
                    .is_some_and(|extension| extension == "jsonl")
        })
        .flat_map(|(_, bytes)| bytes.split(|byte| *byte == b'\n').map(<[u8]>::to_vec))
        .filter(|line| !line.is_empty())
        .collect()
}

pub(crate) async fn set(node: &TestNode, request: &SetRequest) -> wire::SetResponse {
    retried(|| {
        let mut client = node.cache();
        let request = request.clone();
        async move { client.set(authorized(request)).await }
    })
    .await
}

pub(crate) async fn get_retried(node: &TestNode, fingerprint: &str) -> wire::GetResponse {
    retried(|| {
        let mut client = node.cache();
        let request = get(fingerprint);
        async move { client.get(authorized(request)).await }
    })
    .await
}

async fn initialize(nodes: &[TestNode], keys: &KeySet, rules: u32, params: Params) {
    let mut members = Vec::new();
    for node in nodes {
        let identity = retried(|| {
            let mut client = node.cluster();
            async move { client.get_identity(authorized(GetIdentityRequest {})).await }
        })
        .await;
        assert!(identity.has_log_keys);
        members.push(identity.node.unwrap());
    }

    let genesis = Genesis {
        origin: keys.origin().to_owned(),
        cluster_id: ClusterId([7; 16]),
        keys: LogKeys::of(keys),
        members: members.iter().map(member).collect(),
        rules,
        params,
        former: None,
    };
    let genesis = Value::Object(genesis.to_object()).to_bytes();
    let mut genesis_digest = String::new();
    for node in nodes {
        let request = PrepareGenesisRequest {
            genesis: genesis.clone().into(),
            members: members.clone(),
        };
        genesis_digest = node
            .cluster()
            .prepare_genesis(authorized(request))
            .await
            .unwrap()
            .into_inner()
            .genesis_digest;
    }

    let request = InitializeRequest {
        members,
        genesis_digest,
    };
    nodes[0]
        .cluster()
        .initialize(authorized(request))
        .await
        .unwrap();
}

fn member(node: &Node) -> Member {
    Member {
        node: NodeId(node.node_id),
        cosigner: node.cosigner_key[..].try_into().unwrap(),
    }
}

pub(crate) async fn leader_of(nodes: &[TestNode]) -> usize {
    loop {
        for node in nodes {
            let status = node
                .cluster()
                .get_status(authorized(GetStatusRequest {}))
                .await;
            if let Ok(Some(leader)) = status.map(|status| status.into_inner().leader_id) {
                return usize::try_from(leader).unwrap() - 1;
            }
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

pub(crate) async fn settle(nodes: &[TestNode], tries: usize) {
    for _ in 0..tries {
        // Long enough for the marker lane to have nothing left to do.
        tokio::time::sleep(Duration::from_secs(1)).await;
        let leader = leader_of(nodes).await;
        if let Ok(response) = nodes[leader]
            .cluster()
            .settle(authorized(SettleRequest {}))
            .await
        {
            let settled = response.into_inner().nodes;
            let first = settled[0].clone();
            let same = |node: &candor_proto::cluster_v1::SettledNode| {
                node.trouble.is_empty()
                    && node.applied_index == first.applied_index
                    && node.head == first.head
            };
            if settled.len() == 3 && settled.iter().all(same) {
                return;
            }
        }
    }
    panic!("the nodes did not settle");
}

/// Retries a call for 30 seconds, because elections and starts are slow on a loaded machine.
pub(crate) async fn retried<T, F: Future<Output = Result<tonic::Response<T>, Status>>>(
    call: impl Fn() -> F,
) -> T {
    let mut last = None;
    for _ in 0..120 {
        match call().await {
            Ok(response) => return response.into_inner(),
            Err(status) => last = Some(status),
        }
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
    panic!("no response: {last:?}");
}

pub(crate) fn authorized<M>(message: M) -> Request<M> {
    with_token(TOKEN, message)
}

pub(crate) fn append_only<M>(message: M) -> Request<M> {
    with_token(APPEND_TOKEN, message)
}

pub(crate) fn with_token<M>(token: &str, message: M) -> Request<M> {
    let mut request = Request::new(message);
    request.set_timeout(Duration::from_secs(20));
    request
        .metadata_mut()
        .insert("authorization", format!("Bearer {token}").parse().unwrap());
    request
}

pub(crate) fn set_item(number: usize, output: &[u8]) -> SetItem {
    let fields = ExactFields {
        model_name: "model".to_owned(),
        model_version: "v1".to_owned(),
        prompt_hash: TaggedDigest::sha3(sha3_256(number.to_string().as_bytes())).to_string(),
        temperature: "0".to_owned(),
        top_p: "1".to_owned(),
        system_prompt_hash: String::new(),
        hardware_class: "cpu".to_owned(),
        parameters: "{}".to_owned(),
    };
    let fingerprint = FingerprintFields::Exact(fields.clone()).fingerprint();
    SetItem {
        request_id: new_request_id(),
        fingerprint: fingerprint.to_string(),
        output: output.to_vec().into(),
        output_hash: TaggedDigest::sha3(sha3_256(output)).to_string(),
        media_type: "text/plain".to_owned(),
        ttl_ms: 3_600_000,
        told: None,
        semantic_match: None,
        fields: Some(set_item::Fields::Exact(wire::ExactFields {
            model_name: fields.model_name,
            model_version: fields.model_version,
            prompt_hash: fields.prompt_hash,
            temperature: fields.temperature,
            top_p: fields.top_p,
            system_prompt_hash: fields.system_prompt_hash,
            hardware_class: fields.hardware_class,
            parameters: fields.parameters,
        })),
    }
}

pub(crate) fn get(fingerprint: &str) -> GetRequest {
    let item = GetItem {
        request_id: new_request_id(),
        fingerprint: fingerprint.to_owned(),
        semantic_match: None,
    };
    GetRequest {
        item: Some(item),
        ..GetRequest::default()
    }
}

pub(crate) fn new_request_id() -> String {
    uuid::Uuid::now_v7().to_string()
}

pub(crate) fn files(folder: &Path) -> Vec<(String, Vec<u8>)> {
    let mut contents = Vec::new();
    let mut folders = vec![folder.to_owned()];
    while let Some(next) = folders.pop() {
        for entry in std::fs::read_dir(&next).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                folders.push(path);
            } else {
                let name = path.strip_prefix(folder).unwrap().display().to_string();
                contents.push((name, std::fs::read(&path).unwrap()));
            }
        }
    }
    contents.sort();
    contents
}

/// Returns a free port below the ephemeral range that starts at 32,768. An ephemeral port could be
/// taken by one of the nodes' own outgoing connections.
fn free_port() -> u16 {
    static TAKEN: AtomicU16 = AtomicU16::new(0);
    // Concurrent runs have neighbouring process IDs, and each uses up to 200 ports.
    let first = 25_000 + 200 * u16::try_from(std::process::id() % 31).unwrap();
    loop {
        let port = first + TAKEN.fetch_add(1, Ordering::Relaxed);
        if TcpListener::bind(("127.0.0.1", port)).is_ok() {
            return port;
        }
    }
}

pub(crate) fn fill(bytes: &mut [u8]) {
    use rand::TryRng as _;
    rand::rngs::SysRng.try_fill_bytes(bytes).unwrap();
}

pub(crate) fn write_secret(path: &Path, text: &str) {
    use std::io::Write as _;
    use std::os::unix::fs::OpenOptionsExt as _;
    let mut file = std::fs::OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)
        .unwrap();
    file.write_all(text.as_bytes()).unwrap();
}
