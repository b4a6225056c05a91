#![allow(clippy::unwrap_used, reason = "test")]

use super::*;
use crate::env::sim::SimDisk;
use crate::env::sim::every_crash::{CrashPoint, CrashSampling, every_crash};

fn keys(seed: u8) -> Arc<SigningKeys> {
    let mut fill = |bytes: &mut [u8]| bytes.fill(seed);
    Arc::new(SigningKeys::generate("log.example/acme", &mut fill).unwrap())
}

/// Opens the store as a start does, given the two sets that `keys/log.key` may hold.
fn open(disk: &SimDisk, sets: [&Arc<SigningKeys>; 2]) -> KeyStore {
    let text = disk.read(LOG_KEY_PATH).unwrap().unwrap();
    let mut sets = sets.into_iter();
    let primary = sets.find(|keys| keys.to_secret_text().as_bytes() == text);
    KeyStore::open(disk, primary.unwrap(), true, &ConfiguredSecrets::default()).unwrap()
}

#[tokio::test]
async fn no_crash_during_a_rotation_loses_keys_that_are_still_needed() {
    let old = keys(1);
    let new = keys(2);
    let old_id = old.key_set().id();
    let new_id = new.key_set().id();
    let disk = SimDisk::new();
    disk.create_dir_all(DIRECTORY).unwrap();
    disk.sync_dir("").unwrap();
    let text = old.to_secret_text();
    disk.write_durable(LOG_KEY_PATH, text.as_bytes(), MODE_SECRET)
        .unwrap();
    disk.record();

    let store = open(&disk, [&old, &new]);
    store.install(&disk, &new).unwrap();
    let installed = disk.history_len();
    store.retire(&disk, &new_id, &[old_id]).unwrap();

    let sampling = CrashSampling {
        crash_interval: 1_000,
        kill_interval: 1_000,
        exhaustive_steps: 0..0,
        torn: 0,
    };
    every_crash(
        &disk.history().unwrap(),
        sampling,
        async |disk, at: &CrashPoint| {
            let store = open(disk, [&old, &new]);
            let holds = |id| store.ring.get(id).is_some();
            assert!(at.step < installed || holds(&new_id), "{at:?}");
            assert!(holds(&old_id) || holds(&new_id), "{at:?}");
            store.install(disk, &new).unwrap();
            store.retire(disk, &new_id, &[old_id]).unwrap();
            assert_eq!(list_key_files(disk).unwrap(), [""; 0], "{at:?}");
            assert_eq!(open(disk, [&old, &new]).ring.ids(), [new_id], "{at:?}");
        },
    )
    .await;
}
