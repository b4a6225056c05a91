//! Fetches from sources that send bad data, stall, lag or crash.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use candor_ledger::checkpoint::assemble_note;
use candor_ledger::digest::sha3_256;
use candor_ledger::entry::{ClusterId, Genesis, LogKeys, Member, Params};
use candor_ledger::ids::NodeId;
use candor_ledger::rules::RULES_V1;
use candor_ledger::signature::{CosignerKey, SigningKeys};
use candor_ledger::tree::consistency_path;
use tonic::Status;

use super::*;
use crate::cluster::peers::Page;
use crate::cluster::snapshot::fetch::{Fetcher, Sources};
use crate::cluster::snapshot::roster::Roster;
use crate::cluster::snapshot::{incoming, install};
use crate::commit::consensus::encode_membership;
use crate::commit::snapshots::Progress;
use crate::data::store::{Ledger, OpenedLedger};
use crate::env::Disk as _;
use crate::env::sim::{SimDisk, SimEnv};

const ORIGIN: &str = "candor.example/log";
const OLD: u64 = 12;
pub(super) const NEW: u64 = 90;
/// Entries a source sends at once.
const PAGE: u64 = 7;

/// The signing keys of a log and of its members.
pub(super) struct Log {
    keys: SigningKeys,
    cosigners: Vec<CosignerKey>,
}

impl Log {
    pub(super) fn new(seed: u8) -> Self {
        let mut draws = u16::from(seed) << 8;
        let mut fill = |bytes: &mut [u8]| {
            for piece in bytes.chunks_mut(32) {
                draws += 1;
                piece.copy_from_slice(&sha3_256(&draws.to_le_bytes())[..piece.len()]);
            }
        };
        let keys = SigningKeys::generate(ORIGIN, &mut fill).unwrap();
        let cosigner = |node| CosignerKey::generate(ORIGIN, NodeId(node), &mut fill).unwrap();
        let cosigners = (1..=3).map(cosigner).collect();
        Self { keys, cosigners }
    }

    fn roster(&self) -> Roster {
        let raw = self.keys.key_set();
        let member = |key: &CosignerKey| Member {
            node: key.public().node,
            cosigner: key.public().key,
        };
        Roster::from_genesis(&Genesis {
            origin: ORIGIN.to_owned(),
            cluster_id: ClusterId([1; 16]),
            keys: LogKeys::of(raw),
            members: self.cosigners.iter().map(member).collect(),
            rules: RULES_V1,
            params: Params::DEFAULT,
            former: None,
        })
    }

    fn note(&self, size: u64, cosigner_count: usize) -> String {
        let checkpoint = Checkpoint {
            origin: ORIGIN.to_owned(),
            size: TreeSize(size),
            root: root_at(&nodes(size), TreeSize(size)).unwrap(),
            chain: ChainHash::of(&entry(size - 1)),
            keyset: self.keys.key_set().id(),
            sealed: Micros(1_700_000_000_000_000),
        };
        let text = checkpoint.text();
        let mut fill = |bytes: &mut [u8]| bytes.fill(9);
        let lines = self.keys.sign(text.as_bytes(), &mut fill).unwrap();
        let vouched = self.cosigners.iter().take(cosigner_count).map(|key| {
            let line = key.sign(text.as_bytes(), 1_700_000_000).unwrap();
            (key.public().node, line)
        });
        assemble_note(&text, &lines, &vouched.collect()).encode()
    }

    pub(super) fn manifest(&self, size: u64, cosigner_count: usize) -> Manifest {
        let kept = [size / 4, size / 2].map(|size| {
            let note = self.note(size, 3);
            (size, crc32c::crc32c(note.as_bytes()))
        });
        let members = (1..=8).map(|node| (node, format!("node-{node}:1 node-{node}:2")));
        Manifest {
            membership: encode_membership(members.collect()),
            note: self.note(size, cosigner_count),
            kept: BTreeMap::from(kept),
            ..manifest(size)
        }
    }
}

/// How a source responds to requests.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Behaviour {
    Honest,
    /// Flips one bit in one entry.
    WrongByte,
    /// Returns nothing although the data exists.
    Short,
    /// Returns entries from another position.
    Stale,
    /// Sends the paths of a ledger with other entries.
    Forked,
    Stalls,
    Behind,
    /// Responds to this many requests, then fails.
    DiesAfter(usize),
}

pub(super) struct FakeSources {
    behaviours: BTreeMap<u64, Behaviour>,
    notes: BTreeMap<u64, String>,
    requests: BTreeMap<u64, AtomicUsize>,
    /// The first entry that was requested.
    pub(super) first: AtomicU64,
}

impl FakeSources {
    pub(super) fn of(log: &Log, behaviours: &[(u64, Behaviour)]) -> Arc<Self> {
        Arc::new(Self {
            behaviours: behaviours.iter().copied().collect(),
            notes: [NEW / 4, NEW / 2, NEW]
                .map(|size| (size, log.note(size, 3)))
                .into(),
            requests: behaviours
                .iter()
                .map(|(node, _)| (*node, AtomicUsize::new(0)))
                .collect(),
            first: AtomicU64::new(u64::MAX),
        })
    }

