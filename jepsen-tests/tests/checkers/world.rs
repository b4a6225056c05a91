//! A cluster that is always correct: the product's own rules over an in-memory ledger.
//!
//! It is the reference for the checkers' model. If a checker rejects one of its runs, the model
//! differs from the product.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use candor_client::Fields as _;
use candor_jepsen::history::{Invocation, OpResult, Response};
use candor_jepsen::workload;
use candor_ledger::digest::sha3_256;
use candor_ledger::entry::{ClusterId, Genesis, LogKeys, Member, Metadata, Model, Subject};
use candor_ledger::fingerprint::{Fingerprint, FingerprintFields};
use candor_ledger::ids::{NodeId, RequestId};
use candor_ledger::rules::{
    self, Get, Item, MemoryState, ModelSupersede, Operation, Outcome, Params, RULES_NEWEST,
    RULES_V1, Request, Revoke, Set, Stamp, Supersede,
};
use candor_ledger::signature::{CosignerKey, SigningKeys};
use candor_ledger::time::Micros;

pub(crate) const ORIGIN: &str = "log.example/acme";
pub(crate) const TENANT: &str = "acme";
pub(crate) const ACTOR: &str = "service-a";

/// The ledger's time when the harness's clock is 0: 2026-05-14T10:00:00Z.
const START_US: u64 = 1_778_752_800_000_000;

/// Shared, because generating the keys takes longer than everything else.
pub(crate) static KEYS: LazyLock<SigningKeys> =
    LazyLock::new(|| SigningKeys::generate(ORIGIN, &mut bytes_from("log")).unwrap());

pub(crate) static COSIGNERS: LazyLock<Vec<CosignerKey>> = LazyLock::new(|| {
    let key = |node: u64| {
        let fill = &mut bytes_from(&format!("node {node}"));
        CosignerKey::generate(ORIGIN, NodeId(node), fill).unwrap()
    };
    (1..=3).map(key).collect()
});

/// Ledgers with only their genesis entry. The corpus is made from the first.
static FIRST: LazyLock<World> = LazyLock::new(|| genesis(RULES_V1));
static NEWEST: LazyLock<World> = LazyLock::new(|| genesis(RULES_NEWEST));

fn genesis(rules: u32) -> World {
    let mut world = World {
        rules,
        state: MemoryState::new(),
        lines: Vec::new(),
        commands: 0,
        requests: 0,
        fields: BTreeMap::new(),
    };
    let member = |key: &CosignerKey| Member {
        node: key.public().node,
        cosigner: key.public().key,
    };
    let genesis = Genesis {
        origin: ORIGIN.to_owned(),
        cluster_id: ClusterId([0xc1; 16]),
        keys: LogKeys::of(KEYS.key_set()),
        members: COSIGNERS.iter().map(member).collect(),
        rules,
        params: Params::DEFAULT,
        former: None,
    };
    world.command(0, &[Item::Genesis(Box::new(genesis))], true);
    world
}

/// The ledger and its state.
#[derive(Clone)]
pub(crate) struct World {
    rules: u32,
    state: MemoryState,
    pub(crate) lines: Vec<String>,
    commands: u64,
    requests: u64,
    /// The fingerprint fields of each key.
    fields: BTreeMap<String, FingerprintFields>,
}

impl World {
    pub(crate) fn new() -> Self {
        FIRST.clone()
    }

    /// Returns a world with refreshes, in which each key has a model of its own.
    pub(crate) fn with_newest_rules() -> Self {
        NEWEST.clone()
    }

    /// Returns the key of a named result.
    pub(crate) fn key(&mut self, name: &str) -> String {
        let fields = match self.rules {
            RULES_V1 => workload::fields(name),
            _ => workload::fields_with_own_model(name),
        };
        let fields = fields.to_fingerprint_fields().unwrap();
        let key = format!("{TENANT}/{}", fields.fingerprint().to_hex());
        self.fields.insert(key.clone(), fields);
        key
    }

    /// Returns an unused request ID.
    pub(crate) fn fresh_id(&mut self, now_ns: u64) -> RequestId {
        self.requests += 1;
        let mut bytes = [0; 16];
        let millis = START_US / 1_000 + now_ns / 1_000_000;
        bytes[..6].copy_from_slice(&millis.to_be_bytes()[2..]);
        bytes[8..].copy_from_slice(&self.requests.to_be_bytes());
        bytes[6] = 0x70;
        bytes[8] = 0x80;
        RequestId::from_bytes(bytes).unwrap()
    }

    /// Applies a request and returns its response.
    pub(crate) fn invoke(
        &mut self,
        now_ns: u64,
        id: RequestId,
        invocation: &Invocation,
    ) -> Response {
        self.try_invoke(now_ns, id, invocation).unwrap()
    }

    /// Like [`Self::invoke`], but returns `None` if the request is malformed, and has no entry.
    pub(crate) fn try_invoke(
        &mut self,
        now_ns: u64,
        id: RequestId,
        invocation: &Invocation,
    ) -> Option<Response> {
        let request = Request {
            tenant: TENANT.to_owned(),
            actor: ACTOR.to_owned(),
            request_id: id,
            operation: self.operation(invocation),
        };
        let outcome = self.command(now_ns, &[Item::Client(request)], false);
        let is_malformed = matches!(outcome, Some(Outcome::Malformed(_)));
        (!is_malformed).then(|| response(outcome, id))
    }

    /// Applies a tick, which expires overdue results.
    pub(crate) fn tick(&mut self, now_ns: u64) {
        self.command(now_ns, &[Item::Tick], false);
    }

