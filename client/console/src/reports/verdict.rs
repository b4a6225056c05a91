//! Summary verdicts on the records, with their reasons.

use askama::Template;
use candor_records::mandate::{Answer, Finding, Judgement, Question};

use crate::governance::Tally;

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

/// The answers about one case, each with its findings.
#[derive(Template)]
#[template(path = "judgement.html")]
pub(crate) struct CaseVerdict {
    governed: Answer,
    questions: Vec<(Question, Answer, Vec<Finding>)>,
}

impl CaseVerdict {
    /// Returns `None` if the case has nothing to judge.
    pub(crate) fn of(judgement: &Judgement) -> Option<Self> {
        let answer = |question| {
            let own = judgement
                .findings
                .iter()
                .filter(|one| one.question == question);
            (question, judgement.answer(question), own.cloned().collect())
        };
        (!judgement.findings.is_empty()).then(|| Self {
            governed: judgement.governed(),
            questions: Question::ALL.map(answer).into(),
        })
    }
}

/// Summarizes the judgements of many cases. It is "yes" only if it is for every case.
pub(crate) fn governed(tally: &Tally) -> Verdict {
    let counts = |question| Answer::ALL.map(|answer| (answer, tally.count(question, answer)));
    let worst = |question| counts(question).into_iter().rfind(|(_, count)| *count > 0);
    let Some((answer, _)) = worst(None) else {
        let mut verdict = Verdict::new("Governed?", None, "Not evidenced.");
        verdict.add_reason("No decisions or model calls are recorded.".to_owned(), None);
        return verdict;
    };
    let passed = (answer != Answer::NotEvidenced).then_some(answer == Answer::Yes);
    let mut verdict = Verdict::new("Governed?", passed, &format!("{answer}."));
    let cases: u64 = counts(None).iter().map(|(_, count)| count).sum();
    verdict.add_reason(
        format!("Cases with a decision or model call: {cases}."),
        None,
    );
    for question in Question::ALL {
        let present = counts(Some(question)).into_iter().rev();
        let present = present.filter(|(_, count)| *count > 0);
        let parts: Vec<_> = present
            .map(|(one, count)| format!("{one}: {count}."))
            .collect();
        let open = worst(Some(question)).filter(|(answer, _)| *answer != Answer::Yes);
        let link = open.map(|(answer, _)| {
            format!(
                "/findings?question={}&answer={}",
                question.name(),
                answer.name()
            )
        });
        verdict.add_reason(format!("{question} {}", parts.join(" ")), link);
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
