//! Tests the three layers against an in-memory model, with random changes, batches, flushes, reads
//! and restarts, and almost no space in any layer.

use std::collections::VecDeque;

use candor_ledger::entry::Model;
use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::rules::{Index, Lifecycle, MemoryState};
use rand::rngs::Xoshiro256PlusPlus as Rng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;

/// Most seeds use only the in-memory store, which opens no files.
const SEEDS: u64 = 12;
const SEEDS_ON_DISK: u64 = 2;
const STEPS: u32 = 300;
const INDEXES: [Index; 3] = [Index::Actor, Index::Decision, Index::Kind];

/// INV-5.
#[test]
fn every_layer_and_store_matches_the_in_memory_model() {
    for seed in 0..SEEDS {
        let mut kinds = vec![None];
        if seed < SEEDS_ON_DISK {
            kinds.extend(ENGINES.iter().copied().map(Some));
        }
        for kind in kinds {
            println!("seed {seed} {kind:?}");
            let dir = tempfile::tempdir().unwrap();
            let disk = RealDisk::open(dir.path()).unwrap();
            let mut scenario = Scenario::new(seed, &disk, kind);
            for _ in 0..STEPS {
                scenario.step();
                scenario.compare();
            }
        }
    }
}

struct Scenario {
    rng: Rng,
    disk: RealDisk,
    kind: Option<StateEngine>,
    shared: SharedState,
    all: MemoryState,
    /// The batches that are not flushed yet, each with the model at that point.
    batches: VecDeque<(FlushBatch, MemoryState)>,
    flushed: MemoryState,
    /// A scan that the flushes overtake.
    scan: Option<StoreScan>,
    /// The number of indexed entries so far.
    indexed: u64,
}

impl Scenario {
    fn new(seed: u64, disk: &RealDisk, kind: Option<StateEngine>) -> Self {
        let engine = Self::engine(disk, kind);
        let state = LiveState::empty(engine.open().unwrap(), tiny());
        Self {
            rng: Rng::seed_from_u64(seed),
            disk: disk.clone(),
            kind,
            shared: SharedState::new(state, engine),
            all: MemoryState::new(),
            batches: VecDeque::new(),
            flushed: MemoryState::new(),
            scan: None,
            indexed: 0,
        }
    }

    fn engine(disk: &RealDisk, kind: Option<StateEngine>) -> Box<dyn Engine> {
        match kind {
            // Mix writes through the journal with ingested tables.
            Some(StateEngine::Fjall) => {
                let mut engine = FjallEngine::new(disk, 4 << 20).unwrap();
                engine.ingested_changes_min = 16;
                Box::new(engine)
            }
            Some(kind) => engine(disk, kind),
            None => Box::new(MemoryEngine),
        }
    }

    fn step(&mut self) {
        match self.rng.random_range(0..20) {
            0..7 => self.change(),
            7..9 => self.index(),
            9 => self.scan(),
            10..13 => {
                let batch = self.shared.take_batch();
                self.batches.push_back((batch, self.all.clone()));
            }
            13..17 => self.flush(),
            // A long stretch without a marker, and a queue consumed from its front.
            17 => (0..6).for_each(|_| self.change()),
            18 => self.take_from_the_front(),
            _ if self.rng.random_bool(0.3) => self.start(),
            _ => {}
        }
    }

    fn change(&mut self) {
        let count = self.rng.random_range(1..6);
        let changes: Changes = (0..count)
            .map(|_| {
                let key = self.key();
                let last = Seq(self.rng.random_range(0..4));
                let n = self.rng.random_range(1..4);
                // Subjects are never deleted.
                let gone = !Key::is_subject(&key.to_bytes()) && self.rng.random_bool(0.4);
                (
                    key,
                    (!gone).then_some(Record::Lifecycle(Lifecycle { n, last })),
                )
            })
            .collect();
        self.apply(&changes);
    }

    fn index(&mut self) {
        self.indexed += 1;
        let (tenant, _, name) = self.index_name();
        let seq = Seq(self.indexed);
        index_record(&self.shared, tenant, name, seq);

        let change = |by| {
            let key = Key::Indexed {
                tenant: tenant.to_owned(),
                by,
                name: name.to_owned(),
                seq,
            };
            (key, Some(Record::Present))
        };
        self.all.apply(&Changes::from_iter(INDEXES.map(change)));
    }

    fn index_name(&mut self) -> (&'static str, Index, &'static str) {
        let tenant = ["a", "ab"][self.rng.random_range(0..2)];
        let name = ["a", "ab"][self.rng.random_range(0..2)];
        let by = INDEXES[self.rng.random_range(0..3)];
        (tenant, by, name)
    }

