//! Records and index runs for a sample ledger.

use std::collections::BTreeMap;

use candor_ledger::anchoring::LinkedHead;
use candor_ledger::canonical::Object;
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::entry::{Body, RecordAdd, RulesChange, Subject, reserved};
use candor_ledger::head::Head;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::index::{IndexEntry, IndexEvidence, Leaf, Name, Run, RunProof, Slice, names};
use candor_ledger::internal::expiry::{Count, Declaration, ExpiryRecord, Positions, Removal};
use candor_ledger::policy::Policy;
use candor_ledger::rules::{AddRecord, Operation, RULES_V2, RULES_V5, Request};
use candor_ledger::signing::{HeadKey, WitnessKey};
use candor_ledger::tree::{Frontier, MemoryNodes, consistency_path, inclusion_path, root_at};

use crate::sample::{ORIGIN, Sample, TENANT, bytes_from, request_id};

/// Creates a ledger whose rules allow records.
pub fn ledger(seed: &str) -> Sample {
    let mut sample = Sample::new(seed);
    let rules = Body::Rules(RulesChange { rules: RULES_V2 });
    sample.push_by("operator", Subject::Ledger, rules);
    sample
}

pub fn pseudonym(person: &str) -> String {
    TaggedDigest::sha3(sha3_256(person.as_bytes())).to_string()
}

pub fn person(person: &str) -> Name {
    Name::person(&pseudonym(person))
}

/// Appends a decision of [`TENANT`] about a person.
pub fn decide(sample: &mut Sample, person: &str) -> Seq {
    decide_for(sample, TENANT, &pseudonym(person))
}

pub fn decide_for(sample: &mut Sample, tenant: &str, pseudonym: &str) -> Seq {
    let id = format!("loan-{}", sample.lines.len());
    let fields = Object::from([("model", "risk".into()), ("person", pseudonym.into())]);
    add(
        sample,
        tenant,
        &id,
        ("decision", "candor.decision/1"),
        fields,
    )
}

/// Appends the record of a run.
pub fn record_run(sample: &mut Sample, fields: Object) -> Seq {
    let kind = (reserved::INDEX, "candor.index/1");
    add(sample, reserved::TENANT, "index", kind, fields)
}

/// Appends a record. `kind` is its kind and schema.
pub fn add(sample: &mut Sample, tenant: &str, id: &str, kind: (&str, &str), record: Object) -> Seq {
    let add = AddRecord {
        subject: Subject::Decision(id.to_owned()),
        kind: kind.0.to_owned(),
        schema: kind.1.to_owned(),
        record,
        content: BTreeMap::new(),
    };
    let request = Request {
        tenant: tenant.to_owned(),
        actor: "alice".to_owned(),
        request_id: request_id(0, 0),
        operation: Operation::AddRecord(Box::new(add.clone())),
    };
    let body = RecordAdd {
        request: request.digest().unwrap(),
        kind: add.kind,
        schema: add.schema,
        record: add.record,
        content: add.content,
    };
    sample.push(tenant, add.subject, Body::RecordAdd(Box::new(body)))
}

/// Starts rules 5, and appends the first expiry of [`TENANT`]: one case of May 2025 with these entries.
/// Only its form is valid. Returns the removal's position.
pub fn expire(sample: &mut Sample, entries: &[Seq], model: &str, verdict: &str) -> Seq {
    let rules = Body::Rules(RulesChange { rules: RULES_V5 });
    sample.push_by("operator", Subject::Ledger, rules);

    let mut append = |record: ExpiryRecord| {
        let Subject::Decision(id) = record.subject() else {
            unreachable!("expiry has only decisions as subjects");
        };
        let schema = record.schema();
        add(
            sample,
            TENANT,
            &id,
            (record.kind(), &schema),
            record.to_object(),
        )
    };
    let positions = |seqs: &[Seq]| {
        let mut positions = Positions::default();
        assert!(seqs.iter().all(|seq| positions.push(*seq)));
        positions
    };

    let list = append(ExpiryRecord::List(positions(entries)));
    let declaration = Declaration {
        lists: positions(&[list]),
        revision: 1,
        rule: None,
        entries: entries.len().try_into().unwrap(),
        digest: [0; 32],
        floor_ms: 0,
        counts: vec![Count {
            model: model.to_owned(),
            month: "2025-05".to_owned(),
            verdict: verdict.to_owned(),
            subjects: 1,
        }],
    };
    let totals = declaration.totals();
    let declaration = append(ExpiryRecord::Declaration(declaration));
    append(ExpiryRecord::Removal(Removal {
        declaration,
        floor_ms: 0,
        totals,
    }))
}

