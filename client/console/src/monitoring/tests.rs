#![allow(clippy::unwrap_used, reason = "test")]

use std::sync::Arc;

use serde_json::json;

use super::fairness::{Analysis, to_table};
use super::{Selection, SharedIndex, drift};
use crate::governance::approvals;
use crate::testing::{assert_contains, error_of, rows, tables, with_ledger};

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
    // In floating point, 0.6 / 0.75 is less than 0.8.
    ("edge", "a", "approved", None, 12),
    ("edge", "a", "declined", None, 8),
    ("edge", "b", "approved", None, 15),
    ("edge", "b", "declined", None, 5),
    ("single", "a", "approved", None, 20),
    ("single", "b", "declined", None, 5),
];

#[test]
fn rates_match_the_counts_and_too_few_decisions_evidence_nothing() {
    with_ledger(async |ledger| {
        // Only the latest decision and the latest true result of a case count.
        ledger.add(json!({"id": "0", "model": "rates", "prediction": "declined", "band": "a"}));
        ledger.add(json!({"id": "0", "kind": "outcome", "truth": false}));
        let cases = CELLS.into_iter().flat_map(|cell| vec![cell; cell.4]);
        for (id, (model, band, prediction, truth, _)) in cases.enumerate() {
            let id = id.to_string();
            ledger.add(json!({"id": id, "model": model, "prediction": prediction, "band": band}));
            ledger.add(json!({"id": id, "kind": "outcome", "truth": truth}));
        }
        let (tables, index) = (
            tables(&ledger.replica().await).await,
            SharedIndex::default(),
        );
        let run = async |analysis: Analysis, columns: &str| {
            let mut found = analysis.run(&tables, &index, &ledger.client).await?;
            found.retain(|row| row.slice.month.is_none());
            anyhow::Ok(rows(&[to_table(&found)?], columns))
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
            ("rates", "no,19"),
            ("edge", "yes,0"),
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
            assert_contains(&error_of(run(analysis, parity).await), expected);
        }
    });
}

#[test]
fn drift_is_measured_by_month_from_500_records_on() {
    with_ledger(async |ledger| {
        let bins = json!([{"field": "prediction", "labels": ["yes", "no"], "counts": [70, 30]}]);
        ledger.add(json!({
            "id": "model:m/1", "kind": "model", "event": "deployment_approved", "occurred": "2020-01-01",
            "mandate": {"reference": {"data": "sha256:00", "bins": bins}},
        }));
        let add = |occurred: &str, prediction: &str, count| {
            let common =
                json!({"id": "d", "model": "m", "model_version": "1", "occurred": occurred});
            ledger.add_all(
                &common,
                &vec![json!({"prediction": prediction}); count].into(),
            );
        };
        let index = SharedIndex::default();
        let measure = async || {
            let tables = tables(&ledger.replica().await).await;
            let (approvals, all) = (approvals(&tables).await.unwrap(), Selection::default());
            [drift::measure(&tables, &index, &approvals, &all)
                .await
                .unwrap()]
        };
        add("2024-01-31T23:59:59Z", "yes", 350);
        add("2024-01-01", "no", 150);
        add("2024-02-01", "yes", 200);
        add("2024-02-01", "no", 299);
        let expected = ["2024-01,500,0.0,no", "2024-02,499,,not_evidenced"];
        assert_eq!(
            rows(&measure().await, "month,records,psi,drifted"),
            expected
        );

        add("2024-02-29", "no", 1);
        let found = rows(&measure().await, "records,drifted,psi").pop().unwrap();
        let psi: f64 = found.strip_prefix("500,yes,").unwrap().parse().unwrap();
        let expected = (0.4 - 0.7) * (0.4_f64 / 0.7).ln() + (0.6 - 0.3) * (0.6_f64 / 0.3).ln();
        assert!((psi - expected).abs() < 1e-12, "{psi}");
    });
}
