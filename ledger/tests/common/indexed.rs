//! Records and index runs for a sample ledger. Included by tests of several crates.
#![allow(dead_code, reason = "no test uses all of it")]

use std::collections::BTreeMap;

use candor_ledger::canonical::Object;
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::entry::{Body, RecordAdd, RulesChange, Subject, reserved};
use candor_ledger::ids::Seq;
use candor_ledger::index::{Leaf, Name, Run, Slice, names};
use candor_ledger::rules::{AddRecord, Operation, RULES_V2, Request};
use candor_ledger::tree::{Frontier, MemoryNodes, consistency_path};

use crate::sample::{Sample, TENANT, request_id};

/// Creates a ledger whose rules allow records.
pub(crate) fn ledger(seed: &str) -> Sample {
    let mut sample = Sample::new(seed);
    let rules = Body::Rules(RulesChange { rules: RULES_V2 });
    sample.push_by("operator", Subject::Ledger, rules);
    sample
}

pub(crate) fn pseudonym(person: &str) -> String {
    TaggedDigest::sha3(sha3_256(person.as_bytes())).to_string()
}

pub(crate) fn person(person: &str) -> Name {
    Name::person(&pseudonym(person))
}

/// Appends a decision of [`TENANT`] about a person.
pub(crate) fn decide(sample: &mut Sample, person: &str) -> Seq {
    decide_for(sample, TENANT, &pseudonym(person))
}

pub(crate) fn decide_for(sample: &mut Sample, tenant: &str, pseudonym: &str) -> Seq {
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
pub(crate) fn record_run(sample: &mut Sample, fields: Object) -> Seq {
    let kind = (reserved::INDEX, "candor.index/1");
    add(sample, reserved::TENANT, "index", kind, fields)
}

fn add(sample: &mut Sample, tenant: &str, id: &str, kind: (&str, &str), record: Object) -> Seq {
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

/// A run in memory, whose leaves a test may falsify.
#[derive(Clone)]
pub(crate) struct PlainRun {
    pub(crate) from: Seq,
    pub(crate) to: Seq,
    pub(crate) leaves: Vec<Leaf>,
}

impl PlainRun {
    /// Returns the true run from an entry to the newest seal.
    pub(crate) fn of(sample: &Sample, from: Seq) -> Self {
        let to = sample.sealed().last().unwrap();
        let mut leaves = Vec::new();
        for entry in sample
            .entries
            .iter()
            .filter(|it| (from..=to).contains(&it.seq))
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

    pub(crate) fn run(&self, sample: &Sample) -> Run {
        let until = sample.entries[usize::try_from(self.to.0).unwrap()].time;
        let tree = self.tree(self.leaves.len());
        Run::new(self.from..=self.to, until, tree.size().0, tree.root())
    }

    /// Returns the slice with these leaves and a valid proof of their position.
    pub(crate) fn slice(&self, start: usize, end: usize) -> Slice {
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
    pub(crate) fn slice_for(&self, name: &Name) -> Slice {
        let (start, end) = self.span(name);
        self.slice(start, end)
    }

    /// Returns the positions of a name's leaves with their neighbours.
    pub(crate) fn span(&self, name: &Name) -> (usize, usize) {
        let bounds = Leaf::bounds(TENANT, name, &(Seq(0)..=self.to));
        let first = self
            .leaves
            .iter()
            .take_while(|it| *it < bounds.start())
            .count();
        let after = self
            .leaves
            .iter()
            .take_while(|it| *it <= bounds.end())
            .count();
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
