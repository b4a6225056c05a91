//! Runs each check on its seeds, and on the same few mutations of them in every run.
#![allow(clippy::indexing_slicing, reason = "test")]

use std::collections::BTreeSet;
use std::fs;
use std::panic::catch_unwind;
use std::path::{Path, PathBuf};

type Check = fn(&[u8]) -> bool;

/// Defines a test for each target, and the list of their names.
macro_rules! targets {
    ($($name:ident,)*) => {
        const TARGETS: &[&str] = &[$(stringify!($name)),*];

        mod holds_for_seeds_and_their_mutations {
            $(#[test] fn $name() { super::run(stringify!($name), crate::$name); })*
        }
    };
}

targets! {
    archive_index,
    canonical_json,
    command,
    entry,
    evidence,
    export,
    import,
    index_evidence,
    journal_lines,
    json_array,
    multipart,
    ndjson,
    note,
    policy,
    report_bundle,
    server_sent_events,
    tile,
    timestamp,
    wal_frame,
    witness_request,
}

/// The bytes that a target gets in all, which bounds its time, and the limit for small seeds.
const BYTES_PER_TARGET: usize = 4 << 20;
const MUTATIONS_PER_TARGET_MAX: usize = 2_000;

/// Values at which lengths, numbers and strings tend to go wrong.
const EDGES: [&[u8]; 12] = [
    b"\0",
    b"\n",
    b"\r\n",
    b"\"",
    b"\\",
    b"-",
    b"0",
    b"\x80",
    b"\xc3\xa9",
    b"\xff\xff\xff\xff",
    b"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01",
    b"18446744073709551615",
];

#[test]
fn every_program_and_directory_of_seeds_is_tested() {
    let tested: BTreeSet<_> = TARGETS.iter().map(ToString::to_string).collect();
    for folder in ["seeds", "targets"] {
        let stem = |path: &PathBuf| path.file_stem().unwrap().to_string_lossy().into_owned();
        let found: BTreeSet<_> = files(folder).iter().map(stem).collect();
        assert_eq!(found, tested, "{folder}");
    }
}

fn run(target: &str, check: Check) {
    assert!(!check(b"\xff"), "{target} accepts anything");
    let seeds = files(&format!("seeds/{target}"));
    assert!(!seeds.is_empty(), "{target} has no seed");
    for path in &seeds {
        let seed = fs::read(path).unwrap();
        // A fuzzer only gets past a parser's first check if its seeds do.
        assert!(check(&seed), "{} is refused", path.display());
        let count = MUTATIONS_PER_TARGET_MAX.min(BYTES_PER_TARGET / seed.len()) / seeds.len();
        let mut mutator = Mutator::new(&seed);
        for number in 0..count {
            let input = mutator.next();
            if catch_unwind(|| check(&input)).is_err() {
                let path = path.display();
                let input = input.escape_ascii();
                panic!("mutation {number} of {path} fails:\n{input}");
            }
        }
    }
}

fn files(folder: &str) -> Vec<PathBuf> {
    let files = fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(folder)).unwrap();
    files.map(|file| file.unwrap().path()).collect()
}

struct Mutator<'a> {
    seed: &'a [u8],
    /// The positions of separators. Most other bytes of a signed file are in its signatures.
    separators: Vec<usize>,
    state: u64,
}

impl<'a> Mutator<'a> {
    fn new(seed: &'a [u8]) -> Self {
        let is_separator =
            |at: &usize| !seed[*at].is_ascii_alphanumeric() && !b"+/".contains(&seed[*at]);
        Self {
            seed,
            separators: (0..seed.len()).filter(is_separator).chain([0]).collect(),
            state: 1,
        }
    }

    /// Returns the seed with one or two edits.
    fn next(&mut self) -> Vec<u8> {
        let mut bytes = self.seed.to_vec();
        for _ in 0..=self.below(2) {
            let at = self.position().min(bytes.len());
            let end = (at + 1 + self.below(8)).min(bytes.len());
            let edge = EDGES[self.below(EDGES.len())];
            match self.below(8) {
                0 | 1 if at < end => bytes[at] ^= 1 << self.below(8),
                2 if at < end => bytes[at] = bytes[at].wrapping_add(1),
                3 => drop(bytes.drain(at..end)),
                4 => drop(bytes.splice(at..end, edge.iter().copied())),
                5 => drop(bytes.splice(at..at, edge.iter().copied())),
                6 => {
                    let part = self.seed[self.position()..].iter().take(1 + self.below(64));
                    drop(bytes.splice(at..at, part.copied()));
                }
                _ => bytes.truncate(at),
            }
        }
        bytes
    }

    fn position(&mut self) -> usize {
        if self.below(4) == 0 {
            return self.below(self.seed.len());
        }
        let separator = self.below(self.separators.len());
        (self.separators[separator] + self.below(3)).min(self.seed.len())
    }

    /// Draws from a linear congruential generator, so that no dependency can change the inputs.
    fn below(&mut self, bound: usize) -> usize {
        self.state = self
            .state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        usize::try_from(self.state >> 33).unwrap() % bound
    }
}
