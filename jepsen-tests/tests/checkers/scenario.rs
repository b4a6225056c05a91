//! Builds a run step by step, and the files that store it.

use std::collections::BTreeMap;
use std::path::Path;

use candor_jepsen::history::{
    Event, EventKind, Fault, History, Invocation, OpError, OpResult, Process, Response, Step,
};
use candor_ledger::checkpoint::{Checkpoint, CosignerPublic, assemble_note};
use candor_ledger::digest::ChainHash;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::note::Note;
use candor_ledger::policy::Policy;
use candor_ledger::proof::TlogProof;
use candor_ledger::receipt::Receipt;
use candor_ledger::time::Micros;
use candor_ledger::tree::{MemoryNodes, inclusion_path, leaf_hash, root_at};
use serde_json::{Value, json};

use crate::world::{ACTOR, COSIGNERS, KEYS, ORIGIN, World, bytes_from, output};

const MS: u64 = 1_000_000;
/// A TTL that outlasts the scenario.
const LONG_MS: u64 = 3_600_000;
/// A TTL that expires during it.
const SHORT_MS: u64 = 200;

/// The builder of a run.
pub(crate) struct Scenario {
    world: World,
    now_ns: u64,
    sealed: Option<u64>,
    process: BTreeMap<u64, u64>,
    history: History,
    receipts: Vec<(u64, u64)>,
    /// The keys by name.
    pub(crate) keys: BTreeMap<&'static str, String>,
}

impl Scenario {
    pub(crate) fn new() -> Self {
        let mut world = World::new();
        let names = ["k1", "k2", "k3", "k4"];
        Self {
            keys: names.map(|name| (name, world.key(name))).into(),
            world,
            now_ns: 0,
            sealed: Some(2),
            process: (0..3).map(|thread| (thread, thread)).collect(),
            history: History::default(),
            receipts: Vec::new(),
        }
    }

    pub(crate) fn wait(&mut self, millis: u64) {
        self.now_ns += millis * MS;
    }

    pub(crate) fn seal(&mut self) {
        self.world.seal(self.now_ns);
        self.sealed = u64::try_from(self.world.lines.len()).ok();
    }

    /// Lets the log expire overdue results.
    pub(crate) fn tick(&mut self) {
        self.world.tick(self.now_ns);
    }

    /// Performs a successful operation.
    pub(crate) fn invoke(&mut self, thread: u64, invocation: &Invocation) -> Response {
        self.record(thread, EventKind::Invoke(invocation.clone()));
        let mut response = if let Invocation::Receipt { seq } = invocation {
            let index = self.history.events.last().unwrap().index;
            self.receipts.push((index, *seq));
            Response::new(*seq, OpResult::Proved)
        } else {
            let id = self.world.fresh_id(self.now_ns);
            self.world.invoke(self.now_ns, id, invocation)
        };
        response.size = self.sealed;
        self.response(thread, invocation, &response);
        response
    }

    /// Sends one request ID twice. The second attempt gets the first one's response.
    pub(crate) fn invoke_twice(&mut self, thread: u64, invocation: &Invocation) {
        let id = self.world.fresh_id(self.now_ns);
        for _ in 0..2 {
            self.record(thread, EventKind::Invoke(invocation.clone()));
            let response = self.world.invoke(self.now_ns, id, invocation);
            self.response(thread, invocation, &response);
        }
    }

    /// Applies a change a second time under the same ID, like a cluster that forgot the first.
    pub(crate) fn invoke_with_id(&mut self, thread: u64, invocation: &Invocation, id: String) {
        let again = self.world.fresh_id(self.now_ns);
        self.record(thread, EventKind::Invoke(invocation.clone()));
        let mut response = self.world.invoke(self.now_ns, again, invocation);
        let line = self.world.lines.last_mut().unwrap();
        *line = line.replace(&again.to_string(), &id);
        response.request = Some(id);
        self.response(thread, invocation, &response);
    }

    /// Swaps the last two responses.
    pub(crate) fn swap_last_two_responses(&mut self) {
        let responses = self.history.events.iter_mut().rev();
        let mut responses = responses.filter_map(|event| match &mut event.kind {
            EventKind::Ok { response, .. } => Some(response),
            _ => None,
        });
        let last = responses.next().unwrap();
        let before = responses.next().unwrap();
        std::mem::swap(last, before);
    }

