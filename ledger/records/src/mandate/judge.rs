//! Judges a case against the approvals of its models.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::entry::{Body, Entry, tenant};
use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;

use super::approvals::duties::deciders;
use super::approvals::{Approvals, describe_model};
use super::due::DueRecord;
use super::evidence::Evidence;
use super::judgement::Answer::{No, NotEvidenced, Yes};
use super::judgement::Question::{Approved, Authorised, Reconstructable, Usual, WithinBounds};
use super::judgement::{Answer, Finding, Judgement, Question, Rating};
use super::reading::Reading;
use super::uses::{ModelUse, guardrails, mandates, uses};
use super::{Bound, Mandate, interventions, outcomes, seconds, tools};
use crate::case::Case;
use crate::privacy::ERASABLE_FIELDS_ROLE;
use crate::retraction::is_undated_import;
use crate::schema::{RecordKind, field};
use crate::view::{Record, Revision, value_text};
use crate::{fields, retraction};

mod retractions;
mod reviews;

use retractions::own_retraction;
pub use retractions::rests_on_retraction;
use reviews::{ReviewerChecks, ReviewerRule};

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

const POLICY_OUTCOME: &str = field::POLICY_OUTCOME.name();

impl Case<'_> {
    /// Returns the verdict. The arguments are those of [`judge`].
    pub fn verdict(&self, approvals: &Approvals, approvers: &[String], as_of: Micros) -> Judgement {
        let entries: Vec<_> = self.entries().collect();
        judge(&entries, approvals, approvers, as_of)
    }
}

/// Judges every decision and model call of a case.
///
/// `case` has the entries about one decision id, and `approvers` lists the actors whose approvals
/// the verifier accepts, beside the tenant's roles. Deadlines are compared with `as_of`, the time up to which the entries are
/// known. Retracted records are not judged. But if the case goes on without a record that was a
/// violation, it is at best governed as stated afterwards.
pub fn judge(
    case: &[&Entry],
    approvals: &Approvals,
    approvers: &[String],
    as_of: Micros,
) -> Judgement {
    judge_under(Revision::default(), case, approvals, approvers, as_of)
}

/// Like [`judge`], under the rules of a given revision. Only the verification of a report needs one
/// that is not the current.
pub fn judge_under(
    revision: Revision,
    case: &[&Entry],
    approvals: &Approvals,
    approvers: &[String],
    as_of: Micros,
) -> Judgement {
    let unretracted = retraction::standing(case);
    if revision == Revision::V1 || unretracted.len() == case.len() {
        return judge_all(revision, case, approvals, approvers, as_of);
    }

    let mut judgement = judge_all(revision, &unretracted, approvals, approvers, as_of);
    let findings = &mut judgement.findings;
    if !findings.is_empty() {
        // A review that was still due counts as missed, or retracting in time would avoid it.
        let mut retracted =
            retracted_violations_under(revision, case, approvals, approvers, Micros(u64::MAX));
        let retractions = retraction::retracted(case);
        for finding in &mut retracted {
            finding.reason.insert_str(0, "with the retracted records, ");
            finding.cites.extend(retractions.get(&finding.entry));
            finding.set_as_stated();
        }

        let is_yes = |finding: &Finding| finding.is_satisfied() || !finding.question.is_binding();
        if retracted.is_empty() && findings.iter().all(is_yes) {
            retracted.extend(own_retraction(revision, case, approvals, approvers));
        }

        findings.append(&mut retracted);
        findings.sort_by(|left, right| sort_key(left).cmp(&sort_key(right)));
    }
    judgement
}

/// Returns the violations that a case would have if none of its records were retracted, and that it
/// does not have now. The arguments are those of [`judge`].
pub fn retracted_violations(
    case: &[&Entry],
    approvals: &Approvals,
    approvers: &[String],
    as_of: Micros,
) -> Vec<Finding> {
    retracted_violations_under(Revision::default(), case, approvals, approvers, as_of)
}

