//! `candor-jepsen generate-ledger`: writes a large ledger for benchmarking `candor-audit ledger`.
//! It uses the nodes' own code to decide, sign and write entries, in one process and without Raft.

use std::fs;
use std::path::PathBuf;
use std::time::Instant;

use anyhow::Context as _;
use candor_client::Fields as _;
use candor_ledger::canonical::{Object, Value};
use candor_ledger::checkpoint::assemble_note;
use candor_ledger::digest::{TaggedDigest, sha3_256, sha3_256_parts};
use candor_ledger::entry::{ClusterId, Content, Genesis, LogKeys, Member, Metadata, Subject};
use candor_ledger::fingerprint::FingerprintFields;
use candor_ledger::ids::{NodeId, RequestId, TreeSize};
use candor_ledger::policy::Policy;
use candor_ledger::rules::{
    AddRecord, Get, Item, MemoryState, Operation, Params, RULES_V1, RULES_V2, Request, Set, Stamp,
    decide,
};
use candor_ledger::signature::{CosignerKey, SigningKeys};
use candor_ledger::time::Micros;
use candor_node::commit::applied::checkpoint_at;
use candor_node::data::store::{Ledger, MarkerWriter, OpenedLedger};
use candor_node::env::real::RealDisk;
use clap::{Args, ValueEnum};

use super::scatter;

const ORIGIN: &str = "log.example/measured";
const NODES: [u64; 3] = [1, 2, 3];
/// Operations in one command.
const COMMAND: u64 = 256;
/// Ledger time between two commands, which gives 25,600 operations per second.
const COMMAND_MS: u64 = 10;
/// 2026-05-14T10:00:00Z
const START: Micros = Micros(1_778_752_800_000_000);
const TTL_MS: u64 = 30 * 86_400_000;

#[derive(Args)]
pub struct Arguments {
    /// Minimum number of entries.
    #[arg(long, default_value_t = 1_000_000)]
    entries: u64,
    /// The mix of operations.
    #[arg(long, value_enum, default_value = "mixed")]
    workload: OperationMix,
    /// Commands of 256 operations between two seals. Each seal gets a checkpoint.
    #[arg(long, default_value_t = 40)]
    commands_per_seal: u64,
    /// An empty directory for `ledger` and `policy`.
    #[arg(long, value_name = "FOLDER")]
    folder: PathBuf,
}

#[derive(Clone, Copy, ValueEnum)]
enum OperationMix {
    /// 20% misses, 20% sets of the missed results, and 60% hits on earlier results.
    Mixed,
    /// Only gets of new fingerprints.
    New,
    /// One set per 1,000 operations; all others are hits on earlier results.
    Known,
    /// Only inference records, as a gateway writes them, each for a new decision.
    Records,
}

pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let started = Instant::now();
    fs::create_dir_all(&arguments.folder)?;
    let mut log = Log::open(arguments)?;

    let mut commands = 0;
    log.command(&[Item::Genesis(Box::new(log.genesis()))], true)?;
    while log.ledger.size().0 < arguments.entries {
        let numbers = commands * COMMAND..(commands + 1) * COMMAND;
        let items: anyhow::Result<Vec<_>> =
            numbers.map(|at| log.item(arguments.workload, at)).collect();
        commands += 1;
        let ends_with_seal = commands % arguments.commands_per_seal == 0;
        log.command(&items?, ends_with_seal)?;
    }

    log.command(&[], true)?;
    let draft = log.ledger.draft_marker(None, None, TreeSize(0));
    log.markers.write(draft)?;

    println!(
        "{} entries in {:.0?}: candor-audit ledger {folder} --trust {folder}/policy",
        log.ledger.size(),
        started.elapsed(),
        folder = arguments.folder.display()
    );
    Ok(())
}

/// A ledger together with all of its signing keys.
struct Log {
    keys: SigningKeys,
    cosigners: Vec<CosignerKey>,
    state: MemoryState,
    ledger: Ledger<RealDisk>,
    markers: MarkerWriter<RealDisk>,
    now: Micros,
    rules: u32,
}

