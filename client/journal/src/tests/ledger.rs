//! A real ledger of one node, in the test's own process.

use std::net::{TcpListener, UdpSocket};
use std::time::{Duration, Instant};

use candor_client::internal::report_backup;
use candor_client::operator::messages::InitializeRequest;
use candor_client::{Client, ClientBuilder, Error, GetOptions, Operator, Search, Source, WaitFor};
use candor_ledger::canonical::Value;
use candor_ledger::digest::sha3_256;
use candor_ledger::entry::{Body, ClusterId, Genesis, LogKeys, Member, Params, Subject};
use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::ids::{NodeId, Seq};
use candor_ledger::rules::RULES_NEWEST;
use candor_ledger::signature::SigningKeys;
use candor_node::api::principal::Right;
use candor_node::api::tokens::{Tokens, token_line};
use candor_node::cluster::keys::LOG_KEY_PATH;
use candor_node::config::Config;
use candor_node::env::real::RealEnv;
use candor_proto::internal::backup_state::BackupState;
use candor_storage::file::{create_private_directory, create_secret};
use tempfile::TempDir;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, block_in_place};

use super::TIMEOUT;

const TOKEN: &str = "test-token";

pub(super) struct Ledger {
    folder: TempDir,
    /// The client, peer and HTTP ports. As in `candor-local`, a UDP socket reserves each.
    ports: [UdpSocket; 3],
    policy: String,
    running: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

impl Ledger {
    pub(super) async fn new() -> Self {
        Self::with_rules(RULES_NEWEST).await
    }

    pub(super) async fn with_rules(rules: u32) -> Self {
        let keys =
            SigningKeys::generate("test.example/ledger", &mut |bytes| rand::fill(bytes)).unwrap();
        let folder = tempfile::tempdir().unwrap();
        let key_file = folder.path().join(LOG_KEY_PATH);
        create_private_directory(key_file.parent().unwrap()).unwrap();
        create_secret(&key_file, keys.to_secret_text().as_bytes()).unwrap();
        let mut ledger = Self {
            folder,
            ports: std::array::from_fn(|_| reserve_port()),
            policy: String::new(),
            running: None,
        };
        ledger.start();

        let operator = Operator::new(&ledger.uri(), Some(TOKEN), TIMEOUT).unwrap();
        let node = eventually(|| operator.identity()).await.node.unwrap();
        let genesis = Genesis {
            origin: keys.key_set().origin().to_owned(),
            cluster_id: ClusterId([7; 16]),
            keys: LogKeys::of(keys.key_set()),
            members: vec![Member {
                node: NodeId(1),
                cosigner: node.cosigner_key[..].try_into().unwrap(),
            }],
            rules,
            params: Params::DEFAULT,
            former: None,
        };
        let genesis = Value::Object(genesis.to_object()).to_bytes();
        let members = vec![node];
        let genesis_digest = operator
            .prepare_to_join(genesis, members.clone())
            .await
            .unwrap();
        operator
            .initialize(InitializeRequest {
                members,
                genesis_digest,
            })
            .await
            .unwrap();
        ledger.policy = eventually(|| operator.policy()).await;
        ledger.barrier().await;
        ledger
    }

    pub(super) fn start(&mut self) {
        let [client, peer, http] = self.ports.each_ref().map(|port| port.local_addr().unwrap());
        let config = format!(
            "[node]\nid = 1\nfolder = \"unused\"\n[keys]\ntokens = \"unused\"\n\
             [listen]\nclient = \"{client}\"\npeer = \"{peer}\"\nhttp = \"{http}\"\n"
        );
        let rights = [
            Right::Read,
            Right::Write,
            Right::Audit,
            Right::Operate,
            Right::Backup,
        ];
        let tokens = Tokens::parse(&token_line(TOKEN, "acme", "gateway", &rights)).unwrap();
        let config = Config::parse(&config).unwrap();
        let env = RealEnv::open(self.folder.path()).unwrap();
        let (stop, stopped) = oneshot::channel();
        let node =
            candor_node::node::run(env, config, tokens, async { stopped.await.unwrap_or(()) });
        self.running = Some((stop, tokio::spawn(async { node.await.unwrap() })));
    }

    pub(super) async fn stop(&mut self) {
        let (stop, node) = self.running.take().unwrap();
        drop(stop);
        node.await.unwrap();
    }