/// A run in memory, whose leaves a test may falsify.
#[derive(Clone)]
pub struct PlainRun {
    pub from: Seq,
    pub to: Seq,
    pub leaves: Vec<Leaf>,
}

impl PlainRun {
    /// Returns the true run from an entry to the newest seal.
    pub fn of(sample: &Sample, from: Seq) -> Self {
        let to = sample.sealed().last().unwrap();
        let mut leaves = Vec::new();
        for entry in sample
            .entries
            .iter()
            .filter(|entry| (from..=to).contains(&entry.seq))
        {
            for name in names(entry) {
                let leaf = Leaf::new(&entry.tenant, &name, entry.seq);
                leaves.extend([leaf, leaf.group().first_guard(), leaf.group().last_guard()]);
            }
        }

        leaves.sort();
        leaves.dedup();
        Self { from, to, leaves }
    }

    pub fn run(&self, sample: &Sample) -> Run {
        let until = sample.entries[usize::try_from(self.to.0).unwrap()].time;
        let tree = self.tree(self.leaves.len());
        Run::new(self.from..=self.to, until, tree.size().0, tree.root())
    }

    /// Returns the slice with these leaves and a valid proof of their position.
    pub fn slice(&self, start: usize, end: usize) -> Slice {
        let mut nodes = MemoryNodes::new();
        self.leaves.iter().for_each(|leaf| nodes.push(leaf.hash()));

        let mut slice = Slice::default();
        slice.start = u64::try_from(start).unwrap();
        slice.leaves = self.leaves[start..end].to_vec();
        slice.frontier = self.tree(start).nodes().to_vec();
        slice.path = consistency_path(&nodes, self.tree(end).size(), nodes.size()).unwrap();
        slice
    }

    /// Returns the slice for a name of [`TENANT`].
    pub fn slice_for(&self, name: &Name) -> Slice {
        let (start, end) = self.span(name);
        self.slice(start, end)
    }

    /// Returns the positions of a name's leaves with their neighbours.
    pub fn span(&self, name: &Name) -> (usize, usize) {
        let bounds = Leaf::bounds(TENANT, name, &(Seq(0)..=self.to));
        // Searching from the end passes over a leaf that a liar has moved to the front.
        let count = |last: Option<usize>| last.map_or(0, |last| last + 1);
        let first = count(self.leaves.iter().rposition(|leaf| leaf < bounds.start()));
        let after = count(self.leaves.iter().rposition(|leaf| leaf <= bounds.end()));
        (first.saturating_sub(1), self.leaves.len().min(after + 1))
    }

    fn tree(&self, size: usize) -> Frontier {
        let mut tree = Frontier::new();
        self.leaves[..size]
            .iter()
            .for_each(|leaf| tree.push(leaf.hash()));
        tree
    }
}

/// A ledger with two runs. Ann has one record in the first and three in the second.
pub struct Indexed {
    pub sample: Sample,
    pub runs: Vec<(Seq, PlainRun)>,
    pub of_ann: Vec<Seq>,
}

impl Indexed {
    pub fn honest() -> Self {
        Self::with(|_| ())
    }