    fn requests(&self, node: u64) -> usize {
        self.requests[&node].load(Ordering::SeqCst)
    }

    async fn behaviour(&self, node: u64, address: &str) -> Result<Behaviour, Status> {
        assert_eq!(address, format!("node-{node}:1"));
        let Some(behaviour) = self.behaviours.get(&node).copied() else {
            return Err(Status::unavailable("down"));
        };

        let before = self.requests[&node].fetch_add(1, Ordering::SeqCst);
        match behaviour {
            Behaviour::Stalls => std::future::pending().await,
            Behaviour::Behind => Err(Status::out_of_range("shorter")),
            Behaviour::DiesAfter(limit) if before >= limit => Err(Status::unavailable("dead")),
            other => Ok(other),
        }
    }
}

impl Sources for Arc<FakeSources> {
    async fn page(
        &self,
        node: u64,
        address: &str,
        range: Range<Seq>,
        proof: TreeSize,
    ) -> Result<Page, Status> {
        let behaviour = self.behaviour(node, address).await?;
        if range.start < range.end {
            self.first.fetch_min(range.start.0, Ordering::SeqCst);
        }

        let end = range.end.0.min(range.start.0 + PAGE);
        let mut sent = entries(range.start.0..end);
        match behaviour {
            Behaviour::WrongByte => {
                let mut bytes = sent
                    .pop()
                    .unwrap_or_else(|| Bytes::from_static(b"??"))
                    .to_vec();
                bytes[1] ^= 1;
                sent.push(bytes.into());
            }
            Behaviour::Short => sent.clear(),
            Behaviour::Stale => sent = entries(0..end - range.start.0),
            _ => {}
        }

        let mut tree = MemoryNodes::new();
        let shift = u64::from(behaviour == Behaviour::Forked);
        (0..proof.0).for_each(|seq| tree.push(leaf_hash(&entry(seq + shift))));
        let path = consistency_path(&tree, TreeSize(end), proof).unwrap_or_default();
        Ok(Page {
            entries: sent,
            path,
        })
    }

    async fn note(
        &self,
        node: u64,
        address: &str,
        size: TreeSize,
    ) -> Result<Option<String>, Status> {
        let behaviour = self.behaviour(node, address).await?;
        let stored = self.notes.get(&size.0).cloned();
        Ok(match behaviour {
            Behaviour::WrongByte => stored.map(|text| text.replace("candor 1", "candor 2")),
            Behaviour::Short => None,
            _ => stored,
        })
    }
}

fn old_ledger(disk: &SimDisk) -> OpenedLedger<SimDisk> {
    let mut opened = Ledger::open(disk.clone()).unwrap();
    if opened.marker.size.0 == 0 {
        opened.ledger.append(&entries(0..OLD)).unwrap();
        let draft = opened
            .ledger
            .draft_marker(Some(pos(OLD)), None, TreeSize(0));
        opened.markers.write(draft).unwrap();
    }
    opened
}

/// Runs a node that is offered a snapshot until the fetch is complete.
async fn fetch(disk: &SimDisk, log: &Log, offer: &Manifest, fakes: &Arc<FakeSources>) -> Progress {
    receive(disk, &old_ledger(disk), log, offer, fakes).await
}

pub(super) async fn receive(
    disk: &SimDisk,
    opened: &OpenedLedger<SimDisk>,
    log: &Log,
    offer: &Manifest,
    fakes: &Arc<FakeSources>,
) -> Progress {
    let shelf =
        SnapshotRegistry::load(disk, opened.marker.last_applied, opened.ledger.size()).unwrap();
    let bytes = Bytes::from(offer.encode());
    assert!(matches!(
        shelf.offered(8, offer.at, Some(bytes)),
        Receiving::Fetching { .. }
    ));

    let roster = log.roster();
    let fetcher = Fetcher {
        env: SimEnv::new(disk.clone(), 1),
        node: 7,
        shelf: shelf.clone(),
        reader: opened.ledger.reader(),
        roster: Box::new(move || Some(roster.clone())),
        sources: Arc::clone(fakes),
    };
    tokio::select! {
        () = fetcher.run() => {}
        () = tokio::time::sleep(Duration::from_mins(50)) => {}
    }
    shelf.progress()
}

fn installed(disk: &SimDisk) -> OpenedLedger<SimDisk> {
    let opened = Ledger::open(disk.clone()).unwrap();
    install::apply_staged(disk, opened).unwrap().0
}