/// Like [`retracted_violations`], under the rules of a given revision.
#[doc(hidden)]
pub fn retracted_violations_under(
    revision: Revision,
    case: &[&Entry],
    approvals: &Approvals,
    approvers: &[String],
    as_of: Micros,
) -> Vec<Finding> {
    let unretracted = retraction::standing(case);
    if unretracted.len() == case.len() {
        return Vec::new();
    }

    let violations = |entries: &[&Entry]| {
        let judgement = judge_all(revision, entries, approvals, approvers, as_of);
        judgement
            .findings
            .into_iter()
            .filter(|finding| finding.answer == No && finding.question.is_binding())
    };

    let slot = |finding: &Finding| (finding.question, finding.entry);
    let remaining: BTreeSet<_> = violations(&unretracted)
        .map(|finding| slot(&finding))
        .collect();
    let removed = violations(case).filter(|finding| !remaining.contains(&slot(finding)));
    removed.collect()
}

/// Judges all of these entries, whether they are retracted or not.
fn judge_all(
    revision: Revision,
    case: &[&Entry],
    approvals: &Approvals,
    approvers: &[String],
    as_of: Micros,
) -> Judgement {
    let mut records: Vec<_> = case.iter().filter_map(|entry| Record::of(entry)).collect();
    let mut trials = BTreeSet::new();
    if revision >= Revision::V5 {
        trials = approvals.without_effect(&records);
        records.retain(|record| !trials.contains(&record.entry.seq));
    }

    let index = CaseIndex::new(case, &records, approvals);
    let findings_under = |reading| {
        let judge = Judge {
            index: &index,
            records: &records,
            approvals,
            as_of,
            revision,
            reading,
            findings: Vec::new(),
            answered: BTreeSet::new(),
            reviewer_checks: ReviewerChecks::default(),
        };
        judge.run(approvers)
    };

    let mut findings = match revision {
        Revision::V1 => findings_under(Reading::V1),
        Revision::V2 | Revision::V3 | Revision::V4 | Revision::V5 => {
            let mut findings = findings_under(Reading::Stated);
            // Without a late record, that reading has believed nothing.
            if records.iter().any(|record| record.is_late()) {
                apply_stricter(&mut findings, findings_under(Reading::Timely), false);
            }
            // Only this reading also adds its violations to the open answers, as remarks.
            apply_stricter(&mut findings, findings_under(Reading::Recorded), true);
            findings
        }
    };

    findings.sort_by(|left, right| sort_key(left).cmp(&sort_key(right)));
    findings.dedup();
    Judgement {
        findings,
        has_trials: !trials.is_empty(),
    }
}

/// Replaces each "yes" that a stricter reading does not confirm with "as stated afterwards". With
/// `note_violations`, an open answer also gets the violations of that reading as a remark.
fn apply_stricter(findings: &mut Vec<Finding>, stricter: Vec<Finding>, note_violations: bool) {
    let slot = |finding: &Finding| (finding.question, finding.entry);
    let mut worst = BTreeMap::new();
    for finding in &*findings {
        let rating = worst.entry(slot(finding)).or_insert(Rating::Yes);
        *rating = finding.rating().max(*rating);
    }

    let mut unconfirmed = BTreeSet::new();
    for mut strict_finding in stricter
        .into_iter()
        .filter(|finding| !finding.is_satisfied())
    {
        let stated = worst
            .get(&slot(&strict_finding))
            .copied()
            .unwrap_or(Rating::Yes);
        let is_remark =
            note_violations && stated == Rating::NotEvidenced && strict_finding.answer == No;
        if (stated != Rating::Yes && !is_remark) || !unconfirmed.insert(slot(&strict_finding)) {
            continue;
        }

        if !strict_finding.is_as_stated() {
            strict_finding.answer = NotEvidenced;
            strict_finding.reason.insert_str(0, "by the ledger alone, ");
            strict_finding.deadline = None;
            if !is_remark {
                strict_finding.set_as_stated();
            }
        }
        findings.push(strict_finding);
    }

    findings.retain(|finding| !finding.is_satisfied() || !unconfirmed.contains(&slot(finding)));
}

