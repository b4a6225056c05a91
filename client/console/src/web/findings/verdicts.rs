//! The answers behind the verdict "Governed?", and the cases with each.

use askama::Template;
use candor_records::judge::mandate::{Finding, Question, Rating};
use tokio::task::block_in_place;

use crate::governance::{GOVERNED, Judge, Tally, Verdicts};
use crate::replica::Snapshot;
use crate::replica::expired_cases::ExpiredCases;
use crate::replica::outline::Span;
use crate::reports::table::Table;
use crate::sql::window::Source;
use crate::web::Console;
use crate::web::page::error::{PageResult, render};
use crate::web::page::frame::{Frame, url};
use crate::web::page::listing::{Listing, ROWS_FULL_PAGE};
use crate::web::page::unit::format_thousands;
use crate::web::page::view::View;

/// The number of cases whose findings are listed.
const CASES_MAX: usize = 1_000;

#[derive(Template)]
#[template(path = "findings/answer.html")]
struct VerdictsPage {
    counts: VerdictCounts,
    findings: Table,
    /// The numbers of listed and of matching cases, if not all are listed.
    truncation: Option<(String, String)>,
    as_of: String,
}

/// The number of cases in the time range with each answer to each question.
#[derive(Template)]
#[template(path = "findings/counts.html")]
pub(in crate::web) struct VerdictCounts {
    questions: Vec<QuestionCounts>,
    /// The number of violations that the time range leaves out, if any.
    hidden: Option<String>,
    /// What the counts lack, if cases of the time range have expired.
    expired: Option<String>,
    has_approvers: bool,
}

/// The number of cases with each answer to a question.
struct QuestionCounts {
    question: Question,
    counts: [Count; Rating::OF_QUESTIONS.len()],
}

struct Count {
    answer: Rating,
    cases: String,
    is_zero: bool,
    /// The class of its badge.
    class: &'static str,
    url: String,
}

impl QuestionCounts {
    fn from_tally(tally: &Tally) -> Vec<Self> {
        let count = |question: Question, answer: Rating| {
            let cases = tally.count(Some(question), answer);
            let params = [("question", question.name()), ("answer", answer.name())];
            Count {
                answer,
                cases: format_thousands(&cases.to_string()),
                is_zero: cases == 0,
                class: match answer {
                    Rating::Yes => "ok",
                    Rating::NotRequired => "neutral",
                    Rating::No if question.is_binding() => "bad",
                    _ => "warn",
                },
                url: url("/findings", &params),
            }
        };

        let answers = Question::ALL.map(|question| Self {
            question,
            counts: Rating::OF_QUESTIONS.map(|answer| count(question, answer)),
        });
        answers.into()
    }
}

impl VerdictCounts {
    pub(in crate::web) async fn load(console: &Console) -> anyhow::Result<Self> {
        let (view, judge, (tally, hidden)) = console.query_verdicts(tally_in_range).await?;
        Ok(Self::new(&tally, hidden, &judge, &view.snapshot))
    }

    fn new(tally: &Tally, hidden: u64, judge: &Judge, snapshot: &Snapshot) -> Self {
        let range = &Frame::current().range;
        let expired = ExpiredCases::of(snapshot).within(range.since, range.until);
        Self {
            questions: QuestionCounts::from_tally(tally),
            hidden: (hidden > 0).then(|| format_thousands(&hidden.to_string())),
            expired: expired.sums().note(),
            has_approvers: judge.has_approvers(),
        }
    }
}

/// Returns the page's time range, or `None` for all time.
pub(in crate::web) fn selected_period() -> Option<Span> {
    let range = &Frame::current().range;
    if range.key.is_empty() {
        return None;
    }

    Some(Span {
        first: range.since.map_or(0, |since| since.0),
        last: range.until.map_or(u64::MAX, |until| until.0),
    })
}

/// Counts the cases in the time range, and the violations outside it.
fn tally_in_range(verdicts: &Verdicts<'_>) -> anyhow::Result<(Tally, u64)> {
    let tally = verdicts.tally(selected_period())?;
    let hidden =
        verdicts.tally(None)?.count(GOVERNED, Rating::No) - tally.count(GOVERNED, Rating::No);
    Ok((tally, hidden))
}

/// Lists the cases with the answer that the URL names.
pub(in crate::web) async fn page(console: &Console) -> PageResult {
    let frame = Frame::current();
    let question = Question::ALL
        .into_iter()
        .find(|question| question.name() == frame.param("question"));
    let answer = Rating::OF_QUESTIONS
        .into_iter()
        .find(|rating| rating.name() == frame.param("answer"))
        .unwrap_or(Rating::No);

    let select = |verdicts: &Verdicts<'_>| {
        Ok((
            tally_in_range(verdicts)?,
            verdicts.newest(selected_period(), question, answer, CASES_MAX)?,
        ))
    };
    let (view, judge, ((tally, hidden), cases)) = console.query_verdicts(select).await?;

    let accept = |finding: &Finding| {
        let is_selected = match question {
            Some(question) => question == finding.question,
            None => finding.question.is_binding(),
        };
        is_selected && finding.rating() == answer
    };
    let findings = judge.findings(&view.tables, (&cases, Vec::new()), accept);

    let title = match question {
        Some(question) => format!("{question} {answer}"),
        None => format!("Governed? {answer}"),
    };
    let findings = view.list(Listing {
        id: "rows",
        title: &title,
        source: Source::Rows(findings.await?),
        rows: ROWS_FULL_PAGE,
        empty: "No case in this time range has this answer. Select a count above to see others.",
    });
    let mut findings = findings.await?;
    soften_non_binding_badges(&mut findings, question);

    let total = tally.count(question, answer);
    let truncation = (total > CASES_MAX.try_into()?).then(|| {
        (
            format_thousands(&CASES_MAX.to_string()),
            format_thousands(&total.to_string()),
        )
    });
    render(&VerdictsPage {
        counts: VerdictCounts::new(&tally, hidden, &judge, &view.snapshot),
        findings,
        truncation,
        as_of: view.snapshot.as_of(),
    })
}

/// Keeps the badge of a violation for the questions whose "no" is one.
fn soften_non_binding_badges(findings: &mut Table, question: Option<Question>) {
    if question.is_some_and(|question| !question.is_binding()) {
        let cells = findings.rows.iter_mut().flatten();
        for cell in cells.filter(|cell| cell.badge == Some("bad")) {
            cell.badge = Some("warn");
        }
    }
}

impl Console {
    /// Returns a view, and what `select` takes from the judgements of exactly that view.
    pub(in crate::web) async fn query_verdicts<T>(
        &self,
        select: impl FnOnce(&Verdicts<'_>) -> anyhow::Result<T>,
    ) -> anyhow::Result<(View, Judge, T)> {
        // Taking the view under the lock keeps it from being older than the summaries.
        let mut summaries = self.engine.summaries.lock().await;
        let view = self.view().await?;
        let mut judge = Judge::load(&view.snapshot, &self.folder)?;
        judge.strays = self.monitor.strays();
        let verdicts = summaries.update(&judge, &view.snapshot).await?;
        let selected = block_in_place(|| select(&verdicts))?;
        Ok((view, judge, selected))
    }
}
