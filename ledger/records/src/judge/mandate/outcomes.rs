//! Judges whether what followed a decision or its review agrees with the result that stood.

use std::collections::BTreeMap;

use candor_ledger::ids::Seq;
use candor_ledger::rules::roles::Role;

use super::approvals::Approvals;
use super::approvals::duties::{Author, Standing};
use super::interpretation::{Interpretation, Interpreter};
use super::interventions::{HALTED, words};
use super::judgement::Answer::{self, No, NotEvidenced};
use super::judgement::Finding;
use super::judgement::Question::WithinBounds;
use super::tools::is_output_schema;
use super::uses::{ModelUse, all_deciders};
use crate::case::review::{Review, ReviewAction};
use crate::record::rules::Rule;
use crate::record::schema::{RecordKind, field};
use crate::record::trials::outcome_action;
use crate::record::view::{Record, Revision, is_not_after, value_text};
use crate::value::label::Label;

mod progress;
mod tool_calls;

use progress::Progress;
use tool_calls::ToolCalls;

/// The words of a result or an action that grants a request. Like the other lists, it applies only
/// under a mandate that maps no outcomes.
pub(super) const GRANTING: [&str; 9] = [
    "accept",
    "accepted",
    "approval",
    "approve",
    "approved",
    "disbursed",
    "funded",
    "granted",
    "paid",
];

/// Those of one that refuses it.
const REFUSING: [&str; 9] = [
    "decline",
    "declined",
    "denied",
    "deny",
    "refusal",
    "refused",
    "reject",
    "rejected",
    "rejection",
];

/// The reviews that say which result stands.
#[derive(Default)]
pub(super) struct Rulings<'r, 'e> {
    independent: Option<&'r Review<'e>>,
    /// Anybody else's. It binds only while there is no independent one.
    stated: Option<&'r Review<'e>>,
}

