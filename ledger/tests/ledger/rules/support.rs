//! An in-memory ledger that runs requests and is then verified from its bytes.

use std::collections::BTreeMap;
use std::sync::{Mutex, OnceLock};

use candor_ledger::canonical::{self, Value};
use candor_ledger::digest::{DigestAlgorithm, TaggedDigest, sha3_256};
use candor_ledger::entry::{
    self, ClusterId, Content, Entry, Genesis, LogKeys, Member, Metadata, Model, RulesChange,
    Subject, Verdict,
};
use candor_ledger::escape::escaped;
use candor_ledger::fingerprint::{ExactFields, Fingerprint, FingerprintFields, ResultOnlyFields};
use candor_ledger::ids::{NodeId, RequestId, TreeSize};
use candor_ledger::internal::decide_with;
use candor_ledger::internal::expiry::Forgotten;
use candor_ledger::policy::Policy;
use candor_ledger::replay::{ReadEntry, Replay};
use candor_ledger::rules::{
    self, AddRecord, Admin, Attest, Change, EraseValue, Get, Item, MemoryState, ModelSupersede,
    Operation, Outcome, Params, RULES_V1, RULES_V2, ReadAsOf, Request, Revoke, Ruling, Set, Stamp,
    Supersede,
};
use candor_ledger::time::Micros;
use candor_ledger::verify::Finding;
use ed25519_dalek::{Signer as _, SigningKey};

pub(crate) const TENANT: &str = "acme";
pub(crate) const ACTOR: &str = "service-a";
/// 2026-05-14T10:00:00Z
pub(crate) const START: Micros = Micros(1_778_752_800_000_000);

#[derive(Clone)]
pub(crate) struct World {
    pub(crate) state: MemoryState,
    pub(crate) entries: Vec<Entry>,
    pub(crate) lines: Vec<Vec<u8>>,
    pub(crate) now: Micros,
    rules: u32,
    commands: u64,
    requests: u64,
}

impl World {
    /// A ledger with its genesis.
    pub(crate) fn new() -> Self {
        Self::with(Params::DEFAULT)
    }

    pub(crate) fn with(params: Params) -> Self {
        let (entry, line, state) = begun(params);
        Self {
            state,
            entries: vec![entry],
            lines: vec![line],
            now: START,
            rules: RULES_V1,
            commands: 1,
            requests: 0,
        }
    }

    /// Upgrades to the rules that introduced records.
    pub(crate) fn upgraded(self) -> Self {
        self.upgraded_to(RULES_V2)
    }

    pub(crate) fn upgraded_to(mut self, rules: u32) -> Self {
        let admin = Admin {
            actor: "operator".to_owned(),
            request_id: None,
            change: Change::Rules(RulesChange { rules }),
        };
        let ruling = self.command(&[Item::Admin(Box::new(admin))], false);
        assert!(matches!(
            ruling.outcomes[..],
            [Outcome::Done { seq: Some(_) }]
        ));
        self.rules = rules;
        self
    }

    pub(crate) fn wait(&mut self, millis: u64) {
        self.now = self.now.plus_millis(millis);
    }

    /// Decides and applies a command.
    pub(crate) fn command(&mut self, items: &[Item], closes: bool) -> Ruling {
        self.command_with(items, closes, &BTreeMap::new())
    }

    /// Like [`World::command`], with the entries of declarations and removals.
    pub(crate) fn command_with(
        &mut self,
        items: &[Item],
        closes: bool,
        forgotten: &BTreeMap<usize, Forgotten>,
    ) -> Ruling {
        let stamp = Stamp {
            rules: self.rules,
            ..stamp(self.now, self.commands)
        };
        let ruling = decide_with(&self.state, &stamp, items, closes, forgotten).unwrap();
        self.commands += 1;
        self.state.apply(&ruling.changes);
        for (entry, line) in &ruling.entries {
            assert_eq!(Entry::parse(line).as_ref(), Ok(entry));
            self.entries.push(entry.clone());
            self.lines.push(line.clone());
        }
        ruling
    }

    /// Sends a client request with a new request id.
    pub(crate) fn ask(&mut self, operation: Operation) -> Outcome {
        let request = self.request(operation);
        self.send(request)
    }

    pub(crate) fn send(&mut self, request: Request) -> Outcome {
        let mut ruling = self.command(&[Item::Client(request)], false);
        ruling.outcomes.pop().unwrap()
    }

    pub(crate) fn request(&mut self, operation: Operation) -> Request {
        self.requests += 1;
        Request {
            tenant: TENANT.to_owned(),
            actor: ACTOR.to_owned(),
            request_id: request_id(self.now.as_millis(), self.requests),
            operation,
        }
    }

    pub(crate) fn tick(&mut self) -> Outcome {
        self.command(&[Item::Tick], false).outcomes.pop().unwrap()
    }

    /// INV-5: replays all entries with `evolve` alone, and checks that the state is the same.
    pub(crate) fn check(&self) {
        let replayed = replay(&self.lines).unwrap();
        assert_eq!(replayed.digest(), self.state.digest());
        assert_eq!(replayed, self.state);
    }
}