    pub(super) fn builder(&self) -> ClientBuilder {
        let builder = Client::builder().endpoint(self.uri()).policy(&self.policy);
        builder
            .tenant("acme")
            .token(TOKEN)
            .misbehaviour_dir(self.folder.path())
    }

    pub(super) fn client(&self) -> Client {
        self.builder().timeout(TIMEOUT).build().unwrap()
    }

    /// Returns a line with the kind and the roles of each record of a decision, oldest first.
    pub(super) async fn records(&self, decision: &str) -> Vec<String> {
        let client = self.barrier().await;
        let search = Search {
            decision: Some(decision.to_owned()),
            ..Search::default()
        };
        let entries = client.find_records(&search).await.unwrap().entries;
        let describe = |body: &Body| {
            let Body::RecordAdd(record) = body else {
                return None;
            };
            let roles = record
                .content
                .keys()
                .filter(|role| *role != "key")
                .map(String::as_str);
            let words: Vec<_> = std::iter::once(record.kind.as_str()).chain(roles).collect();
            Some(words.join(" "))
        };
        entries
            .iter()
            .rev()
            .filter_map(|item| describe(&item.entry.body))
            .collect()
    }

    /// Returns the fields of a decision's records, oldest first.
    pub(super) async fn fields(&self, decision: &str) -> Vec<serde_json::Value> {
        let search = Search {
            decision: Some(decision.to_owned()),
            ..Search::default()
        };
        let found = self.barrier().await.find_records(&search).await.unwrap();
        let bodies = found.entries.iter().rev().map(|item| &item.entry.body);
        let fields = |body: &Body| match body {
            Body::RecordAdd(add) => {
                Some(candor_records::value::json::from_canonical(&add.record).into())
            }
            _ => None,
        };
        bodies.filter_map(fields).collect()
    }

    /// Returns the number of read barriers in the ledger.
    pub(super) async fn barrier_count(&self) -> usize {
        let client = self.barrier().await;
        let size = client.checkpoint(None).await.unwrap().size();
        let barrier = Subject::Fingerprint(Fingerprint(sha3_256(b"candor.catch-up")));
        let mut count = 0;
        for seq in 0..size.0 {
            let read = client.entry(Seq(seq)).await;
            count += usize::from(read.is_ok_and(|read| read.entry.subject == barrier));
        }
        count
    }

    /// Tells the node that a continuous backup holds so many entries.
    pub(super) async fn report_backup(&self, entries: u64) {
        let source = Source::new(&self.uri(), Some(TOKEN), TIMEOUT).unwrap();
        let state = BackupState {
            entries: Some(entries),
            is_continuous: true,
            second_writer: None,
        };
        let report = report_backup(&source, candor_runtime::now(), None, None, &state);
        report.await.unwrap();
    }

    pub(super) async fn erase(&self, decision: &str, roles: &[&str]) {
        let roles: Vec<_> = roles.iter().map(ToString::to_string).collect();
        let client = self.client();
        let subject = Subject::Decision(decision.to_owned());
        client
            .erase_subject(&subject, &roles, "gdpr-17", "dpo")
            .await
            .unwrap();
    }

    /// Returns a client whose searches see all that is committed.
    async fn barrier(&self) -> Client {
        let client = self.client();
        let options = GetOptions {
            wait_for: Some(WaitFor::Sealed),
            ..GetOptions::default()
        };
        eventually(|| client.look_up(Fingerprint([0; 32]), None, options)).await;
        client
    }

    fn uri(&self) -> String {
        format!("http://{}", self.ports[0].local_addr().unwrap())
    }
}

impl Drop for Ledger {
    /// A node whose folder is deleted under it ends the whole process, with all its tests.
    fn drop(&mut self) {
        if let Some((stop, node)) = self.running.take() {
            drop(stop);
            let ended = block_in_place(|| Handle::current().block_on(node));
            assert!(ended.is_ok() || std::thread::panicking(), "{ended:?}");
        }
    }
}

async fn eventually<T, F: Future<Output = Result<T, Error>>>(attempt: impl Fn() -> F) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match attempt().await {
            Ok(value) => return value,
            Err(error) => assert!(Instant::now() < deadline, "{error}"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Picks a port below the ephemeral ones, which outgoing connections could take.
fn reserve_port() -> UdpSocket {
    loop {
        let address = ("127.0.0.1", rand::random_range(24_000..25_000));
        if let Ok(claim) = UdpSocket::bind(address)
            && TcpListener::bind(address).is_ok()
        {
            return claim;
        }
    }
}
