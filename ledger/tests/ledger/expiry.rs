//! Expiry in a signed ledger, and its formats against `vectors/make_expiry_vectors.py`.

use candor_ledger::canonical::Object;
use candor_ledger::digest::ChainHash;
use candor_ledger::entry::{Body, Entry, EntryError, RecordAdd, RulesChange, Subject};
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::internal::expiry::{
    Accounting, Declared, ExpiredSet, Expiring, ExpiryRecord, Obstacle, Positions, Removal, Stub,
    Totals, hashes_of, to_request,
};
use candor_ledger::internal::{ObjectExt as _, ReplayExt as _};
use candor_ledger::replay::{LedgerReport, Replay};
use candor_ledger::rules::{AddRecord, Operation, RULES_V5, Request};
use candor_ledger::tree::leaf_hash;
use candor_ledger::verify::Outcome;
use candor_test_support::sample::{Sample, TENANT, request_id};
use candor_test_support::witnessed::with_witnesses;
use serde_json::Value;

use crate::rules::expiry::{AT_ONCE, counts, listed, retention};

/// A ledger in which one case is declared, and that is sealed after the declaration.
fn declared_sample() -> (Sample, Declared) {
    let mut sample = Sample::new("expiry");
    let rules = Body::Rules(RulesChange { rules: RULES_V5 });
    sample.push_by("operator", Subject::Ledger, rules);
    append(&mut sample, "first", retention(1, AT_ONCE));
    append(
        &mut sample,
        "second",
        to_request(&ExpiryRecord::Confirmation(1)),
    );

    let mut entries = Expiring::new(TENANT);
    for _ in 0..2 {
        sample.record_of(TENANT, "decision:a", "note", Object::new());
        entries.push(sample.lines.last().unwrap());
    }
    sample.seal();

    let list = ExpiryRecord::List(entries.positions().clone());
    let list = append(&mut sample, "console", to_request(&list));
    let mut lists = Positions::default();
    lists.push(list.seq);
    let declaration = entries.declaration(lists, 1, Some("all"), counts(&entries));
    let declaration = to_request(&ExpiryRecord::Declaration(declaration));
    let mut declared = Declared::of(&append(&mut sample, "console", declaration)).unwrap();
    declared.push_list(&list).unwrap();

    sample.seal();
    (sample, declared)
}

fn remove(sample: &mut Sample, declared: &Declared) {
    let removal = ExpiryRecord::Removal(declared.removal(Totals::default()));
    append(sample, "console", to_request(&removal));
}

fn append(sample: &mut Sample, actor: &str, add: AddRecord) -> Entry {
    let request = Request {
        tenant: TENANT.to_owned(),
        actor: actor.to_owned(),
        request_id: request_id(0, 0),
        operation: Operation::AddRecord(Box::new(add.clone())),
    };
    let body = Body::RecordAdd(Box::new(RecordAdd {
        kind: add.kind,
        schema: add.schema,
        record: add.record,
        content: add.content,
        request: request.digest().unwrap(),
    }));

    let entry = Entry {
        actor: actor.to_owned(),
        ..sample.next(TENANT, add.subject, body)
    };
    sample.push_entry(entry.clone());
    entry
}

fn stubbed(sample: &Sample, declared: &Declared) -> Vec<Vec<u8>> {
    let mut expired = ExpiredSet::default();
    expired.insert(declared.seq, declared.positions());
    let lines = (0..).map(Seq).zip(&sample.lines);
    let lines = lines.map(|(seq, line)| expired.substitute(seq, line).into_owned());
    lines.collect()
}

/// Replays the lines that the audit lacks, with the sample's checkpoints.
fn feed(replay: &mut Replay<'_>, sample: &Sample, lines: &[Vec<u8>]) {
    for line in lines.iter().skip(replay.size().0.try_into().unwrap()) {
        if !replay.push_entry(line, &mut |_, _, _| ()) {
            return;
        }
        if let Some(declared) = replay.wanted_expiry() {
            let entries = listed(declared, lines);
            replay.supply_expiry(entries);
        }
        if let Some(note) = sample.notes.get(&replay.size().0) {
            replay.push_checkpoint("a checkpoint", note.as_bytes());
        }
    }
}

fn audit(sample: &Sample, lines: &[Vec<u8>]) -> LedgerReport {
    let policy = sample.policy();
    let mut replay = Replay::new(&policy);
    feed(&mut replay, sample, lines);
    replay.finish()
}

#[track_caller]
fn assert_tampered(report: &LedgerReport, code: &str) {
    assert_eq!(report.outcome, Outcome::Tampered);
    assert_eq!(report.findings[0].code, code, "{:?}", report.findings);
}