    /// Performs an operation that never gets a response, and may or may not take effect.
    pub(crate) fn invoke_unknown(
        &mut self,
        thread: u64,
        invocation: &Invocation,
        takes_effect: bool,
    ) {
        self.record(thread, EventKind::Invoke(invocation.clone()));
        let id = takes_effect.then(|| {
            let id = self.world.fresh_id(self.now_ns);
            self.world.invoke(self.now_ns, id, invocation);
            id
        });
        let is_change = invocation.f().is_change();
        let error = if is_change {
            "OUTCOME_UNKNOWN"
        } else {
            "UNAVAILABLE"
        };
        let failure = OpError {
            f: invocation.f(),
            error: error.to_owned(),
            request: if is_change {
                id.map(|id| id.to_string())
            } else {
                None
            },
        };
        self.record(thread, EventKind::Info(failure));
        *self.process.get_mut(&thread).unwrap() += 3;
    }

    pub(crate) fn fail(&mut self, thread: u64, invocation: &Invocation) {
        self.record(thread, EventKind::Invoke(invocation.clone()));
        let failure = OpError {
            f: invocation.f(),
            error: "INVALID_FIELD".to_owned(),
            request: None,
        };
        self.record(thread, EventKind::Fail(failure));
    }

    pub(crate) fn fault(&mut self, name: &str, step: Step) {
        self.wait(1);
        let fault = Fault {
            name: name.to_owned(),
            step,
            nodes: vec![3],
        };
        self.push(Process::Nemesis, None, EventKind::Fault(fault));
    }

    pub(crate) fn get(&self, key: &str) -> Invocation {
        let key = self.keys[key].clone();
        Invocation::Get { key }
    }

    pub(crate) fn set(&self, key: &str, name: &str, ttl_ms: u64) -> Invocation {
        Invocation::Set {
            key: self.keys[key].clone(),
            output: output(name),
            ttl_ms,
        }
    }

    pub(crate) fn revoke(&self, key: &str, name: &str) -> Invocation {
        let key = self.keys[key].clone();
        let output = output(name);
        Invocation::Revoke { key, output }
    }

    pub(crate) fn reinstate(&self, key: &str, name: &str) -> Invocation {
        let key = self.keys[key].clone();
        let output = output(name);
        Invocation::Reinstate { key, output }
    }

    fn response(&mut self, thread: u64, invocation: &Invocation, response: &Response) {
        let f = invocation.f();
        let response = response.clone();
        self.record(thread, EventKind::Ok { f, response });
    }

    fn record(&mut self, thread: u64, kind: EventKind) {
        self.wait(1);
        let process = Process::Client(self.process[&thread]);
        self.push(process, Some(thread + 1), kind);
    }

    fn push(&mut self, process: Process, node: Option<u64>, kind: EventKind) {
        self.history.events.push(Event {
            index: u64::try_from(self.history.events.len()).unwrap(),
            time_ns: self.now_ns,
            process,
            node,
            kind,
        });
    }

    /// Builds the base scenario of the corpus: every operation and state, a fault, unknown
    /// outcomes, and a final response that no checkpoint covers.
    pub(crate) fn base() -> Self {
        let mut scenario = Self::new();
        scenario.first_part();
        scenario.unknown_outcomes();
        scenario.second_part();
        scenario
    }

    /// Covers set, hit, conflict, renewal, revocation and a new version.
    fn first_part(&mut self) {
        let first = self.invoke(0, &self.set("k1", "A", LONG_MS));
        self.seal();
        let index = 0;
        self.receipts.push((index, first.seq));
        self.invoke(1, &self.get("k1"));
        self.invoke(0, &self.set("k1", "B", LONG_MS));
        self.invoke(1, &self.set("k1", "A", LONG_MS));
        self.fault("kill", Step::Start);
        self.invoke(0, &self.revoke("k1", "A"));
        self.invoke(1, &self.get("k1"));
        self.invoke(0, &self.set("k1", "A", LONG_MS));
        self.invoke(1, &self.set("k1", "B", LONG_MS));
        self.seal();
        self.invoke(1, &self.get("k1"));
    }

    fn unknown_outcomes(&mut self) {
        self.invoke_unknown(2, &self.set("k2", "A", LONG_MS), true);
        self.invoke_unknown(1, &self.get("k4"), true);
        self.invoke_unknown(0, &self.get("k4"), false);
        self.fault("kill", Step::Stop);
        self.fail(0, &self.set("k2", "C", LONG_MS));
        self.seal();
    }

