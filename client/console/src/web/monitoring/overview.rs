//! The three verdicts on the audit trail, which the inbox shows in one line.

use std::sync::Arc;

use askama::Template;
use candor_ledger::escape::escaped;
use candor_records::judge::findings::Kind;
use candor_records::judge::mandate::Rating;
use tokio::task::block_in_place;

use crate::findings::Disposition;
use crate::governance::{GOVERNED, Judge, Verdicts};
use crate::numbering::Numbering;
use crate::replica::expired_cases::ExpiredCases;
use crate::replica::{CheckResult, Snapshot};
use crate::reports::verdict::{Verdict, governed};
use crate::web::Console;
use crate::web::findings::governed::{GovernedBar, lacks_only_approvals};
use crate::web::findings::verdicts::selected_period;
use crate::web::page::frame::Frame;
use crate::web::page::range::Range;
use crate::web::page::unit::{format_thousands, format_time, pluralize, with_plain_times};
use crate::web::page::view::View;

/// The range on which the page opens, if that has any case.
const RECENT: &str = "90d";

const EXPIRY_URL: &str = "/retention#expiry";

#[derive(Default, Template)]
#[template(path = "overview.html")]
pub(in crate::web) struct Overview {
    verdicts: Vec<Verdict>,
    /// The cases behind the last verdict.
    bar: Option<GovernedBar>,
    /// Whether nothing has been recorded yet.
    pub(in crate::web) is_new: bool,
}

/// Returns the frame of a page that opens on the recent cases, if there are any.
pub(in crate::web) async fn recent_frame(console: &Console) -> anyhow::Result<Arc<Frame>> {
    let frame = Frame::current();
    if frame.has_chosen_range() {
        return Ok(frame);
    }

    let recent = Range::parse(RECENT, &frame.zone)?;
    let period = Some(recent.period());
    let (_, _, tally) = console
        .query_verdicts(|verdicts| verdicts.tally(period))
        .await?;
    Ok(if tally.has_cases() {
        frame.with_default_range(recent)
    } else {
        frame
    })
}

impl Overview {
    /// A corrupt segment yields no statistics, so this has only the error.
    pub(in crate::web) fn of_corrupt_replica(console: &Console, error: &anyhow::Error) -> Self {
        let mut unaltered = unaltered(console);
        unaltered.passed = Some(false);
        "No.".clone_into(&mut unaltered.answer);
        unaltered.add_reason(format!("{error:#}."), None);
        Self {
            verdicts: vec![unaltered],
            ..Self::default()
        }
    }

    pub(in crate::web) async fn load(console: &Console) -> anyhow::Result<(Self, View, Judge)> {
        let select = |verdicts: &Verdicts<'_>| {
            Ok((verdicts.tally(selected_period())?, verdicts.tally(None)?))
        };
        let (view, judge, (tally, of_all_time)) = console.query_verdicts(select).await?;

        let awaits_first_approval = !judge.models.has_approval() && lacks_only_approvals(&tally);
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
            let hidden =
                of_all_time.count(GOVERNED, Rating::No) - tally.count(GOVERNED, Rating::No);
            note_violations(&mut governed, console, hidden);
        }
        note_expired_cases(&mut governed, &view.snapshot);

        let overview = Self {
            verdicts: vec![unaltered(console), completeness(&view)?, governed],
            bar: GovernedBar::new(&tally, awaits_first_approval),
            is_new: !of_all_time.has_cases() && view.snapshot.expiries.removed.is_empty(),
        };
        Ok((overview, view, judge))
    }

    /// Nobody should have to open the details to learn that the ledger was altered.
    fn is_open(&self) -> bool {
        let unaltered = self.verdicts.first();
        unaltered.is_some_and(|verdict| verdict.passed == Some(false))
    }
}

fn class(verdict: &Verdict) -> &'static str {
    match verdict.passed {
        Some(true) => "ok",
        Some(false) => "bad",
        None => "warn",
    }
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

/// Keeps expiry from improving the verdict "Governed?".
fn note_expired_cases(governed: &mut Verdict, snapshot: &Snapshot) {
    let range = &Frame::current().range;
    let expired = ExpiredCases::of(snapshot)
        .within(range.since, range.until)
        .sums();
    let Some(text) = expired.note() else {
        return;
    };
    if governed.passed == Some(true) && expired.ungoverned > 0 {
        governed.passed = None;
        "Only for the cases that remain.".clone_into(&mut governed.answer);
    }

    governed.add_reason(text, Some(EXPIRY_URL.to_owned()));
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
            "Only for what can be counted.".clone_into(&mut verdict.answer);
        }
        let text = format!(
            "{} of decisions and calls came without a running number, so the ledger cannot show \
             whether any are missing. Model calls through the gateway have one, and so has what \
             programs send without waiting for the ledger.",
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
            "No record with a running number is more than ten minutes old.".to_owned(),
            None,
        );
        return verdict;
    }

    let (passed, answer) = match (recorded < numbered || without_outcome > 0, other_actors > 0) {
        (true, _) => (Some(false), "No."),
        (false, true) => (None, "Not evidenced."),
        (false, false) => (Some(true), "Yes, for what was counted."),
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
        "{recorded} of the {numbered} records that gateways and programs counted are in the \
         ledger ({share} %); {without_outcome} of them have no known outcome. Calls that bypass \
         both are not counted, and the loss of a source's newest records leaves no gap."
    );
    verdict.add_reason(text, Some("/queries/completeness".to_owned()));
    verdict
}
