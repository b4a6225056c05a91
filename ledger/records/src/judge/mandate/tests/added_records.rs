//! Adds random records to random cases whose deadlines have passed.

use candor_ledger::time::Micros;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use super::{entries, governed, judged_under, time, with};
use crate::judge::mandate::{Judgement, Question, Rating};
use crate::record::view::{Record, Revision};

const SEEDS: u64 = 600;
const MINUTE_MS: u64 = 60_000;

/// Distances in minutes, on both sides of each deadline, of the allowance and of a day.
const DISTANCES: [u64; 12] = [0, 0, 1, 4, 6, 60, 119, 124, 126, 1_400, 1_500, 90_000];

/// The longest deadline of the mandates below, with the allowance and a minute.
const ALL_DUE_MINUTES: u64 = 24 * 60 + 6;

/// A ledger that is being written.
struct Writer {
    random: Xoshiro256PlusPlus,
    now: Micros,
    records: Vec<Value>,
}

impl Writer {
    fn pick<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.random.random_range(0..all.len())].clone()
    }

    /// Returns a record of the governed case, often with a change that could affect the answer.
    fn variant(&mut self, index: usize) -> Value {
        let record = governed()[index].take();
        let lax = json!({"mandate": {
            "requires": {"fields": ["model"], "records": [{"kind": "decision", "within_hours": 2}]},
            "bounds": [{"guardrail": "bias", "one_of": ["passed", "failed"]}],
            "authorities": [{"name": "desk", "decide": ["service"], "review": ["anna"]}],
        }});
        let changes = match index {
            0 => vec![
                json!({"evaluations": [{"metric": "auc", "passed": false}]}),
                json!({"event": "rollback"}),
            ],
            1 => vec![lax],
            2 => vec![
                json!({"confidence": "0.95"}),
                json!({"confidence": "0.95", "policy": null}),
                json!({"confidence": null}),
                json!({"category": null}),
                json!({"model_version": null}),
                json!({"kind": "inference"}),
                json!({"kind": "inference", "confidence": "0.95"}),
                json!({"guardrails": [{"name": "bias", "verdict": "failed"}]}),
                json!({"reviewed": true, "reviewer": "anna"}),
            ],
            _ => Vec::new(),
        };
        let unchanged = vec![json!({}); 2];
        with(&record, self.pick(&[changes, unchanged].concat()))
    }

    /// Adds a record a little later. It states no time, or an earlier or a later one.
    fn add(&mut self, index: usize, is_honest: bool) {
        let wait = self.pick(&DISTANCES[..7]);
        self.now = self.now.plus_millis(wait * MINUTE_MS);
        let distance = self.pick(&DISTANCES) * MINUTE_MS;
        let earlier = Some(Micros::from_millis(self.now.as_millis() - distance));
        let later = Some(self.now.plus_millis(distance));
        let mut stated = vec![None, earlier, earlier, later];

        // The times that matter most are those near other records.
        for record in &self.records {
            let other = record["occurred"].as_str().or(record["at"].as_str());
            let other = time(other.unwrap()).as_millis();
            stated.extend([other - 1, other + 1].map(|millis| Some(Micros::from_millis(millis))));
        }

        let picked = self.pick(&stated);
        let stated = if is_honest { None } else { picked };
        let stated = stated.map(|time| time.to_string());
        let times = json!({"at": self.now.to_string(), "occurred": stated});
        let record = with(&self.variant(index), times);
        self.records.push(record);
    }

    fn judged(&self, revision: Revision) -> Judgement {
        judged_under(revision, &entries(&json!(self.records)), self.now)
    }
}

/// Returns how a record that was added too late improved an answer, if one did.
fn improvement(seed: u64, revision: Revision) -> Option<String> {
    let mut writer = Writer {
        random: Xoshiro256PlusPlus::seed_from_u64(seed),
        now: time("2026-03-01"),
        records: Vec::new(),
    };
    for index in [0, 1, 0, 1, 2, 2, 3, 4] {
        let is_first_use = index == 2
            && writer
                .records
                .iter()
                .all(|record| record["kind"] == "model");
        if is_first_use || writer.random.random_bool(0.6) {
            let is_honest = writer.random.random_bool(0.6);
            writer.add(index, is_honest);
        }
    }

    writer.now = writer.now.plus_millis(ALL_DUE_MINUTES * MINUTE_MS);
    let first = entries(&json!(writer.records));
    let is_imported = first
        .iter()
        .filter_map(Record::of)
        .any(|record| record.is_late() && (record.is("decision") || record.is("inference")));
    let before = writer.judged(revision);
    for _ in 0..3 {
        let index = writer.pick(&[0, 1, 2, 3, 3, 4]);
        writer.add(index, false);
        let after = writer.judged(revision);
        let pairs =
            Question::ALL.map(|question| (before.rating_of(question), after.rating_of(question)));
        let is_better =
            |(old, new): &(Rating, Rating)| new < old && (*new == Rating::Yes || !is_imported);
        if pairs.iter().any(is_better) {
            let records: Vec<_> = writer.records.iter().map(Value::to_string).collect();
            let records = records.join("\n");
            return Some(format!("seed {seed}:\n{records}\n{before}{after}"));
        }
    }
    None
}

/// For an imported decision, a later record can still turn "no" into "as stated afterwards".
#[test]
fn after_the_deadline_no_added_record_gives_a_yes_or_helps_a_decision_recorded_at_the_time() {
    let first = |revision| (0..SEEDS).find_map(|seed| improvement(seed, revision));
    let found = first(Revision::default());
    assert!(found.is_none(), "{}", found.unwrap_or_default());
    assert!(first(Revision::V1).is_some(), "the search finds nothing");
}
