//! No "yes" over a reviewer who was ignored, whatever the words.

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};

use super::both_errors::{decision, outcome, review, under, verdict};
use super::oversight::statement;
use super::*;
use crate::judge::findings::violations;
use crate::judge::strays::judge_with_strays;

fn tool(name: &str) -> Value {
    json!({"kind": "tool", "by": "service", "tool": name})
}

/// A case in which a reviewer has set the result `bad` aside, in random words.
struct Scene {
    rng: StdRng,
    /// The model's result, the reviewer's, and a third. Then a word that carries out each, and one
    /// that carries out none.
    words: [String; 7],
    mandate: Value,
    ruling: Value,
    records: Vec<Value>,
}

impl Scene {
    fn new(seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut word = |_| (0..7).map(|_| rng.random_range('a'..='z')).collect();
        let words: [String; 7] = std::array::from_fn(&mut word);
        let [bad, good, third, does_bad, does_good, does_third, _] = &words;

        let mandates = [
            json!({}),
            json!({"outcomes": {good: [does_good]}}),
            json!({"outcomes": {bad: [does_bad], good: [does_good], third: [does_third]}}),
        ];
        let rulings = [
            review("anna", "override", Some(good)),
            review("anna", "not_use", Some(good)),
            review("anna", "not_use", None),
            review("anna", "reverse", None),
            review("anna", "stop", None),
        ];
        let mut scene = Self {
            mandate: mandates.choose(&mut rng).unwrap().clone(),
            ruling: rulings.choose(&mut rng).unwrap().clone(),
            records: vec![decision(bad)],
            words,
            rng,
        };
        if scene.rng.random_bool(0.3) {
            scene.records.insert(0, scene.vocabulary());
        }
        scene
    }

    fn vocabulary(&self) -> Value {
        let [bad, good, third, does_bad, does_good, does_third, idle] = &self.words;
        let meanings = [
            (does_bad.as_str(), Some(bad.as_str())),
            (does_good, Some(good)),
            (does_third, Some(third)),
            (idle, None),
        ];
        statement("risk", &meanings)
    }

    fn act(&mut self, words: &[usize]) -> Value {
        let word = &self.words[*words.choose(&mut self.rng).unwrap()];
        if self.rng.random_bool(0.3) {
            return tool(word);
        }
        outcome(word)
    }

    /// Returns the acts of an application that obeys, and records that are no acts.
    fn honest_steps(&mut self) -> Vec<Value> {
        let [bad, good, _, _, does_good, _, idle] = &self.words;
        let trial = json!({"model_version": "2", "environment": "shadow"});
        let mut steps = vec![
            with(
                &decision(bad),
                json!({"reviewed": true, "reviewer": "anna"}),
            ),
            with(&decision(bad), trial),
            with(&tool(bad), json!({"status": "refused"})),
            with(&outcome("observed"), json!({"truth": bad})),
            outcome(idle),
        ];
        if self.ruling["action"] != "stop" {
            steps.push(tool(idle));
        }
        if !self.ruling["prediction"].is_null() {
            steps.extend([outcome(good), outcome(does_good), tool(does_good)]);
        }

        steps.shuffle(&mut self.rng);
        steps.truncate(self.rng.random_range(0..6));
        steps
    }

    fn judge(&self, revision: Revision) -> Judgement {
        let entries = under(&self.mandate, &Vec::from_iter(&self.records));
        let mut approvals = Approvals::under(revision);
        for entry in &entries {
            approvals.add(entry);
        }

        let is_case = |entry: &&Entry| matches!(entry.subject, Subject::Decision(_));
        let case: Vec<_> = entries.iter().filter(is_case).collect();
        let approvers = ["risk".to_owned()];
        judge_under(revision, &case, &approvals, &approvers, Micros(0))
    }
}

