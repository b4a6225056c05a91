//! A point-in-time lookup, reconstructed from a few entries, matches a replica stopped at that
//! point.

use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, Hasher as _, RandomState};

use candor_ledger::digest::sha3_256_parts;
use candor_ledger::entry::{Body, Entry, Op, Subject};
use candor_ledger::fingerprint::FingerprintFields;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::rules::{self, Effective, Item, MemoryState, Outcome, Params, Past, PastError};

use crate::rules::support::{
    ACTOR, TENANT, World, attest_by_anyone, exact_of, get, model, model_supersede, read_as_of,
    request_id, result_only, revocation, set, stamp, subject, supersede,
};

const MODELS: usize = 8;
const PROMPTS: usize = 5;
const STEPS: usize = 3_000;
const QUESTIONS: usize = 1_000;

/// Random numbers from a printed seed, so that a failure can be reproduced.
struct Random {
    seed: u64,
    count: u64,
}

impl Random {
    #[expect(
        clippy::disallowed_methods,
        reason = "the seed of a failure, to run it again"
    )]
    fn new() -> Self {
        let given = std::env::var("CANDOR_SEED").ok();
        let given = given.and_then(|text| text.parse().ok());
        let seed = given.unwrap_or_else(|| RandomState::new().build_hasher().finish());
        println!("CANDOR_SEED={seed}");
        Self { seed, count: 0 }
    }

    fn below(&mut self, limit: usize) -> usize {
        self.count += 1;
        let bytes = sha3_256_parts(&[&self.seed.to_be_bytes(), &self.count.to_be_bytes()]);
        let number = u64::from_be_bytes(bytes[..8].try_into().unwrap());
        usize::try_from(number % u64::try_from(limit).unwrap()).unwrap()
    }
}

fn computations() -> Vec<FingerprintFields> {
    let mut all = vec![result_only()];
    for version in 0..MODELS {
        let model = model(&format!("v{version}"));
        all.extend((0..PROMPTS).map(|prompt| exact_of(&format!("{prompt}"), &model)));
    }
    all
}

/// A ledger with every event that a result can have.
fn busy(random: &mut Random, all: &[FingerprintFields]) -> World {
    let mut world = World::with(Params {
        entries_per_operation_max: 3,
        ..Params::DEFAULT
    });
    for _ in 0..STEPS {
        let chosen = random.below(all.len());
        let other = random.below(all.len());
        let a = &all[chosen];
        let b = all[other].fingerprint();
        let text = ["x", "y", "z"][random.below(3)];
        let operation = match random.below(200) {
            0..50 => get(a.fingerprint()),
            50..120 => set(a.clone(), text, [40, 400, 1_000_000][random.below(3)]),
            120..140 => rules::Operation::Revoke(revocation(a.fingerprint(), text)),
            140..160 => rules::Operation::Reinstate(revocation(a.fingerprint(), text)),
            160..163 => supersede(a.fingerprint(), b),
            163 => {
                let from = model(&format!("v{}", random.below(MODELS)));
                let to = model(&format!("v{}", random.below(MODELS)));
                model_supersede(from, to)
            }
            164..168 => attest_by_anyone(subject(a)),
            180..184 => read_as_of(a.fingerprint(), 1),
            168..175 => {
                world.tick();
                continue;
            }
            175..180 => {
                world.command(&[], true);
                continue;
            }
            _ => {
                world.wait(u64::try_from(random.below(30)).unwrap());
                continue;
            }
        };
        world.ask(operation);
    }
    world
}

/// Reconstructs the state from the entries before `size`.
fn reconstruct(entries: &[Entry], size: TreeSize, about: &Subject) -> Result<Past, PastError> {
    let before = &entries[..usize::try_from(size.0).unwrap()];
    let events: Vec<_> = before
        .iter()
        .filter(|e| e.subject == *about)
        .cloned()
        .collect();
    let model = events.iter().find_map(|entry| match &entry.body {
        Body::Write(write) => rules::model_of(&write.fields),
        _ => None,
    });
    let supersession = before.iter().find(|entry| match &entry.body {
        Body::ModelSupersede(body) => Some(&body.from) == model.as_ref(),
        _ => false,
    });
    rules::past(size, before.last().unwrap().time, &events, supersession)
}

