//! Findings as the pages show them: in lists, on their case, and in the inbox.

use askama::Template;
use candor_ledger::escape::escaped;
use candor_ledger::ids::Seq;
use candor_ledger::rules::roles::NOW;
use candor_ledger::time::Micros;
use candor_records::judge::findings::Kind;
use candor_records::record::names;

use crate::findings::{Disposition, Facts, FindingStatus, FindingStore};
use crate::monitoring::saved::SavedAnalysis;
use crate::web::access::session::User;
use crate::web::access::submission::HiddenFields;
use crate::web::page::frame::{Frame, url};
use crate::web::page::unit::{format_thousands, format_time, with_plain_times};
use crate::web::{Action, Console};

/// The number of findings that the inbox lists.
const OVERVIEW_MAX: usize = 5;

/// The same for those that were assigned to the user.
const OWN_MAX: usize = 20;

/// One finding. All its texts are safe to display.
pub(in crate::web) struct FindingItem {
    pub(in crate::web) id: String,
    pub(in crate::web) url: String,
    pub(in crate::web) kind: Kind,
    pub(in crate::web) state: Disposition,
    /// The class of its badge.
    pub(in crate::web) class: &'static str,
    pub(in crate::web) summary: String,
    pub(in crate::web) details: Vec<String>,
    /// The name of its case, and the URL.
    pub(in crate::web) case: Option<(String, String)>,
    pub(in crate::web) model: Option<String>,
    pub(in crate::web) owner: Option<String>,
    pub(in crate::web) found: String,
    /// How it was closed.
    pub(in crate::web) closing: Option<String>,
    pub(in crate::web) basis: String,
    /// The entry of its latest step.
    pub(in crate::web) last_step: Seq,
    /// Whether it is open, and the user's step would close it.
    pub(in crate::web) may_close: bool,
    /// The chat, while strays outside it wait to be filed or dismissed.
    pub(in crate::web) stray_chat: Option<String>,
}

/// The findings on one case.
#[derive(Template)]
#[template(path = "findings/case.html")]
pub(in crate::web) struct CaseFindings {
    items: Vec<FindingItem>,
    guard: HiddenFields,
    /// Whether the user's own review of the case would count, as the copy of a stray is one.
    may_file: bool,
}

/// What keeps findings from being raised or delivered.
#[derive(Default, Template)]
#[template(path = "findings/problems.html")]
pub(in crate::web) struct Problems {
    texts: Vec<String>,
}

/// Asks a tenant that has approved no model to write its first approval.
#[derive(Template)]
#[template(path = "findings/invitation.html")]
pub(in crate::web) struct Invitation {
    /// The most used model version, and the URL of its page.
    model: String,
    url: String,
}

/// The open findings, with those that the user can deal with.
#[derive(Default, Template)]
#[template(path = "findings/attention.html")]
pub(in crate::web) struct Attention {
    invitation: Option<Invitation>,
    open: usize,
    /// Each kind with open findings, their number, the class of its badge, and its URL.
    kinds: Vec<(Kind, String, &'static str, String)>,
    items: Vec<FindingItem>,
    problems: Problems,
    has_webhook: bool,
    has_analysis: bool,
}

pub(in crate::web) fn escape_text(text: &str) -> String {
    escaped(text).to_string()
}

/// Returns the class of the badge of an open finding.
pub(in crate::web) fn badge_class(kind: Kind) -> &'static str {
    match kind {
        Kind::ReviewDue | Kind::Drift | Kind::TrialUsed => "warn",
        _ => "bad",
    }
}

