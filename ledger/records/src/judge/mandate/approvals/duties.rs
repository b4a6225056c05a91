//! Separates duties: whatever speaks for a use of a model needs an entitled actor other than the
//! one who decided.

use std::collections::BTreeSet;

use candor_ledger::entry::Model;
use candor_ledger::ids::Seq;
use candor_ledger::rules::roles::{self, Role};

use super::{Approvals, Event};
use crate::case::Case;
use crate::judge::mandate::judgement::{Answer, Finding, Question};
use crate::record::rules::Rule;
use crate::record::schema::{CaptureMethod, ModelEvent, field};
use crate::record::view::{Record, Revision};

/// The writer of a record.
#[derive(Clone, Copy)]
pub(in crate::judge::mandate) struct Author<'a> {
    pub(in crate::judge::mandate) actor: &'a str,
    pub(in crate::judge::mandate) seq: Seq,
    /// Whether a gateway wrote it with its own token, for a sender whom the entry does not prove.
    pub(in crate::judge::mandate) is_ingested: bool,
}

/// How much a record counts in favour of a use, from most to least.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::judge::mandate) enum Standing {
    /// It can give a "yes".
    Independent,
    /// The decider wrote it. It gives at best "as stated afterwards", like the next two.
    Own,
    /// It was ingested.
    Ingested,
    /// The grant of its writer's role may be among the entries that are missing.
    Unknown,
    /// Its writer lacked a role that the tenant has reserved. It counts for nothing.
    Unentitled,
}

/// Who has approved the terms of an approval.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Signatures {
    /// The different actors whose approval counts.
    pub actors: Vec<String>,
    /// The number that is needed.
    pub required: usize,
}

impl<'a> Author<'a> {
    pub(in crate::judge::mandate) fn of(record: Record<'a>) -> Self {
        // A buffered SDK marks its records too, but sends them with its own token.
        let is_own_buffer = record.get(field::CAPTURE) == Some(CaptureMethod::Sdk);
        Self {
            actor: &record.entry.actor,
            seq: record.entry.seq,
            is_ingested: record.has(field::CAPTURE) && !is_own_buffer,
        }
    }
}

impl<'e> Record<'e> {
    /// Returns who acted: the caller whom the gateway authenticated, or else the record's writer.
    /// Anybody could write `gateway_caller`, so it counts only under the gateway's own name.
    pub fn acting(self) -> &'e str {
        match self.get(field::GATEWAY_CALLER) {
            Some(caller) if self.entry.actor == roles::GATEWAY => caller,
            _ => &self.entry.actor,
        }
    }
}

/// Returns the actors behind a use: its writer, and the caller for whom a gateway recorded it.
pub(in crate::judge::mandate) fn deciders(model_use: Record<'_>) -> Vec<&str> {
    let mut actors = vec![model_use.entry.actor.as_str()];
    actors.extend(model_use.get(field::GATEWAY_CALLER));
    actors
}

impl Case<'_> {
    /// Returns the actors behind its decisions and model calls, also the retracted ones.
    pub fn deciders(&self) -> Vec<&str> {
        let records = self.entries().filter_map(Record::of);
        let uses = records.filter(|record| record.is_model_use());
        uses.flat_map(deciders).collect()
    }
}

impl Standing {
    /// Returns whether the record gives "as stated afterwards" in place of a "yes".
    pub(in crate::judge::mandate) fn is_stated(self) -> bool {
        matches!(self, Self::Own | Self::Ingested | Self::Unknown)
    }

    /// Says why a record gives no "yes". `what` names it, such as "the review".
    pub(in crate::judge::mandate) fn explain(self, what: &str, actor: &str) -> String {
        match self {
            Self::Independent => format!("`{actor}` recorded {what}"),
            Self::Own => format!("`{actor}` recorded {what}, and also made the decision"),
            Self::Ingested => format!("`{actor}` ingested {what} from an unproved sender"),
            Self::Unknown => format!("`{actor}` recorded {what}, and may have lacked the role"),
            Self::Unentitled => format!("`{actor}` recorded {what} without the role for it"),
        }
    }
}

impl Approvals {
    /// Rates a record that needs `role`, for a use that `deciders` are behind.
    pub(in crate::judge::mandate) fn standing(
        &self,
        author: Author<'_>,
        role: Role,
        deciders: &[&str],
    ) -> Standing {
        let is_entitled = self.roles().permits(author.actor, role, author.seq);
        if self.revision() < Revision::V3 {
            Standing::Independent
        } else if !is_entitled && self.is_partial() {
            Standing::Unknown
        } else if !is_entitled {
            Standing::Unentitled
        } else if deciders.contains(&author.actor) {
            Standing::Own
        } else if author.is_ingested {
            Standing::Ingested
        } else {
            Standing::Independent
        }
    }

