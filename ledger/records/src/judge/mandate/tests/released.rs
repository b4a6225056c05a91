//! Reports of released layouts verify only while their cases get the same findings, word for word.

use std::fmt::Write as _;

use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::entry::Entry;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use super::{entries, governed, judged_under, time, with};
use crate::record::view::Revision;

fn minute(minutes: u64) -> String {
    time("2026-03-01").plus_millis(minutes * 60_000).to_string()
}

/// Returns a case in which calls, decisions, reviews and approvals come in any order.
fn random_case(seed: u64) -> Vec<Entry> {
    let mut governed = governed();
    for record in governed.as_array_mut().unwrap().iter_mut().skip(2) {
        record.as_object_mut().unwrap().remove("occurred");
    }
    let [evaluation, approval, decision, review, outcome] = &governed.as_array().unwrap()[..]
    else {
        unreachable!()
    };

    let call = with(decision, json!({"kind": "inference"}));
    let mut renewal = approval.clone();
    renewal.as_object_mut().unwrap().remove("occurred");
    let sorts = [
        with(&call, json!({"confidence": "0.95"})),
        with(&call, json!({"confidence": "0.4", "prediction": "maybe"})),
        with(&call, json!({"model_version": "2"})),
        with(&call, json!({"observed_model": "m-1", "by": "stranger"})),
        with(decision, json!({"authority": "desk"})),
        with(decision, json!({"review_required": true})),
        json!({"kind": "decision", "by": "service", "model": "m", "category": "loan"}),
        json!({"kind": "decision", "by": "service", "prediction": "approved"}),
        json!({"kind": "tool", "by": "service", "tool": "read"}),
        with(review, json!({"by": "stranger"})),
        with(review, json!({"action": "override", "prediction": "maybe"})),
        call,
        renewal,
        decision.clone(),
        review.clone(),
        outcome.clone(),
    ];

    let mut rng = StdRng::seed_from_u64(seed);
    let chosen: Vec<_> = sorts.sample(&mut rng, 6).collect();
    let longest_pause: u64 = *[5, 90, 900].choose(&mut rng).unwrap();
    let mut now = 2_000;
    let mut records = vec![evaluation.clone(), approval.clone()];
    for _ in 0..rng.random_range(2..20) {
        now += rng.random_range(0..longest_pause);
        let mut record = with(chosen.choose(&mut rng).unwrap(), json!({"at": minute(now)}));
        if rng.random_bool(0.5) {
            record["occurred"] = json!(minute(now - rng.random_range(0..2 * longest_pause)));
        }
        records.push(record);
    }
    entries(&Value::Array(records))
}

#[test]
fn random_cases_keep_their_findings_under_the_released_revisions() {
    let mut text = String::new();
    for seed in 0..200 {
        let case = random_case(seed);
        let as_of = case.last().unwrap().time;
        for revision in [Revision::V1, Revision::V2] {
            for finding in judged_under(revision, &case, as_of).findings {
                let place = (seed, revision, finding.question, finding.entry);
                let answer = (finding.answer, finding.cites, finding.deadline);
                writeln!(text, "{place:?} {answer:?} {}", finding.reason).unwrap();
            }
        }
    }

    let digest = TaggedDigest::sha3(sha3_256(text.as_bytes()));
    assert_eq!(
        digest.to_string(),
        "sha3-256:64b6b2d903272ab8772d8e0d6545e1fd9fb2256834509bdb5145c1bfdac9d22b"
    );
}