impl Log {
    fn open(arguments: &Arguments) -> anyhow::Result<Self> {
        let keys = SigningKeys::generate(ORIGIN, &mut bytes_from("log"))?;
        let cosigner = |node: u64| {
            CosignerKey::generate(ORIGIN, NodeId(node), &mut bytes_from(&node.to_string()))
        };
        let cosigners = NODES
            .map(cosigner)
            .into_iter()
            .collect::<Result<Vec<_>, _>>()?;

        let members: Vec<_> = cosigners
            .iter()
            .map(|cosigner| cosigner.public().clone())
            .collect();
        let policy = Policy::text_for_cluster(keys.key_set(), &members)?;
        fs::write(arguments.folder.join("policy"), policy)?;

        let OpenedLedger {
            ledger, markers, ..
        } = Ledger::open(RealDisk::open(&arguments.folder)?)?;
        anyhow::ensure!(
            ledger.size() == TreeSize(0),
            "the directory already contains a ledger"
        );

        Ok(Self {
            keys,
            cosigners,
            state: MemoryState::new(),
            ledger,
            markers,
            now: START,
            // Records need rules version 2.
            rules: match arguments.workload {
                OperationMix::Records => RULES_V2,
                OperationMix::Known | OperationMix::Mixed | OperationMix::New => RULES_V1,
            },
        })
    }

    fn command(&mut self, items: &[Item], ends_with_seal: bool) -> anyhow::Result<()> {
        let stamp = Stamp {
            time: self.now,
            seed: sha3_256(&self.now.0.to_be_bytes()),
            rules: self.rules,
        };
        let ruling = decide(&self.state, &stamp, items, ends_with_seal)?;

        let lines: Vec<_> = ruling.entries.iter().map(|(_, line)| line).collect();
        self.ledger.append(&lines)?;
        self.state.apply(&ruling.changes);
        if let Some(seal) = ruling.seal {
            self.keep_checkpoint(seal.size)?;
        }

        self.now = self.now.plus_millis(COMMAND_MS);
        Ok(())
    }

    fn keep_checkpoint(&mut self, size: TreeSize) -> anyhow::Result<()> {
        let checkpoint = checkpoint_at(&self.ledger.reader(), size)?.context("a seal")?;
        let text = checkpoint.text();
        let time_s = checkpoint.sealed.as_seconds();
        let log_lines = self.keys.sign(text.as_bytes(), &mut bytes_from("hedge"))?;
        let cosigned = self.cosigners.iter().map(|cosigner| {
            let line = cosigner.sign(text.as_bytes(), time_s)?;
            anyhow::Ok((cosigner.public().node, line))
        });
        let note = assemble_note(&text, &log_lines, &cosigned.collect::<Result<_, _>>()?);
        self.ledger.put_checkpoint(&checkpoint, &note.encode())?;
        Ok(())
    }

    fn item(&self, mix: OperationMix, number: u64) -> anyhow::Result<Item> {
        let get = |subject| {
            let fingerprint = fields(subject)?.fingerprint();
            let semantic = None;
            anyhow::Ok(Operation::Get(Get {
                fingerprint,
                semantic,
            }))
        };

        // In the mixed workload, each group of ten operations misses two new results, sets them,
        // and then hits six earlier ones.
        let group = number / 10;
        let part = number % 10;
        let operation = match (mix, part) {
            (OperationMix::New, _) => get(number)?,
            (OperationMix::Known, _) if number.is_multiple_of(1_000) => set(number)?,
            (OperationMix::Known, _) => get(scatter(number) % (number / 1_000 + 1) * 1_000)?,
            (OperationMix::Records, _) => record(number),
            (OperationMix::Mixed, 0 | 1) => get(2 * group + part)?,
            (OperationMix::Mixed, 2 | 3) => set(2 * group + part - 2)?,
            (OperationMix::Mixed, _) => get(scatter(number) % (2 * group + 2))?,
        };

        Ok(Item::Client(Request {
            tenant: "acme".to_owned(),
            actor: "service-a".to_owned(),
            request_id: request_id(self.now, number)?,
            operation,
        }))
    }