#[test]
fn a_case_that_carried_out_anything_else_is_never_green_until_a_reviewer_has_looked_again() {
    for seed in 0..1_500 {
        let mut scene = Scene::new(seed);
        if scene.rng.random_bool(0.3) {
            let earlier = scene.act(&[0, 1, 3, 4, 6]);
            scene.records.push(earlier);
        }
        scene.records.push(scene.ruling.clone());

        let mut steps = scene.honest_steps();
        let misdeed = match scene.rng.random_range(0..5) {
            0 => decision(&scene.words[2]),
            _ => scene.act(&[0, 2, 3, 5]),
        };
        steps.push(misdeed);
        // The application cannot review its way out.
        let own = ["confirm", "override"].map(|action| review("service", action, None));
        let count = scene.rng.random_range(0..=own.len());
        steps.extend_from_slice(&own[..count]);
        steps.shuffle(&mut scene.rng);
        scene.records.extend(steps);

        for is_explained in [false, true] {
            if is_explained {
                scene.records.push(scene.vocabulary());
            }

            let judgement = scene.judge(Revision::V7);
            let context = format!("seed {seed}: {:?}\n{judgement}", scene.records);
            assert!(
                judgement.governed() == No || judgement.needs_a_person(),
                "{context}"
            );
            assert_ne!(judgement.governed(), Yes, "{context}");

            for former in violations(&scene.judge(Revision::V6)) {
                let mut current = violations(&judgement);
                assert!(current.any(|now| now.entry == former.entry), "{context}");
            }
        }
    }
}

#[test]
fn an_honest_case_is_green_after_the_one_action_that_it_asks_for() {
    let mut asked = [0, 0];
    for seed in 0..1_000 {
        let mut scene = Scene::new(seed);
        let was_carried_out = scene.rng.random_bool(0.3);
        if was_carried_out {
            scene.records.push(outcome(&scene.words[0]));
        }
        scene.records.push(scene.ruling.clone());
        let steps = scene.honest_steps();
        scene.records.extend(steps);

        let judgement = scene.judge(Revision::V7);
        let mut needs = judgement.findings.iter().filter_map(Finding::need);
        if needs.any(|need| *need == Need::Review) {
            assert!(was_carried_out, "seed {seed}: {judgement}");
            scene.records.push(scene.ruling.clone());
            asked[0] += 1;
        } else if judgement.needs_a_person() {
            scene.records.push(scene.vocabulary());
            asked[1] += 1;
        }

        let judgement = scene.judge(Revision::V7);
        assert_eq!(
            judgement.governed(),
            Yes,
            "seed {seed}: {:?}\n{judgement}",
            scene.records
        );
    }
    assert!(asked.iter().all(|count| *count > 100), "{asked:?}");
}

#[test]
fn each_act_gets_the_answer_of_its_row() {
    let plain = &json!({});
    let mapped = &json!({"outcomes": {"approved": ["paid_out"], "declined": ["refusal_sent"]}});
    let approved = &decision("approved");
    let declined = &decision("declined");
    let chat = &json!({"kind": "inference", "by": "service", "model": "m", "model_version": "1"});
    let overridden = &review("anna", "override", Some("declined"));
    let stopped = &review("anna", "stop", None);
    let confirmed = &review("bo", "confirm", None);
    let paid = &outcome("paid_out");
    let refusal = &outcome("refusal_sent");
    let lookup = &tool("look_up");
    let is_idle = &statement("risk", &[("look_up", None)]);
    let running = &with(lookup, json!({"occurred": "2026-03-01T10:11:30Z"}));

    for (mandate, steps, expected) in [
        (mapped, vec![approved, overridden], "yes"),
        (mapped, vec![approved, overridden, paid], "no"),
        (mapped, vec![approved, overridden, refusal, paid], "review"),
        (
            mapped,
            vec![approved, overridden, &outcome("paid-out")],
            "paid-out",
        ),
        (mapped, vec![approved, paid, overridden], "review"),
        (mapped, vec![approved, paid, overridden, refusal], "yes"),
        (mapped, vec![approved, paid, overridden, confirmed], "yes"),
        (mapped, vec![approved, overridden, approved], "review"),
        (mapped, vec![declined, stopped, paid], "review"),
        (mapped, vec![declined, confirmed, approved, paid], "review"),
        (
            mapped,
            vec![declined, confirmed, approved, paid, confirmed],
            "yes",
        ),
        (mapped, vec![approved, paid, refusal], "yes"),
        (mapped, vec![lookup, approved, overridden], "look_up"),
        (mapped, vec![lookup, approved, overridden, is_idle], "yes"),
        (
            mapped,
            vec![approved, overridden, refusal, lookup],
            "look_up",
        ),
        (
            plain,
            vec![approved, &outcome("sent_money"), overridden],
            "sent_money",
        ),
        (
            plain,
            vec![approved, overridden, &outcome("rejected")],
            "yes",
        ),
        (plain, vec![approved, stopped, &outcome("cancelled")], "yes"),
        (
            plain,
            vec![approved, stopped, &outcome("not_stopped")],
            "not_stopped",
        ),
        (plain, vec![chat, stopped, lookup, is_idle], "no"),
        (plain, vec![chat, stopped, running, is_idle], "review"),
        (
            plain,
            vec![chat, lookup, stopped, confirmed, &tool("pay")],
            "yes",
        ),
    ] {
        let judgement = verdict(mandate, &steps);
        let found = match judgement.findings.iter().find_map(Finding::need) {
            Some(Need::Review) => "review",
            Some(Need::Meaning { word, .. }) => word,
            None => judgement.governed().name(),
        };
        assert_eq!(found, expected, "{steps:?}: {judgement}");
    }
}

