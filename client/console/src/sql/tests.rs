#![allow(clippy::unwrap_used, reason = "test")]

use std::time::Duration;

use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::entry::{Metadata, Subject};
use candor_ledger::fingerprint::{ExactFields, FingerprintFields};
use candor_ledger::ids::Seq;
use candor_ledger::internal::batch_read::{self, view_request_id};
use candor_ledger::internal::export_request_id;
use candor_ledger::rules::{Get, Operation, ReadContent, Set};
use candor_test_support::mock::TENANT;
use datafusion::arrow::array::RecordBatch;
use serde_json::json;

use super::window::{Part, Source, Window};
use super::{Engine, Limits, Tables, output, saved};
use crate::testing::{Ledger, assert_contains, error_text, rows, tables, with_ledger};

fn add_cases(ledger: &Ledger) {
    let events = json!([
        {"event": "deployment_approved", "occurred": "2020-01-01", "approver": "board"},
        {"event": "retired", "occurred": "2022-01-01"},
    ]);
    let model = json!({"id": "model:credit/1", "kind": "model", "by": "risk"});
    ledger.add_all(&model, &events);
    let person = |name| ledger.client.pseudonym(name);
    let decisions = json!([
        {"id": "early", "occurred": "2019-12-31T23:59:59Z", "policy": null, "content": "why"},
        {"id": "fine", "occurred": "2021-01-01", "person": person("ann"), "latency_ms": 7},
        {"id": "waits", "occurred": "2021-02-01", "person": person("bo"), "candor_persons": [person("cy")], "review_required": true, "confidence": 0.5},
        {"id": "changed", "occurred": "2021-03-01", "review_required": true},
        {"id": "stated", "occurred": "2021-04-01", "override": true, "human_decision": "yes"},
        // A time in the future counts as the time of recording.
        {"id": "retired", "occurred": "2100-01-01"},
        {"id": "foreign", "tenant": "other", "policy": null},
    ]);
    let credit =
        json!({"model": "credit", "model_version": "1", "policy": "p", "prediction": "no"});
    ledger.add_all(&credit, &decisions);

    let others = json!([
        {"id": "changed", "kind": "review", "action": "override", "prediction": "yes"},
        {"id": "waits", "kind": "review", "action": "confirm", "occurred": "2021-01-31"},
        {"id": "fine", "kind": "outcome", "action": "repaid"},
        {"id": "fine", "kind": "hold", "action": "set"},
        {"id": "fine", "kind": "hold", "action": "lift"},
        {"id": "waits", "kind": "hold", "action": "place"},
    ]);
    ledger.add_all(&json!({}), &others);
    ledger.erase("early", "why");

    let rates =
        (0..20).map(|at| json!({"prediction": if at < 5 { "yes" } else { "no" }, "step": at}));
    let common = json!({"id": "many", "model": "rates", "policy": "p", "occurred": "2024-01-01"});
    ledger.add_all(&common, &rates.collect());

    // No figure may count these.
    let trial = json!([{"id": "staged", "environment": "Staging", "prediction": "yes", "confidence": 0.1, "latency_ms": 1}]);
    ledger.add_all(&common, &trial);
    let wrong = json!([
        {"model": "x", "confidence": 0.1, "occurred": "2019-01-01", "source_id": "row"},
        {"kind": "import_retraction", "retracted_entries": [ledger.end().0], "reason_code": "mistake"},
    ]);
    ledger.add_all(&json!({"id": "wrong"}), &wrong);
}