    /// Appends a seal, so that the current size is due for a checkpoint.
    pub(crate) fn seal(&mut self, now_ns: u64) {
        self.command(now_ns, &[], true);
    }

    fn command(&mut self, now_ns: u64, items: &[Item], closes: bool) -> Option<Outcome> {
        let stamp = Stamp {
            time: Micros(START_US + now_ns / 1_000),
            seed: sha3_256(&self.commands.to_be_bytes()),
            rules: self.rules,
        };
        self.commands += 1;
        let mut decision = rules::decide(&self.state, &stamp, items, closes).unwrap();
        self.state.apply(&decision.changes);

        let lines = decision.entries.into_iter().map(|(_, line)| line);
        self.lines
            .extend(lines.map(|line| String::from_utf8(line).unwrap()));
        decision.outcomes.pop()
    }

    fn operation(&self, invocation: &Invocation) -> Operation {
        let revoke = |key: &str, output: &str| Revoke {
            fingerprint: fingerprint(key),
            output_hash: hex::decode(output).unwrap().try_into().unwrap(),
            reason: "wrong".to_owned(),
        };
        match invocation {
            Invocation::Get { key } => Operation::Get(Get {
                fingerprint: fingerprint(key),
                semantic: None,
            }),
            Invocation::Set {
                key,
                output,
                ttl_ms,
            } => Operation::Set(Box::new(Set {
                fields: self.fields[key].clone(),
                output_hash: hex::decode(output).unwrap().try_into().unwrap(),
                output_len: 6,
                media_type: "text/plain".to_owned(),
                ttl_ms: *ttl_ms,
                told: Metadata::default(),
                semantic: None,
            })),
            Invocation::Revoke { key, output } => Operation::Revoke(revoke(key, output)),
            Invocation::Reinstate { key, output } => Operation::Reinstate(revoke(key, output)),
            Invocation::Supersede { key, successor } => Operation::Supersede(Supersede {
                fingerprint: fingerprint(key),
                successor: fingerprint(successor),
                reason: "newer".to_owned(),
            }),
            Invocation::RetireModel { key } | Invocation::ReinstateModel { key } => {
                let from = rules::model_of(&self.fields[key]).unwrap();
                let to = match invocation {
                    Invocation::RetireModel { .. } => Model {
                        name: workload::OWN_MODEL.to_owned(),
                        version: "next".to_owned(),
                    },
                    _ => from.clone(),
                };
                let reason = "newer".to_owned();
                Operation::ModelSupersede(Box::new(ModelSupersede { from, to, reason }))
            }
            Invocation::Attest { .. } | Invocation::Receipt { .. } => unreachable!("not used here"),
        }
    }
}

/// Returns the digest of a named output.
pub(crate) fn output(name: &str) -> String {
    hex::encode(sha3_256(name.as_bytes()))
}

/// Returns a deterministic byte source for a seed.
pub(crate) fn bytes_from(seed: &str) -> impl FnMut(&mut [u8]) + use<> {
    let seed = seed.to_owned();
    let mut block = 0_u64;
    move |target: &mut [u8]| {
        for chunk in target.chunks_mut(32) {
            let bytes = sha3_256(format!("{seed}/{block}").as_bytes());
            chunk.copy_from_slice(&bytes[..chunk.len()]);
            block += 1;
        }
    }
}

fn fingerprint(key: &str) -> Fingerprint {
    let (_, hex) = key.split_once('/').unwrap();
    Fingerprint::parse(hex).unwrap()
}

fn response(outcome: Option<Outcome>, id: RequestId) -> Response {
    let (seq, time, replayed, result) = match outcome.unwrap() {
        Outcome::Hit(hit) => {
            let result = OpResult::Hit {
                output: hex::encode(hit.held.output_hash),
                version: hit.held.version,
                write_seq: hit.held.write_seq.0,
            };
            (hit.seq, hit.time, false, result)
        }
        Outcome::Miss(miss) => {
            let reason = miss.reason.map(|by| key_of(&by));
            (miss.seq, miss.time, false, OpResult::Missed(reason))
        }
        Outcome::Answered(answered) => {
            let result = op_result(answered.answer);
            (answered.seq, answered.time, answered.replayed, result)
        }
        other => unreachable!("{other:?}"),
    };
    Response {
        seq: seq.0,
        time_us: Some(time.0),
        request: Some(id.to_string()),
        replayed,
        size: None,
        result,
    }
}

fn op_result(response: rules::Response) -> OpResult {
    match response {
        rules::Response::Conflict { held, .. } => OpResult::Conflict {
            held: hex::encode(held),
        },
        rules::Response::Refused { refusal, .. } => OpResult::Refused {
            reason: refusal.code().to_owned(),
            successor: refusal.successor().map(|by| key_of(&by)),
        },
        rules::Response::Reinstated { version, .. } => OpResult::Reinstated { version },
        rules::Response::Revoked { version } => OpResult::Revoked { version },
        rules::Response::Superseded { .. } | rules::Response::ModelSuperseded => {
            OpResult::Superseded
        }
        rules::Response::Written {
            version,
            renewed,
            deadline,
        } => OpResult::Written {
            version,
            renewed,
            expires_us: deadline.0,
        },
        rules::Response::Attested | rules::Response::Erased | rules::Response::Recorded => {
            unreachable!("not used here")
        }
    }
}

fn key_of(subject: &Subject) -> String {
    match subject {
        Subject::Fingerprint(fingerprint) => format!("{TENANT}/{}", fingerprint.to_hex()),
        other => other.to_string(),
    }
}