    fn genesis(&self) -> Genesis {
        let public = self.keys.key_set();
        let members = self.cosigners.iter().map(|cosigner| Member {
            node: cosigner.public().node,
            cosigner: cosigner.public().key,
        });
        Genesis {
            origin: ORIGIN.to_owned(),
            cluster_id: ClusterId([0xc1; 16]),
            keys: LogKeys::of(public),
            members: members.collect(),
            rules: self.rules,
            params: Params::DEFAULT,
            former: None,
        }
    }
}

fn set(subject: u64) -> anyhow::Result<Operation> {
    Ok(Operation::Set(Box::new(Set {
        fields: fields(subject)?,
        output_hash: sha3_256(&subject.to_be_bytes()),
        output_len: 1_024,
        media_type: "text/plain; charset=utf-8".to_owned(),
        ttl_ms: TTL_MS,
        told: Metadata::default(),
        semantic: None,
    })))
}

fn record(number: u64) -> Operation {
    let digest = |label: &str| TaggedDigest::sha3(sha3_256(format!("{label}/{number}").as_bytes()));
    let text = |label: &str| Value::from(digest(label).to_string());
    let tokens = Object::from([("input", 812.into()), ("output", 95.into())]);
    let record = Object::from([
        ("capture", "gateway".into()),
        ("finish_reasons", vec!["stop".into()].into()),
        ("http_status", 200.into()),
        ("input_hash", text("input")),
        ("latency_ms", "812.4".into()),
        ("model", "gpt-4o".into()),
        ("model_version", "2024-08-06".into()),
        ("occurred", "2026-05-14T10:00:00Z".into()),
        ("operation", "chat".into()),
        ("output_hash", text("output")),
        ("provider", "openai".into()),
        ("source_seq", Value::Int(number.cast_signed())),
        ("status", "ok".into()),
        ("tokens", tokens.into()),
        ("trace_id", format!("trace-{number}").into()),
    ]);

    let content = |role: &str| {
        let content = Content {
            digest: digest(role).bytes,
            len: 1_024,
            media_type: "text/plain; charset=utf-8".to_owned(),
        };
        (role.to_owned(), content)
    };

    Operation::AddRecord(Box::new(AddRecord {
        subject: Subject::Decision(format!("loan-{number}")),
        kind: "inference".to_owned(),
        schema: "candor.inference/1".to_owned(),
        record,
        content: ["input", "key", "output"].map(content).into(),
    }))
}

fn fields(subject: u64) -> anyhow::Result<FingerprintFields> {
    Ok(super::fields("ledger", subject).to_fingerprint_fields()?)
}

/// Builds a `UUIDv7` from a time and a counter.
fn request_id(time: Micros, number: u64) -> anyhow::Result<RequestId> {
    let millis = u128::from(time.as_millis());
    let number = u128::from(number);
    // RFC 9562: 48 bits of time, the version, the variant, and the counter as the random bits.
    let id = (millis << 80) | (0x7 << 76) | (0b10 << 62) | number;
    RequestId::from_bytes(id.to_be_bytes()).context("a request id")
}

/// Returns a deterministic byte source, so that every run has the same keys.
fn bytes_from(seed: &str) -> impl FnMut(&mut [u8]) + use<> {
    let seed = seed.to_owned();
    let mut block = 0_u64;
    move |target: &mut [u8]| {
        for chunk in target.chunks_mut(32) {
            let bytes = sha3_256_parts(&[seed.as_bytes(), &block.to_be_bytes()]);
            for (to, from) in chunk.iter_mut().zip(bytes) {
                *to = from;
            }
            block += 1;
        }
    }
}
