//! Findings as the pages show them: in lists, on their case, and at the top of the overview.

use askama::Template;
use candor_ledger::escape::escaped;
use candor_ledger::time::Micros;
use candor_records::findings::Kind;

use super::Console;
use super::frame::url;
use super::unit::grouped;
use crate::findings::{Standing, State};
use crate::monitoring::saved::Saved;
use crate::replica::format_time;

/// The number of findings that the overview lists.
const OVERVIEW_MAX: usize = 5;

/// One finding. All its texts are safe to display.
pub(super) struct Item {
    pub(super) id: String,
    pub(super) url: String,
    pub(super) kind: Kind,
    pub(super) state: State,
    /// The class of its badge.
    pub(super) class: &'static str,
    pub(super) summary: String,
    pub(super) details: Vec<String>,
    /// The name of its case, and the URL.
    pub(super) case: Option<(String, String)>,
    pub(super) model: Option<String>,
    pub(super) owner: Option<String>,
    pub(super) found: String,
    /// How it was closed.
    pub(super) closing: Option<String>,
    pub(super) basis: String,
}

/// The findings on one case.
#[derive(Default, Template)]
#[template(path = "findings/case.html")]
pub(super) struct CaseFindings {
    items: Vec<Item>,
}

/// What keeps findings from being raised or delivered.
#[derive(Default, Template)]
#[template(path = "findings/problems.html")]
pub(super) struct Problems {
    texts: Vec<String>,
}

/// The top of the overview.
#[derive(Default, Template)]
#[template(path = "findings/attention.html")]
pub(super) struct Attention {
    open: usize,
    /// Each kind with open findings, their number, the class of its badge, and its URL.
    kinds: Vec<(Kind, String, &'static str, String)>,
    items: Vec<Item>,
    problems: Problems,
    has_webhook: bool,
    has_analysis: bool,
}

pub(super) fn shown(text: &str) -> String {
    escaped(text).to_string()
}

/// Returns the class of the badge of an open finding.
pub(super) fn class_of(kind: Kind) -> &'static str {
    match kind {
        Kind::ReviewDue | Kind::Drift => "warn",
        _ => "bad",
    }
}

/// Sorts the most urgent kinds first, and the newest first within each.
pub(super) fn sort(findings: &mut [Standing<'_>]) {
    findings.sort_by_key(|one| {
        let facts = &one.finding.facts;
        let age = (
            facts.month.as_deref(),
            facts.entry.as_ref().map(|(seq, _)| *seq),
        );
        (
            !one.is_open(),
            facts.kind,
            std::cmp::Reverse((age, one.finding.announced())),
        )
    });
}

impl Item {
    pub(super) fn of(one: Standing<'_>) -> Self {
        let facts = &one.finding.facts;
        let state = one.state();
        let closing = one
            .life
            .closed_by
            .map(|step| format!("{step}, at {}.", format_time(step.time)));
        Self {
            id: facts.id.clone(),
            url: url("/finding", &[("id", &facts.id)]),
            kind: facts.kind,
            state,
            class: if state == State::Open {
                class_of(facts.kind)
            } else {
                "neutral"
            },
            summary: shown(&facts.summary).replace('`', ""),
            details: facts
                .details
                .iter()
                .map(|text| shown(text).replace('`', "\""))
                .collect(),
            case: facts
                .case
                .as_ref()
                .map(|id| (shown(id), url("/case", &[("id", id)]))),
            model: facts.model_version().as_deref().map(shown),
            owner: one.life.owner.map(shown),
            found: format_time(Micros(one.finding.found)),
            closing,
            basis: facts.basis.clone(),
        }
    }
}

impl Console {
    pub(super) async fn findings_of_case(&self, case: &str) -> CaseFindings {
        self.update_findings_briefly().await;
        let board = self.monitor.board();
        let own = [Kind::Violation, Kind::ReviewDue].map(|kind| board.of_case(kind, case));
        CaseFindings {
            items: own.into_iter().flatten().map(Item::of).collect(),
        }
    }

    pub(super) fn problems(&self) -> Problems {
        let tasks = self.monitor.problems().into_iter();
        let tasks = tasks
            .map(|(task, error)| format!("Findings or alerts may be missing ({task}): {error}."));
        let webhooks = self
            .monitor
            .webhooks()
            .into_iter()
            .filter_map(|(name, progress)| {
                let error = progress.error?;
                let pending = progress.pending;
                Some(format!(
                    "The webhook {name} is failing: {error}. Findings that wait for it: {pending}."
                ))
            });
        Problems {
            texts: tasks.chain(webhooks).map(|text| shown(&text)).collect(),
        }
    }

    pub(super) async fn attention(&self) -> Attention {
        self.update_findings().await;
        let problems = self.problems();
        let has_webhook = !self.monitor.webhooks().is_empty();
        let has_analysis = Saved::read_all(&self.folder).is_ok_and(|all| !all.is_empty());
        let board = self.monitor.board();
        let mut open: Vec<_> = board.all().filter(Standing::is_open).collect();
        sort(&mut open);
        let by_kind =
            || open.chunk_by(|one, other| one.finding.facts.kind == other.finding.facts.kind);
        let kinds = by_kind().filter_map(|own| {
            let kind = own.first()?.finding.facts.kind;
            let count = grouped(&own.len().to_string());
            Some((
                kind,
                count,
                class_of(kind),
                url("/findings", &[("kind", kind.name())]),
            ))
        });

        // The newest of each kind come first, so that violations do not crowd out drift.
        let mut ranked: Vec<_> = by_kind()
            .flat_map(|own| own.iter().enumerate().take(OVERVIEW_MAX))
            .collect();
        ranked.sort_by_key(|(rank, _)| *rank);
        ranked.truncate(OVERVIEW_MAX.max(by_kind().count()));
        ranked.sort_by_key(|(_, one)| one.finding.facts.kind);
        Attention {
            open: open.len(),
            kinds: kinds.collect(),
            items: ranked.into_iter().map(|(_, one)| Item::of(*one)).collect(),
            problems,
            has_webhook,
            has_analysis,
        }
    }
}