pub(crate) fn replay(lines: &[Vec<u8>]) -> Result<MemoryState, rules::EvolveError> {
    let mut state = MemoryState::new();
    let mut rest = lines;
    let known = GENESES.lock().unwrap();
    if let Some(first) = known
        .iter()
        .find(|first| Some(&first.line) == lines.first())
    {
        state = first.state.clone();
        rest = &lines[1..];
    }

    drop(known);
    let audited = audit(lines);
    for line in rest {
        let entry = Entry::parse(line).unwrap();
        match rules::evolve(&state, &entry, line) {
            Ok(changes) => state.apply(&changes),
            Err(error) => {
                let finding = audited.expect("an audit finds it too");
                let size = rules::log(&state).unwrap().map(|log| log.size);
                assert_eq!(
                    finding.seq.map(|seq| seq.0),
                    size.map_or(Some(0), |size| Some(size.0))
                );

                // The audit has its own messages for a wrong position or chain hash.
                if finding.code == "rule-broken" {
                    assert_eq!(finding.problem, escaped(&error.to_string()).to_string());
                }
                return Err(error);
            }
        }
    }
    assert_eq!(audited, None);
    Ok(state)
}

/// Returns where an audit, which keeps its own state, stops.
pub(crate) fn audit(lines: &[Vec<u8>]) -> Option<Finding> {
    let mut replay = Replay::new(policy());
    let lines: Vec<&[u8]> = lines.iter().map(Vec::as_slice).collect();
    for entry in ReadEntry::each(&lines) {
        if !replay.push_read(&entry, &mut |_, _, _| ()) {
            return replay.finish().findings.pop();
        }
    }
    None
}

/// A policy for the log under test. Nothing is signed here.
pub(crate) fn policy() -> &'static Policy {
    static POLICY: OnceLock<Policy> = OnceLock::new();
    POLICY.get_or_init(|| {
        let genesis = genesis(Params::DEFAULT);
        let keys = genesis.keys.key_set(&genesis.origin).unwrap();
        let origin = keys.origin();
        let suite = keys.suite();
        let vkeys = keys.vkeys().join(" ");
        let text = format!("candor-policy v1\nkeyset {origin} {suite} {vkeys}\nquorum none\n");
        Policy::parse(&text).unwrap()
    })
}

/// A ledger with only its genesis. Decoding the post-quantum keys takes longer than the rest of a
/// test, so each is built and replayed only once.
struct First {
    params: Params,
    entry: Entry,
    line: Vec<u8>,
    state: MemoryState,
}

static GENESES: Mutex<Vec<First>> = Mutex::new(Vec::new());

fn begun(params: Params) -> (Entry, Vec<u8>, MemoryState) {
    let mut known = GENESES.lock().unwrap();
    let known_one = known.iter().find(|first| first.params == params);
    if let Some(first) = known_one {
        return (first.entry.clone(), first.line.clone(), first.state.clone());
    }

    let item = Item::Genesis(Box::new(genesis(params)));
    let empty = MemoryState::new();
    let mut ruling = rules::decide(&empty, &stamp(START, 0), &[item], false).unwrap();
    let (entry, line) = ruling.entries.pop().unwrap();
    let mut state = MemoryState::new();
    state.apply(&rules::evolve(&empty, &entry, &line).unwrap());
    let made = (entry.clone(), line.clone(), state.clone());
    known.push(First {
        params,
        entry,
        line,
        state,
    });
    made
}

pub(crate) fn stamp(time: Micros, commands: u64) -> Stamp {
    Stamp {
        time,
        seed: sha3_256(&commands.to_be_bytes()),
        rules: RULES_V1,
    }
}

pub(crate) fn genesis(params: Params) -> Genesis {
    Genesis {
        origin: "log.example/acme".to_owned(),
        cluster_id: ClusterId([0xc1; 16]),
        keys: keys(7),
        members: [1, 2, 3].map(member).to_vec(),
        rules: RULES_V1,
        params,
        former: None,
    }
}

/// Valid public keys that are never used for signing.
pub(crate) fn keys(fill: u8) -> LogKeys {
    // RFC 8032 section 7.1, test 1.
    let ed25519 = "d75a980182b10ab7d54bfed3c964073a0ee172f3daa62325af021a68f707511a";
    LogKeys {
        suite: 1,
        raw: [
            hex::decode(ed25519).unwrap(),
            vec![fill; 1_952],
            vec![fill; 32],
        ],
    }
}

pub(crate) fn member(node: u8) -> Member {
    Member {
        node: NodeId(u64::from(node)),
        cosigner: [node; 32],
    }
}

pub(crate) fn request_id(millis: u64, random: u64) -> RequestId {
    let mut bytes = [0; 16];
    bytes[..6].copy_from_slice(&millis.to_be_bytes()[2..]);
    bytes[8..].copy_from_slice(&random.to_be_bytes());
    bytes[6] = 0x70;
    bytes[8] = 0x80;
    RequestId::from_bytes(bytes).unwrap()
}