    /// Rates a required document, which an approver may supply as well as an evaluator.
    pub(in crate::judge::mandate) fn document_standing(
        &self,
        document: &Event,
        deciders: &[&str],
    ) -> Standing {
        let author = document.author();
        let is_approver = self.roles().holds(author.actor, Role::Approve, author.seq);
        let role = if is_approver {
            Role::Approve
        } else {
            Role::Evaluate
        };
        self.standing(author, role, deciders)
    }

    /// Returns whether the version has a document of this kind from an actor who may supply one.
    pub fn has_document(&self, model: &Model, kind: &str) -> bool {
        let mut events = self.lifecycle(&model.name, &model.version).iter();
        events.any(|event| {
            event.document.as_deref() == Some(kind)
                && self.document_standing(event, &[]) != Standing::Unentitled
        })
    }

    /// Returns whether an actor's approval counts if it is the entry `at`. `approvers` is the
    /// verifier's own list.
    pub fn accepts(&self, actor: &str, at: Seq, approvers: &[String]) -> bool {
        self.approver_objection(actor, at, approvers).is_none()
    }

    /// Returns why an actor's approval does not count.
    pub(in crate::judge::mandate) fn approver_objection(
        &self,
        actor: &str,
        at: Seq,
        approvers: &[String],
    ) -> Option<(Answer, String)> {
        let former = self.former_approvers.range(at..).next();
        let approvers = former.map_or(approvers, |(_, actors)| actors);

        let has_role = self.roles().holds(actor, Role::Approve, at);
        if !self.roles().permits(actor, Role::Approve, at) {
            let reason = format!("`{actor}` recorded the approval without the role `approve`");
            return Some((self.answer_if_absent(), reason));
        }
        if has_role && (approvers.is_empty() || self.prefers_roles()) {
            return None;
        }

        if approvers.is_empty() {
            let reason = "no list of approvers was given".to_owned();
            return Some((Answer::NotEvidenced, reason));
        }
        if approvers.iter().any(|approver| approver == actor) {
            return None;
        }
        let reason = format!("`{actor}` recorded the approval, and is not an approver");
        Some((Answer::No, reason))
    }

    /// Returns whether an actor who closes a finding in the entry `at` has closed it. Its cases have
    /// these [deciders](Case::deciders).
    pub fn may_resolve_for(&self, actor: &str, at: Seq, deciders: &[&str]) -> bool {
        let author = Author {
            actor,
            seq: at,
            is_ingested: false,
        };
        self.standing(author, Role::Resolve, deciders) == Standing::Independent
    }

    /// Returns whether an evaluation is more than a statement, for cases with these
    /// [deciders](Case::deciders).
    pub fn is_independent_evaluation(&self, evaluation: Record<'_>, deciders: &[&str]) -> bool {
        self.standing(Author::of(evaluation), Role::Evaluate, deciders) == Standing::Independent
    }

    /// Returns whether an event leaves an earlier approval in force, because its actor lacked the
    /// role or it still waits for a further approver.
    pub fn is_void(&self, model: &Model, approval: Seq) -> bool {
        let lifecycle = self.lifecycle(&model.name, &model.version);
        lifecycle
            .iter()
            .any(|event| event.seq == approval && self.is_void_in(lifecycle, event))
    }

    /// Returns whether an event ends the approvals before it. A program's always does, because a
    /// pipeline reports what has happened. A colleague's is an act, which needs the role.
    pub(in crate::judge::mandate) fn withdraws(&self, event: &Event) -> bool {
        event.kind.is_some_and(ModelEvent::is_withdrawal) && !self.is_unticked(event, Role::Approve)
    }

    /// Returns whether an invited person has written an event without this role.
    pub(in crate::judge::mandate) fn is_unticked(&self, event: &Event, role: Role) -> bool {
        self.lacks_tick(&event.actor, role, event.seq)
    }

    /// Returns whether an actor was an invited person without this role.
    pub(crate) fn lacks_tick(&self, actor: &str, role: Role, at: Seq) -> bool {
        self.is_colleague(actor, at) && !self.roles().holds(actor, role, at)
    }

    /// Returns whether an actor was an invited person, in a revision that limits their records.
    pub(in crate::judge::mandate) fn is_colleague(&self, actor: &str, at: Seq) -> bool {
        self.revision().has(Rule::ColleaguesNeedRoles)
            && self.roles().holds(actor, Role::Invited, at)
    }

