//! Judges a case against the approvals of its models.

use std::borrow::Cow;
use std::collections::BTreeSet;

use candor_ledger::canonical::Value;
use candor_ledger::entry::{Body, Entry};
use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;

use super::approvals::{Approvals, Event, model_of};
use super::judgement::Answer::{No, NotEvidenced, Yes};
use super::judgement::Question::{Approved, Authorised, Reconstructable, Usual, WithinBounds};
use super::judgement::{Answer, Finding, Judgement, Question};
use super::{Bound, Mandate, seconds};
use crate::fields;
use crate::privacy::ERASABLE_FIELDS_ROLE;
use crate::view::{Record, value_text};

/// The guardrail verdicts and policy outcomes that need no mandate to count as a pass.
const PASSED: [&str; 10] = [
    "allow",
    "allowed",
    "clean",
    "compliant",
    "met",
    "ok",
    "pass",
    "passed",
    "safe",
    "satisfied",
];

/// Those that count as a violation, unless a mandate allows them.
const FAILED: [&str; 11] = [
    "block",
    "blocked",
    "breached",
    "fail",
    "failed",
    "flagged",
    "non_compliant",
    "triggered",
    "unsafe",
    "violated",
    "violation",
];

const POLICY_OUTCOME: &str = "policy.outcome";

const HOUR_MILLIS: u64 = 3_600_000;

/// Judges every decision and model call of a case.
///
/// `case` has the entries about one decision id, and `approvers` lists the actors whose approvals
/// the verifier accepts. Deadlines are compared with `as_of`, the time up to which the entries are
/// known.
pub fn judge(
    case: &[&Entry],
    approvals: &Approvals,
    approvers: &[String],
    as_of: Micros,
) -> Judgement {
    let records: Vec<_> = case.iter().filter_map(|entry| Record::of(entry)).collect();
    let uses = uses(&records, approvals);
    let mut judge = Judge {
        case,
        records: &records,
        as_of,
        findings: Vec::new(),
        answered: BTreeSet::new(),
    };
    let mandates = uses.iter().filter_map(|used| used.approval?.terms());
    let bounds: Vec<_> = mandates.flat_map(|mandate| &mandate.bounds).collect();
    for record in &records {
        judge.recorded_checks(*record, &bounds);
    }
    for used in &uses {
        judge.approved(used, approvals);
        if !used.is_step {
            judge.authorised(used, approvers);
            judge.against_mandate(used);
        }
    }
    let mut findings = judge.findings;
    findings.sort_by(|one, other| key(one).cmp(&key(other)));
    findings.dedup();
    Judgement { findings }
}

fn key(finding: &Finding) -> (Question, Seq, &str) {
    (finding.question, finding.entry, &finding.reason)
}

/// A decision or a model call.
struct Use<'a> {
    record: Record<'a>,
    /// For a decision, the case's calls to its model. They supply the values that it lacks.
    calls: Vec<Record<'a>>,
    /// Whether this is one of the calls of a decision, which is judged in its place.
    is_step: bool,
    category: Option<&'a str>,
    approval: Option<&'a Event>,
}

struct Judge<'a> {
    case: &'a [&'a Entry],
    records: &'a [Record<'a>],
    as_of: Micros,
    findings: Vec<Finding>,
    answered: BTreeSet<(Question, Seq)>,
}

fn uses<'a>(records: &[Record<'a>], approvals: &'a Approvals) -> Vec<Use<'a>> {
    let of_kind = |kind: &'static str| records.iter().copied().filter(move |one| one.is(kind));
    let model = |record: Record<'a>| (record.text("model"), record.text("model_version"));
    let decisions: Vec<_> = of_kind("decision").collect();
    let all = decisions.iter().copied().chain(of_kind("inference"));
    all.map(|record| {
        let is_call = record.is("inference");
        let mut category = record.text("category");
        let mut calls = Vec::new();
        if is_call {
            category = category.or_else(|| decisions.iter().find_map(|one| one.text("category")));
        } else {
            calls.extend(of_kind("inference").filter(|call| model(*call) == model(record)));
        }
        Use {
            record,
            calls,
            is_step: is_call && decisions.iter().any(|one| model(*one) == model(record)),
            category,
            approval: approvals.latest(record, category).ok(),
        }
    })
    .collect()
}

impl<'a> Use<'a> {
    fn values(&self, path: &str) -> Vec<Cow<'a, str>> {
        if let Some(value) = self.record.field(path) {
            return vec![value_text(value)];
        }
        let values = self.calls.iter().filter_map(|call| call.field(path));
        values.map(value_text).collect()
    }

    fn verdicts(&self, guardrail: &str) -> Vec<Cow<'a, str>> {
        let records = self.calls.iter().chain([&self.record]);
        let checks = records.flat_map(|record| guardrails(*record));
        let own = checks.filter(|(name, _)| *name == guardrail);
        own.map(|(_, verdict)| verdict).collect()
    }
}

