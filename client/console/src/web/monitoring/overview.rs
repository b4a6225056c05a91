//! The overview page: what needs attention, the state of the audit trail, and key figures.

use askama::Template;
use axum::extract::State;
use candor_ledger::escape::escaped;
use candor_records::findings::Kind;
use candor_records::mandate::Rating;
use tokio::task::block_in_place;

use super::figures::Figures;
use super::panels::Tile;
use crate::findings::Disposition;
use crate::governance::{GOVERNED, Verdicts};
use crate::numbering::Numbering;
use crate::replica::expired_cases::ExpiredCases;
use crate::replica::{CheckResult, Snapshot};
use crate::reports::verdict::{Verdict, governed};
use crate::web::access::session::User;
use crate::web::findings::attention::Attention;
use crate::web::findings::governed::{GovernedBar, lacks_only_approvals};
use crate::web::findings::verdicts::selected_period;
use crate::web::page::chart::Chart;
use crate::web::page::error::{PageResult, render};
use crate::web::page::frame::Frame;
use crate::web::page::range::Range;
use crate::web::page::unit::{format_thousands, format_time, pluralize, with_plain_times};
use crate::web::page::view::View;
use crate::web::{Console, Shared};

/// The range on which the page opens, if that has any case.
const RECENT: &str = "90d";

const EXPIRY_URL: &str = "/retention#expiry";

#[derive(Default, Template)]
#[template(path = "overview.html")]
struct OverviewPage {
    attention: Attention,
    verdicts: Vec<Verdict>,
    /// The cases behind the last verdict.
    bar: Option<GovernedBar>,
    /// Whether nothing has been recorded yet.
    is_new: bool,
    has_approval: bool,
    /// The cases that have expired, such as `2 cases`, if any have.
    expired: Option<String>,
    tiles: Vec<Tile>,
    charts: Vec<Chart>,
    as_of: String,
}

pub(in crate::web) async fn overview(State(console): Shared, _: User) -> PageResult {
    let attention = console.attention().await;
    let mut unaltered = unaltered(&console);
    if let Err(error) = console.replica.snapshot() {
        // A corrupt segment yields no statistics, so show only the error.
        unaltered.passed = Some(false);
        "No.".clone_into(&mut unaltered.answer);
        unaltered.add_reason(format!("{error:#}."), None);
        return render(&OverviewPage {
            attention,
            verdicts: vec![unaltered],
            ..OverviewPage::default()
        });
    }

    let mut frame = Frame::current();
    if !frame.has_chosen_range() {
        let recent = Range::parse(RECENT, &frame.zone)?;
        let period = Some(recent.period());
        let (_, _, tally) = console
            .query_verdicts(|verdicts| verdicts.tally(period))
            .await?;
        if tally.has_cases() {
            frame = frame.with_default_range(recent);
        }
    }
    frame
        .scope(Box::pin(figures_page(&console, attention, unaltered)))
        .await
}

async fn figures_page(console: &Console, attention: Attention, unaltered: Verdict) -> PageResult {
    let frame = Frame::current();
    let select =
        |verdicts: &Verdicts<'_>| Ok((verdicts.tally(selected_period())?, verdicts.tally(None)?));
    let (view, judge, (tally, of_all_time)) = console.query_verdicts(select).await?;
    let figures = Figures::load_with_reviews(&view, &frame.range).await?;

    let awaits_first_approval = !judge.models.has_approval() && lacks_only_approvals(&tally);
    let bar = GovernedBar::new(&tally, awaits_first_approval);
    let mut governed = if awaits_first_approval {
        Verdict::new("Governed?", None, "Not yet.")
    } else if console.rests_on_retraction(&view.snapshot, &judge, &tally)? {
        let mut verdict = Verdict::new("Governed?", None, &format!("{}.", Rating::AsStated));
        let text = "Further cases would not have passed, but their import was retracted.";
        verdict.add_reason(text.to_owned(), Some("/queries/retractions".to_owned()));
        verdict
    } else {
        governed(&tally, view.tables.is_pruned())
    };
    if !awaits_first_approval {
        let hidden = of_all_time.count(GOVERNED, Rating::No) - tally.count(GOVERNED, Rating::No);
        note_violations(&mut governed, console, hidden);
    }
    let expired = note_expired_cases(&mut governed, &view.snapshot);

    render(&OverviewPage {
        attention,
        verdicts: vec![unaltered, completeness(&view)?, governed],
        is_new: !of_all_time.has_cases() && view.snapshot.expiries.removed.is_empty(),
        has_approval: judge.models.has_approval(),
        expired,
        bar,
        tiles: vec![
            figures.decisions_tile(),
            figures.calls_tile(),
            figures.errors_tile(),
            figures.latency_tile(),
            figures.cost_tile(),
            figures.hit_rate_tile(),
        ],
        charts: vec![
            figures.volume_chart(),
            figures.latency_chart(),
            figures.errors_chart(),
            figures.cost_chart(),
            figures.hit_rate_chart(),
            figures.overrides_chart(),
        ],
        as_of: view.snapshot.as_of(),
    })
}

