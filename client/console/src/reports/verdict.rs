//! What is said of the records in a word, and why.

use crate::reports::table::Table;
use crate::sql::Tables;
use crate::sql::saved;

/// An answer that people read first.
pub(crate) struct Verdict {
    pub(crate) question: &'static str,
    /// `None` is neither yes nor no.
    pub(crate) is_good: Option<bool>,
    pub(crate) answer: String,
    pub(crate) reasons: Vec<Reason>,
}

pub(crate) struct Reason {
    pub(crate) text: String,
    pub(crate) link: Option<String>,
}

/// What decisions may lack.
struct Lack {
    search: &'static str,
    none: &'static str,
    some: &'static str,
    link: &'static str,
}

const LACKS: [Lack; 3] = [
    Lack {
        search: "without-policy",
        none: "All decisions name a policy",
        some: "Decisions that name no policy",
        link: "/questions/without-policy",
    },
    Lack {
        search: "waiting-for-review",
        none: "No decision waits for a person's review",
        some: "Decisions that wait for a person's review",
        link: "/sheets/reviews",
    },
    Lack {
        search: "without-approval",
        none: "All models were approved when they decided",
        some: "Versions of models that decided without an approval at the time",
        link: "/sheets/models",
    },
];

/// Whether decisions name their policy, were reviewed where they must be, and come from approved models.
pub(crate) async fn governed(tables: &Tables) -> anyhow::Result<Verdict> {
    let question = "Governed?";
    let decisions = tables
        .ask("SELECT 1 FROM decisions", Vec::new(), Some(1))
        .await?;
    if decisions.iter().all(|batch| batch.num_rows() == 0) {
        let mut verdict = Verdict::new(question, None, "Not evidenced.");
        verdict.says("No decisions are recorded.".to_owned(), None);
        return Ok(verdict);
    }
    let mut verdict = Verdict::new(question, Some(true), "Yes.");
    for lack in LACKS {
        let table = Table::answer(tables, &saved::find(lack.search)?).await?;
        if table.count == 0 {
            verdict.says(format!("{}.", lack.none), None);
        } else {
            verdict.is_good = Some(false);
            "Not everywhere.".clone_into(&mut verdict.answer);
            let text = format!("{}: {}.", lack.some, table.counted());
            verdict.says(text, Some(lack.link.to_owned()));
        }
    }
    Ok(verdict)
}

impl Verdict {
    pub(crate) fn new(question: &'static str, is_good: Option<bool>, answer: &str) -> Self {
        Self {
            question,
            is_good,
            answer: answer.to_owned(),
            reasons: Vec::new(),
        }
    }

    pub(crate) fn says(&mut self, text: String, link: Option<String>) {
        self.reasons.push(Reason { text, link });
    }
}
