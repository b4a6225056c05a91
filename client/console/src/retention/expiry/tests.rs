#![allow(clippy::unwrap_used, reason = "test")]

use std::path::{Path, PathBuf};
use std::time::Duration;

use candor_client::internal::ClientExt as _;
use candor_ledger::digest::sha3_256;
use candor_ledger::entry::{Metadata, Subject};
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::internal::expiry::ExpiryRecord;
use candor_ledger::rules::{Operation, Set};
use candor_records::judge::mandate::Rating;
use candor_test_support::mock::TENANT;
use candor_test_support::sample::fields;
use serde_json::{Value, json};

use super::preview::Preview;
use super::recorder::Recorder as _;
use super::{pending, result, run};
use crate::governance::{GOVERNED, Judge, Summaries};
use crate::numbering::Numbering;
use crate::replica::{CheckResult, Replica};
use crate::sql::saved;
use crate::testing::{Ledger, assert_contains, error_text, has_text, rows, tables, with_ledger};

const DAY: Duration = Duration::from_hours(24);
const NOTHING: &str =
    "Declared 0 cases and 0 cached results. Removed 0 cases and 0 cached results.";

fn trials(days: u32, grace_days: u32) -> Value {
    json!({"grace_days": grace_days, "rule": [{"name": "trials", "days": days, "category": "trial"}]})
}

fn cache(ledger: &Ledger, prompt: &str, case: &str) {
    let set = Set {
        fields: fields(prompt),
        output_hash: sha3_256(prompt.as_bytes()),
        output_len: 1,
        media_type: "text/plain".to_owned(),
        ttl_ms: 3_600_000,
        told: Metadata {
            decision: Some(case.to_owned()),
            ..Metadata::default()
        },
        semantic: None,
    };
    ledger.request(TENANT, "service", Operation::Set(Box::new(set)));
}

/// Returns the IDs of the cases that have a decision or a cached result.
async fn cases(replica: &Replica) -> Vec<String> {
    let sql = "SELECT DISTINCT decision FROM entries WHERE kind = 'decision' OR op = 'cache.write' \
               ORDER BY decision";
    let tables = tables(replica).await;
    rows(
        &tables.query(sql, Vec::new(), None).await.unwrap(),
        "decision",
    )
}

async fn preview(ledger: &Ledger) -> String {
    let snapshot = ledger.replica().await.snapshot().unwrap();
    let pending = pending::review(&snapshot).unwrap();
    let preview = Preview::compute(
        &snapshot,
        &ledger.client,
        &pending,
        (
            &crate::chat_strays::Strays::default(),
            &std::collections::BTreeMap::new(),
        ),
        |_, _| (),
    );
    preview.unwrap().lines().join(" ")
}

async fn violations(replica: &Replica, summaries: &mut Summaries) -> u64 {
    let snapshot = replica.snapshot().unwrap();
    let judge = Judge::load(&snapshot, snapshot.directory()).unwrap();
    let verdicts = summaries.update(&judge, &snapshot).await.unwrap();
    verdicts.tally(None).unwrap().count(GOVERNED, Rating::No)
}

fn files_with(folder: &Path, text: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.extend(files_with(&path, text));
        } else if has_text(std::fs::read(&path).unwrap().into(), text) {
            found.push(path);
        }
    }
    found
}

async fn assert_valid(replica: &Replica) {
    for result in [replica.check().await, replica.audit().await] {
        if let CheckResult::Invalid(error) = result.unwrap() {
            panic!("{error}");
        }
    }
}