/// Tells open violations from closed ones. `hidden` counts the cases outside the time range.
fn note_violations(governed: &mut Verdict, console: &Console, hidden: u64) {
    let mut open = 0_u64;
    let mut closed = 0_u64;
    for status in console
        .monitor
        .store()
        .all()
        .filter(|status| status.finding.facts.kind == Kind::Violation)
    {
        match status.state() {
            Disposition::Open => open += 1,
            Disposition::Resolved | Disposition::Accepted => closed += 1,
            Disposition::Cleared => {}
        }
    }

    if governed.passed == Some(false) && open == 0 && closed > 0 {
        governed.passed = None;
        "No, but every violation was dealt with.".clone_into(&mut governed.answer);
    }
    if open + closed > 0 {
        let text = format!(
            "Findings on violations, of all time: {open} open, {closed} resolved or accepted."
        );
        governed.add_reason(text, Some("/findings?kind=violation".to_owned()));
    }
    if hidden > 0 {
        let text = format!(
            "Outside this time range, {} broke the rules.",
            pluralize(hidden, "case")
        );
        governed.add_reason(text, Some("/findings?answer=no".to_owned()));
    }
}

/// Keeps expiry from improving the verdict "Governed?". Returns the number of expired cases in words.
fn note_expired_cases(governed: &mut Verdict, snapshot: &Snapshot) -> Option<String> {
    let range = &Frame::current().range;
    let expired = ExpiredCases::of(snapshot)
        .within(range.since, range.until)
        .sums();
    let text = expired.note()?;
    if governed.passed == Some(true) && expired.ungoverned > 0 {
        governed.passed = None;
        "Only for the cases that remain.".clone_into(&mut governed.answer);
    }

    governed.add_reason(text, Some(EXPIRY_URL.to_owned()));
    Some(pluralize(expired.cases, "case"))
}

/// Answers "Unaltered?" from the last check, the last refresh and the nodes' responses.
pub(in crate::web) fn unaltered(console: &Console) -> Verdict {
    let health = console.health();
    let mut verdict = match health.checked {
        None => Verdict::new("Unaltered?", None, "Verification is in progress."),
        Some((time, CheckResult::Valid(_))) => verified_verdict(console, time),
        Some((time, CheckResult::Invalid(error))) => {
            let mut verdict = Verdict::new("Unaltered?", Some(false), "No.");
            verdict.add_reason(
                format!("Last check at {}: {error}.", format_time(time)),
                None,
            );
            verdict
        }
    };

    if let Some(error) = health.refresh_error {
        if verdict.passed == Some(true) {
            verdict.passed = None;
            "Unknown since the last check.".clone_into(&mut verdict.answer);
        }
        verdict.add_reason(
            format!("The console's copy of the ledger cannot be updated: {error}."),
            None,
        );
    }

    for recovery in console.replica.recoveries().iter() {
        verdict.add_reason(with_plain_times(&format!("Note that {recovery}.")), None);
    }

    if let Some(error) = health.upload_error {
        verdict.add_reason(
            format!("The latest segments could not be uploaded to the bucket: {error}."),
            None,
        );
    }

    for penalty in console.replica.client.endpoint_penalties() {
        verdict.passed = Some(false);
        "A node returned a response that failed verification.".clone_into(&mut verdict.answer);
        let endpoint = penalty.endpoint.as_deref().unwrap_or("unknown endpoint");
        let text = format!(
            "The response from {endpoint} was discarded: {}.",
            escaped(&penalty.last)
        );
        verdict.add_reason(text, None);
    }
    verdict
}

