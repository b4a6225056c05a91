//! Tests that a node keeps the identity and keys that others know it by, across crashes.
#![allow(clippy::unwrap_used, reason = "test")]

use candor_ledger::canonical::Value;
use candor_ledger::digest::sha3_256;
use candor_ledger::entry::{ClusterId, Genesis, LogKeys, Member, Params};
use candor_ledger::rules::RULES_V1;

use super::*;
use crate::cluster::genesis::StoredGenesis;
use crate::cluster::identity::{Identity, KnownPeers, LogMark};
use crate::env::sim::every_crash::{CrashPoint, CrashSampling, every_crash};
use crate::env::sim::{SimDisk, SimEnv};

const NODE: NodeId = NodeId(3);

/// The identity that one start advertised to others.
#[derive(Clone, Debug, PartialEq)]
struct Advertised {
    incarnation: String,
    boot_id: String,
    cosigner: Option<[u8; 32]>,
    genesis: Option<[u8; 32]>,
    /// The log position that it remembers a peer acknowledging.
    acknowledged: u64,
}

/// Runs a start up to the point where it would listen. Each `seed` gives different random bytes.
fn start(disk: &SimDisk, seed: u64) -> (Identity, Keys, Option<StoredGenesis>, KnownPeers) {
    let env = SimEnv::new(disk.clone(), seed);
    let identity = Identity::start(&env, NODE.0).unwrap();
    let keys = Keys::load(&env, NODE).unwrap();
    let genesis = StoredGenesis::load(&env, None).unwrap();
    let memory = KnownPeers::load(&env, &identity).unwrap();
    (identity, keys, genesis, memory)
}

/// Checks whether the node still knows that a peer acknowledged `index`.
fn remembers(memory: &KnownPeers, index: u64) -> bool {
    let back = LogMark {
        term: 1,
        index: index.saturating_sub(1),
    };
    let boots = ["b1", "b2"].map(str::to_owned);
    memory.clone().admit(1, "aa", &boots, back).is_err()
}

fn advertised(disk: &SimDisk, seed: u64) -> (Identity, Advertised) {
    let (identity, keys, genesis, memory) = start(disk, seed);
    let advertised = Advertised {
        incarnation: identity.incarnation.clone(),
        boot_id: identity.boot_id().to_owned(),
        cosigner: keys.cosigner.map(|key| key.public().key),
        genesis: genesis.map(|genesis| genesis.digest),
        acknowledged: (1..4)
            .filter(|index| remembers(&memory, *index))
            .count()
            .try_into()
            .unwrap(),
    };
    (identity, advertised)
}

fn genesis(keys: &Keys) -> Vec<u8> {
    let log = keys.log.as_ref().unwrap().key_set();
    let own = keys.cosigner.as_ref().unwrap().public();
    let body = Genesis {
        origin: log.origin().to_owned(),
        cluster_id: ClusterId([1; 16]),
        keys: LogKeys::of(log),
        members: vec![Member {
            node: NODE,
            cosigner: own.key,
        }],
        rules: RULES_V1,
        params: Params::DEFAULT,
        former: None,
    };
    Value::Object(body.to_object()).to_bytes()
}