#[test]
fn a_stub_is_tampering_unless_a_signed_removal_accounts_for_it() {
    let (mut sample, declared) = declared_sample();
    let report = audit(&sample, &stubbed(&sample, &declared));
    assert_tampered(&report, "stub-without-expiry");

    remove(&mut sample, &declared);
    let report = audit(&sample, &stubbed(&sample, &declared));
    assert_tampered(&report, "stub-without-expiry");

    sample.seal();
    let report = audit(&sample, &stubbed(&sample, &declared));
    assert_eq!(report.outcome, Outcome::Proved, "{:?}", report.findings);
    let caveats = report.caveats.join("\n");
    assert!(caveats.contains("expired: 1 case and 0 cached results, with 2 entries"));
    assert!(caveats.contains("only the operator's word"));

    // A stub's chain hash is bound to the declaration even if no entry follows it.
    let first = usize::try_from(declared.positions().first().unwrap().0).unwrap();
    let mut lines = stubbed(&sample, &declared);
    let forged = Stub {
        chain: ChainHash::EMPTY,
        ..Stub::parse(&lines[first]).unwrap()
    };
    lines[first] = forged.encode();
    assert_tampered(&audit(&sample, &lines), "rule-broken");

    // Another entry cannot hide among the stubs of a genuine expiry.
    let (mut sample, declared) = declared_sample();
    sample.record_of(TENANT, "decision:b", "note", Object::new());
    let hidden = sample.lines.len() - 1;
    remove(&mut sample, &declared);
    sample.seal();
    for (expiry, code) in [
        (declared.seq, "rule-broken"),
        (Seq(999), "stub-without-expiry"),
    ] {
        let mut lines = stubbed(&sample, &declared);
        lines[hidden] = Stub::of(&sample.entries[hidden], &lines[hidden], expiry).encode();
        assert_tampered(&audit(&sample, &lines), code);
    }
}

#[test]
fn a_policy_with_a_checker_needs_its_head_between_the_declaration_and_the_removal() {
    let (mut sample, declared) = declared_sample();
    let before = TreeSize(declared.seq.0 - 1);
    let between = sample.sealed();
    remove(&mut sample, &declared);
    let after = sample.seal();

    let policy = with_witnesses(&sample.policy()).without_witnessed();
    let is_met = |lines: &[Vec<u8>], size: TreeSize, witness: &str, accepted: TreeSize| {
        let mut replay = Replay::new(&policy);
        replay.push_head("a head", sample.head(size, &[witness]).as_bytes());
        replay.accept_expiries_before(accepted);
        feed(&mut replay, &sample, lines);
        assert_eq!(replay.expiries().len(), 1);

        let mut findings = replay.finish().findings.into_iter();
        findings.all(|finding| finding.code != "expiry-not-vouched")
    };

    let stubs = stubbed(&sample, &declared);
    let none = TreeSize(0);
    assert!(is_met(&stubs, between, "c", none));
    assert!(!is_met(&stubs, between, "a", none));
    assert!(!is_met(&stubs, before, "c", none));
    assert!(!is_met(&stubs, after, "c", none));
    assert!(is_met(&stubs, after, "c", after));
    assert!(is_met(&sample.lines, after, "c", none));
}

#[test]
fn an_audit_that_is_saved_in_the_grace_period_resumes_and_names_no_case() {
    let (mut sample, declared) = declared_sample();
    let policy = sample.policy();
    let mut replay = Replay::new(&policy);
    feed(&mut replay, &sample, &sample.lines);
    let saved = replay.save().unwrap();
    assert!(!String::from_utf8_lossy(&saved).contains("decision:a"));

    let note = sample.notes[&sample.sealed().0].clone();
    remove(&mut sample, &declared);
    sample.seal();
    let mut resumed = Replay::resume(&policy, &saved, note.as_bytes()).unwrap();
    feed(&mut resumed, &sample, &sample.lines);
    assert_eq!(resumed.expiries().len(), 1);
    assert_eq!(resumed.finish().outcome, Outcome::Proved);
}

#[test]
fn a_confirmation_or_a_removal_from_before_rules_5_does_not_count() {
    let mut sample = Sample::new("planted");
    let confirmation = to_request(&ExpiryRecord::Confirmation(1));
    let removal = ExpiryRecord::Removal(Removal {
        declaration: Seq(1),
        floor_ms: 0,
        totals: Totals {
            cases: 7,
            violations: 0,
            results: 0,
            entries: 7,
        },
    });
    append(&mut sample, "first", retention(1, AT_ONCE));
    append(&mut sample, "app", confirmation.clone());
    append(&mut sample, "app", to_request(&removal));
    let rules = Body::Rules(RulesChange { rules: RULES_V5 });
    sample.push_by("operator", Subject::Ledger, rules);

    let mut accounting = Accounting::default();
    for entry in &sample.entries {
        accounting.push(entry).unwrap();
    }
    assert_eq!(accounting.totals(TENANT), Totals::default());

    let confirmed = append(&mut sample, "second", confirmation);
    let binding = accounting.policy(TENANT).unwrap().binding(confirmed.time);
    assert_eq!(binding.unwrap_err(), Obstacle::Unconfirmed);

    accounting.push(&confirmed).unwrap();
    let binding = accounting.policy(TENANT).unwrap().binding(confirmed.time);
    assert_eq!(binding.unwrap().revision, 1);
}

