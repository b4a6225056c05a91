//! Whichever way a record comes in, search, erasure and proof find it under each of its persons.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use candor_client::{ChangeOptions, Client, NewRecord};
use candor_ledger::entry::Subject;
use candor_local::{Cluster, WAIT_TIMEOUT};
use candor_proto::record_v1::record_service_client::RecordServiceClient;
use candor_proto::record_v1::{BatchAddRequest, RecordItem};
use candor_test_support::sample::request_id;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use super::completeness::{cluster, start_anchor};
use super::{assert_contains, run};
use crate::common::{KillOnDrop, candor, free_ports, log, output_text};

const SEED: u64 = 54;

/// Each row is one person.
const SPELLINGS: [[&str; 3]; 4] = [
    [
        "ann@example.com",
        "Ann@Example.COM",
        " ann@example.com\u{a0}",
    ],
    [
        "Zo\u{eb} M\u{fc}ller",
        "Zoe\u{308} Mu\u{308}ller",
        "\u{feff}Zo\u{eb} M\u{fc}ller",
    ],
    ["58213", " 58213", "58213\t"],
    ["a%20b/c", " a%20b/c", "a%20b/c "],
];

#[derive(Clone, Copy, Debug)]
enum Way {
    Sdk,
    Add,
    Import,
    Ingestion,
    Grpc,
}

struct Tenant<'c> {
    cluster: &'c Cluster,
    config: &'static str,
    random: StdRng,
    records: u16,
    /// The subjects of each person's records.
    expected: BTreeMap<usize, BTreeSet<String>>,
}

#[tokio::test(flavor = "multi_thread")]
async fn search_erasure_and_proof_agree_on_every_record_that_is_accepted() {
    let (cluster, port) = cluster(4).await;
    let root = cluster.root();
    let _anchor = start_anchor(root, port);
    let mut tenant = Tenant {
        cluster: &cluster,
        config: "client.toml",
        random: StdRng::seed_from_u64(SEED),
        records: 0,
        expected: BTreeMap::new(),
    };
    tenant.round().await;
    tenant.config = "keyed.toml";
    tenant.round().await;
    run(
        root,
        "ops keys tenant auditor --out first.key --config keyed.toml",
    );
    run(root, "ops keys tenant rotate --config keyed.toml");
    tenant.round().await;

    // An auditor needs every key, from one file or several.
    run(
        root,
        "ops keys tenant auditor --out both.key --config keyed.toml",
    );
    let person = SPELLINGS[0][0];
    tenant.json(&[
        "record",
        "find",
        "--person",
        person,
        "--evidence",
        "proof.json",
    ]);

    let replay = format!("grpc://{}", cluster.client_address(1));
    let verify = |keys: &[&str]| {
        let mut command = candor(root);
        command.args(["verify", "proof.json", "--trust", "policy"]);
        command.args(["--person", person, "--replay", &replay]);
        command.args(["--token-file", "anchor.token"]);
        let keys = keys.iter().flat_map(|key| ["--tenant-key", key]);
        let output = command.args(keys).output().unwrap();
        (output.status.code(), output_text(&output))
    };
    let ids = tenant.client().key_ring().unwrap().ids();
    let (status, text) = verify(&["first.key"]);
    assert_eq!(status, Some(4), "{text}");
    assert_contains(&text, &[&format!("registered key {}", ids[1])]);

    let (status, text) = verify(&["first.key", "both.key"]);
    assert_eq!(status, Some(0), "{text}");
    assert_contains(&text, &[&ids.join(", "), "name no key: 0"]);
}

