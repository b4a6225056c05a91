//! Tests that the overview is green only on evidence.

use std::sync::Arc;
use std::time::Duration;

use serde_json::json;

use super::browser::Browser;
use crate::testing::{Ledger, assert_contains, with_ledger};

#[test]
fn imported_history_is_not_green_and_a_second_person_is_found() {
    with_ledger(async |ledger| {
        ledger.write("approvers", "risk");
        let mandate = json!({
            "requires": {"fields": ["prediction"]}, "bounds": [{"field": "prediction", "one_of": ["no"]}],
            "authorities": [{"name": "desk", "decide": ["service"]}],
        });
        let ann = ledger.client.pseudonym("ann");
        let bo = ledger.client.pseudonym("bo");
        ledger.add(json!({"id": "candor.tenant", "kind": "candor.tenant", "strict": false}));
        ledger.add(json!({
            "id": "model:m/1", "kind": "model", "by": "risk", "event": "deployment_approved",
            "occurred": "2020-01-01", "mandate": mandate,
        }));
        ledger.add(json!({
            "id": "joint", "model": "m", "model_version": "1", "prediction": "no", "occurred": "2021-01-01",
            "person": ann, "candor_persons": [bo],
        }));

        let user = Browser::new(&ledger).await.signed_in().await;
        for (path, expected) in [
            (
                "/",
                "warn\">\n<h2>Governed?</h2>\n<p class=\"answer\">As stated afterwards.",
            ),
            ("/findings?answer=as_stated", "as stated afterwards: "),
            ("/drift", "notice warn"),
        ] {
            user.get(path).await.expect(200, expected);
        }

        let items: Vec<_> = crate::web::tasks::readiness::record_items(Arc::clone(&user.console))
            .await
            .unwrap()
            .into_iter()
            .map(|item| item.evidence)
            .collect();
        let items = items.join("\n");
        for expected in [
            "an approver gave each its latest mandate",
            "1 passed only as stated afterwards, and 0 passed",
            "Past the deadline of a mandate: 0.",
        ] {
            assert_contains(&items, expected);
        }

        for (path, form) in [("/search", "q=bo"), ("/cases", "person=bo")] {
            let found = user.post(path, form).await;
            user.get(found.header("location"))
                .await
                .expect(200, "joint");
        }

        assert!(!user.get("/cases").await.html.contains("id=candor.tenant"));
        user.post("/search", "q=tenant")
            .await
            .expect(200, "Nothing matches");
        user.get("/case?id=candor.tenant")
            .await
            .expect(404, "not a case");
    });
}

fn imported_now(ledger: &Ledger) -> serde_json::Value {
    json!({
        "model": "m", "model_version": "1", "source_id": "row", "prediction": "no",
        "occurred": ledger.now().to_string(),
    })
}

fn approve(ledger: &Ledger) {
    ledger.write("approvers", "risk");
    let mandate = json!({
        "requires": {"fields": ["prediction"]}, "bounds": [{"field": "prediction", "one_of": ["no"]}],
        "authorities": [{"name": "desk", "decide": ["service"], "review": ["anna"]}],
    });
    ledger.add(json!({
        "id": "model:m/1", "kind": "model", "by": "risk", "event": "deployment_approved", "mandate": mandate,
    }));
    ledger.advance(Duration::from_mins(1));
}

#[test]
fn retracting_a_violation_does_not_turn_the_overview_green() {
    with_ledger(async |ledger| {
        approve(&ledger);
        let common = imported_now(&ledger);

        for (prediction, answer) in [("no", "Yes."), ("maybe", "As stated afterwards.")] {
            let records = json!([{"id": "kept", "prediction": "no"}, {"id": prediction, "prediction": prediction}]);
            ledger.add_all(&common, &records);
            ledger.add(json!({
                "id": prediction, "kind": "import_retraction", "by": "officer",
                "retracted_entries": [ledger.end().0 - 1],
            }));

            let user = Browser::new(&ledger).await.signed_in().await;
            let verdict = format!("Governed?</h2>\n<p class=\"answer\">{answer}");
            user.get("/").await.expect(200, &verdict);
        }
    });
}

#[test]
fn a_later_violation_in_a_retracted_case_ends_the_green_overview() {
    with_ledger(async |ledger| {
        approve(&ledger);
        let common = imported_now(&ledger);
        ledger.add_all(&common, &json!([{"id": "kept"}, {"id": "gone"}]));
        ledger.add(json!({
            "id": "gone", "kind": "import_retraction", "by": "officer",
            "retracted_entries": [ledger.end().0 - 1],
        }));
        let user = Browser::new(&ledger).await.signed_in().await;
        let verdict = |answer: &str| format!("Governed?</h2>\n<p class=\"answer\">{answer}");
        user.get("/").await.expect(200, &verdict("Yes."));

        // The mandate lets only Anna review.
        ledger.add(json!({"id": "gone", "kind": "review", "by": "kim", "action": "confirm"}));
        ledger.seal();
        user.console.refresh().await.unwrap();
        user.get("/")
            .await
            .expect(200, &verdict("As stated afterwards."));
    });
}

