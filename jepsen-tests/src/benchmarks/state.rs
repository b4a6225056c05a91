//! `candor-jepsen state`: measures the state store at any size. A child process runs the real path
//! from `decide` to disk without Raft; it is then killed with SIGKILL and the state is reopened.
//!
//! Each operation is a get of a new fingerprint, which creates an entry and a subject. The rest of
//! a node (Raft, seals, signatures, gRPC) uses no memory that grows with the number of subjects.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use crate::workload::fields;
use anyhow::{Context as _, ensure};
use candor_client::Fields as _;
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::entry::{ClusterId, Genesis, LogKeys, Member};
use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::ids::{NodeId, RequestId, TreeSize};
use candor_ledger::rules::{self, Get, Item, Operation, Params, RULES_V1, Request, Stamp, decide};
use candor_ledger::time::Micros;
use candor_node::config::{StateEngine, StateSection};
use candor_node::data::shared_state::SharedState;
use candor_node::data::state::{self, FlushBatch};
use candor_node::data::store::{Ledger, MarkerDraft, MarkerWriter, OpenedLedger};
use candor_node::env::real::RealDisk;
use clap::{Args, ValueEnum};

/// Operations in one command.
const COMMAND: u64 = 256;
/// Commands between two markers.
const MARKER_EVERY: u64 = 64;
/// Lookups per latency measurement.
const LOOKUPS: u64 = 20_000;
/// 2026-05-14T10:00:00Z
const START: Micros = Micros(1_778_752_800_000_000);

#[derive(Args)]
pub struct Arguments {
    /// Number of subjects to grow to.
    #[arg(long, default_value_t = 10_000_000)]
    subjects: u64,
    /// The storage engine.
    #[arg(long, value_enum, default_value = "fjall")]
    engine: EngineName,
    /// Memory for the state, in MiB.
    #[arg(long, default_value_t = 512)]
    memory_mib: usize,
    /// Working directory, either empty or from an earlier run. Default: a temporary one.
    #[arg(long, value_name = "FOLDER")]
    folder: Option<PathBuf>,
    /// Run only one phase, in this process. The benchmark starts itself this way for each phase.
    #[arg(long, value_enum, hide = true)]
    part: Option<Part>,
}

#[derive(Clone, Copy, ValueEnum)]
enum EngineName {
    Fjall,
    Sled,
}

#[derive(Clone, Copy, ValueEnum)]
enum Part {
    Grow,
    Open,
}

pub(crate) fn run(arguments: &Arguments) -> anyhow::Result<()> {
    let folder = arguments.folder.as_deref();
    match (arguments.part, folder) {
        (Some(Part::Grow), Some(folder)) => grow(arguments, folder),
        (Some(Part::Open), Some(folder)) => open(arguments, folder),
        (Some(_), None) => anyhow::bail!("`--part` requires `--folder`"),
        (None, Some(folder)) => run_both_parts(arguments, folder),
        (None, None) => {
            let folder = tempfile::tempdir()?;
            run_both_parts(arguments, folder.path())
        }
    }
}

/// Grows the state in one process, kills that, and reopens the state in another.
fn run_both_parts(arguments: &Arguments, folder: &Path) -> anyhow::Result<()> {
    let mut growing = part(arguments, folder, "grow")?
        .stdout(Stdio::piped())
        .spawn()?;
    let lines = BufReader::new(
        growing
            .stdout
            .take()
            .context("the child has no standard output")?,
    )
    .lines();
    for line in lines {
        let line = line?;
        println!("{line}");
        if line == GROWN {
            break;
        }
    }

    growing.kill()?;
    growing.wait()?;
    println!("killed with SIGKILL; reopening:");
    let opened = part(arguments, folder, "open")?.status()?;
    anyhow::ensure!(opened.success(), "cannot reopen the state");
    Ok(())
}

/// The last line that the growing process prints before it waits to be killed.
const GROWN: &str = "grown";