/// Returns the result of a live lookup on a node with this state.
fn live_lookup(state: &MemoryState, about: &FingerprintFields) -> Outcome {
    let time = rules::log(state).unwrap().unwrap().time;
    let request = rules::Request {
        tenant: TENANT.to_owned(),
        actor: ACTOR.to_owned(),
        request_id: request_id(time.as_millis(), 0),
        operation: get(about.fingerprint()),
    };
    let item = Item::Client(request);
    let ruling = rules::decide(state, &stamp(time, 0), &[item], false);
    ruling.unwrap().outcomes.pop().unwrap()
}

#[test]
fn a_point_in_time_lookup_matches_a_replica_stopped_at_that_point() {
    let mut random = Random::new();
    let all = computations();
    let world = busy(&mut random, &all);
    let ops: BTreeSet<Op> = world.entries.iter().map(Entry::op).collect();
    let of_results = |op: &Op| !op.is_of_the_log() && op.rules() == 1;
    for op in Op::ALL.into_iter().filter(of_results) {
        assert!(ops.contains(&op), "{op} never happened");
    }

    let mut questions: Vec<_> = (0..QUESTIONS)
        .map(|_| (random.below(world.lines.len()) + 1, random.below(all.len())))
        .collect();
    questions.sort_unstable();
    let mut replica = MemoryState::new();
    let mut size = 0;
    let mut seen = BTreeSet::new();
    for (at, one) in questions {
        while size < at {
            let changes = rules::evolve(&replica, &world.entries[size], &world.lines[size]);
            replica.apply(&changes.unwrap());
            size += 1;
        }

        let about = &all[one];
        let log = rules::log(&replica).unwrap().unwrap();
        let past = reconstruct(&world.entries, log.size, &subject(about)).unwrap();
        let record = rules::lookup(&replica, TENANT, about.fingerprint()).unwrap();
        assert_eq!(past.record, record, "size {at}, {}", subject(about));
        match live_lookup(&replica, about) {
            Outcome::Hit(hit) => assert_eq!(past.state, Effective::Active(hit.held)),
            Outcome::Miss(miss) => assert_eq!(past.state.miss(), Some(miss.reason)),
            // A `result-only` record cannot be looked up, but its state must still be correct.
            other => assert!(
                matches!(other, Outcome::Malformed(_)) && one == 0,
                "{other:?}"
            ),
        }
        seen.insert(past.state.state());
    }

    assert_eq!(
        seen.len(),
        5,
        "absent, active, expired, revoked, superseded: {seen:?}"
    );
}

#[test]
fn a_point_in_time_lookup_rejects_gaps_and_foreign_or_later_entries() {
    let mut world = World::new();
    let one = exact_of("one", &model("v1"));
    let other = exact_of("two", &model("v1"));
    for step in [
        set(one.clone(), "x", 1_000),
        set(other.clone(), "y", 1_000),
        get(one.fingerprint()),
    ] {
        world.ask(step);
    }

    world.ask(rules::Operation::Revoke(revocation(one.fingerprint(), "x")));
    world.ask(model_supersede(model("v1"), model("v2")));
    let entries = world.entries.clone();
    let [_, set_one, set_two, hit, revoked, supersession]: [Entry; 6] =
        entries[..6].to_vec().try_into().unwrap();
    let time = entries.last().unwrap().time;
    let past = |size, events: &[&Entry], supersession| {
        let events: Vec<_> = events.iter().copied().cloned().collect();
        rules::past(TreeSize(size), time, &events, supersession)
    };
    let all = [&set_one, &hit, &revoked];
    assert_eq!(
        past(6, &all, Some(&supersession)).unwrap().state,
        Effective::Revoked
    );

    let hole = |n, seq| Err(PastError::Hole { n, found: Seq(seq) });
    assert_eq!(past(6, &[&set_one, &revoked], None), hole(2, 4));
    assert_eq!(past(6, &[&hit], None), hole(1, 3));
    assert_eq!(
        past(6, &[&set_one, &set_two], None),
        Err(PastError::Foreign(Seq(2)))
    );

    let late = |seq, size| {
        Err(PastError::Late {
            seq: Seq(seq),
            size: TreeSize(size),
        })
    };
    assert_eq!(past(4, &all, None), late(4, 4));
    assert_eq!(past(5, &all, Some(&supersession)), late(5, 5));
    assert_eq!(
        past(6, &all, Some(&set_two)),
        Err(PastError::Foreign(Seq(2)))
    );
}
