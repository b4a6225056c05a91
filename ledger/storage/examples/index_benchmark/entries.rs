//! A synthetic ledger: decisions with four names each, and a seal after every hundred entries.

use std::collections::BTreeMap;

use candor_ledger::canonical::Object;
use candor_ledger::digest::ChainHash;
use candor_ledger::entry::{Body, Entry, Nonce, RecordAdd, Seal, Subject, reserved};
use candor_ledger::ids::Seq;
use candor_ledger::index::{RUN_SCHEMA, Run};
use candor_ledger::time::Micros;

pub(crate) const TENANT: &str = "acme";
const ENTRIES_PER_SEAL: u64 = 100;

pub(crate) fn pseudonym(person: u64) -> String {
    format!("sha3-256:{person:064x}")
}

/// Makes the entries in order. Only what the index reads is real: they are chained at seals alone.
pub(crate) struct Entries {
    pub(crate) size: u64,
    persons: u64,
    head: ChainHash,
    /// Reused, because a debug build would otherwise spend most of its time here.
    decision: Entry,
    /// The latest seal or run record.
    other: Entry,
}

impl Entries {
    pub(crate) fn new(persons: u64) -> Self {
        let fields = Object::from([
            ("model", "credit-risk".into()),
            ("model_version", "4.2.0".into()),
            ("prediction", "declined".into()),
        ]);
        let decision = record(TENANT, "decision", "candor.decision/1", fields);
        Self {
            size: 0,
            persons,
            head: ChainHash::EMPTY,
            other: decision.clone(),
            decision,
        }
    }

    pub(crate) fn next(&mut self) -> &Entry {
        if self.size % ENTRIES_PER_SEAL == ENTRIES_PER_SEAL - 1 {
            return self.seal();
        }

        let entry = &mut self.decision;
        entry.subject = Subject::Decision(format!("loan-{}", self.size));
        if let Body::RecordAdd(body) = &mut entry.body {
            let person = pseudonym(self.size % self.persons);
            body.record.insert("person".to_owned(), person.into());
        }

        entry.seq = Seq(self.size);
        entry.prev = self.head;
        self.size += 1;
        entry
    }

    pub(crate) fn seal(&mut self) -> &Entry {
        let keyset = [0; 32];
        let prev_seal = None;
        self.other.body = Body::Seal(Seal { keyset, prev_seal });
        self.other.tenant = String::new();
        self.other.subject = Subject::Ledger;
        self.assign_position();
        self.head = ChainHash::of(&self.other.encode());
        &self.other
    }

    pub(crate) fn record_run(&mut self, run: &Run) -> &Entry {
        self.other = record(
            reserved::TENANT,
            reserved::INDEX,
            RUN_SCHEMA,
            run.to_record(),
        );
        self.assign_position();
        &self.other
    }

    /// Makes `other` the next entry of the ledger.
    fn assign_position(&mut self) {
        self.other.seq = Seq(self.size);
        self.other.prev = self.head;
        self.size += 1;
    }
}

fn record(tenant: &str, kind: &str, schema: &str, record: Object) -> Entry {
    let body = RecordAdd {
        kind: kind.to_owned(),
        schema: schema.to_owned(),
        record,
        content: BTreeMap::new(),
        request: [0; 32],
    };
    Entry {
        seq: Seq(0),
        prev: ChainHash::EMPTY,
        time: Micros(1_778_752_800_000_000),
        tenant: tenant.to_owned(),
        subject: Subject::Decision("index".to_owned()),
        n: 1,
        subject_prev: None,
        actor: "service".to_owned(),
        request_id: None,
        nonce: Nonce([0; 16]),
        body: Body::RecordAdd(Box::new(body)),
    }
}
