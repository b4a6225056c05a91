//! The result of judging a case.

use std::fmt;

use candor_ledger::entry::Model;
use candor_ledger::escape::escaped;
use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;
use serde_json::{Value, json};

use crate::record::view::Record;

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

/// An answer as people are shown it, ordered from best to worst. It sets apart two kinds of
/// [`Answer::NotEvidenced`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Rating {
    /// Nobody stated a term. Only a single question has this rating, and it colours nothing.
    NotRequired = -1,
    /// The ledger shows that it holds.
    Yes,
    /// It holds only if you believe what writers stated afterwards, as in an imported history.
    AsStated,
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
    as_stated: bool,
    is_required: bool,
    pub(super) cause: Option<Cause>,
    pub(super) need: Option<Need>,
}

/// The one action by which a person can end a "not evidenced".
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Need {
    /// An independent reviewer looks at the case again.
    Review,
    /// An approver says what an outcome or a tool means. That holds for all cases of the model.
    Meaning {
        /// The model whose vocabulary lacks the word.
        model: Model,
        /// The outcome's action, or the tool's name.
        word: String,
    },
}

/// A cause of a finding that readers treat apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// No valid record of a required kind has arrived.
    AbsentRecord,
    /// An outcome agrees only with a trial.
    MatchedTrial,
    /// An act, or a review of one, is compared with the review that stands.
    Act,
}

/// The findings about a case. Its `Display` output is safe to print.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Judgement {
    /// The findings, by question and then by entry.
    pub findings: Vec<Finding>,
    /// Whether the case has records that were not judged, because they are trials.
    pub(super) has_trials: bool,
    pub(super) is_trial: bool,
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

impl Rating {
    /// All ratings of a whole case, from best to worst.
    pub const ALL: [Self; 4] = [Self::Yes, Self::AsStated, Self::NotEvidenced, Self::No];

    /// All ratings of a single question, in the order of display.
    pub const OF_QUESTIONS: [Self; 5] = [
        Self::Yes,
        Self::AsStated,
        Self::NotEvidenced,
        Self::No,
        Self::NotRequired,
    ];

    /// Returns the answer, which is "not evidenced" for "as stated afterwards" and "not required".
    pub fn answer(self) -> Answer {
        match self {
            Self::Yes => Answer::Yes,
            Self::NotRequired | Self::AsStated | Self::NotEvidenced => Answer::NotEvidenced,
            Self::No => Answer::No,
        }
    }

    /// Returns whether only statements would give a "yes".
    pub fn is_as_stated(self) -> bool {
        self == Self::AsStated
    }

    /// Returns the name in URLs and style sheets.
    pub fn name(self) -> &'static str {
        match self {
            Self::NotRequired => "not_required",
            Self::AsStated => "as_stated",
            other => other.answer().name(),
        }
    }
}

impl From<Answer> for Rating {
    fn from(answer: Answer) -> Self {
        match answer {
            Answer::Yes => Self::Yes,
            Answer::NotEvidenced => Self::NotEvidenced,
            Answer::No => Self::No,
        }
    }
}

impl Finding {
    pub(super) fn new(
        question: Question,
        answer: Answer,
        record: Record<'_>,
        cites: &[Seq],
        reason: String,
    ) -> Self {
        Self {
            question,
            answer,
            entry: record.entry.seq,
            cites: cites.to_vec(),
            reason,
            deadline: None,
            as_stated: false,
            is_required: true,
            cause: None,
            need: None,
        }
    }

    /// The reason says so too, for readers that know only the three answers.
    pub(super) fn set_as_stated(&mut self) {
        self.answer = Answer::NotEvidenced;
        self.as_stated = true;
        self.reason.insert_str(0, "as stated afterwards: ");
    }

    pub(super) fn set_not_required(&mut self) {
        self.is_required = false;
        self.reason.insert_str(0, "not required: ");
    }

    /// Returns whether nothing is wrong or missing: the answer is "yes", or nothing was required.
    pub fn is_satisfied(&self) -> bool {
        self.rating() <= Rating::Yes
    }

    /// Returns whether only statements would give a "yes". The answer is then "not evidenced".
    pub fn is_as_stated(&self) -> bool {
        self.as_stated
    }

    /// Returns whether a bound required a review, its deadline has passed, and there is still none.
    /// A review that came late is a violation too, but is no longer overdue.
    #[cfg(test)]
    pub(crate) fn is_review_overdue(&self) -> bool {
        self.question == Question::WithinBounds
            && self.answer == Answer::No
            && self.lacks_required_record()
    }

    /// Returns whether it objects to an outcome that agrees only with a trial.
    pub fn is_about_trial(&self) -> bool {
        self.cause == Some(Cause::MatchedTrial)
    }

