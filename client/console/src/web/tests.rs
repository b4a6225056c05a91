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
    /finding?id=a /findings?answer=no \
    /drift /search /trace?id=a /entries /entry?seq=3 /queries /queries/holds \
    /queries/holds?format=csv /dashboards/calls /sql /reports /report /integrity /cache \
    /questions /questions/holds /sheets/calls /access-request /erase /retention /retention/rules \
    /cached-answers/ab /models /model?name=m /model/document?contents=3 /readiness \
    /search/api-key /time-zone /settings /unknown";

/// The forms that change something, or whose effect is recorded.
const CHANGES: &str = "/case /fairness /access-request/answered /erase/confirm /retention \
    /retention/rules /retention/run /retention/schedule /cached-answers/revoke /savings /case/hold \
    /model/draft /model/approve /model/discard /model/document /findings /fairness/saved \
    /model/withdraw /model/countersign /settings/organisation \
    /search/contents /search/stop";

const SEARCHES: &str = "/cases /search /queries/person /report /access-request /erase /cache";

/// Enough for every form to be read.
const FIELDS: &str = "id=a&reviewer=r&action=confirm&prediction=&reason=&form=1&positive=yes";

#[derive(Clone)]
struct Browser {
    console: Arc<Console>,
    headers: Vec<(&'static str, String)>,
}

struct TestsPage {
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
            secrets: ledger.folder().join("secrets"),
            bucket: None,
            provider: None,
            base_path: super::BasePath::default(),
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
        let html = self.get("/cache").await.html;
        let (_, rest) = html.split_once(&format!("\"{name}\" value=\"")).unwrap();
        format!("{name}={}", rest.split('"').next().unwrap())
    }

    async fn get(&self, path: &str) -> TestsPage {
        self.send("GET", path, "").await
    }

    async fn post(&self, path: &str, form: &str) -> TestsPage {
        self.send("POST", path, form).await
    }

    async fn send(&self, method: &str, path: &str, form: &str) -> TestsPage {
        let mut request = Request::builder().method(method).uri(path);
        request = request.header("content-type", "application/x-www-form-urlencoded");
        for (name, value) in &self.headers {
            request = request.header(*name, value);
        }

        let request = request.body(Body::from(form.to_owned())).unwrap();
        let response = app(&self.console).oneshot(request).await.unwrap();
        let (parts, body) = response.into_parts();
        let body = to_bytes(body, usize::MAX).await.unwrap();
        TestsPage {
            status: parts.status.as_u16(),
            headers: parts.headers,
            html: String::from_utf8(body.into()).unwrap(),
        }
    }

    async fn is_signed_in(&self) -> bool {
        self.get("/queries").await.status == 200
    }
}

impl TestsPage {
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
                .ends_with("HttpOnly; SameSite=Lax; Path=/")
        );
        assert!(
            cookie(&stranger.with("x-forwarded-proto", "https"))
                .await
                .ends_with("; Secure")
        );

        let leaves = stranger.signed_in().await;
        let stays = stranger.signed_in().await;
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
        let user = stranger.signed_in().await;
        let other = stranger.signed_in().await;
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
        let token = user.hidden("token").await;
        let base = user.hidden("base").await;
        let review = "/case id=a&reviewer=r&form=1&prediction=";
        let access = "/access-request/answered person=ann&approver=dpo";
        let erase = "/erase/confirm person=bo@example.com&approver=dpo";
        let draft = "/model/draft name=m&version=1";
        let approve = "/model/approve name=m&version=1";
        let document = "/model/document name=m&version=1";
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
            (draft, "until=2001-01-01", "in the past"),
            (draft, "other={\"bound\":[]}", "unknown field"),
            (approve, "confirmed=yes&draft=0", "changed the draft"),
            (document, "kind=a&url=javascript:1", "starts with https"),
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
        let name = "\"><xss>";
        let text = "\"><xss>\u{202e}";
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
            /models /retention /cache /sql?sql=SELECT+prediction+FROM+decisions";
        let typed = [
            url("/trace", &[("id", name)]),
            url("/model", &[("name", name)]),
            url(
                "/dashboards/calls",
                &[("model", name), ("environment", name)],
            ),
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

        for (path, TestsPage { html, .. }) in pages {
            assert!(html.contains("&#60;xss&#62;"), "{path} lacks the text");
            assert!(
                !html.contains("<xss") && !html.contains('\u{202e}'),
                "{html}"
            );
        }
    });
}

#[test]
fn a_refusal_is_described_without_the_node_and_the_error_code() {
    let refusal = candor_client::Error::Rejected {
        code: "PERMISSION_DENIED".to_owned(),
        message: "the token lacks the right `write`".to_owned(),
        field: None,
        endpoint: "http://node-1:7401".to_owned(),
    };
    let error = anyhow::Error::from(refusal).context("cannot erase");
    assert_eq!(
        super::error::describe_error(&error),
        "cannot erase: the ledger refused the request: the token lacks the right `write`"
    );
}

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
                "warn\">\n<h3>Governed?</h3>\n<p class=\"answer\">As stated afterwards.",
            ),
            ("/findings?answer=as_stated", "as stated afterwards: "),
            ("/drift", "notice warn"),
        ] {
            user.get(path).await.expect(200, expected);
        }

        let items: Vec<_> = super::tasks::readiness::record_items(Arc::clone(&user.console))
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