fn add_calls(ledger: &Ledger) {
    let tokens = json!({"input": 1000, "output": 100});
    let calls = json!([
        {"source_seq": 1, "latency_ms": 10, "served_from": "fresh", "status": "ok", "candor_uncached": "revoked"},
        {"source_seq": 2, "latency_ms": 30, "served_from": "exact", "tokens_saved": {"input": 3000}},
        {"source_seq": 5, "latency_ms": 20, "status": "error", "error_type": "gateway-stopped"},
    ]);
    let call =
        json!({"id": "c", "kind": "inference", "model": "llm", "source": "g", "tokens": tokens});
    ledger.add_all(&call, &calls);

    let semantic = json!([
        {"span_id": "a", "semantic_result": "served", "cost_saved": 5},
        {"span_id": "b", "semantic_result": "shadow", "cost": 5},
        {"span_id": "c", "semantic_result": "no_agreement"},
        {"span_id": "d", "semantic_result": "no_agreement"},
        {"parent_span_id": "a", "semantic_role": "check", "cost": 2},
        {"parent_span_id": "b", "semantic_role": "judge", "workflow": "judge", "cost": 0.5},
        {"parent_span_id": "c", "semantic_role": "judge", "workflow": "judge"},
        {"parent_span_id": "unknown", "semantic_role": "judge", "workflow": "judge", "cost": 7},
        {"kind": "semantic_check", "semantic_result": "served", "verdict": "differs"},
        {"kind": "semantic_check", "semantic_result": "served", "verdict": "agrees"},
        {"kind": "semantic_block", "checks": 300, "failed_checks": 3, "false_hit_bound": 0.0256},
    ]);
    let desk = json!({"id": "s", "kind": "inference", "model": "desk", "workflow": "desk"});
    ledger.add_all(&desk, &semantic);

    let buffered = json!({"id": "b", "kind": "tool", "capture": "sdk", "source": "sdk"});
    ledger.add_all(
        &buffered,
        &json!([{"source_seq": 1}, {"source_seq": 3, "by": "other"}]),
    );
    ledger.advance(Duration::from_mins(11));

    // Its predecessors may still be on their way.
    ledger.add(json!({"id": "c", "kind": "api_call", "source": "g", "source_seq": 9}));
}

/// A saved query with its parameters, some columns, and their rows separated by spaces.
#[rustfmt::skip]
const RESULTS: [(&str, &str, &str); saved::ALL.len()] = [
    ("cases model=credit since=2021-03-01 until=2021-04-01", "decision", "stated changed"),
    ("person person=ann", "kind,action", "hold,lift hold,set outcome,repaid decision,"),
    ("model-decisions model=credit version=1 since=2025-05-14 until=2025-05-14", "decision,late", "retired,false"),
    ("model-uses model=credit version=1 since=2025-05-14 until=2025-05-14", "decision,kind", "retired,decision"),
    ("anomalies", "decision", "c waits"),
    ("calls-by-hour", "hour,calls,failed", "2025-05-14T10:00:00Z,11,1"),
    ("latency", "model,calls,half", "llm,3,20.0"),
    ("decision-latency", "model,decisions,half", "credit,1,7.0"),
    ("cache", "model,calls,from_the_cache,tokens_in,cost", "desk,8,0,,14.5 llm,3,1,2000,"),
    ("savings input=1000 output=10000 model=llm", "percent,paid,saved", "33.3,4.0,4.0"),
    ("not-cached", "model,reason,calls", "llm,revoked,1"),
    ("completeness", "gateway,recorded,numbered,missing,without_outcome,other_actors", "g,3,5,2,1,0 sdk,2,3,1,0,1"),
    ("without-approval", "model,decisions,calls,as_stated", "rates,20,0,0 credit,2,0,4 desk,0,8,0 llm,0,3,0"),
    ("without-policy", "decision,late", "early,true"),
    ("calls-without-policy", "decision", "s s s s s s s s c c c"),
    ("waiting-for-review", "decision", "waits"),
    ("overrides", "decision,before,after", "changed,no,yes stated,no,yes"),
    ("approval-rates", "model,prediction,share", "rates,no,0.75 rates,yes,0.25"),
    ("model-changes", "event,stated_by,actor", "retired,,risk deployment_approved,board,risk"),
    ("holds", "decision", "waits"),
    ("erased", "decision,approver,reason", "early,dpo,gdpr-17"),
    ("retractions", "decision,records,reason", "wrong,1,mistake"),
    ("counts until=2021-12-31", "kind,records,recorded_late", "decision,5,5 model,1,1 review,1,1"),
    ("drill until=2019-12-31", "decision,occurred,late", "early,2019-12-31T23:59:59Z,true"),
    ("semantic-savings", "route,searches,semantic_hits,checking_calls,net_saved,calls_without_a_price", "desk,4,1,3,2.5,1"),
    ("semantic-checks", "route,checks,wrong,failed_percent", "desk,2,1,50.0"),
    ("semantic-blocks", "route,checks,failed,bound_percent", "desk,300,3,2.56"),
];

