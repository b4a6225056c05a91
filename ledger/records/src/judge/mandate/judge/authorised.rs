//! "Authorised?": whether the right actors approved, decided and reviewed.

use candor_ledger::ids::Seq;

use super::Judge;
use super::reviews::ReviewerRule;
use crate::judge::mandate::Mandate;
use crate::judge::mandate::approvals::duties::deciders;
use crate::judge::mandate::judgement::Answer::{No, NotEvidenced};
use crate::judge::mandate::judgement::Question::Authorised;
use crate::judge::mandate::uses::ModelUse;
use crate::record::rules::Rule;
use crate::record::schema::field;
use crate::record::view::Record;

impl<'a> Judge<'a> {
    pub(super) fn check_authorised(&mut self, model_use: &ModelUse<'a>, approvers: &[String]) {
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
        if self.revision.has(Rule::SeparateDuties) {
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

        // No tick lets a colleague decide. Only a mandate that names them does.
        let writer = &record.entry.actor;
        let names_deciders = approval.terms().is_some_and(Mandate::limits_deciders);
        if !names_deciders && approvals.is_colleague(writer, record.entry.seq) {
            let reason = format!("`{writer}` was invited as a colleague, and not to decide");
            self.add(Authorised, No, record, cites, reason);
        }

        if let Some(mandate) = approval
            .terms()
            .filter(|mandate| !mandate.authorities.is_empty())
        {
            self.check_authorities(record, mandate, approval.seq);
        } else if !self.revision.has(Rule::UnstatedTermsNotRequired) || !approval.has_known_terms()
        {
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
        if self.revision.has(Rule::CallerDecides) {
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
        let actor = if self.revision.has(Rule::CallerDecides) {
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
}
