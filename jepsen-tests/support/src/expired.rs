//! Expiries for a sample ledger. Nothing here checks them, so a test can make false ones.

use std::collections::BTreeMap;

use candor_ledger::canonical::{self, Object, Value};
use candor_ledger::entry::{Body, Entry, RecordAdd, RulesChange, Subject};
use candor_ledger::ids::Seq;
use candor_ledger::internal::ValueExt as _;
use candor_ledger::internal::expiry::{
    Count, Declared, Expiring, ExpiryRecord, Positions, Stub, Totals, UNJUDGED, to_request,
};
use candor_ledger::rules::{AddRecord, Operation, RULES_V5, Request, settings};

use crate::indexed;
use crate::sample::{Sample, TENANT, request_id};

/// The id of the case that expires.
pub const CASE: &str = "loan-of-ann";

/// Creates a sealed ledger whose cases may expire after this many days. [`CASE`] has the entries 3 and
/// 5, from before the rules that know expiry, and another case has entry 4.
pub fn ledger(seed: &str, days: u32) -> Sample {
    let mut sample = indexed::ledger(seed);
    for id in [CASE, "loan-of-bob", CASE] {
        note(&mut sample, id);
    }
    let rules = Body::Rules(RulesChange { rules: RULES_V5 });
    sample.push_by("operator", Subject::Ledger, rules);

    let value =
        format!(r#"{{"expire":true,"grace_days":0,"rule":[{{"days":{days},"name":"all"}}]}}"#);
    let setting = AddRecord {
        subject: settings::subject(),
        kind: settings::KIND.to_owned(),
        schema: settings::SCHEMA.to_owned(),
        record: Object::from([
            ("revision", Value::number(1)),
            ("section", "retention".into()),
            ("value", canonical::parse(value.as_bytes()).unwrap()),
        ]),
        content: BTreeMap::new(),
    };
    add_by(&mut sample, "alice", setting);
    let confirmation = to_request(&ExpiryRecord::Confirmation(1));
    add_by(&mut sample, "second", confirmation);

    sample.seal();
    sample
}

/// Like [`ledger`], after [`CASE`] has expired. It still has its lines.
pub fn after_removal(seed: &str) -> (Sample, Declared) {
    let mut sample = ledger(seed, 0);
    let declared = declare(&mut sample, &[3, 5], UNJUDGED);
    remove(&mut sample, &declared);
    (sample, declared)
}

/// Adds a record to a case, which leaves nothing to judge.
pub fn note(sample: &mut Sample, id: &str) -> Seq {
    let fields = Object::from([("model", "risk".into())]);
    indexed::add(sample, TENANT, id, ("note", "note/1"), fields)
}

/// Sets or lifts a legal hold on [`CASE`].
pub fn hold(sample: &mut Sample, action: &str) -> Seq {
    let fields = Object::from([("action", action.into())]);
    indexed::add(sample, TENANT, CASE, ("hold", "candor.hold/1"), fields)
}

/// Declares these entries as one case with this verdict, and seals.
pub fn declare(sample: &mut Sample, seqs: &[u64], verdict: &str) -> Declared {
    let mut entries = Expiring::new(TENANT);
    for seq in seqs {
        entries.push(&sample.entries[index(Seq(*seq))].encode());
    }

    let list = record(sample, &ExpiryRecord::List(entries.positions().clone()));
    let mut lists = Positions::default();
    lists.push(list);
    let count = Count {
        model: "risk".to_owned(),
        month: "2025-05".to_owned(),
        verdict: verdict.to_owned(),
        subjects: 1,
    };
    let declaration = entries.declaration(lists, 1, Some("all"), vec![count]);
    let seq = record(sample, &ExpiryRecord::Declaration(declaration));
    sample.seal();

    let mut declared = Declared::of(&sample.entries[index(seq)]).unwrap();
    declared.push_list(&sample.entries[index(list)]).unwrap();
    declared
}

/// Records the ledger's first removal, and seals.
pub fn remove(sample: &mut Sample, declared: &Declared) {
    let removal = declared.removal(Totals::default());
    record(sample, &ExpiryRecord::Removal(removal));
    sample.seal();
}

/// Makes exactly these lines stubs, which name this declaration.
pub fn set_stubs(sample: &mut Sample, seqs: &[u64], declaration: Seq) {
    for (entry, line) in sample.entries.iter().zip(&mut sample.lines) {
        *line = entry.encode();
        if seqs.contains(&entry.seq.0) {
            let stub = Stub::of(entry, line, declaration);
            *line = stub.encode_padded(line.len()).unwrap();
        }
    }
}

fn record(sample: &mut Sample, record: &ExpiryRecord) -> Seq {
    add_by(sample, "alice", to_request(record))
}

fn add_by(sample: &mut Sample, actor: &str, add: AddRecord) -> Seq {
    let request = Request {
        tenant: TENANT.to_owned(),
        actor: actor.to_owned(),
        request_id: request_id(0, 0),
        operation: Operation::AddRecord(Box::new(add.clone())),
    };
    let body = Body::RecordAdd(Box::new(RecordAdd {
        request: request.digest().unwrap(),
        kind: add.kind,
        schema: add.schema,
        record: add.record,
        content: add.content,
    }));
    let entry = Entry {
        actor: actor.to_owned(),
        ..sample.next(TENANT, add.subject, body)
    };
    sample.push_entry(entry)
}

fn index(seq: Seq) -> usize {
    seq.0.try_into().unwrap()
}
