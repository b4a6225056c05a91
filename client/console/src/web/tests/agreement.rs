//! Gives the same cases to everything that sums up verdicts, and compares the answers.

use std::collections::BTreeSet;
use std::time::Duration;

use candor_ledger::internal::expiry::VIOLATION;
use candor_ledger::rules::roles;
use candor_records::judge::expiry::Verdicts;
use serde_json::{Value, json};

use super::browser::Browser;
use crate::reports::ReportArgs;
use crate::testing::{Ledger, assert_contains, with_ledger};

/// Each case is also the name of its person.
const CASES: [(&str, &str); 8] = [
    ("unreviewed", "yes"),
    ("obeyed-stop", "yes"),
    ("obeyed-override", "yes"),
    ("unknown-word", "not_evidenced"),
    ("ignored-stop", "no"),
    ("ignored-override", "no"),
    ("retracted-stop", "no"),
    ("retracted-whole", "no"),
];

const COUNTING_LAW: &str = r#"
name = "Counts"
source = "This test"
version = "1"

[[duty]]
section = "1"
topic = "violations"
requirement = "None."
sql = "SELECT cases AS found, 0 AS lacking FROM verdicts WHERE question = 'governed' AND answer = 'no'"
found = "Violations by SQL: {}."
limit = "None."
"#;

fn record_case(ledger: &Ledger, id: &str) {
    let add = |record: Value| {
        ledger.add_all(&json!({"id": id}), &json!([record]));
        ledger.advance(Duration::from_mins(1));
        ledger.end().0 - 1
    };
    let decision = add(json!({
        "model": "m", "model_version": "1", "category": "loan", "prediction": "approved",
        "person": ledger.client.pseudonym(id),
    }));
    if id == "unreviewed" {
        return;
    }

    let mut review = json!({"kind": "review", "by": "anna", "reviewer": "anna", "action": "stop"});
    if id.ends_with("override") {
        review["action"] = json!("override");
        review["prediction"] = json!("declined");
    }
    let review = add(review);

    let word = match id {
        "obeyed-stop" => return,
        "obeyed-override" => "refusal_sent",
        "unknown-word" => "wired",
        _ => "paid_out",
    };
    let outcome = add(json!({"kind": "outcome", "action": word}));

    let retracted = match id {
        "retracted-stop" => vec![review],
        "retracted-whole" => vec![decision, review, outcome],
        _ => return,
    };
    add(json!({"kind": "import_retraction", "retracted_entries": retracted}));
}

fn cases_rated(verdict: &str) -> BTreeSet<&'static str> {
    let rated = CASES.iter().filter(|(_, rating)| *rating == verdict);
    rated.map(|(id, _)| *id).collect()
}

#[test]
fn the_page_sql_a_report_a_law_a_persons_verdict_and_an_expiry_count_the_same_violations() {
    with_ledger(async |ledger| {
        ledger.add(json!({
            "id": roles::DECISION, "kind": roles::KIND, "by": "root",
            "action": "grant", "holder": "risk", "role": "approve",
        }));
        ledger.allow_expiry(&json!({"rule": [{"name": "loans", "days": 0, "category": "loan"}]}));
        let mandate = json!({
            "outcomes": {"approved": ["paid_out"], "declined": ["refusal_sent"]},
            "authorities": [{"name": "desk", "decide": ["service"], "review": ["anna"]}],
        });
        ledger.add(json!({
            "id": "model:m/1", "kind": "model", "by": "risk", "event": "deployment_approved", "mandate": mandate,
        }));
        ledger.advance(Duration::from_mins(1));
        for (id, _) in CASES {
            record_case(&ledger, id);
        }
        ledger.add(
            json!({"id": "trial", "model": "m", "model_version": "2", "environment": "shadow"}),
        );
        ledger.fill_segment();

        let user = Browser::new(&ledger).await.signed_in().await;
        for verdict in ["yes", "not_evidenced", "no"] {
            let page = user.get(&format!("/cases?verdict={verdict}")).await.html;
            let ids = CASES.iter().map(|(id, _)| *id).chain(["trial"]);
            let listed = ids.filter(|id| page.contains(&format!("id={id}\"")));
            assert_eq!(listed.collect::<BTreeSet<_>>(), cases_rated(verdict));
        }
        drop(user);

        let replica = ledger.replica().await;
        let mut period = ReportArgs::default();
        period.filter.model = Some("m".to_owned());
        period.law = vec![
            "eu-ai-act".into(),
            ledger.write("counts.toml", COUNTING_LAW),
        ];
        let report = ledger.report(&replica, period).await;
        for count in [
            "4 of 8 cases broke",
            "Violations by SQL: 4.",
            // Three of the violations, and the unknown word.
            "Cases in which a stop was ignored, or not shown to be obeyed: 4.",
        ] {
            assert_contains(&report.html, count);
        }

        for (id, verdict) in CASES {
            let mut person = ReportArgs::default();
            person.filter.person = Some(id.to_owned());
            let answer = ledger.report(&replica, person).await.verdict.answer;
            let is_no = answer.replace("Governed? Not", "").contains("Governed? No");
            assert_eq!(is_no, verdict == "no", "{id}: {answer}");
        }

        ledger.expire(&replica).await;
        let verdicts = ledger.entries().iter().find_map(Verdicts::of).unwrap();
        for verdict in ["yes", "not_evidenced", VIOLATION] {
            let counts = verdicts
                .counts
                .iter()
                .filter(|count| count.verdict == verdict);
            let expired: u64 = counts.map(|count| count.subjects).sum();
            assert_eq!(
                usize::try_from(expired),
                Ok(cases_rated(verdict).len()),
                "{verdict}"
            );
        }
    });
}