fn part(arguments: &Arguments, folder: &Path, name: &str) -> anyhow::Result<Command> {
    let mut command = Command::new(std::env::current_exe()?);
    let engine = arguments.engine.to_possible_value().context("a name")?;
    command
        .arg("state")
        .args(["--part", name])
        .arg("--folder")
        .arg(folder);
    command.args(["--engine", engine.get_name()]);
    command.args(["--subjects", &arguments.subjects.to_string()]);
    command.args(["--memory-mib", &arguments.memory_mib.to_string()]);
    Ok(command)
}

fn grow(arguments: &Arguments, folder: &Path) -> anyhow::Result<()> {
    let parts = arguments.open(folder)?;
    let started = Instant::now();
    let mut at_three_millions = None;
    let from = subjects_in(parts.0.size());

    let shared_state = grow_by(parts, from..arguments.subjects, |until| {
        let rss = rss_mib()?;
        let rate = per_second(until - from, started.elapsed());
        println!(
            "{until} subjects: {rss} MiB resident, {rate} per second so far, state {} MiB \
                 on disk",
            disk_mib(&folder.join("state"))?
        );
        if until / 1_000_000 == 3 {
            at_three_millions = Some(rss);
        }
        Ok(())
    })?;

    let rss = rss_mib()?;
    println!(
        "{} subjects: {rss} MiB resident at the end",
        arguments.subjects
    );
    if let Some(before) = at_three_millions {
        println!(
            "memory from 3x10^6 on: {before} -> {rss} MiB, {}",
            percent(rss, before)
        );
    }

    let bytes = disk_mib(&folder.join("state"))? << 20;
    println!(
        "state on disk: {} bytes per subject",
        bytes / arguments.subjects.max(1)
    );
    latencies(&shared_state, arguments.subjects, fingerprint)?;
    println!("{GROWN}");
    std::thread::sleep(Duration::from_hours(1));
    Ok(())
}

/// Looks up each subject once and persists the ledger and state as a node does. Calls `on_million`
/// with the count after every million subjects.
pub(crate) fn grow_by(
    (mut ledger, markers, shared_state): Parts,
    subjects: Range<u64>,
    mut on_million: impl FnMut(u64) -> anyhow::Result<()>,
) -> anyhow::Result<SharedState> {
    let newest = markers.newest().clone();
    let draft = |ledger: &Ledger<RealDisk>| {
        let membership = newest.membership.clone();
        ledger.draft_marker(newest.last_applied, membership, newest.sealed)
    };
    let log = rules::log(&*shared_state.read())?;
    let (from, rules) = log.map_or((START, RULES_V1), |log| (log.time, log.rules));
    let (sender, writer) = spawn_marker_writer(markers, shared_state.clone());

    let mut next = subjects.start;
    let mut command = 0_u64;
    while next < subjects.end {
        let until = subjects.end.min(next + COMMAND);
        let stamp = Stamp {
            rules,
            ..stamp(from, next)
        };
        apply(&mut ledger, &shared_state, &stamp, next..until)?;
        if next / 1_000_000 != until / 1_000_000 {
            on_million(until)?;
        }

        next = until;
        command += 1;
        if command.is_multiple_of(MARKER_EVERY) || shared_state.read().needs_flush() {
            sender.send((draft(&ledger), shared_state.take_batch()))?;
            while shared_state.read().is_full() {
                std::thread::sleep(Duration::from_millis(1));
            }
        }
    }

    sender.send((draft(&ledger), shared_state.take_batch()))?;
    drop(sender);
    writer
        .join()
        .map_err(|_| anyhow::anyhow!("the marker lane panicked"))??;
    Ok(shared_state)
}

fn open(arguments: &Arguments, folder: &Path) -> anyhow::Result<()> {
    let (ledger, _, shared_state) = arguments.open(folder)?;
    let subjects = subjects_in(ledger.size());
    latencies(&shared_state, subjects, fingerprint)?;
    println!(
        "{subjects} subjects: {} MiB resident after that",
        rss_mib()?
    );
    Ok(())
}

pub(crate) type Parts = (Ledger<RealDisk>, MarkerWriter<RealDisk>, SharedState);