/// Says how many entries have passed. A tenant without any has nothing to vouch for.
fn verified_verdict(console: &Console, time: candor_ledger::time::Micros) -> Verdict {
    let tenant = console.replica.client.tenant();
    let (passed, answer, reason) = match console.replica.snapshot() {
        Err(error) => (Some(false), "No.", format!("{error:#}.")),
        Ok(snapshot)
            if !snapshot
                .parts()
                .any(|part| part.outline.may_have("tenant", |name| name == tenant)) =>
        {
            let reason = "Nothing is recorded for this tenant.".to_owned();
            (None, "Nothing to check yet.", reason)
        }
        Ok(snapshot) => {
            let entries = snapshot
                .checkpoint
                .size()
                .0
                .saturating_sub(snapshot.first.0);
            let reason = format!(
                "All {} entries were verified against a signed checkpoint when they \
                 arrived. Last check at {}.",
                format_thousands(&entries.to_string()),
                format_time(time)
            );
            (Some(true), "Yes.", reason)
        }
    };

    let mut verdict = Verdict::new("Unaltered?", passed, answer);
    verdict.add_reason(reason, None);
    verdict
}

/// Answers "Complete?" from the numbers that sources gave their records.
pub(in crate::web) fn completeness(view: &View) -> anyhow::Result<Verdict> {
    let parts = view.snapshot.parts();
    let unnumbered = parts.map(|part| part.outline.unnumbered).sum();
    let sums = block_in_place(|| Numbering::from_snapshot(&view.snapshot))?;
    Ok(completeness_verdict(&sums, unnumbered))
}

/// Is "yes" only if every decision and call has a sequence number, and none is missing.
fn completeness_verdict(sums: &Numbering, unnumbered: u64) -> Verdict {
    let mut verdict = numbering_verdict(sums);
    if sums.expired > 0 {
        if verdict.passed == Some(true) {
            verdict.passed = None;
            "Only apart from the expired cases.".clone_into(&mut verdict.answer);
        }
        let text = format!(
            "Among expired entries, {} cannot be checked.",
            pluralize(sums.expired, "number")
        );
        verdict.add_reason(text, Some(EXPIRY_URL.to_owned()));
    }
    if unnumbered > 0 {
        if verdict.passed == Some(true) {
            verdict.passed = None;
            "Only for numbered records.".clone_into(&mut verdict.answer);
        }
        let text = format!(
            "{} of decisions and calls came without a sequence number, so the ledger cannot show \
             whether any are missing. The gateway and the buffered SDK number theirs.",
            pluralize(unnumbered, "record")
        );
        verdict.add_reason(text, None);
    }
    verdict
}

/// Checks that the sequence numbers of gateways and buffered SDKs have no gaps.
fn numbering_verdict(sums: &Numbering) -> Verdict {
    let Numbering {
        numbered,
        recorded,
        without_outcome,
        other_actors,
        ..
    } = *sums;
    if numbered == 0 {
        let mut verdict = Verdict::new("Complete?", None, "Not evidenced.");
        verdict.add_reason(
            "No gateway or buffered SDK has numbered a record more than ten minutes ago."
                .to_owned(),
            None,
        );
        return verdict;
    }

    let (passed, answer) = match (recorded < numbered || without_outcome > 0, other_actors > 0) {
        (true, _) => (Some(false), "No."),
        (false, true) => (None, "Not evidenced."),
        (false, false) => (Some(true), "Yes, for numbered records."),
    };
    let mut verdict = Verdict::new("Complete?", passed, answer);
    if other_actors > 0 {
        let text = "Several writers used the numbers of one source, so one may have filled a gap.";
        verdict.add_reason(text.to_owned(), None);
    }

    // Round down, so that a missing record never shows as 100 %.
    let basis_points = 10_000 * recorded / numbered;
    let share = format!("{}.{:02}", basis_points / 100, basis_points % 100);
    let [recorded, numbered] =
        [recorded, numbered].map(|count| format_thousands(&count.to_string()));
    let text = format!(
        "{recorded} of the {numbered} records that gateways and buffered SDKs numbered are in the \
         ledger ({share} %); {without_outcome} of them have no known outcome. Calls that bypass \
         both are not counted, and the loss of a source's newest records leaves no gap."
    );
    verdict.add_reason(text, Some("/queries/completeness".to_owned()));
    verdict
}
