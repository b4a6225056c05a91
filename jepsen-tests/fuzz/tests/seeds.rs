//! A fuzzer only gets past a parser's first check if its seeds do.
#![allow(clippy::unwrap_used, reason = "test")]

use std::fs;
use std::path::Path;

type Check = fn(&[u8]) -> bool;

const TARGETS: [(&str, Check); 8] = [
    ("canonical_json", candor_fuzz::canonical_json),
    ("entry", candor_fuzz::entry),
    ("evidence", candor_fuzz::evidence),
    ("import", candor_fuzz::import),
    ("note", candor_fuzz::note),
    ("policy", candor_fuzz::policy),
    ("server_sent_events", candor_fuzz::server_sent_events),
    ("wal_frame", candor_fuzz::wal_frame),
];

#[test]
fn every_target_accepts_its_seeds_and_refuses_other_bytes() {
    for (target, check) in TARGETS {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("seeds");
        let seeds: Vec<_> = fs::read_dir(folder.join(target)).unwrap().collect();
        assert!(!seeds.is_empty(), "{target} has no seed");
        for seed in seeds {
            let path = seed.unwrap().path();
            assert!(check(&fs::read(&path).unwrap()), "{}", path.display());
        }
        assert!(!check(b"\xff"), "{target} accepts anything");
    }
}
