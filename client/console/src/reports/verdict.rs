//! Summary verdicts on the records, with their reasons.

use candor_records::mandate::Rating;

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
    let mut verdict = Verdict::new("Governed?", passed, &format!("{answer}."));

    let cases: u64 = counts.iter().map(|(_, count)| count).sum();
    let mut parts = vec![format!("Cases with a decision or model call: {cases}.")];
    let present = counts.iter().rev().filter(|(_, count)| *count > 0);
    parts.extend(present.map(|(answer, count)| format!("{answer}: {count}.")));
    if is_pruned {
        parts.push("Cases that were pruned from the replica are not judged.".to_owned());
    }

    if is_pruned && answer == Rating::Yes {
        verdict = Verdict::new("Governed?", None, "Only for the cases in the replica.");
    }
    verdict.add_reason(parts.join(" "), None);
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
