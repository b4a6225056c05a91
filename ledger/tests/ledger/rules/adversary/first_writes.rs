//! The audit's fast path for a result's first write must reject whatever the rules reject.

use candor_ledger::entry::{Body, Entry, LOG_ACTOR, Params, ParamsChange, Write};
use candor_ledger::fingerprint::FingerprintFields;
use candor_ledger::ids::Seq;
use candor_ledger::rules::{Admin, Change, Item, Rule};

use super::{REQUEST, TTL_MS, accepted, forge, refused, sign_request, write_body};
use crate::rules::support::{
    TENANT, World, erase, exact, exact_of, get, model, model_supersede, output, replay, request_id,
    set, subject,
};

type Lie = fn(&mut Entry);

const LIES: [(Rule, Lie); 12] = [
    (Rule::Time, |e| e.time.0 -= 1),
    (Rule::Actor, |e| LOG_ACTOR.clone_into(&mut e.actor)),
    (Rule::Lifecycle, |e| e.n += 1),
    (Rule::Lifecycle, |e| e.subject_prev = Some(Seq(0))),
    (Rule::Fingerprint, |e| body(e).fields = exact("another")),
    (Rule::Version, |e| body(e).version = 2),
    (Rule::Limit, |e| body(e).ttl_ms = 0),
    (Rule::Limit, |e| {
        body(e).ttl_ms = Params::DEFAULT.ttl_ms_max + 1;
    }),
    (Rule::Limit, |e| {
        body(e).output_len = Params::DEFAULT.value_len_max + 1;
    }),
    (Rule::Refusal, |e| body(e).output_hash = output("erased")),
    (Rule::Refusal, |e| {
        body(e).told.observed_model_version = Some("another".to_owned());
    }),
    (Rule::RequestId, |e| {
        let ahead = e.time.as_millis() + Params::DEFAULT.max_skew_ms + 1;
        e.request_id = Some(request_id(ahead, 0));
    }),
];

#[test]
fn every_forged_field_of_a_first_write_is_detected() {
    let mut world = World::new().upgraded();
    world.ask(get(exact("missed").fingerprint()));
    world.ask(set(exact("held"), "erased", TTL_MS));
    world.ask(erase(subject(&exact("held")), "erased"));
    world.ask(model_supersede(model("old"), model("new")));
    for prompt in ["missed", "never asked"] {
        let mut entry = first_write(&world, &exact(prompt));
        accepted(&world, &entry);
        for (rule, forgery) in LIES {
            let mut entry = entry.clone();
            forgery(&mut entry);
            sign_request(&mut entry);
            refused(&world, &entry, rule);
        }
        body(&mut entry).request = REQUEST;
        refused(&world, &entry, Rule::RequestDigest);
    }

    refused(&world, &first_write(&world, &exact("held")), Rule::Version);
    let superseded = exact_of("never asked", &model("old"));
    refused(&world, &first_write(&world, &superseded), Rule::Refusal);
}

/// [`replay`] requires the same message from both, which distinguishes a used id from one below the
/// floor.
#[test]
fn an_audit_remembers_the_same_requests_as_the_rules_while_the_window_shrinks() {
    let mut world = World::new();
    let now = world.now.as_millis();
    let ids = [4, 2, 8, 6, 12, 10, 1, 16, 14, 20, 15, 18];
    for (step, id) in ids.into_iter().enumerate() {
        if step == 6 {
            shrink_window(&mut world, 2);
        }

        let mut request = world.request(set(exact(&id.to_string()), "A", TTL_MS));
        request.request_id = request_id(now, id);
        world.send(request);
        let mut entry = first_write(&world, &exact("next"));
        let is_free = |id: &u64| {
            entry.request_id = Some(request_id(now, *id));
            replay(&[&world.lines[..], &[entry.encode()]].concat()).is_ok()
        };
        let free: Vec<_> = (0..=21).filter(is_free).collect();
        assert!(free.contains(&21) && !free.contains(&id), "{free:?}");
    }
}

#[test]
fn results_written_after_an_expiry_or_model_change_also_expire_and_are_superseded() {
    let mut world = World::new();
    for version in ["first", "second"] {
        world.ask(set(exact(version), "A", TTL_MS));
        world.ask(set(exact_of("one", &model(version)), "A", 9 * TTL_MS));
        world.ask(model_supersede(model(version), model("last")));
        world.wait(2 * TTL_MS);
        world.tick();
    }

    let has_ended = |entry: &&Entry| matches!(entry.body, Body::Expire(_) | Body::Supersede(_));
    assert_eq!(world.entries.iter().filter(has_ended).count(), 4);
    world.check();
}

fn first_write(world: &World, fields: &FingerprintFields) -> Entry {
    forge(world, TENANT, subject(fields), write_body(fields, 1, "A"))
}

fn body(entry: &mut Entry) -> &mut Write {
    match &mut entry.body {
        Body::Write(write) => write,
        other => panic!("{other:?} is no write"),
    }
}

fn shrink_window(world: &mut World, dedup_window: u64) {
    let params = Params {
        dedup_window,
        ..Params::DEFAULT
    };
    let admin = Admin {
        actor: "operator".to_owned(),
        request_id: None,
        change: Change::Params(ParamsChange { params }),
    };
    world.command(&[Item::Admin(Box::new(admin))], false);
}
