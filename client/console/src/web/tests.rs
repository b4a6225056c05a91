//! Sends requests to the router, with no socket between.
#![allow(clippy::indexing_slicing, clippy::unwrap_used, reason = "test")]

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::{HeaderMap, Request};
use candor_proto::ErrorCode;
use candor_test_support::mock::lock;
use clap::Parser as _;
use serde_json::json;
use tower::ServiceExt as _;

use super::frame::url;
use super::{Console, ServerOptions, app};
use crate::args::{Arguments, Command};
use crate::testing::{Ledger, assert_contains, with_ledger};

const PAGES: &str = "/ /cases /case?id=a /case/evidence?id=a /case/page?id=a /findings /fairness \
    /drift /search /trace?id=a /entries /entry?seq=3 /queries /queries/holds \
    /queries/holds?format=csv /dashboards/calls /sql /reports /report /storage /checks /drill \
    /questions /questions/holds /sheets/calls /access-request /erase /retention /retention/rules \
    /cached-answers /cached-answers/ab /savings /witnesses /readiness /unknown";

/// The forms that change something, or whose effect is recorded.
const CHANGES: &str = "/case /fairness /access-request/answered /erase/confirm /retention \
    /retention/rules /retention/run /retention/schedule /cached-answers/revoke /savings";

const SEARCHES: &str =
    "/cases /search /queries/person /report /access-request /erase /cached-answers";

/// Enough for every form to be read.
const FIELDS: &str = "id=a&reviewer=r&action=confirm&prediction=&reason=&form=1&positive=yes";

#[derive(Clone)]
struct Browser {
    console: Arc<Console>,
    headers: Vec<(&'static str, String)>,
}

struct Page {
    status: u16,
    headers: HeaderMap,
    html: String,
}

impl Browser {
    async fn new(ledger: &Ledger) -> Self {
        let Command::Serve { outside, .. } = Arguments::parse_from(["", "serve"]).command else {
            unreachable!("the command is `serve`");
        };
        let options = ServerOptions {
            replica: ledger.replica().await,
            folder: ledger.folder().to_owned(),
            config: ledger.folder().join("client.toml"),
            bucket: None,
            provider: None,
            outside,
        };
        Self {
            console: Arc::new(Console::new(options, true).unwrap()),
            headers: vec![("host", "localhost:7490".to_owned())],
        }
    }

    fn with(&self, name: &'static str, value: &str) -> Self {
        let mut browser = self.clone();
        browser.headers.push((name, value.to_owned()));
        browser
    }

    async fn signed_in(&self) -> Self {
        let page = self.post("/sign-in", "token=secret").await;
        self.with(
            "cookie",
            page.header("set-cookie").split(';').next().unwrap(),
        )
    }

    /// Returns a hidden field of the form for prices, as `name=value`.
    async fn hidden(&self, name: &str) -> String {
        let html = self.get("/savings").await.html;
        let (_, rest) = html.split_once(&format!("\"{name}\" value=\"")).unwrap();
        format!("{name}={}", rest.split('"').next().unwrap())
    }

    async fn get(&self, path: &str) -> Page {
        self.send("GET", path, "").await
    }

    async fn post(&self, path: &str, form: &str) -> Page {
        self.send("POST", path, form).await
    }

    async fn send(&self, method: &str, path: &str, form: &str) -> Page {
        let mut request = Request::builder().method(method).uri(path);
        request = request.header("content-type", "application/x-www-form-urlencoded");
        for (name, value) in &self.headers {
            request = request.header(*name, value);
        }
        let request = request.body(Body::from(form.to_owned())).unwrap();
        let response = app(&self.console).oneshot(request).await.unwrap();
        let (parts, body) = response.into_parts();
        let body = to_bytes(body, usize::MAX).await.unwrap();
        Page {
            status: parts.status.as_u16(),
            headers: parts.headers,
            html: String::from_utf8(body.into()).unwrap(),
        }
    }

