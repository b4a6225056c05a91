//! Tests the lists, the dashboards and their downloads. The modules test the rest of the pages.
#![allow(clippy::indexing_slicing, clippy::unwrap_used, reason = "test")]

use std::time::Duration;

use serde_json::json;

mod access;
mod agreement;
mod browser;
mod case_rows;
mod input;
mod verdicts;

use crate::replica::outline::Span;
use crate::testing::with_ledger;
use crate::totals;
use browser::Browser;

#[test]
fn a_formula_in_a_csv_download_stays_text() {
    with_ledger(async |ledger| {
        ledger.add(json!({"id": "model:m/1", "kind": "model", "event": "=deployed"}));
        let user = Browser::new(&ledger).await.signed_in().await;
        let csv = user.get("/queries/model-changes?format=csv").await;
        csv.expect(200, ",'=deployed,");
    });
}

#[test]
fn figures_come_from_stored_totals_and_are_exact_where_a_range_cuts_one() {
    with_ledger(async |ledger| {
        let calls = json!([
            {"occurred": "2025-03-31T10:00:10Z", "latency_ms": 100, "cost": 1},
            {"occurred": "2025-03-31T10:00:50Z", "latency_ms": 300, "cost": 2, "status": "error"},
            {"occurred": "2021-04-01", "latency_ms": 800, "served_from": "exact"},
        ]);
        ledger.add_all(&json!({"id": "a", "kind": "inference"}), &calls);
        ledger.fill_segment();
        let browser = Browser::new(&ledger).await.signed_in().await;
        for (range, latency, note) in [
            (
                "2025-03-31T10:00:30Z..2025-04-01",
                "300 ms",
                "0 from the cache",
            ),
            ("2025-01-01..2025-04-01", "290 ms", "p50 200 ms"),
            ("", "750 ms", "1 from the cache"),
        ] {
            let page = browser
                .get(&format!("/dashboards/calls?range={range}"))
                .await;
            page.expect(200, latency);
            page.expect(200, note);
        }

        ledger.damage_segment(0);
        let snapshot = ledger.replica().await.snapshot().unwrap();
        let always = Span::at(0).union(Span::at(u64::MAX));
        let stored = totals::within(&snapshot.segments[0], always, |_| 0).unwrap();
        assert_eq!(stored.iter().map(|total| total.calls).sum::<u32>(), 3);

        let browser = Browser::new(&ledger).await.signed_in().await;
        browser.get("/cases").await.expect(200, "is corrupt");
        browser
            .get("/")
            .await
            .expect(200, "What waits for you is unknown");
    });
}

#[test]
fn cases_are_listed_once_with_their_verdicts_and_download_as_they_are_filtered() {
    with_ledger(async |ledger| {
        ledger.add(json!({"id": "console-tasks", "kind": "console_task"}));
        ledger.add_all(
            &json!({"id": "007", "model": "m", "model_version": "3.10"}),
            &json!([
                {"prediction": "refusé"}, {"kind": "inference"},
                {"kind": "review", "action": "override", "prediction": "=yes"},
                {"id": "other", "model": null, "prediction": "approved"},
            ]),
        );

        let user = Browser::new(&ledger).await.signed_in().await;
        for (query, listed) in [
            ("", [1, 1]),
            ("verdict=no", [1, 0]),
            ("verdict=not_evidenced", [0, 1]),
            ("only=calls&rows-sort=1", [1, 0]),
            ("model=m", [1, 0]),
        ] {
            let html = user.get(&format!("/cases?{query}")).await.html;
            let count = |id| html.matches(&format!("/case?id={id}\"")).count();
            assert_eq!(["007", "other"].map(count), listed, "{query}");
            assert_eq!(count("console-tasks"), 0);
        }

        let page = user.get("/cases?rows-filter=REFUS").await;
        page.expect(200, "/cases?rows-filter=REFUS&#38;format=excel");
        assert_eq!(
            user.get("/cases?rows-filter=REFUS&format=excel").await.html,
            "\u{feff}decision,result,occurred,model,model_version,time,review,governed,model_result\r\n\
             \"=\"\"007\"\"\",'=yes,2025-05-14 10:00:00,m,\"=\"\"3.10\"\"\",2025-05-14 10:00:00,\
             overridden: =yes,no,refusé\r\n"
        );
        for (path, is_shown) in [("/entries", false), ("/entries?internal=1", true)] {
            assert_eq!(
                user.get(path).await.html.contains("console-tasks"),
                is_shown
            );
        }
    });
}