#[test]
fn retracting_a_violation_does_not_turn_the_overview_green() {
    with_ledger(async |ledger| {
        ledger.write("approvers", "risk");
        let mandate = json!({
            "requires": {"fields": ["prediction"]}, "bounds": [{"field": "prediction", "one_of": ["no"]}],
            "authorities": [{"name": "desk", "decide": ["service"]}],
        });
        ledger.add(json!({
            "id": "model:m/1", "kind": "model", "by": "risk", "event": "deployment_approved", "mandate": mandate,
        }));
        ledger.advance(Duration::from_mins(1));
        let common = json!({"model": "m", "model_version": "1", "source_id": "row"});

        for (prediction, answer) in [("no", "Yes."), ("maybe", "As stated afterwards.")] {
            let records = json!([{"id": "kept", "prediction": "no"}, {"id": prediction, "prediction": prediction}]);
            ledger.add_all(&common, &records);
            ledger.add(json!({
                "id": prediction, "kind": "import_retraction", "by": "officer",
                "retracted_entries": [ledger.end().0 - 1],
            }));

            let user = Browser::new(&ledger).await.signed_in().await;
            let verdict = format!("Governed?</h3>\n<p class=\"answer\">{answer}");
            user.get("/").await.expect(200, &verdict);
        }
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
            ("/sheets/calls", "/dashboards/calls"),
        ] {
            let former = user.get(former).await;
            let current = user.get(current).await;
            assert_eq!((former.status, former.html), (200, current.html));
        }

        for (former, current) in [
            ("/sheets/cache", "/cache"),
            ("/savings?range=7d", "/cache?range=7d#savings"),
            ("/dashboards/models", "/models"),
            (
                "/drill?until=2030-01-01",
                "/integrity?until=2030-01-01#drill",
            ),
        ] {
            assert_eq!(user.get(former).await.header("location"), current);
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

#[test]
fn a_refused_form_comes_back_with_what_was_typed_and_the_error_beside_its_field() {
    with_ledger(async |ledger| {
        ledger.add(json!({"id": "a"}));
        let user = Browser::new(&ledger).await.signed_in().await;
        let form = format!(
            "name=m&version=1&category=%22%3E%3Cxss%3E&confidence=70&document=impact_assessment&{}",
            user.hidden("token").await
        );
        let own = format!("{form}&page=/model?name=m%26version=1");
        let page = user.post("/model/draft", &own).await;
        for expected in [
            r#"name="category" value="&#34;&#62;&#60;xss&#62;""#,
            r#"value="impact_assessment" checked"#,
            r#"name="confidence" aria-invalid="true" autofocus value="70""#,
            r#"<span class="field-error">Enter a number from 0 to 1"#,
        ] {
            page.expect(422, expected);
        }

        for other in ["//host/", "/cases?format=excel", "/unknown"] {
            let form = format!("{form}&page={other}");
            let page = user.post("/model/draft", &form).await;
            page.expect(422, "The request failed");
        }

        let page = user.get("/cases?since=2026-02-01&until=2026-01-01").await;
        page.expect(422, r#"value="2026-01-01"><span class="field-error">"#);
        let page = user.get("/cases?range=soon&format=excel").await;
        page.expect(422, "The request failed");
    });
}

#[test]
fn a_prefix_reaches_every_link_and_cookie_and_signing_in_returns_to_the_page() {
    with_ledger(async |ledger| {
        ledger.add(json!({"id": "a", "prediction": " href=\"/x"}));
        let direct = Browser::new(&ledger).await;
        let proxied = direct.with("x-forwarded-prefix", "/audit/");
        let asked = proxied.with("accept", "text/html").get("/case?id=a").await;
        assert_eq!(asked.header("location"), "/audit/sign-in");

        let (cookie, attributes) = asked.header("set-cookie").split_once(';').unwrap();
        assert!(attributes.ends_with("Path=/audit"), "{attributes}");
        let away = format!("candor-console-page={}", hex::encode("//elsewhere/"));
        for (cookie, page) in [(cookie, "/audit/case?id=a"), (&away, "/audit/")] {
            let browser = proxied.with("cookie", cookie);
            let signed_in = browser.post("/sign-in", "token=secret").await;
            assert_eq!(signed_in.header("location"), page);
        }

        let user = proxied.signed_in().await;
        for path in ["/", "/cases", "/cache", "/model?name=m&version=1"] {
            let html = user.get(path).await.html;
            let count = |start: &str| html.matches(start).count();
            assert!(count("href=\"/audit/") > 12, "{path}");
            assert_eq!(count("href=\"/"), count("href=\"/audit/"), "{path}");
            assert_eq!(count("action=\"/"), count("action=\"/audit/"), "{path}");
        }

        user.get("/cases").await.expect(200, " href=&#34;/x");
        for prefix in ["//host", "audit", "/a/../b", "/a\"b", "/a;b"] {
            let page = direct.with("x-forwarded-prefix", prefix).get("/").await;
            page.expect(400, "X-Forwarded-Prefix");
        }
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
            "\u{feff}decision,result,occurred,model,model_version,time,review,governed\r\n\
             \"=\"\"007\"\"\",refusé,2025-05-14 10:00:00,m,\"=\"\"3.10\"\"\",2025-05-14 10:00:00,\
             overridden: =yes,no\r\n"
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
fn a_check_of_no_entries_is_not_a_yes() {
    with_ledger(async |ledger| {
        let browser = Browser::new(&ledger).await;
        let checked = (
            candor_runtime::now(),
            crate::replica::CheckResult::Valid(String::new()),
        );
        browser.console.health.lock().checked = Some(checked);
        let passed = || super::overview::unaltered(&browser.console).passed;
        assert_eq!(passed(), None);
        ledger.add(json!({"id": "a"}));
        ledger.seal();
        browser.console.refresh().await.unwrap();
        assert_eq!(passed(), Some(true));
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
