//! Judges a decision's timeline against the approvals of its models.

use candor_records::mandate::{Approvals, Judgement};

use crate::response::story::Story;

impl Story {
    /// Judges whether the case was within what was approved. `approvers` lists the actors whose
    /// approvals you accept.
    ///
    /// The model's events come from a node's search, which is not proved to be complete. The
    /// console and the auditor work on all entries, so only they can rule out a withheld event.
    pub fn judge(&self, approvers: &[String]) -> Judgement {
        let sealed = self
            .trail
            .checkpoint
            .as_ref()
            .map(|checkpoint| checkpoint.sealed());
        let as_of = sealed.unwrap_or_default();
        self.case().verdict(&self.approvals(), approvers, as_of)
    }

    /// Returns the approvals of the models involved.
    pub fn approvals(&self) -> Approvals {
        let mut approvals = Approvals::default();
        for event in &self.models {
            approvals.add(&event.entry);
        }
        approvals
    }
}