/// Returns the name and verdict of each guardrail of a record.
fn guardrails(record: Record<'_>) -> impl Iterator<Item = (&str, Cow<'_, str>)> {
    let checks = record.field("guardrails").and_then(Value::as_array);
    checks.unwrap_or_default().iter().filter_map(|check| {
        let check = check.as_object()?;
        Some((
            check.get("name")?.as_str()?,
            value_text(check.get("verdict")?),
        ))
    })
}

impl Judge<'_> {
    fn add(
        &mut self,
        question: Question,
        answer: Answer,
        record: Record<'_>,
        cites: &[Seq],
        reason: impl Into<String>,
    ) {
        self.answered.insert((question, record.entry.seq));
        self.findings.push(Finding {
            question,
            answer,
            entry: record.entry.seq,
            cites: cites.to_vec(),
            reason: reason.into(),
            deadline: None,
        });
    }

    /// Answers "yes", unless there is another finding on this question and record.
    fn conclude(&mut self, question: Question, record: Record<'_>, cites: &[Seq], reason: &str) {
        if !self.answered.contains(&(question, record.entry.seq)) {
            self.add(question, Yes, record, cites, reason);
        }
    }

    /// Judges the results that a record states about itself: guardrails and the policy's outcome.
    fn recorded_checks(&mut self, record: Record<'_>, bounds: &[&Bound]) {
        let outcome = record.field(POLICY_OUTCOME).map(value_text);
        let checks = guardrails(record).map(|(name, verdict)| (Some(name), verdict));
        for (guardrail, result) in checks.chain(outcome.map(|outcome| (None, outcome))) {
            let is_about = |bound: &Bound| match guardrail {
                Some(_) => bound.guardrail.as_deref() == guardrail,
                None => bound.field.as_deref() == Some(POLICY_OUTCOME),
            };
            let word = result.to_lowercase().replace(['-', ' '], "_");
            let is_allowed = |bound: &&Bound| is_about(bound) && bound.allows(&result);
            if PASSED.contains(&word.as_str()) || bounds.iter().any(is_allowed) {
                continue;
            }
            let reason = result_of(&check_name(guardrail, POLICY_OUTCOME), &result);
            if FAILED.contains(&word.as_str()) {
                self.add(WithinBounds, No, record, &[], reason);
            } else {
                let reason = format!("{reason}, which no mandate lists as allowed");
                self.add(WithinBounds, NotEvidenced, record, &[], reason);
            }
        }
    }

    fn approved(&mut self, used: &Use<'_>, approvals: &Approvals) {
        let record = used.record;
        let objections = match approvals.latest(record, used.category) {
            Ok(approval) => approvals.objections(record, approval),
            Err(objection) => vec![objection],
        };
        for one in objections {
            self.add(Approved, one.answer, record, &one.cites, one.reason);
        }
        let Some(approval) = used.approval else {
            return;
        };
        let cites = &[approval.seq];
        if let Some(Err(error)) = &approval.mandate {
            let reason = format!("the mandate is invalid: {error}");
            self.add(Approved, NotEvidenced, record, cites, reason);
        }
        if let Some(artifact) = &approval.artifact {
            let checksums = used.values("model_checksum");
            if checksums.iter().any(|one| !is_same_digest(one, artifact)) {
                let reason = "`model_checksum` differs from the approved artifact";
                self.add(Approved, No, record, cites, reason);
            } else if checksums.is_empty() && !used.is_step {
                let reason = "no `model_checksum` to compare with the approved artifact";
                self.add(Approved, NotEvidenced, record, cites, reason);
            }
        }
        let reason = format!("{} was approved", model_of(record));
        self.conclude(Approved, record, cites, &reason);
    }

    fn authorised(&mut self, used: &Use<'_>, approvers: &[String]) {
        let record = used.record;
        let Some(approval) = used.approval else {
            return self.add(Authorised, NotEvidenced, record, &[], "no earlier approval");
        };
        let (cites, approver) = (&[approval.seq], &approval.actor);
        if approvers.is_empty() {
            let reason = "no list of approvers was given";
            self.add(Authorised, NotEvidenced, record, cites, reason);
        } else if !approvers.contains(approver) {
            let reason = format!("`{approver}` recorded the approval, and is not an approver");
            self.add(Authorised, No, record, cites, reason);
        }
        if *approver == record.entry.actor {
            // One importer records a whole history, which says nothing about who approved it.
            let answer = approval.terms().map_or(NotEvidenced, |_| No);
            let reason = format!("`{approver}` recorded both this and its approval");
            self.add(Authorised, answer, record, cites, reason);
        }
        if let Some(mandate) = approval.terms().filter(|one| !one.authorities.is_empty()) {
            self.authorities(record, mandate, cites);
        } else {
            let reason = "the approval names no authorities";
            self.add(Authorised, NotEvidenced, record, cites, reason);
        }
        let actor = &record.entry.actor;
        let reason = format!("`{approver}` approved, and `{actor}` may decide");
        self.conclude(Authorised, record, cites, &reason);
    }

    fn authorities(&mut self, record: Record<'_>, mandate: &Mandate, cites: &[Seq]) {
        let (actor, stated) = (&record.entry.actor, record.text("authority"));
        let authorities = || {
            let all = mandate.authorities.iter();
            all.filter(|authority| stated.is_none_or(|name| name == authority.name))
        };
        let under = stated.map_or(String::new(), |name| format!(" under `{name}`"));
        if !authorities().any(|authority| authority.decide.contains(actor)) {
            let reason = format!("`{actor}` may not decide{under}");
            self.add(Authorised, No, record, cites, reason);
        }
        for review in self
            .records
            .iter()
            .filter(|one| is_review_of(**one, record))
        {
            let actor = &review.entry.actor;
            if !authorities().any(|authority| authority.review.contains(actor)) {
                let reason = format!("`{actor}` may not review{under}");
                self.add(Authorised, No, *review, cites, reason);
            }
        }
    }

    fn against_mandate(&mut self, used: &Use<'_>) {
        let record = used.record;
        let is_set = |name| record.field(name) == Some(&Value::Bool(true));
        let is_reviewed = || self.records.iter().any(|one| is_review_of(*one, record));
        if is_set("review_required") && !is_set("reviewed") && !is_reviewed() {
            let reason = "the decision awaits human review";
            self.add(WithinBounds, NotEvidenced, record, &[], reason);
        }
        let terms = used.approval.and_then(|one| Some((one.seq, one.terms()?)));
        let Some((approval, mandate)) = terms else {
            for question in [Reconstructable, WithinBounds, Usual] {
                self.add(question, NotEvidenced, record, &[], "no mandate applies");
            }
            return;
        };
        self.reconstructable(used, mandate, approval);
        self.within_bounds(used, mandate, approval);
        self.usual(used, mandate, approval);
    }

    fn reconstructable(&mut self, used: &Use<'_>, mandate: &Mandate, approval: Seq) {
        let (record, requires, cites) = (used.record, &mandate.requires, &[approval]);
        if requires.is_empty() {
            let reason = "the mandate states no requirements";
            return self.add(Reconstructable, NotEvidenced, record, cites, reason);
        }
        for path in requires.fields.iter().filter(|p| used.values(p).is_empty()) {
            let name = path.split('.').next().unwrap_or_default();
            let may_be_erasable = fields::type_of(&record.body.kind, name).is_none();
            if record.body.content.contains_key(ERASABLE_FIELDS_ROLE)
                && (may_be_erasable || name == "explanation")
            {
                let reason = format!("`{path}` is not among the permanent fields");
                self.add(Reconstructable, NotEvidenced, record, cites, reason);
            } else {
                let reason = format!("the field `{path}` is missing");
                self.add(Reconstructable, No, record, cites, reason);
            }
        }
        let mut erasures = Vec::new();
        for role in &requires.contents {
            let mut own = used.calls.iter().chain([&record]);
            if let Some(holder) = own.rfind(|one| one.body.content.contains_key(role)) {
                erasures.extend(self.erasure(*holder, role));
            } else {
                let reason = format!("the content `{role}` is missing");
                self.add(Reconstructable, No, record, cites, reason);
            }
        }
        for required in &requires.records {
            let found = self.records.iter().filter(|one| one.is(&required.kind));
            let what = format!("a record of kind `{}`", required.kind);
            let due = Due::new(Reconstructable, what, required.within_hours, approval);
            self.expect(record, found.copied(), &due);
        }
        let reason = if erasures.is_empty() {
            "everything required is recorded"
        } else {
            "everything required was recorded, but contents have since been erased"
        };
        erasures.insert(0, approval);
        self.conclude(Reconstructable, record, &erasures, reason);
    }

    /// Returns the entry that erased a content or its key.
    fn erasure(&self, record: Record<'_>, role: &str) -> Option<Seq> {
        let contents = [role, "key"].map(|role| record.body.content.get(role));
        let is_own = |digest| contents.iter().flatten().any(|one| one.digest == digest);
        self.case.iter().find_map(|entry| match &entry.body {
            Body::Erase(erase) if is_own(erase.digest) => Some(entry.seq),
            _ => None,
        })
    }

    fn within_bounds(&mut self, used: &Use<'_>, mandate: &Mandate, approval: Seq) {
        let (record, cites) = (used.record, &[approval]);
        if mandate.bounds.is_empty() {
            let reason = "the mandate states no bounds";
            self.add(WithinBounds, NotEvidenced, record, cites, reason);
        }
        for bound in &mandate.bounds {
            let field = bound.field.as_deref().unwrap_or_default();
            let name = check_name(bound.guardrail.as_deref(), field);
            let values = match &bound.guardrail {
                Some(guardrail) => used.verdicts(guardrail),
                None => used.values(field),
            };
            if values.is_empty() {
                let reason = format!("{name} is not recorded");
                self.add(WithinBounds, NotEvidenced, record, cites, reason);
            }
            let Some(value) = values.iter().find(|value| !bound.allows(value)) else {
                continue;
            };
            let result = result_of(&name, value);
            if bound.review_within_hours.is_some() {
                let reviews = self
                    .records
                    .iter()
                    .filter(|one| is_review_of(**one, record));
                let what = format!("{result}, so a review");
                let due = Due::new(WithinBounds, what, bound.review_within_hours, approval);
                self.expect(record, reviews.copied(), &due);
            } else {
                let reason = format!("{result}, which the mandate does not allow");
                self.add(WithinBounds, No, record, cites, reason);
            }
        }
        self.conclude(WithinBounds, record, cites, "all bounds are met");
    }

    fn usual(&mut self, used: &Use<'_>, mandate: &Mandate, approval: Seq) {
        let (record, cites) = (used.record, &[approval]);
        let limits = mandate.reference.as_ref().map(|one| one.limits.as_slice());
        let limits = limits.unwrap_or_default();
        if limits.is_empty() {
            let reason = "the mandate has no reference limits";
            self.add(Usual, NotEvidenced, record, cites, reason);
        }
        for limit in limits {
            let (name, values) = (check_name(None, &limit.field), used.values(&limit.field));
            if values.is_empty() {
                let reason = format!("{name} is not recorded");
                self.add(Usual, NotEvidenced, record, cites, reason);
            } else if let Some(value) = values.iter().find(|value| !limit.allows(value)) {
                let reason = format!("{}, beyond the reference limit", result_of(&name, value));
                self.add(Usual, No, record, cites, reason);
            }
        }
        self.conclude(Usual, record, cites, "within the reference limits");
    }

    /// Adds a finding unless one of the records that were `found` meets the deadline.
    fn expect<'r>(
        &mut self,
        record: Record<'_>,
        found: impl Iterator<Item = Record<'r>>,
        due: &Due,
    ) {
        let first = found.min_by_key(|one| one.occurred());
        let (what, mut cites) = (&due.what, vec![due.approval]);
        let Some(hours) = due.hours else {
            if first.is_none() {
                let reason = format!("{what} is required, and none is recorded yet");
                self.add(due.question, NotEvidenced, record, &cites, reason);
            }
            return;
        };
        let deadline = record
            .occurred()
            .plus_millis(u64::from(hours) * HOUR_MILLIS);
        let is_pending = first.is_none() && self.as_of <= deadline;
        let (answer, state) = match first {
            Some(first) if first.occurred() <= deadline => return,
            // In an imported history, the time of recording says nothing about the event.
            Some(first) if record.is_late() && first.field("occurred").is_none() => {
                (NotEvidenced, "the one recorded states no time")
            }
            Some(_) => (No, "it came later"),
            None if is_pending => (NotEvidenced, "none is recorded yet"),
            None => (No, "none is recorded"),
        };
        cites.extend(first.map(|first| first.entry.seq));
        let reason = format!("{what} is required by {}; {state}", seconds(deadline));
        self.add(due.question, answer, record, &cites, reason);
        if let Some(finding) = self.findings.last_mut() {
            finding.deadline = is_pending.then_some(deadline);
        }
    }
}

/// A record that a mandate requires to follow.
struct Due {
    question: Question,
    what: String,
    hours: Option<u32>,
    approval: Seq,
}

impl Due {
    fn new(question: Question, what: String, hours: Option<u32>, approval: Seq) -> Self {
        Self {
            question,
            what,
            hours,
            approval,
        }
    }
}

fn is_review_of(review: Record<'_>, record: Record<'_>) -> bool {
    review.is("review") && review.entry.seq > record.entry.seq
}

fn check_name(guardrail: Option<&str>, field: &str) -> String {
    guardrail.map_or_else(
        || format!("`{field}`"),
        |name| format!("the guardrail `{name}`"),
    )
}

fn result_of(name: &str, value: &str) -> String {
    format!("{name} is `{value}`")
}

/// Either digest may omit the name of its algorithm.
fn is_same_digest(one: &str, other: &str) -> bool {
    let (one, other) = match (one.split_once(':'), other.split_once(':')) {
        (Some((_, hex)), None) => (hex, other),
        (None, Some((_, hex))) => (one, hex),
        _ => (one, other),
    };
    one.eq_ignore_ascii_case(other)
}
