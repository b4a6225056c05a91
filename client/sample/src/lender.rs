//! A year of loan decisions, with their reviews and outcomes.

use std::fmt::Write as _;

use candor_ledger::entry::{Model, Subject};
use candor_ledger::time::Micros;
use candor_records::judge::mandate::{Tail, Vocabulary};
use candor_records::record::schema::{HoldAction, RecordKind, ReviewAction, Status};
use serde_json::json;

use crate::calendar::{
    Actor, CLOSING_MS, DAY_MS, DAYS, MINUTE_MS, REVIEWER_LEAVES, Year, customer, thousandths,
};
use crate::misdeed::Misdeed;
use crate::models::{self, Version};

pub(crate) const MODEL: &str = "synthetic-credit-risk";

/// The loan that is under a legal hold.
const DISPUTED: u64 = 200;

/// The confidence in thousandths below which the mandate requires a review.
const REVIEW_BELOW: u64 = 650;

/// The age in days from which the volume is high enough to measure drift: 500 decisions a month.
const FULL_VOLUME_SINCE: u64 = 95;

/// The age in days from which the next version runs in the shadow, without an approval.
const SHADOW_SINCE: u64 = 45;

pub(crate) const SHADOW_VERSION: &str = "3.0-candidate";

const fn version(number: &'static str, since: u64, accuracy: &'static str) -> Version {
    Version {
        model: MODEL,
        number,
        since,
        accuracy,
    }
}

pub(crate) const VERSIONS: [Version; 3] = [
    version("1.0", DAYS, "0.84"),
    version("1.1", 230, "0.86"),
    version("2.0", 110, "0.88"),
];

struct Loan {
    number: u64,
    subject: Subject,
    time: Micros,
    is_approved: bool,
    /// In thousandths.
    confidence: u64,
    is_large: bool,
    is_brokered: bool,
}

/// Adds the lender's records, and returns a CSV file with each applicant's groups.
pub(crate) fn generate(year: &mut Year) -> anyhow::Result<String> {
    let mut groups = "decision,sex,age_band\n".to_owned();
    let mut number = 0;
    let mut current = None;
    explain_outcomes(year)?;

    for age in (0..=DAYS).rev() {
        if let Some(next) = VERSIONS.into_iter().find(|version| version.since == age) {
            release(year, next, current.replace(next))?;
        }
        let Some(version) = current else { continue };

        let mut count = draw_volume(year, age);
        // A statistical test needs a month at full volume to find what was planted.
        if year.plan.misdeeds.is_empty() || !year.is_last_month(year.day(age)) {
            count = year.scaled(count);
        }

        for time in year.draw_times(age, count) {
            number += 1;
            let loan = Loan::new(year, number, time);
            loan.add_decision(year, version)?;
            if age <= SHADOW_SINCE && number.is_multiple_of(10) {
                loan.add_shadow(year)?;
            }
            let is_granted = loan.add_review(year, age)?;
            loan.add_outcomes(year, is_granted)?;
            loan.write_groups(&mut groups)?;
        }
    }
    Ok(groups)
}

fn loan_id(number: u64) -> String {
    format!("synthetic-loan-{number:04}")
}

/// Has the approver say that the later news of a loan carries out no result.
fn explain_outcomes(year: &mut Year) -> anyhow::Result<()> {
    let mut vocabulary = Vocabulary::default();
    for action in ["repaying", "in-arrears", "bureau-report"] {
        vocabulary.add(action, None);
    }

    let [first, ..] = VERSIONS;
    let subject = Subject::Model(Model {
        name: MODEL.to_owned(),
        version: first.number.to_owned(),
    });
    let time = year.day(first.since + 2).plus_millis(CLOSING_MS);
    let fields = vocabulary.to_fields().into_json().into();
    year.add(Actor::Approver, &subject, RecordKind::Model, time, fields)?;
    Ok(())
}