fn params<'p>(pairs: impl IntoIterator<Item = &'p str>) -> Vec<(String, String)> {
    pairs
        .into_iter()
        .map(|pair| pair.split_once('=').unwrap())
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect()
}

#[test]
fn savings_count_each_hit_of_an_sdk_once() {
    with_ledger(async |ledger| {
        for parameters in ["{}", r#"{"candor_api":"chat"}"#] {
            let fields = FingerprintFields::Exact(ExactFields {
                model_name: "llm".to_owned(),
                model_version: "1".to_owned(),
                prompt_hash: TaggedDigest::sha3([1; 32]).to_string(),
                temperature: String::new(),
                top_p: String::new(),
                system_prompt_hash: String::new(),
                hardware_class: "cpu".to_owned(),
                parameters: parameters.to_owned(),
            });
            let get = Get {
                fingerprint: fields.fingerprint(),
                semantic: None,
            };
            let set = Set {
                fields,
                output_hash: [2; 32],
                output_len: 1,
                media_type: "text/plain".to_owned(),
                ttl_ms: 60_000,
                told: Metadata {
                    input_tokens: Some(1000),
                    output_tokens: Some(100),
                    ..Metadata::default()
                },
                semantic: None,
            };
            ledger.request(TENANT, "service", Operation::Set(Box::new(set)));

            // Only the first of three hits has a record.
            let first = ledger.end().0;
            for _ in 0..3 {
                ledger.request(TENANT, "service", Operation::Get(get.clone()));
            }
            ledger.add(json!({
                "id": "c", "kind": "inference", "model": "llm", "served_from": "exact",
                "read_seq": first, "tokens_saved": {"input": 1000, "output": 100},
            }));
        }

        // A gateway's hit without a record was no call.
        let tables = tables(&ledger.replica().await).await;
        let query = saved::find("savings").unwrap();
        let prices = params(["input=1000", "output=10000"]);
        let bound = query.bind(&ledger.client, &prices).await.unwrap();
        let result = tables.query(query.sql, bound, None).await.unwrap();
        assert_eq!(
            rows(&result, "calls,from_the_cache,paid,saved"),
            ["5,4,2.0,8.0"]
        );
    });
}

#[test]
fn every_saved_query_gives_the_known_result() {
    with_ledger(async |ledger| {
        add_cases(&ledger);
        add_calls(&ledger);
        let tables = tables(&ledger.replica().await).await;
        for (query, (request, columns, expected)) in saved::ALL.into_iter().zip(RESULTS) {
            let mut words = request.split(' ');
            assert_eq!(words.next(), Some(query.name));
            let params = query.bind(&ledger.client, &params(words)).await.unwrap();
            let result = tables.query(query.sql, params, None).await.unwrap();
            assert_eq!(rows(&result, columns).join(" "), expected, "{request}");
        }

        let cases = saved::find("cases").unwrap();
        for (person, expected) in [("bo", "waits"), ("cy", "waits"), ("di", "")] {
            let given = [("person".to_owned(), person.to_owned())];
            let bound = cases.bind(&ledger.client, &given).await.unwrap();
            let result = tables.query(cases.sql, bound, None).await.unwrap();
            assert_eq!(rows(&result, "decision").join(" "), expected, "{person}");
        }

        for (name, param, expected) in [
            ("cases", "persn=ann", "has no parameter `persn`"),
            ("cases", "since=2021-02-30", "invalid `since`"),
            ("person", "person= ", "missing parameter `person`"),
            ("savings", "input=2,5", "invalid `input`"),
        ] {
            let bound = saved::find(name).unwrap().bind_as_given(&params([param]));
            assert_contains(&error_text(bound), expected);
        }
    });
}

