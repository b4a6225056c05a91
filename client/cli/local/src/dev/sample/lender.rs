//! A year of loan decisions, with their reviews and outcomes.
//!
//! Every case keeps to its mandate but one, [`UNREVIEWED`]. In the last complete month, applicants
//! from a new broker lower the model's confidence, which is the drift. The year is imported, so it
//! is governed only as stated afterwards; the loans in [`LIVE`] are governed at the time.

use std::fmt::Write as _;

use candor_ledger::entry::Subject;
use candor_ledger::time::Micros;
use candor_records::mandate::Tail;
use candor_records::schema::{HoldAction, RecordKind, ReviewAction, Status};
use serde_json::json;

use super::models::{self, Version};
use super::year::{Actor, DAY_MS, DAYS, HOUR_MS, MINUTE_MS, Year, customer, thousandths};

/// The loan that was declined with low confidence and never reviewed. It is under a legal hold.
const UNREVIEWED: u64 = 2_500;

/// The loans that are decided while the sample is loaded.
const LIVE: std::ops::RangeInclusive<u64> = 9_001..=9_020;

/// The applicant whose data is erased.
pub(super) const ERASED_CUSTOMER: u64 = 42;

/// The confidence in thousandths below which the mandate requires a review.
const REVIEW_BELOW: u64 = 650;

/// Large loans are reviewed too, without a deadline. Those of the last days are still waiting.
const WAITING_DAYS: u64 = 7;

/// The age in days from which the volume is high enough to measure drift: 500 decisions a month.
const FULL_VOLUME_SINCE: u64 = 95;

const fn version(number: &'static str, since: u64, accuracy: &'static str) -> Version {
    Version {
        model: "synthetic-credit-risk",
        number,
        since,
        accuracy,
    }
}

const VERSIONS: [Version; 3] = [
    version("1.0", DAYS, "0.84"),
    version("1.1", 230, "0.86"),
    version("2.0", 110, "0.88"),
];

struct Loan {
    number: u64,
    subject: Subject,
    /// `None` if it is decided when it is recorded.
    time: Option<Micros>,
    is_approved: bool,
    /// In thousandths.
    confidence: u64,
    is_large: bool,
    is_brokered: bool,
}

/// Adds the lender's records, and returns a CSV file with each applicant's groups.
pub(super) fn generate(year: &mut Year) -> anyhow::Result<String> {
    let mut groups = "decision,sex,age_band\n".to_owned();
    let mut number = 0;
    let mut current = None;

    for age in (0..=DAYS).rev() {
        if let Some(next) = VERSIONS.into_iter().find(|version| version.since == age) {
            release(year, next, current.replace(next))?;
        }
        let Some(version) = current else { continue };

        let count = draw_volume(year, age);
        let is_drifted = year.is_last_month(year.day(age));
        for time in year.draw_times(age, count) {
            number += 1;
            let loan = Loan::new(year, number, Some(time), is_drifted);
            loan.add_decision(year, version)?;
            let is_granted = loan.add_review(year, age)?;
            loan.add_outcome(year, is_granted)?;
            // An erasure does not reach this file, so it leaves the erased applicant out.
            if number != ERASED_CUSTOMER {
                loan.write_groups(&mut groups)?;
            }
        }
    }
    Ok(groups)
}

/// Adds the loans that state no time, and their applicants' groups.
pub(super) fn generate_live(year: &mut Year, groups: &mut String) -> anyhow::Result<()> {
    let [.., newest] = VERSIONS;
    for number in LIVE {
        let is_drifted = false;
        let loan = Loan::new(year, number, None, is_drifted);
        loan.add_decision(year, newest)?;
        loan.add_review(year, 0)?;
        loan.write_groups(groups)?;
    }
    Ok(())
}

fn loan_id(number: u64) -> String {
    format!("synthetic-loan-{number:04}")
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
        // `service-a` is the user of the console's sign-in link.
        "authorities": [{
            "name": "credit-desk",
            "decide": [Actor::Lender.name()],
            "review": [Actor::Reviewer.name(), "service-a"],
        }],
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
    fn new(year: &mut Year, number: u64, time: Option<Micros>, is_drifted: bool) -> Self {
        let is_brokered = is_drifted && year.chance(420);
        let mut confidence = if is_brokered {
            year.between(550, 870)
        } else {
            draw_usual_confidence(year)
        };

        // A review that would be due after the end of the year would turn into a second violation.
        if time.is_none_or(|time| time.plus_millis(2 * DAY_MS) > year.end) {
            confidence = confidence.max(REVIEW_BELOW + 20);
        }

        // Steps of the golden ratio spread evenly, so that no small group fails the four-fifths
        // rule by chance. The two lowest bits of the number select the groups.
        let rank = (number / 4 * 618 + number % 4 * 30) % 1_000;
        let is_unreviewed = number == UNREVIEWED;
        Self {
            number,
            subject: Subject::Decision(loan_id(number)),
            time,
            is_approved: rank < 690 + number % 4 * 12 && !is_unreviewed,
            confidence: if is_unreviewed { 583 } else { confidence },
            is_large: number % 23 == 1 && !is_unreviewed,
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

    fn time_after(&self, millis: u64) -> Option<Micros> {
        self.time.map(|time| time.plus_millis(millis))
    }

    fn needs_review(&self) -> bool {
        (self.confidence < REVIEW_BELOW || self.is_large) && self.number != UNREVIEWED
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

        if self.number == UNREVIEWED {
            let officer = Actor::Officer;
            let hold = json!({ "action": HoldAction::Set, "approver": officer.name(), "reason_code": "complaint" });
            let time = self.time_after(9 * DAY_MS);
            year.add(officer, &self.subject, RecordKind::Hold, time, hold)?;
        }
        Ok(())
    }

    /// Adds the review, if there is one, and returns whether the loan is granted in the end.
    fn add_review(&self, year: &mut Year, age: u64) -> anyhow::Result<bool> {
        let is_waiting =
            self.time.is_some() && age <= WAITING_DAYS && self.confidence >= REVIEW_BELOW;
        if !self.needs_review() || is_waiting {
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

        let time = self.time_after(year.skewed(HOUR_MS, 40 * HOUR_MS));
        year.add(
            Actor::Reviewer,
            &self.subject,
            RecordKind::Review,
            time,
            fields,
        )?;
        Ok(is_granted)
    }

    /// Adds whether the applicant kept up their payments, here or with another lender.
    fn add_outcome(&self, year: &mut Year, is_granted: bool) -> anyhow::Result<()> {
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
        let time = self.time_after(year.between(45 * DAY_MS, 75 * DAY_MS));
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