#[test]
fn a_check_of_no_entries_is_not_a_yes() {
    with_ledger(async |ledger| {
        let browser = Browser::new(&ledger).await;
        let checked = (
            candor_runtime::now(),
            crate::replica::CheckResult::Valid(String::new()),
        );
        browser.console.health.lock().checked = Some(checked);
        let passed = || crate::web::monitoring::overview::unaltered(&browser.console).passed;
        assert_eq!(passed(), None);
        ledger.add(json!({"id": "a"}));
        ledger.seal();
        browser.console.refresh().await.unwrap();
        assert_eq!(passed(), Some(true));
    });
}

#[test]
fn readiness_does_not_pass_once_a_violation_has_expired_and_the_pages_say_what_they_lack() {
    with_ledger(async |ledger| {
        ledger.allow_expiry(&json!({"rule": [{"name": "r", "days": 0, "category": "trial"}]}));
        ledger.set("approvers", 1, &json!({"actors": ["risk"]}));
        ledger.add(json!({
            "id": "model:m/1", "kind": "model", "by": "risk", "event": "deployment_approved",
            "mandate": {"bounds": [{"field": "prediction", "one_of": ["no"]}]},
        }));
        ledger.advance(Duration::from_mins(1));
        let records = json!([
            {"id": "kept", "model": "m"},
            {"id": "gone", "model": "unapproved", "category": "trial"},
        ]);
        ledger.add_all(&json!({"model_version": "1", "prediction": "no"}), &records);
        ledger.expire(&ledger.replica().await).await;

        let note = "This leaves out 1 case that expired, with 1 violation.";
        let user = Browser::new(&ledger).await.signed_in().await;
        let items = crate::web::tasks::readiness::record_items(Arc::clone(&user.console))
            .await
            .unwrap();
        for title in [
            "Deciding models have mandates",
            "Cases are within what was approved",
            "Timeliness of reviews",
        ] {
            let item = items.iter().find(|item| item.title == title).unwrap();
            assert!(!item.status.is_ok(), "{title}");
            assert_contains(&item.evidence, note);
        }

        for path in ["/findings", "/dashboards/reviews", "/model?name=unapproved"] {
            user.get(path).await.expect(200, note);
        }
        for path in ["/model?name=m", "/dashboards/reviews?model=m"] {
            assert!(!user.get(path).await.html.contains(note), "{path}");
        }
    });
}

#[test]
fn each_case_in_doubt_waits_for_one_meaning_or_for_one_review() {
    with_ledger(async |ledger| {
        ledger.write("approvers", "risk");
        let event = json!({"id": "model:m/1", "kind": "model", "by": "risk"});
        let mandate = json!({"outcomes": {"no": ["refused"]}});
        ledger.add_all(
            &event,
            &json!([{"event": "deployment_approved", "mandate": mandate}]),
        );

        let overridden =
            json!({"kind": "review", "by": "anna", "action": "override", "prediction": "no"});
        for (id, act) in [
            ("first", json!({"kind": "tool", "tool": "mail"})),
            ("second", json!({"kind": "tool", "tool": "mail"})),
            (
                "rerun",
                json!({"model": "m", "model_version": "1", "prediction": "maybe"}),
            ),
        ] {
            let decision = json!({"model": "m", "model_version": "1", "prediction": "yes"});
            ledger.add_all(&json!({"id": id}), &json!([decision, overridden, act]));
        }

        let console = Browser::new(&ledger).await.console;
        let waiting = async || {
            ledger.seal();
            console.refresh().await.unwrap();
            let tables = console.view().await.unwrap().tables;
            let words = tables.unknown_words().await.unwrap().iter();
            let mut waiting: Vec<_> = words.map(|unknown| unknown.word.clone()).collect();

            let sql =
                "SELECT decision FROM required_reviews JOIN entries USING (seq) WHERE is_waiting";
            let add = |[id]: [Option<&str>; 1]| {
                waiting.extend(id.map(str::to_owned));
                Ok(())
            };
            tables.each_row(sql, Vec::new(), add).await.unwrap();
            waiting
        };
        assert_eq!(waiting().await, ["mail", "rerun"]);

        let statement = json!({
            "event": "document_added", "document_kind": "outcomes",
            "mandate": {"outcomes": {}, "other_outcomes": ["mail"]},
        });
        ledger.add_all(&event, &json!([statement]));
        assert_eq!(waiting().await, ["rerun"]);

        ledger.add_all(&json!({"id": "rerun"}), &json!([overridden]));
        assert_eq!(waiting().await, [""; 0]);
    });
}