#[test]
fn no_file_names_an_expired_case_and_a_new_console_gives_the_same_answers() {
    with_ledger(async |ledger| {
        ledger.allow_expiry(&trials(0, 0));
        let common = json!({"model": "m", "model_version": "1", "prediction": "no"});
        let records = json!([
            {"id": "loan-17", "category": "trial", "person": "p-4711", "content": "prompt"},
            {"id": "loan-18"},
        ]);
        ledger.add_all(&common, &records);
        cache(&ledger, "asked", "loan-17");
        cache(&ledger, "elsewhere", "without-records");
        ledger.fill_segment();
        ledger.add(json!({"id": "loan-17", "kind": "review", "action": "override"}));

        let server = ledger.replica().await;
        let earlier = server.snapshot().unwrap();
        let mut summaries = Summaries::default();
        assert_eq!(violations(&server, &mut summaries).await, 2);
        assert!(files_with(ledger.folder(), "loan-17").len() >= 4);

        // Another process shares the directory.
        let summary = ledger.expire(&ledger.replica().await).await;
        assert_contains(&summary, "Removed 1 case and 1 cached result.");
        for text in ["loan-17", "p-4711"] {
            assert_eq!(files_with(ledger.folder(), text), Vec::<PathBuf>::new());
        }
        assert_contains(&error_text(earlier.lines_at(vec![5])), "try again");

        server.refresh().await.unwrap();
        let folder = tempfile::tempdir().unwrap();
        let fresh = ledger.replica_in(folder.path()).await;
        for (replica, summaries) in [
            (&server, &mut summaries),
            (&fresh, &mut Summaries::default()),
        ] {
            assert_eq!(cases(replica).await, ["loan-18", "without-records"]);
            assert_eq!(violations(replica, summaries).await, 1);
            assert_contains(
                &result::totals(&replica.snapshot().unwrap()),
                "with 1 violation.",
            );
            assert_valid(replica).await;
        }
        assert_eq!(files_with(folder.path(), "loan-17"), Vec::<PathBuf>::new());

        // The name is free again.
        ledger.add(json!({"id": "loan-17"}));
        ledger.fill_segment();
        assert_valid(&ledger.replica().await).await;
    });
}

#[test]
fn a_case_waits_for_its_period_the_grace_period_and_a_checker_and_a_hold_voids_its_expiry() {
    with_ledger(async |ledger| {
        ledger.allow_expiry(&trials(10, 7));
        ledger.add_all(
            &json!({"category": "trial"}),
            &json!([{"id": "a"}, {"id": "b"}]),
        );
        ledger.fill_segment();
        let replica = ledger.replica().await;
        ledger.advance(9 * DAY);
        assert_eq!(ledger.expire(&replica).await, NOTHING);

        ledger.advance(2 * DAY);
        assert_contains(&ledger.expire(&replica).await, "Declared 2 cases");
        assert_eq!(ledger.expire(&replica).await, NOTHING);

        ledger.add(json!({"id": "b", "kind": "hold", "action": "set"}));
        ledger.advance(8 * DAY);
        let summary = ledger.expire(&replica).await;
        assert_contains(
            &summary,
            "Declared 1 case and 0 cached results. Removed 0 cases",
        );
        assert_contains(&summary, "A legal hold keeps 1 case.");

        ledger.advance(8 * DAY);
        *ledger.checked_size.lock() = Some(TreeSize(64));
        assert_contains(
            &ledger.expire(&replica).await,
            "No checker has seen 1 declaration",
        );
        assert_eq!(cases(&replica).await, ["a", "b"]);

        *ledger.checked_size.lock() = Some(TreeSize(ledger.end().0));
        ledger.add(json!({"id": "b", "kind": "hold", "action": "lift"}));
        let summary = ledger.expire(&replica).await;
        assert_contains(
            &summary,
            "Declared 1 case and 0 cached results. Removed 1 case",
        );
        assert_eq!(cases(&replica).await, ["b"]);
    });
}

#[test]
fn nothing_expires_before_a_confirmation_which_has_a_preview() {
    with_ledger(async |ledger| {
        ledger.propose_expiry(&trials(0, 0));
        ledger.add(json!({"id": "a", "category": "trial"}));
        let expected = "Due within 7 days of a confirmation, under the rule trials: 1 case";
        assert_contains(&preview(&ledger).await, expected);

        let replica = ledger.replica().await;
        let refused = Box::pin(run::expire(&replica, &ledger)).await;
        assert_contains(&error_text(refused), "no second person");

        ledger.record(&ExpiryRecord::Confirmation(1)).await.unwrap();
        assert_contains(
            &preview(&ledger).await,
            "Due now, under the rule trials: 1 case",
        );
    });
}