#[test]
fn a_dashboard_filters_compares_names_the_currency_and_links_to_its_cases() {
    with_ledger(async |ledger| {
        ledger.write("prices.toml", "currency = 'EUR'");
        ledger.add_all(
            &json!({
                "id": "a", "kind": "inference", "model": "m", "environment": "prod", "cost": 1,
                "occurred": "2025-03-10T10:00:00Z", "latency_ms": 100,
            }),
            &json!([
                {}, {"cost": 2, "latency_ms": 300}, {"occurred": "2025-02-28T23:59:59Z", "cost": 2},
                {"id": "b", "environment": "test", "cost": 40}, {"id": "c", "model": "n", "cost": 500},
                {"kind": "decision"}, {"id": "c", "kind": "decision", "model": "n"},
                {"kind": "review", "model": null, "environment": null, "action": "override"},
                {"id": "c", "kind": "review", "model": null, "action": "confirm"},
            ]),
        );

        let user = Browser::new(&ledger).await.signed_in().await;
        let march = "range=2025-03-01..2025-03-31";
        let own = format!("{march}&model=m&environment=prod");
        let link =
            "/cases?range=2025-03-10..2025-03-10&#38;model=m&#38;environment=prod&#38;only=calls";
        for (path, query, expected) in [
            ("/dashboards/calls", march, ">543.00 EUR<"),
            ("/dashboards/calls", &own, ">3.00 EUR<"),
            ("/dashboards/calls", &own, ">290 ms<"),
            (
                "/dashboards/calls",
                &own,
                "Previous period: 2.00 EUR (+50.0%)",
            ),
            ("/dashboards/calls", &own, link),
            ("/dashboards/reviews", march, "1 of 2 reviews"),
            ("/dashboards/reviews", &own, "1 of 1 reviews"),
            ("/cache", &own, "Previous period: 2.00 EUR (+50.0%)"),
            (
                "/queries/cache",
                &format!("{own}&format=excel"),
                "saved\r\nm,2,0,,,3.0,\r\n",
            ),
        ] {
            user.get(&format!("{path}?{query}"))
                .await
                .expect(200, expected);
        }
    });
}

#[test]
fn a_name_with_a_space_is_shown_as_typed_and_found_in_either_spelling() {
    with_ledger(async |ledger| {
        let records = json!([
            {"model": "Tuned%20Tree", "model_version": "May%201", "prediction": "no"},
            {"kind": "review", "action": "stop", "reviewer": "Anna%20Berg"},
        ]);
        ledger.add_all(&json!({"id": "a"}), &records);

        let user = Browser::new(&ledger).await.signed_in().await;
        for name in ["Tuned+Tree", "Tuned%2520Tree"] {
            for (path, expected) in [
                ("/cases?model", ">May 1<"),
                ("/cases?rows-filter", ">May 1<"),
                ("/model?name", ">May 1<"),
                (
                    "/queries/overrides?format=csv&model",
                    "Tuned Tree,May 1,no,stop,,Anna Berg",
                ),
            ] {
                user.get(&format!("{path}={name}"))
                    .await
                    .expect(200, expected);
            }
        }
    });
}