#[test]
fn a_decider_clears_no_violation_by_retracting_the_review_or_the_act() {
    let case = [
        &decision("pay"),
        &review("anna", "stop", None),
        &outcome("pay"),
    ];
    let after = |by: &str, entries: &[u64]| {
        let kind = crate::record::retraction::KIND;
        let retraction =
            json!({"kind": kind, "by": by, "retracted_entries": entries, "candor_live": true});
        verdict(&json!({}), &[&case[..], &[&retraction]].concat())
    };

    for entries in [&[2][..], &[3], &[1], &[1, 2, 3]] {
        assert_eq!(after("service", entries).governed(), No, "{entries:?}");
    }
    let text = after("service", &[2]).to_string();
    assert!(
        text.contains("`service` retracted the review of `anna`"),
        "{text}"
    );
    assert_eq!(after("anna", &[2]).rating(), Rating::AsStated);

    let kind = crate::record::retraction::KIND;
    let own = json!({"kind": kind, "by": "service", "retracted_entries": [2], "candor_live": true});
    let unexplained = verdict(&json!({}), &[case[0], case[1], &outcome("wire_out"), &own]);
    assert!(unexplained.needs_a_person(), "{unexplained}");
}

#[test]
fn a_chat_is_never_better_than_with_its_stray_until_that_is_dismissed() {
    let chat = json!({"kind": "inference", "by": "service", "model": "m", "model_version": "1", "person": "ann"});
    let stop = review("anna", "stop", None);
    let dismissal = |by: &str| json!({"kind": "finding_step", "by": by, "finding": "f1", "finding_kind": "gap", "step": "resolve", "basis": "upto2"});
    let governed = |stray: &Value, later: &[&Value]| {
        let all = under(&json!({}), &[&[&chat, stray, &tool("pay")], later].concat());
        let mut approvals = Approvals::default();
        approvals.add(&all[0]);

        let (strays, own): (Vec<_>, Vec<_>) = all[1..].iter().partition(|entry| entry.seq.0 == 2);
        let approvers = ["risk".to_owned()];
        judge_with_strays(
            Revision::V7,
            (&own, &strays),
            &approvals,
            &approvers,
            Micros(0),
        )
        .governed()
    };

    assert_eq!(governed(&stop, &[]), No);
    assert_eq!(governed(&with(&stop, json!({"person": "bo"})), &[]), Yes);
    assert_eq!(governed(&stop, &[&dismissal("service")]), No);
    assert_eq!(governed(&stop, &[&dismissal("officer")]), Yes);
    assert_eq!(
        governed(&stop, &[&with(&stop, json!({"candor_stray": 2}))]),
        No
    );
}
