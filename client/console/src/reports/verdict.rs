//! Summary verdicts on the records, with their reasons.

use crate::reports::table::Table;
use crate::sql::Tables;
use crate::sql::saved;

/// A yes-or-no question about the records, with its answer and reasons.
pub(crate) struct Verdict {
    pub(crate) question: &'static str,
    /// `None` if the result is inconclusive.
    pub(crate) passed: Option<bool>,
    pub(crate) answer: String,
    pub(crate) reasons: Vec<Reason>,
}

pub(crate) struct Reason {
    pub(crate) text: String,
    pub(crate) link: Option<String>,
}

/// A governance check: a saved query that should return no rows.
struct GovernanceCheck {
    saved_query: &'static str,
    passed: &'static str,
    failed: &'static str,
    link: &'static str,
}

const CHECKS: [GovernanceCheck; 3] = [
    GovernanceCheck {
        saved_query: "without-policy",
        passed: "All decisions reference a policy",
        failed: "Decisions without a policy",
        link: "/queries/without-policy",
    },
    GovernanceCheck {
        saved_query: "waiting-for-review",
        passed: "No decisions are awaiting human review",
        failed: "Decisions awaiting human review",
        link: "/dashboards/reviews",
    },
    GovernanceCheck {
        saved_query: "without-approval",
        passed: "All models were approved when they decided",
        failed: "Model versions that made decisions while not approved",
        link: "/dashboards/models",
    },
];

/// Checks that decisions reference a policy, were reviewed where required, and came from approved
/// models.
pub(crate) async fn governed(tables: &Tables) -> anyhow::Result<Verdict> {
    let question = "Governed?";
    let decisions = tables
        .query("SELECT 1 FROM decisions", Vec::new(), Some(1))
        .await?;
    if decisions.iter().all(|batch| batch.num_rows() == 0) {
        let mut verdict = Verdict::new(question, None, "Not evidenced.");
        verdict.add_reason("No decisions are recorded.".to_owned(), None);
        return Ok(verdict);
    }
    let mut verdict = Verdict::new(question, Some(true), "Yes.");
    for check in CHECKS {
        let table = Table::from_saved_query(tables, &saved::find(check.saved_query)?).await?;
        if table.count == 0 {
            verdict.add_reason(format!("{}.", check.passed), None);
        } else {
            verdict.passed = Some(false);
            "Not fully.".clone_into(&mut verdict.answer);
            let text = format!("{}: {}.", check.failed, table.counted());
            verdict.add_reason(text, Some(check.link.to_owned()));
        }
    }
    Ok(verdict)
}

impl Verdict {
    pub(crate) fn new(question: &'static str, passed: Option<bool>, answer: &str) -> Self {
        Self {
            question,
            passed,
            answer: answer.to_owned(),
            reasons: Vec::new(),
        }
    }

    pub(crate) fn add_reason(&mut self, text: String, link: Option<String>) {
        self.reasons.push(Reason { text, link });
    }
}