#[test]
fn a_resumed_audit_checks_earlier_entries_as_stubs_against_their_declaration() {
    let (mut sample, declared) = declared_sample();
    let size = declared.declaration.lists.first().unwrap().0;
    let policy = sample.policy();
    let mut replay = Replay::new(&policy);
    feed(
        &mut replay,
        &sample,
        &sample.lines[..usize::try_from(size).unwrap()],
    );
    let saved = replay.save().unwrap();
    remove(&mut sample, &declared);
    sample.seal();

    for (count, outcome) in [(1, Outcome::Tampered), (2, Outcome::Proved)] {
        let mut resumed = Replay::resume(&policy, &saved, sample.notes[&size].as_bytes()).unwrap();
        for seq in declared.positions().iter().take(count) {
            let at = usize::try_from(seq.0).unwrap();
            let entry = &sample.entries[at];
            let stub = Stub::of(entry, &sample.lines[at], declared.seq);
            resumed.push_earlier_stub(entry, &stub).unwrap();
        }
        feed(&mut resumed, &sample, &sample.lines);
        assert_eq!(resumed.finish().outcome, outcome);
    }
}

fn vectors() -> Value {
    serde_json::from_str(include_str!("../vectors/expiry.json")).unwrap()
}

fn bytes(value: &Value) -> &[u8] {
    value.as_str().unwrap().as_bytes()
}

#[test]
fn stubs_and_records_are_those_of_the_vectors() {
    let vectors = vectors();
    let lines = vectors["lines"].as_array().unwrap();
    let line = |seq: Seq| bytes(&lines[usize::try_from(seq.0).unwrap()]);
    let entry = |seq: Seq| Entry::parse(line(seq)).unwrap();
    let position = |name: &str| Seq(vectors[name].as_u64().unwrap());

    let mut declared = Declared::of(&entry(position("declaration"))).unwrap();
    while let Some(seq) = declared.next_list() {
        declared.push_list(&entry(seq)).unwrap();
    }

    let stubs = vectors["stubs"].as_array().unwrap();
    assert_eq!(declared.positions().count(), 5);
    assert_eq!(stubs.len(), 5);
    let mut entries = Expiring::new(TENANT);
    for (seq, expected) in declared.positions().iter().zip(stubs) {
        assert_eq!(expected["seq"], seq.0);
        let stub = Stub::of(&entry(seq), line(seq), declared.seq);
        assert_eq!(stub.encode(), bytes(&expected["stub"]));
        assert_eq!(
            stub.encode_padded(line(seq).len()).unwrap(),
            bytes(&expected["padded"])
        );
        entries.push(line(seq));

        for form in [bytes(&expected["stub"]), bytes(&expected["padded"])] {
            assert_eq!(Stub::parse(form).as_ref(), Some(&stub));
            assert_eq!(
                hashes_of(form),
                (leaf_hash(line(seq)), ChainHash::of(line(seq)))
            );
            // So released verifiers say that they could not check.
            assert!(matches!(
                Entry::parse(form),
                Err(EntryError::NotUnderstood { .. })
            ));
        }
    }

    let stated = &declared.declaration;
    let made = entries.declaration(
        stated.lists.clone(),
        1,
        Some("loans"),
        stated.counts.clone(),
    );
    assert_eq!(made, *stated);
    let removal = ExpiryRecord::Removal(declared.removal(Totals::default()));
    assert_eq!(ExpiryRecord::of(&entry(position("removal"))), Some(removal));
    let confirmation = ExpiryRecord::of(&entry(position("confirmation")));
    assert_eq!(confirmation, Some(ExpiryRecord::Confirmation(1)));
}

#[test]
fn what_the_vectors_refuse_is_no_stub_and_no_record() {
    let vectors = vectors();
    let stubs = vectors["refused_stubs"].as_object().unwrap();
    let records = vectors["refused_records"].as_object().unwrap();
    assert!(stubs.len() >= 8 && records.len() >= 12);

    for (name, line) in stubs {
        assert_eq!(Stub::parse(bytes(line)), None, "{name}");
    }
    for (name, record) in records {
        let fields = Object::from_canonical(record["record"].as_str().unwrap()).unwrap();
        let kind = record["kind"].as_str().unwrap();
        assert_eq!(ExpiryRecord::from_object(kind, &fields), None, "{name}");
    }
}
