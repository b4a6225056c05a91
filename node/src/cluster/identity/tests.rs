//! Tests of peer admission and of recovery from damaged identity files.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]
use super::*;
use crate::env::sim::{SimDisk, SimEnv};

fn mark(term: u64, index: u64) -> LogMark {
    LogMark { term, index }
}

#[test]
fn wiped_cloned_and_rolled_back_directories_are_rejected_under_the_old_id() {
    let boots = |ids: &[&str]| ids.iter().map(ToString::to_string).collect::<Vec<_>>();
    let mut memory = KnownPeers::default();
    memory.admit(2, "aa", &boots(&["b1"]), mark(0, 0)).unwrap();
    memory.acknowledged(2, mark(3, 70));

    // A normal restart: the same directory, one more boot ID, and the complete log.
    memory
        .admit(2, "aa", &boots(&["b1", "b2"]), mark(3, 71))
        .unwrap();

    // The running node acknowledged more entries while its second hello was in flight.
    memory.acknowledged(2, mark(3, 72));
    memory
        .admit(2, "aa", &boots(&["b1", "b2"]), mark(3, 71))
        .unwrap();

    let wiped = memory.admit(2, "cc", &boots(&["b9"]), mark(0, 0));
    assert_eq!(wiped, Err(PeerRefused::Incarnation { node: 2 }));
    let clone = memory.admit(2, "aa", &boots(&["b1", "b3"]), mark(3, 71));
    assert_eq!(clone, Err(PeerRefused::Boot { node: 2 }));
    let older = memory.admit(2, "aa", &boots(&["b1", "b2", "b4"]), mark(3, 71));
    assert!(matches!(older, Err(PeerRefused::RolledBack { .. })));

    // A later term outranks a longer log of an earlier one, as in Raft.
    memory
        .admit(2, "aa", &boots(&["b1", "b2", "b5"]), mark(4, 10))
        .unwrap();
}

#[test]
fn a_changed_byte_is_repaired_from_the_redundant_copy() {
    let disk = SimDisk::new();
    let env = SimEnv::new(disk.clone(), 1);
    let first = Identity::start(&env, 3).unwrap();
    let mut memory = KnownPeers::load(&env, &first).unwrap();
    memory
        .admit(2, "aa", &["b1".to_owned()], mark(1, 1))
        .unwrap();
    memory.acknowledged(2, mark(3, 70));
    memory.save(&env).unwrap();
    for path in [IDENTITY_PATH, PEERS_PATH] {
        for path in [path.to_owned(), format!("{path}.copy")] {
            let len = disk.read(&path).unwrap().unwrap().len();
            for byte in 0..len {
                let damaged = disk.fork();
                damaged.flip_bit(&path, byte, 1).unwrap();
                let env = SimEnv::new(damaged, 2);
                let identity = Identity::start(&env, 3).unwrap();
                assert_eq!(identity.incarnation, first.incarnation, "`{path}` {byte}");
                assert_eq!(
                    identity.boot_ids[..1],
                    first.boot_ids[..],
                    "`{path}` {byte}"
                );
                let loaded = KnownPeers::load(&env, &identity).unwrap();
                assert_eq!(loaded.peers, memory.peers, "`{path}` {byte}");
            }
        }
    }
}

#[test]
fn a_copy_is_ignored_after_an_earlier_release_updated_only_the_file() {
    let disk = SimDisk::new();
    let env = SimEnv::new(disk.clone(), 1);
    let identity = Identity::start(&env, 3).unwrap();
    let mut memory = KnownPeers::load(&env, &identity).unwrap();
    memory
        .admit(2, "aa", &["b1".to_owned()], mark(1, 1))
        .unwrap();
    memory.save(&env).unwrap();

    let copies = [IDENTITY_PATH, PEERS_PATH].map(|path| format!("{path}.copy"));
    let old = copies
        .each_ref()
        .map(|copy| disk.read(copy).unwrap().unwrap());

    let between = Identity::start(&env, 3).unwrap();
    let mut memory = KnownPeers::load(&env, &between).unwrap();
    memory.acknowledged(2, mark(3, 70));
    memory.save(&env).unwrap();
    for (copy, bytes) in copies.iter().zip(&old) {
        disk.write_durable(copy, bytes, FILE_MODE).unwrap();
    }

    let identity = Identity::start(&env, 3).unwrap();
    assert_eq!(identity.boot_ids[..2], between.boot_ids[..]);
    let loaded = KnownPeers::load(&env, &identity).unwrap();
    assert_eq!(loaded.peers, memory.peers);
}

#[test]
fn a_peer_recognises_a_node_after_any_number_of_starts_that_it_did_not_see() {
    let env = SimEnv::new(SimDisk::new(), 1);
    let mut peers = [KnownPeers::default(), KnownPeers::default()];
    let mut meet = |peer: u64, identity: &Identity| {
        let memory = &mut peers[usize::try_from(peer).unwrap() - 1];
        let admitted = memory.admit(3, &identity.incarnation, &identity.boot_ids, mark(0, 0));
        let mut seen = SeenBoots::load(env.disk()).unwrap();
        seen.note(env.disk(), peer, identity.boot_id(), true);
        admitted
    };
    meet(1, &Identity::start(&env, 3).unwrap()).unwrap();

    // Node 1 is away while node 2 sees every start.
    for _ in 0..3 * BOOT_IDS_MAX {
        meet(2, &Identity::start(&env, 3).unwrap()).unwrap();
    }
    let last = Identity::start(&env, 3).unwrap();
    assert_eq!(last.boot_ids.len(), BOOT_IDS_MAX);
    assert_eq!(meet(1, &last), Ok(()));
}