    /// Lets the operator change the second run before it is recorded.
    pub fn with(falsify: impl FnOnce(&mut PlainRun)) -> Self {
        let mut ledger = Self {
            sample: ledger("index"),
            runs: Vec::new(),
            of_ann: Vec::new(),
        };

        ledger.add_round();
        ledger.index(|_| ());
        for _ in 0..3 {
            ledger.add_round();
        }
        ledger.index(falsify);
        ledger
    }

    fn add_round(&mut self) {
        decide(&mut self.sample, "bob");
        self.of_ann.push(decide(&mut self.sample, "ann"));
        decide_for(&mut self.sample, "other", &pseudonym("ann"));
        let stranger = format!("stranger-{}", self.of_ann.len());
        decide(&mut self.sample, &stranger);
    }

    /// Records a run of all entries since the last one.
    pub fn index(&mut self, falsify: impl FnOnce(&mut PlainRun)) {
        self.sample.seal();
        let from = self.runs.last().map_or(0, |(_, run)| run.to.0 + 1);
        let mut run = PlainRun::of(&self.sample, Seq(from));
        falsify(&mut run);

        let fields = run.run(&self.sample).to_record();
        self.runs.push((record_run(&mut self.sample, fields), run));
        self.sample.seal();
    }

    /// Returns a policy with a witness and a checker, named `witness` and `checker`.
    pub fn policy(&self) -> Policy {
        let line = |name| format!("{name} {name} {}\n", witness_key(name).verifier_key());
        let lines = line("witness") + &line("checker");
        self.sample.policy().with_lines(&lines).unwrap()
    }

    pub fn head(&self, signer: &str, size: u64) -> LinkedHead {
        let nodes = &self.sample.nodes;
        let size = TreeSize(size);
        let head = Head::new(ORIGIN, size, root_at(nodes, size).unwrap());

        let key = HeadKey::generate(ORIGIN, &mut bytes_from("head")).unwrap();
        let mut note = key.sign(&head).unwrap();
        let cosignature = witness_key(signer).cosign(&note.text, 1_800_000_000);
        note.signatures.push(cosignature.unwrap());

        let path = consistency_path(nodes, size, self.sample.sealed()).unwrap();
        LinkedHead::new(note.encode(), path)
    }

    /// Adds the checker's head.
    pub fn checked(&self, mut file: IndexEvidence) -> IndexEvidence {
        file.outside.heads = vec![self.head("checker", self.sample.sealed().0)];
        file
    }

    /// Returns the file that follows from the recorded runs, without a head.
    pub fn file(&self, names: &[Name]) -> IndexEvidence {
        let note = self.sample.notes[&self.sample.sealed().0].clone();
        let mut file = IndexEvidence::new(ORIGIN, TENANT, names.to_vec(), note);

        let mut disclosed = Vec::new();
        for (record, run) in &self.runs {
            let slices = file.names.iter().map(|name| run.slice_for(name)).collect();
            file.runs.push(RunProof::new(*record, slices));
            file.to = run.to;

            for name in names.iter().filter(|name| !name.is_wildcard()) {
                let bounds = Leaf::bounds(TENANT, name, &(Seq(0)..=run.to));
                let (start, end) = run.span(name);
                let listed = run.leaves[start..end]
                    .iter()
                    .filter(|leaf| bounds.contains(leaf));
                disclosed.extend(listed.map(|leaf| leaf.seq()));
            }
            disclosed.push(*record);
        }

        self.show(&mut file, &disclosed);
        file
    }

    /// Adds entries to a file.
    pub fn show(&self, file: &mut IndexEvidence, seqs: &[Seq]) {
        for seq in seqs {
            let line = self.sample.lines[usize::try_from(seq.0).unwrap()].clone();
            let path = inclusion_path(&self.sample.nodes, *seq, self.sample.sealed()).unwrap();
            file.entries.push(IndexEntry::new(
                *seq,
                String::from_utf8(line).unwrap(),
                path,
            ));
        }

        file.entries.sort_by_key(|entry| entry.index);
        file.entries.dedup();
    }
}

fn witness_key(name: &str) -> WitnessKey {
    WitnessKey::generate(name, &mut bytes_from(name)).unwrap()
}