    pub(in crate::judge::mandate) fn is_void_in(&self, lifecycle: &[Event], event: &Event) -> bool {
        if event.kind.is_some_and(ModelEvent::is_withdrawal) {
            return !self.withdraws(event);
        }

        let has_role = |event: &Event| {
            self.standing(event.author(), Role::Approve, &[]) != Standing::Unentitled
        };
        let is_complete = |event: &Event| {
            let mut required = event.required_approvers();
            // One approver alone cannot drop the need for a second, as in `signatures_in`.
            if self.revision() >= Revision::V5 {
                let earlier = lifecycle
                    .iter()
                    .filter(|other| other.seq < event.seq && has_role(other));
                required = earlier
                    .map(Event::required_approvers)
                    .fold(required, usize::max);
            }
            has_role(event)
                && (required == 1 || self.signers(lifecycle, event, has_role).len() >= required)
        };

        // Without an earlier one it stays, so that the verdict can say what is wrong with it.
        event.is_approval()
            && !is_complete(event)
            && lifecycle
                .iter()
                .any(|other| other.is_approval() && other.seq < event.seq && is_complete(other))
    }

    /// Returns who has approved the terms of an approval. `approvers` is the verifier's own list.
    pub fn signatures(&self, model: &Model, approval: Seq, approvers: &[String]) -> Signatures {
        let lifecycle = self.lifecycle(&model.name, &model.version);
        let event = lifecycle.iter().find(|event| event.seq == approval);
        event
            .map(|event| self.signatures_in(lifecycle, event, approvers, &[]))
            .unwrap_or_default()
    }

    fn signatures_in(
        &self,
        lifecycle: &[Event],
        approval: &Event,
        approvers: &[String],
        deciders: &[&str],
    ) -> Signatures {
        // If nobody is named, "Authorised?" is open in any case.
        let is_accepted = |event: &Event| {
            let objection = self.approver_objection(&event.actor, event.seq, approvers);
            objection.is_none_or(|(answer, _)| answer != Answer::No)
        };
        let counts = |event: &Event| {
            let standing = self.standing(event.author(), Role::Approve, deciders);
            is_accepted(event) && standing == Standing::Independent
        };

        // One approver alone must not lift the need for a second.
        let required = lifecycle
            .iter()
            .filter(|event| event.is_approval() && event.seq < approval.seq && counts(event))
            .map(Event::required_approvers)
            .fold(approval.required_approvers(), usize::max);

        let actors = self.signers(lifecycle, approval, counts);
        Signatures {
            actors: actors.into_iter().map(str::to_owned).collect(),
            required,
        }
    }

    /// Objects if an approval was ingested, or lacks a further approver.
    pub(in crate::judge::mandate) fn signature_objection(
        &self,
        model_use: Record<'_>,
        approval: &Event,
        approvers: &[String],
    ) -> Option<Finding> {
        let finding = |answer, reason| {
            let cites = &[approval.seq];
            Finding::new(Question::Authorised, answer, model_use, cites, reason)
        };

        let lifecycle = self.lifecycle_with(model_use, approval);
        let Signatures { actors, required } =
            self.signatures_in(lifecycle, approval, approvers, &deciders(model_use));
        if required > 1 && actors.len() < required {
            let found = actors.len();
            let reason = format!("the approval needs {required} approvers, and has {found}");
            return Some(finding(self.answer_if_absent(), reason));
        }

        let standing = self.standing(approval.author(), Role::Approve, &[]);
        if standing != Standing::Ingested {
            return None;
        }
        let reason = standing.explain("the approval", &approval.actor);
        let mut stated = finding(Answer::Yes, reason);
        stated.set_as_stated();
        Some(stated)
    }

    /// Returns the actors who recorded the same terms, up to this approval and since the last
    /// withdrawal.
    fn signers<'l>(
        &self,
        lifecycle: &'l [Event],
        approval: &Event,
        counts: impl Fn(&Event) -> bool,
    ) -> Vec<&'l str> {
        let so_far = || lifecycle.iter().filter(|event| event.seq <= approval.seq);
        let withdrawals = so_far().filter(|event| self.withdraws(event));
        let withdrawn = withdrawals.map(|event| event.seq).max();

        let mut actors: Vec<_> = so_far()
            .filter(|event| event.is_approval() && Some(event.seq) > withdrawn)
            .filter(|event| event.has_terms_of(approval) && counts(event))
            .map(|event| event.actor.as_str())
            .collect();
        actors.sort_unstable();
        actors.dedup();

        if self.revision().has(Rule::OneApproverForEachPerson) {
            let mut persons = BTreeSet::new();
            actors.retain(|actor| persons.insert(self.roles().first_name(actor, approval.seq)));
        }
        actors
    }
}
