//! Summary verdicts on the records, with their reasons.

use candor_records::judge::mandate::Rating;

use crate::governance::{GOVERNED, Tally};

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

/// Summarizes the judgements of many cases. It is "yes" only if it is for every case, and none
/// can have been pruned.
pub(crate) fn governed(tally: &Tally, is_pruned: bool) -> Verdict {
    let counts = Rating::ALL.map(|answer| (answer, tally.count(GOVERNED, answer)));
    let Some((answer, _)) = counts.into_iter().rfind(|(_, count)| *count > 0) else {
        let mut verdict = Verdict::new("Governed?", None, "Not evidenced.");
        verdict.add_reason("No decisions or model calls are recorded.".to_owned(), None);
        return verdict;
    };

    let passed = match answer {
        Rating::Yes => Some(true),
        Rating::No => Some(false),
        _ => None,
    };
    let mut verdict = if is_pruned && answer == Rating::Yes {
        Verdict::new("Governed?", None, "Only for the newer cases.")
    } else {
        Verdict::new("Governed?", passed, &format!("{answer}."))
    };
    if is_pruned {
        let text = "Older cases were pruned from the console's copy, and are not judged.";
        verdict.add_reason(text.to_owned(), None);
    }
    verdict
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