fn sort_key(finding: &Finding) -> (Question, Seq, &str) {
    (finding.question, finding.entry, &finding.reason)
}

/// What each use looks up in its case. A search for each would take quadratic time.
struct CaseIndex<'a> {
    evidence: Evidence<'a>,
    /// The first erasure of each value, after its position in the case.
    erasures: BTreeMap<[u8; 32], (usize, Seq)>,
}

impl<'a> CaseIndex<'a> {
    fn new(case: &[&Entry], records: &[Record<'a>], approvals: &Approvals) -> Self {
        let mut erasures = BTreeMap::new();
        for (position, entry) in case.iter().enumerate() {
            if let Body::Erase(erase) = &entry.body {
                erasures
                    .entry(erase.digest)
                    .or_insert((position, entry.seq));
            }
        }

        let evidence = Evidence::new(records, approvals);
        Self { evidence, erasures }
    }
}

/// One reading of a case.
struct Judge<'a> {
    index: &'a CaseIndex<'a>,
    records: &'a [Record<'a>],
    approvals: &'a Approvals,
    as_of: Micros,
    revision: Revision,
    reading: Reading,
    findings: Vec<Finding>,
    answered: BTreeSet<(Question, Seq)>,
    reviewer_checks: ReviewerChecks<'a>,
}

impl<'a> Judge<'a> {
    fn run(mut self, approvers: &[String]) -> Vec<Finding> {
        let approvals = self.approvals;
        let uses = uses(self.records, approvals, self.reading);
        let mandates = mandates(&uses);
        let judged: BTreeMap<_, _> = uses
            .iter()
            .filter(|model_use| !model_use.is_step)
            .map(|model_use| (model_use.record.entry.seq, model_use))
            .collect();

        for record in self.records {
            let seq = record.entry.seq;
            // A use is held to its own mandate, and the other records to those of the case.
            let terms: Vec<_> = match judged.get(&seq) {
                Some(model_use) if self.reading != Reading::V1 => {
                    model_use.terms().into_iter().collect()
                }
                _ => mandates
                    .iter()
                    .copied()
                    .filter(|(from, _)| *from <= seq)
                    .collect(),
            };
            let bounds: Vec<_> = terms
                .iter()
                .flat_map(|(_, mandate)| &mandate.bounds)
                .collect();
            self.check_stated_results(*record, &bounds);
        }

        for finding in tools::objections(self.records, &uses, approvals, self.revision) {
            self.push(finding);
        }
        if self.revision >= Revision::V3 {
            for finding in interventions::objections(self.records, &uses, approvals) {
                self.push(finding);
            }
        }
        if self.revision >= Revision::V4 {
            for finding in outcomes::objections(self.records, &uses, approvals) {
                self.push(finding);
            }
        }
        for model_use in uses.iter().filter(|model_use| model_use.is_answered) {
            self.check_approved(model_use, approvals);
            if !model_use.is_step {
                self.check_authorised(model_use, approvers);
                self.check_against_mandate(model_use);
            }
        }
        self.findings
    }

    fn add(
        &mut self,
        question: Question,
        answer: Answer,
        record: Record<'_>,
        cites: &[Seq],
        reason: impl Into<String>,
    ) {
        self.push(Finding::new(question, answer, record, cites, reason.into()));
    }

    fn push(&mut self, finding: Finding) {
        self.answered.insert((finding.question, finding.entry));
        self.findings.push(finding);
    }

    /// Answers "yes", unless there is another finding on this question and use. Terms that were
    /// recorded after the event can have been chosen to fit it, so they give no more than "as
    /// stated afterwards".
    fn answer_yes_by_default(
        &mut self,
        question: Question,
        model_use: &ModelUse<'_>,
        cites: &[Seq],
        reason: &str,
    ) {
        let record = model_use.record;
        if self.answered.contains(&(question, record.entry.seq)) {
            return;
        }

        let mut finding = Finding::new(question, Yes, record, cites, reason.to_owned());
        let is_stated = matches!(self.reading, Reading::Stated | Reading::Timely);
        if is_stated
            && let Some(approval) = model_use.approval
            && !approval.is_recorded_before(record)
        {
            let recorded = seconds(approval.recorded);
            finding.reason = format!("{reason}, but the approval was recorded later, {recorded}");
            finding.set_as_stated();
        } else if self.revision >= Revision::V4 && is_undated_import(record) {
            finding.reason = format!("{reason}, but the record was imported without a time");
            finding.set_as_stated();
        }
        self.push(finding);
    }