#[test]
fn a_request_ends_only_the_cases_that_it_has_wholly_erased_once_their_minimum_has_passed() {
    with_ledger(async |ledger| {
        ledger.allow_expiry(&trials(10, 0));
        let records = json!([
            {"id": "by-person", "person": "ann"},
            {"id": "by-id", "content": "erased"},
            {"id": "minimum", "person": "ann", "category": "trial"},
            {"id": "not-carried-out", "person": "ann", "content": "kept"},
            {"id": "one-role"},
            {"id": "returned", "person": "ann"},
            {"id": "shared", "person": "ann"},
            {"id": "shared", "person": "bob"},
        ]);
        ledger.add_all(&json!({}), &records);
        cache(&ledger, "asked", "by-person");
        ledger.fill_segment();

        let target = |id: &str| {
            ledger
                .client
                .targets_of_case(&Subject::Decision(id.to_owned()))
                .pop()
        };
        let request = json!({
            "id": "erasure-requests", "kind": "erasure",
            "approver": "dpo", "erasure_reason": "gdpr-17", "erased_roles": [],
        });
        let targets = json!([
            {"erasure_target": "ann"},
            {"erasure_target": target("by-id")},
            {"erasure_target": target("one-role"), "erased_roles": ["prompt"]},
        ]);
        ledger.add_all(&request, &targets);
        ledger.erase("by-id", "erased");
        ledger.advance(DAY);
        ledger.add(json!({"id": "returned", "person": "ann"}));
        assert_contains(
            &preview(&ledger).await,
            "kept for a minimum period: 1 case.",
        );

        let replica = ledger.replica().await;
        let summary = ledger.expire(&replica).await;
        assert_contains(&summary, "Removed 2 cases and");
        let kept = [
            "minimum",
            "not-carried-out",
            "one-role",
            "returned",
            "shared",
        ];
        assert_eq!(cases(&replica).await, kept);
        assert_eq!(
            files_with(ledger.folder(), "erasure_target"),
            Vec::<PathBuf>::new()
        );
    });
}

#[test]
fn a_result_goes_after_the_last_of_its_cases_and_a_hold_covers_a_conversations_linked_cases() {
    with_ledger(async |ledger| {
        const TURN: &str = "ca5e1d006ab13b8000000000000000ab";

        ledger.allow_expiry(&trials(0, 0));
        let records = json!([{"id": "first"}, {"id": "chat", "trace_id": TURN}, {"id": TURN}]);
        ledger.add_all(&json!({"category": "trial"}), &records);
        cache(&ledger, "shared", "first");
        ledger.advance(DAY);
        cache(&ledger, "shared", "chat");
        ledger.add(json!({"id": TURN, "kind": "hold", "action": "set"}));
        ledger.fill_segment();

        let replica = ledger.replica().await;
        let summary = ledger.expire(&replica).await;
        assert_contains(
            &summary,
            "Removed 1 case and 0 cached results. A legal hold keeps 2 cases.",
        );

        ledger.add(json!({"id": TURN, "kind": "hold", "action": "lift"}));
        assert_contains(
            &ledger.expire(&replica).await,
            "Removed 2 cases and 1 cached result.",
        );
        assert_eq!(cases(&replica).await, Vec::<String>::new());
    });
}

#[test]
fn counts_that_do_not_fit_one_record_are_declared_apart_and_survive_a_pruning() {
    with_ledger(async |ledger| {
        ledger.allow_expiry(&trials(0, 0));
        for number in 0..50 {
            let model = format!("{number}{}", "m".repeat(180));
            ledger.add(json!({"id": format!("c{number}"), "category": "trial", "model": model}));
        }
        ledger.fill_segment();

        let replica = ledger.replica().await;
        assert_contains(&ledger.expire(&replica).await, "Removed 50 cases");
        assert_eq!(replica.snapshot().unwrap().expiries.removed.len(), 2);

        replica.remove(Seq(64)).unwrap();
        for secret in ["secret", "another"] {
            let pruned = ledger.replica_with(ledger.folder(), secret).await.unwrap();
            assert_contains(&result::totals(&pruned.snapshot().unwrap()), "50 cases");
            let refused = Box::pin(run::expire(&pruned, &ledger)).await;
            assert_contains(&error_text(refused), "this replica is pruned");
        }
    });
}

