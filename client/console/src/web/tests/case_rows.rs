//! Compares the rows that the list of cases reads with a judgement of each case as a whole.

use std::collections::HashSet;
use std::time::Duration;

use candor_records::judge::mandate::Rating;
use serde_json::{Value, json};

use super::browser::Browser;
use crate::governance::Judge;
use crate::replica::Snapshot;
use crate::testing::{Ledger, with_ledger};
use crate::web::Console;
use crate::web::cases::case_rows::CaseRows;

const IDS: &str = "again bare call early good retracted stated unsure";

fn ids() -> HashSet<String> {
    IDS.split(' ').map(str::to_owned).collect()
}

fn add(ledger: &Ledger, records: &Value) {
    let good = json!({
        "model": "m", "model_version": "1", "prediction": "no", "confidence": 0.9, "source_id": "row",
        "occurred": ledger.now().to_string(),
    });
    ledger.add_all(&good, records);
}

fn review(ledger: &Ledger, id: &str, action: &str) {
    ledger.add(json!({"id": id, "kind": "review", "by": "anna", "action": action}));
}

async fn refresh(ledger: &Ledger, console: &Console) -> Snapshot {
    ledger.seal();
    console.refresh().await.unwrap();
    console.replica.snapshot().unwrap()
}

/// Returns a snapshot's rows, and the number of cases that had to be judged whole.
async fn compare(console: &Console, snapshot: &Snapshot) -> (CaseRows, usize) {
    let judge = Judge::load(snapshot, &console.folder).unwrap();
    let mut left = ids();
    let stored = console.stored_case_rows(snapshot, &judge, &mut left);
    stored.await.unwrap();
    let rows = console.case_rows(snapshot, &judge, ids()).await.unwrap();

    // While the stored results are being updated, every case is judged whole.
    let _updating = console.engine.summaries.lock().await;
    let whole = console.case_rows(snapshot, &judge, ids()).await.unwrap();
    assert_eq!(rows, whole);
    (rows, left.len())
}

#[test]
fn listed_cases_have_the_stored_verdicts_and_reviews_of_exactly_their_snapshot() {
    with_ledger(async |ledger| {
        ledger.write("approvers", "risk");
        let mandate = json!({
            "requires": {"fields": ["prediction"]},
            "bounds": [{"field": "confidence", "min": "0.8", "review_within_hours": 1}],
            "authorities": [{"name": "desk", "decide": ["service"], "review": ["anna"]}],
        });
        ledger.add(json!({
            "id": "model:m/1", "kind": "model", "by": "risk", "event": "deployment_approved",
            "occurred": "2020-01-01", "mandate": mandate,
        }));
        ledger.add(json!({"id": "bare", "kind": "outcome"}));
        review(&ledger, "early", "confirm");

        let records = json!([
            {"id": "again"}, {"id": "good"}, {"id": "retracted"}, {"id": "unsure", "confidence": 0.5},
            {"id": "call", "kind": "inference", "reviewed": true},
            {"id": "early", "human_decision": "yes"}, {"id": "stated", "human_decision": "yes"},
        ]);
        add(&ledger, &records);
        ledger.fill_segment();
        review(&ledger, "again", "stop");
        review(&ledger, "retracted", "confirm");
        add(&ledger, &json!([{"id": "again"}, {"id": "retracted"}]));
        ledger.add(json!({
            "id": "retracted", "kind": "import_retraction", "by": "officer",
            "retracted_entries": [ledger.end().0 - 1],
        }));

        let console = Browser::new(&ledger).await.console;
        let first = console.replica.snapshot().unwrap();
        let (rows, judged_whole) = compare(&console, &first).await;
        assert_eq!(judged_whole, 0);
        assert_eq!(rows["good"].rating, Rating::Yes);
        assert_eq!(rows["unsure"].rating, Rating::NotEvidenced);
        assert_eq!(rows["again"].review, "awaiting");

        // A deadline passes, and a later record ends a "yes".
        ledger.advance(Duration::from_hours(2));
        add(&ledger, &json!([{"id": "good", "model_version": "2"}]));
        let second = refresh(&ledger, &console).await;
        let (rows, judged_whole) = compare(&console, &second).await;
        assert_eq!(judged_whole, 0);
        assert_eq!(rows["good"].rating, Rating::No);
        assert_eq!(rows["unsure"].rating, Rating::No);

        // The stored results can be past a page's snapshot: by a record, or by a model event.
        assert_eq!(compare(&console, &first).await.1, 1);
        ledger.add(json!({"id": "model:m/1", "kind": "model", "event": "rollback", "occurred": "2022-01-01"}));
        let third = refresh(&ledger, &console).await;
        assert_eq!(compare(&console, &second).await.1, ids().len());
        assert_eq!(compare(&console, &third).await.1, 0);
    });
}
