//! Decision records, their indexes, and erasure: rules version 2.

use candor_ledger::entry::{Body, Erase, RecordRead, Refusal, Subject};
use candor_ledger::ids::Seq;
use candor_ledger::rules::{
    Index, Key, Operation, Outcome, Params, Prefix, ReadContent, Response, Rule, StateView as _,
};

use crate::rules::adversary::refuses;
use crate::rules::support::{TENANT, World, add, erase, exact, get, output, set, subject};

fn decision(id: &str) -> Subject {
    Subject::Decision(id.to_owned())
}

fn read(subject: Subject, seq: u64, text: &str) -> Operation {
    Operation::ReadContent(Box::new(ReadContent {
        subject,
        seq: Seq(seq),
        role: text.to_owned(),
        digest: output(text),
    }))
}

/// Returns the entries indexed under a name, in index order.
fn found(world: &World, by: Index, name: &str) -> Vec<u64> {
    let within = Prefix::indexed(TENANT, by, name);
    let mut found = Vec::new();
    let mut after = None;
    while let Some((key, _)) = world.state.next(&within, after.as_ref()).unwrap() {
        if let Key::Indexed { seq, .. } = &key {
            found.push(seq.0);
        }
        after = Some(key);
    }
    found
}

#[test]
fn records_are_indexed_by_every_name_newest_first() {
    let mut world = World::new().upgraded();
    for id in ["loan/1", "loan/2", "loan/1"] {
        let outcome = world.ask(add(decision(id), &[]));
        assert!(matches!(outcome, Outcome::Answered(a) if a.answer == Response::Recorded));
    }

    for (by, name, expected) in [
        (Index::Decision, "loan/1", &[4, 2][..]),
        (Index::Decision, "loan/2", &[3]),
        (Index::Person, "p-7", &[4, 3, 2]),
        (Index::Trace, "t-1", &[4, 3, 2]),
        (Index::Model, "credit%2Frisk/3", &[4, 3, 2]),
        (Index::Model, "credit%2Frisk", &[4, 3, 2]),
        (Index::Kind, "decision", &[4, 3, 2]),
        (Index::Actor, "service-a", &[4, 3, 2]),
        (Index::Person, "p", &[]),
        (Index::Decision, "loan", &[]),
    ] {
        assert_eq!(found(&world, by, name), expected, "{by} {name}");
    }
    world.check();
}

#[test]
fn an_older_ledger_has_no_records_until_its_rules_are_changed() {
    let mut world = World::new();
    let asked = add(decision("1"), &[]);
    for operation in [
        asked.clone(),
        erase(decision("1"), "x"),
        read(decision("1"), 0, "x"),
    ] {
        let outcome = world.ask(operation);
        assert!(matches!(outcome, Outcome::Malformed(e) if e.field == "operation"));
    }

    let body = Body::Erase(Box::new(Erase {
        digest: [1; 32],
        reason: "x".to_owned(),
        approver: "x".to_owned(),
        request: [0; 32],
    }));
    refuses(&world, decision("1"), body, Rule::Operation);
    let mut world = world.upgraded();
    assert!(matches!(world.ask(asked), Outcome::Answered(_)));
    world.check();
}

#[test]
fn erased_bytes_are_not_stored_disclosed_or_accepted_again() {
    let mut world = World::new().upgraded();
    let request = world.request(add(decision("1"), &["a", "b"]));
    let ruling = world.command(&[candor_ledger::rules::Item::Client(request)], false);
    assert_eq!(ruling.values.len(), 2);
    assert!(matches!(
        world.ask(read(decision("1"), 2, "a")),
        Outcome::ContentRead(_)
    ));

    let request = world.request(erase(decision("1"), "a"));
    let ruling = world.command(&[candor_ledger::rules::Item::Client(request)], false);
    assert_eq!(ruling.erased, [(TENANT.to_owned(), output("a"))]);
    let outcome = world.ask(read(decision("1"), 2, "a"));
    assert!(matches!(outcome, Outcome::Malformed(e) if e.field == "role"));

    let body = Body::RecordRead(Box::new(RecordRead {
        seq: Seq(2),
        role: "a".to_owned(),
        digest: output("a"),
    }));
    refuses(&world, decision("1"), body, Rule::State);

    // A record may still refer to them. It is accepted, and they stay erased.
    let request = world.request(add(decision("2"), &["a", "c"]));
    let ruling = world.command(&[candor_ledger::rules::Item::Client(request)], false);
    assert_eq!(ruling.values.len(), 1);

    // The requests carried the bytes again, so the request store must erase them again.
    let forgotten = [(TENANT.to_owned(), output("a"))];
    assert_eq!(ruling.erased, forgotten);
    let request = world.request(set(exact("prompt"), "a", 1_000));
    let ruling = world.command(&[candor_ledger::rules::Item::Client(request)], false);
    assert_eq!(ruling.erased, forgotten);

    let Some(Outcome::Answered(answered)) = ruling.outcomes.into_iter().next() else {
        panic!("no answer");
    };
    let output_hash = output("a");
    let refusal = Refusal::OutputErased { output_hash };
    assert!(matches!(answered.answer, Response::Refused { refusal: r, .. } if r == refusal));
    world.check();
}

#[test]
fn an_output_is_erased_for_every_computation_of_the_tenant_and_expires_all_the_same() {
    let params = Params {
        entries_per_operation_max: 2,
        ..Params::DEFAULT
    };
    let mut world = World::with(params).upgraded();
    let one = exact("one");
    let two = exact("two");
    for fields in [&one, &two] {
        world.ask(set(fields.clone(), "same", 1_000));
    }

    world.ask(erase(subject(&one), "same"));
    for fields in [&one, &two] {
        let outcome = world.ask(get(fields.fingerprint()));
        assert!(matches!(outcome, Outcome::Miss(miss) if miss.reason.as_str() == "erased"));
    }

    world.wait(1_000);
    assert!(matches!(world.tick(), Outcome::Ticked(ticked) if ticked.expired == 2));
    world.check();
}