pub(crate) fn model(version: &str) -> Model {
    Model {
        name: "gpt-4-0613".to_owned(),
        version: version.to_owned(),
    }
}

pub(crate) fn exact(prompt: &str) -> FingerprintFields {
    exact_of(prompt, &model("checkpoint-1"))
}

pub(crate) fn exact_of(prompt: &str, model: &Model) -> FingerprintFields {
    FingerprintFields::Exact(ExactFields {
        model_name: model.name.clone(),
        model_version: model.version.clone(),
        prompt_hash: hash_text(prompt),
        temperature: "0".to_owned(),
        top_p: "1".to_owned(),
        system_prompt_hash: String::new(),
        hardware_class: "a100-80gb".to_owned(),
        parameters: "{}".to_owned(),
    })
}

pub(crate) fn result_only() -> FingerprintFields {
    FingerprintFields::ResultOnly(ResultOnlyFields {
        model_version: "checkpoint-1".to_owned(),
        computation_type: "fraud-check".to_owned(),
        parameters: "{}".to_owned(),
        hardware_class: "a100-80gb".to_owned(),
    })
}

pub(crate) fn hash_text(text: &str) -> String {
    let digest = TaggedDigest {
        algorithm: DigestAlgorithm::Sha3_256,
        bytes: output(text),
    };
    digest.to_string()
}

/// The hash of an output that is this text.
pub(crate) fn output(text: &str) -> [u8; 32] {
    sha3_256(text.as_bytes())
}

pub(crate) fn get(fingerprint: Fingerprint) -> Operation {
    Operation::Get(Get {
        fingerprint,
        semantic: None,
    })
}

/// A point-in-time lookup at this ledger size.
pub(crate) fn read_as_of(fingerprint: Fingerprint, size: u64) -> Operation {
    Operation::ReadAsOf(ReadAsOf {
        fingerprint,
        moment: entry::ReadAsOf {
            as_of: TreeSize(size),
            time: None,
        },
    })
}

pub(crate) fn set(fields: FingerprintFields, text: &str, ttl_ms: u64) -> Operation {
    Operation::Set(Box::new(Set {
        fields,
        output_hash: output(text),
        output_len: u64::try_from(text.len()).unwrap(),
        media_type: "text/plain".to_owned(),
        ttl_ms,
        told: Metadata::default(),
        semantic: None,
    }))
}

/// A record with these texts as contents, each under its own text as the role.
pub(crate) fn add(subject: Subject, contents: &[&str]) -> Operation {
    let record = r#"{"model":"credit/risk","model_version":"3","person":"p-7","trace_id":"t-1"}"#;
    let Ok(Value::Object(record)) = canonical::parse(record.as_bytes()) else {
        panic!("no object");
    };

    let content = contents.iter().map(|text| {
        let content = Content {
            digest: output(text),
            len: u64::try_from(text.len()).unwrap(),
            media_type: "text/plain".to_owned(),
        };
        ((*text).to_owned(), content)
    });
    Operation::AddRecord(Box::new(AddRecord {
        subject,
        kind: "decision".to_owned(),
        schema: "candor.decision/1".to_owned(),
        record,
        content: content.collect(),
    }))
}

pub(crate) fn erase(subject: Subject, text: &str) -> Operation {
    Operation::Erase(Box::new(EraseValue {
        subject,
        digest: output(text),
        reason: "gdpr-17".to_owned(),
        approver: "dpo".to_owned(),
    }))
}

pub(crate) fn supersede(fingerprint: Fingerprint, successor: Fingerprint) -> Operation {
    Operation::Supersede(Supersede {
        fingerprint,
        successor,
        reason: "model_update".to_owned(),
    })
}

pub(crate) fn revocation(fingerprint: Fingerprint, text: &str) -> Revoke {
    Revoke {
        fingerprint,
        output_hash: output(text),
        reason: "wrong".to_owned(),
    }
}

pub(crate) fn model_supersede(from: Model, to: Model) -> Operation {
    Operation::ModelSupersede(Box::new(ModelSupersede {
        from,
        to,
        reason: "retired".to_owned(),
    }))
}

pub(crate) fn subject(fields: &FingerprintFields) -> Subject {
    Subject::Fingerprint(fields.fingerprint())
}

/// An attestation of the first entry under an untrusted key.
pub(crate) fn attest_by_anyone(subject: Subject) -> Operation {
    let key = SigningKey::from_bytes(&[0x42; 32]);
    let mut attest = Attest {
        subject,
        result: Verdict::Proved,
        size: TreeSize(1),
        root: output("root"),
        auditor: key.verifying_key().to_bytes(),
        signature: [0; 64],
    };
    let statement = attest.statement("log.example/acme", TENANT);
    attest.signature = key.sign(statement.as_bytes()).to_bytes();
    Operation::Attest(Box::new(attest))
}