/// Sorts the most urgent kinds first, and the newest first within each.
pub(in crate::web) fn sort(findings: &mut [FindingStatus<'_>]) {
    findings.sort_by_key(|status| {
        let facts = &status.finding.facts;
        let age = (
            facts.month.as_deref(),
            facts.entry.as_ref().map(|(seq, _)| *seq),
        );
        (
            !status.is_open(),
            facts.kind,
            std::cmp::Reverse((age, status.finding.announced())),
        )
    });
}

impl Invitation {
    pub(in crate::web) fn new(store: &FindingStore) -> Option<Self> {
        let waiting = store.all().filter(|status| status.awaits_first_approval);
        let facts = waiting
            .filter(|status| status.finding.cleared.is_none())
            .map(|status| &status.finding.facts)
            .max_by_key(|facts| facts.shared.as_ref().map(|cases| cases.count))?;
        Some(Self {
            model: escape_text(&facts.model_version()?),
            url: model_url(facts),
        })
    }
}

/// Returns the URL of a finding's model version, or of all models if it names no version.
pub(in crate::web) fn model_url(facts: &Facts) -> String {
    match (&facts.model, &facts.version) {
        (Some(name), Some(version)) => {
            let name = names::display(name);
            let version = names::display(version);
            url("/model", &[("name", &name), ("version", &version)])
        }
        _ => "/models".to_owned(),
    }
}

impl FindingItem {
    pub(in crate::web) fn new(status: FindingStatus<'_>, store: &FindingStore) -> Self {
        let frame = Frame::current();
        let facts = &status.finding.facts;
        let state = status.state();
        let closing = status
            .lifecycle
            .closed_by
            .map(|step| format!("{step}, at {}.", format_time(step.time)));

        Self {
            id: facts.id.clone(),
            url: url("/finding", &[("id", &facts.id)]),
            kind: facts.kind,
            state,
            class: match state {
                Disposition::Open if status.awaits_first_approval => "warn",
                Disposition::Open => badge_class(facts.kind),
                _ => "neutral",
            },
            // Messages keep the wording that receivers know.
            summary: escape_text(&with_plain_times(&facts.summary))
                .replace("an actor without", "somebody without")
                .replace('`', ""),
            details: facts
                .details
                .iter()
                .map(|text| escape_text(&with_plain_times(text)).replace('`', "\""))
                .collect(),
            case: facts
                .case
                .as_ref()
                .map(|id| (escape_text(id), url("/case", &[("id", id)]))),
            model: facts.model_version().as_deref().map(escape_text),
            owner: status.lifecycle.owner.map(|owner| frame.person(owner)),
            last_step: status.steps.last().map(|step| step.seq).unwrap_or_default(),
            may_close: closing.is_none()
                && frame.may(Action::Resolve)
                && store.may_close(frame.actor(), NOW, facts),
            found: format_time(Micros(status.finding.found)),
            closing,
            basis: facts.basis.clone(),
            stray_chat: if facts.is_on_chat_strays() && status.is_open() {
                facts.case.clone()
            } else {
                None
            },
        }
    }
}

impl Console {
    pub(in crate::web) async fn case_findings(
        &self,
        user: &User,
        case: &str,
        may_file: bool,
    ) -> CaseFindings {
        self.update_findings_briefly().await;
        let store = self.monitor.store();
        let findings = [Kind::Violation, Kind::Gap, Kind::TrialUsed, Kind::ReviewDue]
            .map(|kind| store.find_by_case(kind, case));
        CaseFindings {
            guard: HiddenFields::new(user),
            may_file,
            items: [store.find_shared(case)]
                .into_iter()
                .chain(findings)
                .flatten()
                .map(|status| FindingItem::new(status, &store))
                .collect(),
        }
    }

    pub(in crate::web) fn problems(&self) -> Problems {
        let tasks =
            self.monitor.problems().into_iter().map(|(task, error)| {
                format!("Findings or alerts may be missing ({task}): {error}.")
            });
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
            texts: tasks
                .chain(webhooks)
                .map(|text| escape_text(&text))
                .collect(),
        }
    }

    pub(in crate::web) async fn attention(&self) -> Attention {
        self.update_findings().await;
        let problems = self.problems();
        let has_webhook =
            !self.monitor.webhooks().is_empty() || !self.monitor.unusable_webhooks().is_empty();
        let settings = self.replica.settings().unwrap_or_default();
        let has_analysis = SavedAnalysis::in_force(&settings, &self.folder)
            .is_ok_and(|analyses| !analyses.is_empty());

        let store = self.monitor.store();
        let mut open: Vec<_> = store.all().filter(FindingStatus::is_open).collect();
        open.retain(|status| !status.awaits_first_approval);
        sort(&mut open);
        let by_kind =
            || open.chunk_by(|left, right| left.finding.facts.kind == right.finding.facts.kind);
        let kinds = by_kind().filter_map(|findings| {
            let kind = findings.first()?.finding.facts.kind;
            let count = format_thousands(&findings.len().to_string());
            Some((
                kind,
                count,
                badge_class(kind),
                url("/findings", &[("kind", kind.name())]),
            ))
        });

        let frame = Frame::current();
        let is_for_user = |status: &&FindingStatus<'_>| {
            let facts = &status.finding.facts;
            match status.lifecycle.owner {
                Some(owner) => owner == frame.actor(),
                None if facts.is_on_chat_strays() && frame.may(Action::Review) => true,
                None => frame.may(Action::Resolve) && store.may_close(frame.actor(), NOW, facts),
            }
        };

        // The newest of each kind come first, so that violations do not crowd out drift.
        let mut ranked: Vec<_> = by_kind()
            .flat_map(|findings| {
                findings
                    .iter()
                    .filter(is_for_user)
                    .enumerate()
                    .take(OVERVIEW_MAX)
            })
            .collect();
        ranked.sort_by_key(|(rank, _)| *rank);
        ranked.truncate(OVERVIEW_MAX.max(by_kind().count()));

        // Nobody else's inbox has the user's own.
        let is_own = |status: &FindingStatus<'_>| status.lifecycle.owner == Some(frame.actor());
        ranked.retain(|(_, status)| !is_own(status));
        let own = open.iter().filter(|status| is_own(status));
        ranked.splice(0..0, own.take(OWN_MAX).enumerate());
        ranked.sort_by_key(|(_, status)| status.finding.facts.kind);

        Attention {
            invitation: Invitation::new(&store),
            open: open.len(),
            kinds: kinds.collect(),
            items: ranked
                .into_iter()
                .map(|(_, status)| FindingItem::new(*status, &store))
                .collect(),
            problems,
            has_webhook,
            has_analysis,
        }
    }
}
