//! The audit's fast path for records must reject whatever the rules reject.

use candor_ledger::entry::{Body, Entry, LOG_ACTOR, Params, RecordAdd, Subject};
use candor_ledger::ids::Seq;
use candor_ledger::rules::Rule;

use super::{REQUEST, accepted, forge, refused, sign_request};
use crate::rules::support::{TENANT, World, add, erase, exact, model, request_id, subject};

type Lie = fn(&mut Entry);

const LIES: [(Rule, Lie); 7] = [
    (Rule::Time, |e| e.time.0 -= 1),
    (Rule::Actor, |e| LOG_ACTOR.clone_into(&mut e.actor)),
    (Rule::Lifecycle, |e| e.n += 1),
    (Rule::Lifecycle, |e| e.subject_prev = Some(Seq(0))),
    (Rule::Limit, |e| {
        body(e).content.get_mut("b").unwrap().len = Params::DEFAULT.value_len_max + 1;
    }),
    (Rule::RequestId, |e| e.request_id = None),
    (Rule::RequestId, |e| {
        let ahead = e.time.as_millis() + Params::DEFAULT.max_skew_ms + 1;
        e.request_id = Some(request_id(ahead, 0));
    }),
];

#[test]
fn every_forged_field_of_a_record_is_detected() {
    let mut world = World::new().upgraded();
    world.ask(add(decision("known"), &["a", "b", "c"]));
    let first = world.entries.last().unwrap().clone();
    let record = |world: &World, subject| forge(world, TENANT, subject, first.body.clone());
    for subject in [
        decision("known"),
        decision("new"),
        Subject::Model(model("1")),
    ] {
        let mut entry = record(&world, subject);
        accepted(&world, &entry);
        for (rule, forgery) in LIES {
            let mut entry = entry.clone();
            forgery(&mut entry);
            sign_request(&mut entry);
            refused(&world, &entry, rule);
        }

        let mut repeated = entry.clone();
        repeated.request_id = first.request_id;
        refused(&world, &repeated, Rule::RequestId);
        body(&mut entry).request = REQUEST;
        refused(&world, &entry, Rule::RequestDigest);
    }

    refused(&world, &record(&world, subject(&exact("p"))), Rule::Subject);
    let older = World::new();
    refused(&older, &record(&older, decision("new")), Rule::Operation);
}

/// Erasures, and records with a quotation mark in a role, go to the full rules.
#[test]
fn records_on_and_off_the_fast_path_continue_one_lifecycle() {
    let mut world = World::new().upgraded();
    for subject in [decision("d"), decision("a/%"), Subject::Model(model("1/2"))] {
        for role in ["a", "\"", "b"] {
            world.ask(add(subject.clone(), &[role]));
        }
        world.ask(erase(subject, "a"));
        assert_eq!(world.entries.last().unwrap().n, 4);
    }
    world.check();
}

fn decision(id: &str) -> Subject {
    Subject::Decision(id.to_owned())
}

fn body(entry: &mut Entry) -> &mut RecordAdd {
    match &mut entry.body {
        Body::RecordAdd(record) => record,
        other => panic!("{other:?} is no record"),
    }
}
