//! `client/console/tests/trino.py` compares the answers of a real server.
#![allow(clippy::indexing_slicing, clippy::unwrap_used, reason = "test")]

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use super::protocol::{Connection, Credential};
use super::schema::Published;
use super::{TrinoArgs, dialect};
use crate::publish::manifest::Manifest;
use crate::sql::{Limits, saved};
use crate::testing::{assert_contains, error_text, rows};

const LIMITS: Limits = Limits {
    memory_bytes: 1 << 20,
    time: Duration::from_mins(10),
};

fn connect(url: &str) -> anyhow::Result<Connection> {
    let args = TrinoArgs {
        url: Some(url.to_owned()),
        user: Some("anna".to_owned()),
        ca: None,
    };
    Connection::new(&args, Some(Credential::Password("pw".to_owned())), LIMITS)
}

/// Runs a statement against a server with these responses, in which `SELF` is its address. Returns
/// the rows or the error, and the requests.
async fn run(script: Vec<(u16, Value)>, max_rows: Option<usize>) -> (String, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    let mut trino = connect(&format!("{address}/hive/candor")).unwrap();

    let script = Arc::new(Mutex::new(VecDeque::from(script)));
    let requests = Arc::new(Mutex::new(Vec::new()));
    let log = Arc::clone(&requests);
    let respond = move |method: Method, uri: Uri, headers: HeaderMap| {
        assert_eq!(headers["authorization"], "Basic YW5uYTpwdw==");
        log.lock().push(format!("{method} {uri}"));
        let (status, body) = script.lock().pop_front().unwrap_or((204, Value::Null));
        let body = body.to_string().replace("SELF", &address);
        std::future::ready((StatusCode::from_u16(status).unwrap(), body))
    };
    let server = axum::serve(listener, Router::new().fallback(respond));
    let server = tokio::spawn(server.into_future());

    let outcome = match trino.run("SELECT", max_rows).await {
        Ok(batches) => rows(&batches, "n,at,share").join(" "),
        Err(error) => format!("{error:#}"),
    };
    server.abort();
    let requests = requests.lock().join(", ");
    (outcome, requests)
}

fn page(data: &Value, next: Option<&str>) -> (u16, Value) {
    let columns = json!([
        {"name": "n", "type": "bigint"},
        {"name": "at", "type": "timestamp(6)"},
        {"name": "share", "type": "double"},
    ]);
    let page = json!({"id": "q", "columns": columns, "data": data, "nextUri": next});
    (200, page)
}

#[tokio::test]
async fn pages_are_followed_through_busy_proxies_and_keep_their_types() {
    let first = json!([[9_007_199_254_740_993_i64, "2026-05-14 10:00:00.000001", 0.1]]);
    let script = vec![
        (503, Value::Null),
        (200, json!({"id": "q", "nextUri": "SELF/1"})),
        (429, Value::Null),
        page(&first, Some("SELF/2")),
        (502, Value::Null),
        (504, Value::Null),
        page(&json!([[2, null, "NaN"]]), None),
    ];
    let (outcome, requests) = run(script, None).await;
    assert_eq!(
        outcome,
        "9007199254740993,2026-05-14T10:00:00.000001Z,0.1 2,,NaN"
    );
    assert_eq!(
        requests,
        "POST /v1/statement, POST /v1/statement, GET /1, GET /1, GET /2, GET /2, GET /2"
    );
}

#[tokio::test]
async fn a_statement_that_fails_gives_no_rows_and_one_that_is_left_is_cancelled() {
    let row = json!([[1, null, null]]);
    let error = json!({"id": "q", "error": {"errorName": "NO_NODES", "message": "none\u{1b}"}});
    let large = json!([[1, null, "0".repeat(LIMITS.memory_bytes)]]);
    for (second, expected, cancelled) in [
        ((200, error), "Trino reports NO_NODES: none", None),
        ((200, json!({})), "the response is not Trino's", Some("/1")),
        ((401, Value::Null), "set `TRINO_PASSWORD`", Some("/1")),
        ((410, Value::Null), "410 Gone", Some("/1")),
        (page(&large, None), "exceeds 1 MiB", Some("/1")),
        (page(&json!([["x", null, null]]), None), "column `n`", None),
        (
            page(&row, Some("https://127.0.0.1/2")),
            "not at the address",
            Some("/1"),
        ),
        (page(&row, Some("SELF/2")), "1,, 1,,", Some("/2")),
    ] {
        let (outcome, requests) = run(vec![page(&row, Some("SELF/1")), second], Some(2)).await;
        assert_contains(&outcome, expected);
        assert!(!outcome.contains('\u{1b}'));
        let deleted = requests.split_once("DELETE ").map(|(_, path)| path);
        assert_eq!(deleted, cancelled, "{expected}");
    }
}

#[test]
fn a_url_that_would_expose_the_password_is_refused() {
    for (url, expected) in [
        ("http://trino.invalid/hive/candor", "use `https://`"),
        (
            "https://anna:secret@trino.invalid/hive/candor",
            "TRINO_PASSWORD",
        ),
        ("https://trino.invalid/hive", "CATALOG/SCHEMA"),
        ("https://trino.invalid/hive/a\"b", "CATALOG/SCHEMA"),
    ] {
        let error = error_text(connect(url));
        assert_contains(&error, expected);
        assert!(!error.contains("secret"));
    }
}

#[test]
fn a_missing_file_is_named_unless_the_query_skips_its_day() {
    let directory = Manifest::default().directory();
    let mut manifest = serde_json::to_value(Manifest::default()).unwrap();
    manifest["files"] = json!(["entries-day=2025-05-14/0", "marks-0-1-a"]);
    let path = format!("s3://b/v1/manifests/{directory}/1.json");
    let ledger = Published::parse(&path, &manifest.to_string()).unwrap();

    let merged = format!("s3://b/v1/entries/{directory}/day=2025-05-14/0.parquet");
    let marks = format!("s3://b/v1/marks/{directory}/marks-0-1-a.parquet");
    for (first_day, found, expected) in [
        ("", vec![merged.as_str(), marks.as_str()], None),
        ("2025-05-14", vec![marks.as_str()], Some(merged.as_str())),
        ("2025-05-15", vec![marks.as_str()], None),
        ("2025-05-15", Vec::new(), Some(marks.as_str())),
    ] {
        assert_eq!(ledger.find_missing(first_day, &found).as_deref(), expected);
    }
}

#[test]
fn every_saved_query_is_translated_and_no_parameter_becomes_sql() {
    for query in saved::ALL {
        let params: Vec<_> = query
            .parameters()
            .map(|parameter| (parameter.name.to_owned(), "' OR $typed --".to_owned()))
            .collect();
        let sql = dialect::translate(query, &params).unwrap();
        for left in ["typed", "--", "TIMESTAMPTZ", "percentile_cont", "$since"] {
            assert!(!sql.contains(left), "{left}: {sql}");
        }
    }
    assert_eq!(dialect::literal("a'ö"), "from_utf8(X'6127c3b6')");
}