    /// Answers a question on which the approval states no term.
    fn answer_unstated(
        &mut self,
        question: Question,
        record: Record<'_>,
        approval: Seq,
        reason: &str,
    ) {
        let mut finding = Finding::new(
            question,
            NotEvidenced,
            record,
            &[approval],
            reason.to_owned(),
        );
        if self.revision >= Revision::V4 {
            finding.set_not_required();
        }
        self.push(finding);
    }

    /// Judges the results that a record states about itself: guardrails and the policy's outcome.
    fn check_stated_results(&mut self, record: Record<'_>, bounds: &[&Bound]) {
        for name in [field::GUARDRAILS.name(), field::POLICY.name()] {
            if self.revision >= Revision::V5 && record.has_erasable(name) {
                let reason = format!("`{name}` is erasable, so a failure in it would not show");
                self.add(WithinBounds, NotEvidenced, record, &[], reason);
            }
        }

        let outcome = record.field(POLICY_OUTCOME).map(value_text);
        let checks = guardrails(record).map(|(name, verdict)| (Some(name), verdict));
        // `guardrail` is `None` for the policy's outcome.
        for (guardrail, result) in checks.chain(outcome.map(|outcome| (None, outcome))) {
            let is_about = |bound: &Bound| match guardrail {
                Some(_) => bound.guardrail.as_deref() == guardrail,
                None => bound.field.as_deref() == Some(POLICY_OUTCOME),
            };
            let word = result.to_lowercase().replace(['-', ' '], "_");
            let is_allowed =
                |bound: &&Bound| is_about(bound) && bound.allows(&result, self.revision);
            if PASSED.contains(&word.as_str()) || bounds.iter().any(is_allowed) {
                continue;
            }

            let reason = describe_result(&describe_check(guardrail, POLICY_OUTCOME), &result);
            if FAILED.contains(&word.as_str()) {
                self.add(WithinBounds, No, record, &[], reason);
            } else {
                let reason = format!("{reason}, which no mandate lists as allowed");
                self.add(WithinBounds, NotEvidenced, record, &[], reason);
            }
        }
    }

    fn check_approved(&mut self, model_use: &ModelUse<'_>, approvals: &Approvals) {
        let record = model_use.record;
        let objections = match approvals.latest(record, model_use.category, self.reading) {
            Ok(approval) => approvals.objections(record, approval, self.reading),
            Err(objection) => vec![objection],
        };
        for objection in objections {
            self.push(objection.into_finding(record));
        }
        if self.revision >= Revision::V5 {
            self.check_further_models(model_use);
        }

        let Some(approval) = model_use.approval else {
            return;
        };
        let cites = &[approval.seq];
        if let Some(Err(error)) = &approval.mandate {
            let reason = format!("the mandate is invalid: {error}");
            self.add(Approved, NotEvidenced, record, cites, reason);
        }

        if let Some(artifact) = &approval.artifact {
            let checksums = model_use.values(field::MODEL_CHECKSUM.name());
            if checksums
                .iter()
                .any(|checksum| !is_same_digest(checksum, artifact))
            {
                let reason = "`model_checksum` differs from the approved artifact";
                self.add(Approved, No, record, cites, reason);
            } else if checksums.is_empty() && !model_use.is_step {
                let reason = "no `model_checksum` to compare with the approved artifact";
                self.add(Approved, NotEvidenced, record, cites, reason);
            }
        }

        let reason = format!("{} was approved", describe_model(record, self.revision));
        self.answer_yes_by_default(Approved, model_use, cites, &reason);
    }

