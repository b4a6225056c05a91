#![allow(clippy::unwrap_used, reason = "test")]

use std::sync::Arc;
use std::time::Duration;

use candor_ledger::ids::Seq;
use serde_json::{Value, json};

use super::fairness::Analysis;
use super::parity::NoVerdict;
use super::{Selection, drift};
use crate::governance::with_three_answers;
use crate::testing::{assert_contains, error_text, rows, tables, with_ledger};

fn analysis(model: &str, positive: &str, attribute: &str) -> Analysis {
    Analysis {
        positive: vec![positive.to_owned()],
        positive_truth: Vec::new(),
        attribute: Some(attribute.to_owned()),
        groups: None,
        id_column: None,
        selection: Selection {
            model: model.to_owned(),
            ..Selection::default()
        },
        progress: Arc::default(),
    }
}

/// Model, group, prediction, true result, and the number of such decisions.
const CELLS: [(&str, &str, &str, Option<bool>, usize); 15] = [
    ("rates", "a", "approved", Some(true), 16),
    ("rates", "a", "approved", Some(false), 8),
    ("rates", "a", "declined", Some(true), 4),
    ("rates", "a", "declined", Some(false), 12),
    ("rates", "b", "approved", Some(true), 3),
    ("rates", "b", "approved", Some(false), 3),
    ("rates", "b", "declined", Some(true), 2),
    ("rates", "b", "declined", Some(false), 12),
    ("rates", "small", "declined", None, 19),
    ("skewed", "a", "approved", None, 2),
    ("skewed", "a", "declined", None, 18),
    ("skewed", "b", "approved", None, 15),
    ("skewed", "b", "declined", None, 5),
    ("single", "a", "approved", None, 20),
    ("single", "b", "declined", None, 5),
];

#[test]
fn rates_match_the_counts_and_too_few_decisions_evidence_nothing() {
    with_ledger(async |ledger| {
        // Only the latest decision and the latest true result of a case count.
        ledger.add(json!({"id": "0", "model": "rates", "prediction": "declined", "band": "a"}));
        ledger.add(json!({"id": "0", "kind": "outcome", "truth": false}));
        let cases = CELLS.into_iter().flat_map(|class| vec![class; class.4]);
        for (id, (model, band, prediction, truth, _)) in cases.enumerate() {
            let id = id.to_string();
            ledger.add(json!({"id": id, "model": model, "prediction": prediction, "band": band}));
            ledger.add(json!({"id": id, "kind": "outcome", "truth": truth}));
        }

        let tables = tables(&ledger.replica().await).await;
        let run = async |analysis: Analysis, columns: &str| {
            let mut found = analysis.run(&tables, &ledger.client).await?;
            found.rows.retain(|row| row.slice.month.is_none());
            anyhow::Ok(rows(&[found.to_table()?], columns))
        };
        let rates =
            "group,decisions,selection_rate,accuracy,false_positive_rate,false_negative_rate";
        let found = run(analysis("rates", "Approved", "band"), rates)
            .await
            .unwrap();
        assert_eq!(
            found.get(1..).unwrap(),
            ["a,40,0.6,0.7,0.4,0.2", "b,20,0.3,0.75,,"]
        );

        let parity = "four_fifths,not_compared";
        for (model, expected) in [
            ("rates", "not_evidenced,19"),
            ("skewed", "no,0"),
            ("single", "not_evidenced,5"),
        ] {
            let found = run(analysis(model, "approved", "band"), parity)
                .await
                .unwrap();
            assert_eq!(found.first().unwrap(), expected, "{model}");
        }

        let from_file = |text| Analysis {
            groups: Some(ledger.write("groups.csv", text)),
            ..analysis("rates", "approved", "sex")
        };
        let found = run(from_file("decision,sex\n0,f\n"), parity).await.unwrap();
        assert_eq!(found, ["not_evidenced,79"]);
        for (analysis, expected) in [
            (
                analysis("rates", "aproved", "band"),
                "choose from approved, declined",
            ),
            (
                analysis("rates", "approved", "bnad"),
                "no decision has a value of `bnad`",
            ),
            (analysis("gone", "approved", "band"), "no decisions"),
            (
                from_file("decision,sex\n0,f\n0,m\n"),
                "several values of `sex`",
            ),
        ] {
            assert_contains(&error_text(run(analysis, parity).await), expected);
        }
    });
}