/// Returns the objections to the outcomes and decisions that went against a review, and to the
/// reviews whose author had not seen the latest change.
pub(super) fn objections(
    records: &[Record<'_>],
    (reviews, repeats): (&[Review<'_>], &BTreeMap<Seq, Seq>),
    uses: &[ModelUse<'_>],
    approvals: &Approvals,
    interpreter: &Interpreter<'_>,
    revision: Revision,
) -> Vec<Finding> {
    let needs_meaning = revision.has(Rule::OutcomesNeedMeaning);
    let follows_result = approvals.revision().has(Rule::OutcomesFollowResults);
    if uses.is_empty() || (reviews.is_empty() && !follows_result) {
        return Vec::new();
    }

    let deciders = all_deciders(uses);
    let mut by_seq = by_effective_entry(reviews);

    let mut findings = Vec::new();
    // These end when an independent reviewer looks at the case again.
    let mut unreviewed = Vec::new();
    let mut rulings = Rulings::default();
    let mut last_change = Seq(0);
    let mut progress = Progress::new(None, needs_meaning);
    let mut tools = ToolCalls::default();
    for record in records {
        let seq = record.entry.seq;
        if record.is_a(RecordKind::Outcome) && follows_result {
            progress.add_outcome(*record, rulings.latest(), interpreter.interpret(*record));
            if let Some(review) = rulings.binding()
                && (progress.has_carried_out(review)
                    || outcome_action(*record).is_some_and(|action| respects(&action, review)))
            {
                tools.obey(review);
            }
        } else if record.is_a(RecordKind::Tool) && revision.has(Rule::ToolsAfterOverrides) {
            if let Some(review) = rulings.binding()
                && !is_output_schema(*record, revision)
            {
                tools.add(*record, review, interpreter.interpret(*record));
            }
        } else if record.is_a(RecordKind::Outcome) {
            findings.extend(
                rulings
                    .binding()
                    .and_then(|review| judge_outcome(*record, review)),
            );
        } else if record.is_a(RecordKind::Decision) && !progress.is_about(repeats.get(&seq)) {
            rulings.decide_again();
            if let Some(review) = rulings.binding() {
                unreviewed.extend(judge_decision(*record, review));

                if revision.has(Rule::ThirdResults)
                    && let Some(objection) = judge_third_result(*record, review)
                {
                    unreviewed.push(objection);
                    // The reviewer may have asked for just this, as with `retest`, and was obeyed.
                    if progress.has_carried_out(review) {
                        rulings = Rulings::default();
                    }
                }
            }
            last_change = seq;
            let next = Progress::new(Some(*record), needs_meaning);
            findings.extend(std::mem::replace(&mut progress, next).finish());
        }

        for review in by_seq.remove(&seq).unwrap_or_default() {
            let standing = approvals.standing(Author::of(review.record), Role::Review, &deciders);
            if standing == Standing::Independent {
                unreviewed.clear();
                tools.review_again();
            }
            rulings.add(review, standing);
            progress.add_review(rulings.latest(), standing == Standing::Independent);

            unreviewed.extend(judge_view(review, last_change));
            if review.is_override() {
                last_change = seq;
            }
        }
    }

    findings.extend(progress.finish());
    findings.extend(tools.finish());
    findings.append(&mut unreviewed);
    findings
}

/// Groups the reviews that have an action by the entry with which they take effect.
pub(super) fn by_effective_entry<'r, 'e>(
    reviews: &'r [Review<'e>],
) -> BTreeMap<Seq, Vec<&'r Review<'e>>> {
    let mut by_seq = BTreeMap::<Seq, Vec<_>>::new();
    for review in reviews.iter().filter(|review| review.action.is_some()) {
        // One that reached the ledger first takes effect with its decision.
        let decided = review.decision.unwrap_or(review.record).entry.seq;
        by_seq
            .entry(decided.max(review.record.entry.seq))
            .or_default()
            .push(review);
    }
    by_seq
}

impl<'r, 'e> Rulings<'r, 'e> {
    pub(super) fn add(&mut self, review: &'r Review<'e>, standing: Standing) {
        if standing == Standing::Independent {
            apply(&mut self.independent, review);
            self.stated = None;
        } else {
            apply(&mut self.stated, review);
        }
    }

    pub(super) fn latest(&self) -> Option<&'r Review<'e>> {
        self.independent.or(self.stated)
    }

    /// What follows a stop has rules of its own.
    fn binding(&self) -> Option<&'r Review<'e>> {
        self.latest()
            .filter(|review| review.action != Some(ReviewAction::Stop))
    }

    /// A new decision does not end a recorded override, or the application could overrule it.
    fn decide_again(&mut self) {
        for ruling in [&mut self.independent, &mut self.stated] {
            ruling.take_if(|review| review.is_stated() || !review.is_override());
        }
    }
}

/// Confirming a decision without naming a result confirms what an earlier review has put in place.
fn apply<'r, 'e>(ruling: &mut Option<&'r Review<'e>>, review: &'r Review<'e>) {
    let is_bare = !review.is_override() && review.after.is_none();
    let has_result =
        |earlier: &Review<'_>| earlier.is_about(review.decision) && earlier.result().is_some();
    if !(is_bare && ruling.is_some_and(has_result)) {
        *ruling = Some(review);
    }
}

pub(super) fn standing_result<'e>(review: &Review<'e>) -> Option<Label<'e>> {
    if review.is_override() {
        return review.result();
    }
    review.result().or_else(|| review.before.clone())
}

pub(super) fn describe(review: &Review<'_>) -> String {
    match standing_result(review) {
        Some(result) => format!("the result after review is `{result}`"),
        None => "a reviewer set the result aside".to_owned(),
    }
}

/// The rule of revision 4, which compares every outcome after a review.
fn judge_outcome(outcome: Record<'_>, review: &Review<'_>) -> Option<Finding> {
    let action = value_text(outcome.get(field::OUTCOME_ACTION.raw())?);
    let answer = contradiction(&action, review)?;
    Some(against_review(outcome, &action, review, answer))
}

/// Objects that an outcome differs from the result which a review left standing.
fn against_review(
    outcome: Record<'_>,
    action: &str,
    review: &Review<'_>,
    answer: Answer,
) -> Finding {
    let reason = match answer {
        No => format!("{}, but the outcome is `{action}`", describe(review)),
        _ => format!(
            "{}, and the outcome `{action}` seems to differ",
            describe(review)
        ),
    };

    let cites = &[review.record.entry.seq];
    let mut finding = Finding::new(WithinBounds, answer, outcome, cites, reason);
    if !is_not_after(review.record.occurred(), outcome.occurred()) {
        "the outcome is dated before the review, but was recorded later"
            .clone_into(&mut finding.reason);
        finding.set_as_stated();
    }
    finding
}

/// Returns whether an outcome carries out a result. Without a map, the default words count too.
pub(super) fn agrees(
    interpretation: Interpretation<'_>,
    action: &Label<'_>,
    result: &Label<'_>,
) -> bool {
    if interpretation.carries_out(action, result) {
        return true;
    }
    if interpretation.is_known() {
        return false;
    }

    let grants = is_granting(&words(result.as_str()));
    grants.is_some() && grants == is_granting(&words(action.as_str()))
}

/// Returns "no" if an action is the very result that was set aside, and "not evidenced" if its words
/// only suggest that. Most actions, such as `letter_sent`, say nothing about the result.
fn contradiction(action: &str, review: &Review<'_>) -> Option<Answer> {
    let result = standing_result(review);
    let action_words = words(action);
    let is_action = |label: &Label<'_>| {
        *label == Label::new(action) || label.as_str().eq_ignore_ascii_case(action)
    };
    if result.as_ref().is_some_and(is_action) {
        return None;
    }

    if review.before.as_ref().is_some_and(is_action) {
        // A person who does without the model can arrive at its result.
        let is_open = result.is_none() && review.action == Some(ReviewAction::NotUse);
        return Some(if is_open { NotEvidenced } else { No });
    }

    let label_words = |label: Option<&Label<'_>>| words(label.map_or("", Label::as_str));
    let standing = label_words(result.as_ref());
    let former = label_words(review.before.as_ref());
    let is_named = |wanted: &[String]| {
        !wanted.is_empty() && wanted.iter().all(|word| action_words.contains(word))
    };
    if is_named(&standing) || has_any(&action_words, &HALTED) {
        return None;
    }

    let expected = match result {
        Some(_) => is_granting(&standing),
        None => is_granting(&former).map(|granted| !granted),
    };
    let is_opposite = expected.is_some_and(|granted| is_granting(&action_words) == Some(!granted));
    (is_named(&former) || is_opposite).then_some(NotEvidenced)
}