    async fn is_signed_in(&self) -> bool {
        self.get("/queries").await.status == 200
    }
}

impl Page {
    fn header(&self, name: &str) -> &str {
        self.headers
            .get(name)
            .map_or("", |value| value.to_str().unwrap())
    }

    #[track_caller]
    fn expect(&self, status: u16, text: &str) {
        let main = self.html.split("<main").last().unwrap();
        assert_contains(main, text);
        assert_eq!(self.status, status, "{main}");
    }
}

/// Makes the cluster refuse every request for entries, or no longer.
fn refuse(ledger: &Ledger, code: Option<ErrorCode>) {
    let gate = move |cluster: &mut candor_test_support::mock::MockCluster,
                     _: &str,
                     _: Option<&_>| { code.map(|code| cluster.refused(code)) };
    lock(&ledger.cluster).gate = Some(Box::new(gate));
}

#[test]
fn nothing_is_served_without_a_session_and_a_session_ends_with_its_token() {
    with_ledger(async |ledger| {
        ledger.add(json!({"id": "a"}));
        let stranger = Browser::new(&ledger).await;
        let guesser = stranger.with("cookie", "candor-console=0000");
        for (method, paths) in [("GET", PAGES), ("POST", CHANGES), ("POST", SEARCHES)] {
            for path in paths.split(' ') {
                for browser in [&stranger, &guesser] {
                    let page = browser.send(method, path, FIELDS).await;
                    assert_eq!(page.header("location"), "/sign-in", "{method} {path}");
                    assert_contains(page.header("content-security-policy"), "default-src 'none'");
                }
            }
        }
        for path in ["/sign-in", "/sign-in?code=", "/sign-in?code=0000"] {
            assert_eq!(stranger.get(path).await.header("set-cookie"), "");
        }
        let link = format!(
            "/sign-in?code={}",
            stranger.console.sessions.link().unwrap()
        );
        let cookie =
            async |browser: &Browser| browser.get(&link).await.header("set-cookie").to_owned();
        assert!(
            cookie(&stranger)
                .await
                .ends_with("HttpOnly; SameSite=Strict; Path=/")
        );
        assert!(
            cookie(&stranger.with("x-forwarded-proto", "https"))
                .await
                .ends_with("; Secure")
        );

        let (leaves, stays) = (stranger.signed_in().await, stranger.signed_in().await);
        leaves.post("/sign-out", "").await;
        assert!(!leaves.is_signed_in().await && stays.is_signed_in().await);
        stranger.console.sessions.age(Duration::from_hours(12));
        assert!(!stays.is_signed_in().await);

        for code in [ErrorCode::Unauthenticated, ErrorCode::PermissionDenied] {
            let user = stranger.signed_in().await;
            refuse(&ledger, Some(code));
            let refused = stranger.post("/sign-in", "token=secret").await;
            assert_eq!((refused.status, refused.header("set-cookie")), (403, ""));
            stranger.console.sessions.age(Duration::from_secs(31));
            assert!(!user.is_signed_in().await);
            refuse(&ledger, None);
            assert!(!user.is_signed_in().await);
        }
    });
}

#[test]
fn a_change_needs_the_form_token_of_its_session_and_the_consoles_own_origin() {
    with_ledger(async |ledger| {
        ledger.add(json!({"id": "a", "kind": "inference", "model": "m"}));
        let stranger = Browser::new(&ledger).await;
        let (user, other) = (stranger.signed_in().await, stranger.signed_in().await);
        let signed = format!("{FIELDS}&{}", user.hidden("token").await);
        let foreign = [
            user.with("origin", "http://localhost:1"),
            user.with("origin", "null"),
            user.with("sec-fetch-site", "same-site"),
        ];
        for path in CHANGES.split(' ') {
            user.post(path, FIELDS).await.expect(403, "another session");
            other
                .post(path, &signed)
                .await
                .expect(403, "another session");
            for browser in &foreign {
                browser
                    .post(path, &signed)
                    .await
                    .expect(403, "another page");
            }
        }
        for browser in &foreign {
            browser
                .get("/case?id=a&contents=1")
                .await
                .expect(403, "another page");
            assert!(browser.is_signed_in().await);
        }
        let own = user.with("origin", "http://localhost:7490");
        own.post("/savings", &signed)
            .await
            .expect(422, "Someone changed the prices");
    });
}

#[test]
fn an_invalid_form_or_address_is_refused_with_its_reason() {
    with_ledger(async |ledger| {
        ledger.add(json!({"id": "a", "kind": "inference", "model": "m"}));
        let user = Browser::new(&ledger).await.signed_in().await;
        let (token, base) = (user.hidden("token").await, user.hidden("base").await);
        let review = "/case id=a&reviewer=r&form=1&prediction=";
        let access = "/access-request/answered person=ann&approver=dpo";
        let erase = "/erase/confirm person=bo@example.com&approver=dpo";
        let prices = "/savings currency=eur&model-1=m&output-1=1";
        for (form, more, expected) in [
            (review, "action=stop&reason=+", "A reason is required"),
            (
                review,
                "action=override&reason=why",
                "requires the new decision",
            ),
            (access, "what=all&received=2025-01-01", "Choose what"),
            (access, "what=report&received=today", "Enter a date"),
            (access, "what=report&received=2199-01-01", "in the future"),
            (erase, "reason=gdpr-17", "Nothing was erased"),
            (
                erase,
                "confirmed=yes&reason=asked-by-BO@example.com",
                "would stay in the ledger",
            ),
            (erase, "confirmed=yes&reason=", "Enter the reason"),
            (prices, "input-1=", "Enter both prices"),
            (prices, "input-1=-1", "is not a price"),
            (prices, "input-1=NaN", "is not a price"),
            (prices, "input-1=inf", "is not a price"),
            (
                "/retention/rules name-1=a",
                "days-1=36526",
                "is not a number of days",
            ),
            (
                "/retention/rules name-1=",
                "preset-1=fca&days-1=30",
                "less than the 1827 days",
            ),
            (
                "/fairness positive=yes",
                "groups=../client.toml",
                "there is no file",
            ),
            ("/report case=a", "law=client.toml", "unknown law"),
            (
                "/report since=2026-02-01",
                "until=2026-01-01",
                "ends before it starts",
            ),
        ] {
            let (path, form) = form.split_once(' ').unwrap();
            let page = user
                .post(path, &format!("{form}&{more}&{token}&{base}"))
                .await;
            page.expect(422, expected);
        }
        for (path, expected) in [
            ("/?range=soon", "invalid `range`"),
            ("/?since=2019-02-30", "invalid `since`"),
            (
                "/findings?range=2019-03-02..2019-03-01",
                "ends before it starts",
            ),
        ] {
            user.get(path).await.expect(422, expected);
        }
    });
}

#[test]
fn recorded_and_typed_text_is_never_markup() {
    with_ledger(async |ledger| {
        let (name, text) = ("\"><xss>", "\"><xss>\u{202e}");
        let common = json!({
            "id": name, "by": name, "model": name, "model_version": name, "trace_id": name,
            "prediction": text, "status": text, "action": text, "approver": text, "tool": text,
            "workflow": text, "review_required": true, "latency_ms": 1, "span_id": name,
        });
        let kinds = ["inference", "tool", "review", "hold", "decision"];
        ledger.add_all(
            &common,
            &kinds
                .map(|kind| json!({"kind": kind}))
                .into_iter()
                .collect(),
        );
        let user = Browser::new(&ledger).await.signed_in().await;
        let mut pages = vec![("/search", user.post("/search", "q=%3Cxss%3E").await)];
        let paths = "/cases /findings /entries /entry?seq=3 /dashboards/reviews /dashboards/calls \
            /dashboards/models /retention /savings /sql?sql=SELECT+prediction+FROM+decisions";
        let typed = [
            url("/trace", &[("id", name)]),
            url("/cases", &[("model", name), ("rows-filter", name)]),
            url(
                "/sql",
                &[(
                    "sql",
                    &format!("SELECT 1 AS \"</textarea><xss>\", '{name}'"),
                )],
            ),
            url("/", &[("range", text)]),
        ];
        for path in paths.split(' ').chain(typed.iter().map(String::as_str)) {
            pages.push((path, user.get(path).await));
        }
        for (path, Page { html, .. }) in pages {
            assert!(html.contains("&#60;xss&#62;"), "{path} lacks the text");
            assert!(
                !html.contains("<xss") && !html.contains('\u{202e}'),
                "{html}"
            );
        }
    });
}

#[test]
fn imported_history_is_not_green_and_a_second_person_is_found() {
    with_ledger(async |ledger| {
        ledger.write("approvers", "risk");
        let mandate = json!({
            "requires": {"fields": ["prediction"]}, "bounds": [{"field": "prediction", "one_of": ["no"]}],
            "authorities": [{"name": "desk", "decide": ["service"]}],
        });
        let [ann, bo] = ["ann", "bo"].map(|name| ledger.client.pseudonym(name));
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
                "warn\">\n<h3>Governed?</h3>\n<p class=\"answer\">As stated afterwards.",
            ),
            ("/findings?answer=as_stated", "as stated afterwards: "),
            ("/drift", "notice warn"),
        ] {
            user.get(path).await.expect(200, expected);
        }
        let items = super::tasks::readiness::record_items(Arc::clone(&user.console));
        let items: Vec<_> = items
            .await
            .unwrap()
            .into_iter()
            .map(|it| it.evidence)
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

#[test]
fn former_routes_and_the_order_of_csv_columns_stay() {
    with_ledger(async |ledger| {
        ledger.add(json!({"id": "model:m/1", "kind": "model", "event": "=deployed"}));
        let user = Browser::new(&ledger).await.signed_in().await;
        for (former, current) in [
            ("/questions", "/queries"),
            ("/questions/model-changes", "/queries/model-changes"),
            (
                "/questions/model-changes?format=csv",
                "/queries/model-changes?format=csv",
            ),
            ("/sheets/cache", "/dashboards/cache"),
        ] {
            let (former, current) = (user.get(former).await, user.get(current).await);
            assert_eq!((former.status, former.html), (200, current.html));
        }
        let csv = user.get("/queries/model-changes?format=csv").await;
        csv.expect(
            200,
            "time,model,model_version,event,actor,occurred,late,stated_by\n",
        );
        csv.expect(200, ",m,1,'=deployed,service,");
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
            let page = browser.get(&format!("/?range={range}")).await;
            page.expect(200, latency);
            page.expect(200, note);
        }
        ledger.damage_segment(0);
        let browser = Browser::new(&ledger).await.signed_in().await;
        browser.get("/").await.expect(200, "750 ms");
        browser.get("/cases").await.expect(200, "is corrupt");
        browser
            .get("/")
            .await
            .expect(200, "Statistics are unavailable");
    });
}

#[test]
fn a_refused_token_or_a_lost_directory_is_not_healthy() {
    with_ledger(|ledger| async move {
        let probe = Browser::new(&ledger).await;
        let statuses = async || {
            drop(probe.console.refresh().await);
            [
                probe.get("/livez").await.status,
                probe.get("/readyz").await.status,
            ]
        };
        assert_eq!(statuses().await, [200, 200]);
        ledger.add(json!({ "id": "a" }));
        ledger.seal();
        refuse(&ledger, Some(ErrorCode::Unauthenticated));
        assert_eq!(statuses().await, [503, 503]);
        assert_contains(&probe.get("/readyz").await.html, "token");
        refuse(&ledger, Some(ErrorCode::InvalidField));
        assert_eq!(statuses().await, [200, 503]);
        refuse(&ledger, None);
        assert_eq!(statuses().await, [200, 200]);
        std::fs::remove_dir_all(ledger.folder()).unwrap();
        assert_eq!(statuses().await, [503, 503]);
        assert_contains(&probe.get("/livez").await.html, "directory is gone");
    });
}
