//! Measures the size of index evidence, and the time to produce and to verify it.

use std::collections::BTreeMap;
use std::time::Instant;

use anyhow::{Context as _, ensure};
use candor_ledger::anchoring::AuditOptions;
use candor_ledger::checkpoint::{Checkpoint, assemble_note};
use candor_ledger::digest::ChainHash;
use candor_ledger::entry::{Body, Entry};
use candor_ledger::ids::{NodeId, Seq};
use candor_ledger::index::{
    Builder, ExpectedIndex, IndexEntry, IndexEvidence, MATCHES_MAX, Name, verify_index_evidence,
};
use candor_ledger::policy::Policy;
use candor_ledger::signature::{CosignerKey, SigningKeys};
use candor_ledger::tree::{MemoryNodes, inclusion_path, leaf_hash};
use candor_ledger::verify::Outcome;
use candor_storage::index::Directory;

use crate::entries::{Entries, TENANT, pseudonym};

const ORIGIN: &str = "bench.example/index";

struct Ledger {
    builder: Builder,
    tree: MemoryNodes,
    /// The entries that the proofs show: those of person 0, and the runs' records.
    lines: BTreeMap<Seq, String>,
    persons: u64,
}

impl Ledger {
    fn push(&mut self, entry: &Entry) -> anyhow::Result<()> {
        self.builder.push(entry)?;
        let is_run = matches!(&entry.body, Body::RecordAdd(_)) && entry.tenant != TENANT;
        if is_run || entry.seq.0.is_multiple_of(self.persons) {
            let line = entry.encode();
            self.tree.push(leaf_hash(&line));
            self.lines.insert(entry.seq, String::from_utf8(line)?);
        } else {
            self.tree.push(leaf_hash(&entry.seq.0.to_be_bytes()));
        }
        Ok(())
    }

    /// Returns the checkpoint of a seal with its note, and a policy that accepts it.
    fn sign(&self, seal: &Entry) -> anyhow::Result<(Checkpoint, String, Policy)> {
        let keys = SigningKeys::generate(ORIGIN, &mut |bytes| bytes.fill(1))?;
        let checkpoint = Checkpoint {
            origin: ORIGIN.to_owned(),
            size: self.tree.size(),
            root: self.tree.root(),
            chain: ChainHash::of(&seal.encode()),
            keyset: keys.key_set().id(),
            sealed: seal.time,
        };

        let text = checkpoint.text();
        let mut members = Vec::new();
        let mut node_lines = BTreeMap::new();
        for seed in 1..=3 {
            let node = NodeId(seed.into());
            let key = CosignerKey::generate(ORIGIN, node, &mut |bytes| bytes.fill(10 + seed))?;
            node_lines.insert(node, key.sign(text.as_bytes(), seal.time.as_seconds())?);
            members.push(key.public().clone());
        }

        let log_lines = keys.sign(text.as_bytes(), &mut |bytes| bytes.fill(2))?;
        let note = assemble_note(&text, &log_lines, &node_lines).encode();
        Ok((
            checkpoint,
            note,
            Policy::for_cluster(keys.key_set(), &members)?,
        ))
    }

    fn prove(&self, person: u64, note: &str) -> anyhow::Result<IndexEvidence> {
        let names = vec![Name::person(&pseudonym(person)), Name::any_keyed_person()];
        let mut file = IndexEvidence::new(ORIGIN, TENANT, names, note.to_owned());
        let cover = self.builder.cover();
        file.to = cover.size().last().context("there is no run")?;
        file.runs = cover.prove(TENANT, &file.names, &(file.from..=file.to), MATCHES_MAX)?;

        for (seq, line) in &self.lines {
            let is_match = line.contains(&format!(r#""person":"{}""#, pseudonym(person)));
            if is_match || file.runs.iter().any(|run| run.record == *seq) {
                let path = inclusion_path(&self.tree, *seq, self.tree.size())?;
                file.entries.push(IndexEntry::new(*seq, line.clone(), path));
            }
        }
        Ok(file)
    }
}

pub(crate) fn run(count: u64, runs: u64) -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let persons = count.div_ceil(10);
    let mut ledger = Ledger {
        builder: Builder::open(Directory::open(dir.path())?)?,
        tree: MemoryNodes::new(),
        lines: BTreeMap::new(),
        persons,
    };

    let mut entries = Entries::new(persons);
    for round in 1..=runs {
        while entries.size < count * round / runs {
            ledger.push(entries.next())?;
        }
        ledger.push(entries.seal())?;
        if let Some(run) = ledger.builder.build()? {
            let record = entries.record_run(run.run());
            ledger.push(record)?;
            ledger.builder.commit(run, record.seq)?;
        }
    }

    let seal = entries.seal();
    ledger.push(seal)?;
    let (checkpoint, note, policy) = ledger.sign(seal)?;
    let mut expected = ExpectedIndex::default();
    expected.replayed = Some((checkpoint.size, checkpoint.root));

    let merged = ledger.builder.cover().runs().len();
    println!(
        "{} entries in {merged} runs; the checkpoint has {} bytes",
        checkpoint.size,
        note.len()
    );

    // Person 0 has entries, and person number `persons` has none.
    for person in [0, persons] {
        let start = Instant::now();
        let text = ledger.prove(person, &note)?.render();
        let produced = start.elapsed();

        let start = Instant::now();
        let file = IndexEvidence::parse(text.as_bytes())?;
        let report = verify_index_evidence(&file, &policy, &expected, &AuditOptions::default());
        let verified = start.elapsed();
        ensure!(
            report.report.outcome == Outcome::Proved,
            "{:?}",
            report.report.findings
        );

        let matches = report.matches.unwrap_or_default().len();
        let len = text.len();
        println!(
            "{matches} matches: {len} bytes, produced in {produced:.1?}, verified in {verified:.1?}"
        );
    }
    Ok(())
}