impl Tenant<'_> {
    async fn round(&mut self) {
        for way in [Way::Ingestion, Way::Sdk, Way::Add, Way::Import, Way::Grpc] {
            let first = self.random.random_range(0..4);
            let count = self.random.random_range(1..=3);
            let persons = (first..first + count)
                .map(|at| at % SPELLINGS.len())
                .collect::<Vec<_>>();
            let typed = persons
                .iter()
                .map(|at| self.spelling(*at))
                .collect::<Vec<_>>();
            let id = self.next_id();
            self.add(way, &id, &typed).await;
            for person in persons {
                let subjects = self.expected.entry(person).or_default();
                subjects.insert(format!("decision:{id}"));
            }
        }

        // No search could be sure to find this one, so it must not get in.
        let clear = json!({"model": "m", "person": SPELLINGS[0][1]});
        let id = self.next_id();
        assert!(!self.add_by_grpc(&id, &clear).await);

        // Searches see only what is sealed.
        self.json(&["record", "add", "barrier", "--field=model=m"]);

        for (person, expected) in self.expected.clone() {
            let typed = self.spelling(person);
            let find = ["record", "find", "--person", typed];
            let found = subjects(&self.json(&find)["entries"]);
            assert_eq!(found, expected, "the search for {typed:?}");
            let proved = self.json(&[&find[..], &["--evidence", "proof.json"]].concat());
            assert_eq!(
                subjects(&proved["entries"]),
                expected,
                "the proof for {typed:?}"
            );

            let erase = [
                "erase",
                "--person",
                typed,
                "--reason",
                "r",
                "--approver",
                "dpo",
            ];
            let mut remaining = self.json(&erase)["remaining"].take();
            let reached = remaining.as_array_mut().unwrap();
            reached.retain(|item| item["reason"] == "permanent");
            assert_eq!(subjects(&remaining), expected, "the erasure of {typed:?}");
        }
    }

    async fn add(&self, way: Way, id: &str, persons: &[&str]) {
        let line = json!({"decisionId": id, "model": "m", "person": persons, "note": "private"});
        match way {
            Way::Sdk => {
                let subject = Subject::Decision(id.to_owned());
                let fields = json!({"model": "m", "person": persons}).to_string();
                let record = NewRecord::new(subject, "decision", "candor.decision/1", &fields);
                let record = record.unwrap().with("prompt", "text/plain", "private");
                let client = self.client();
                client
                    .add_record(record, ChangeOptions::default())
                    .await
                    .unwrap();
            }
            Way::Add => {
                let fields = persons
                    .iter()
                    .map(|person| format!("--field=person={person}"))
                    .collect::<Vec<_>>();
                let mut words = vec![
                    "record",
                    "add",
                    id,
                    "--field=model=m",
                    "--field=note=private",
                ];
                words.extend(fields.iter().map(String::as_str));
                self.json(&words);
            }
            Way::Import => {
                fs::write(self.root().join("rows.jsonl"), format!("{line}\n")).unwrap();
                self.json(&["record", "import", "rows.jsonl"]);
            }
            Way::Ingestion => self.ingest(id, &line.to_string()),
            Way::Grpc => {
                let client = self.client();
                client.register().await.unwrap();
                let all = persons
                    .iter()
                    .map(|person| client.pseudonym(person))
                    .collect::<Vec<_>>();
                let mut fields = json!({"model": "m", "person": all[0]});
                if all.len() > 1 {
                    fields["candor_persons"] = json!(all[1..]);
                }

                if let Some(ring) = client.key_ring() {
                    fields["candor_key"] = json!(ring.ids().last());
                }
                assert!(self.add_by_grpc(id, &fields).await, "{fields}");
            }
        }
    }

    fn ingest(&self, id: &str, line: &str) {
        let root = self.root();
        let port = free_ports(1) + 1;
        let config = format!(
            "listen = \"127.0.0.1:{port}\"\nclient = \"{}\"\n\
             [[routes]]\nname = \"unused\"\nupstream = \"http://127.0.0.1:{port}/unused\"\n",
            self.config
        );
        fs::write(root.join("gateway.toml"), config).unwrap();

        let mut command = candor(root);
        command.args(["gateway", "--config", "gateway.toml"]);
        let _gateway = KillOnDrop(command.stderr(log(root, "gateway.log")).spawn().unwrap());
        let mut stream = self.wait_for(|| TcpStream::connect(("127.0.0.1", port)).ok());
        let head = format!(
            "POST /v1/ingest/records HTTP/1.1\r\nHost: 127.0.0.1:{port}\r\nConnection: close\r\n"
        );
        write!(stream, "{head}Content-Length: {}\r\n\r\n{line}", line.len()).unwrap();

        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        assert_contains(&response, &["200 OK", r#"{"refused":[]}"#]);
        self.wait_for(|| {
            self.json(&["record", "find", "--decision", id])["entries"]
                .get(0)
                .map(drop)
        });
    }

    /// Returns whether the node accepted the record.
    async fn add_by_grpc(&self, id: &str, fields: &Value) -> bool {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        let sorted = candor_ledger::canonical::parse(fields.to_string().as_bytes()).unwrap();
        let item = RecordItem {
            request_id: request_id(now.as_millis().try_into().unwrap(), self.records).to_string(),
            subject: format!("decision:{id}"),
            kind: "decision".to_owned(),
            schema: "candor.decision/1".to_owned(),
            record: sorted.to_text(),
            contents: Vec::new(),
        };
        let mut request = tonic::Request::new(BatchAddRequest {
            items: vec![item],
            ..BatchAddRequest::default()
        });
        let token = fs::read_to_string(self.root().join("service-a.token")).unwrap();
        let bearer = format!("Bearer {}", token.trim()).parse().unwrap();
        request.metadata_mut().insert("authorization", bearer);
        request.set_timeout(Duration::from_secs(30));

        let address = format!("http://{}", self.cluster.client_address(1));
        let channel = tonic::transport::Endpoint::new(address)
            .unwrap()
            .connect()
            .await;
        let response = RecordServiceClient::new(channel.unwrap())
            .batch_add(request)
            .await;
        response.unwrap().into_inner().results[0].error.is_none()
    }

    fn wait_for<T>(&self, attempt: impl Fn() -> Option<T>) -> T {
        let start = Instant::now();
        loop {
            if let Some(result) = attempt() {
                return result;
            }
            let log = fs::read_to_string(self.root().join("gateway.log")).unwrap();
            assert!(start.elapsed() < WAIT_TIMEOUT, "{log}");
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    fn json(&self, words: &[&str]) -> Value {
        let mut command = candor(self.root());
        command.env("CANDOR_CONFIG", self.config).args(words);
        let output = command.args(["--output", "json"]).output().unwrap();
        assert!(
            output.status.success(),
            "{words:?}: {}",
            output_text(&output)
        );
        serde_json::from_slice(&output.stdout).unwrap()
    }

    fn client(&self) -> Client {
        Client::from_config(&self.root().join(self.config)).unwrap()
    }

    fn spelling(&mut self, person: usize) -> &'static str {
        SPELLINGS[person].choose(&mut self.random).unwrap()
    }

    fn next_id(&mut self) -> String {
        self.records += 1;
        format!("case-{}", self.records)
    }

    fn root(&self) -> &Path {
        self.cluster.root()
    }
}

fn subjects(items: &Value) -> BTreeSet<String> {
    let items = items.as_array().unwrap().iter();
    items
        .map(|item| item["subject"].as_str().unwrap().to_owned())
        .collect()
}