#[test]
fn neither_a_review_nor_a_second_decision_nor_a_trial_hides_a_failure() {
    with_ledger(async |ledger| {
        for number in 0..200 {
            let band = if number % 2 == 0 { "a" } else { "b" };
            let decide = |model: &str, prediction: &str, environment: &str| {
                ledger.add(json!({
                    "id": format!("{model}-{number}"), "model": model, "band": band,
                    "prediction": prediction, "environment": environment,
                }));
            };
            let biased = if band == "a" { "yes" } else { "no" };

            decide("reviewed", "yes", "production");
            ledger.add(json!({
                "id": format!("reviewed-{number}"), "kind": "review", "prediction": biased,
                "action": if band == "a" { "confirm" } else { "override" },
            }));
            decide("repeated", biased, "production");
            decide("repeated", "yes", "production");
            decide("tried", biased, "production");
            decide("tried", "yes", "staging");
        }

        let tables = tables(&ledger.replica().await).await;
        for (model, expected) in [
            ("reviewed", "yes,no,yes"),
            ("repeated", "yes,yes,no"),
            ("tried", "no,no,no"),
        ] {
            let analysis = analysis(model, "yes", "band");
            let found = analysis.run(&tables, &ledger.client).await.unwrap();
            let columns = "four_fifths,final_four_fifths,first_four_fifths";
            let found = rows(&[found.to_table().unwrap()], columns);
            assert_eq!(found.first().unwrap(), expected, "{model}");
        }
    });
}

#[test]
fn hidden_missing_or_foreign_decisions_that_could_change_a_yes_leave_it_not_evidenced() {
    with_ledger(async |ledger| {
        let mut ids = 0..;
        let mut add = |model: &str, count, change: Value| {
            for id in ids.by_ref().take(count) {
                let common = json!({
                    "id": format!("d{id}"), "model": model, "model_version": "1", "prediction": "no", "band": "c",
                });
                ledger.add_all(&common, &json!([change]));
            }
        };
        let cases = [
            ("tenant", 19, json!({"tenant": "other"}), "yes,0.9"),
            (
                "few",
                1,
                json!({"band": "a", "prediction": null}),
                "yes,0.9",
            ),
            ("hidden", 19, json!({}), "not_evidenced,"),
            ("blank", 20, json!({"band": " "}), "not_evidenced,0.75"),
            (
                "unpredicted",
                9,
                json!({"band": "a", "prediction": null}),
                "not_evidenced,0.9",
            ),
            (
                "version",
                19,
                json!({"model_version": null}),
                "not_evidenced,0.9",
            ),
        ];
        for (model, count, change, _) in &cases {
            for band in ["a", "b"] {
                add(model, 45, json!({"band": band, "prediction": "ok"}));
                add(model, 5, json!({"band": band}));
            }
            add(model, *count, change.clone());
        }

        let replica = ledger.replica().await;
        let run = async |analysis: Analysis| {
            let tables = tables(&replica).await;
            let mut found = analysis.run(&tables, &ledger.client).await.unwrap();
            found
                .rows
                .retain(|row| row.group.is_none() && row.slice.version == "1");
            rows(&[found.to_table().unwrap()], "four_fifths,selection_rate")
        };
        for (model, _, _, expected) in cases {
            // The second row is that of the month.
            assert_eq!(
                run(analysis(model, "ok", "band")).await,
                [expected; 2],
                "{model}"
            );
        }

        for (listed, expected) in [(100, "yes,0.9"), (119, "not_evidenced,0.9")] {
            let lines: Vec<_> = (0..listed).map(|id| format!("d{id},{}", id / 50)).collect();
            let file = format!("decision,band\n{}", lines.join("\n"));
            let analysis = Analysis {
                groups: Some(ledger.write("groups.csv", &file)),
                ..analysis("tenant", "ok", "band")
            };
            assert_eq!(run(analysis).await, [expected; 2]);
        }

        replica.remove(Seq(64)).unwrap();
        let found = run(analysis("few", "ok", "band")).await;
        assert!(
            found.iter().all(|row| row.starts_with("not_evidenced")),
            "{found:?}"
        );
    });
}