    /// Checks the approval of each model that had a share in a call, besides the one that ended it.
    fn check_further_models(&mut self, model_use: &ModelUse<'_>) {
        let approvals = self.approvals;
        for entry in model_use.record.with_further_models() {
            let Some(call) = Record::of(&entry) else {
                continue;
            };
            let objections = match approvals.latest(call, model_use.category, self.reading) {
                Ok(approval) => approvals.objections(call, approval, self.reading),
                Err(objection) => vec![objection],
            };
            for objection in objections {
                self.push(objection.into_finding(call));
            }
        }
    }

    fn check_authorised(&mut self, model_use: &ModelUse<'a>, approvers: &[String]) {
        let record = model_use.record;
        let Some(approval) = model_use.approval else {
            return self.add(Authorised, NotEvidenced, record, &[], "no earlier approval");
        };

        let cites = &[approval.seq];
        let approver = &approval.actor;
        let approvals = self.approvals;
        let objection = approvals.approver_objection(approver, approval.seq, approvers);
        if let Some((answer, reason)) = objection {
            self.add(Authorised, answer, record, cites, reason);
        }

        let mut is_own = *approver == record.entry.actor;
        if self.revision >= Revision::V3 {
            is_own = deciders(record).contains(&approver.as_str());
            self.check_review_roles(record, approval.seq);
            if let Some(finding) = approvals.signature_objection(record, approval, approvers) {
                self.push(finding);
            }
        }

        if is_own {
            // One importer records a whole history, which says nothing about who approved it.
            let answer = if approval.terms().is_some() {
                No
            } else {
                NotEvidenced
            };
            let reason = format!("`{approver}` recorded both this and its approval");
            self.add(Authorised, answer, record, cites, reason);
        }

        if let Some(mandate) = approval
            .terms()
            .filter(|mandate| !mandate.authorities.is_empty())
        {
            self.check_authorities(record, mandate, approval.seq);
        } else if self.revision < Revision::V4 || !approval.has_known_terms() {
            let reason = "the approval names no authorities";
            self.add(Authorised, NotEvidenced, record, cites, reason);
        }

        let reason = if let Some(mandate) = approval.terms().filter(|terms| terms.limits_deciders())
        {
            let actor = self.named_decider(record, mandate);
            let actor = actor.unwrap_or(&record.entry.actor);
            format!("`{approver}` approved, and `{actor}` may decide")
        } else {
            format!("`{approver}` approved, and did not limit who may decide")
        };
        self.answer_yes_by_default(Authorised, model_use, cites, &reason);
    }