#[test]
fn a_list_reads_only_the_segments_of_its_page() {
    with_ledger(async |ledger| {
        for number in 0..600 {
            let model = if number < 10 { "old" } else { "new" };
            ledger.add(json!({"id": format!("case-{number}"), "model": model}));
            ledger.advance(Duration::from_secs(1));
        }

        let user = Browser::new(&ledger).await.signed_in().await;
        let check = async |pages: &[(&str, &str)]| {
            for (path, expected) in pages {
                user.get(path).await.expect(200, expected);
            }
        };
        let pages = [
            ("/cases", "These are the newest 100 cases"),
            ("/cases?rows-page=2", ">case-500<"),
            ("/cases?model=old", ">case-0<"),
            ("/entries", "Rows 1 to 50 of 600"),
            ("/entries?rows-page=3", "decision:case-450<"),
            ("/entries?rows-page=12", "decision:case-0<"),
            ("/entries?rows-page=13", "past the last row"),
        ];
        check(&pages).await;

        // Reading any of these would fail.
        for number in 1..=6 {
            ledger.damage_segment(number * 64);
        }
        check(&pages).await;
    });
}

#[test]
fn the_total_of_a_table_is_that_of_its_filtered_rows() {
    with_ledger(async |ledger| {
        for number in 0..60 {
            let id = format!("case-{number}");
            let environment = if number % 20 == 0 { "test" } else { "live" };
            let common =
                json!({"id": id, "model": "m", "model_version": "1", "environment": environment});
            let is_waiting = (20..35).contains(&number);
            let records = json!([{"kind": "inference"}, {"review_required": is_waiting}]);
            ledger.add_all(&common, &records);
            if number < 20 {
                ledger.add(json!({"id": id, "kind": "review", "by": "anna", "action": "stop"}));
            }
            if number == 2 {
                ledger.advance(Duration::from_hours(24));
            }
        }
        let wrong = json!([
            {"model": "m", "model_version": "1", "source_id": "row"},
            {"kind": "import_retraction", "retracted_entries": [ledger.end().0], "reason_code": "mistake"},
        ]);
        ledger.add_all(&json!({"id": "wrong"}), &wrong);

        let user = Browser::new(&ledger).await.signed_in().await;
        for (path, total) in [
            ("/cases?rows-sort=1", 60),
            ("/cases?rows-sort=1&environment=live", 57),
            ("/dashboards/reviews", 20),
            ("/dashboards/reviews", 15),
            ("/dashboards/reviews?environment=live", 19),
            ("/dashboards/reviews?environment=live", 14),
            ("/dashboards/reviews?range=2025-05-15..", 17),
            ("/dashboards/reviews?overrides-filter=case-1", 11),
        ] {
            user.get(path)
                .await
                .expect(200, &format!("0 of {total}</span>"));
        }

        let counts = r#"<bdi>60</bdi></td><td class="number"><bdi>60</bdi>"#;
        user.get("/models").await.expect(200, counts);
    });
}