#[test]
fn drift_needs_500_records_an_earlier_reference_and_too_few_missing_values_to_matter() {
    with_ledger(async |ledger| {
        let bins = json!([{"field": "prediction", "labels": ["yes", "no"], "counts": [70, 30]}]);
        ledger.add(json!({
            "id": "model:m/1", "kind": "model", "event": "deployment_approved", "occurred": "2020-01-01",
            "mandate": {"reference": {"data": "sha256:00", "bins": bins}},
        }));
        ledger.advance(Duration::from_hours(24 * 365));
        let add = |occurred: &str, [yes, no, missing]: [usize; 3]| {
            let common =
                json!({"id": "d", "model": "m", "model_version": "1", "occurred": occurred});
            for (prediction, count) in [(Some("yes"), yes), (Some("no"), no), (None, missing)] {
                let records =
                    (0..count).map(|step| json!({"prediction": prediction, "step": step}));
                ledger.add_all(&common, &records.collect());
            }
        };
        let measure = async || {
            let snapshot = ledger.replica().await.snapshot().unwrap();
            [drift::measure(&snapshot, &Selection::default()).unwrap()]
        };
        add("2025-04-01", [350, 150, 0]);
        add("2025-06-30T23:59:59Z", [350, 150, 2]);
        ledger.add(json!({"id": "d", "kind": "inference", "model": "m", "model_version": "1", "occurred": "2025-06-01"}));
        add("2025-07-01", [350, 150, 40]);
        add("2025-08-01", [260, 240, 100]);
        add("2025-09-01", [200, 299, 5]);
        ledger.add(json!({"id": "d", "model": "a", "occurred": "2025-06-01"}));

        let expected = [
            ",2025-06,1,0,not_evidenced",
            "prediction,2025-04,500,0,as_stated",
            "prediction,2025-06,500,2,no",
            "prediction,2025-07,500,40,not_evidenced",
            "prediction,2025-08,500,100,not_evidenced",
            "prediction,2025-09,499,5,not_evidenced",
        ];
        let [found] = measure().await;
        let in_json = rows(
            &[with_three_answers(&found, "drifted").unwrap()],
            "drifted,reason",
        );
        assert_contains(
            in_json.get(1).unwrap(),
            "not_evidenced,no drift as stated afterwards",
        );
        assert_eq!(
            rows(&[found], "field,month,records,missing,drifted"),
            expected
        );

        add("2025-09-30", [0, 1, 0]);
        let found = rows(&measure().await, "records,drifted,psi").pop().unwrap();
        let psi: f64 = found.strip_prefix("500,yes,").unwrap().parse().unwrap();
        let expected = (0.4 - 0.7) * (0.4_f64 / 0.7).ln() + (0.6 - 0.3) * (0.6_f64 / 0.3).ln();
        assert!((psi - expected).abs() < 1e-12, "{psi}");
    });
}

#[test]
fn a_perfect_model_is_accurate_however_its_labels_are_spelled() {
    with_ledger(async |ledger| {
        let spellings = [["0", "0.0", "False", "-0"], ["1", "1.0", "true", "1.00"]];
        for (id, mut labels) in spellings.into_iter().cycle().take(24).enumerate() {
            labels.rotate_left(id / 2 % 4);
            let [prediction, truth, ..] = labels;
            let band = if id < 12 { "2.0" } else { "2" };
            let records = json!([
                {"model": "my%20model", "prediction": prediction, "band": band},
                {"kind": "outcome", "truth": truth},
            ]);
            ledger.add_all(&json!({"id": id.to_string()}), &records);
        }

        // The earlier true result stands again.
        let wrong = ledger.end().0;
        ledger.add(json!({"id": "0", "kind": "outcome", "truth": 1, "source_id": "row"}));
        ledger.fill_segment();
        ledger.add(json!({"id": "0", "kind": "import_retraction", "retracted_entries": [wrong]}));

        let tables = tables(&ledger.replica().await).await;
        for positive in ["1", "1.0", "TRUE", "0"] {
            let analysis = analysis("my model", positive, "band");
            let mut found = analysis.run(&tables, &ledger.client).await.unwrap();
            found
                .rows
                .retain(|row| row.slice.month.is_none() && row.group.is_some());
            let found = rows(
                &[found.to_table().unwrap()],
                "group,selection_rate,accuracy",
            );
            assert_eq!(found, ["2,0.5,1.0"], "{positive}");
        }

        let query = crate::sql::saved::find("approval-rates").unwrap();
        let shares = tables
            .query(query.sql, query.all_time().unwrap(), None)
            .await;
        assert_eq!(rows(&shares.unwrap(), "share"), ["0.5", "0.5"]);
    });
}