    /// Returns what a person must do to end it, if it is about an act or a review.
    pub fn need(&self) -> Option<&Need> {
        if self.as_stated {
            return None;
        }
        self.need.as_ref()
    }

    /// If it objects to an act, returns the review that the act went against, or may have. In a case
    /// without reviews, that is the decision.
    pub fn unheeded_review(&self) -> Option<Seq> {
        if self.cause != Some(Cause::Act) || self.is_satisfied() {
            return None;
        }
        self.cites.first().copied()
    }

    pub(crate) fn lacks_required_record(&self) -> bool {
        self.cause == Some(Cause::AbsentRecord)
    }

    /// Returns the answer for people.
    pub fn rating(&self) -> Rating {
        if self.as_stated {
            Rating::AsStated
        } else if self.is_required {
            self.answer.into()
        } else {
            Rating::NotRequired
        }
    }

    /// Returns the finding as every program prints it in JSON.
    pub fn to_json(&self) -> Value {
        json!({
            "question": self.question.name(),
            "answer": self.answer.name(),
            "as_stated": self.as_stated,
            "entry": self.entry.0,
            "cites": self.cites.iter().map(|seq| seq.0).collect::<Vec<_>>(),
            "reason": self.reason,
        })
    }
}

impl Judgement {
    /// Returns the worst answer to a question.
    pub fn answer(&self, question: Question) -> Answer {
        self.rating_of(question).answer()
    }

    /// Returns the worst answer to the binding questions.
    pub fn governed(&self) -> Answer {
        self.rating().answer()
    }

    /// Like [`Judgement::answer`], for people.
    pub fn rating_of(&self, question: Question) -> Rating {
        self.findings
            .iter()
            .filter(|finding| finding.question == question)
            .map(Finding::rating)
            .max()
            .unwrap_or(Rating::NotEvidenced)
    }

    /// Like [`Judgement::governed`], for people.
    pub fn rating(&self) -> Rating {
        Question::ALL
            .into_iter()
            .filter(|question| question.is_binding())
            .map(|question| self.rating_of(question))
            .max()
            .unwrap_or(Rating::NotEvidenced)
    }

    /// Returns whether the case is governed only as stated afterwards. [`Judgement::governed`] is
    /// then "not evidenced".
    pub fn is_as_stated(&self) -> bool {
        self.rating().is_as_stated()
    }

    /// Returns whether all decisions and calls of the case are from `shadow` or `staging`. Count
    /// such a verdict apart from those on real use.
    pub fn is_trial(&self) -> bool {
        self.is_trial
    }

    /// Returns whether a finding has a [`Need`].
    pub fn needs_a_person(&self) -> bool {
        self.findings.iter().any(|finding| finding.need().is_some())
    }

    /// Returns the judgement as every program prints it in JSON.
    pub fn to_json(&self) -> Value {
        let findings: Vec<_> = self.findings.iter().map(Finding::to_json).collect();
        let mut json = json!({
            "governed": self.governed().name(),
            "as_stated": self.is_as_stated(),
            "findings": findings,
        });
        if self.is_trial
            && let Some(members) = json.as_object_mut()
        {
            members.insert("trial".to_owned(), true.into());
        }
        json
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

impl fmt::Display for Rating {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotRequired => f.pad("Not required"),
            Self::AsStated => f.pad("As stated afterwards"),
            other => other.answer().fmt(f),
        }
    }
}

/// Prints the reason and the entries, without the question and the answer.
impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "entry {}: {}", self.entry, escaped(&self.reason))?;
        let cites: Vec<_> = self.cites.iter().map(ToString::to_string).collect();
        match cites.as_slice() {
            [] => Ok(()),
            [only] => write!(f, " (entry {only})"),
            several => write!(f, " (entries {})", several.join(", ")),
        }
    }
}

impl fmt::Display for Judgement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Governed? {}.", self.rating())?;
        if self.findings.is_empty() && self.has_trials {
            return writeln!(
                f,
                "  Its decisions and calls are from shadow or staging, and no mandate applies to them."
            );
        }
        if self.is_trial {
            writeln!(
                f,
                "  This is a trial in shadow or staging, which is counted apart."
            )?;
        }
        if self.findings.is_empty() {
            return writeln!(f, "  No decision or answered model call is recorded.");
        }

        self.findings.iter().try_for_each(|finding| {
            let answer = match finding.rating() {
                // The reason has the full name.
                Rating::AsStated => "As stated".to_owned(),
                other => other.to_string(),
            };
            writeln!(f, "  {:17} {answer:14} {finding}", finding.question)
        })
    }
}