    /// Covers expiry, supersession, reinstatement and a receipt for an old entry.
    fn second_part(&mut self) {
        self.invoke(0, &self.set("k3", "C", SHORT_MS));
        self.seal();
        self.invoke(1, &self.get("k3"));
        self.wait(SHORT_MS + 100);
        self.invoke(1, &self.get("k3"));
        self.invoke(0, &self.set("k3", "D", LONG_MS));
        let key = self.keys["k3"].clone();
        let successor = self.keys["k1"].clone();
        self.invoke(0, &Invocation::Supersede { key, successor });
        self.invoke(1, &self.get("k3"));
        self.invoke(0, &self.set("k3", "C", LONG_MS));
        self.invoke(2, &self.reinstate("k1", "A"));
        self.invoke(1, &Invocation::Receipt { seq: 2 });
        self.seal();
        self.invoke(0, &self.set("k4", "E", LONG_MS));
    }

    /// Converts the scenario to the contents of its files.
    pub(crate) fn stored(self) -> RunFiles {
        let chains = BTreeMap::from([(1, self.world.lines)]);
        let mut stored = RunFiles {
            plan: plan(),
            history: self.history,
            chains,
            checkpoints: Vec::new(),
            receipts: Vec::new(),
            left: BTreeMap::new(),
            blamed: Vec::new(),
            policy: None,
            given: self.receipts,
            is_signed: false,
        };
        stored.prove();
        stored
    }
}

fn plan() -> Value {
    json!({
        "seed": 0,
        "nodes": [1],
        "concurrency": 3,
        "timeout_ms": 10_000,
        "clock_error_ms": 10,
        "recovery_ms": 1_000,
        "states_max": 100_000,
        "actors": [ACTOR],
        "demands": {
            "ok": 15,
            "ok_of": {"get": 4, "set": 6, "revoke": 1, "supersede": 1, "reinstate": 1, "receipt": 1},
            "ok_during": {"kill": 3},
        },
    })
}

/// The in-memory contents of a run's files.
#[derive(Clone)]
pub(crate) struct RunFiles {
    pub(crate) plan: Value,
    pub(crate) history: History,
    pub(crate) chains: BTreeMap<u64, Vec<String>>,
    pub(crate) checkpoints: Vec<String>,
    pub(crate) receipts: Vec<(u64, String)>,
    /// The ledgers of removed nodes.
    pub(crate) left: BTreeMap<u64, Vec<String>>,
    /// The endpoints that clients could not verify.
    pub(crate) blamed: Vec<Value>,
    /// Overrides the cluster's own policy.
    pub(crate) policy: Option<String>,
    /// The receipts to generate, as operation index and sequence number.
    given: Vec<(u64, u64)>,
    pub(crate) is_signed: bool,
}

impl RunFiles {
    /// Rewrites the ledger consistently, like a cluster that lies to everyone: links, checkpoints
    /// and receipts all match.
    pub(crate) fn rewrite(&mut self, change: impl FnOnce(&mut Vec<Value>)) {
        let parse = |line: &String| serde_json::from_str(line).unwrap();
        let mut entries: Vec<Value> = self.chains[&1].iter().map(parse).collect();
        change(&mut entries);
        let lines = linked(entries);
        for chain in self.chains.values_mut() {
            chain.clone_from(&lines);
        }
        self.prove();
    }

    /// Adds a second node with the same ledger.
    pub(crate) fn second_node(&mut self) -> &mut Vec<String> {
        self.plan["nodes"] = json!([1, 2]);
        let lines = self.chains[&1].clone();
        self.chains.entry(2).or_insert(lines)
    }

    /// Generates a checkpoint for every seal, and the receipts.
    pub(crate) fn prove(&mut self) {
        let lines = &self.chains[&1];
        let mut nodes = MemoryNodes::new();
        let mut by_size: BTreeMap<u64, Note> = BTreeMap::new();
        for (size, line) in (1_u64..).zip(lines) {
            nodes.push(leaf_hash(line.as_bytes()));
            let entry: Value = serde_json::from_str(line).unwrap();
            if entry["op"] == "ledger.seal" {
                let checkpoint = Checkpoint {
                    origin: ORIGIN.to_owned(),
                    size: TreeSize(size),
                    root: root_at(&nodes, TreeSize(size)).unwrap(),
                    chain: ChainHash::of(line.as_bytes()),
                    keyset: KEYS.key_set().id(),
                    sealed: Micros::parse(entry["time"].as_str().unwrap()).unwrap(),
                };
                by_size.insert(size, note(&checkpoint, self.is_signed));
            }
        }

        self.checkpoints = by_size.values().map(Note::encode).collect();
        let receipt = |(index, seq): &(u64, u64)| {
            let after = if *index == 0 { *seq } else { 1_000 };
            let covers = |(size, _): &(&u64, &Note)| **size > after;
            let (size, note) = by_size
                .iter()
                .find(covers)
                .or(by_size.iter().last())
                .unwrap();
            let proof = TlogProof {
                index: Seq(*seq),
                path: inclusion_path(&nodes, Seq(*seq), TreeSize(*size)).unwrap(),
                note: note.clone(),
            };
            let entry = lines[usize::try_from(*seq).unwrap()].clone().into_bytes();
            let receipt = Receipt { entry, proof }.encode();
            (*index, String::from_utf8(receipt).unwrap())
        };
        self.receipts = self.given.iter().map(receipt).collect();
    }