impl Arguments {
    fn open(&self, folder: &Path) -> anyhow::Result<Parts> {
        let engine = match self.engine {
            EngineName::Fjall => StateEngine::Fjall,
            EngineName::Sled => StateEngine::Sled,
        };
        let memory_bytes = self.memory_mib << 20;
        open_all(
            folder,
            &StateSection {
                engine,
                memory_bytes,
            },
        )
    }
}

/// Opens the ledger and state in a stopped node's directory, with the same checks as at startup.
pub(crate) fn open_all(folder: &Path, config: &StateSection) -> anyhow::Result<Parts> {
    fs::create_dir_all(folder)?;
    let disk = RealDisk::open(folder)?;
    let started = Instant::now();
    let OpenedLedger {
        ledger,
        markers,
        marker,
        ..
    } = Ledger::open(disk.clone())?;
    let (engine, limits) = state::engine_in(&disk, config);
    let (state, origin) = state::open(engine.as_ref(), limits, &ledger.reader(), &marker)?;

    println!(
        "opened at {} entries in {:.1?}: {origin:?}, {} MiB resident",
        marker.size,
        started.elapsed(),
        rss_mib()?
    );
    Ok((ledger, markers, SharedState::new(state, engine)))
}

type WriterThread = std::thread::JoinHandle<anyhow::Result<()>>;

/// Spawns a thread that writes markers and persists the state in the background, as a node does.
fn spawn_marker_writer(
    mut markers: MarkerWriter<RealDisk>,
    shared_state: SharedState,
) -> (mpsc::Sender<(MarkerDraft, FlushBatch)>, WriterThread) {
    let (sender, receiver) = mpsc::channel();
    let writer = std::thread::spawn(move || {
        for (draft, cut) in receiver {
            let durable = markers.write(draft)?.size;
            shared_state.flush(&cut, durable)?;
        }
        Ok(())
    });
    (sender, writer)
}

fn apply(
    ledger: &mut Ledger<RealDisk>,
    shared_state: &SharedState,
    stamp: &Stamp,
    subjects: Range<u64>,
) -> anyhow::Result<()> {
    let mut items = Vec::new();
    if ledger.size() == TreeSize(0) {
        items.push(Item::Genesis(Box::new(genesis()?)));
    }

    for subject in subjects {
        items.push(get(subject, fingerprint, stamp.time)?);
    }

    let decision = decide(&*shared_state.read(), stamp, &items, false)?;
    ensure!(
        decision.entries.len() == items.len(),
        "a lookup was refused"
    );

    let lines: Vec<&[u8]> = decision.entries.iter().map(|(_, line)| &line[..]).collect();
    ledger.append(&lines)?;
    shared_state.apply(&decision.changes)?;
    Ok(())
}

/// Measures `decide` with one operation per command, on cold, hot and new subjects.
pub(crate) fn latencies(
    shared_state: &SharedState,
    subjects: u64,
    fingerprint_of: impl Fn(u64) -> anyhow::Result<Fingerprint>,
) -> anyhow::Result<()> {
    let spread = |at: u64| super::scatter(at) % subjects.max(1);
    let cases: [(&str, &dyn Fn(u64) -> u64); 3] = [
        ("cold (any subject)", &spread),
        ("hot (100 subjects)", &|at| spread(at % 100)),
        ("never seen", &|at| u64::MAX / 2 + at),
    ];

    for (name, choose_subject) in cases {
        let mut durations = Vec::new();
        for at in 0..LOOKUPS {
            let stamp = stamp(START, subjects + at);
            let items = [get(choose_subject(at), &fingerprint_of, stamp.time)?];
            let view = shared_state.read();
            let started = Instant::now();
            decide(&*view, &stamp, &items, false)?;
            durations.push(started.elapsed());
        }

        durations.sort_unstable();
        let quantile = |per_mille: usize| {
            durations
                .get(durations.len() * per_mille / 1_000)
                .copied()
                .unwrap_or_default()
        };
        println!(
            "decide, {name}: p50 {:.1?}, p99 {:.1?}, p99.9 {:.1?}",
            quantile(500),
            quantile(990),
            quantile(999)
        );
    }
    Ok(())
}

