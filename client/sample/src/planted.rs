//! Adds one case for each planned violation. Apart from that, each is an ordinary case.

use candor_ledger::entry::Subject;
use candor_records::record::schema::RecordKind::{
    self, Decision, Inference, Outcome, Review, Tool,
};
use serde_json::{Value, json};

use crate::calendar::{Actor, HOUR_MS, Year, customer, digest, extend};
use crate::misdeed::Misdeed;
use crate::{assistant, lender};

type Step = (Actor, RecordKind, Value);

pub(crate) fn generate(year: &mut Year) -> anyhow::Result<()> {
    for misdeed in year.plan.misdeeds.clone() {
        if let Some(id) = misdeed.case() {
            add_case(year, id, steps(misdeed))?;
        }
    }
    Ok(())
}

fn add_case(year: &mut Year, id: String, steps: Vec<Step>) -> anyhow::Result<()> {
    // By then, the newest versions and the successors have taken over.
    let age = year.between(5, 90);
    let subject = Subject::Decision(id);
    for (hour, (actor, kind, fields)) in (9..).zip(steps) {
        let time = year.day(age).plus_millis(hour * HOUR_MS);
        year.add(actor, &subject, kind, time, fields)?;
    }
    Ok(())
}

fn decide(changes: Value) -> Step {
    (Actor::Lender, Decision, decision(changes))
}

fn carried_out() -> Step {
    (Actor::Servicing, Outcome, json!({ "action": "paid-out" }))
}

fn steps(misdeed: Misdeed) -> Vec<Step> {
    let review = |actor: Actor, action: &str, prediction: Option<&str>| {
        (
            actor,
            Review,
            json!({ "reviewer": actor.name(), "action": action, "prediction": prediction }),
        )
    };
    let approved = || decide(json!({}));
    let [retired, ..] = lender::VERSIONS;

    match misdeed {
        Misdeed::UnapprovedVersion => vec![decide(json!({ "model_version": "3.0" }))],
        Misdeed::RetiredVersion => vec![decide(
            json!({ "model_version": retired.number, "model_checksum": retired.checksum() }),
        )],
        Misdeed::OtherWeights => vec![decide(json!({ "model_checksum": digest("other") }))],
        Misdeed::WrongDecider => vec![(Actor::Servicing, Decision, decision(json!({})))],
        Misdeed::FormerReviewer => vec![approved(), review(Actor::Reviewer, "confirm", None)],
        Misdeed::RealShadow => {
            let live = json!({ "prediction": "declined" });
            let shadow =
                json!({ "model_version": lender::SHADOW_VERSION, "environment": "shadow" });
            vec![decide(live), decide(shadow), carried_out()]
        }
        Misdeed::MissingField => vec![decide(json!({ "policy": null }))],
        Misdeed::ForbiddenResult => vec![decide(json!({ "prediction": "blacklisted" }))],
        Misdeed::MissedReview => vec![decide(json!({ "confidence": "0.583" }))],
        Misdeed::IgnoredOverride => vec![
            approved(),
            review(Actor::NextReviewer, "override", Some("declined")),
            carried_out(),
        ],
        Misdeed::IgnoredStop => vec![
            approved(),
            review(Actor::NextReviewer, "stop", None),
            carried_out(),
        ],
        Misdeed::ForbiddenTool => vec![
            call("passed"),
            (
                Actor::Assistant,
                Tool,
                json!({ "tool": "close_account", "status": "ok" }),
            ),
        ],
        Misdeed::FailedGuardrail => vec![call("failed")],
        Misdeed::LostCall | Misdeed::Drift | Misdeed::Discrimination => Vec::new(),
    }
}

fn decision(changes: Value) -> Value {
    let [.., newest] = lender::VERSIONS;
    let mut fields = newest.identity();
    let usual = json!({
        "category": "loan",
        "person": customer(1),
        "policy": { "id": "synthetic-lending-policy" },
        "prediction": "approved",
        "confidence": "0.9",
    });
    extend(&mut fields, usual);
    extend(&mut fields, changes);
    fields
}

fn call(verdict: &str) -> Step {
    let mut fields = assistant::NEWEST.identity();
    let guardrail = json!({ "name": "personal-data", "verdict": verdict });
    extend(
        &mut fields,
        json!({ "status": "ok", "guardrails": [guardrail] }),
    );
    (Actor::Assistant, Inference, fields)
}