#[test]
fn a_run_reads_no_segment_again_that_has_nothing_due() {
    with_ledger(async |ledger| {
        ledger.allow_expiry(&trials(0, 0));
        ledger.fill_segment();
        ledger.add(json!({"id": "kept"}));
        while !ledger.end().0.is_multiple_of(64) {
            ledger.add(json!({"id": "kept", "kind": "outcome"}));
        }
        assert_eq!(preview(&ledger).await, "Due now: nothing.");

        ledger.damage_segment(64);
        assert_eq!(preview(&ledger).await, "Due now: nothing.");
        ledger.damage_segment(64);

        ledger.add(json!({"id": "kept", "category": "trial"}));
        assert_contains(&preview(&ledger).await, "1 case");
    });
}

#[test]
fn the_numbers_of_expired_records_are_no_gap_and_hide_no_later_one() {
    with_ledger(async |ledger| {
        ledger.allow_expiry(&trials(0, 0));
        let add = |records| ledger.add_all(&json!({"id": "kept", "source": "a"}), &records);
        add(json!([{"id": "gone", "category": "trial", "source_seq": 1}, {"source_seq": 2}]));
        ledger.fill_segment();
        add(json!([{"source_seq": 3}, {"source_seq": 5}]));
        ledger.advance(DAY);

        let replica = ledger.replica().await;
        ledger.expire(&replica).await;
        let sums = Numbering::from_snapshot(&replica.snapshot().unwrap()).unwrap();
        assert_eq!((sums.numbered, sums.recorded, sums.expired), (4, 3, 1));

        let sql = saved::find("completeness").unwrap().sql;
        let tables = tables(&replica).await;
        let listed = tables.query(sql, Vec::new(), None).await.unwrap();
        assert_eq!(rows(&listed, "numbered,missing,expired"), ["4,1,1"]);
    });
}

#[test]
fn nothing_expires_while_the_approvers_are_only_in_a_file() {
    with_ledger(async |ledger| {
        ledger.allow_expiry(&trials(0, 0));
        ledger.add(json!({"id": "a", "category": "trial"}));
        ledger.write("approvers", "risk");

        let replica = ledger.replica().await;
        let refused = Box::pin(run::expire(&replica, &ledger)).await;
        assert_contains(&error_text(refused), "settings import");
        assert_eq!(cases(&replica).await, ["a"]);

        ledger.set("approvers", 1, &json!({"actors": ["risk"]}));
        assert_contains(&ledger.expire(&replica).await, "Removed 1 case");
    });
}

#[test]
fn the_result_names_each_unchecked_copy_on_a_line_of_its_own() {
    let lines = result::unseen_lines();
    for copy in ["the index", "the watcher", "backups", "the feed's receiver"] {
        let start = format!("  - {copy}: ");
        assert!(lines.iter().any(|line| line.starts_with(&start)), "{copy}");
    }
}

#[test]
fn the_preview_asks_for_a_run_of_the_backups_until_the_first_removal() {
    with_ledger(async |ledger| {
        ledger.allow_expiry(&trials(0, 0));
        ledger.add(json!({"id": "a", "category": "trial"}));

        let replica = ledger.replica().await;
        let switch = || result::switch(&replica.snapshot().unwrap()).join(" ");
        assert_contains(&switch(), result::RUN_BACKUPS);

        assert_contains(&ledger.expire(&replica).await, "Removed 1 case");
        ledger.seal();
        replica.refresh().await.unwrap();
        assert!(!switch().contains(result::RUN_BACKUPS));
    });
}

#[test]
fn the_schedule_removes_once_a_week_and_a_person_at_once() {
    with_ledger(async |ledger| {
        ledger.allow_expiry(&trials(0, 0));
        let replica = ledger.replica().await;
        let add = |id| {
            ledger.add(json!({"id": id, "category": "trial", "model": "m", "prediction": "no"}));
        };

        for (id, days, removed) in [("a", 0, 1), ("b", 1, 0), ("c", 6, 2), ("d", 1, 0)] {
            ledger.advance(DAY * days);
            add(id);
            ledger.seal();
            replica.refresh().await.unwrap();
            let outcome = Box::pin(run::expire_on_schedule(&replica, &ledger))
                .await
                .unwrap();
            assert_eq!(
                (outcome.declared.cases, outcome.removed.cases),
                (1, removed),
                "{id}"
            );
        }
        assert_contains(&ledger.expire(&replica).await, "Removed 1 case");
    });
}