#[tokio::test(start_paused = true)]
async fn a_source_that_sends_bad_data_or_stalls_is_replaced() {
    let log = Log::new(1);
    let disk = SimDisk::new();
    let fakes = FakeSources::of(
        &log,
        &[
            (1, Behaviour::WrongByte),
            (2, Behaviour::Short),
            (3, Behaviour::Stale),
            (4, Behaviour::Stalls),
            (5, Behaviour::Behind),
            (6, Behaviour::DiesAfter(3)),
            (8, Behaviour::Honest),
        ],
    );
    let progress = fetch(&disk, &log, &log.manifest(NEW, 2), &fakes).await;
    assert_eq!(progress.stage, Stage::Installing, "{progress:?}");
    assert_eq!((progress.done, progress.total), (NEW, NEW));
    assert_eq!(progress.notes, 2, "each note is progress");
    assert_eq!(progress.refused, 3);
    for bad_source in 1..=3 {
        assert!(
            fakes.requests(bad_source) <= 3,
            "a bad source was retried immediately"
        );
    }

    assert_eq!(
        fakes.first.load(Ordering::SeqCst),
        OLD,
        "its own entries are not fetched"
    );

    let opened = installed(&disk);
    assert_eq!(opened.marker.size, TreeSize(NEW));
    let kept: Vec<u64> = opened.marker.checkpoints.by_size.keys().copied().collect();
    assert_eq!(kept, [NEW / 4, NEW / 2]);
}

#[tokio::test(start_paused = true)]
async fn a_fetch_resumes_after_a_restart_and_a_leader_change() {
    let log = Log::new(2);
    let disk = SimDisk::new();
    let dying = FakeSources::of(&log, &[(1, Behaviour::DiesAfter(6))]);
    let offer = log.manifest(NEW, 3);
    let progress = fetch(&disk, &log, &offer, &dying).await;
    assert_eq!(progress.stage, Stage::Fetching);

    let done = progress.done;
    assert!((OLD + 1..NEW).contains(&done), "{done}");

    // The process crashes. The next leader offers another snapshot of the same ledger.
    disk.kill();
    let honest = FakeSources::of(&log, &[(8, Behaviour::Honest)]);
    let later = Manifest {
        at: pos(NEW + 5),
        ..offer
    };
    let progress = fetch(&disk, &log, &later, &honest).await;
    assert_eq!(progress.stage, Stage::Installing);
    assert_eq!(
        honest.first.load(Ordering::SeqCst),
        done,
        "nothing is fetched twice"
    );

    // Repeat with a corrupted staged byte: the mismatching data is fetched again, not installed.
    let disk = SimDisk::new();
    let dying = FakeSources::of(&log, &[(1, Behaviour::DiesAfter(6))]);
    fetch(&disk, &log, &later, &dying).await;
    disk.kill();
    disk.flip_bit(&format!("{}/{OLD:012}.jsonl", incoming::FOLDER), 40, 0)
        .unwrap();
    let honest = FakeSources::of(&log, &[(1, Behaviour::WrongByte), (8, Behaviour::Honest)]);
    let progress = fetch(&disk, &log, &later, &honest).await;
    assert_eq!(progress.stage, Stage::Installing);
    assert_eq!(honest.first.load(Ordering::SeqCst), OLD);
    disk.kill();
    assert_eq!(installed(&disk).marker.size, TreeSize(NEW));
}

/// Nothing else can repair this damage, because the checkpoint that covers it arrives with the
/// snapshot.
#[tokio::test(start_paused = true)]
async fn damaged_entries_after_the_latest_checkpoint_are_fetched_too() {
    let log = Log::new(5);
    let disk = SimDisk::new();
    let fakes = FakeSources::of(&log, &[(8, Behaviour::Honest)]);
    let mut opened = old_ledger(&disk);
    let sealed = 8;
    let kept = opened
        .ledger
        .put_checkpoint(&checkpoint(sealed), &note(sealed));
    kept.unwrap();

    let marked = opened
        .ledger
        .draft_marker(Some(pos(OLD)), None, TreeSize(sealed));
    opened.markers.write(marked).unwrap();
    drop(opened);
    disk.kill();
    let opened = old_ledger(&disk);

    // The tree node over entries 8 to 11.
    disk.flip_bit("ledger/tree/02-000000000000", 2 * 32 + 5, 0)
        .unwrap();
    let progress = receive(&disk, &opened, &log, &log.manifest(NEW, 3), &fakes).await;
    assert_eq!(progress.stage, Stage::Installing, "{progress:?}");
    assert_eq!(fakes.first.load(Ordering::SeqCst), sealed);
    drop(opened);
    disk.kill();
    assert_eq!(installed(&disk).marker.size, TreeSize(NEW));
}

#[tokio::test(start_paused = true)]
async fn an_offer_without_the_log_signatures_or_a_cosigning_majority_is_rejected() {
    let log = Log::new(3);
    let disk = SimDisk::new();
    let fakes = FakeSources::of(&log, &[(8, Behaviour::Honest)]);
    let foreign = Log::new(4).manifest(NEW, 3);
    let mut changed = log.manifest(NEW, 3);
    changed.note = changed.note.replace("sealed 2023", "sealed 2024");
    for refused in [foreign, changed, log.manifest(NEW, 1)] {
        let progress = fetch(&disk, &log, &refused, &fakes).await;
        assert_ne!(progress.stage, Stage::Installing);
        assert_eq!(disk.stat(incoming::INSTALL).unwrap(), None);
        disk.kill();
    }
    assert_eq!(installed(&disk).marker.size, TreeSize(OLD));
}
