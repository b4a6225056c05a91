//! The page that lists the findings behind the verdict "Governed?".

use askama::Template;
use axum::extract::{Query, State};
use candor_records::mandate::{Answer, Finding, Question};
use serde::Deserialize;

use super::error::{PageResult, render};
use super::queries::View;
use super::session::User;
use super::{Console, Shared};
use crate::governance::{Judge, Summaries};
use crate::reports::table::Table;

/// The number of cases whose findings are listed.
const CASES_MAX: usize = 100;

#[derive(Template)]
#[template(path = "findings.html")]
struct Page {
    /// Each question, with the number of cases for each answer.
    counts: Vec<(Question, [(Answer, u64); 3])>,
    findings: Table,
    /// The number of cases with the selected answer, if not all are listed.
    cut_from: Option<u64>,
    has_approvers: bool,
    as_of: String,
}

#[derive(Deserialize)]
pub(super) struct Params {
    #[serde(default)]
    question: String,
    #[serde(default)]
    answer: String,
}

pub(super) async fn page(
    State(console): Shared,
    _: User,
    Query(params): Query<Params>,
) -> PageResult {
    let question = Question::ALL
        .into_iter()
        .find(|one| one.name() == params.question);
    let answer = Answer::ALL
        .into_iter()
        .find(|one| one.name() == params.answer);
    let answer = answer.unwrap_or(Answer::No);
    let select = |all: &Summaries| (all.tally.clone(), all.newest(question, answer, CASES_MAX));
    let (view, judge, (tally, cases)) = console.judged(select).await?;
    let accept = |finding: &Finding| {
        let is_asked =
            question.map_or(finding.question.is_binding(), |one| one == finding.question);
        is_asked && finding.answer == answer
    };
    let findings = judge.findings(&view.tables, (&cases, Vec::new()), accept);
    let title = match question {
        Some(question) => format!("{question} {answer}"),
        None => format!("Governed? {answer}"),
    };
    let counts = |question| Answer::ALL.map(|one| (one, tally.count(Some(question), one)));
    let total = tally.count(question, answer);
    render(&Page {
        counts: Question::ALL.map(|one| (one, counts(one))).into(),
        findings: Table::of(&title, &[findings.await?])?,
        cut_from: (total > CASES_MAX.try_into()?).then_some(total),
        has_approvers: !judge.approvers.is_empty(),
        as_of: view.snapshot.as_of(),
    })
}

impl Console {
    /// Returns a view, and what `select` takes from the judgements of exactly that view.
    pub(super) async fn judged<T>(
        &self,
        select: impl FnOnce(&Summaries) -> T,
    ) -> anyhow::Result<(View, Judge, T)> {
        // Taking the view under the lock keeps it from being older than the summaries.
        let mut summaries = self.summaries.lock().await;
        let view = self.view().await?;
        let judge = Judge::load(&view.tables, &view.snapshot, &self.folder).await?;
        summaries
            .update(&judge, &view.tables, &view.snapshot)
            .await?;
        Ok((view, judge, select(&summaries)))
    }
}