    fn scan(&mut self) {
        let scan = self.scan.take();
        let mut scan = scan.unwrap_or_else(|| self.shared.read().scan_store());
        self.scan = scan.step().unwrap().map(|_| scan);
    }

    fn apply(&mut self, changes: &Changes) {
        self.shared.apply(changes).unwrap();
        self.all.apply(changes);
    }

    fn flush(&mut self) {
        let count = self.rng.random_range(1..4).min(self.batches.len());
        let (batches, mut models): (Vec<_>, Vec<_>) = self.batches.drain(..count).unzip();
        if let Some(all) = models.pop() {
            self.shared.flush_or_hold(batches, TreeSize(0)).unwrap();
            self.flushed = all;
        }
    }

    fn take_from_the_front(&mut self) {
        let within = self.prefix();
        for _ in 0..4 {
            let first = self.shared.read().next(&within, None).unwrap();
            assert_eq!(first, self.all.next(&within, None).unwrap());
            let first = first.filter(|(key, _)| !matches!(key, Key::Indexed { .. }));
            match first {
                Some((key, _)) if !Key::is_subject(&key.to_bytes()) => {
                    self.apply(&Changes::from_iter([(key, None)]));
                }
                _ => return,
            }
        }
    }

    /// Restarts from the store's contents.
    fn start(&mut self) {
        let Some(kind) = self.kind else { return };
        self.batches.clear();
        self.scan = None;
        let gone = LiveState::empty(MemoryEngine.open().unwrap(), tiny());
        self.shared = SharedState::new(gone, Box::new(MemoryEngine));
        wait_for_lock(&self.disk);
        let engine = Self::engine(&self.disk, Some(kind));
        let store = engine.open().unwrap();
        let state = match store.claim().unwrap() {
            Some(claim) => LiveState::load(&store, claim, tiny()).unwrap(),
            None => LiveState::empty(store, tiny()),
        };
        self.shared = SharedState::new(state, engine);
        self.all = self.flushed.clone();
    }

    fn compare(&mut self) {
        assert_eq!(self.shared.read().digest(), self.all.digest());
        for _ in 0..6 {
            let key = self.key();
            let actual = self.shared.read().get(&key).unwrap();
            assert_eq!(actual, self.all.get(&key).unwrap(), "{key:?}");
            let within = self.prefix();
            let key = self.rng.random_bool(0.6).then(|| self.key());
            let after = key.filter(|key| key.to_bytes().starts_with(within.as_bytes()));
            let actual = self.shared.read().next(&within, after.as_ref()).unwrap();
            let want = self.all.next(&within, after.as_ref()).unwrap();
            assert_eq!(actual, want, "{within:?} after {after:?}");
        }
    }

    fn key(&mut self) -> Key {
        let tenant = ["a", "b"][self.rng.random_range(0..2)].to_owned();
        let number = self.rng.random_range(0..12_u8);
        let fingerprint = Fingerprint([number * 16; 32]);
        let at = u64::from(number);
        match self.rng.random_range(0..5) {
            0 => Key::Cascade { cause: Seq(at) },
            1 => Key::Deadline {
                deadline: Micros(at / 3),
                tenant,
                fingerprint,
            },
            2 => Key::ByModel {
                tenant,
                model: model(number % 2),
                fingerprint,
            },
            3 => Key::Request {
                tenant,
                request_id: request_id(number),
                actor: "actor".to_owned(),
            },
            _ => Key::Result {
                tenant,
                fingerprint,
            },
        }
    }

    fn prefix(&mut self) -> Prefix {
        let tenant = ["a", "b"][self.rng.random_range(0..2)];
        match self.rng.random_range(0..8) {
            6 | 7 => {
                let (tenant, by, name) = self.index_name();
                Prefix::indexed(tenant, by, name)
            }
            0 => Prefix::cascades(),
            1 => Prefix::deadlines(),
            2 => Prefix::by_model(tenant, &model(0)),
            3 => Prefix::requests(tenant),
            4 => Prefix::results(tenant, &[16 * self.rng.random_range(0..12)]),
            _ => Prefix::results(tenant, &[]),
        }
    }
}

fn model(number: u8) -> Model {
    Model {
        name: "model".to_owned(),
        version: number.to_string(),
    }
}

fn request_id(number: u8) -> RequestId {
    let mut id = [number; 16];
    id[6] = 0x70;
    id[8] = 0x80;
    RequestId::from_bytes(id).unwrap()
}