#[tokio::test]
async fn a_crash_at_any_step_of_the_first_starts_preserves_the_advertised_identity() {
    let disk = SimDisk::new();
    let mut draws = 0_u64;
    let mut fill = |bytes: &mut [u8]| {
        for piece in bytes.chunks_mut(32) {
            draws += 1;
            let hash = sha3_256(&draws.to_le_bytes());
            piece.iter_mut().zip(hash).for_each(|(to, from)| *to = from);
        }
    };
    let log = SigningKeys::generate("log.example/acme", &mut fill).unwrap();
    disk.create_dir_all("keys").unwrap();
    disk.sync_dir("").unwrap();

    let text = log.to_secret_text();
    disk.write_durable(LOG_KEY_PATH, text.as_bytes(), MODE_SECRET)
        .unwrap();
    disk.record();

    // The identity that others may have seen by each step.
    let mut seen: Vec<(usize, Advertised)> = Vec::new();
    for life in 1..=2 {
        let (_, keys, _, mut memory) = start(&disk, life);
        let env = SimEnv::new(disk.clone(), 10 + life);
        let bytes = genesis(&keys);
        StoredGenesis::prepare(&env, &bytes, NODE, &keys).unwrap();
        let mark = LogMark {
            term: 1,
            index: life,
        };
        memory.admit(1, "aa", &["b1".to_owned()], mark).unwrap();
        memory.acknowledged(1, mark);
        memory.save(&env).unwrap();

        let (_, advertised) = advertised(&disk, 20 + life);
        seen.push((disk.history_len(), advertised));
        disk.kill();
    }

    let history = disk.history().unwrap();
    let sampling = CrashSampling {
        // A start takes 50 ms in this build, because it derives the log keys.
        crash_interval: 100,
        kill_interval: 8,
        exhaustive_steps: 0..0,
        torn: 0,
    };
    let mut lives = 100;
    let states = every_crash(&history, sampling, async |disk, at: &CrashPoint| {
        lives += 1;
        let (identity, advertised) = advertised(disk, lives);
        let last = seen.iter().rev().find(|(step, _)| *step <= at.step);
        if let Some((_, last)) = last {
            assert_eq!(advertised.incarnation, last.incarnation, "{at:?}");
            assert!(identity.boot_ids.contains(&last.boot_id), "{at:?}");
            assert_eq!(advertised.cosigner, last.cosigner, "{at:?}");
            assert_eq!(advertised.genesis, last.genesis, "{at:?}");
            assert!(advertised.acknowledged >= last.acknowledged, "{at:?}");
        }

        // The boot ID differs for each start. Everything else must be stable.
        Advertised {
            boot_id: String::new(),
            ..advertised
        }
    })
    .await;
    println!(
        "identity, keys, genesis: {} steps, {states} states",
        history.len()
    );
    assert!(states > 200, "only {states} states");
}

#[test]
fn a_changed_byte_in_the_genesis_is_repaired_from_the_ledger_even_if_it_still_parses() {
    const FILE: &str = "genesis.json";
    let disk = SimDisk::new();
    let env = SimEnv::new(disk.clone(), 1);
    let mut fill = |bytes: &mut [u8]| bytes.fill(1);
    let log = SigningKeys::generate("log.example/acme", &mut fill).unwrap();
    install(&env, &log.to_secret_text()).unwrap();
    let keys = Keys::load(&env, NODE).unwrap();
    let bytes = genesis(&keys);
    let stored = StoredGenesis::prepare(&env, &bytes, NODE, &keys).unwrap();
    let mut readable = 0;
    let mut unreadable = 0;
    for byte in (0..bytes.len()).step_by(13) {
        let damaged = disk.fork();
        damaged.flip_bit(FILE, byte, 0).unwrap();
        let env = SimEnv::new(damaged.clone(), 2);
        match StoredGenesis::load(&env, None) {
            Ok(_) => readable += 1,
            Err(_) => unreadable += 1,
        }
        let loaded = StoredGenesis::load(&env, Some(&stored.body)).unwrap();
        assert_eq!(loaded.unwrap().digest, stored.digest, "byte {byte}");
        assert_eq!(damaged.read(FILE).unwrap().as_ref(), Some(&bytes));
    }
    assert!(readable > 0 && unreadable > 0, "{readable} {unreadable}");
}

#[test]
fn installed_log_keys_cannot_be_replaced_by_different_ones() {
    let mut draws = 0;
    let mut keys = |origin: &str| {
        draws += 1;
        let mut fill = |bytes: &mut [u8]| bytes.fill(draws);
        let keys = SigningKeys::generate(origin, &mut fill).unwrap();
        keys.to_secret_text()
    };
    let ours = keys("log.example/acme");
    let same_name = keys("log.example/acme");
    let disk = SimDisk::new();
    let env = SimEnv::new(disk.clone(), 1);
    let error = install(&env, "no keys").unwrap_err().to_string();
    assert!(error.starts_with("`keys.log`: "), "{error}");

    install(&env, &ours).unwrap();
    install(&env, &ours).unwrap();
    disk.flip_bit(LOG_KEY_PATH, 3, 0).unwrap();
    let damaged = Keys::load(&env, NODE).err().unwrap().to_string();
    assert!(damaged.contains("candor ops keys install"), "{damaged}");
    install(&env, &ours).unwrap();

    // An operator copies the file with an editor.
    let saved = format!("\u{feff}{}", ours.replace('\n', "\r\n"));
    disk.write_durable(LOG_KEY_PATH, saved.as_bytes(), MODE_SECRET)
        .unwrap();
    disk.kill();
    let env = SimEnv::new(disk, 2);
    let loaded = Keys::load(&env, NODE).unwrap().log.unwrap();
    assert_eq!(loaded.key_set().origin(), "log.example/acme");
    let error = install(&env, &same_name).unwrap_err();
    assert!(matches!(error, KeysError::OtherLog { .. }), "{error}");
}