#[test]
#[ignore = "the other tests start it, as the process of their typed statements"]
fn worker() {
    crate::run_on_large_stacks(super::isolated::worker::serve()).unwrap();
}

async fn typed(tables: &Tables, sql: &str) -> anyhow::Result<Vec<RecordBatch>> {
    tables.part(&Source::Typed(sql), Part::first(None)).await
}

#[test]
fn a_worker_sees_what_the_console_sees_while_the_ledger_grows() {
    with_ledger(async |ledger| {
        let engine = Engine::new(crate::REPORT_LIMITS).unwrap();
        let add_last = |ledger: &Ledger| ledger.add(json!({"id": "last"}));
        let steps: [fn(&Ledger); 4] = [add_cases, add_calls, Ledger::fill_segment, add_last];
        for step in steps {
            step(&ledger);
            let snapshot = ledger.replica().await.snapshot().unwrap();
            let tables = engine
                .tables(&snapshot, Some(snapshot.tenant()), None)
                .await
                .unwrap();
            for from in [
                "entries",
                "decisions WHERE decision IN ('last', 'a') OR seq > 5",
                "case_reviews JOIN reviews USING (seq)",
                "required_reviews",
                "entries WHERE seq >= (SELECT COUNT(*) FROM record_reads, sdk_cache)",
            ] {
                let sql = format!("SELECT seq FROM {from} ORDER BY seq");
                let own = tables.query(&sql, Vec::new(), None).await.unwrap();
                assert_eq!(
                    rows(&typed(&tables, &sql).await.unwrap(), "seq"),
                    rows(&own, "seq")
                );
            }
        }
    });
}

#[test]
fn a_statement_can_only_read_the_tables_and_within_limits() {
    with_ledger(async |ledger| {
        let replica = ledger.replica().await;
        let tables = tables(&replica).await;
        let file = ledger.write("a.csv", "a\n1\n");
        let copy = ledger.folder().join("b.csv");
        let file = file.display();
        let target = copy.display();

        for (sql, expected) in [
            ("DROP VIEW decisions", "DDL not supported"),
            (
                "SET datafusion.execution.batch_size = 1",
                "Statement not supported",
            ),
            (
                &format!("COPY (SELECT 1) TO '{target}'"),
                "DML not supported",
            ),
            (
                &format!("CREATE EXTERNAL TABLE t STORED AS CSV LOCATION '{file}'"),
                "DDL not",
            ),
            (&format!("SELECT * FROM '{file}'"), "not found"),
            (
                &format!("SELECT 1{}", " + 1".repeat(3_000)),
                "more than the limit",
            ),
            ("SELEC 1", "Expected: an SQL statement"),
        ] {
            let error = error_text(typed(&tables, sql).await);
            assert_eq!(error.matches(expected).count(), 1, "{error}");
        }

        assert!(!copy.exists());

        let terms: Vec<_> = (0..400).map(|at| format!("first_entry = {at}")).collect();
        let deep = format!(
            "SELECT COUNT(*) AS n FROM copy WHERE {}",
            terms.join(" OR ")
        );
        assert_eq!(rows(&typed(&tables, &deep).await.unwrap(), "n"), ["1"]);

        let limits = Limits {
            memory_bytes: 1 << 20,
            time: Duration::from_mins(10),
        };
        let engine = Engine::new(limits).unwrap();
        let snapshot = replica.snapshot().unwrap();
        let small = engine.tables(&snapshot, None, None).await.unwrap();
        let large = small.query("SELECT * FROM range(1000000)", Vec::new(), None);
        assert_contains(&error_text(large.await), "exceeds 1 MiB");
    });
}