/// Returns whether a reviewer named no result, and the default words say that none was carried out.
fn respects(action: &Label<'_>, review: &Review<'_>) -> bool {
    standing_result(review).is_none() && has_any(&words(action.as_str()), &HALTED)
}

/// Returns `None` unless the words clearly grant or refuse.
fn is_granting(words: &[String]) -> Option<bool> {
    let grants = has_any(words, &GRANTING);
    (grants != has_any(words, &REFUSING) && !has_any(words, &HALTED)).then_some(grants)
}

fn has_any(words: &[String], listed: &[&str]) -> bool {
    words.iter().any(|word| listed.contains(&word.as_str()))
}

/// Objects if the model brought back the result that a reviewer had set aside.
fn judge_decision(decision: Record<'_>, review: &Review<'_>) -> Option<Finding> {
    let prediction = decision.get(field::PREDICTION)?;
    if review.before.as_ref() != Some(&prediction) || review.result() == review.before {
        return None;
    }

    let reason = format!(
        "{}, but the model decided `{prediction}` again, which needs a further review",
        describe(review)
    );
    let cites = &[review.record.entry.seq];
    Some(Finding::new(
        WithinBounds,
        NotEvidenced,
        decision,
        cites,
        reason,
    ))
}

/// Objects if the model decided neither what a reviewer had put in place, nor what they had set aside.
fn judge_third_result(decision: Record<'_>, review: &Review<'_>) -> Option<Finding> {
    let prediction = decision.get(field::PREDICTION)?;
    if review.result()? == prediction || review.before.as_ref() == Some(&prediction) {
        return None;
    }

    let reason = format!(
        "{}, but the model then decided `{prediction}`, which needs a further review",
        describe(review)
    );
    let cites = &[review.record.entry.seq];
    let finding = Finding::new(WithinBounds, NotEvidenced, decision, cites, reason);
    Some(finding)
}

/// Objects if the case had changed since the state that a review names.
pub(super) fn judge_view(review: &Review<'_>, last_change: Seq) -> Option<Finding> {
    let seen = Seq(review.record.get(field::CANDOR_SEEN)?);
    if seen >= last_change {
        return None;
    }

    let reason = "the reviewer had not seen the latest change, so the case needs a further review";
    Some(Finding::new(
        WithinBounds,
        NotEvidenced,
        review.record,
        &[last_change],
        reason.to_owned(),
    ))
}
