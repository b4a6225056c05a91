//! Tests sessions, the guards of forms, and what proxies and probes get.

use std::time::Duration;

use candor_proto::ErrorCode;
use candor_test_support::mock::lock;
use serde_json::json;

use super::browser::Browser;
use crate::testing::{Ledger, assert_contains, with_ledger};
use crate::web::link;

const PAGES: &str = "/ /cases /case?id=a /case/evidence?id=a /case/page?id=a /findings /fairness \
    /finding?id=a /findings?answer=no \
    /drift /search /trace?id=a /entries /entry?seq=3 /queries /queries/holds \
    /queries/holds?format=csv /dashboards/calls /sql /reports /report /integrity /cache \
    /access-request /erase /retention /retention/rules \
    /cached-answers/ab /models /model?name=m /model/document?contents=3 /readiness \
    /search/api-key /time-zone /case/retract?id=a /settings /unknown";

/// The forms that change something, or whose effect is recorded.
const CHANGES: &str = "/case /fairness /access-request/answered /erase/confirm /retention \
    /retention/rules /retention/run /retention/schedule /cached-answers/revoke /savings /case/hold \
    /model/draft /model/approve /model/discard /model/document /findings /fairness/saved \
    /model/withdraw /model/countersign /settings/organisation \
    /search/contents /search/stop /case/retract";

const SEARCHES: &str = "/cases /search /queries/person /report /access-request /erase /cache";

/// Enough for every form to be read.
const FIELDS: &str = "id=a&action=confirm&prediction=&reason=&form=1&positive=yes";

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
                    let unsent = if method == "POST" { "?unsent=1" } else { "" };
                    assert_eq!(
                        page.header("location"),
                        format!("/sign-in{unsent}"),
                        "{path}"
                    );
                    assert_contains(page.header("content-security-policy"), "default-src 'none'");
                }
            }
        }

        for path in ["/sign-in", "/sign-in?code=", "/sign-in?code=0000"] {
            assert_eq!(stranger.get(path).await.header("set-cookie"), "");
        }
        let cookie = async |browser: &Browser, link: &[String]| {
            let page = browser.get(link[0].strip_prefix("console").unwrap()).await;
            page.header("set-cookie").to_owned()
        };
        let folder = &stranger.console.folder;
        assert!(!link::is_served(folder));
        let logged = stranger
            .console
            .take_links(&["console".to_owned()])
            .unwrap();
        assert!(link::is_served(folder));
        let first = cookie(&stranger, &logged).await;
        assert!(first.ends_with("HttpOnly; SameSite=Lax; Path=/"));
        assert_eq!(cookie(&stranger, &logged).await, "", "a link works once");

        let replaced = link::create(folder).unwrap();
        let newest = link::create(folder).unwrap();
        assert_eq!(cookie(&stranger, &replaced).await, "");
        let over_tls = stranger.with("x-forwarded-proto", "https");
        assert!(cookie(&over_tls, &newest).await.ends_with("; Secure"));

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
        own.post("/savings", &format!("{signed}&seen=0"))
            .await
            .expect(422, "the prices changed after");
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
fn a_reader_learns_that_a_webhook_lacks_its_files_but_not_where() {
    with_ledger(async |ledger| {
        ledger.add(json!({"id": "a"}));
        ledger.set("alerts", 1, &json!({"webhook": [{"name": "pager"}]}));
        let reader = Browser::new(&ledger).await.signed_in().await;
        for path in ["/settings", "/", "/findings"] {
            let page = reader.get(path).await;
            page.expect(200, "its URL or secret is missing");
            assert!(!page.html.contains("pager.url"), "{path}");
        }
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
