//! The honest year: a synthetic lender and a support assistant who keep their rules.
//!
//! Life adds noise: retries, outages, restarts, late outcomes, new model versions, a version in
//! the shadow, changes of staff and an erasure. None of that may raise a finding. A [`Misdeed`] can
//! be planted, and says itself which finding it must raise. Nothing here asks the judge.

use std::collections::BTreeMap;

use candor_ledger::rules::roles::{Role, RoleChange};
use candor_ledger::time::Micros;
use candor_records::judge::settings::Section;
use serde_json::{Value, json};

mod assistant;
mod calendar;
mod conversations;
mod lender;
mod misdeed;
mod models;
mod planted;

use calendar::{APPROVER_LEAVES, DAYS, REVIEWER_LEAVES, Year};
pub use calendar::{Actor, Plan, SampleRecord};
pub use misdeed::Misdeed;

/// The name of the file with the applicants' groups, which the analyses read.
pub const GROUPS_FILE: &str = "synthetic-applicants.csv";

/// Every result and every outcome that the lender records.
pub const LENDERS_WORDS: [&str; 8] = [
    "approved",
    "declined",
    "blacklisted",
    "paid-out",
    "letter-sent",
    "repaying",
    "in-arrears",
    "bureau-report",
];

/// Everything that happened.
pub struct History {
    /// By the time at which the day's work reaches the ledger.
    pub days: BTreeMap<Micros, Day>,
    /// The contents of [`GROUPS_FILE`].
    pub groups: String,
}

/// One day's work, to be recorded in the order of these fields.
#[derive(Default)]
pub struct Day {
    pub roles: Vec<RoleChange>,
    /// Those of one actor are consecutive.
    pub records: Vec<SampleRecord>,
    /// The person whose request for erasure is met.
    pub erased_person: Option<String>,
}

/// Generates the year that a plan describes.
///
/// # Errors
/// A generated record is invalid, which is a bug.
pub fn generate(plan: Plan) -> anyhow::Result<History> {
    let mut year = Year::new(plan);
    let groups = lender::generate(&mut year)?;
    assistant::generate(&mut year)?;
    planted::generate(&mut year)?;

    let mut days = BTreeMap::<_, Day>::new();
    let mut records = std::mem::take(&mut year.records);
    records.sort_by_key(|sample| (sample.actor, sample.time));
    for sample in records {
        days.entry(year.closing(sample.time))
            .or_default()
            .records
            .push(sample);
    }

    let evening = |age| year.closing(year.day(age));
    for (role, first, successor, age) in [
        (
            Role::Approve,
            Actor::Approver,
            Actor::NextApprover,
            APPROVER_LEAVES,
        ),
        (
            Role::Review,
            Actor::Reviewer,
            Actor::NextReviewer,
            REVIEWER_LEAVES,
        ),
    ] {
        let founding = days.entry(evening(DAYS + 14)).or_default();
        founding.roles.push(RoleChange::grant(role, first.name()));

        let handover = days.entry(evening(age)).or_default();
        handover
            .roles
            .push(RoleChange::grant(role, successor.name()));
        handover.roles.push(RoleChange::revoke(role, first.name()));
    }

    let erasure = days
        .entry(evening(assistant::ERASED_CHAT_AGE - 20))
        .or_default();
    erasure.erased_person = Some(assistant::ERASED_PERSON.to_owned());
    Ok(History { days, groups })
}

/// Returns the company's settings. By the end of the year, its oldest chats are past their period.
pub fn settings() -> [(Section, Value); 3] {
    let rules = json!([
        { "name": "loans", "days": 1_827, "at_most": false, "model": lender::MODEL },
        { "name": "support-chats", "days": 335, "at_most": true, "model": assistant::MODEL },
    ]);
    let compare = |name: &str, attribute: &str| {
        json!({
            "name": name,
            "model": lender::MODEL,
            "positive": ["approved"],
            "attribute": attribute,
            "groups": GROUPS_FILE,
        })
    };
    let analyses = [
        compare("loans-by-sex", "sex"),
        compare("loans-by-age", "age_band"),
    ];

    [
        (Section::Retention, json!({ "rule": rules })),
        (Section::Safeguards, json!({ "minimum_periods": true })),
        (Section::Fairness, json!({ "analysis": analyses })),
    ]
}