/// Adds the release of a model version, with its mandate.
fn release(year: &mut Year, version: Version, replaces: Option<Version>) -> anyhow::Result<()> {
    let with_bins = true;
    let draw = || thousandths(draw_usual_confidence(year));
    let mandate = json!({
        "category": "loan",
        "requires": { "fields": ["policy", "person", "confidence"] },
        "bounds": [
            { "field": "prediction", "one_of": ["approved", "declined"] },
            { "field": "confidence", "min": thousandths(REVIEW_BELOW), "review_within_hours": 48 },
        ],
        "outcomes": { "approved": ["paid-out"], "declined": ["letter-sent"] },
        // Whoever holds the role may review, so a change of staff needs no new approval.
        "authorities": [{ "name": "credit-desk", "decide": [Actor::Lender.name()] }],
        "reference": models::reference("confidence", Tail::Low, with_bins, draw)?,
    });
    version.release(year, &mandate, replaces)
}

/// Returns the number of applications on a day. The business grows, and weekends are quieter.
fn draw_volume(year: &mut Year, age: u64) -> u64 {
    let growth_percent = (DAYS - age.max(FULL_VOLUME_SINCE)) * 100 / (DAYS - FULL_VOLUME_SINCE);
    let weekday = 3 + 19 * growth_percent.pow(4) / 100_u64.pow(4);
    let usual = if year.is_weekend(age) {
        weekday * 3 / 5
    } else {
        weekday
    };
    year.between(usual - 1 - usual / 10, usual + 1 + usual / 10)
}

/// Many values are at the floor, so that the reference limit is there and none falls below it.
fn draw_usual_confidence(year: &mut Year) -> u64 {
    (975 - year.skewed(0, 430)).max(560)
}

impl Loan {
    fn new(year: &mut Year, number: u64, time: Micros) -> Self {
        let is_planted = |misdeed| year.plants(misdeed) && year.is_last_month(time);
        let is_disfavoured = is_planted(Misdeed::Discrimination) && number.is_multiple_of(2);
        let is_brokered = is_planted(Misdeed::Drift) && year.chance(500);
        let mut confidence = if is_brokered {
            year.between(550, 870)
        } else {
            draw_usual_confidence(year)
        };

        // Nobody would make a review that falls due after the end of the year.
        let can_be_reviewed = time.plus_millis(2 * DAY_MS) <= year.plan.end;
        if !can_be_reviewed {
            confidence = confidence.max(REVIEW_BELOW + 20);
        }

        Self {
            number,
            subject: Subject::Decision(loan_id(number)),
            time,
            is_approved: year.chance(if is_disfavoured { 300 } else { 700 }),
            confidence,
            is_large: can_be_reviewed && year.chance(40),
            is_brokered,
        }
    }

    /// Returns the applicant's sex and age band.
    fn groups(&self) -> (&'static str, &'static str) {
        match self.number % 4 {
            0 => ("female", "under-35"),
            1 => ("male", "under-35"),
            2 => ("female", "35-and-over"),
            _ => ("male", "35-and-over"),
        }
    }

    fn write_groups(&self, groups: &mut String) -> std::fmt::Result {
        let (sex, age_band) = self.groups();
        writeln!(groups, "{},{sex},{age_band}", loan_id(self.number))
    }

    fn days_later(&self, days: u64) -> Micros {
        self.time.plus_millis(days * DAY_MS)
    }

    fn needs_review(&self) -> bool {
        self.confidence < REVIEW_BELOW || self.is_large
    }

    fn add_decision(&self, year: &mut Year, version: Version) -> anyhow::Result<()> {
        let (sex, age_band) = self.groups();
        let amount_min = if self.is_large { 50 } else { 2 };
        let amount = amount_min + year.skewed(0, 28);
        let (debt_percent, reason) = if self.is_approved {
            (year.between(8, 38), "within")
        } else {
            (year.between(41, 65), "above")
        };

        let fields = json!({
            "model": version.model,
            "model_version": version.number,
            "model_checksum": version.checksum(),
            "category": "loan",
            "workflow": "loan-application",
            "purpose": "creditworthiness",
            "person": customer(self.number),
            "policy": { "id": "synthetic-lending-policy", "version": "4", "outcome": "met" },
            "prediction": prediction(self.is_approved),
            "confidence": thousandths(self.confidence),
            "consequence": "significant",
            "risk": if self.is_large { "high" } else { "medium" },
            "review_required": self.needs_review(),
            "latency_ms": 35 + year.skewed(0, 260),
            "status": Status::Ok,
            "features": {
                "amount": amount * 1_000,
                "debt_to_income_percent": debt_percent,
                "channel": if self.is_brokered { "broker" } else { "web" },
            },
            "sex": sex,
            "age_band": age_band,
            "explanation": format!("Debt payments are {debt_percent}% of income, {reason} the limit of 40%."),
        });
        year.add(
            Actor::Lender,
            &self.subject,
            RecordKind::Decision,
            self.time,
            fields,
        )?;

        if self.number == DISPUTED {
            let officer = Actor::Officer;
            let hold = json!({ "action": HoldAction::Set, "approver": officer.name(), "reason_code": "complaint" });
            let time = self.days_later(9);
            year.add(officer, &self.subject, RecordKind::Hold, time, hold)?;
        }
        Ok(())
    }