    /// Returns the actor behind a use whom the mandate lets decide: its writer, or else the caller
    /// for whom the gateway vouches.
    fn named_decider(&self, record: Record<'a>, mandate: &Mandate) -> Option<&'a str> {
        let mut actors = vec![record.entry.actor.as_str()];
        if self.revision >= Revision::V5 {
            actors.insert(0, record.acting());
        }
        actors.into_iter().find(|actor| {
            let mut named = mandate
                .authorities_for(record)
                .flat_map(|authority| &authority.decide);
            named.any(|name| name == actor)
        })
    }

    /// Checks that the actors who decided and reviewed may do so under the authority that the
    /// record states, or under any if it states none.
    fn check_authorities(&mut self, record: Record<'a>, mandate: &Mandate, approval: Seq) {
        let actor = if self.revision >= Revision::V5 {
            record.acting()
        } else {
            &record.entry.actor
        };
        let stated = record.get(field::AUTHORITY);
        let applicable = || mandate.authorities_for(record);
        let under = stated.map_or(String::new(), |name| format!(" under `{name}`"));

        if mandate.limits_deciders() && self.named_decider(record, mandate).is_none() {
            let reason = format!("`{actor}` may not decide{under}");
            self.add(Authorised, No, record, &[approval], reason);
        }

        if !mandate.limits_reviewers() {
            return;
        }
        self.check_reviewers(
            record,
            approval,
            ReviewerRule::Authority(stated),
            |review| {
                let actor = &review.entry.actor;
                let may_review = applicable().any(|authority| authority.review.contains(actor));
                (!may_review).then(|| format!("`{actor}` may not review{under}"))
            },
        );
    }

    fn check_against_mandate(&mut self, model_use: &ModelUse<'a>) {
        let record = model_use.record;
        self.check_own_review(model_use);
        let Some((approval, mandate)) = model_use.terms() else {
            for question in [Reconstructable, WithinBounds, Usual] {
                match model_use.approval.filter(|approval| approval.is_plain) {
                    Some(approval) => self.answer_unstated(
                        question,
                        record,
                        approval.seq,
                        "the approval has no terms",
                    ),
                    None => self.add(question, NotEvidenced, record, &[], "no mandate applies"),
                }
            }
            return;
        };

        self.check_reconstructable(model_use, mandate, approval);
        self.check_within_bounds(model_use, mandate, approval);
        self.check_usual(model_use, mandate, approval);
    }

    fn check_reconstructable(
        &mut self,
        model_use: &ModelUse<'a>,
        mandate: &Mandate,
        approval: Seq,
    ) {
        let record = model_use.record;
        let requires = &mandate.requires;
        let cites = &[approval];
        if requires.is_empty() {
            let reason = "the mandate states no requirements";
            return self.answer_unstated(Reconstructable, record, approval, reason);
        }

        for path in requires
            .fields
            .iter()
            .filter(|path| model_use.values(path).is_empty())
        {
            let is_current = self.revision >= Revision::V5;
            if is_current && model_use.has_elsewhere(path) {
                continue;
            }

            let name = path.split('.').next().unwrap_or_default();
            // The schemas of revision 1 lacked these.
            let is_newer = [tenant::KEY_FIELD, tenant::PERSONS_FIELD].contains(&name)
                || [
                    "price_source",
                    "provider_region",
                    "provider_usage",
                    "score",
                    "service_tier",
                ]
                .contains(&name);
            let may_be_erasable = fields::type_of(&record.body.kind, name).is_none()
                || (is_newer && self.reading == Reading::V1)
                || (is_current && fields::is_added(&record.body.kind, name))
                || (is_current && model_use.has_elsewhere(name));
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
            let holder = model_use
                .calls
                .iter()
                .chain([&record])
                .rfind(|candidate| candidate.body.content.contains_key(role));
            if let Some(holder) = holder {
                erasures.extend(self.find_erasure(*holder, role));
            } else {
                let reason = format!("the content `{role}` is missing");
                self.add(Reconstructable, No, record, cites, reason);
            }
        }

        for required in &requires.records {
            let what = format!("a record of kind `{}`", required.kind);
            let hours = required.within_hours;
            let evidence = &self.index.evidence;
            if self.revision >= Revision::V4
                && required.kind == RecordKind::Outcome
                && evidence.has_outcome_of_day(record, hours)
            {
                continue;
            }

            let due = DueRecord {
                model_use: record,
                hours,
                found: evidence.for_use(&required.kind, record, hours, self.reading),
            };
            self.check_due(Reconstructable, &what, &due, approval);
        }

        let reason = if erasures.is_empty() {
            "everything required is recorded"
        } else {
            "everything required was recorded, but contents have since been erased"
        };
        erasures.insert(0, approval);
        self.answer_yes_by_default(Reconstructable, model_use, &erasures, reason);
    }

    /// Returns the entry that erased a content or its key.
    fn find_erasure(&self, record: Record<'_>, role: &str) -> Option<Seq> {
        let contents = [role, "key"].map(|role| record.body.content.get(role));
        let erasures = contents
            .into_iter()
            .flatten()
            .filter_map(|content| self.index.erasures.get(&content.digest));
        erasures.min().map(|(_, seq)| *seq)
    }

    fn check_within_bounds(&mut self, model_use: &ModelUse<'a>, mandate: &Mandate, approval: Seq) {
        let record = model_use.record;
        let cites = &[approval];
        if mandate.bounds.is_empty() && mandate.tools.is_none() {
            let reason = "the mandate states no bounds";
            self.answer_unstated(WithinBounds, record, approval, reason);
        }

        for bound in &mandate.bounds {
            let field = bound.field.as_deref().unwrap_or_default();
            let name = describe_check(bound.guardrail.as_deref(), field);
            if model_use.bounded_values(bound).is_empty() {
                let reason = format!("{name} is not recorded");
                self.add(WithinBounds, NotEvidenced, record, cites, reason);
            }

            let Some(value) = model_use.value_outside(bound, self.revision) else {
                continue;
            };

            let result = describe_result(&name, &value);
            if bound.review_within_hours.is_some() {
                let due = DueRecord {
                    model_use: record,
                    hours: bound.review_within_hours,
                    found: self.reviews_after(record, bound.review_within_hours),
                };
                let what = format!("{result}, so a review");
                self.check_due(WithinBounds, &what, &due, approval);
            } else {
                let reason = format!("{result}, which the mandate does not allow");
                self.add(WithinBounds, No, record, cites, reason);
            }
        }

        let mut reason = "all bounds are met".to_owned();
        if self.revision >= Revision::V4 {
            reason = format!("{reason}: {}", mandate.bounded_in_words());
        }
        self.answer_yes_by_default(WithinBounds, model_use, cites, &reason);
    }

    fn check_usual(&mut self, model_use: &ModelUse<'_>, mandate: &Mandate, approval: Seq) {
        let record = model_use.record;
        let cites = &[approval];
        let limits = mandate
            .reference
            .as_ref()
            .map(|reference| reference.limits.as_slice())
            .unwrap_or_default();
        if limits.is_empty() {
            let reason = "the mandate has no reference limits";
            self.answer_unstated(Usual, record, approval, reason);
        }

        for limit in limits {
            let name = describe_check(None, &limit.field);
            let values = model_use.values(&limit.field);
            if values.is_empty() {
                let reason = format!("{name} is not recorded");
                self.add(Usual, NotEvidenced, record, cites, reason);
            } else if let Some(value) = values.iter().find(|value| !limit.allows(value)) {
                let reason = format!(
                    "{}, beyond the reference limit",
                    describe_result(&name, value)
                );
                self.add(Usual, No, record, cites, reason);
            }
        }
        self.answer_yes_by_default(Usual, model_use, cites, "within the reference limits");
    }

    /// Adds a finding unless the record that is due arrived in time.
    fn check_due(&mut self, question: Question, what: &str, due: &DueRecord<'a>, approval: Seq) {
        let Some(shortfall) = due.shortfall(self.reading, self.as_of) else {
            if due
                .found
                .iter()
                .any(|record| record.is_a(RecordKind::Review))
            {
                self.check_readable_review(question, due.model_use);

                let reading = self.reading;
                let as_of = self.as_of;
                let suffices = |found| {
                    let independent = DueRecord { found, ..*due };
                    independent.shortfall(reading, as_of).is_none()
                };
                self.check_independent_review(question, due.model_use, due.hours, suffices);
            }
            return;
        };

        let cites: Vec<_> = [approval].into_iter().chain(shortfall.cites).collect();
        let reason = format!("{what} {}", shortfall.reason);
        let mut finding = Finding::new(question, shortfall.answer, due.model_use, &cites, reason);
        finding.deadline = shortfall.deadline;
        finding.lacks_required_record = shortfall.is_absent;
        self.push(finding);
    }
}

fn describe_check(guardrail: Option<&str>, field: &str) -> String {
    match guardrail {
        Some(name) => format!("the guardrail `{name}`"),
        None => format!("`{field}`"),
    }
}

fn describe_result(name: &str, value: &str) -> String {
    format!("{name} is `{value}`")
}

/// Either digest may omit the name of its algorithm.
fn is_same_digest(left: &str, right: &str) -> bool {
    let (left, right) = match (left.split_once(':'), right.split_once(':')) {
        (Some((_, hex)), None) => (hex, right),
        (None, Some((_, hex))) => (left, hex),
        _ => (left, right),
    };
    left.eq_ignore_ascii_case(right)
}
