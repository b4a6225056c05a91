//! The result of judging a case.

use std::fmt;

use candor_ledger::escape::escaped;
use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;
use serde_json::{Value, json};

/// A question about a use of a model.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Question {
    /// Was an approval of the model version in force?
    Approved,
    /// Did the right actors approve, decide and review?
    Authorised,
    /// Is everything recorded that the mandate requires?
    Reconstructable,
    /// Did the result respect the mandate's bounds, the policy and the guardrails?
    WithinBounds,
    /// Does the result resemble those on the evaluation data? "No" is not a violation.
    Usual,
}

/// The answer to a question, ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Answer {
    /// The records show that it holds.
    Yes,
    /// The records do not settle it.
    NotEvidenced,
    /// The records show that it does not hold.
    No,
}

/// One answer about one record.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Finding {
    /// The question.
    pub question: Question,
    /// The answer.
    pub answer: Answer,
    /// The record that was judged.
    pub entry: Seq,
    /// The other entries that the answer rests on.
    pub cites: Vec<Seq>,
    /// The reason. It quotes recorded text, so escape it for display.
    pub reason: String,
    /// The time at which the answer becomes "no" unless a missing record arrives.
    pub deadline: Option<Micros>,
}

/// The findings about a case. Its `Display` output is safe to print.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Judgement {
    /// The findings, by question and then by entry.
    pub findings: Vec<Finding>,
}

impl Question {
    /// All questions, in the order of display.
    pub const ALL: [Self; 5] = [
        Self::Approved,
        Self::Authorised,
        Self::Reconstructable,
        Self::WithinBounds,
        Self::Usual,
    ];

    /// Returns the name in JSON, SQL and URLs.
    pub fn name(self) -> &'static str {
        match self {
            Self::Approved => "approved",
            Self::Authorised => "authorised",
            Self::Reconstructable => "reconstructable",
            Self::WithinBounds => "within_bounds",
            Self::Usual => "usual",
        }
    }

    /// Returns whether "no" is a violation.
    pub fn is_binding(self) -> bool {
        self != Self::Usual
    }
}

impl Answer {
    /// All answers, from best to worst.
    pub const ALL: [Self; 3] = [Self::Yes, Self::NotEvidenced, Self::No];

    /// Returns the name in JSON, SQL and URLs.
    pub fn name(self) -> &'static str {
        match self {
            Self::Yes => "yes",
            Self::NotEvidenced => "not_evidenced",
            Self::No => "no",
        }
    }
}

impl Finding {
    /// Returns the finding as every program prints it in JSON.
    pub fn to_json(&self) -> Value {
        json!({
            "question": self.question.name(),
            "answer": self.answer.name(),
            "entry": self.entry.0,
            "cites": self.cites.iter().map(|seq| seq.0).collect::<Vec<_>>(),
            "reason": self.reason,
        })
    }
}

impl Judgement {
    /// Returns the worst answer to a question.
    pub fn answer(&self, question: Question) -> Answer {
        let own = self.findings.iter().filter(|one| one.question == question);
        let worst = own.map(|finding| finding.answer).max();
        worst.unwrap_or(Answer::NotEvidenced)
    }

    /// Returns the worst answer to the binding questions.
    pub fn governed(&self) -> Answer {
        let binding = Question::ALL.into_iter().filter(|one| one.is_binding());
        let worst = binding.map(|question| self.answer(question)).max();
        worst.unwrap_or(Answer::NotEvidenced)
    }

    /// Returns the judgement as every program prints it in JSON.
    pub fn to_json(&self) -> Value {
        let findings: Vec<_> = self.findings.iter().map(Finding::to_json).collect();
        json!({ "governed": self.governed().name(), "findings": findings })
    }
}

impl fmt::Display for Question {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Approved => "Approved?",
            Self::Authorised => "Authorised?",
            Self::Reconstructable => "Reconstructable?",
            Self::WithinBounds => "Within bounds?",
            Self::Usual => "Usual?",
        })
    }
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Yes => "Yes",
            Self::NotEvidenced => "Not evidenced",
            Self::No => "No",
        })
    }
}

/// Prints the reason and the entries, without the question and the answer.
impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "entry {}: {}", self.entry, escaped(&self.reason))?;
        let cites: Vec<_> = self.cites.iter().map(ToString::to_string).collect();
        match cites.as_slice() {
            [] => Ok(()),
            [one] => write!(f, " (entry {one})"),
            several => write!(f, " (entries {})", several.join(", ")),
        }
    }
}

impl fmt::Display for Judgement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Governed? {}.", self.governed())?;
        if self.findings.is_empty() {
            return writeln!(f, "  No decision or model call is recorded.");
        }
        self.findings.iter().try_for_each(|finding| {
            writeln!(
                f,
                "  {:17} {:14} {finding}",
                finding.question, finding.answer
            )
        })
    }
}