#[test]
fn the_list_of_models_counts_uses_from_stored_totals() {
    with_ledger(async |ledger| {
        ledger.set("approvers", 1, &json!({"actors": ["risk"]}));
        ledger.add(json!({
            "id": "model:m/1", "kind": "model", "by": "risk", "event": "deployment_approved",
            "mandate": {"bounds": [{"field": "prediction", "one_of": ["no"]}]},
        }));
        ledger.fill_segment();
        ledger.advance(Duration::from_hours(24));

        let common = json!({"model": "m", "model_version": "1", "prediction": "no"});
        let records = json!([
            {"id": "a", "occurred": "2025-05-15T09:00:10Z", "environment": "live"},
            {"id": "b", "occurred": "2025-05-15T09:00:50Z", "environment": "live"},
            {"id": "c", "kind": "inference", "environment": "test"},
        ]);
        ledger.add_all(&common, &records);
        ledger.fill_segment();

        let user = Browser::new(&ledger).await.signed_in().await;
        let expect = async |query: &str, decisions: u8, calls: u8| {
            let cells = format!(r#"{decisions}</bdi></td><td class="number"><bdi>{calls}</bdi>"#);
            let page = user.get(&format!("/models?{query}")).await;
            page.expect(200, &cells);
        };
        expect("", 2, 1).await;
        expect("range=2025-05-15T09:00:30Z..", 1, 1).await;
        expect("environment=live", 2, 0).await;
        expect("environment=live&range=2020-01-01..2020-12-31", 0, 0).await;

        // Reading it would fail.
        ledger.damage_segment(64);
        expect("", 2, 1).await;
    });
}

#[test]
fn a_dashboard_reads_only_the_segments_of_its_rows() {
    with_ledger(async |ledger| {
        let add_segment = |records| {
            let common = json!({"model": "m", "model_version": "1", "environment": "live"});
            ledger.add_all(&common, &records);
            ledger.fill_segment();
            ledger.advance(Duration::from_hours(24));
        };
        add_segment(json!([{"id": "stopped", "model_version": "joined-version"}]));
        add_segment(json!([{"id": "waiting", "review_required": true}]));
        add_segment(
            json!([{"id": "other"}, {"id": "old", "kind": "inference", "status": "error"}]),
        );
        add_segment(json!([
            {"id": "stopped", "kind": "review", "by": "anna", "action": "stop"},
            {"id": "recent", "kind": "inference", "status": "error"},
        ]));

        let user = Browser::new(&ledger).await.signed_in().await;
        let check = async || {
            for (path, expected) in [
                ("/dashboards/reviews", ">waiting<"),
                ("/dashboards/reviews", ">joined-version<"),
                ("/queries/overrides?format=csv", "joined-version"),
                (
                    "/queries/overrides?range=2020-01-01..2020-12-31",
                    "No decision was",
                ),
                (
                    "/dashboards/calls?environment=live&range=2025-05-17..",
                    ">recent<",
                ),
            ] {
                user.get(path).await.expect(200, expected);
            }
        };
        check().await;
        for (path, expected) in [
            ("/dashboards/reviews?environment=live", ">joined-version<"),
            ("/dashboards/calls?environment=live", ">old<"),
            (
                "/dashboards/calls?environment=live&range=2020-01-01..2020-12-31",
                "No model calls",
            ),
        ] {
            user.get(path).await.expect(200, expected);
        }

        // Reading it would fail.
        ledger.damage_segment(128);
        check().await;
    });
}

#[test]
fn a_filter_reads_only_the_segments_that_have_a_match() {
    with_ledger(async |ledger| {
        for (id, environment) in [("first", "live"), ("other", "test"), ("last", "live")] {
            ledger.add(json!({"id": id, "model": "m", "environment": environment}));
            ledger.fill_segment();
        }
        ledger.add(json!({"id": "first", "kind": "review", "action": "stop"}));
        ledger.fill_segment();

        let user = Browser::new(&ledger).await.signed_in().await;
        let check = async || {
            for (path, expected) in [
                ("/cases?rows-sort=1", ">first<"),
                ("/cases?rows-filter=las", ">last<"),
                ("/cases?format=excel", "stopped"),
                ("/queries/without-policy?range=2025-05-01..", ">last<"),
                ("/queries/counts?format=csv", "review,1"),
            ] {
                let page = user.get(&format!("{path}&environment=live")).await;
                page.expect(200, expected);
            }
        };
        check().await;

        // Reading it would fail.
        ledger.damage_segment(64);
        check().await;
    });
}

#[test]
fn the_overview_and_the_retention_page_say_what_has_expired() {
    with_ledger(async |ledger| {
        ledger.allow_expiry(&json!({"rule": [{"name": "r", "days": 0, "category": "trial"}]}));
        ledger
            .add(json!({"id": "loan-17", "category": "trial", "model": "m", "model_version": "1"}));
        let user = Browser::new(&ledger).await.signed_in().await;
        user.get("/retention")
            .await
            .expect(200, "Due now, under the rule r: 1 case");
        user.get("/retention/rules")
            .await
            .expect(200, "name=\"expire\" checked");

        ledger.expire(&user.console.replica).await;
        user.get("/")
            .await
            .expect(200, "1 case that expired, with 1 violation");
        let page = user.get("/retention").await;
        page.expect(200, "Expired so far: 1 case");
        page.expect(200, "Not finished: no node has answered");
    });
}
