//! Judges a case as it would be with one more review, before that becomes permanent.

use std::collections::{BTreeMap, BTreeSet};

use candor_client::Story;
use candor_ledger::canonical::Object;
use candor_ledger::entry::{Body, Entry, RecordAdd};
use candor_ledger::escape::escaped;
use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;
use candor_records::findings::violations;
use candor_records::mandate::{Approvals, Finding, Judgement, Rating, judge};
use candor_records::schema::RecordKind;
use candor_runtime::now;

use crate::web::Console;

/// A case, with everything that its verdict depends on.
pub(super) struct CaseJudge<'s> {
    story: &'s Story,
    approvals: Approvals,
    approvers: Vec<String>,
}

/// The effect of a review on its case.
pub(super) struct Consequence {
    pub(super) before: Rating,
    pub(super) after: Rating,
    /// The reasons for the violations that the review itself would be. They are escaped.
    pub(super) violations: Vec<String>,
}

impl<'s> CaseJudge<'s> {
    pub(super) fn new(story: &'s Story, console: &Console) -> anyhow::Result<Self> {
        let mut approvals = story.approvals();
        approvals.prefer_roles();
        approvals.set_former_approvers(console.replica.settings()?.former_approvers());
        Ok(Self {
            story,
            approvals,
            approvers: console.approvers()?,
        })
    }

    /// Returns the latest decision or review, by which a review names the state that its author saw.
    pub(super) fn state(&self) -> Seq {
        let case = self.story.case();
        let latest = case
            .records()
            .rfind(|record| record.is_a(RecordKind::Decision) || record.is_a(RecordKind::Review));
        latest.map(|record| record.entry.seq).unwrap_or_default()
    }

    /// Returns the verdict as of the case's checkpoint.
    pub(super) fn verdict(&self) -> Judgement {
        let checkpoint = self.story.trail.checkpoint.as_ref();
        let as_of = checkpoint.map(|checkpoint| checkpoint.sealed());
        self.judge(&self.story.entries(), as_of.unwrap_or_default())
    }

    /// Returns the results that the mandate of the latest decision allows, if it lists them.
    pub(super) fn allowed_results(&self) -> Option<Vec<String>> {
        let (_, mandate) = self.approvals.mandate_of(self.story.case().decision()?)?;
        mandate.allowed_results()
    }

    /// Returns what a review with these fields would do if `actor` recorded it now. Nodes of 0.1.0
    /// name no actor, and then nothing can be said.
    pub(super) fn consequence(&self, actor: &str, fields: Object) -> Option<Consequence> {
        if actor.is_empty() {
            return None;
        }

        let review = self.next_entry(actor, fields)?;
        let mut entries = self.story.entries();
        let before = self.judge(&entries, review.time);
        entries.push(&review);
        let after = self.judge(&entries, review.time);

        let slot = |finding: &Finding| (finding.question, finding.entry);
        let known: BTreeSet<_> = violations(&before).map(slot).collect();
        let mut reasons: Vec<_> = violations(&after)
            .filter(|finding| !known.contains(&slot(finding)))
            .map(|finding| escaped(&finding.reason.replace('`', "")).to_string())
            .collect();
        reasons.dedup();

        Some(Consequence {
            before: before.rating(),
            after: after.rating(),
            violations: reasons,
        })
    }

    fn judge(&self, entries: &[&Entry], as_of: Micros) -> Judgement {
        judge(entries, &self.approvals, &self.approvers, as_of)
    }

    /// Returns a review's entry, after every entry that the verdict depends on.
    fn next_entry(&self, actor: &str, fields: Object) -> Option<Entry> {
        let last = &self.story.trail.entries.last()?.entry;
        let models = self.story.models.iter().map(|event| event.entry.seq);
        let newest = models.fold(last.seq, Seq::max);

        let body = RecordAdd {
            kind: RecordKind::Review.to_string(),
            schema: String::new(),
            record: fields,
            content: BTreeMap::new(),
            request: [0; 32],
        };
        Some(Entry {
            seq: Seq(newest.0 + 1),
            time: now().max(last.time),
            actor: actor.to_owned(),
            body: Body::RecordAdd(Box::new(body)),
            ..last.clone()
        })
    }
}
