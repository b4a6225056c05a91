//! Tests how pages show invalid input, refusals, and text that looks like markup.

use serde_json::json;

use super::browser::{Browser, Page};
use crate::testing::with_ledger;
use crate::web::page::frame::url;

#[test]
fn an_invalid_form_or_address_is_refused_with_its_reason() {
    with_ledger(async |ledger| {
        ledger.add(json!({"id": "a", "kind": "inference", "model": "m"}));
        ledger.add(json!({"id": "b"}));
        let user = Browser::new(&ledger).await.signed_in().await;
        let token = user.hidden("token").await;

        let review = "/case id=b&form=1&prediction=";
        let access = "/access-request/answered person=ann";
        let erase = "/erase/confirm person=bo@example.com";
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
            (approve, "confirmed=yes&seen=0", "its draft changed after"),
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
            let page = user.post(path, &format!("{form}&{more}&{token}")).await;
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
fn a_refusal_is_described_without_the_node_and_the_error_code() {
    let refusal = candor_client::Error::Rejected {
        code: "PERMISSION_DENIED".to_owned(),
        message: "the token lacks the right `write`".to_owned(),
        field: None,
        endpoint: "http://node-1:7401".to_owned(),
    };
    let error = anyhow::Error::from(refusal).context("cannot erase");
    assert_eq!(
        crate::web::page::error::describe_error(&error),
        "cannot erase: the ledger refused the request: the token lacks the right `write`"
    );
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

        for (path, Page { html, .. }) in pages {
            assert!(html.contains("&#60;xss&#62;"), "{path} lacks the text");
            assert!(
                !html.contains("<xss") && !html.contains('\u{202e}'),
                "{html}"
            );
        }
    });
}
