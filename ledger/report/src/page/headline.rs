//! The coloured paragraph with which a report on a period or a case opens.

use candor_records::judge::mandate::Rating;
use candor_records::record::layout::Layout;

use super::exceptions::is_failed_test;
use super::html::Html;
use super::words::{counted, number};
use super::{cache, measures, totals};
use crate::bundle::Topic;
use crate::cases::Selection;

/// The colour follows the mandates, the findings and the counts of the report's scope.
pub(super) fn write(page: &mut Html, selection: &Selection<'_>, has_gaps: bool) {
    let is_current = selection.bundle.layout() >= Layout::V4;
    let has_failed = |topic| measures::on(selection, topic).iter().any(is_failed_test);
    let has_violations = selection.figures.violations.all > 0;
    let is_unfair = has_failed(Topic::Fairness);
    let has_drifted = has_failed(Topic::Drift);
    let has_expired_violation = selection.expired_rating() == Some(Rating::No);

    let mut text = vec![describe_cases(selection)];
    if let retracted @ 1.. = selection.figures.retractions.with_violation {
        let retracted = counted(retracted, "case");
        text.push(format!(
            "Records that showed a violation were retracted in {retracted}."
        ));
    }
    let retractions = &selection.figures.retractions;
    if selection.bundle.layout() >= Layout::V5
        && retractions.records > 0
        && retractions.with_violation == 0
    {
        let records = counted(retractions.records, "record");
        text.push(format!("The operator retracted {records}."));
    }
    let mislabelled = selection.figures.trials.describe_carried_out();
    text.extend(mislabelled.clone());
    if let Some(expired) = &selection.expired
        && expired.rating().is_some()
    {
        text.push(format!("{}.", expired.describe()));
    }
    text.extend(selection.totals.iter().flat_map(totals::objections));
    let unapproved = cache::count_unapproved(selection.bundle);
    text.extend(unapproved.iter().map(|calls| format!("{calls}.")));
    if is_unfair {
        text.push("A test of fairness failed.".to_owned());
    }
    if has_drifted {
        text.push("The model's results drifted.".to_owned());
    }

    if selection.ends_early() && selection.bundle.layout() >= Layout::V7 {
        text.push("The period has not ended, so further cases may follow.".to_owned());
    }

    // What gives the headline its colour comes first.
    if is_current && !has_violations {
        text.rotate_left(1);
    }

    // Harm breaks no term, so it gives no colour. But a green page must not seem to deny it.
    if let harmed @ 1.. = selection.figures.outcomes.harms.total
        && selection.bundle.layout() >= Layout::V5
    {
        text.push(format!("Harm is recorded in {}.", counted(harmed, "case")));
    }

    text.extend(cache::count_revocations(selection.bundle).map(|answers| answers + "."));

    let lacks_evidence = if is_current {
        has_gaps
            || matches!(
                selection.governed(),
                Rating::AsStated | Rating::NotEvidenced
            )
    } else {
        has_gaps || selection.governed() != Rating::Yes || lacks_law_or_test(selection)
    };
    // Trials alone give no answer, and leave no gap to point to.
    let figures = &selection.figures;
    let is_all_trials =
        selection.bundle.layout() >= Layout::V6 && figures.cases == figures.trials.cases;
    if lacks_evidence && (has_gaps || !is_all_trials) {
        text.push("Not everything is evidenced: see below.".to_owned());
    }

    let class = if has_violations || is_unfair || has_expired_violation || unapproved.is_some() {
        "no"
    } else if lacks_evidence
        || has_drifted
        || selection.retractions().is_some()
        || mislabelled.is_some()
    {
        "not_evidenced"
    } else {
        "yes"
    };
    page.text(&format!("p class=\"headline {class}\""), &text.join(" "));
}

fn describe_cases(selection: &Selection<'_>) -> String {
    const TERMS: &str = "the terms on which the model was approved";

    let violations = selection.figures.violations;
    let unanswered = selection.figures.unanswered;
    let trials = selection.figures.trials.cases;
    let total = selection
        .figures
        .cases
        .saturating_sub(unanswered.saturating_add(trials));
    let cases = counted(total, "case");
    let kept = selection.count(Rating::Yes);

    let mut sentence = if violations.all > 0 {
        format!(
            "{} of {cases} broke {TERMS}. Still open: {}.",
            number(violations.all),
            number(violations.open)
        )
    } else if selection.bundle.layout() >= Layout::V6 && total == 0 {
        "No case of real use is recorded.".to_owned()
    } else if selection.bundle.layout() < Layout::V4 || kept == 0 {
        format!("No violation is recorded in {cases}.")
    } else if kept < total {
        format!(
            "{} of {cases} provably kept to {TERMS}, and none broke them.",
            number(kept)
        )
    } else if total == 1 {
        format!("The case kept to {TERMS}.")
    } else {
        format!("All {cases} kept to {TERMS}.")
    };

    if trials > 0 {
        let further = counted(trials, "further case");
        sentence = format!("{sentence} The operator labelled {further} as shadow or staging.");
    }
    match unanswered {
        0 => sentence,
        _ => format!(
            "{sentence} In {}, no model answered.",
            counted(unanswered, "further case")
        ),
    }
}

/// Before layout 4, green also needed every law in full, and passed tests of both kinds.
fn lacks_law_or_test(selection: &Selection<'_>) -> bool {
    let bundle = selection.bundle;
    let is_untested = |topic| measures::on(selection, topic).is_empty();
    bundle
        .unverified
        .remarks
        .iter()
        .any(|remark| remark.is_met != Some(true))
        || (bundle.scope.is_period() && (is_untested(Topic::Fairness) || is_untested(Topic::Drift)))
}
