//! The one rule for an outcome or a tool call, against the review that stands.
//!
//! | the act | the verdict |
//! | --- | --- |
//! | carries out the reviewer's result, or is declared to carry out nothing | unchanged |
//! | follows the review, and carries out the result that was stopped or set aside before the reviewer's was carried out; or is a tool that began after a stop | no |
//! | anything else | not evidenced |

use super::act::{Act, Effect};
use super::ruling::Ruling;
use crate::judge::mandate::judgement::Need;

/// When an act took place.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Timing {
    BeforeReview,
    /// After the review, and before any act had carried out the reviewer's result.
    AfterReview,
    AfterObeying,
}

pub(super) enum Account {
    /// It carries out the reviewer's result.
    Obeys,
    Unchanged,
    Violation(String),
    /// With its reason, and what ends it.
    Doubt(String, Need),
}

pub(super) fn account(act: &Act<'_>, ruling: &Ruling<'_, '_>, timing: Timing) -> Account {
    if ruling.allows_anything() {
        return Account::Unchanged;
    }
    if ruling.is_stop() && act.is_tool() && timing != Timing::BeforeReview {
        return Account::Violation(format!("{ruling}, and then a tool was called"));
    }

    let review_again = |problem: String| {
        let reason = format!("{ruling}, but {problem}, which needs a further review");
        Account::Doubt(reason, Need::Review)
    };
    match act.effect(ruling) {
        Effect::ReviewersResult => Account::Obeys,
        Effect::Nothing => Account::Unchanged,

        Effect::SetAside if timing == Timing::AfterReview && ruling.forbids_old_result() => {
            Account::Violation(describe_violation(act, ruling))
        }

        Effect::Unknown(need) => {
            let reason = format!("{ruling}, and no approver has said what {act} means");
            Account::Doubt(reason, need)
        }
        _ if timing == Timing::BeforeReview => review_again(format!(
            "{act} came before that, and nothing shows that it was undone"
        )),
        Effect::SetAside => review_again(format!("{act} carries out what was set aside")),
        Effect::ThirdResult => review_again(format!("{act} carries out another result")),
        Effect::Unreadable => review_again(format!("no verdict can read {act}")),
    }
}

fn describe_violation(act: &Act<'_>, ruling: &Ruling<'_, '_>) -> String {
    match &act.word {
        _ if ruling.is_stop() => format!("{ruling}, and then {act} carried the decision out"),
        Some(action) if !act.is_tool() => format!("{ruling}, but the outcome is `{action}`"),
        _ => format!("{ruling}, but {act} carried out what was set aside"),
    }
}