#[test]
fn the_true_result_1_means_true_only_for_a_model_that_has_no_such_level() {
    with_ledger(async |ledger| {
        let results = [(1, "5", 1), (5, "no", 0)].into_iter().cycle();
        for (id, (level, word, flag)) in results.take(24).enumerate() {
            for (model, prediction, truth) in [
                ("levels", json!(level), level),
                ("words", json!(word), flag),
            ] {
                let records = json!([
                    {"model": model, "prediction": prediction, "band": "a"},
                    {"kind": "outcome", "truth": truth},
                ]);
                ledger.add_all(&json!({"id": format!("{model}-{id}")}), &records);
            }
        }

        let tables = tables(&ledger.replica().await).await;
        let mut found = analysis("", "5", "band")
            .run(&tables, &ledger.client)
            .await
            .unwrap();
        found
            .rows
            .retain(|row| row.slice.month.is_none() && row.group.is_some());
        let found = rows(&[found.to_table().unwrap()], "model,accuracy");
        assert_eq!(found, ["levels,1.0", "words,1.0"]);
    });
}

#[test]
fn a_segment_outside_the_period_still_tells_that_a_field_is_one_of_decisions() {
    with_ledger(async |ledger| {
        let bins = json!([{"field": "prediction", "labels": ["yes", "no"], "counts": [70, 30]}]);
        ledger.add(json!({
            "id": "model:m/1", "kind": "model", "event": "deployment_approved",
            "mandate": {"reference": {"data": "sha256:00", "bins": bins}},
        }));
        ledger.advance(Duration::from_mins(1));
        ledger.add(json!({"id": "a", "model": "m", "model_version": "1", "prediction": "yes"}));
        ledger.fill_segment();
        ledger.advance(Duration::from_hours(24 * 62));
        ledger.add(json!({"id": "b", "kind": "inference", "model": "m", "model_version": "1"}));

        // The call does not count as a record that lacks the field.
        let snapshot = ledger.replica().await.snapshot().unwrap();
        for (since, expected) in [("2025-05-01", 1), ("2025-07-01", 0)] {
            let selection = Selection {
                model: "m".to_owned(),
                since: since.to_owned(),
                ..Selection::default()
            };
            let found = drift::compare(&snapshot, &selection).unwrap();
            assert_eq!(found.len(), expected, "{since}");
        }
    });
}

#[test]
fn an_expired_case_withdraws_the_good_answers_of_its_month_and_model_only() {
    with_ledger(async |ledger| {
        ledger.allow_expiry(&json!({"rule": [{"name": "r", "days": 0, "category": "trial"}]}));
        let bins = json!([{"field": "prediction", "labels": ["yes", "no"], "counts": [70, 30]}]);
        ledger.add(json!({
            "id": "model:m/1", "kind": "model", "event": "deployment_approved",
            "mandate": {"reference": {"data": "sha256:00", "bins": bins}},
        }));
        ledger.advance(Duration::from_hours(24 * 365));
        for day in ["2025-06-15", "2025-07-15"] {
            for number in 0..500 {
                let prediction = if number % 10 < 7 { "yes" } else { "no" };
                let band = if number < 250 { "a" } else { "b" };
                ledger.add(json!({
                    "id": format!("{day}-{number}"), "model": "m", "model_version": "1",
                    "occurred": day, "prediction": prediction, "band": band,
                }));
            }
        }

        let trials = json!([
            {"id": "same-model", "model": "m", "occurred": "2025-06-15"},
            {"id": "other-model", "model": "other", "occurred": "2025-07-15"},
        ]);
        ledger.add_all(&json!({"category": "trial", "model_version": "1"}), &trials);
        let replica = ledger.replica().await;
        assert_contains(&ledger.expire(&replica).await, "Removed 2 cases");

        let tables = tables(&replica).await;
        let fairness = analysis("m", "yes", "band");
        let found = fairness.run(&tables, &ledger.client).await.unwrap();
        let verdicts: Vec<_> = found
            .rows
            .iter()
            .filter_map(|row| Some((row.slice.month.as_deref(), row.parity?.is_met)))
            .collect();
        let expected = [
            (None, Err(NoVerdict::Expired)),
            (Some("2025-06"), Err(NoVerdict::Expired)),
            (Some("2025-07"), Ok(true)),
        ];
        assert_eq!(verdicts, expected);

        let found = drift::compare(&tables.snapshot, &Selection::default()).unwrap();
        for (month, expected) in [
            ("2025-06", "not_evidenced"),
            ("2025-07", "no"),
            ("2025-06 to 2025-07", "not_evidenced"),
        ] {
            let row = found.iter().find(|row| row.series.month == month).unwrap();
            assert_eq!(row.drifted.name(), expected, "{month}");
        }
    });
}