    /// Returns the contents by file name.
    pub(crate) fn files(&self) -> BTreeMap<String, String> {
        let lines = |lines: &[String]| lines.iter().map(|line| line.clone() + "\n").collect();
        let seen = |note: &String| json!({"node": 1, "time": 0, "note": note}).to_string();
        let given = |(index, receipt): &(u64, String)| {
            json!({"index": index, "receipt": receipt}).to_string()
        };
        let seen: Vec<String> = self.checkpoints.iter().map(seen).collect();
        let given: Vec<String> = self.receipts.iter().map(given).collect();
        let mut files = BTreeMap::from([
            ("run.json".to_owned(), format!("{:#}\n", self.plan)),
            ("history.edn".to_owned(), self.history.to_edn()),
            ("checkpoints.jsonl".to_owned(), lines(&seen)),
            ("receipts.jsonl".to_owned(), lines(&given)),
        ]);
        for (node, chain) in &self.chains {
            files.insert(format!("chain-{node}.jsonl"), lines(chain));
        }

        for (node, chain) in &self.left {
            files.insert(format!("left-{node}.jsonl"), lines(chain));
        }
        if !self.blamed.is_empty() {
            let blamed: Vec<String> = self.blamed.iter().map(Value::to_string).collect();
            files.insert("blamed.jsonl".to_owned(), lines(&blamed));
        }
        if self.is_signed {
            let members: Vec<CosignerPublic> =
                COSIGNERS.iter().map(|key| key.public().clone()).collect();
            let policy = || Policy::text_for_cluster(KEYS.key_set(), &members).unwrap();
            let policy = self.policy.clone().unwrap_or_else(policy);
            files.insert("policy".to_owned(), policy);
        }
        files
    }

    pub(crate) fn write(&self, folder: &Path) {
        std::fs::create_dir_all(folder).unwrap();
        for (name, text) in self.files() {
            std::fs::write(folder.join(name), text).unwrap();
        }
    }
}

/// Encodes the entries in this order, with matching links and ordinals.
fn linked(entries: Vec<Value>) -> Vec<String> {
    let mut prev = ChainHash::EMPTY;
    let mut ends: BTreeMap<(String, String), (u64, u64)> = BTreeMap::new();
    let mut lines = Vec::new();
    for (seq, mut entry) in (0_u64..).zip(entries) {
        let part = |key: &str| entry[key].as_str().unwrap().to_owned();
        let lifecycle = (part("tenant"), part("subject"));
        let last = ends.get(&lifecycle).copied();
        let n = last.map_or(1, |(n, _)| n + 1);
        entry["seq"] = json!(seq);
        entry["prev"] = json!(prev.to_string());
        entry["n"] = json!(n);
        entry["subject_prev"] = json!(last.map(|(_, seq)| seq));
        ends.insert(lifecycle, (n, seq));

        let line = entry.to_string();
        prev = ChainHash::of(line.as_bytes());
        lines.push(line);
    }
    lines
}

/// Builds a note. Real signatures take 28 KB, so most of the corpus omits them.
fn note(checkpoint: &Checkpoint, is_signed: bool) -> Note {
    let text = checkpoint.text();
    if !is_signed {
        let signatures = Vec::new();
        return Note { text, signatures };
    }

    let log = KEYS
        .sign(text.as_bytes(), &mut bytes_from("hedge"))
        .unwrap();
    let seconds = checkpoint.sealed.as_seconds();
    let cosign = COSIGNERS.iter().take(2);
    let cosign = cosign.map(|key| {
        (
            key.public().node,
            key.sign(text.as_bytes(), seconds).unwrap(),
        )
    });
    assemble_note(&text, &log, &cosign.collect())
}