#[test]
fn recorded_and_typed_text_is_never_sql_a_pattern_or_a_formula() {
    with_ledger(async |ledger| {
        let texts = [
            "=1+1",
            "+1",
            "-1",
            "@a",
            "\tb",
            "100%_Sure",
            "a,\"b\"",
            "' OR ''='",
        ];
        for text in texts {
            ledger.add(json!({"id": "d", "prediction": text, "a": [{"b": text}]}));
        }

        let tables = tables(&ledger.replica().await).await;
        let sql = "SELECT field(line, 'a.0.b') AS text, -1 AS number FROM decisions ORDER BY seq";
        let csv = output::csv(&tables.query(sql, Vec::new(), None).await.unwrap()).unwrap();
        let expected = "text,number\n'=1+1,-1\n'+1,-1\n'-1,-1\n'@a,-1\n'\tb,-1\n100%_Sure,-1\n\
            \"a,\"\"b\"\"\",-1\n' OR ''=',-1\n";
        assert_eq!(String::from_utf8(csv).unwrap(), expected);

        let sql = "SELECT seq FROM decisions WHERE prediction = $text";
        let found = tables.query(sql, params(["text=' OR ''='"]), None).await;
        assert_eq!(rows(&found.unwrap(), "seq"), ["10"]);

        // All rows have the same kind, so the other columns must decide their order.
        for (filter, offset, expected, total) in [
            ("", 0, "10 9 8", 8),
            ("", 3, "7 6 5", 8),
            ("", 6, "4 3", 8),
            ("%_SURE", 0, "8", 1),
            ("_", 0, "8", 1),
            ("' OR ''='", 0, "10", 1),
            ("\\", 0, "", 0),
        ] {
            let window = Window {
                sort: Some((1, false)),
                filter: filter.to_owned(),
                offset,
                rows: 3,
            };
            let source = Source::Sql("SELECT seq, kind, prediction FROM decisions", Vec::new());
            let (page, count) = tables.window(source, &window).await.unwrap();
            assert_eq!(
                (&*rows(&page, "seq").join(" "), count),
                (expected, Some(total))
            );
        }
    });
}

#[test]
fn each_access_has_a_row_for_every_record_that_it_covers() {
    with_ledger(async |ledger| {
        // Each content is the position of its record.
        let records = json!([
            {"content": "3"},
            {"id": "b", "content": "4"},
            {"kind": "outcome"},
            {"tenant": "other", "content": "6"},
            {"content": "7"},
            {"content": "8"},
        ]);
        ledger.add_all(&json!({"id": "a"}), &records);
        let read = |seq: u64| {
            Operation::ReadContent(Box::new(ReadContent {
                subject: Subject::Decision("a".to_owned()),
                seq: Seq(seq),
                role: "key".to_owned(),
                digest: sha3_256(seq.to_string().as_bytes()),
            }))
        };
        let search = |seqs: [u64; 2]| batch_read::operation(&seqs.map(Seq).into(), 2);

        ledger.request(TENANT, "single", read(7));
        ledger.marked_request(TENANT, "view", read(7), view_request_id);
        ledger.marked_request(TENANT, "export", read(3), export_request_id);
        ledger.request("other", "stranger", search([3, 6]));
        ledger.fill_segment();
        ledger.request(TENANT, "search", search([4, 8]));
        ledger.erase("a", "3");
        ledger.marked_request(TENANT, "later", read(7), view_request_id);

        let replica = ledger.replica().await;
        let tables = tables(&replica).await;
        let sql = "SELECT * FROM record_reads ORDER BY seq, record_seq";
        let result = tables.query(sql, Vec::new(), None).await.unwrap();
        let expected = [
            "single,viewed,a,7",
            "view,viewed,a,3",
            "view,viewed,a,7",
            "export,exported,a,3",
            "export,exported,a,7",
            "export,exported,a,8",
            "search,searched,b,4",
            "search,searched,a,8",
            "later,viewed,a,7",
        ];
        assert_eq!(rows(&result, "actor,how,decision,record_seq"), expected);
    });
}