/// Counts the entries other than genesis.
fn subjects_in(size: TreeSize) -> u64 {
    size.0.saturating_sub(1)
}

fn stamp(from: Micros, at: u64) -> Stamp {
    Stamp {
        time: from.plus_millis(at / 10),
        seed: sha3_256(&at.to_be_bytes()),
        rules: RULES_V1,
    }
}

fn get(
    subject: u64,
    fingerprint_of: impl Fn(u64) -> anyhow::Result<Fingerprint>,
    now: Micros,
) -> anyhow::Result<Item> {
    // A UUIDv7: six bytes of time, the subject as the random bits, then the version and variant.
    let mut id = [0; 16];
    let millis = now.as_millis().to_be_bytes();
    for (to, from) in id.iter_mut().zip(millis.iter().skip(2)) {
        *to = *from;
    }

    for (to, from) in id.iter_mut().skip(8).zip(subject.to_be_bytes()) {
        *to = from;
    }
    for (index, bits) in [(6, 0x70), (8, 0x80)] {
        if let Some(byte) = id.get_mut(index) {
            *byte = bits;
        }
    }

    Ok(Item::Client(Request {
        tenant: "acme".to_owned(),
        actor: "service-a".to_owned(),
        request_id: RequestId::from_bytes(id).context("a request id")?,
        operation: Operation::Get(Get {
            fingerprint: fingerprint_of(subject)?,
            semantic: None,
        }),
    }))
}

pub(crate) fn fingerprint(subject: u64) -> anyhow::Result<Fingerprint> {
    let fields = fields(&subject.to_string()).to_fingerprint_fields()?;
    Ok(fields.fingerprint())
}

fn genesis() -> anyhow::Result<Genesis> {
    // RFC 8032 section 7.1, test 1. Nothing is signed here.
    let point = "d75a980182b10ab7d54bfed3c964073a0ee172f3daa62325af021a68f707511a";
    let digest = TaggedDigest::parse(point)?;
    Ok(Genesis {
        origin: "log.example/growth".to_owned(),
        cluster_id: ClusterId([0xc1; 16]),
        keys: LogKeys {
            suite: 1,
            raw: [digest.bytes.to_vec(), vec![7; 1_952], vec![7; 32]],
        },
        members: vec![Member {
            node: NodeId(1),
            cosigner: [1; 32],
        }],
        rules: RULES_V1,
        params: Params::DEFAULT,
        former: None,
    })
}

fn rss_mib() -> anyhow::Result<u64> {
    let status = fs::read_to_string("/proc/self/status")?;
    Ok(kib(&status, "VmRSS:")? / 1_024)
}

/// Parses a memory field of `/proc/<pid>/status`, in KiB.
pub(crate) fn kib(status: &str, name: &'static str) -> anyhow::Result<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix(name));
    let kib = line.and_then(|line| line.split_whitespace().next());
    Ok(kib.context(name)?.parse()?)
}

/// Returns a directory's disk usage in MiB, not counting holes in sparse files.
pub(crate) fn disk_mib(folder: &Path) -> anyhow::Result<u64> {
    use std::os::unix::fs::MetadataExt as _;
    let mut blocks = 0;
    let mut folders = vec![folder.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder)? {
            let entry = entry?;
            // Compaction may delete a table during the scan.
            let Ok(meta) = entry.metadata() else { continue };
            if meta.is_dir() {
                folders.push(entry.path());
            } else {
                blocks += meta.blocks();
            }
        }
    }
    Ok((blocks * 512) >> 20)
}

fn per_second(count: u64, took: Duration) -> u64 {
    let millis = u64::try_from(took.as_millis()).unwrap_or(u64::MAX).max(1);
    count * 1_000 / millis
}

fn percent(now: u64, before: u64) -> String {
    let percent = now * 1_000 / before.max(1);
    format!("{}.{} %", percent / 10, percent % 10)
}