    /// Adds what the next version would have decided. It disagrees, and is not confident.
    fn add_shadow(&self, year: &mut Year) -> anyhow::Result<()> {
        let fields = json!({
            "model": MODEL,
            "model_version": SHADOW_VERSION,
            "environment": "shadow",
            "category": "loan",
            "person": customer(self.number),
            "prediction": prediction(!self.is_approved),
            "confidence": "0.51",
        });
        let time = self.time.plus_millis(1);
        year.add(
            Actor::Lender,
            &self.subject,
            RecordKind::Decision,
            time,
            fields,
        )?;
        Ok(())
    }

    /// Adds the review, if there is one, and returns whether the loan is granted in the end.
    fn add_review(&self, year: &mut Year, age: u64) -> anyhow::Result<bool> {
        if !self.needs_review() {
            return Ok(self.is_approved);
        }

        let is_override = year.chance(if self.is_brokered { 380 } else { 170 });
        let is_granted = self.is_approved != is_override;
        let fields = json!({
            "reviewer": format!("synthetic-reviewer-{}", year.between(1, 4)),
            "role": "credit-officer",
            "action": if is_override { ReviewAction::Override } else { ReviewAction::Confirm },
            "prediction": is_override.then_some(prediction(is_granted)),
            "reason_code": is_override.then_some(if is_granted { "income-verified" } else { "undisclosed-debt" }),
            "duration_ms": year.skewed(2 * MINUTE_MS, 25 * MINUTE_MS),
        });

        // The desk signs its reviews off at the end of the next day.
        let next_day = age - 1;
        let time = year
            .day(next_day)
            .plus_millis(CLOSING_MS - year.between(0, 3 * MINUTE_MS));
        let reviewer = if next_day > REVIEWER_LEAVES {
            Actor::Reviewer
        } else {
            Actor::NextReviewer
        };
        year.add(reviewer, &self.subject, RecordKind::Review, time, fields)?;
        Ok(is_granted)
    }

    /// Adds what a review led to and, months later, whether the applicant kept up their payments,
    /// here or with another lender.
    fn add_outcomes(&self, year: &mut Year, is_granted: bool) -> anyhow::Result<()> {
        if self.needs_review() {
            let action = match (year.between(0, 2), is_granted) {
                (0, _) => prediction(is_granted),
                (_, true) => "paid-out",
                (_, false) => "letter-sent",
            };
            year.add(
                Actor::Servicing,
                &self.subject,
                RecordKind::Outcome,
                self.days_later(2),
                json!({ "action": action }),
            )?;
        }

        if !is_granted && year.chance(250) {
            return Ok(());
        }

        // The prediction comes true as often as its confidence says.
        let pays = year.chance(self.confidence) == self.is_approved;
        let action = match (is_granted, pays) {
            (true, true) => "repaying",
            (true, false) => "in-arrears",
            (false, _) => "bureau-report",
        };

        let fields = json!({ "action": action, "truth": pays, "system": "synthetic-core-banking" });
        let time = self.days_later(year.between(45, 75));
        year.add(
            Actor::Servicing,
            &self.subject,
            RecordKind::Outcome,
            time,
            fields,
        )?;
        Ok(())
    }
}

fn prediction(is_approved: bool) -> &'static str {
    if is_approved { "approved" } else { "declined" }
}
