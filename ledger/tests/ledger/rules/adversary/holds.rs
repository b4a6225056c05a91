//! Erasures under a legal hold: `decide` refuses them, and both `evolve` and an audit report them.

use candor_ledger::canonical::Object;
use candor_ledger::entry::{Body, Entry, Erase, Subject};
use candor_ledger::rules::{self, AddRecord, Item, Operation, Outcome, RULES_V3, Rule};

use super::{REQUEST, TTL_MS, accepted, forge, refused};
use crate::rules::support::{
    TENANT, World, add, erase, exact, model, output, replay, set, subject,
};

fn decision(id: &str) -> Subject {
    Subject::Decision(id.to_owned())
}

fn hold(subject: Subject, action: &str) -> Operation {
    Operation::AddRecord(Box::new(AddRecord {
        subject,
        kind: "hold".to_owned(),
        schema: "candor.hold/1".to_owned(),
        record: Object::from([("action", action.into())]),
        content: [].into(),
    }))
}

/// A write of this output for a decision.
fn set_for(id: &str, text: &str) -> Operation {
    let mut operation = set(exact(text), text, TTL_MS);
    if let Operation::Set(set) = &mut operation {
        set.told.decision = Some(id.to_owned());
    }
    operation
}

fn erasure(world: &World, tenant: &str, subject: Subject, text: &str) -> Entry {
    let erase = Erase {
        digest: output(text),
        reason: "gdpr-17".to_owned(),
        approver: "dpo".to_owned(),
        request: REQUEST,
    };
    forge(world, tenant, subject, Body::Erase(Box::new(erase)))
}

#[track_caller]
fn assert_protected(world: &mut World, text: &str) {
    for named in [decision("a/1"), decision("other"), subject(&exact(text))] {
        let forged = erasure(world, TENANT, named.clone(), text);
        refused(world, &forged, Rule::State);
        // This also compares the messages of the rules and the audit.
        replay(&[&world.lines[..], &[forged.encode()]].concat()).unwrap_err();
        let outcome = world.ask(erase(named, text));
        assert!(matches!(outcome, Outcome::Malformed(e) if e.problem.contains("legal hold")));
    }
}

#[track_caller]
fn assert_erasable(world: &World, text: &str) {
    accepted(world, &erasure(world, TENANT, decision("other"), text));
}

#[test]
fn a_hold_protects_earlier_and_later_values_whichever_subject_an_erasure_names() {
    let mut world = World::new().upgraded();
    let held = decision("a/1");
    let model = Subject::Model(model("1"));

    // A quotation mark in a role keeps a record off the audit's fast path.
    world.ask(add(held.clone(), &["early", "shared"]));
    world.ask(add(held.clone(), &["\"slow"]));
    world.ask(set_for("a/1", "early output"));
    world.ask(add(model.clone(), &["card", "shared"]));
    world.ask(add(decision("other"), &["free", "shared"]));
    world.ask(set_for("other", "free output"));
    world.ask(hold(held.clone(), "set"));

    // Ledgers that such an erasure is already in stay valid.
    assert_erasable(&world, "early");

    let mut world = world.upgraded_to(RULES_V3);
    world.ask(add(held.clone(), &["late"]));
    world.ask(set_for("a/1", "late output"));
    world.ask(hold(model, "mistyped"));
    let own = ["early", "\"slow", "early output", "late", "late output"];
    for text in own.into_iter().chain(["shared", "card"]) {
        assert_protected(&mut world, text);
    }

    assert_erasable(&world, "free");
    assert_erasable(&world, "free output");
    accepted(&world, &erasure(&world, "globex", held.clone(), "early"));

    world.ask(hold(held.clone(), "lift"));
    world.ask(add(held.clone(), &["interim"]));
    for text in own {
        assert_erasable(&world, text);
    }

    assert_protected(&mut world, "shared");
    world.ask(erase(held.clone(), "early"));
    world.ask(hold(held, "set"));
    assert_protected(&mut world, "interim");
    assert_protected(&mut world, "late");

    // It is gone already.
    assert_erasable(&world, "early");
    world.check();
}

#[test]
fn an_erasure_sees_the_holds_and_contents_earlier_in_its_own_command() {
    let mut world = World::new().upgraded_to(RULES_V3);
    let held = || decision("1");
    world.ask(add(held(), &["old"]));
    let items = [
        hold(held(), "set"),
        add(held(), &["new"]),
        erase(held(), "old"),
        erase(held(), "new"),
        hold(held(), "lift"),
        erase(held(), "old"),
    ];
    let items = items.map(|operation| Item::Client(world.request(operation)));
    let ruling = world.command(&items, false);
    let is_refused = |outcome| matches!(outcome, &Outcome::Malformed(_));
    let refusals: Vec<_> = ruling.outcomes.iter().map(is_refused).collect();
    assert_eq!(refusals, [false, false, true, true, false, false]);
    assert_eq!(ruling.erased, [(TENANT.to_owned(), output("old"))]);
    world.check();
}

/// Nodes of earlier releases store and compare exactly the records, so holds must add none.
#[test]
fn a_hold_adds_no_more_to_the_stored_state_than_any_other_record() {
    let added = |operation| {
        let mut world = World::new().upgraded();
        let item = Item::Client(world.request(operation));
        let changes: rules::Changes = world.command(&[item], false).changes;
        changes.len()
    };
    let mut other = hold(decision("1"), "set");
    if let Operation::AddRecord(add) = &mut other {
        "note".clone_into(&mut add.kind);
    }
    assert_eq!(added(hold(decision("1"), "set")), added(other));
}
